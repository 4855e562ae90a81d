//! `mesita quota`: sets and shows the limits, guarantees and weights of roles.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use mesita_api::resources::Scalar;
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use mesita_client::http::HttpClient;
use mesita_client::{ClientError, Result};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::output::{Report, Table, or_dash};

/// Subcommands of `quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set resource limits and guarantees for a project or role. Values that you omit are unchanged.
    ///
    /// Running tasks are never stopped to enforce a quota.
    Set(Set),
    /// List roles with their weights and quota usage.
    Ls,
    /// Remove the limits and guarantees of a project or role.
    Rm {
        /// Project name or top-level role.
        role: String,
    },
    /// Set the fair-share weight of a project or role. When roles compete, twice the weight gets twice the resources.
    Weight {
        /// Project name or role.
        role: String,
        /// Weight, greater than 0. Roles have a weight of 1 by default.
        #[arg(value_parser = number)]
        weight: f64,
    },
}

/// Arguments of `quota set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Project name or top-level role.
    role: String,
    /// Number of CPUs.
    #[arg(long, value_parser = number)]
    cpus: Option<f64>,
    /// Memory, such as 16G. A number without a unit is in MiB.
    #[arg(long, value_name = "SIZE", value_parser = mebibytes)]
    mem: Option<f64>,
    /// Disk space, in the same format as --mem.
    #[arg(long, value_name = "SIZE", value_parser = mebibytes)]
    disk: Option<f64>,
    /// Number of GPUs.
    #[arg(long, value_parser = number)]
    gpus: Option<f64>,
    /// Set guarantees instead of limits: the cluster reserves these amounts for the role.
    #[arg(long)]
    guarantee: bool,
    /// Allow a limit below current usage, or guarantees that exceed the cluster's capacity.
    #[arg(long)]
    force: bool,
}

type Amounts = BTreeMap<String, f64>;

/// An entry of `/roles`.
#[derive(Debug, Deserialize)]
struct Role {
    name: String,
    weight: f64,
    quota: RoleQuota,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct RoleQuota {
    guarantee: Amounts,
    limit: Amounts,
    consumed: Amounts,
}

pub(super) fn number(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|number: &f64| number.is_finite() && *number >= 0.0)
        .ok_or("expected a number such as 2 or 0.5")
}

pub(super) fn mebibytes(text: &str) -> Result<f64, &'static str> {
    let with_unit = || i64::try_from((u128::from(mesita_api::docker::parse_bytes(text)?) * 1_000) >> 20).ok();
    number(text).or_else(|_| {
        Ok(Scalar::from_milli(with_unit().ok_or("expected a size such as 512M or 16G")?).to_f64())
    })
}

/// Runs a subcommand of `mesita quota`.
pub(crate) async fn quota(command: QuotaCommand, target: &Target) -> Result<Report> {
    let client = target.client()?;
    let (role, kind, member) = match command {
        QuotaCommand::Ls => return Ok(list(&roles(&client).await?)),
        QuotaCommand::Set(set) => {
            let present = roles(&client).await?.into_iter().find(|role| role.name == set.role);
            let update = update(&set, present.map(|role| role.quota).unwrap_or_default())?;
            (set.role, "UPDATE_QUOTA", update)
        }
        QuotaCommand::Rm { role } => (role.clone(), "REMOVE_QUOTA", json!({ "role": role })),
        QuotaCommand::Weight { role, weight } => {
            (role.clone(), "UPDATE_WEIGHTS", json!({ "weight_infos": [{ "role": role, "weight": weight }] }))
        }
    };
    checked(client.post("/api/v1", &json!({ "type": kind, kind.to_ascii_lowercase(): member })).await?)?;
    let mut roles = roles(&client).await?;
    roles.retain(|one| one.name == role);
    let mut report = list(&roles);
    if roles.is_empty() {
        report.lines = vec![format!("{role} has no quota and a weight of 1")];
    }
    Ok(report)
}

async fn roles(client: &HttpClient) -> Result<Vec<Role>> {
    let mut document: BTreeMap<String, Vec<Role>> = read(&checked(client.get("/roles").await?)?)?;
    Ok(document.remove("roles").unwrap_or_default())
}

/// The member of UPDATE_QUOTA, which replaces the whole quota of the role.
fn update(set: &Set, mut quota: RoleQuota) -> Result<Value> {
    let named = [("cpus", set.cpus), ("mem", set.mem), ("disk", set.disk), ("gpus", set.gpus)];
    let named: Amounts =
        named.into_iter().filter_map(|(name, amount)| Some((name.to_owned(), amount?))).collect();
    if named.is_empty() {
        let hint = format!("for example: mesita quota set {} --cpus 8 --mem 16G", set.role);
        return Err(ClientError::usage("specify at least one of --cpus, --mem, --disk or --gpus").hint(hint));
    }
    if set.guarantee { &mut quota.guarantee } else { &mut quota.limit }.extend(named);
    let [guarantees, limits]: [Value; 2] = [quota.guarantee, quota.limit]
        .map(|amounts| amounts.into_iter().map(|(name, value)| (name, json!({ "value": value }))).collect());
    Ok(
        json!({ "force": set.force, "quota_configs": [{ "role": set.role, "guarantees": guarantees, "limits": limits }] }),
    )
}

fn list(roles: &[Role]) -> Report {
    let mut table = Table::new(&["ROLE", "WEIGHT", "RESOURCE", "USED", "GUARANTEE", "LIMIT"]);
    for Role { name: role, weight, quota } in roles {
        let with_quota = quota.guarantee.keys().chain(quota.limit.keys()).map(String::as_str);
        for name in with_quota.chain(["cpus", "mem"]).collect::<BTreeSet<&str>>() {
            let unit = if ["mem", "disk"].contains(&name) { " MiB" } else { "" };
            let cell = |amount: Option<&f64>| or_dash(amount.map(|amount| format!("{amount}{unit}")));
            let amounts =
                [quota.consumed.get(name).or(Some(&0.0)), quota.guarantee.get(name), quota.limit.get(name)];
            table.row(
                [role.clone(), weight.to_string(), name.to_owned()]
                    .into_iter()
                    .chain(amounts.map(cell))
                    .collect(),
            );
        }
    }
    let rows =
        roles.iter().map(|role| json!({ "name": role.name, "weight": role.weight, "quota": role.quota }));
    Report::table("roles", rows.collect(), &table, roles.iter().map(|role| role.name.clone()).collect())
}

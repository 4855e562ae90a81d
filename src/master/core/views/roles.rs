//! GET_ROLES, GET_QUOTA and GET_WEIGHTS.

use mesita_api::quota::scalar;
use mesita_api::v1;
use mesita_api::v1::master::response::GetRoles;
use mesita_api::v1::quota::{QuotaInfo, QuotaStatus};
use mesita_registry::core::Sharing;

use crate::core::role_usage::RoleUsage;
use crate::core::snapshot::Snapshot;
use crate::core::wire;

/// The resources that GET_ROLES contains; Mesos leaves all others out.
const SHOWN: [&str; 4] = ["cpus", "disk", "gpus", "mem"];

impl Snapshot {
    pub(super) fn get_roles(&self) -> GetRoles {
        let roles = self.roles();
        let message = |(role, usage): (&mesita_base::id::Role, &RoleUsage)| v1::Role {
            name: role.to_string(),
            weight: usage.weight.unwrap_or(1.0),
            frameworks: usage.frameworks.iter().map(wire::framework_id).collect(),
            resources: resources(usage),
        };
        GetRoles { roles: roles.iter().map(message).collect() }
    }
}

fn resources(usage: &RoleUsage) -> Vec<v1::Resource> {
    let charged = usage.charged();
    let shown = SHOWN.into_iter().filter_map(|name| Some((name, charged.get(name)?)));
    shown.map(|(name, milli)| resource(name, *milli)).collect()
}

fn resource(name: &str, milli: i64) -> v1::Resource {
    v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar.into(),
        scalar: Some(scalar(milli)),
        ..Default::default()
    }
}

/// The quota of all roles, in the new form and in the old one, which has only guarantees.
pub(in crate::core) fn quota_status(sharing: &Sharing) -> QuotaStatus {
    let infos = sharing.quotas.iter().map(|(role, quota)| QuotaInfo {
        role: Some(role.to_string()),
        principal: None,
        guarantee: quota.guarantees.iter().map(|(name, milli)| resource(name, *milli)).collect(),
    });
    let configs = sharing.quotas.iter().map(|(role, quota)| quota.to_config(role.as_str()));
    QuotaStatus { infos: infos.collect(), configs: configs.collect() }
}

pub(in crate::core) fn weight_infos(sharing: &Sharing) -> Vec<v1::WeightInfo> {
    let weights = sharing.weights.iter();
    weights
        .map(|(role, weight)| v1::WeightInfo { weight: weight.get(), role: Some(role.to_string()) })
        .collect()
}

//! `mesita cluster token` and `mesita cluster auth`: manage API tokens.

use clap::{Args, Subcommand};
use mesita_api::interfaces::cluster::{ApiTokenRequest, ApiTokenStatus, CreatedToken, PATH};
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use mesita_client::{ClientError, Result};
use mesita_messages::previews::{previewed_by, token_scope};
use serde_json::json;

use crate::output::{Report, Table};

/// Subcommands of `cluster token`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create and print an API token. The token is shown only once.
    ///
    /// Clients send the token as `Authorization: Bearer TOKEN`, or use basic authentication with NAME as the user name
    /// and the token as the password. mesita commands read it from the MESITA_TOKEN environment variable.
    Create(CreateTokenArgs),
    /// List API tokens and their permissions.
    Ls,
    /// Revoke an API token.
    Revoke {
        /// Token name.
        name: String,
    },
}

/// Arguments of `cluster token create`.
#[derive(Debug, Args)]
pub(crate) struct CreateTokenArgs {
    /// Token name, also used as the principal of clients that present the token.
    pub(crate) name: String,
    /// Grant full access.
    #[arg(long, conflicts_with_all = ["read", "role"])]
    pub(crate) admin: bool,
    /// Grant read access to services, tasks and sandbox files.
    #[arg(long)]
    pub(crate) read: bool,
    /// Allow running frameworks in this role. Can be repeated.
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Vec<String>,
    /// Allow deploying and operating only this Compose project, for example from CI/CD.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["admin", "read", "role"])]
    pub(crate) project: Option<String>,
    /// Allow managing only the previews of this project, within the limits of `mesita preview policy`.
    #[arg(long, value_name = "PROJECT", conflicts_with_all = ["admin", "read", "role", "project"])]
    pub(crate) previews: Option<String>,
    /// Token lifetime, such as `12h` [default: valid until revoked].
    #[arg(long, value_parser = mesita_api::config::duration::parse)]
    pub(crate) expires: Option<std::time::Duration>,
}

/// Runs a subcommand of `mesita cluster token`.
pub(crate) async fn tokens(command: TokenCommand, target: &Target) -> Result<Report> {
    match command {
        TokenCommand::Create(arguments) => create(arguments, target).await,
        TokenCommand::Ls => list(target).await,
        TokenCommand::Revoke { name } => revoke(name, target).await,
    }
}

async fn create(arguments: CreateTokenArgs, target: &Target) -> Result<Report> {
    let project = arguments.project.or_else(|| arguments.previews.as_deref().map(token_scope));
    if !arguments.admin && !arguments.read && arguments.role.is_empty() && project.is_none() {
        let problem = format!("token {} would have no permissions", arguments.name);
        return Err(ClientError::usage(problem)
            .hint("specify one of --read, --role ROLE, --project NAME, --previews PROJECT or --admin"));
    }
    if arguments.expires.is_some_and(|expires| expires.as_secs() == 0) {
        return Err(ClientError::usage(format!("token {} would expire immediately", arguments.name))
            .hint("omit --expires to create a token that never expires"));
    }
    let request = ApiTokenRequest {
        name: arguments.name,
        admin: arguments.admin,
        reads: arguments.read,
        roles: arguments.role,
        project,
        expires_in_seconds: arguments.expires.map(|expires| expires.as_secs()),
    };
    let reply = checked(target.client()?.post(&format!("{PATH}/api-tokens"), &json!(request)).await?)?;
    let created: CreatedToken = read(&reply)?;
    let json = json!({ "schema": 1, "name": request.name, "token": created.token });
    Ok(Report::new(json, vec![created.token.clone()], vec![created.token]))
}

async fn list(target: &Target) -> Result<Report> {
    let reply = checked(target.client()?.get(&format!("{PATH}/api-tokens")).await?)?;
    let tokens: Vec<ApiTokenStatus> = read(&reply)?;
    let mut table = Table::new(&["NAME", "MAY", "EXPIRES"]);
    for token in &tokens {
        let mut may = Vec::new();
        may.extend(token.admin.then(|| "everything".to_owned()));
        may.extend(token.reads.then(|| "read".to_owned()));
        may.extend(token.roles.iter().map(|role| format!("run frameworks in role {role}")));
        may.extend(token.project.iter().map(|project| match previewed_by(project) {
            Some(of) => format!("manage the previews of {of}"),
            None => format!("deploy and operate {project}"),
        }));
        let expires = token.expires.clone().unwrap_or_else(|| "never".to_owned());
        table.row(vec![token.name.clone(), may.join(", "), expires]);
    }
    let ids = tokens.iter().map(|token| token.name.clone()).collect();
    let json = json!({ "schema": 1, "tokens": reply.json() });
    Ok(Report { json, items: Some("tokens"), lines: table.lines(), ids })
}

async fn revoke(name: String, target: &Target) -> Result<Report> {
    checked(target.client()?.delete(&format!("{PATH}/api-tokens/{name}")).await?)?;
    let json = json!({ "schema": 1, "revoked": name });
    Ok(Report::new(json, vec![format!("revoked {name}")], vec![name]))
}

/// Makes the APIs require a token.
pub(crate) async fn enable(target: &Target) -> Result<Report> {
    checked(target.client()?.put(&format!("{PATH}/authentication"), &json!({})).await?)?;
    let line = "the APIs now require a token. Commands run on a node's host find its token automatically; for all \
         other clients, create one with `mesita cluster token create`";
    let json = json!({ "schema": 1, "authentication": true });
    Ok(Report::new(json, vec![line.to_owned()], Vec::new()))
}

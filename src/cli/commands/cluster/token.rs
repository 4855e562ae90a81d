//! `mesita cluster token` and `mesita cluster auth`: manage API tokens.

use clap::{Args, Subcommand};
use mesita_api::interfaces::cluster::{ApiTokenRequest, ApiTokenStatus, CreatedToken, PATH};
use mesita_client::cluster::replies::{checked, read};
use mesita_client::cluster::target::Target;
use mesita_client::{ClientError, Result};
use serde_json::json;

use crate::output::{Report, Table};

/// Subcommands of `cluster token`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create an API token and print it. The token is shown only once.
    ///
    /// Clients send the token as `Authorization: Bearer TOKEN`, or with basic authentication as the password of the
    /// user NAME. mesita's own commands read it from the variable MESITA_TOKEN.
    Create(CreateTokenArgs),
    /// List the API tokens by name, with their permissions.
    Ls,
    /// Revoke an API token.
    Revoke {
        /// Name of the token.
        name: String,
    },
}

/// Arguments of `cluster token create`.
#[derive(Debug, Args)]
pub(crate) struct CreateTokenArgs {
    /// Name of the token, and principal of the clients that use it.
    pub(crate) name: String,
    /// Allow everything.
    #[arg(long, conflicts_with_all = ["read", "role"])]
    pub(crate) admin: bool,
    /// Allow reading services, tasks and the files of sandboxes.
    #[arg(long)]
    pub(crate) read: bool,
    /// Allow running frameworks of this role. Can be repeated.
    #[arg(long, value_name = "ROLE")]
    pub(crate) role: Vec<String>,
    /// Allow deploying and operating this compose project, and nothing else.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["admin", "read", "role"])]
    pub(crate) project: Option<String>,
    /// Lifetime of the token, such as `12h` [default: valid until revoked].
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
    if !arguments.admin && !arguments.read && arguments.role.is_empty() && arguments.project.is_none() {
        let problem = format!("the token {} would allow nothing", arguments.name);
        return Err(
            ClientError::usage(problem).hint("give one of --read, --role ROLE, --project NAME, --admin")
        );
    }
    if arguments.expires.is_some_and(|expires| expires.as_secs() == 0) {
        return Err(ClientError::usage(format!("the token {} would expire at once", arguments.name))
            .hint("leave out --expires for a token that never expires"));
    }
    let request = ApiTokenRequest {
        name: arguments.name,
        admin: arguments.admin,
        reads: arguments.read,
        roles: arguments.role,
        project: arguments.project,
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
        may.extend(token.roles.iter().map(|role| format!("run frameworks of {role}")));
        may.extend(token.project.iter().map(|project| format!("deploy and operate {project}")));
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
    let line = "the APIs now require a token. Commands on the machine of a node find its token themselves; all other clients need one (mesita cluster token create)";
    let json = json!({ "schema": 1, "authentication": true });
    Ok(Report::new(json, vec![line.to_owned()], Vec::new()))
}

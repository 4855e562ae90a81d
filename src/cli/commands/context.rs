//! `mesita context`: keeps the address, the authority and the token of clusters on other machines.

use std::io::{IsTerminal as _, stdin};
use std::path::PathBuf;

use clap::{Args, Subcommand};
use mesita_api::http_names::AUTHORITY_PATH;
use mesita_client::cluster::contexts::{ClusterContext, Contexts, DEFAULT_CONTEXT};
use mesita_client::cluster::replies::checked;
use mesita_client::cluster::target::{Target, own_token};
use mesita_client::{ClientError, Result};
use serde_json::json;

use crate::output::{Report, Table};

/// Subcommands of `context`.
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Check that a cluster answers, and save it under a name. An earlier context with this name is replaced.
    Add(AddArgs),
    /// Send all further commands to a context. `default` stands for the clusters on this machine.
    Use {
        /// Name of the context.
        name: String,
    },
    /// List the contexts.
    Ls,
    /// Forget a context. Its cluster and its token stay as they are.
    Rm {
        /// Name of the context.
        name: String,
    },
    /// On a master, print the digest of the cluster's certificate authority, for `context add --authority`.
    Authority,
    /// Print the admin token of the node at a port of this machine. Clients of `ssh://` addresses call this.
    #[command(hide = true)]
    OwnToken { port: u16, file: PathBuf },
}

/// Arguments of `context add`.
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// Name of the context.
    name: String,
    /// Address of a master: `https://HOST:PORT`, or `ssh://USER@HOST`.
    address: String,
    /// What `mesita context authority` prints on a master [default: the authorities that this machine trusts].
    #[arg(long, value_name = "DIGEST")]
    authority: Option<String>,
    /// Read the API token from standard input.
    #[arg(long)]
    token_stdin: bool,
}

/// Runs a subcommand of `mesita context`. `target` finds the cluster that other commands would use.
pub(crate) async fn context(
    command: ContextCommand,
    target: impl FnOnce() -> Result<Target>,
) -> Result<Report> {
    match command {
        ContextCommand::Add(arguments) => add(arguments).await,
        ContextCommand::Use { name } => {
            change(|contexts| contexts.choose(&name))?;
            Ok(said(&name, format!("commands now use the context {name}")))
        }
        ContextCommand::Ls => Ok(list(&Contexts::read()?)),
        ContextCommand::Rm { name } => {
            change(|contexts| contexts.remove(&name))?;
            Ok(said(&name, format!("removed the context {name}")))
        }
        ContextCommand::Authority => {
            let digest = checked(target()?.client()?.get(AUTHORITY_PATH).await?)?.text();
            let json = json!({ "schema": 1, "authority": digest });
            Ok(Report::new(json, vec![digest.clone()], vec![digest]))
        }
        ContextCommand::OwnToken { port, file } => {
            let token = own_token(&format!("http://127.0.0.1:{port}"), &file)?;
            Ok(Report::new(json!(token), vec![token.clone()], vec![token]))
        }
    }
}

async fn add(arguments: AddArgs) -> Result<Report> {
    let AddArgs { name, mut address, authority, token_stdin } = arguments;
    address.extend(authority.map(|digest| format!("#{digest}")));
    let target = Target::find(Some(&address))?;
    let token = token_stdin.then(read_token).transpose()?;
    let mut contexts = Contexts::read()?;
    contexts.add(&name, ClusterContext { address, token: token.clone() })?;
    // Every token may ask for the version.
    checked(target.with_token(token).client()?.get("/version").await?)?;
    contexts.write()?;
    Ok(said(&name, format!("added the context {name}; `mesita context use {name}` sends commands there")))
}

fn read_token() -> Result<String> {
    let wrong = |problem: &str| {
        ClientError::usage(format!("--token-stdin: {problem}"))
            .hint("`mesita cluster token create NAME --admin` on a master prints a token; pipe it into this command")
    };
    if stdin().is_terminal() {
        return Err(wrong("standard input is a terminal, which would show the token"));
    }
    let mut line = String::new();
    stdin().read_line(&mut line).map_err(|error| wrong(&error.to_string()))?;
    let token = line.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(wrong("the first line of standard input is no token"));
    }
    Ok(token.to_owned())
}

fn change(edit: impl FnOnce(&mut Contexts) -> Result<()>) -> Result<()> {
    let mut contexts = Contexts::read()?;
    edit(&mut contexts)?;
    contexts.write()
}

fn said(name: &str, line: String) -> Report {
    Report::new(json!({ "schema": 1, "context": name }), vec![line], vec![name.to_owned()])
}

fn list(contexts: &Contexts) -> Report {
    let named = contexts.all().iter().map(|(name, context)| (name.as_str(), Some(context)));
    let (mut table, mut rows, mut ids) =
        (Table::new(&["NAME", "CURRENT", "ADDRESS", "TOKEN"]), Vec::new(), Vec::new());
    for (name, context) in [(DEFAULT_CONTEXT, None)].into_iter().chain(named) {
        let mut parts = context.into_iter().flat_map(|context| context.address.split('#'));
        let (address, authority) = (parts.next(), parts.next());
        let (is_current, has_token) =
            (name == contexts.current(), context.is_some_and(|one| one.token.is_some()));
        let mark = |is_set: bool| if is_set { "yes" } else { "" };
        let cells = [name, mark(is_current), address.unwrap_or("this machine"), mark(has_token)];
        table.row(cells.map(str::to_owned).into());
        rows.push(json!({ "name": name, "current": is_current, "address": address, "authority": authority, "has_token": has_token }));
        ids.push(name.to_owned());
    }
    Report::table("contexts", rows, &table, ids)
}

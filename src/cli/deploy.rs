//! `mesita deploy`: deploys apps from files and waits until they are healthy.

use serde_json::json;

use super::args::Deploy;
use super::output::{Printer, Report};
use super::services::MarathonClient;
use super::sources::{Definitions, no_definitions};
use super::target::Target;
use super::{CliError, Exit, files, signals, wait};

/// Deploys definitions that the caller has read as one deployment, and waits for its end.
pub(super) async fn deploy_definitions(
    definitions: Definitions,
    arguments: Deploy,
    target: &Target,
    printer: Printer,
) -> Result<Exit, CliError> {
    if definitions.is_empty() {
        return Err(no_definitions("deploy"));
    }
    let orphans = definitions.orphans();
    let files = definitions.hold_files();
    let apps = Box::pin(definitions.into_apps_for(Some(target), printer)).await?;
    if let Some(files) = &files {
        files.keep_for(target)?;
    }
    let services = MarathonClient::new(target)?;
    orphans.apply(&services, arguments.timeout, printer).await?;
    let ids = files::ids(&apps);
    let change = services.deploy(&apps, arguments.force).await?;
    let unchanged = services.unchanged(&change).await?;
    if !arguments.no_wait {
        let mut interrupt = signals::Interrupt::install()?;
        tokio::select! {
            waited = wait::settled(&services, &change, arguments.timeout, printer.is_json()) => waited?,
            () = interrupt.wait() => {
                printer.note(&format!("the deployment {} goes on; `mesita ps` shows it", change.deployment));
                return Ok(Exit::Command(130));
            }
        }
    }
    let verb = |id: &String| if unchanged.contains(id) { "unchanged" } else { "deployed" };
    let lines = ids.iter().map(|id| format!("{} {id}", verb(id))).collect();
    printer.report(&Report {
        json: json!({ "schema": 1, "deployment": change.deployment, "services": ids, "unchanged": unchanged }),
        items: None,
        lines,
        ids,
    })?;
    Ok(Exit::Ok)
}

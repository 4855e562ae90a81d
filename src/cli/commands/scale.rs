//! `mesita scale`: changes the number of instances of a service.

use clap::Args;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::lookup::{self, Purpose};
use mesita_client::{ClientError, Result};
use mesita_project::deployments::wait;
use serde_json::json;

use crate::output::{Printer, Report};

/// Arguments of `scale`.
#[derive(Debug, Args)]
pub(crate) struct Scale {
    /// Name of the service, or SERVICE=INSTANCES.
    pub(crate) service: String,
    /// New number of instances.
    pub(crate) instances: Option<u32>,
    /// Replace running deployments of the service.
    #[arg(long)]
    pub(crate) force: bool,
    /// Do not wait until the change is complete.
    #[arg(short, long, alias = "no-wait")]
    pub(crate) detach: bool,
    /// Maximum time to wait.
    #[arg(long, default_value = "5m", value_parser = mesita_api::config::duration::parse)]
    pub(crate) timeout: std::time::Duration,
}

/// Sets the number of instances, and waits until they run.
pub(crate) async fn scale(arguments: Scale, target: &Target, printer: Printer) -> Result<Report> {
    let services = MarathonClient::new(target)?;
    let (name, instances) = wanted(&arguments.service, arguments.instances)?;
    let service = lookup::find(&services, name, Purpose::Change).await?.service;
    if let Some(replica) =
        service.replica.as_ref().filter(|replica| instances > 1 || !name.ends_with(&replica.name()))
    {
        return Err(ClientError::usage(format!(
            "the replicas of {} have identities, which its file defines",
            replica.service
        ))
        .hint("change `deploy.replicas` there, and deploy"));
    }
    let change = services.scale(&service, instances, arguments.force).await?;
    let ids = vec![service.id.clone()];
    let mut instances = u64::from(instances);
    if !arguments.detach {
        wait::settled(&services, &change, arguments.timeout, &printer).await?;
        let reached = lookup::find(&services, &service.id, Purpose::Show).await?.service.instances;
        if std::mem::replace(&mut instances, reached) != reached {
            printer.note(
                "the service is global and has one instance on each node, or another client has scaled it",
            );
        }
    }
    let name = service.short_name(services.project());
    let lines = vec![format!("scaled {name} from {} to {instances}", service.instances)];
    let json = json!({ "schema": 1, "deployment": change.deployment, "service": service.id, "instances": instances });
    Ok(Report::new(json, lines, ids))
}

/// The name of the service and the number of its instances, from `web 3` or from `web=3`, as docker compose has it.
fn wanted(service: &str, instances: Option<u32>) -> Result<(&str, u32)> {
    let in_one_word = || {
        let (name, instances) = service.split_once('=')?;
        Some((name, instances.parse().ok()?))
    };
    instances.map(|instances| (service, instances)).or_else(in_one_word).ok_or_else(|| {
        ClientError::usage("the new number of instances is missing, or is not a number")
            .hint("type `mesita scale SERVICE INSTANCES`")
    })
}

#[cfg(test)]
mod tests {
    use mesita_client::Exit;

    use super::*;

    #[test]
    fn the_number_of_instances_follows_the_name_in_two_ways() {
        assert_eq!(wanted("web", Some(3)), Ok(("web", 3)));
        assert_eq!(wanted("web=3", None), Ok(("web", 3)));
        for wrong in ["web", "web=", "web=many"] {
            assert_eq!(wanted(wrong, None).map_err(|error| error.exit), Err(Exit::Usage), "{wrong}");
        }
    }
}

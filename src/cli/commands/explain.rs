//! `mesita explain`: explains why a service is not running as it should.

use clap::Args;
use mesita_api::interfaces::cluster::BrokenLink;
use mesita_client::ClientError;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::lookup::{self, Purpose};
use mesita_project::deployments::explanation::explanation;

use super::outages::Outages;
use crate::output::{Report, plain};

/// Arguments of `explain`.
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// Name of the service.
    pub(crate) service: String,
}

/// Reports what a service is waiting for.
pub(crate) async fn explain(arguments: &Explain, target: &Target) -> Result<Report, ClientError> {
    let services = MarathonClient::new(target)?;
    let service = lookup::find(&services, &arguments.service, Purpose::Show).await?.service;
    let (mut json, mut lines) = explanation(&services, target, &service).await?;
    // Any link may be on the way to a service that this one needs.
    let links = Outages::read(target).await?.broken_links;
    lines.extend(BrokenLink::warnings(&links).iter().map(|warning| format!("- {}", plain(warning))));
    json["brokenLinks"] = serde_json::json!(links);
    Ok(Report { json, items: Some("reasons"), lines, ids: vec![service.id] })
}

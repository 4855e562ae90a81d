//! `mesita explain`: explains why a service is not running as it should.

use clap::Args;
use mesita_client::ClientError;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::services::lookup::{self, Purpose};
use mesita_project::deployments::explanation::explanation;

use crate::output::Report;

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
    let (json, lines) = explanation(&services, target, &service).await?;
    Ok(Report { json, items: Some("reasons"), lines, ids: vec![service.id] })
}

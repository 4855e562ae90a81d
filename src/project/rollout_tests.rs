use std::sync::Mutex;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use mesita_api::http_names::CLUSTER_PATH;
use mesita_client::cluster::target::Target;
use mesita_client::{Exit, ProgressDisplay};
use serde_json::json;

use super::*;

#[derive(Default)]
struct RecordingReporter(Mutex<Vec<String>>);

impl Reporter for RecordingReporter {
    fn note(&self, text: &str) {
        panic!("{text}");
    }

    fn warning(&self, text: &str) {
        self.0.lock().expect("not poisoned").push(text.to_owned());
    }

    fn error(&self, error: &ClientError) {
        panic!("{error}");
    }

    fn is_for_programs(&self) -> bool {
        true
    }

    fn progress(&self) -> Box<dyn ProgressDisplay> {
        panic!("a check shows no progress");
    }
}

/// A cluster that answers the request for its status so, and refuses all others, as it does for the token of a project.
async fn cluster(status: StatusCode, version: u32) -> Target {
    let answer = move || async move { (status, json!({ "command_version": version }).to_string()) };
    let routes = Router::new().route(CLUSTER_PATH, get(answer)).fallback(async || StatusCode::FORBIDDEN);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let target = Target::at(format!("http://{}", listener.local_addr().expect("an address")));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    target
}

/// The warnings for an app with this label.
async fn check(target: &Target, label: &str) -> Result<Vec<String>> {
    let (app, warnings) = (json!({ "labels": { label: "" } }), RecordingReporter::default());
    check_masters_know(&MarathonClient::new(target)?, vec![&app], &warnings).await?;
    Ok(warnings.0.into_inner().expect("not poisoned"))
}

#[tokio::test]
async fn the_token_of_a_project_cannot_send_templates_to_an_earlier_version() {
    let earlier = cluster(StatusCode::OK, RECORDS_COPIES - 1).await;
    let refusal = check(&earlier, replicas::TEMPLATES).await.expect_err("the replicas would share a volume");
    assert!(refusal.message.contains("ignores x-mesita.templates; upgrade"), "{refusal}");
    let current = cluster(StatusCode::OK, RECORDS_COPIES).await;
    assert_eq!(check(&current, replicas::TEMPLATES).await, Ok(Vec::new()));
}

#[tokio::test]
async fn labels_that_can_wait_for_the_upgrade_get_a_warning() {
    let with_jobs = cluster(StatusCode::OK, RECORDS_PROJECTS).await;
    assert_eq!(check(&with_jobs, jobs::SCHEDULE).await, Ok(Vec::new()));
    let warnings = check(&with_jobs, backup_policy::BACKUPS).await.expect("no refusal");
    assert!(matches!(&warnings[..], [one] if one.contains("ignores x-mesita.backup")), "{warnings:?}");
    let marathon = cluster(StatusCode::NOT_FOUND, RECORDS_COPIES).await;
    let warnings = check(&marathon, jobs::SCHEDULE).await.expect("no refusal");
    assert!(matches!(&warnings[..], [one] if one.contains("ignores x-mesita.schedule")), "{warnings:?}");
}

#[tokio::test]
async fn a_cluster_that_does_not_tell_its_version_gets_only_plain_services() {
    let failing = cluster(StatusCode::SERVICE_UNAVAILABLE, RECORDS_COPIES).await;
    assert_eq!(check(&failing, replicas::TEMPLATES).await.map_err(|error| error.exit), Err(Exit::NoLeader));
    assert_eq!(check(&failing, "plain").await, Ok(Vec::new()));
}

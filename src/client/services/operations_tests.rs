use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use mesita_registry::core::RECORDS_COPIES;

use super::*;
use crate::services::backup_files;
use crate::services::projects::ProjectClient;

/// A client of a server that answers one request with each status, and then stops listening.
fn client_of(statuses: &'static [u16]) -> OperationClient {
    client_with_bodies(statuses, |status| {
        json!({ "message": format!("status {status}"), "command_version": RECORDS_COPIES - 1 }).to_string()
    })
}

fn client_with_bodies(statuses: &'static [u16], body_of: fn(u16) -> String) -> OperationClient {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let target = Target::at(format!("http://{}", listener.local_addr().expect("an address")));
    std::thread::spawn(move || {
        for (status, stream) in statuses.iter().zip(listener.incoming()) {
            let mut stream = stream.expect("a connection");
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let body = body_of(*status);
            write!(stream, "HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}").expect("an answer");
        }
    });
    OperationClient::new(&target).expect("a client")
}

#[tokio::test]
async fn a_read_outlasts_an_outage_but_does_not_wait_for_an_upgrade() {
    let client = client_of(&[200, 503, 500, 200, 501, 200]);
    assert_eq!(client.transfers().await, Ok(Vec::new()));
    assert_eq!(client.transfers().await, Ok(Vec::new()), "after the outage");
    let refusal = client.transfers().await.expect_err("a refusal");
    assert_eq!((refusal.exit, refusal.message.as_str()), (Exit::Error, "status 501"));
    assert_eq!(client.transfers().await, Ok(Vec::new()), "the refusal took one request");
}

#[tokio::test]
async fn an_earlier_version_has_no_copies_but_a_failure_is_no_empty_list() {
    let client = client_of(&[404, 501, 403, 500]);
    assert_eq!(client.copies().await, Ok(Vec::new()));
    assert_eq!(client.copies().await, Ok(Vec::new()));
    assert_eq!(client.copies().await, Ok(Vec::new()));
    assert_eq!(client.copies().await.expect_err("a failure").message, "status 500");
}

#[tokio::test]
async fn a_cluster_without_a_leader_does_not_pass_for_one_that_serves_a_route() {
    let services = client_of(&[200, 404, 501, 503]).services;
    let project = ProjectClient::new(services.target(), "shop").expect("a client");
    for expected in [Ok(true), Ok(false), Ok(false), Err(Exit::NoLeader)] {
        assert_eq!(project.is_supported().await.map_err(|error| error.exit), expected);
    }
}

#[tokio::test]
async fn a_mixed_cluster_gets_no_key_for_its_backups() {
    let (mixed, folder) = (client_of(&[200]).services, tempfile::tempdir().expect("a folder"));
    let path = folder.path().join("recovery.key");
    let refusal = backup_files::create_key(mixed.target(), &path).await.expect_err("its backups would fail");
    assert_eq!(refusal.hint.as_deref(), Some("upgrade all masters"), "{refusal}");
    assert!(!path.exists());
}

#[tokio::test]
async fn a_web_page_is_no_empty_list() {
    let services = client_with_bodies(&[200, 200], |_| "<html>Log in</html>".to_owned()).services;
    assert!(services.deployments().await.expect_err("they may still run").message.contains("not JSON"));
    assert!(services.list().await.expect_err("there may be some").message.contains("not JSON"));
}

#[tokio::test]
async fn a_pod_that_cannot_be_removed_does_not_pass_for_absent() {
    let services = client_of(&[404, 503, 404, 404, 404, 403]).services;
    for expected in [Exit::NoLeader, Exit::NotFound, Exit::NotFound] {
        assert_eq!(services.remove("/pod").await.map_err(|error| error.exit), Err(expected));
    }
}

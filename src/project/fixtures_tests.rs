//! Shared fixtures for this crate's unit tests.

use std::sync::Mutex;

use axum::Router;
use mesita_api::marathon::App;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::MarathonClient;
use mesita_client::{ClientError, ProgressDisplay, Reporter};
use mesita_compose::reader::{Loaded, Request};
use mesita_definitions::{UnknownKeys, read};
use serde_json::Value;

/// Collects warnings. Any other output fails the test.
#[derive(Default)]
pub(crate) struct RecordingReporter(Mutex<Vec<String>>);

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

impl RecordingReporter {
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.0.lock().expect("not poisoned").clone()
    }
}

/// The app that a master makes of this JSON.
pub(crate) fn app_of(document: &Value) -> App {
    read(document, UnknownKeys::Ignore).expect("an app")
}

/// A client of a server on a free port that answers with these routes.
pub(crate) async fn serve(routes: Router) -> MarathonClient {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let target = Target::at(format!("http://{}", listener.local_addr().expect("an address")));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    MarathonClient::new(&target).expect("a valid address")
}

/// The project `shop` with these keys in its compose file.
pub(crate) fn loaded(text: &str) -> Loaded {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("compose.yaml"), format!("name: shop\n{text}")).expect("written");
    let request = Request { current_directory: folder.path().to_owned(), ..Request::default() };
    mesita_client::local::folder::load(&request).expect("a valid file")
}

/// Reads a Compose file as the project `shop`.
pub(crate) fn project_of(text: &str) -> mesita_compose::reader::Project {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("compose.yaml"), format!("name: shop\n{text}")).expect("written");
    let request =
        mesita_compose::reader::Request { current_directory: folder.path().to_owned(), ..Default::default() };
    mesita_client::local::folder::load(&request).expect("valid").project
}

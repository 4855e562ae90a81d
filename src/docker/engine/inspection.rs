//! Inspects and lists containers, including on Podman, which has states that the Docker API does not define.
//!
//! The client library rejects the entire response if it contains such a state, so any container that had just exited
//! would make a listing fail.

use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, ContainerSummary, HealthConfig};
use bollard::query_parameters::ListContainersOptions;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::EngineError;
use super::raw_connection::RawConnection;

/// Maximum size of Podman's description of an image, which includes its history.
const MAX_IMAGE_BYTES: usize = 16 << 20;

/// Replaces `list_containers` and `inspect_container` of the client library.
pub trait ReadContainers {
    /// Lists containers; without options, those that run.
    fn read_containers(
        &self,
        options: Option<ListContainersOptions>,
    ) -> impl Future<Output = Result<Vec<ContainerSummary>, Error>> + Send;

    /// Describes the container with this name or id.
    fn read_container(
        &self,
        name: &str,
    ) -> impl Future<Output = Result<ContainerInspectResponse, Error>> + Send;
}

#[expect(clippy::disallowed_methods, reason = "this is the one place that calls them")]
impl ReadContainers for bollard::Docker {
    async fn read_containers(
        &self,
        options: Option<ListContainersOptions>,
    ) -> Result<Vec<ContainerSummary>, Error> {
        self.list_containers(options).await.or_else(with_docker_states)
    }

    async fn read_container(&self, name: &str) -> Result<ContainerInspectResponse, Error> {
        self.inspect_container(name, None).await.or_else(with_docker_states)
    }
}

/// The health check of an image on Podman, whose Docker-compatible API omits it.
pub(super) async fn podman_health_check(image_id: &str) -> Result<Option<HealthConfig>, EngineError> {
    let failed =
        |problem: String| EngineError::Request(format!("cannot inspect image {image_id}: {problem}"));
    let body = RawConnection::read(&format!("/libpod/images/{image_id}/json"), MAX_IMAGE_BYTES).await;
    let body = body.map_err(|error| failed(error.to_string()))?;
    let mut image: Value = serde_json::from_slice(&body).map_err(|error| failed(error.to_string()))?;
    let check = image.get_mut("Healthcheck").map(Value::take).unwrap_or_default();
    serde_json::from_value(check).map_err(|error| failed(error.to_string()))
}

/// Parses a refused answer again, with Docker's names for Podman's states. Any other state stays an error, because
/// such a container may run.
fn with_docker_states<T: DeserializeOwned>(error: Error) -> Result<T, Error> {
    let Error::JsonDataError { contents, .. } = error else { return Err(error) };
    let mut answer: Value = serde_json::from_str(&contents)?;
    let states: Vec<&mut Value> = match &mut answer {
        Value::Array(listed) => listed.iter_mut().filter_map(|one| one.get_mut("State")).collect(),
        one => Vec::from_iter(one.pointer_mut("/State/Status")),
    };
    for state in states {
        match state.as_str() {
            Some("stopped") => *state = "exited".into(),
            Some("initialized" | "configured") => *state = "created".into(),
            _ => {}
        }
    }
    // The parser for text is compiled anyway.
    Ok(serde_json::from_str(&answer.to_string())?)
}

#[cfg(test)]
mod tests {
    use bollard::models::{ContainerStateStatusEnum, ContainerSummaryStateEnum as State};
    use serde_json::json;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::UnixListener;

    use super::super::{explain, is_absent};
    use super::*;

    /// A client whose engine gives one answer. Podman has these states only for moments, so no test can wait for them.
    fn engine(status: u16, body: String) -> (bollard::Docker, tempfile::TempDir) {
        let folder = tempfile::tempdir().expect("a directory");
        let socket = folder.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).expect("a socket");
        tokio::spawn(async move {
            let (mut stream, mut head) = (listener.accept().await.expect("a client").0, Vec::new());
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.expect("a request"));
            }
            let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await.expect("written");
        });
        let path = socket.to_str().expect("text");
        (
            bollard::Docker::connect_with_unix(path, 60, bollard::API_DEFAULT_VERSION).expect("a client"),
            folder,
        )
    }

    #[tokio::test]
    async fn a_list_with_states_of_podman_is_read_whole() {
        let listed = ["running", "stopped", "initialized", "configured"]
            .map(|state| json!({ "State": state, "Labels": { "State": "stopped" } }));
        let (client, _folder) = engine(200, json!(listed).to_string());
        let found = client.read_containers(None).await.expect("a list");
        let states: Vec<State> = found.iter().filter_map(|one| one.state).collect();
        assert_eq!(states, [State::RUNNING, State::EXITED, State::CREATED, State::CREATED]);
        assert_eq!(found[1].labels.as_ref().expect("labels")["State"], "stopped");
    }

    #[tokio::test]
    async fn a_container_that_podman_has_not_cleaned_up_yet_has_exited() {
        let (client, _folder) =
            engine(200, json!({ "State": { "Status": "stopped", "ExitCode": 3 } }).to_string());
        let state = client.read_container("db").await.expect("a container").state.expect("a state");
        assert_eq!((state.status, state.exit_code), (Some(ContainerStateStatusEnum::EXITED), Some(3)));
    }

    #[tokio::test]
    async fn other_answers_stay_errors_and_do_not_carry_the_variables_of_a_container() {
        let unknown = json!({ "State": { "Status": "unknown" }, "Config": { "Env": ["PASSWORD=secret"] } });
        for (body, cause) in
            [(unknown.to_string(), "unknown variant `unknown`"), ("<html>".to_owned(), "expected value")]
        {
            let (client, _folder) = engine(200, body);
            let error = client.read_container("db").await.expect_err("no container");
            assert!(explain(&error).contains(cause) && !format!("{error:?}").contains("secret"), "{error:?}");
        }
        let (client, _folder) = engine(404, json!({ "message": "no such container" }).to_string());
        assert!(is_absent(&client.read_container("db").await.expect_err("no container")));
    }
}

//! Notices a command that uses the copy through the engine instead of its ports, as `mesita compose exec` and `run` do.

use std::cell::Cell;
use std::collections::HashMap;
use std::convert::Infallible;

use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::StreamExt as _;
use mesita_api::kept_container::compose_labels;
use mesita_docker::engine::time_parameter;
use mesita_project::containers::ProjectContainers;

use super::stack::Stack;

/// Watches the engine's events about the containers of a copy.
pub(super) struct ContactWatch {
    engine: ProjectContainers,
    since: String,
    /// The commands of the health checks, which the cluster runs by itself.
    checks: Vec<String>,
    pub(super) has_contact: Cell<bool>,
}

impl ContactWatch {
    pub(super) fn new(stack: &Stack) -> Self {
        let project = &stack.project;
        let checks =
            project.services().into_iter().filter_map(|service| project.health_check(service.name()));
        Self {
            engine: project.containers().clone(),
            since: time_parameter(stack.now()),
            checks: checks.filter_map(|check| check.words.last().cloned()).collect(),
            has_contact: Cell::new(false),
        }
    }

    pub(super) async fn follow(&self) -> Infallible {
        let label = format!("{}={}", compose_labels::PROJECT, self.engine.project);
        let filters = HashMap::from([("type", vec!["container"]), ("label", vec![label.as_str()])]);
        let options = EventsOptionsBuilder::new().since(&self.since).filters(&filters).build();
        let mut events = self.engine.client.events(Some(options));
        while let Some(Ok(event)) = events.next().await {
            if is_contact(&event, &self.checks) {
                break;
            }
        }
        // Without the events, there is no proof that the command ignores the copy.
        self.has_contact.set(true);
        std::future::pending().await
    }
}

fn is_contact(event: &EventMessage, checks: &[String]) -> bool {
    let action = event.action.as_deref().unwrap_or_default();
    let labels = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref());
    let is_one_off =
        labels.and_then(|labels| labels.get(compose_labels::ONE_OFF)).is_some_and(|value| value == "True");
    match action.split_once(':') {
        Some(("exec_create", command)) => !checks.iter().any(|check| command.contains(check)),
        // Podman does not say what a command was.
        _ => is_one_off || matches!(action, "exec" | "archive-path" | "extract-to-dir"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_health_check_is_no_contact() {
        let of = |action: &str| {
            let event = EventMessage { action: Some(action.to_owned()), ..EventMessage::default() };
            is_contact(&event, &["redis-cli ping".to_owned()])
        };
        assert!(of("exec_create: redis-cli get a") && of("archive-path"));
        assert!(
            !of("exec_create: /bin/sh -c redis-cli ping") && !of("exec_die") && !of("health_status: healthy")
        );
    }
}

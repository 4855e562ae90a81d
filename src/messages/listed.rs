//! Apps as `/v2/apps` lists them: the parts of the definition and of the state that our own clients need.
//!
//! The answer may come from any version of mesita or Marathon. It may also contain a damaged definition, which users must
//! still be able to list and remove. So clients read it with [`readable_part`], and not as strictly as a new definition.

use std::borrow::Cow;
use std::collections::BTreeMap;

use mesita_api::jobs::Time;
use mesita_api::marathon::{Container, PortDefinition, PortMapping, SecretSource};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use serde_path_to_error::Segment;

use crate::tasks::{Task, TaskFailure};

/// What clients read of an [`AppStatus`](crate::apps::AppStatus). What the request did not embed is empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListedApp {
    /// Its absolute path.
    pub id: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The secrets that it uses.
    pub secrets: BTreeMap<String, SecretSource>,
    /// Its image, volumes and port mappings.
    pub container: Option<Container>,
    /// Its ports in host mode.
    pub port_definitions: Vec<PortDefinition>,
    /// One entry for each health check. Apps and pods write them differently.
    pub health_checks: Vec<IgnoredAny>,
    /// The version of its definition.
    pub version: String,
    /// When the definition changed.
    pub version_info: VersionInfo,
    /// Number of instances that it should have.
    pub instances: u64,
    /// Number of instances that run.
    pub tasks_running: u64,
    /// Number of instances that are starting.
    pub tasks_staged: u64,
    /// Number of instances that pass their health checks.
    pub tasks_healthy: u64,
    /// Number of instances that fail a health check.
    pub tasks_unhealthy: u64,
    /// One entry for each deployment that changes it.
    pub deployments: Vec<IgnoredAny>,
    /// Its tasks that have not ended.
    pub tasks: Vec<Task>,
    /// The task that failed last.
    pub last_task_failure: Option<TaskFailure>,
}

/// When a definition changed.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VersionInfo {
    /// The last change, apart from those of the number of instances.
    pub last_config_change_at: Option<Time>,
}

impl ListedApp {
    /// The value of a label.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    /// The name of its Docker image.
    pub fn image(&self) -> Option<&str> {
        Some(&self.container.as_ref()?.docker.as_ref()?.image)
    }

    /// The port mappings. There are none in host mode.
    pub fn mappings(&self) -> impl Iterator<Item = &PortMapping> {
        self.container.iter().flat_map(|container| container.port_mappings.iter().flatten())
    }
}

/// Reads a document as if the members and elements that do not fit `T` were absent, such as `null` in place of a list.
///
/// Each such place costs another pass, so read the elements of a long list one by one.
pub fn readable_part<T: DeserializeOwned + Default>(document: &Value) -> T {
    let mut document = Cow::Borrowed(document);
    loop {
        match serde_path_to_error::deserialize(document.as_ref()) {
            Ok(read) => return read,
            Err(error) if remove(document.to_mut(), &Vec::from_iter(error.path())).is_some() => {}
            Err(_) => return T::default(),
        }
    }
}

fn remove(value: &mut Value, path: &[&Segment]) -> Option<Value> {
    match path {
        // The variant of an enum is readable only as a whole.
        [Segment::Map { key }] | [Segment::Map { key }, Segment::Enum { .. }, ..] => {
            value.as_object_mut()?.shift_remove(key)
        }
        [Segment::Seq { index }] if value.get(index).is_some() => Some(value.as_array_mut()?.remove(*index)),
        [Segment::Map { key }, rest @ ..] => remove(value.get_mut(key)?, rest),
        [Segment::Seq { index }, rest @ ..] => remove(value.get_mut(index)?, rest),
        _ => None,
    }
}

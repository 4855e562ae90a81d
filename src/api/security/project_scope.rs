//! The limits of a project's token that hold whoever owns a thing. `mesita_state::ProjectAccess` adds the owners.
//!
//! The project `shop` may name apps below `/shop`, secrets below `shop/`, and volumes and networks that begin with `shop_`. Its
//! apps must be ordinary containers ([`crate::host_power`]), because power over a host is power over all projects.

use crate::archives::SnapshotPath;
use crate::docker::{MountSource, Parameter};
use crate::host_power;
use crate::kept_container::KEPT_CONTAINER;
use crate::marathon::App;
use crate::resources::roles;
use crate::task_labels::{self, NETWORKS, PROJECT};
use crate::tasks::SPOOLS_PATH;

/// The group with the apps of a project: its name in the characters that Marathon allows.
#[must_use]
pub fn project_group(project: &str) -> String {
    format!("/{}", project.replace('_', "-").trim_matches('-'))
}

/// The role in which the tasks of an app run. Without a role of its own, a service of a project has the project's name as
/// its role, so that quota and weights apply to the project.
#[must_use]
pub fn task_role(app: &App) -> &str {
    let project =
        app.labels.get(PROJECT).filter(|name| app.role == roles::DEFAULT && roles::check(name).is_ok());
    project.unwrap_or(&app.role)
}

/// The networks that an app joins or creates, without those in its parameters.
#[must_use]
pub fn networks_of(app: &App) -> Vec<String> {
    let created =
        app.labels.get(NETWORKS).and_then(|value| task_labels::networks(value).ok()).unwrap_or_default();
    app.networks.iter().filter_map(|network| network.name.clone()).chain(created.into_keys()).collect()
}

/// What a project owns on agents, according to the registry.
pub trait ProjectOwnership: std::fmt::Debug + Send + Sync {
    /// Whether a task of the service framework belongs to the project.
    fn has_task(&self, task_id: &str) -> bool;

    /// Whether the project owns a volume, or could create it.
    fn has_volume(&self, name: &str) -> bool;

    /// Whether a virtual path of an agent leads into the sandbox of a task of the project, or only to lists of sandboxes.
    /// `framework_id` is that of the service framework.
    fn has_file(&self, path: &str, framework_id: &str) -> bool {
        let spool = path.strip_prefix(SPOOLS_PATH);
        let parts: Vec<&str> = spool.unwrap_or(path).split('/').collect();
        let (framework, below) = match parts.as_slice() {
            _ if parts.contains(&"..") => return false,
            [framework, below @ ..] if spool.is_some() => (framework, below),
            ["", "slaves"] | ["", "slaves", _] => return true,
            ["", "frameworks", framework, "executors", below @ ..]
            | ["", "slaves", _, "frameworks", framework, "executors", below @ ..] => (framework, below),
            _ => return false,
        };
        *framework == framework_id && below.first().is_none_or(|task| self.has_task(task))
    }
}

/// The limits of the project with this name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProjectScope<'a>(pub &'a str);

impl ProjectScope<'_> {
    /// Why the token does not reach something.
    #[must_use]
    pub fn refusal(self, what: &str) -> String {
        format!("the token is limited to the project {}, and {what} is beyond that", self.0)
    }

    /// Whether an id is that of the project's group, or of an app in it.
    #[must_use]
    pub fn may_name_app(self, id: &str) -> bool {
        crate::access::is_below(id, &project_group(self.0)) && !id.split('/').any(|part| part == "..")
    }

    /// Whether a secret is in the folder of the project.
    #[must_use]
    pub fn may_name_secret(self, name: &str) -> bool {
        begins_with(name, self.0, '/')
    }

    /// Whether the name of a volume or a network begins with that of the project.
    #[must_use]
    pub fn may_name_resource(self, name: &str) -> bool {
        begins_with(name, self.0, '_')
    }

    /// Checks that an app runs ordinary containers of the project, and uses only names that the project may use.
    ///
    /// # Errors
    /// What is beyond the project, as a sentence for the user.
    pub fn check_app(self, app: &App) -> Result<(), String> {
        let label = app.labels.get(PROJECT);
        let is_labelled =
            label.map_or_else(|| !app.labels.contains_key(KEPT_CONTAINER), |name| name == self.0);
        if !self.may_name_app(&app.id) || app.id == project_group(self.0) || !is_labelled {
            return Err(self.refusal(&app.id));
        }
        if roles::top_level(task_role(app)) != self.0 {
            let what = format!("the role {} of {}", task_role(app), app.id);
            return Err(format!("{}: give it the role {}", self.refusal(&what), self.0));
        }
        self.without_own_things(app).and_then(|rest| host_power::check_app(&rest)).map_err(|power| {
            format!(
                "{} needs an admin token instead of that of the project {}, because it has {power}",
                app.id, self.0
            )
        })
    }

    /// Removes from an app what only belongs to the project, so that the rest must be ordinary.
    fn without_own_things(self, app: &App) -> Result<App, String> {
        let foreign_network = |name: &str| format!("the network {name}, which others may use");
        if app.is_host_mode() {
            return Err(foreign_network("host"));
        }
        if let Some(name) = networks_of(app).iter().find(|name| !self.has_network(name)) {
            return Err(foreign_network(name));
        }
        let mut rest = app.clone();
        rest.secrets.retain(|_, secret| !self.may_name_secret(&secret.source));
        let Some(container) = &mut rest.container else { return Ok(rest) };
        container
            .volumes
            .retain(|volume| volume.host_path.as_deref().and_then(SnapshotPath::parse).is_none());
        for flag in container.docker.iter_mut().flat_map(|docker| std::mem::take(&mut docker.parameters)) {
            let parameter = Parameter::parse(&flag.key, &flag.value)?;
            if !self.has_parameter(&parameter) {
                return Err(format!("the parameter {}={}", flag.key, flag.value));
            }
        }
        Ok(rest)
    }

    fn has_network(self, name: &str) -> bool {
        self.may_name_resource(name) || ["bridge", "none"].contains(&name)
    }

    fn has_parameter(self, parameter: &Parameter) -> bool {
        let is_own = match parameter {
            Parameter::Mount(mount) => match &mount.source {
                MountSource::Volume { name, driver, options, .. } => {
                    let is_local = driver.as_deref().is_none_or(|driver| driver == "local");
                    name.as_deref().is_none_or(|name| self.may_name_resource(name))
                        && is_local
                        && options.is_empty()
                }
                MountSource::Image { .. } | MountSource::Tmpfs { .. } => true,
            },
            Parameter::Network(endpoint) => self.has_network(&endpoint.name),
            Parameter::Ulimit { name, .. } => host_power::ORDINARY_ULIMITS.contains(&name.as_str()),
            // An admin may have given that service more power.
            other => other.shared_with_service().is_none() && !matches!(other, Parameter::Gpus(_)),
        };
        is_own && parameter.needed_permission().is_none()
    }
}

fn begins_with(name: &str, prefix: &str, separator: char) -> bool {
    name.strip_prefix(prefix).is_some_and(|rest| rest.starts_with(separator))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const SHOP: ProjectScope<'_> = ProjectScope("my_shop");

    #[test]
    fn an_app_may_use_only_what_the_project_has() {
        let check = |pointer: &str, value: Value| {
            let mut app = json!({
                "id": "/my-shop/web", "role": "*", "labels": { PROJECT: "my_shop" }, "secrets": {},
                "networks": [{ "mode": "container", "name": "my_shop_default" }],
                "container": { "volumes": [], "docker": { "image": "web", "privileged": false, "parameters": [] } },
            });
            *app.pointer_mut(pointer).expect("a member") = value;
            SHOP.check_app(&serde_json::from_value(app).expect("an app"))
        };
        let flag = |key: &str, value: &str| {
            check("/container/docker/parameters", json!([{ "key": key, "value": value }]))
        };
        let mount =
            |path: &str| check("/container/volumes", json!([{ "containerPath": "/a", "hostPath": path }]));
        assert_eq!(flag("volume", "my_shop_data:/data"), Ok(()));
        assert_eq!(check("/secrets", json!({ "a": { "source": "my_shop/password" } })), Ok(()));
        for (refused, text) in [
            (check("/id", json!("/my-shop-2/web")), "is beyond that"),
            (check("/id", json!("/my-shop")), "is beyond that"),
            (check("/labels", json!({ PROJECT: "blog" })), "is beyond that"),
            (check("/role", json!("blog")), "the role blog"),
            (check("/labels", json!({})), "give it the role my_shop"),
            (check("/secrets", json!({ "a": { "source": "blog/password" } })), "secrets"),
            (check("/networks", json!([{ "mode": "host" }])), "the network host"),
            (check("/networks/0/name", json!("blog_default")), "the network blog_default"),
            (check("/container/docker/privileged", json!(true)), "privileged"),
            (check("/container", Value::Null), "outside of a container"),
            (mount("/var/run/docker.sock"), "the host path"),
            (flag("volume", "blog_data:/data"), "blog_data"),
            (flag("network", "blog_default"), "blog_default"),
            (flag("pid", "host"), "pid=host"),
        ] {
            assert!(refused.as_ref().is_err_and(|error| error.contains(text)), "{text}: {refused:?}");
        }
    }
}

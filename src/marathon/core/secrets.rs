//! Secrets of apps and pods. Here, tasks only refer to secrets by name: the run loop adds the values when it sends the
//! tasks to the master.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::marathon::{App, EnvValue, SecretSource};
use mesita_api::secrets::reference;
use mesita_api::v1;
use mesita_api::v1::environment::variable::Type as VariableType;
use mesita_definitions::{AppSpec, needed_secrets};

use super::placement_failure::PlacementFailure;
use super::state::Services;

/// The secret that an app or a pod declares under this key.
pub(super) fn declared(secrets: &BTreeMap<String, SecretSource>, key: &str) -> Option<v1::Secret> {
    secrets.get(key).map(|secret| reference(&secret.source))
}

/// The variables of a task: `texts`, and the secrets in `environment`, which replace texts of the same name.
pub(super) fn variables(
    texts: Vec<(String, String)>,
    environment: &BTreeMap<String, EnvValue>,
    secrets: &BTreeMap<String, SecretSource>,
) -> Vec<v1::environment::Variable> {
    let is_secret = |name: &str| environment.get(name).is_some_and(|value| value.secret().is_some());
    let text = |(name, value)| v1::environment::Variable { name, value: Some(value), ..Default::default() };
    let references = environment.iter().filter_map(|(name, value)| {
        let secret = declared(secrets, value.secret()?)?;
        Some(v1::environment::Variable {
            name: name.clone(),
            r#type: Some(VariableType::Secret.into()),
            secret: Some(secret),
            ..Default::default()
        })
    });
    texts.into_iter().filter(|(name, _)| !is_secret(name)).map(text).chain(references).collect()
}

/// The volumes of an app that are files with secrets.
pub(super) fn volumes(app: &App) -> Vec<v1::Volume> {
    let volumes = app.container.iter().flat_map(|container| &container.volumes);
    let files = volumes.filter_map(|volume| {
        let secret = declared(&app.secrets, volume.secret.as_ref()?)?;
        Some(file(&volume.container_path, secret))
    });
    files.collect()
}

/// A volume that is a file with a secret.
pub(super) fn file(container_path: &str, secret: v1::Secret) -> v1::Volume {
    let source = v1::volume::Source {
        r#type: Some(v1::volume::source::Type::Secret.into()),
        secret: Some(secret),
        ..Default::default()
    };
    v1::Volume {
        mode: v1::volume::Mode::Ro.into(),
        container_path: container_path.to_owned(),
        source: Some(source),
        ..Default::default()
    }
}

impl Services {
    /// Whether a secret does not exist that an app needs. Until somebody sets it, the framework launches no instance of
    /// the app, and replaces none.
    pub(super) fn lacks_secret(&self, app: &AppSpec) -> bool {
        self.state.missing_secrets(app).next().is_some()
    }

    /// The secrets that have got another value since an instance of an app was launched with them.
    #[must_use]
    pub fn changed_secrets(&self, id: &str) -> BTreeSet<&str> {
        let mut changed = BTreeSet::new();
        for (instance, status) in self.instances_of(id).filter(|(_, status)| !status.is_over()) {
            let needed = status.app.iter().flat_map(|app| needed_secrets(&app.definition));
            let stored = needed.filter_map(|name| self.state.secrets().get(name));
            let newer = stored.filter(|secret| secret.changed_ns > instance.staged_ns);
            changed.extend(newer.map(|secret| secret.name.as_str()));
        }
        changed
    }

    /// Why the missing instances of an app cannot start, if that is because of its secrets.
    pub(super) fn secret_failure(&self, id: &str) -> Option<PlacementFailure> {
        let target = self.target_version(id).filter(|target| self.lacks_secret(&target.app))?;
        if self.missing_ignoring_delay(id) == 0 {
            return None;
        }
        let missing: BTreeSet<&str> = self.state.missing_secrets(&target.app).collect();
        let names: Vec<&str> = missing.into_iter().collect();
        Some(match names.as_slice() {
            [name] => PlacementFailure {
                reason: format!("its secret {name} does not exist"),
                remedy: format!("set it with `mesita secret set {name}`"),
            },
            names => PlacementFailure {
                reason: format!("its secrets {} do not exist", names.join(", ")),
                remedy: "set each of them with `mesita secret set NAME`".to_owned(),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesita_api::secrets::secrets_of;
    use mesita_api::v1::TaskState::{TaskFailed, TaskRunning};
    use mesita_api::v1::scheduler::call;
    use mesita_state::{Command, Instance, SealedSecret, SecretChange};
    use serde_json::{Value, json};

    use super::*;
    use crate::core::Input;
    use crate::core::script_tests::{Script, app, seconds};
    use crate::core::task::task_info;

    /// An app that needs these secrets.
    fn needing(secrets: &[&str]) -> Value {
        let secrets = secrets.iter().map(|name| ((*name).to_owned(), json!({ "source": name })));
        app("/a", 1, json!({ "secrets": secrets.collect::<Value>() }))
    }

    fn set(script: &mut Script, name: &str) {
        let secret = SealedSecret { name: name.to_owned(), ..SealedSecret::default() };
        script.apply(Command::Secrets(SecretChange::Put(secret)));
    }

    #[test]
    fn an_app_waits_until_all_its_secrets_exist() {
        let mut script = Script::new();
        script.put(&[needing(&["db", "key"])]);
        script.subscribe();
        script.launch_all();
        assert_eq!(script.take_launches(), [""; 0]);
        let failure = script.core.placement_failure("/a", &[], script.now).expect("two are missing");
        assert_eq!(failure.reason, "its secrets db, key do not exist");
        set(&mut script, "db");
        let failure = script.core.placement_failure("/a", &[], script.now).expect("one is missing");
        assert_eq!(failure.remedy, "set it with `mesita secret set key`");
        assert_eq!(script.core.queue(script.now.mono)[0].secret_failure, Some(failure));
        let reason = "1 to launch, but its secret key does not exist: set it with `mesita secret set key`";
        assert_eq!(script.core.reasons("/a", script.now.mono), [reason]);
        assert_eq!(script.state.deployments().len(), 1, "the deployment goes on");

        script.take_calls(call::Type::Revive);
        set(&mut script, "key");
        assert_eq!(script.take_calls(call::Type::Revive).len(), 1, "the framework asks for offers at once");
        script.launch_all();
        let tasks = script.take_launches();
        assert_eq!(tasks.len(), 1);
        script.update(&tasks[0], TaskRunning);
        script.commit();
        assert!(script.state.deployments().is_empty());
    }

    #[test]
    fn a_secret_wakes_only_the_apps_that_need_it() {
        let mut script = Script::new();
        script.put(&[needing(&["db"]), app("/b", 1, json!({}))]);
        script.subscribe();
        let secret = SealedSecret { name: "db".to_owned(), ..SealedSecret::default() };
        script.state.apply(Command::Secrets(SecretChange::Put(secret)), script.now.wall);
        let state = Arc::new(script.state.clone());
        script.core.handle(Input::State(state), script.now, &mut script.effects);
        assert_eq!(script.core.dirty_apps, ["/a".to_owned()].into());
    }

    #[test]
    fn instances_go_on_without_their_secret_and_new_ones_wait() {
        let mut script = Script::new();
        set(&mut script, "db");
        script.put(&[needing(&["db"])]);
        script.subscribe();
        script.launch_all();
        let task = script.take_launches().remove(0);
        script.update(&task, TaskRunning);
        script.commit();
        script.apply(Command::Secrets(SecretChange::Remove { name: "db".to_owned() }));
        script.run_for(seconds(60));
        assert_eq!(script.take_kills(), [""; 0]);
        assert_eq!(script.core.placement_failure("/a", &[], script.now), None, "nothing is missing");
        script.update(&task, TaskFailed);
        script.commit();
        script.run_for(seconds(60));
        script.launch_all();
        assert_eq!(script.take_launches(), [""; 0]);
        script.assert_idle();
        set(&mut script, "db");
        script.launch_all();
        assert_eq!(script.take_launches().len(), 1);
    }

    #[test]
    fn an_upgrade_ends_nothing_before_its_secret_exists() {
        // With both strategies, the old instance ends before the new one starts.
        for capacity in [1.0, 0.0] {
            let strategy = json!({ "minimumHealthCapacity": capacity, "maximumOverCapacity": capacity });
            let database = |secrets: &Value| {
                let volume = json!({ "containerPath": "/data", "hostPath": "/srv/db", "mode": "RW" });
                let container =
                    json!({ "type": "DOCKER", "docker": { "image": "postgres" }, "volumes": [volume] });
                let more = json!({ "container": container, "secrets": secrets, "upgradeStrategy": strategy });
                app("/db", 1, more)
            };
            let (mut script, old) = Script::running(&[database(&json!({}))]);
            script.put(&[database(&json!({ "password": { "source": "db" } }))]);
            script.launch_all();
            script.run_for(seconds(60));
            assert_eq!(script.take_kills(), [""; 0], "{strategy}");
            assert!(script.core.placement_failure("/db", &[], script.now).is_some(), "{strategy}");
            set(&mut script, "db");
            assert_eq!(script.take_kills(), old, "{strategy}");
        }
    }

    #[test]
    fn a_task_names_its_secrets() {
        let definition = json!({
            "id": "/a", "cmd": "x", "env": { "HOST": { "secret": "pw" }, "PLAIN": "1" },
            "secrets": { "pw": { "source": "db/password" } },
            "container": {
                "type": "MESOS", "docker": { "image": "x", "pullConfig": { "secret": "pw" } },
                "volumes": [{ "containerPath": "conf/pw", "secret": "pw" }],
            },
        });
        let app = AppSpec::decode(definition.to_string().as_bytes()).expect("an app");
        let mut task = task_info(&app, &Instance::default(), &app.resources, 1);
        let references = secrets_of(&mut task).filter_map(|secret| secret.reference.clone());
        let names: Vec<String> = references.map(|reference| reference.name).collect();
        assert_eq!(names, ["db/password"; 3], "a variable, a file, and the login for the registry");
        let environment = task.command.and_then(|command| command.environment).unwrap_or_default();
        let hosts = environment.variables.iter().filter(|variable| variable.name == "HOST");
        assert_eq!(hosts.count(), 1, "the secret replaces the variable that mesita sets");
        assert!(environment.variables.iter().any(|one| one.value.as_deref() == Some("1")));
    }
}

//! The legacy documents `/state`, `/containers` and `/monitor/statistics`. [`mesita_api::legacy_json`] describes their
//! format.

use std::collections::BTreeMap;
use std::sync::Arc;

use mesita_api::config::version_info;
use mesita_api::json::Writer;
use mesita_api::legacy_json::{
    attributes, flag, labels, message, number, reserved_by_role, resource_messages, summary, text, texts,
    texts_by_name, version, write_task,
};
use mesita_api::resources::Resources;
use mesita_api::v1::framework_info::capability::Type as FrameworkCapability;
use mesita_base::address::{agent_pid, host_port};
use mesita_base::time::Timestamp;

use super::containers::{ContainerView, Purpose, Statistics};
use super::snapshot::{ExecutorView, FrameworkView, Snapshot, Stage, TaskView};
use crate::core::environment::role_of;
use crate::core::frameworks::has_capability;
use crate::core::master::capabilities;

impl Snapshot {
    /// The document `/state`. `started` is when the agent started, and `flags` are its settings.
    #[must_use]
    pub fn legacy_state(&self, started: Timestamp, flags: &BTreeMap<String, String>) -> String {
        let info = &self.info;
        let mut writer = Writer::default();
        writer.object(|w| {
            version(w, &version_info());
            number(w, "start_time", started.seconds());
            text(w, "id", info.id.as_ref().map_or("", |id| id.value.as_str()));
            text(w, "pid", &agent_pid(&host_port(&info.hostname, info.port())));
            text(w, "hostname", &info.hostname);
            texts(w, "capabilities", capabilities().iter().map(|one| one.r#type().as_str_name()));
            self.write_resources(w);
            attributes(w, &info.attributes);
            text(w, "master_hostname", &self.master_hostname);
            if let Some(path) = flags.get("external_log_file") {
                text(w, "external_log_file", path);
            }
            texts_by_name(w, "flags", flags);
            w.key("frameworks");
            w.array(&self.frameworks, write_framework);
            w.key("completed_frameworks");
            w.array(&self.completed_frameworks, write_framework);
            if let Some((config, since)) = &self.drain {
                message(w, "drain_config", Some(config));
                if let Some(since) = since {
                    number(w, "estimated_drain_start_time_seconds", since.seconds());
                }
            }
        });
        writer.finish()
    }

    fn write_resources(&self, w: &mut Writer) {
        let (total, used) = (&self.total, self.used());
        summary(w, "resources", total);
        reserved_by_role(w, "reserved_resources", total, summary);
        summary(w, "unreserved_resources", &total.unreserved());
        reserved_by_role(w, "reserved_resources_full", total, resource_messages);
        resource_messages(w, "unreserved_resources_full", &total.unreserved());
        reserved_by_role(w, "reserved_resources_allocated", &used, summary);
        summary(w, "unreserved_resources_allocated", &used.unreserved());
        // Agents have no resource providers.
        w.key("resource_providers");
        w.raw("[]");
    }

    /// The resources of executors and of tasks that have not ended.
    fn used(&self) -> Resources {
        let mut sum = Resources::new();
        for executor in self.frameworks.iter().flat_map(|framework| &framework.executors) {
            sum.add(&used_by(executor));
        }
        sum
    }

    /// The document `/containers`.
    #[must_use]
    pub fn legacy_containers(&self, statistics: &Statistics, nested: bool, standalone: bool) -> String {
        let mut writer = Writer::default();
        writer.array(self.shown(nested, standalone), |w, container| {
            w.object(|w| {
                write_executor_ids(w, container);
                text(w, "container_id", &container.id.value);
                message(w, "status", Some(&container.status()));
                message(w, "statistics", container.usage(statistics).as_ref());
            });
        });
        writer.finish()
    }

    /// The document `/monitor/statistics`. As in Mesos, executors without statistics are missing, for example those
    /// that are just starting: exporters expect that every element has them.
    #[must_use]
    pub fn legacy_statistics(&self, statistics: &Statistics) -> String {
        let mut writer = Writer::default();
        let executors = self.shown(false, false).filter(|one| one.usage(statistics).is_some());
        writer.array(executors, |w, container| {
            w.object(|w| {
                write_executor_ids(w, container);
                message(w, "statistics", container.usage(statistics).as_ref());
            });
        });
        writer.finish()
    }
}

/// Writes the members that name the executor of a container. Nested and standalone containers have none.
fn write_executor_ids(w: &mut Writer, container: &ContainerView) {
    let Purpose::Executor(info) = &container.purpose else { return };
    text(w, "framework_id", info.framework_id.as_ref().map_or("", |id| id.value.as_str()));
    text(w, "executor_id", &info.executor_id.value);
    text(w, "executor_name", info.name.as_deref().unwrap_or_default());
    text(w, "source", info.source.as_deref().unwrap_or_default());
}

fn write_framework(w: &mut Writer, framework: &FrameworkView) {
    let info = &framework.info;
    w.object(|w| {
        text(w, "id", info.id.as_ref().map_or("", |id| id.value.as_str()));
        text(w, "name", &info.name);
        text(w, "user", &info.user);
        number(w, "failover_timeout", info.failover_timeout.unwrap_or(0.0));
        flag(w, "checkpoint", info.checkpoint.unwrap_or(false));
        text(w, "hostname", info.hostname.as_deref().unwrap_or_default());
        w.key("executors");
        w.array(&framework.executors, write_executor);
        w.key("completed_executors");
        w.array(&framework.completed_executors, |w, executor| write_executor(w, executor));
        if has_capability(info, FrameworkCapability::MultiRole) {
            texts(w, "roles", info.roles.iter().map(String::as_str));
        } else {
            text(w, "role", info.role.as_deref().unwrap_or("*"));
        }
        if let Some(principal) = &info.principal {
            text(w, "principal", principal);
        }
    });
}

/// The resources of an executor and of its tasks that have not ended.
fn used_by(executor: &ExecutorView) -> Resources {
    let mut used = Resources::from_wire(&executor.info.resources).unwrap_or_default();
    for task in executor.tasks.iter().filter(|task| task.stage != Stage::Terminated) {
        used.add(&Resources::from_wire(task.resources()).unwrap_or_default());
    }
    used.unallocated()
}

fn tasks_at(executor: &ExecutorView, stage: Stage) -> impl Iterator<Item = &TaskView> {
    executor.tasks.iter().filter(move |task| task.stage == stage)
}

fn write_executor(w: &mut Writer, executor: &ExecutorView) {
    let info = &executor.info;
    w.object(|w| {
        text(w, "id", &info.executor_id.value);
        text(w, "name", info.name.as_deref().unwrap_or_default());
        text(w, "source", info.source.as_deref().unwrap_or_default());
        text(w, "container", executor.container_id.as_str());
        text(w, "directory", &executor.sandbox.display().to_string());
        summary(w, "resources", &used_by(executor));
        for (key, stage) in [("tasks", Stage::Launched), ("queued_tasks", Stage::Queued)] {
            w.key(key);
            w.array(tasks_at(executor, stage), |w, task| write_task(w, &task.message()));
        }
        // Also those whose end the scheduler has not acknowledged.
        let unacknowledged = tasks_at(executor, Stage::Terminated).map(|task| Arc::new(task.message()));
        w.key("completed_tasks");
        w.array(executor.completed_tasks.iter().cloned().chain(unacknowledged), |w, task| {
            write_task(w, &task)
        });
        if let Some(role) = role_of(&info.resources) {
            text(w, "role", &role);
        }
        labels(w, info.labels.as_ref());
        if info.r#type.is_some() {
            text(w, "type", info.r#type().as_str_name());
        }
    });
}

//! Tests the tasks of other frameworks: their host paths, and how `mesita logs` and the web UI show them. As in Spark,
//! each framework numbers its tasks from 0.

use std::process::Stdio;
use std::sync::Arc;

use mesita::api::{json, v1};
use mesita::client::http::{HttpClient, HttpScheduler};
use mesita::client::{Framework, scalar_resource};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::browser::Browser;
use crate::engine::{ContainerCleanup, Image};
use crate::support::{DEADLINE, Dev, Foreground, lines_of, program, wait_for};

pub(crate) struct BatchJob {
    framework: Framework,
    runtime: Runtime,
}

impl BatchJob {
    fn subscribe(dev: &Dev, name: &str) -> Self {
        Self::through(HttpClient::new(&dev.master(), DEADLINE).expect("an address"), name)
    }

    pub(crate) fn through(client: HttpClient, name: &str) -> Self {
        let (runtime, info) = (
            Runtime::new().expect("a runtime"),
            v1::FrameworkInfo { name: name.to_owned(), ..Default::default() },
        );
        let subscribing = async { Framework::subscribe(Arc::new(HttpScheduler::new(client)), info).await };
        Self { framework: runtime.block_on(subscribing).expect("subscribed"), runtime }
    }

    /// Launches a task that prints its name and keeps running.
    fn launch(self, name: &str) -> Self {
        self.launch_with(name, "exec sleep 1000", 3_600.0)
    }

    fn launch_with(mut self, name: &str, afterwards: &str, refuse_seconds: f64) -> Self {
        self.runtime.block_on(async {
            let offer = loop {
                if let Some(mut all) = self.framework.next_event().await.expect("an event").offers {
                    break all.offers.remove(0);
                }
            };
            let command = json!({ "value": format!("echo 'output of {name}'; {afterwards}") });
            let task = json!({ "name": name, "task_id": { "value": "0" }, "agent_id": { "value": offer.agent_id.value }, "command": command });
            let mut task: v1::TaskInfo = json::from_slice(task.to_string().as_bytes()).expect("a task");
            task.resources = vec![scalar_resource("cpus", 0.1), scalar_resource("mem", 32.0)];
            self.framework.launch(&offer, vec![task], Some(v1::Filters { refuse_seconds: Some(refuse_seconds) })).await.expect("launched");
        });
        self
    }

    /// Launches a task with all free CPUs on this many agents.
    pub(crate) fn fill_agents(mut self, count: usize) -> Self {
        self.runtime.block_on(async {
            let mut filled = 0;
            while filled < count {
                let offers = self.framework.next_event().await.expect("an event").offers;
                for offer in offers.into_iter().flat_map(|all| all.offers) {
                    let cpus = offer.resources.iter().filter(|one| one.name == "cpus").filter_map(|one| one.scalar);
                    let cpus = scalar_resource("cpus", cpus.map(|amount| amount.value).sum());
                    let task = json!({
                        "name": "filler", "task_id": { "value": filled.to_string() },
                        "agent_id": { "value": offer.agent_id.value }, "command": { "value": "exec sleep 1000" },
                    });
                    let mut task: v1::TaskInfo = json::from_slice(task.to_string().as_bytes()).expect("a task");
                    task.resources = vec![cpus, scalar_resource("mem", 32.0)];
                    let filters = v1::Filters { refuse_seconds: Some(3_600.0) };
                    self.framework.launch(&offer, vec![task], Some(filters)).await.expect("launched");
                    filled += 1;
                }
            }
        });
        self
    }

    /// Runs a task that prints its name and ends. Its ID is free afterwards.
    fn complete(self, name: &str) -> Self {
        let mut job = self.launch_with(name, "true", 0.0);
        job.runtime.block_on(async {
            loop {
                let event = job.framework.next_event().await.expect("an event");
                for offer in event.offers.into_iter().flat_map(|all| all.offers) {
                    job.framework.decline(vec![offer.id], 0.1).await.expect("declined");
                }
                let Some(update) = event.update else { continue };
                job.framework.acknowledge(&update.status).await.expect("acknowledged");
                if mesita::api::tasks::is_terminal(update.status.state()) {
                    return assert_eq!(update.status.state(), v1::TaskState::TaskFinished, "{update:?}");
                }
            }
        });
        job
    }

    /// Runs a container with the parameter `volume`, which writes `/data/mark`. Returns its last status.
    fn write_to_volume(&mut self, image: &Image, volume: &str) -> v1::TaskStatus {
        let docker = json!({ "image": image.name, "parameters": [{ "key": "volume", "value": volume }] });
        self.runtime.block_on(async {
            let offer = loop {
                if let Some(mut all) = self.framework.next_event().await.expect("an event").offers {
                    break all.offers.remove(0);
                }
            };
            let task = json!({
                "name": "writer", "task_id": { "value": "0" }, "agent_id": { "value": offer.agent_id.value },
                "command": { "value": "echo x > /data/mark" }, "container": { "type": "DOCKER", "docker": docker },
            });
            let mut task: v1::TaskInfo = json::from_slice(task.to_string().as_bytes()).expect("a task");
            task.resources = vec![scalar_resource("cpus", 0.1), scalar_resource("mem", 32.0)];
            self.framework.launch(&offer, vec![task], None).await.expect("launched");
            loop {
                let Some(update) = self.framework.next_event().await.expect("an event").update else {
                    continue;
                };
                self.framework.acknowledge(&update.status).await.expect("acknowledged");
                if mesita::api::tasks::is_terminal(update.status.state()) {
                    return update.status;
                }
            }
        })
    }

    fn id(&self) -> String {
        self.framework.id().expect("an id").value.clone()
    }

    fn end(self) {
        self.runtime.block_on(self.framework.teardown()).expect("ended");
    }
}

#[test]
fn the_parameter_volume_mounts_only_the_host_paths_that_the_node_allows() {
    let Some(image) = Image::make() else { return };
    let (_sweep, folder) = (ContainerCleanup, tempfile::tempdir().expect("a directory"));
    let dev = Dev::start(&[]);
    let run = |volume: &str| {
        let mut job = BatchJob::subscribe(&dev, "job");
        let status = job.write_to_volume(&image, volume);
        job.end();
        status
    };
    let allowed = run(&format!("{}:/data", folder.path().display()));
    assert_eq!(allowed.state(), v1::TaskState::TaskFinished, "{allowed:?}");
    assert!(folder.path().join("mark").exists());
    let refused = run("/mesita-test-not-allowed:/data:ro");
    assert!(refused.message().contains("docker.host_paths"), "{refused:?}");
}

#[test]
fn logs_tell_frameworks_of_one_name_apart_and_outlast_them() {
    let (dev, name) = (Dev::start(&[]), "job\x1b[2J");
    let [first, second] = ["one", "two"].map(|task| BatchJob::subscribe(&dev, name).launch(task));
    let wait_for_log = |typed: &str, task| {
        let expected = format!("job\\u{{1b}}[2J 0 | output of {task}\n");
        wait_for(&expected, || {
            String::from_utf8_lossy(&dev.cli(&["logs", typed]).stdout).contains(&expected).then_some(())
        });
    };
    wait_for_log(&first.id(), "one");
    wait_for_log(&second.id(), "two");
    for (typed, text) in [(name, &*second.id()), ("job", "no service or instance named /job")] {
        let output = dev.cli(&["logs", typed]);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(text),
            "{output:?}"
        );
    }
    second.end();
    wait_for_log(name, "one");
    first.end();
    wait_for_log(name, "one");
}

#[test]
fn logs_follow_a_framework_that_has_no_task_yet_and_then_uses_one_id_twice() {
    let dev = Dev::start(&[]);
    let mut job = BatchJob::subscribe(&dev, "job");
    wait_for("the framework", || dev.cli(&["logs", "job"]).status.success().then_some(()));
    let mut command = program();
    command.args(["logs", "-f", "job", "--addr", &dev.master()]).stdout(Stdio::piped());
    let mut follower = Foreground(command.spawn().expect("it starts"));
    let lines = lines_of(&mut follower.0);
    for name in ["late", "again"] {
        job = job.complete(name);
        assert_eq!(lines.recv_timeout(DEADLINE).expect("a line"), format!("job 0 | output of {name}"));
    }
}

#[test]
fn the_page_leads_from_each_framework_to_the_output_of_its_own_task() {
    let (dev, names) = (Dev::start(&[]), ["<b>one", "two"]);
    let Some(mut browser) = Browser::open(dev.ready["ui"].as_str().expect("an address")) else { return };
    let _jobs = names.map(|name| BatchJob::subscribe(&dev, &format!("job {name}")).launch(name));
    for name in names {
        browser.click("Frameworks");
        browser.wait_for_text(&["job <b>one", "job two", "Recent tasks"]);
        browser.evaluate("document.querySelectorAll('details').forEach((one) => { one.open = true; })");
        browser.click(name);
        browser.wait_for_text(&[&format!("Started by job {name} on"), &format!("output of {name}")]);
    }
}

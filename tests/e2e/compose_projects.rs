//! A compose project as a resource of the cluster, with and without a command that waits for it.

use std::process::Stdio;

use mesita::Cluster;
use mesita::cluster::Executor;
use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{containers_of, engine, networks_of};
use crate::support::{own_run_id, signal_process, wait_for};

const SLEEP: &str = "exec sleep 1000";

fn ids(shop: &ComposeFolder, service: &str) -> Vec<Value> {
    shop.containers(service).iter().map(|container| container["Id"].clone()).collect()
}

#[test]
fn the_cluster_finishes_an_up_that_was_killed() {
    let Some(shop) = ComposeFolder::new() else { return };
    let job = shop.service("trap 'exit 0' USR1; echo ready; sleep 1000 & wait", json!({}));
    let after = json!({ "depends_on": { "job": { "condition": "service_completed_successfully" } } });
    shop.save(&json!({ "services": { "job": job, "web": shop.service(SLEEP, after) } }));
    let mut up =
        shop.command(&["compose", "up", "-d"]).stderr(Stdio::null()).spawn().expect("the program runs");
    let job = format!("/containers/{}-job-1", shop.name);
    wait_for("the job", || {
        engine("GET", &format!("{job}/logs?stdout=1"), b"").1.to_string().contains("ready").then_some(())
    });
    signal_process(up.id(), "KILL");
    up.wait().expect("it has ended");
    assert!(ids(&shop, "web").is_empty());

    assert_eq!(engine("POST", &format!("{job}/kill?signal=USR1"), b"").0, 204);
    wait_for("the service after the job", || ids(&shop, "web").pop());
}

#[test]
fn the_library_runs_a_compose_file() {
    let Some(shop) = ComposeFolder::new() else { return };
    let file = shop.path().join("compose.yaml");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let builder = Cluster::builder().executor(Executor::Docker).testing().run_id(own_run_id());
    let cluster = runtime.block_on(builder.start()).expect("a cluster");

    shop.save(&json!({ "services": { "web": shop.service(SLEEP, json!({})) } }));
    let project = runtime.block_on(cluster.compose_up(&file)).expect("it runs");
    let before = ids(&shop, "web");
    assert_eq!(before.len(), 1);
    runtime.block_on(project.stop()).expect("stopped");
    assert!(ids(&shop, "web").is_empty());
    runtime.block_on(project.start()).expect("started");
    assert_eq!(ids(&shop, "web"), before);

    shop.save(&json!({ "services": { "web": shop.service(SLEEP, json!({ "command": ["/missing"] })) } }));
    let failure = runtime.block_on(cluster.compose_up(&file)).expect_err("it cannot start").to_string();
    assert!(failure.contains("web") && failure.contains("/missing"), "{failure}");

    runtime.block_on(project.down()).expect("removed");
    assert_eq!((containers_of(&own_run_id()), networks_of(&own_run_id())), (Vec::new(), Vec::new()));
    runtime.block_on(cluster.shutdown()).expect("it ends");
}

//! Tests the networks and mounts of Compose services across restarts and changes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{is_podman, networks_of};
use crate::support::{own_run_id, wait_for};

const SERVER: &str = "echo hello > /www/index.html; exec httpd -f -p 80 -h /www";
const IDLE: &str = "exec sleep 1000";

/// The addresses of the containers of a service.
fn addresses(folder: &ComposeFolder, service: &str) -> BTreeSet<String> {
    let containers = folder.containers(service);
    let networks =
        containers.iter().filter_map(|container| container["NetworkSettings"]["Networks"].as_object());
    networks.flatten().filter_map(|(_, network)| network["IPAddress"].as_str().map(str::to_owned)).collect()
}

/// Waits until a service gets the page of another one.
fn reaches(folder: &ComposeFolder, from: &str, host: &str) {
    wait_for(&format!("an answer of {host}"), || {
        let asked = folder.run(&["exec", from, "timeout", "2", "wget", "-qO-", &format!("http://{host}/")]);
        (asked.stdout == b"hello\n").then_some(())
    });
}

#[test]
fn a_service_keeps_its_addresses_through_a_restart_and_a_change() {
    let Some(folder) = ComposeFolder::new() else { return };
    let file = |version: u32| {
        let after_job = json!({ "job": { "condition": "service_completed_successfully" } });
        let api = json!({ "environment": { "V": version }, "scale": 2, "depends_on": after_job });
        json!({ "services": {
            "job": folder.service("true", json!({})),
            "api": folder.service(SERVER, api),
            "front": folder.service(IDLE, json!({})),
        } })
    };
    folder.save(&file(1));
    folder.says(&["up", "-d"]);
    let first = addresses(&folder, "api");
    assert_eq!(first.len(), 2);
    folder.says(&["restart", "api"]);
    assert_eq!(addresses(&folder, "api"), first);
    folder.save(&file(2));
    folder.says(&["up", "-d"]);
    assert_eq!(addresses(&folder, "api"), first);
    first.iter().for_each(|address| reaches(&folder, "front", address));
    assert_eq!(networks_of(&own_run_id()).len(), 1);
}

#[test]
fn a_fixed_address_and_a_subnet_survive_changes_of_their_service_and_their_network() {
    let Some(folder) = ComposeFolder::new() else { return };
    // No route of the machine leads to this range for benchmarks (RFC 2544).
    let prefix = format!("198.19.{}", std::process::id() % 256);
    let fixed = format!("{prefix}.10");
    let file = |stage: &str| {
        let web = json!({ "networks": { "default": { "ipv4_address": fixed } } });
        let network = json!({ "labels": { "stage": stage }, "ipam": { "config": [{ "subnet": format!("{prefix}.0/24") }] } });
        json!({
            "services": { "web": folder.service(SERVER, web), "front": folder.service(IDLE, json!({ "depends_on": ["web"] })) },
            "networks": { "default": network },
        })
    };
    folder.save(&file("one"));
    folder.says(&["up", "-d"]);
    folder.says(&["restart", "web"]);
    reaches(&folder, "front", &fixed);
    folder.save(&file("two"));
    folder.says(&["up", "-d"]);
    reaches(&folder, "front", "web");
    assert_eq!(addresses(&folder, "web"), BTreeSet::from([fixed.clone()]));
    let stages: Vec<Value> =
        networks_of(&own_run_id()).iter().map(|one| one["Labels"]["stage"].clone()).collect();
    assert_eq!(stages, ["two"]);

    // The network is replaced while the container with the fixed address is stopped.
    folder.says(&["compose", "stop", "web"]);
    folder.save(&file("three"));
    folder.says(&["compose", "up", "-d", "--no-deps", "front"]);
    folder.says(&["compose", "start", "web"]);
    assert_eq!(addresses(&folder, "web"), BTreeSet::from([fixed.clone()]));
    reaches(&folder, "front", "web");

    // The services now have different settings of the network, so each replaces it while the other one starts.
    for _ in 0..4 {
        folder.says(&["compose", "stop", "--timeout", "0"]);
        folder.says(&["compose", "restart"]);
        assert_eq!(addresses(&folder, "web"), BTreeSet::from([fixed.clone()]));
        reaches(&folder, "front", "web");
    }
}

#[test]
fn a_network_that_cannot_be_created_stops_no_service() {
    let Some(folder) = ComposeFolder::new() else { return };
    // No route of the machine leads to this range for benchmarks (RFC 2544). Nodes use its lower half.
    let taken = json!({ "ipam": { "config": [{ "subnet": format!("198.18.{}.0/24", 128 + std::process::id() % 128) }] } });
    let save = |network: &Value| {
        let services = json!({
            "db": folder.service(SERVER, json!({ "volumes": ["data:/data"] })),
            "other": folder.service(IDLE, json!({ "networks": ["taken"] })),
        });
        let networks = json!({ "default": network, "taken": taken });
        folder.save(&json!({ "services": services, "networks": networks, "volumes": { "data": {} } }));
    };
    let state = || Vec::from_iter(folder.containers("db").iter().map(|one| json!([one["Id"], one["State"]])));
    save(&json!({}));
    folder.says(&["up", "-d"]);
    let before = state();
    for (network, command, cause) in [
        (&taken, &["up", "-d"][..], "overlaps with the subnet of"),
        (
            &json!({ "driver_opts": { "com.docker.network.driver.mtu": "large" } }),
            &["compose", "up", "-d"],
            "large",
        ),
    ] {
        save(network);
        let output = folder.run(command);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && printed.contains(cause), "{printed}");
        assert_eq!(state(), before, "{printed}");
    }
}

#[test]
fn a_service_in_the_network_of_another_one_gets_it_back_after_a_crash() {
    let Some(folder) = ComposeFolder::new() else { return };
    let crashing = "until [ -e /tmp/crash ]; do sleep 0.1; done; rm /tmp/crash; exit 1";
    folder.save(&json!({ "services": {
        "owner": folder.service(crashing, json!({ "restart": "always" })),
        "web": folder.service(SERVER, json!({ "network_mode": "service:owner" })),
        "front": folder.service(IDLE, json!({})),
    } }));
    folder.says(&["up", "-d"]);
    reaches(&folder, "front", "owner");
    let start = || Some(folder.containers("owner").first()?["State"]["StartedAt"].clone());
    let first = start();
    folder.says(&["compose", "exec", "-d", "owner", "touch", "/tmp/crash"]);
    wait_for("the second start", || start().filter(|now| Some(now) != first.as_ref()));
    reaches(&folder, "front", "owner");
}

#[test]
fn limits_labels_and_paths_reach_the_engine_as_the_file_has_them() {
    let Some(folder) = ComposeFolder::new() else { return };
    let colon = json!({ "type": "bind", "source": "./12:30", "target": "/at:noon", "bind": { "create_host_path": true } });
    let networks = json!({ "one": {}, "two": { "link_local_ips": ["169.254.7.7"] } });
    folder.save(&json!({
        "services": {
            "free": folder.service(IDLE, json!({ "volumes": [colon, "./own:/own:Z"], "networks": networks })),
            "many": folder.service(IDLE, json!({ "pids_limit": 10_000, "network_mode": "none" })),
        },
        "networks": { "one": {}, "two": {} },
    }));
    folder.says(&["up", "-d"]);
    folder.says(&["exec", "free", "touch", "/at:noon/lunch"]);
    assert!(folder.path().join("12:30/lunch").exists());
    let (free, many) = (&folder.containers("free")[0], &folder.containers("many")[0]);
    assert!(
        free["HostConfig"]["PidsLimit"].as_i64().is_none_or(|limit| limit <= 0),
        "{}",
        free["HostConfig"]
    );
    assert_eq!(many["HostConfig"]["PidsLimit"], 10_000);
    if is_podman() {
        // It reports neither the label of a mount nor link-local addresses.
        return;
    }
    assert!(
        free["HostConfig"]["Binds"].to_string().contains(":/own:rw,Z"),
        "{}",
        free["HostConfig"]["Binds"]
    );
    let second = &free["NetworkSettings"]["Networks"][format!("{}_two", folder.name)];
    assert_eq!(second["IPAMConfig"]["LinkLocalIPs"], json!(["169.254.7.7"]));
}

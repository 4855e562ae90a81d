//! Converts definitions, and looks at the objects and the notes.

use std::path::Path;

use serde_json::{Value, json};

use super::*;

fn input(definitions: &Value) -> Input {
    let found = mesita_definitions::files::definitions(definitions, Path::new("/")).unwrap();
    Input {
        services: found.iter().map(|one| AppSpec::of_document(one).unwrap()).collect(),
        ..Input::default()
    }
}

fn service(name: &str, flags: &[(&str, &str)]) -> Value {
    let flags: Value = flags.iter().map(|(key, value)| json!({ "key": key, "value": value })).collect();
    json!({
        "id": format!("/shop/{}", name.replace('_', ".")), "networks": [{ "mode": "container/bridge" }],
        "labels": { "mesita/project": "shop", "mesita/service": name },
        "container": { "docker": { "image": "i", "parameters": flags }, "portMappings": [] },
    })
}

fn find<'a>(export: &'a Export, kind: &str, name: &str) -> &'a Value {
    let found = export.objects.iter().find(|one| one["kind"] == kind && one["metadata"]["name"] == name);
    found.unwrap_or_else(|| panic!("no {kind} {name} in {}", export.to_yaml()))
}

#[test]
fn strings_stay_strings_in_yaml_1_1() {
    for text in ["yes", "No", "on", "y", "1e3", "0123", "12:30", "", "~", "a: b", "a:", ".inf"] {
        assert_eq!(yaml::documents(&[], &[json!({ "v": text })]), format!("---\nv: \"{text}\"\n"));
    }
    let written =
        yaml::documents(&["a\nb".to_owned()], &[json!({ "l": [{ "a": "x\n\n y\n", "b": {} }, "\u{85}"] })]);
    assert_eq!(written, "# a?b\n---\nl:\n  - a: |\n      x\n\n       y\n    b: {}\n  - \"\\U00000085\"\n");
}

#[test]
fn a_valid_name_keeps_its_owner_and_every_name_has_a_service() {
    let aliases = [("network", "name=shop_default,alias=cache,alias=a.b")];
    let export = convert(&input(&json!([service("my_db", &aliases), service("my-db", &[])])));
    assert_eq!(export.notes[0], "my-db-2: my_db has this name now; change its clients");
    let wanted = json!({ "clusterIP": "None", "selector": { "app.kubernetes.io/name": "my-db-2" } });
    assert_eq!(find(&export, "Service", "cache")["spec"], wanted);
    assert!(export.notes[1].contains("second name a.b"), "{:?}", export.notes);
}

#[test]
fn the_program_keeps_its_words_and_losses_are_noted() {
    let mut web = service(
        "web",
        &[("entrypoint", "run"), ("user", "www:33"), ("ulimit", "nofile=5"), ("memory", "8m")],
    );
    (web["args"], web["env"]) = (json!(["$(A)"]), json!({ "A": "$$ $(B)", "B": "$5" }));
    let export = convert(&input(&web));
    let container = &find(&export, "Deployment", "web")["spec"]["template"]["spec"]["containers"][0];
    assert_eq!((&container["command"], &container["args"]), (&json!(["run"]), &json!(["$$(A)"])));
    assert_eq!(
        container["env"],
        json!([{ "name": "A", "value": "$$$$ $$(B)" }, { "name": "B", "value": "$5" }])
    );
    assert_eq!(container["securityContext"], json!({ "runAsGroup": 33 }));
    assert_eq!(container["resources"]["requests"]["memory"], "8Mi");
    assert!(export.notes[0].contains("www") && export.notes[1].contains("--ulimit"), "{:?}", export.notes);
}

#[test]
fn only_a_volume_of_one_pod_becomes_a_claim_template() {
    let (own, shared) = (("volume", "shop_data:/data"), ("volume", "shop_files:/files"));
    let export = convert(&input(&json!([service("db", &[own, shared]), service("web", &[shared])])));
    assert_eq!(
        find(&export, "StatefulSet", "db")["spec"]["volumeClaimTemplates"][0]["metadata"]["name"],
        "data"
    );
    assert_eq!(find(&export, "PersistentVolumeClaim", "files")["spec"]["accessModes"][0], "ReadWriteMany");
    assert_eq!(find(&export, "Deployment", "web")["spec"]["strategy"]["type"], "Recreate");
}

#[test]
fn the_controller_follows_from_how_a_service_runs() {
    let [mut web, migrate, mut agent, mut report] =
        ["web", "migrate", "agent", "report"].map(|name| service(name, &[]));
    web["labels"]["mesita/depends-on"] = json!("migrate=completed");
    agent["labels"]["mesita/deploy"] = json!(r#"{"global":true}"#);
    (report["labels"]["mesita/schedule"], report["instances"]) = (json!("0 30 3 * * 5-7"), json!(0));
    let export = convert(&input(&json!([web, migrate, agent, report])));
    assert_eq!(find(&export, "Job", "migrate")["spec"]["template"]["spec"]["restartPolicy"], "Never");
    assert_eq!(find(&export, "Role", "web-awaits-migrate")["rules"][0]["resourceNames"], json!(["migrate"]));
    assert!(find(&export, "DaemonSet", "agent")["spec"]["template"]["spec"]["affinity"].is_null());
    assert_eq!(find(&export, "CronJob", "report")["spec"]["schedule"], "30 3 * * 5-6,0");
}

#[test]
fn autoscaling_by_cpus_becomes_an_autoscaler_and_that_by_requests_a_note() {
    let mut web = service("web", &[]);
    web["labels"]["mesita/deploy"] = json!(r#"{"autoscale":{"min":2,"max":5,"milliCpus":250,"requests":9}}"#);
    let export = convert(&input(&json!([web])));
    let spec = &find(&export, "HorizontalPodAutoscaler", "web")["spec"];
    assert_eq!([&spec["minReplicas"], &spec["maxReplicas"]], [2, 5]);
    assert_eq!(spec["metrics"][0]["resource"]["target"]["averageValue"], "250m");
    assert!(export.to_yaml().contains("autoscaling by requests"));
}

#[test]
fn a_marathon_app_gets_its_port_its_route_and_secrets_on_request() {
    let mut input = input(&json!({
        "id": "/site", "cmd": "serve $PORT0", "labels": { "HAPROXY_0_VHOST": "example.com" },
        "env": { "KEY": { "secret": "key" } }, "secrets": { "key": { "source": "site/key" } },
    }));
    let export = convert(&input);
    let variables = &find(&export, "Deployment", "site")["spec"]["template"]["spec"]["containers"][0]["env"];
    assert!(variables.as_array().unwrap().contains(&json!({ "name": "PORT0", "value": "31000" })));
    let path = &find(&export, "Ingress", "site")["spec"]["rules"][0]["http"]["paths"][0];
    assert_eq!(path["backend"]["service"]["port"]["number"], 31_000);
    assert!(export.objects.iter().all(|one| one["kind"] != "Secret"));
    input.secrets.insert("site/key".to_owned(), b"abc".to_vec());
    assert_eq!(find(&convert(&input), "Secret", "site-key")["data"]["value"], "YWJj");
}

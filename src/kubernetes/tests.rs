//! Converts definitions and checks the resulting objects and notes.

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
    assert_eq!(export.notes[0], "my-db-2: renamed from my_db; update its clients");
    let wanted = json!({ "clusterIP": "None", "selector": { "app.kubernetes.io/name": "my-db-2" } });
    assert_eq!(find(&export, "Service", "cache")["spec"], wanted);
    assert!(export.notes[1].contains("alias a.b"), "{:?}", export.notes);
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
    assert_eq!(find(&export, "CronJob", "report")["spec"]["schedule"], "30 3 * * 0,5-6");
}

#[test]
fn autoscaling_by_cpus_becomes_an_autoscaler_and_that_by_requests_a_note() {
    let mut web = service("web", &[]);
    web["labels"]["mesita/deploy"] = json!(r#"{"autoscale":{"min":2,"max":5,"milliCpus":250,"requests":9}}"#);
    let export = convert(&input(&json!([web])));
    let spec = &find(&export, "HorizontalPodAutoscaler", "web")["spec"];
    assert_eq!([&spec["minReplicas"], &spec["maxReplicas"]], [2, 5]);
    assert_eq!(spec["metrics"][0]["resource"]["target"]["averageValue"], "250m");
    assert!(export.to_yaml().contains("request-based autoscaling"));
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

fn pod<'a>(export: &'a Export, kind: &str) -> &'a Value {
    &find(export, kind, "web")["spec"]["template"]["spec"]
}

fn cron_job(cron: &str, zone: &str) -> Value {
    let mut job = service("job", &[]);
    let schedule = json!({ "cron": cron, "timeZone": zone }).to_string();
    (job["labels"]["mesita/schedule"], job["instances"]) = (json!(schedule), json!(0));
    find(&convert(&input(&job)), "CronJob", "job")["spec"].clone()
}

#[test]
fn a_schedule_is_written_from_its_parsed_form_and_keeps_its_times() {
    let times = |cron: &str| {
        let timetable = mesita_api::cron::Timetable::new(cron, "UTC").unwrap();
        Vec::from_iter(
            std::iter::successors(Some(Default::default()), |time| timetable.next_after(*time)).take(80),
        )
    };
    for (typed, written) in [
        ("0 0 * * SAT-SUN", "0 0 * * 0,6"),
        ("0 0 * * MON-SUN", "0 0 * * *"),
        ("0 0 * * 1-7/2", "0 0 * * 0-1,3,5"),
        ("*/15 9-17 * JUL,dec wed", "*/15 9-17 * 7,12 3"),
        ("5-59/20 */7 */10 * 7", "5,25,45 */7 1,11,21,31 * 0"),
        ("0 0 1-31 * MON", "0 0 * * *"),
        ("0 0 13 * *,1", "0 0 13 * *"),
        ("@weekly", "0 0 * * 0"),
    ] {
        assert_eq!(cron_job(typed, "UTC")["schedule"], written);
        assert_eq!(times(typed), times(written), "{typed}");
    }
    for typed in ["0 0 L * *", "0 0 15W * *", "0 0 * * FRI#2", "0 0 13 * +FRI"] {
        assert_eq!(cron_job(typed, "UTC")["suspend"], true, "{typed}");
    }
    assert_eq!(
        ["utc", "europe/berlin"].map(|zone| cron_job("@daily", zone)["timeZone"].take()),
        ["UTC", "Europe/Berlin"]
    );
}

#[test]
fn names_in_dns_are_lower_case_or_noted() {
    let flags = [("dns-search", "Corp.Example."), ("dns-search", "a_b"), ("add-host", "1.DB:10.0.0.1")];
    let export = convert(&input(&service("web", &flags)));
    assert_eq!(pod(&export, "Deployment")["dnsConfig"]["searches"], json!(["corp.example"]));
    assert_eq!(pod(&export, "Deployment")["hostAliases"][0]["hostnames"], json!(["1.db"]));
    assert_eq!(export.notes, ["web: not exported: --dns-search a_b"]);
}

#[test]
fn a_health_check_reaches_its_pod_by_the_name_of_its_service() {
    let checked = |command: &str, flags: &[(&str, &str)]| {
        let mut web = service("web", flags);
        web["healthChecks"] = json!([{ "protocol": "COMMAND", "command": { "value": command } }]);
        convert(&input(&web))
    };
    for command in ["curl http://WEB/up", "nc -z web 80", "wget 'web:80'", "ready -h web", "ready -hweb"] {
        assert_eq!(pod(&checked(command, &[]), "Deployment")["hostname"], "web", "{command}");
    }
    for command in ["ready -U web", "curl http://web-2/", "curl localhost/web", "nc cobweb 80"] {
        assert_eq!(pod(&checked(command, &[]), "Deployment")["hostname"], Value::Null, "{command}");
    }
    for flag in [("volume", "shop_data:/data"), ("hostname", "other")] {
        let export = checked("curl http://web/", &[flag]);
        assert_eq!(find(&export, "Service", "web")["spec"]["publishNotReadyAddresses"], true);
        assert!(export.notes.iter().any(|note| note.contains("pods that are not ready")));
    }
}

#[test]
fn the_pods_of_an_autoscaler_share_their_volume() {
    let mut web = service("web", &[("volume", "shop_files:/files")]);
    web["labels"]["mesita/deploy"] = json!(r#"{"autoscale":{"min":1,"max":4,"milliCpus":250}}"#);
    let export = convert(&input(&web));
    assert_eq!(pod(&export, "Deployment")["volumes"][0]["persistentVolumeClaim"]["claimName"], "files");
    assert_eq!(find(&export, "PersistentVolumeClaim", "files")["spec"]["accessModes"][0], "ReadWriteMany");
}

#[test]
fn a_user_other_than_root_can_write_to_its_claims() {
    for (own, of_image, group) in [
        (Some("1000:33"), "", Some(33)),
        (Some("1000"), "", Some(1_000)),
        (None, "node", Some(65_534)),
        (Some("root"), "node", None),
        (None, "", None),
    ] {
        let flags =
            Vec::from_iter(own.map(|user| ("user", user)).into_iter().chain([("volume", "shop_data:/data")]));
        let mut input = input(&service("web", &flags));
        input.image_users.insert("/shop/web".to_owned(), of_image.to_owned());
        assert_eq!(
            pod(&convert(&input), "StatefulSet")["securityContext"]["fsGroup"],
            json!(group),
            "{own:?}"
        );
    }
}

#[test]
fn a_text_whose_escapes_are_too_large_for_kubectl_becomes_binary() {
    for (letter, size, member, notes) in
        [(b'a', 123_000, "data", 0), (b'<', 123_000, "binaryData", 0), (b'a', 300_000, "binaryData", 1)]
    {
        let mut web = service("web", &[]);
        web["container"]["volumes"] =
            json!([{ "hostPath": "/p/page", "containerPath": "/page", "mode": "RO" }]);
        let (mut input, file) = (input(&web), File { content: vec![letter; size], is_executable: false });
        input.paths.insert("/p/page".to_owned(), ProjectPath::File(file));
        let export = convert(&input);
        assert!(find(&export, "ConfigMap", "web-page")[member]["page"].is_string());
        assert_eq!(export.notes.iter().filter(|note| note.contains("--server-side")).count(), notes);
    }
}

fn with_flags(flags: &[(&str, &str)]) -> Export {
    convert(&input(&service("web", flags)))
}

fn with_label(key: &str, value: &str) -> Export {
    let mut web = service("web", &[]);
    web["labels"][key] = json!(value);
    convert(&input(&web))
}

#[test]
fn the_key_of_an_annotation_has_a_short_prefix() {
    for (key, notes) in [("Example.COM/Key".to_owned(), 0), ("a.".repeat(127) + "a/b", 1)] {
        assert_eq!(with_label(&key, "1").notes.len(), notes, "{key}");
    }
}

#[test]
fn a_constraint_needs_a_key_that_a_node_can_have() {
    for (key, is_kept) in [("a.b/C_d", true), ("A.b/c", false), ("a/b/c", false), ("a_b/c", false)] {
        let export = with_label("mesita/deploy", &format!(r#"{{"constraints":["node.labels.{key} == 1"]}}"#));
        assert_eq!(pod(&export, "Deployment")["affinity"].is_object(), is_kept, "{key}");
    }
}

#[test]
fn counts_fit_into_32_bits() {
    let job = json!({ "id": "/job", "cmd": "run", "labels": { "mesita/restart": "on-failure:4000000000" } });
    assert_eq!(find(&convert(&input(&job)), "Job", "job")["spec"]["backoffLimit"], i32::MAX);
}

#[test]
fn a_huge_step_of_an_update_means_all_pods() {
    let export = with_label("mesita/deploy", r#"{"update":{"parallelism":4000000000,"delayMs":0}}"#);
    assert_eq!(find(&export, "Deployment", "web")["spec"]["strategy"]["rollingUpdate"]["maxSurge"], "100%");
}

#[test]
fn the_deadline_of_an_update_begins_after_its_delay() {
    let export = with_label("mesita/deploy", r#"{"update":{"parallelism":1,"delayMs":600000}}"#);
    let spec = &find(&export, "Deployment", "web")["spec"];
    assert_eq!([&spec["minReadySeconds"], &spec["progressDeadlineSeconds"]], [600, 1_200]);
}

#[test]
fn users_and_groups_with_too_large_numbers_are_noted() {
    let export = with_flags(&[("user", "4294967294:5"), ("group-add", "4294967294")]);
    assert_eq!(pod(&export, "Deployment")["containers"][0]["securityContext"], json!({ "runAsGroup": 5 }));
    assert_eq!(export.notes.len(), 2, "{:?}", export.notes);
}

#[test]
fn search_domains_beyond_the_total_length_are_noted() {
    let domains = Vec::from_iter((0..11).map(|number| format!("{}{number}", "a.".repeat(100))));
    let export = with_flags(&Vec::from_iter(domains.iter().map(|domain| ("dns-search", domain.as_str()))));
    assert_eq!(pod(&export, "Deployment")["dnsConfig"]["searches"], json!(domains[..10]));
    assert_eq!(export.notes.len(), 1);
}

#[test]
fn each_address_has_one_host_alias() {
    let export = with_flags(&[("add-host", "a:192.0.2.1"), ("add-host", "b:::ffff:192.0.2.1")]);
    let wanted = json!([{ "ip": "192.0.2.1", "hostnames": ["a", "b"] }]);
    assert_eq!(pod(&export, "Deployment")["hostAliases"], wanted);
}

#[test]
fn an_ingress_has_only_dns_names() {
    let labels = json!({ "HAPROXY_0_VHOST": "-a.example,010.0.0.1,a_b,*.example.com" });
    let export = convert(&input(&json!({ "id": "/web", "cmd": "serve", "labels": labels })));
    let rules = find(&export, "Ingress", "web")["spec"]["rules"].as_array().unwrap();
    assert_eq!(Vec::from_iter(rules.iter().map(|rule| &rule["host"])), ["*.example.com"]);
}

#[test]
fn a_mount_at_dev_shm_overrides_shm_size() {
    let size = ("shm-size", "2k");
    for (flags, limit) in [(vec![size], "2048"), (vec![size, ("tmpfs", "/dev/shm:size=1k")], "1024")] {
        let wanted = json!([{ "name": "memory", "emptyDir": { "medium": "Memory", "sizeLimit": limit } }]);
        assert_eq!(pod(&with_flags(&flags), "Deployment")["volumes"], wanted);
    }
}

#[test]
fn a_sub_path_is_normalized() {
    let export = with_flags(&[("mount", "type=volume,source=data,target=/data,volume-subpath=a/./../b")]);
    assert_eq!(pod(&export, "StatefulSet")["containers"][0]["volumeMounts"][0]["subPath"], "b");
}

#[test]
fn no_path_in_a_config_map_begins_with_two_dots() {
    let file = || File { content: Vec::new(), is_executable: false };
    let folder = ProjectPath::Folder([("..a".to_owned(), file())].into());
    for (content, sub_path) in [(ProjectPath::File(file()), "files/..a"), (folder, "files")] {
        let mut web = service("web", &[]);
        web["container"]["volumes"] = json!([{ "hostPath": "/p/..a", "containerPath": "/a", "mode": "RO" }]);
        let export = convert(&Input { paths: [("/p/..a".to_owned(), content)].into(), ..input(&web) });
        let pod = pod(&export, "Deployment");
        assert_eq!(pod["volumes"][0]["configMap"]["items"][0]["path"], "files/..a");
        assert_eq!(pod["containers"][0]["volumeMounts"][0]["subPath"], sub_path);
    }
}

fn pod_awaiting_job(name: &str) -> Value {
    let mut waiting = service(name, &[]);
    waiting["labels"]["mesita/depends-on"] = json!("job=completed");
    let export = convert(&input(&json!([waiting, service("job", &[])])));
    find(&export, "Deployment", name)["spec"]["template"]["spec"].clone()
}

#[test]
fn an_init_container_does_not_take_the_name_of_its_service() {
    assert_eq!(pod_awaiting_job("wait-for-job")["initContainers"][0]["name"], "wait-for-job-2");
}

#[test]
fn the_default_service_account_gets_no_role() {
    assert_eq!(pod_awaiting_job("default")["serviceAccountName"], "default-2");
}

#[test]
fn a_temporary_directory_and_a_host_path_of_the_same_name_are_two_volumes() {
    for flag in [("tmpfs", "/run"), ("mount", "type=volume,target=/run")] {
        let mut web = service("web", &[flag]);
        web["container"]["volumes"] = json!([{ "hostPath": "/run", "containerPath": "/host", "mode": "RO" }]);
        assert_eq!(pod(&convert(&input(&web)), "Deployment")["volumes"][1]["name"], "run");
    }
}

#[test]
fn replicas_keep_their_names_and_never_restart_or_take_writes_together() {
    let replica = |slot: u32| {
        let mut app = service(&format!("db-{slot}"), &[]);
        let label = json!({ "service": "db", "slot": slot, "hasPrimary": true, "names": ["db"], "ports": [[null, 1, 2]] });
        app["labels"]["mesita/replica"] = label.to_string().into();
        (app["labels"]["mesita/templates"], app["env"]["AT"]) = (json!("true"), json!("{{.Node.ID}}"));
        app
    };
    let export = convert(&input(&json!([replica(1), replica(2)])));
    assert_eq!(find(&export, "StatefulSet", "db-2")["spec"]["updateStrategy"]["type"], "OnDelete");
    assert_eq!(find(&export, "Service", "db-2")["spec"]["publishNotReadyAddresses"], true);
    assert_eq!(find(&export, "PodDisruptionBudget", "db")["spec"]["maxUnavailable"], 1);
    for (name, role) in [("db", "primary"), ("db-public", "primary"), ("db-ro", "secondary")] {
        assert_eq!(
            find(&export, "Service", name)["spec"]["selector"],
            json!({ "app.kubernetes.io/component": "db", "role": role })
        );
    }
    for words in ["role=primary", "the update order", "{{.Node.ID}}"] {
        assert!(export.notes.iter().any(|note| note.contains(words)), "{:?}", export.notes);
    }
}

fn with_route_rules(rules: &str) -> Input {
    let mut web = service("web", &[]);
    for (index, path) in ["/", "/admin"].into_iter().enumerate() {
        for (label, value) in [("VHOST", "shop.example"), ("BACKEND_PORT", "80"), ("PATH", path)] {
            web["labels"][format!("HAPROXY_{index}_{label}")] = json!(value);
        }
    }
    web["labels"]["HAPROXY_1_RULES"] = json!(rules);
    web["secrets"] = json!({ "users": { "source": "shop/users" } });
    input(&json!([web]))
}

fn has_kind(export: &Export, kind: &str) -> bool {
    export.objects.iter().any(|object| object["kind"] == kind)
}

#[test]
fn route_rules_become_middlewares_that_only_traefik_serves() {
    let rules = r#"{"basic_auth":{"secret":"users"},"ip_allow_list":["10.0.0.0/8"],"strip_prefix":true,"timeout_ms":5}"#;
    let export = convert(&with_route_rules(rules));
    assert!(!has_kind(&export, "Ingress"), "another controller would serve /admin through /");
    let routes = &find(&export, "IngressRoute", "web")["spec"]["routes"];
    assert_eq!(routes[1]["match"], "Host(`shop.example`) && (Path(`/admin`) || PathPrefix(`/admin/`))");
    assert!(
        routes[1]["priority"].as_u64() > routes[0]["priority"].as_u64() && routes[0]["middlewares"].is_null()
    );
    let names = routes[1]["middlewares"].as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap());
    let specs = Vec::from_iter(names.map(|name| find(&export, "Middleware", name)["spec"].clone()));
    let expected = json!([
        { "ipAllowList": { "sourceRange": ["10.0.0.0/8"] } },
        { "basicAuth": { "secret": "shop-users" } },
        { "stripPrefix": { "prefixes": ["/admin"] } },
    ]);
    assert_eq!(json!(specs), expected);
    assert!(export.notes.iter().any(|note| note.contains("timeout")), "{:?}", export.notes);
}

#[test]
fn a_protected_route_is_exported_as_an_open_one_only_on_request() {
    for rules in [r#"{"ip_allow_list":["10.0.0.1"]}"#, "invalid"] {
        assert!(!has_kind(&convert(&with_route_rules(rules)), "Ingress"), "{rules}");
        assert!(has_kind(&convert(&Input { drops_route_rules: true, ..with_route_rules(rules) }), "Ingress"));
    }
    assert!(!has_kind(&convert(&with_route_rules("invalid")), "IngressRoute"));
}

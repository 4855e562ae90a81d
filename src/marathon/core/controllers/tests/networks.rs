//! Tests of releases that change a network.

use mesita_api::projects::{ProjectChange, Selection, ServiceDefinition};
use serde_json::{Value, json};

use super::releases::{apply, service};
use crate::core::script_tests::Script;

fn in_network(name: &str, network: &str, settings: &Value) -> ServiceDefinition {
    let mut service = service(name, 1, "");
    service.app["labels"]["mesita/networks"] = json!({ network: settings }).to_string().into();
    service
}

fn shop() -> Script {
    let members = [("web", "front"), ("api", "front"), ("db", "back")];
    Script::with_project(&members.map(|(name, network)| in_network(name, network, &json!({}))))
}

#[test]
fn a_change_to_a_network_must_include_its_running_members() {
    let changed = |name| in_network(name, "front", &json!({ "internal": true }));
    let mut script = shop();
    let problem = script.try_release(&apply(&[changed("web")])).expect_err("rejected").to_string();
    assert!(problem.contains("network front") && problem.contains("deploy api too"), "{problem}");
    script.release(&apply(&[in_network("web", "front", &json!({}))]));
    script.release(&apply(&[changed("web"), changed("api")]));

    let mut script = shop();
    script.release(&ProjectChange::Stop(Selection {
        services: Some(["api".to_owned()].into()),
        ..Selection::default()
    }));
    script.start_all();
    script.release(&apply(&[changed("web")]));

    let mut script = shop();
    script.core.has_one_node = true;
    script.release(&apply(&[changed("web")]));
}

#[test]
fn a_network_without_ipv4_gets_one_warning_on_several_nodes() {
    let settings = json!({ "enableIpv6": true, "disableIpv4": true });
    for (has_one_node, count) in [(false, 1), (true, 0)] {
        let mut script = Script::new();
        script.core.has_one_node = has_one_node;
        let warnings =
            script.release(&apply(&["web", "api"].map(|name| in_network(name, "six", &settings)))).warnings;
        assert_eq!(warnings.iter().filter(|text| text.contains("only within one node")).count(), count);
    }
}

//! Checks the parts of an app definition against their [`limits`].

use mesita_api::marathon::App;
use mesita_base::limits;

/// Reports each part of an app that is too large, with its path, the limit and the remedy.
pub(super) fn check_sizes(app: &App, wrong: &mut dyn FnMut(&str, String)) {
    // Linux counts the terminating zero of each argument and variable.
    let arguments: usize = app.args.iter().map(|argument| argument.len() + 1).sum();
    let labels: usize = app.labels.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    let mut environment = 0;
    for (name, value) in &app.env {
        // The store limits the size of secrets.
        let bytes = name.len() + value.text().map_or(0, str::len) + 2;
        if let Err(exceeded) = limits::VARIABLE.check(bytes) {
            wrong("/env", format!("{name} {exceeded}"));
        }
        environment += bytes;
    }
    let container = app.container.as_ref();
    let flags = crate::spec::flags(app);
    let published = flags.iter().filter(|flag| flag.key == "publish").count();
    let definition = serde_json::to_vec(app).map_or(0, |definition| definition.len());
    for (path, amount, limit) in [
        ("/env", environment, limits::ENVIRONMENT),
        ("/labels", labels, limits::LABELS),
        ("/cmd", app.cmd.as_ref().map_or(0, |command| command.len() + 1), limits::COMMAND),
        ("/args", arguments, limits::COMMAND),
        ("/constraints", app.constraints.len(), limits::RULES),
        ("/healthChecks", app.health_checks.len(), limits::RULES),
        ("/fetch", app.fetch.len(), limits::LIST_ENTRIES),
        ("/dependencies", app.dependencies.len(), limits::LIST_ENTRIES),
        ("/secrets", app.secrets.len(), limits::RULES),
        ("/portDefinitions", app.port_definitions.as_ref().map_or(0, Vec::len), limits::PORT_MAPPINGS),
        ("/container/portMappings", app.mappings().len(), limits::PORT_MAPPINGS),
        (
            "/container/volumes",
            container.map_or(0, |container| container.volumes.len()),
            limits::LIST_ENTRIES,
        ),
        ("/container/docker/parameters", flags.len() - published, limits::LIST_ENTRIES),
        ("/container/docker/parameters", published, limits::PUBLISHED_PORTS),
        ("/", definition, limits::DEFINITION),
    ] {
        if let Err(exceeded) = limit.check(amount) {
            wrong(path, exceeded.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value, json};

    use super::*;
    use crate::{UnknownKeys, check, read};

    #[test]
    fn each_part_that_is_too_large_names_its_limit() {
        let pairs = |count: usize| -> Value {
            (0..count).map(|at| (format!("n{at}"), json!("v"))).collect::<Map<_, _>>().into()
        };
        for (member, value, path, limit) in [
            ("env", pairs(200_000), "/env", limits::ENVIRONMENT),
            ("env", json!({ "BUNDLE": "x".repeat(220_000) }), "/env", limits::VARIABLE),
            ("labels", pairs(50_000), "/labels", limits::LABELS),
            ("cmd", json!("x".repeat(128 << 10)), "/cmd", limits::COMMAND),
            ("constraints", json!(vec![["rack", "UNIQUE"]; 101]), "/constraints", limits::RULES),
            ("fetch", json!(vec![json!({ "uri": "x" }); 1_001]), "/fetch", limits::LIST_ENTRIES),
            ("user", json!("x".repeat(5_000_000)), "/", limits::DEFINITION),
        ] {
            let mut body = json!({ "id": "/a", "cmd": "x" });
            body[member] = value;
            let app = read(&body, UnknownKeys::Refuse).expect(member);
            let details = check(&app).expect_err(member);
            let detail = details.iter().find(|detail| detail.path == path).expect(path);
            let ending = format!("the limit is {}): {}", limit.shown_max(), limit.remedy);
            assert!(detail.errors[0].ends_with(&ending), "{detail:?}");
        }
        let usual = json!({ "id": "/a", "cmd": "x", "env": pairs(50_000), "labels": pairs(1_000) });
        assert_eq!(check(&read(&usual, UnknownKeys::Refuse).expect("an app")), Ok(()));
    }
}

//! Scheduled jobs.

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::support::wait_for;

#[test]
fn jobs_run_at_their_times_and_on_request_with_their_output_and_exit_codes() {
    let Some(shop) = ComposeFolder::new() else { return };
    let tick = shop.service("echo tick", json!({ "x-mesita": { "schedule": "* * * * * *" } }));
    let rules =
        json!({ "cron": "0 3 29 2 *", "time_zone": "Europe/Berlin", "retries": 1, "retry_delay": "0s" });
    let backup = shop.service("echo disk full; exit 7", json!({ "x-mesita": { "schedule": rules } }));
    shop.save(&json!({ "services": { "tick": tick, "backup": backup } }));
    shop.says(&["up", "-d"]);
    assert_eq!(shop.says(&["job", "ls", "--quiet"]), "backup\ntick\n");

    let failed = shop.run(&["job", "run", "backup"]);
    let said = String::from_utf8_lossy(&failed.stderr);
    assert_eq!(failed.status.code(), Some(7), "{said}");
    assert_eq!(String::from_utf8_lossy(&failed.stdout), "disk full\ndisk full\n", "{said}");

    let number = wait_for("a run of tick", || {
        let history = shop.says(&["job", "history", "tick", "--output", "json"]);
        let history: Value = serde_json::from_str(&history).expect("JSON");
        let run = history["runs"].as_array()?.iter().find(|run| run["outcome"] == "succeeded")?;
        Some(run["number"].to_string())
    });
    assert_eq!(shop.says(&["job", "logs", "tick", &number]), "tick\n");
}

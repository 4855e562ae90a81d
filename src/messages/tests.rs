use mesita_api::marathon::{Done, ServiceFacts};
use serde_json::json;

use crate::apps::{AppCounts, AppStatus};
use crate::deployments::DeploymentId;
use crate::listed::{ListedApp, readable_part};
use crate::queue::QueueItem;
use crate::services::{DetailedExplanation, Diagnosis, ServiceStatus, ServiceSummary};
use crate::tasks::{CheckResult, Task, TaskFailure};
use crate::{Document, TypedResponse};

#[test]
fn each_status_has_the_word_of_the_released_function() {
    for bits in 0..1_u64 << 11 {
        let bit = |index: u32| (bits >> index) & 1;
        let facts = ServiceFacts {
            is_deploying: bit(0) == 1,
            has_checks: bit(1) == 1,
            is_job: bit(2) == 1,
            instances: bit(3),
            running: bit(4),
            healthy: bit(5),
            unhealthy: bit(6),
            completed: bit(7),
            failed: bit(8),
            stopped: bit(9),
            outdated: bit(10),
        };
        assert_eq!(json!(ServiceStatus::of(&facts)), facts.status(), "{facts:?}");
    }
}

/// No compiler checks the scripts of the web page, which read these names.
#[test]
fn a_summary_has_the_members_that_the_web_page_reads() {
    let always = concat!(
        r#"{"id":"","project":null,"name":null,"isPod":false,"isJob":false,"status":"waiting","#,
        r#""role":null,"instances":0,"running":0,"staged":0,"healthy":null,"unhealthy":0,"#,
        r#""addresses":[],"version":"""#,
    );
    let mut summary = ServiceSummary::default();
    assert_eq!(json!(summary).to_string(), format!("{always}}}"));
    summary.reasons = Some(Vec::new());
    summary.diagnosis = Some(Diagnosis { previous_release: Some(3), ..Diagnosis::default() });
    let in_trouble = r#""reasons":[],"blocked":null,"remedy":null,"recentEnds":0,"previousRelease":3"#;
    assert_eq!(json!(summary).to_string(), format!("{always},{in_trouble}}}"));
}

#[test]
fn unusual_documents_keep_their_forms() {
    for (document, done, body) in [
        (Document::Empty, Done::Ok, json!(null)),
        (Document::EmptyObject {}, Done::Ok, json!({})),
        (Document::Text("a".to_owned()), Done::Text, json!("a")),
        (Document::GroupApps { apps: Vec::new() }, Done::Ok, json!({ "*": [] })),
        (Document::SecretNames { names: Vec::new() }, Done::Ok, json!({ "array": [] })),
    ] {
        let response = TypedResponse::ok(document).render();
        assert_eq!((response.done, response.body), (done, body));
    }
}

#[test]
fn a_client_reads_the_state_that_the_framework_writes() {
    let app = AppStatus {
        definition: readable_part(&json!({ "id": "/a", "ofALaterVersion": 1 })),
        counts: Some(AppCounts { tasks_staged: 1, tasks_running: 2, tasks_healthy: 3, tasks_unhealthy: 4 }),
        deployments: Some(vec![DeploymentId::default()]),
        last_task_failure: Some(TaskFailure::default()),
        tasks: Some(vec![Task {
            check_result: Some(CheckResult::Http { status_code: 204 }),
            ..Task::default()
        }]),
        ..AppStatus::default()
    };
    let written = json!(app);
    assert_eq!(written["ofALaterVersion"], 1);
    assert_eq!(written["tasks"][0]["checkResult"], json!({ "http": { "statusCode": 204 } }));
    let read: ListedApp = readable_part(&written);
    assert_eq!(
        [read.tasks_staged, read.tasks_running, read.tasks_healthy, read.tasks_unhealthy],
        [1, 2, 3, 4]
    );
    assert_eq!((read.id.as_str(), read.deployments.len()), ("/a", 1));
    assert_eq!(read.last_task_failure, app.last_task_failure);
    assert_eq!(Some(read.tasks), app.tasks);
}

#[test]
fn an_unreadable_result_of_a_check_hides_nothing_else() {
    for result in [
        json!({}),
        json!(7),
        json!({ "grpc": {} }),
        json!({ "http": {} }),
        json!({ "http": { "statusCode": null } }),
    ] {
        let app: ListedApp = readable_part(&json!({ "tasks": [{ "checkResult": result, "id": "t" }] }));
        assert_eq!(app.tasks, [Task { id: "t".to_owned(), ..Task::default() }], "{result}");
    }
}

#[test]
fn a_queue_item_of_another_version_keeps_its_app_and_its_delay() {
    let item: QueueItem = readable_part(&json!({
        "app": { "id": "/a", "lastTaskFailure": { "version": "yesterday" } },
        "delay": { "overdue": true, "timeLeftSeconds": -3 }, "since": null, "role": "*", "processedOffersSummary": 1,
    }));
    assert_eq!(item.app.unwrap().definition.id(), Some("/a"));
    assert!(item.delay.unwrap().overdue);
}

#[test]
fn explanations_are_read_with_and_without_stopping_tasks() {
    let earlier = json!({ "id": "/web", "recentEnds": 2, "unknown": true });
    let mut read: DetailedExplanation = serde_json::from_value(earlier).expect("readable");
    assert_eq!(read.explanation.recent_ends, 2);
    assert!(read.stopping_tasks.is_empty());

    read.stopping_tasks.insert("web.1".to_owned(), 30);
    assert_eq!(serde_json::from_value::<DetailedExplanation>(json!(read)).expect("readable"), read);
}

//! Selects the workload controller for a service and assembles its objects.

use mesita_api::autoscaling::{AutoscalePolicy, DEFAULT_DOWN_COOLDOWN_MS, DEFAULT_UP_COOLDOWN_MS};
use mesita_api::cron::Timetable;
use mesita_api::deploy_policy::{DEPLOY_POLICY, UpdateOrder};
use mesita_api::jobs::{Missed, Overlap, SCHEDULE, Schedule};
use mesita_api::kept_container::{HOOKS, KEPT_CONTAINER};
use mesita_api::marathon::UpgradeStrategy;
use mesita_api::replicas::{REPLICA, TEMPLATES};
use mesita_api::task_labels::{CONTAINER_NAME, DEPENDS_ON, HEALTH, NETWORKS, PROJECT, RESTART, SERVICE};
use mesita_definitions::routes::is_rules_label;
use mesita_definitions::{AppSpec, KillSelection, RestartPolicy};
use mesita_messages::release_image::RELEASE_IMAGE;
use serde_json::{Value, json};

use crate::draft::Draft;
use crate::index::ServiceIndex;
use crate::syntax::is_label_key;
use crate::{container, network, scheduling, volumes};

/// The labels of mesita that the conversion reads.
const CONVERTED_LABELS: [&str; 14] = [
    REPLICA,
    TEMPLATES,
    PROJECT,
    SERVICE,
    RESTART,
    DEPENDS_ON,
    HEALTH,
    NETWORKS,
    CONTAINER_NAME,
    DEPLOY_POLICY,
    SCHEDULE,
    HOOKS,
    KEPT_CONTAINER,
    RELEASE_IMAGE,
];
/// How late a CronJob may start that skips missed times, in seconds.
const LATE_START_SECONDS: u32 = 60;
/// The default of Kubernetes for the time that a step of an update may take. It includes `minReadySeconds`.
const PROGRESS_DEADLINE_SECONDS: u64 = 600;
/// A larger step means all pods. The controller creates none if the step plus `replicas` overflows `int32`.
const MAX_UPDATE_STEP_PODS: u32 = 1_000_000;
/// The limits of Kubernetes for the times of an autoscaler.
const MAX_SCALING_PERIOD_SECONDS: u64 = 1_800;
const MAX_STABILIZATION_SECONDS: u64 = 3_600;

/// How the pods of a service run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A Deployment, or a StatefulSet if the instances have claims of their own.
    Replicas,
    DaemonSet,
    Job,
    CronJob,
}

impl Kind {
    pub(crate) fn of(spec: &AppSpec, index: &ServiceIndex<'_>) -> Self {
        let labels = &spec.definition.labels;
        // `restart: no` is the default of compose files, so most servers have it.
        let ends = spec.restart != RestartPolicy::Always && !labels.contains_key(SERVICE);
        match () {
            () if labels.contains_key(SCHEDULE) => Self::CronJob,
            () if index.awaited.contains(spec.id()) || ends => Self::Job,
            () if spec.deploy.global => Self::DaemonSet,
            () => Self::Replicas,
        }
    }
}

pub(crate) fn add(mut draft: Draft<'_>) {
    let (spec, name) = (draft.spec, draft.name.clone());
    let kind = Kind::of(spec, draft.index);
    container::add_all(&mut draft);
    volumes::give_to_user(&mut draft);
    network::add(&mut draft);
    scheduling::place(&mut draft);
    scheduling::await_dependencies(&mut draft);
    add_settings(&mut draft);
    if matches!(kind, Kind::Job | Kind::CronJob) {
        draft.pod["restartPolicy"] = json!("Never");
    } else if spec.restart != RestartPolicy::Always {
        draft.note(
            "Kubernetes always restarts this service; make it a Job if it is meant to run to completion",
        );
    }
    let annotations = Some(&draft.annotations).filter(|annotations| !annotations.is_empty());
    let template =
        json!({ "metadata": { "labels": draft.labels(), "annotations": annotations }, "spec": draft.pod });
    let (selector, count) = (json!({ "matchLabels": draft.selector() }), spec.instances());
    let (version, kind, body) = match kind {
        Kind::CronJob => ("batch/v1", "CronJob", cron_job(&mut draft, &template)),
        Kind::Job => {
            let retries = match spec.restart {
                RestartPolicy::Never => Some(0),
                RestartPolicy::OnFailure(most) => most,
                RestartPolicy::Always => None,
            };
            let job = json!({ "completions": count, "parallelism": count, "backoffLimit": retries, "template": template });
            ("batch/v1", "Job", job)
        }
        Kind::DaemonSet => ("apps/v1", "DaemonSet", json!({ "selector": selector, "template": template })),
        Kind::Replicas if draft.claim_templates.is_null() && spec.replica.is_none() => {
            let delay =
                spec.deploy.update.map(|update| update.delay_ms.div_ceil(1_000)).filter(|delay| *delay > 0);
            let body = json!({
                "replicas": count, "selector": selector, "strategy": strategy(&draft), "minReadySeconds": delay,
                "progressDeadlineSeconds": delay.map(|delay| delay + PROGRESS_DEADLINE_SECONDS),
                "template": template,
            });
            ("apps/v1", "Deployment", body)
        }
        Kind::Replicas => {
            let body = json!({
                "replicas": count, "serviceName": name, "podManagementPolicy": "Parallel", "selector": selector,
                "template": template, "volumeClaimTemplates": draft.claim_templates,
                // Otherwise, all replicas would stop at once.
                "updateStrategy": spec.replica.as_ref().map(|_| json!({ "type": "OnDelete" })),
            });
            ("apps/v1", "StatefulSet", body)
        }
    };
    let has_pace =
        spec.deploy.update.is_some() || spec.definition.upgrade_strategy != UpgradeStrategy::default();
    if has_pace && kind != "Deployment" {
        draft.omit(format!("rolling update settings, because the service is a {kind}"));
    }
    draft.add(version, kind, &name, json!({ "spec": body }));
    if let Some(policy) =
        spec.deploy.autoscale.filter(|_| count > 0 && ["Deployment", "StatefulSet"].contains(&kind))
    {
        add_autoscaler(&mut draft, policy, kind);
    }
}

fn add_autoscaler(draft: &mut Draft<'_>, policy: AutoscalePolicy, kind: &str) {
    if policy.requests.is_some() {
        draft.omit("request-based autoscaling, which requires a metric from your ingress controller");
    }
    let Some(milli_cpus) = policy.milli_cpus else { return };
    let seconds = |millis: u64, most: u64| (millis / 1_000).min(most);
    let up =
        seconds(policy.up_cooldown_ms.unwrap_or(DEFAULT_UP_COOLDOWN_MS), MAX_SCALING_PERIOD_SECONDS).max(1);
    let down =
        seconds(policy.down_cooldown_ms.unwrap_or(DEFAULT_DOWN_COOLDOWN_MS), MAX_STABILIZATION_SECONDS);
    let (name, target) =
        (draft.name.clone(), json!({ "type": "AverageValue", "averageValue": format!("{milli_cpus}m") }));
    let body = json!({
        "scaleTargetRef": { "apiVersion": "apps/v1", "kind": kind, "name": name },
        "minReplicas": policy.min,
        "maxReplicas": policy.max,
        "metrics": [{ "type": "Resource", "resource": { "name": "cpu", "target": target } }],
        "behavior": {
            "scaleUp": { "policies": [{ "type": "Percent", "value": 100, "periodSeconds": up }] },
            "scaleDown": { "stabilizationWindowSeconds": down },
        },
    });
    draft.note("autoscaling requires the Metrics Server in the cluster");
    draft.add("autoscaling/v2", "HorizontalPodAutoscaler", &name, json!({ "spec": body }));
}

fn strategy(draft: &Draft<'_>) -> Value {
    let (spec, upgrade) = (draft.spec, &draft.spec.definition.upgrade_strategy);
    let rolling = |surge: Value, unavailable: Value| json!({ "rollingUpdate": { "maxSurge": surge, "maxUnavailable": unavailable } });
    let mut volumes = draft.pod["volumes"].as_array().into_iter().flatten();
    let is_exclusive = volumes.any(|volume| volume.get("persistentVolumeClaim").is_some())
        || draft.pod["hostNetwork"] == true;
    let step = spec.deploy.update.map(|update| match update.parallelism {
        step @ 1..=MAX_UPDATE_STEP_PODS => json!(step),
        _ => json!("100%"),
    });
    match (spec.deploy.update.and_then(|update| update.order), step) {
        (Some(UpdateOrder::StopFirst), Some(step)) => rolling(json!(0), step),
        (None, _) if is_exclusive => json!({ "type": "Recreate" }),
        (_, Some(step)) => rolling(step, json!(0)),
        _ if *upgrade == UpgradeStrategy::default() => Value::Null,
        _ => {
            let percent = |share: f64| json!(format!("{:.0}%", share * 100.0));
            let (surge, unavailable) =
                (percent(upgrade.maximum_over_capacity), percent(1.0 - upgrade.minimum_health_capacity));
            // Kubernetes refuses two zeros. Marathon starts one more instance then.
            rolling(if surge == "0%" && unavailable == "0%" { json!(1) } else { surge }, unavailable)
        }
    }
}

fn cron_job(draft: &mut Draft<'_>, template: &Value) -> Value {
    let text = draft.spec.definition.labels.get(SCHEDULE).map_or("", String::as_str);
    let (schedule, timetable) = Schedule::parse(text).ok().unzip();
    let (schedule, timetable) = (schedule.unwrap_or_default(), timetable.as_ref());
    if timetable.is_some_and(Timetable::has_seconds) {
        draft.omit("the seconds field of the schedule");
    }
    let expression = timetable.and_then(Timetable::portable_expression);
    if expression.is_none() {
        draft.omit(format!(
            "schedule {:?}; the CronJob is suspended until you set another schedule",
            schedule.cron
        ));
    }
    if schedule.retry_delay.is_some() {
        draft.omit("the retry delay");
    }
    let concurrency = match schedule.overlap {
        Overlap::Skip | Overlap::Queue => "Forbid",
        Overlap::Replace => "Replace",
        Overlap::Allow => "Allow",
    };
    let mut template = template.clone();
    template["spec"]["activeDeadlineSeconds"] =
        json!(schedule.timeout.map(|timeout| timeout.0.as_secs().max(1)));
    json!({
        "schedule": expression.as_deref().unwrap_or("@yearly"),
        "suspend": expression.is_none().then_some(true),
        "timeZone": timetable.map(Timetable::zone_name),
        "concurrencyPolicy": concurrency,
        "startingDeadlineSeconds": (schedule.missed == Missed::Skip).then_some(LATE_START_SECONDS),
        "jobTemplate": { "spec": { "backoffLimit": schedule.retries, "template": template } },
    })
}

/// Keeps a label of the user as an annotation of the pods, whose values may be any text.
pub(crate) fn annotate(draft: &mut Draft<'_>, key: &str, value: &str) {
    if !key.starts_with("mesita/") && is_label_key(&key.to_ascii_lowercase()) {
        draft.annotations.insert(key.to_owned(), value.to_owned());
    } else if key != "mesita/files-changed-at" {
        draft.omit(format!("label {key}"));
    }
}

/// Adds the labels and the grace period, and notes the settings of the scheduler that have no counterpart.
fn add_settings(draft: &mut Draft<'_>) {
    let (spec, app) = (draft.spec, &draft.spec.definition);
    let is_converted = |key: &str| CONVERTED_LABELS.contains(&key) || is_rules_label(key);
    for (key, value) in app.labels.iter().filter(|(key, _)| !is_converted(key)) {
        annotate(draft, key, value);
    }
    if let Some(seconds) = app
        .task_kill_grace_period_seconds
        .filter(|_| draft.pod.get("terminationGracePeriodSeconds").is_none())
    {
        draft.pod["terminationGracePeriodSeconds"] = json!(container::whole(seconds));
    }
    let policy = &spec.deploy;
    let has_backoff =
        (app.backoff_seconds, app.backoff_factor, app.max_launch_delay_seconds) != (1.0, 1.15, 300.0);
    let has_limits =
        policy.restart_delay_ms.or(policy.restart_window_ms).is_some() || policy.max_restarts.is_some();
    draft.omit_used(&[
        (has_backoff || has_limits, "restart delays and limits"),
        (policy.rollback.is_some(), "rollback_config"),
        (app.custom_executor().is_some(), "the custom executor"),
        (
            app.role != "*" && !draft.is_compose() || !app.accepted_resource_roles.is_empty(),
            "the role and reservations",
        ),
        (spec.kill_selection == KillSelection::OldestFirst, "killSelection"),
        (
            app.unreachable_strategy != Default::default() && spec.persistent_volumes.is_empty(),
            "unreachableStrategy",
        ),
    ]);
}

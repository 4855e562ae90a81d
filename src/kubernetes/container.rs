//! Converts a service's containers: commands, environment variables, resources, probes and `docker run` flags.

use std::collections::BTreeMap;
use std::time::Duration;

use mesita_api::archives::pin_of;
use mesita_api::docker::{DROPPED_CAPABILITIES, Parameter, with_tag};
use mesita_api::kept_container::{HOOKS, Hooks};
use mesita_api::marathon::{EnvValue, PodContainer, PodResources, PullConfig, ResourceLimit, ResourceLimits};
use mesita_definitions::{CheckedPort, ContainerSpec, HealthCheckSpec, HealthProbe};
use mesita_messages::release_image::ReleaseImage;
use serde_json::{Value, json};

use crate::draft::{Draft, literal, push};
use crate::ports::port_number;
use crate::syntax::numeric_id;
use crate::{network, volumes, workload};

/// The image for programs that ran without one.
const FALLBACK_IMAGE: &str = "debian:stable-slim";

/// Says that `fetch` or `artifacts` is not exported.
const FETCHED_FILES: &str = "fetched files; add them to the image";

/// A number, rounded up.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates, and amounts are far smaller")]
pub(crate) fn whole(number: f64) -> i64 {
    (number - 1e-6).ceil() as i64
}

fn words<'a>(words: impl IntoIterator<Item = &'a String>) -> Value {
    let words: Vec<String> = words.into_iter().map(|word| literal(word)).collect();
    if words.is_empty() { Value::Null } else { json!(words) }
}

fn shell(line: &str) -> Value {
    json!(["/bin/sh", "-c", literal(line)])
}

pub(crate) fn add_all(draft: &mut Draft<'_>) {
    let spec = draft.spec;
    let containers = match &spec.pod {
        Some(pod) => {
            let parts = pod.definition.containers.iter().zip(&pod.containers);
            parts.map(|(part, parsed)| of_pod(draft, part, parsed)).collect()
        }
        None => vec![of_app(draft)],
    };
    draft.pod["containers"] = json!(containers);
}

fn of_app(draft: &mut Draft<'_>) -> Value {
    let (spec, app) = (draft.spec, &draft.spec.definition);
    let docker = app.container.as_ref().and_then(|container| container.docker.as_ref());
    let mut container = json!({ "name": draft.output.name(spec.id(), &draft.name, &draft.name) });
    let recorded =
        ReleaseImage::of_app(app).filter(|image| image.digest.is_some()).map(|image| image.display_name());
    let image = docker.map(|one| {
        (recorded.as_deref().unwrap_or(&one.image), one.force_pull_image, one.pull_config.as_ref())
    });
    set_image(draft, &mut container, image);
    match &app.cmd {
        Some(line) => container["command"] = shell(line),
        None => container[if docker.is_some() { "args" } else { "command" }] = words(&app.args),
    }
    set_variables(draft, &mut container, &app.env);
    container["ports"] = network::container_ports(draft, 0..spec.ports.len());
    let asked = PodResources { cpus: app.cpus, mem: app.mem, disk: app.disk, gpus: app.gpus };
    set_resources(&mut container, &asked, app.resource_limits);
    container["tty"] = json!(app.tty.then_some(true));
    if docker.is_some_and(|docker| docker.privileged) {
        container["securityContext"]["privileged"] = json!(true);
    }
    if let Some(user) = &app.user {
        set_user(draft, &mut container, user);
    }
    spec.parameters().for_each(|parameter| apply(draft, &mut container, parameter));
    cap_requests(&mut container["resources"]);
    volumes::of_app(draft, &mut container);
    if let Some(check) = spec.health_checks.first() {
        set_probes(draft, &mut container, check);
    }
    if let Some(check) = &spec.readiness {
        let port = port_number(spec, check.port_index.unwrap_or(0));
        container["readinessProbe"] = json!({
            "httpGet": { "path": check.path, "port": port, "scheme": check.uses_tls.then_some("HTTPS") },
            "periodSeconds": seconds(check.interval), "timeoutSeconds": seconds(check.timeout),
        });
        if check.ready_statuses != [200] {
            draft.omit("httpStatusCodesForReady; Kubernetes treats 200 to 399 as ready");
        }
    }
    set_hooks(draft, &mut container);
    let has_isolation = app.container.as_ref().is_some_and(|container| container.linux_info.is_some());
    draft.omit_used(&[
        (spec.health_checks.len() > 1, "all health checks except the first"),
        (app.check.is_some() && spec.replica.is_none(), "check"),
        (has_isolation, "linuxInfo"),
        (!app.fetch.is_empty(), FETCHED_FILES),
    ]);
    container
}

fn of_pod(draft: &mut Draft<'_>, part: &PodContainer, parsed: &ContainerSpec) -> Value {
    let app = &draft.spec.definition;
    let mut container = json!({ "name": draft.output.name(draft.spec.id(), &part.name, &part.name) });
    let image = part.image.as_ref().map(|one| (one.id.as_str(), one.force_pull, one.pull_config.as_ref()));
    set_image(draft, &mut container, image);
    if let Some(exec) = &part.exec {
        let is_program = part.image.is_none() || exec.override_entrypoint == Some(true);
        match &exec.command.shell {
            Some(line) => container["command"] = shell(line),
            None => container[if is_program { "command" } else { "args" }] = words(&exec.command.argv),
        }
    }
    let variables = app.env.clone().into_iter().chain(part.environment.clone()).collect();
    set_variables(draft, &mut container, &variables);
    container["ports"] = network::container_ports(draft, parsed.ports.clone());
    set_resources(&mut container, &part.resources, part.resource_limits);
    container["tty"] = json!(part.tty.then_some(true));
    if let Some(user) = part.user.as_ref().or(app.user.as_ref()) {
        set_user(draft, &mut container, user);
    }
    volumes::of_pod(draft, &mut container, part);
    if let Some(check) = &parsed.health_check {
        set_probes(draft, &mut container, check);
    }
    part.labels.iter().for_each(|(key, value)| workload::annotate(draft, key, value));
    let of_all = draft.spec.pod.as_ref().is_some_and(|pod| pod.definition.linux_info.is_some());
    draft.omit_used(&[
        (part.check.is_some(), "check"),
        (of_all || part.linux_info.is_some(), "linuxInfo"),
        (!part.artifacts.is_empty(), FETCHED_FILES),
    ]);
    container
}

fn set_image(draft: &mut Draft<'_>, container: &mut Value, image: Option<(&str, bool, Option<&PullConfig>)>) {
    let (name, is_pulled, login) = image.unwrap_or((FALLBACK_IMAGE, false, None));
    if image.is_none() {
        draft.note(format!(
            "the service has no image; replace {FALLBACK_IMAGE} with an image that contains its program"
        ));
    } else if pin_of(name).is_some() || draft.input.local_images.contains(&with_tag(name)) {
        draft.note(format!(
            "the image is not in a registry; run \
             `docker tag {name} REGISTRY/{name} && docker push REGISTRY/{name}`, then update `image`"
        ));
    }
    container["image"] = json!(name);
    container["imagePullPolicy"] = json!(if is_pulled { "Always" } else { "IfNotPresent" });
    if let Some(login) = login {
        let secret = volumes::secret(draft, &login.secret, true);
        push(&mut draft.pod["imagePullSecrets"], json!({ "name": secret }));
    }
}

fn set_variables(draft: &mut Draft<'_>, container: &mut Value, own: &BTreeMap<String, EnvValue>) {
    let mut all = BTreeMap::new();
    if !draft.is_compose() {
        let field = |path: &str| json!({ "valueFrom": { "fieldRef": { "fieldPath": path } } });
        all.extend([
            ("HOST".to_owned(), field("status.podIP")),
            ("MESOS_TASK_ID".to_owned(), field("metadata.name")),
        ]);
        let fixed = [("MARATHON_APP_ID", draft.spec.id()), ("MESOS_SANDBOX", volumes::SANDBOX)];
        let fixed = fixed.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let texts = network::port_variables(draft.spec).into_iter().chain(fixed);
        all.extend(texts.map(|(name, value)| (name, json!({ "value": value }))));
        draft.omit("DNS names under .mesos, and MARATHON_* variables other than MARATHON_APP_ID");
    }
    for (name, value) in own {
        let value = match value {
            EnvValue::Text(text) => json!({ "value": literal(text) }),
            EnvValue::Secret { secret } => {
                let reference =
                    json!({ "name": volumes::secret(draft, secret, false), "key": volumes::SECRET_KEY });
                json!({ "valueFrom": { "secretKeyRef": reference } })
            }
        };
        all.insert(name.clone(), value);
    }
    for (name, value) in all {
        if name.chars().all(|letter| letter.is_ascii_graphic() && letter != '=' || letter == ' ') {
            push(
                &mut container["env"],
                json!({ "name": name, "value": value["value"], "valueFrom": value["valueFrom"] }),
            );
        } else {
            draft.omit(format!("environment variable {name}, whose name Kubernetes does not allow"));
        }
    }
}

fn set_resources(container: &mut Value, asked: &PodResources, limits: Option<ResourceLimits>) {
    let cpu = |amount: f64| (amount > 0.0).then(|| format!("{}m", whole(amount * 1_000.0)));
    let mib = |amount: f64| (amount > 0.0).then(|| format!("{}Mi", whole(amount)));
    let limit = |limit: Option<ResourceLimit>, default: f64| match limit {
        Some(ResourceLimit::Amount(amount)) => amount,
        Some(ResourceLimit::Unlimited) => 0.0,
        None => default,
    };
    let limits = limits.unwrap_or_default();
    container["resources"] = json!({
        "requests": { "cpu": cpu(asked.cpus), "memory": mib(asked.mem), "ephemeral-storage": mib(asked.disk) },
        "limits": {
            "cpu": cpu(limit(limits.cpus, 0.0)), "memory": mib(limit(limits.mem, asked.mem)),
            "nvidia.com/gpu": (asked.gpus > 0).then_some(asked.gpus),
        },
    });
}

/// Kubernetes refuses a request above its limit. Both have the same unit here.
fn cap_requests(resources: &mut Value) {
    for name in ["cpu", "memory"] {
        let amount = |side: &str| {
            resources[side][name].as_str()?.trim_end_matches(char::is_alphabetic).parse::<u64>().ok()
        };
        if amount("limits").is_some_and(|limit| amount("requests") > Some(limit)) {
            resources["requests"][name] = resources["limits"][name].clone();
        }
    }
    if resources["limits"].as_object().is_some_and(|limits| limits.values().all(Value::is_null)) {
        resources["limits"] = Value::Null;
    }
}

fn set_user(draft: &mut Draft<'_>, container: &mut Value, user: &str) {
    draft.user.take_if(|earlier| volumes::is_root(earlier));
    draft.user.get_or_insert_with(|| user.to_owned());
    for (name, key) in user.split(':').zip(["runAsUser", "runAsGroup"]).filter(|(name, _)| !name.is_empty()) {
        match if name == "root" { Some(0) } else { numeric_id(name) } {
            Some(id) => container["securityContext"][key] = json!(id),
            None if name.parse::<i64>().is_ok() => {
                draft.omit(format!("user or group {name}; {key} must be between 0 and {}", i32::MAX))
            }
            None => draft.omit(format!("user or group {name}; set {key} to its numeric ID in the image")),
        }
    }
}

fn seconds(time: Duration) -> i64 {
    whole(time.as_secs_f64()).max(1)
}

/// A check decides about readiness. It also restarts the container if it does so here.
fn set_probes(draft: &Draft<'_>, container: &mut Value, check: &HealthCheckSpec) {
    let port = match check.port {
        CheckedPort::Index(index) => port_number(draft.spec, index),
        CheckedPort::Number(number) => number,
    };
    let http = |path: &str| json!({ "httpGet": { "path": path, "port": port, "scheme": check.uses_tls.then_some("HTTPS") } });
    let mut probe = match &check.probe {
        HealthProbe::FrameworkHttp(path) => http(path),
        HealthProbe::AgentHttp(path) => http(path.as_deref().unwrap_or("/")),
        HealthProbe::FrameworkTcp | HealthProbe::AgentTcp => json!({ "tcpSocket": { "port": port } }),
        HealthProbe::AgentCommand(line) => {
            json!({ "exec": { "command": shell(line.as_deref().unwrap_or_default()) } })
        }
        HealthProbe::AgentProgram(argv) => json!({ "exec": { "command": words(argv) } }),
    };
    probe["periodSeconds"] = json!(seconds(check.interval));
    probe["timeoutSeconds"] = json!(seconds(check.timeout));
    if !matches!(check.probe, HealthProbe::FrameworkHttp(_) | HealthProbe::FrameworkTcp)
        && !check.delay.is_zero()
    {
        probe["initialDelaySeconds"] = json!(seconds(check.delay));
    }
    let mut set = |key: &str, failures: i64| {
        container[key] = probe.clone();
        container[key]["failureThreshold"] = json!(failures.max(1));
    };
    set("readinessProbe", check.settings.as_ref().and_then(|settings| settings.retries).unwrap_or(1).into());
    if check.survived_failures > 0 {
        let failures = i64::from(check.survived_failures);
        set("livenessProbe", failures);
        set("startupProbe", seconds(check.grace) / seconds(check.interval) + failures);
    }
}

fn set_hooks(draft: &mut Draft<'_>, container: &mut Value) {
    let Some(text) = draft.spec.definition.labels.get(HOOKS) else { return };
    let Ok(hooks) = serde_json::from_str::<Hooks>(text) else { return draft.omit("lifecycle hooks") };
    if !hooks.pre_start.is_empty() {
        draft.omit("pre_start; use an init container");
    }
    for (key, hooks) in [("postStart", hooks.post_start), ("preStop", hooks.pre_stop)] {
        match hooks.as_slice() {
            [] => {}
            [one]
                if one.user.is_none()
                    && one.working_dir.is_none()
                    && one.environment.is_empty()
                    && !one.privileged =>
            {
                // The kubelet expands no variables in hooks.
                container["lifecycle"][key] = json!({ "exec": { "command": one.command } });
            }
            _ => draft
                .omit(format!("hooks for {key}; Kubernetes supports only a single command without options")),
        }
    }
}

/// Applies a flag of `docker run`.
fn apply(draft: &mut Draft<'_>, container: &mut Value, parameter: &Parameter) {
    let pod = &mut draft.pod;
    match parameter {
        Parameter::Entrypoint(program) if !program.is_empty() => match container["command"].as_array_mut() {
            Some(command) => command[0] = json!(literal(program)),
            None => container["command"] = words([program]),
        },
        Parameter::Entrypoint(_) if !container["args"].is_null() => {
            container["command"] = container["args"].take()
        }
        Parameter::Env(text) => match text.split_once('=') {
            Some((name, value)) => {
                push(&mut container["env"], json!({ "name": name, "value": literal(value) }))
            }
            None => draft.omit(format!("environment variable {text}, which has no value")),
        },
        Parameter::User(user) => set_user(draft, container, user),
        Parameter::Workdir(path) => container["workingDir"] = json!(path),
        Parameter::Tty(is_on) => container["tty"] = json!(is_on),
        Parameter::Interactive(is_on) => container["stdin"] = json!(is_on),
        Parameter::StopTimeout(time) if *time >= 0 => pod["terminationGracePeriodSeconds"] = json!(time),
        Parameter::Cpus(milli) => {
            container["resources"]["limits"]["cpu"] =
                json!((milli.value() > 0).then(|| format!("{}m", milli.value())));
        }
        Parameter::Memory(bytes) => {
            let mib = bytes.unsigned_abs().div_ceil(1 << 20);
            container["resources"]["limits"]["memory"] = json!((mib > 0).then(|| format!("{mib}Mi")));
        }
        Parameter::Gpus(gpus) if gpus.count > Some(0) => {
            container["resources"]["limits"]["nvidia.com/gpu"] = json!(gpus.count)
        }
        other => apply_isolation(draft, container, other),
    }
}

/// Applies a flag about privileges, labels, mounts or the network. Notes all others.
fn apply_isolation(draft: &mut Draft<'_>, container: &mut Value, parameter: &Parameter) {
    let pod = &mut draft.pod;
    match parameter {
        // Container runtimes give these by default.
        Parameter::CapAdd(name) if DROPPED_CAPABILITIES.contains(&name.as_str()) => {}
        Parameter::CpuShares(0) => {}
        Parameter::SecurityOpt(option) if option == "no-new-privileges=false" => {}
        Parameter::SecurityOpt(option)
            if option.starts_with("no-new-privileges")
                && container["securityContext"]["privileged"] != true =>
        {
            container["securityContext"]["allowPrivilegeEscalation"] = json!(false);
        }
        Parameter::CapAdd(name) => {
            push(&mut container["securityContext"]["capabilities"]["add"], json!(name))
        }
        Parameter::CapDrop(name) => {
            let name = name.to_ascii_uppercase();
            push(
                &mut container["securityContext"]["capabilities"]["drop"],
                json!(name.trim_start_matches("CAP_")),
            );
        }
        Parameter::ReadOnly(is_on) => container["securityContext"]["readOnlyRootFilesystem"] = json!(is_on),
        Parameter::GroupAdd(group) if numeric_id(group).is_some() => {
            push(&mut pod["securityContext"]["supplementalGroups"], json!(numeric_id(group)));
        }
        Parameter::Sysctl(name, value) => {
            push(&mut pod["securityContext"]["sysctls"], json!({ "name": name, "value": value }));
            draft.note(format!("the kubelet must allow the sysctl {name}"));
        }
        Parameter::Pid(mode) if mode == "host" => pod["hostPID"] = json!(true),
        Parameter::Ipc(mode) if mode == "host" => pod["hostIPC"] = json!(true),
        Parameter::Label(key, value) | Parameter::Annotation(key, value) => {
            workload::annotate(draft, key, value)
        }
        other => {
            if !volumes::apply(draft, container, other) && !network::apply(draft, other) {
                let (key, value) = other.to_flag();
                // The options of log drivers may have tokens.
                draft.omit(if key == "log-opt" { format!("--{key}") } else { format!("--{key} {value}") });
            }
        }
    }
}

//! Replaces each service with templates by one service for each of its replicas: `db` becomes `db-1`, `db-2` and so on.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::replicas::{LAUNCH_TEMPLATES, Replica, SECONDARIES_SUFFIX};

use super::model::{MountSource, NetworkMode, Project, Service, Volume};
use super::node::Node;
use super::problem::{Definition, Diagnostics, ProblemKind};

/// The name that a service has in the files, for a name that may be that of a replica.
pub(super) fn declared_name(document: &Node, typed: &str) -> String {
    let find = |name: &str| document.get("services")?.get(name);
    let has_templates =
        |name: &&str| find(name).and_then(|service| service.get("x-mesita")?.get("templates")).is_some();
    let declared = typed.rsplit_once('-').map(|(name, _)| name).filter(has_templates);
    declared.filter(|_| find(typed).is_none()).unwrap_or(typed).to_owned()
}

/// `chosen` are the services that the user has named.
pub(super) fn expand(project: &mut Project, chosen: &[String], diagnostics: &Diagnostics) {
    let Project { name: project, services, disabled_services, volumes, .. } = project;
    let declared: BTreeSet<String> = services.keys().chain(disabled_services.keys()).cloned().collect();
    let mut replicas: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for services in [&mut *services, disabled_services] {
        for (name, service) in std::mem::take(services) {
            let is_numbered = service.has_templates && !service.rollout.policy.global;
            let mut own = match is_numbered {
                true => (1..=service.replicas).map(|slot| replica(project, &name, &service, slot)).collect(),
                false => vec![service],
            };
            for service in own.iter_mut().filter(|service| service.has_templates) {
                if let Err(rule) = check_names(service, &declared)
                    .and_then(|()| fill_service(project, &name, service, volumes))
                {
                    let rule = format!("services.{name}: {rule}");
                    diagnostics.problem_in_line(service.position.clone(), ProblemKind::Refused { rule });
                }
                if let Some(replica) = &service.replica {
                    replicas.entry(name.clone()).or_default().push(replica.name());
                }
            }
            services.extend(
                own.into_iter()
                    .map(|one| (one.replica.as_ref().map_or_else(|| name.clone(), Replica::name), one)),
            );
        }
    }
    for service in services.values_mut() {
        for (name, own) in &replicas {
            let dependency = service.depends_on.remove(name);
            service.depends_on.extend(own.iter().filter_map(|own| Some((own.clone(), dependency.clone()?))));
        }
        for mount in &service.mounts {
            if let MountSource::Volume { name: Some(key), .. } = &mount.source
                && volumes.get(key).is_some_and(|volume| volume.name.contains("{{"))
                && !service.has_templates
            {
                let rule = format!(
                    "the name of the volume {key} has a template; give this service `x-mesita: {{templates: true}}`"
                );
                diagnostics.problem_in_line(mount.position.clone(), ProblemKind::Refused { rule });
            }
        }
    }
    volumes.retain(|_, volume| !volume.name.contains("{{"));
    for name in chosen.iter().filter(|name| !declared.contains(*name) && !services.contains_key(*name)) {
        diagnostics.problem_outside(ProblemKind::Undefined {
            kind: Definition::Service,
            name: name.clone(),
            nearest: None,
        });
    }
}

fn replica(project: &str, name: &str, service: &Service, slot: u32) -> Service {
    let (mut own, has_primary) =
        (Service { replicas: 1, ..service.clone() }, service.primary_check.is_some());
    own.rollout.policy.numbered_replicas = Some(service.replicas);
    // All replicas run one built image.
    own.image.get_or_insert_with(|| format!("{project}-{name}").to_lowercase());
    let mut names = BTreeSet::new();
    if let NetworkMode::Networks(networks) = &mut own.networking.mode {
        for network in networks {
            network.aliases.push(name.to_owned());
            names.extend(network.aliases.iter().cloned());
            // The engine would lead these names to any replica.
            network.aliases.retain(|_| !has_primary);
        }
    }
    own.replica = Some(Replica { service: name.to_owned(), slot, has_primary, names, ..Replica::default() });
    own
}

fn check_names(service: &Service, declared: &BTreeSet<String>) -> Result<(), String> {
    let Some(replica) = &service.replica else { return Ok(()) };
    let of_secondaries = replica.has_primary.then(|| format!("{}{SECONDARIES_SUFFIX}", replica.service));
    let taken = of_secondaries.into_iter().chain([replica.name()]).find(|name| declared.contains(name));
    taken.map_or(Ok(()), |name| Err(format!("its replicas need the name {name}; rename that service")))
}

/// Fills in the templates of a service, and adds the volumes that it gets by them.
fn fill_service(
    project: &str,
    name: &str,
    service: &mut Service,
    volumes: &mut BTreeMap<String, Volume>,
) -> Result<(), String> {
    let slot = service.replica.as_ref().map(|replica| replica.slot.to_string());
    let value = |template: &str| match template {
        ".Task.Slot" => slot.clone(),
        ".Service.Name" => Some(name.to_owned()),
        ".Service.ID" => Some(format!("{project}_{name}")),
        _ => match template.strip_prefix("index .Service.Labels ") {
            Some(key) => service.labels.get(key.trim().trim_matches('"')).cloned(),
            None => Some(template.strip_prefix('"')?.strip_suffix('"')?.to_owned()),
        },
    };
    for text in service.process.environment.values_mut().chain([&mut service.networking.hostname]).flatten() {
        *text = fill(text, &value)?;
    }
    for mount in &mut service.mounts {
        if matches!(&mount.source, MountSource::Bind(bind) if bind.path.to_string_lossy().contains("{{")) {
            return Err(format!(
                "a path of the host takes no template; mount a named volume at {}",
                mount.target
            ));
        }
        let MountSource::Volume { name: Some(key), .. } = &mut mount.source else { continue };
        let Some(volume) = volumes.get(key).cloned() else { continue };
        let own = fill(&volume.name, &value)?;
        if own.contains("{{") {
            return Err(format!(
                "the volume {key} must keep its name on every machine; use only .Task.Slot and .Service in it"
            ));
        }
        if service.primary_check.is_some() && !mount.is_read_only && !volume.name.contains(".Task.Slot") {
            return Err(format!(
                "all replicas would write to the volume {key}; give it `name: \"{own}-{{{{.Task.Slot}}}}\"`"
            ));
        }
        if own != volume.name {
            *key = format!("{key}-{}", slot.as_deref().unwrap_or(name));
            while volumes.get(key).is_some_and(|other| other.name != own) {
                *key = format!("{name}-{key}");
            }
            volumes.insert(key.clone(), Volume { name: own, ..volume });
        }
    }
    Ok(())
}

/// Replaces the templates in a text. Those that only a launch knows stay, in their usual spelling.
fn fill(mut text: &str, value: &dyn Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut filled = String::new();
    while let Some((before, rest)) = text.split_once("{{") {
        // The rest of the text may be a password.
        let (template, after) =
            rest.split_once("}}").ok_or(r#"a template has no end; write {{"{{"}} for two braces"#)?;
        let spelled = format!("{{{{{}}}}}", template.trim());
        let found = if LAUNCH_TEMPLATES.contains(&spelled.as_str()) {
            Some(spelled.clone())
        } else {
            value(template.trim())
        };
        filled += before;
        filled += &found.ok_or_else(|| {
            format!("the template {spelled} has no value here; docs/replicas.md lists those that have")
        })?;
        text = after;
    }
    Ok(filled + text)
}

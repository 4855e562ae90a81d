//! The order in which services start.

use std::collections::BTreeMap;

use crate::reader::model::Service;

/// The services, each after those that it depends on.
///
/// # Errors
/// Services wait for each other in a cycle. The result names its members, with the first one again at the end.
pub(in crate::reader) fn start_order(
    services: &BTreeMap<String, Service>,
) -> Result<Vec<String>, Vec<String>> {
    let mut missing: BTreeMap<&str, usize> = BTreeMap::new();
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, service) in services {
        let dependencies = service.depends_on.keys().filter(|other| services.contains_key(*other));
        for other in dependencies {
            *missing.entry(name).or_default() += 1;
            dependents.entry(other).or_default().push(name);
        }
    }
    let mut order: Vec<&str> =
        services.keys().map(String::as_str).filter(|name| !missing.contains_key(name)).collect();
    let mut next = 0;
    while next < order.len() {
        for dependent in dependents.get(order[next]).into_iter().flatten() {
            if let Some(count) = missing.get_mut(dependent) {
                *count -= 1;
                if *count == 0 {
                    missing.remove(dependent);
                    order.push(dependent);
                }
            }
        }
        next += 1;
    }
    match missing.keys().next() {
        None => Ok(order.into_iter().map(str::to_owned).collect()),
        Some(first) => Err(cycle(first, services, &missing)),
    }
}

/// Follows dependencies from `first` until a service comes again. Each service in `waiting` depends on another one.
fn cycle(first: &str, services: &BTreeMap<String, Service>, waiting: &BTreeMap<&str, usize>) -> Vec<String> {
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    let mut trail = Vec::new();
    let mut current = Some(first);
    while let Some(name) = current {
        if let Some(start) = places.insert(name, trail.len()) {
            trail.drain(..start);
            trail.push(name.to_owned());
            return trail;
        }
        trail.push(name.to_owned());
        let service = services.get(name);
        current = service.and_then(|service| {
            service.depends_on.keys().map(String::as_str).find(|other| waiting.contains_key(other))
        });
    }
    trail
}

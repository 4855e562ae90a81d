//! Looks up entries by hostname and path.

use std::collections::BTreeMap;

use mesita_definitions::routes::has_prefix;

/// Values by host names, which may begin with `*.`.
#[derive(Debug)]
pub(crate) struct HostMap<T> {
    exact: BTreeMap<String, T>,
    /// By what follows `*.`.
    wildcards: BTreeMap<String, T>,
}

impl<T> Default for HostMap<T> {
    fn default() -> Self {
        Self { exact: BTreeMap::new(), wildcards: BTreeMap::new() }
    }
}

impl<T> HostMap<T> {
    /// The value of a name. The first one that is given for the name stays.
    pub(crate) fn get_or_insert_with(&mut self, name: &str, create: impl FnOnce() -> T) -> &mut T {
        match name.strip_prefix("*.") {
            Some(domain) => self.wildcards.entry(domain.to_owned()).or_insert_with(create),
            None => self.exact.entry(name.to_owned()).or_insert_with(create),
        }
    }

    /// The values for a host in lower case: that of its own name, then that of its wildcard.
    pub(crate) fn find(&self, host: &str) -> impl Iterator<Item = &T> {
        let wildcard = std::iter::once_with(move || self.wildcards.get(host.split_once('.')?.1)).flatten();
        self.exact.get(host).into_iter().chain(wildcard)
    }
}

/// Values by hosts and the beginnings of paths.
#[derive(Debug)]
pub(crate) struct Router<T>(HostMap<BTreeMap<String, T>>);

impl<T> Default for Router<T> {
    fn default() -> Self {
        Self(HostMap::default())
    }
}

impl<T> Router<T> {
    /// Adds a value, unless the host has one for this path.
    pub(crate) fn add(&mut self, host: &str, path: &str, value: T) {
        self.0.get_or_insert_with(host, BTreeMap::new).entry(path.to_owned()).or_insert(value);
    }

    /// The value with the longest path that consists of the first segments of `path`. Also returns that path.
    pub(crate) fn find(&self, host: &str, path: &str) -> Option<(&str, &T)> {
        // Of two paths that both match, the longer one comes later.
        let found =
            self.0.find(host).find_map(|paths| paths.iter().rfind(|(start, _)| has_prefix(path, start)));
        found.map(|(start, value)| (start.as_str(), value))
    }
}

//! The variables that a compose file can use.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Variables for the files of a project, or of an included one.
#[derive(Clone, Debug, Default)]
pub(super) struct Variables {
    /// Variables of the including project. They win.
    outer: Option<Arc<Variables>>,
    own: BTreeMap<String, String>,
}

impl Variables {
    pub(super) fn new(own: BTreeMap<String, String>) -> Self {
        Self { outer: None, own }
    }

    /// Variables for an included project.
    pub(super) fn within(outer: &Arc<Self>, own: BTreeMap<String, String>) -> Self {
        Self { outer: Some(Arc::clone(outer)), own }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let outer = self.outer.as_ref().and_then(|outer| outer.get(name));
        outer.or_else(|| self.own.get(name).map(String::as_str))
    }

    /// The value, unless it is empty.
    pub(super) fn non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// The variables, without those of an including project.
    pub(super) fn own(&self) -> &BTreeMap<String, String> {
        &self.own
    }

    /// Adds variables that are not set yet.
    pub(super) fn add_missing(&mut self, more: BTreeMap<String, String>) {
        for (name, value) in more {
            self.own.entry(name).or_insert(value);
        }
    }

    pub(super) fn set(&mut self, name: &str, value: &str) {
        self.own.insert(name.to_owned(), value.to_owned());
    }
}

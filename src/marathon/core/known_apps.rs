//! The definitions of all apps, for requests that change some of them.

use std::sync::Arc;

use mesita_definitions::{AppSpec, Apps};
use mesita_state::{AppVersion, State};

use super::state::Services;

/// The current definitions of all apps, without those that cannot be read.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownApps {
    pub(super) apps: Apps,
    /// The newest version that an app ever had.
    newest_ns: i64,
}

impl KnownApps {
    /// Notes the current version of an app, and its definition if that can be read.
    pub(super) fn put(&mut self, id: &str, version_ns: i64, app: Option<Arc<AppSpec>>) {
        self.newest_ns = self.newest_ns.max(version_ns);
        match app {
            Some(app) => self.apps.insert(id.to_owned(), app),
            None => self.apps.remove(id),
        }
    }
}

impl Services {
    /// The definitions of all apps in `state`, without those that cannot be read, and a version that is at least as new
    /// as those of all apps. `state` may be newer than the one that the framework has processed: this reads only the
    /// difference.
    #[must_use]
    pub fn definitions_in(&self, state: &State) -> (Apps, i64) {
        let mut known = self.known_apps.clone();
        let read = |current: &AppVersion| {
            let parsed = self.definition(&current.id, current.version_ns);
            parsed.or_else(|| AppSpec::of_version(current).ok().map(Arc::new))
        };
        for (id, _, entry) in self.state.apps().changes(state.apps()) {
            match entry.map(|entry| &entry.current) {
                Some(current) => known.put(id, current.version_ns, read(current)),
                None => known.apps.remove(id),
            }
        }
        (known.apps, known.newest_ns)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::script_tests::{Script, app};

    #[test]
    fn a_request_sees_a_state_that_the_framework_has_not_processed() {
        let mut script = Script::new();
        script.put(&[app("/a", 1, json!({})), app("/b", 1, json!({}))]);
        let mut later = script.state.clone();
        let (known, newest) = script.core.definitions_in(&later);
        assert_eq!(known.ids().collect::<Vec<_>>(), ["/a", "/b"]);
        script.put(&[app("/a", 7, json!({})), app("/c", 1, json!({}))]);
        script.remove("/b");
        std::mem::swap(&mut later, &mut script.state);
        // The framework of another master that has only processed the first changes.
        script.new_term();
        let (known, later_newest) = script.core.definitions_in(&later);
        assert_eq!(known.ids().collect::<Vec<_>>(), ["/a", "/c"]);
        assert_eq!(known.get("/a").map(|app| app.instances()), Some(7));
        assert!(later_newest > newest);
        known.sanity_check();
    }
}

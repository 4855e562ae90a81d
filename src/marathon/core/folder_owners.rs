//! Prevents a release from writing to another project's host directories without the user's knowledge.
//!
//! A directory belongs to the services that write to it, even while they are stopped. A *copy* of such a service is a
//! service with the same name in another project that mounts the directory at the same container path, like the one
//! that `deploy -p staging` creates.

use std::sync::Arc;

use mesita_api::marathon::MarathonError;
use mesita_api::task_labels::{FOLDERS_SHARED_WITH, ONE_OFF, PROJECT, SERVICE};
use mesita_controllers::described;
use mesita_definitions::{AppSpec, RealPaths, WrittenFolder};
use mesita_state::{Plan, State};

use super::interruptions::new_configurations;
use super::nodes::{violated_constraint, with_placement};
use super::state::Services;

/// A service of a release that would write where another project does.
struct SharedFolder<'a> {
    project: &'a str,
    writer: &'a AppSpec,
    folder: &'a WrittenFolder,
    owner: &'a AppSpec,
    owned: &'a WrittenFolder,
}

fn label<'a>(app: &'a AppSpec, name: &str) -> Option<&'a str> {
    app.definition.labels.get(name).map(String::as_str)
}

/// Whether an app declares that it shares its folders with the project of another one.
fn shares_with(app: &AppSpec, other: &AppSpec) -> bool {
    let mut projects = label(app, FOLDERS_SHARED_WITH).into_iter().flat_map(|names| names.split(','));
    projects.any(|name| Some(name) == label(other, PROJECT))
}

impl SharedFolder<'_> {
    fn is_copy(&self) -> bool {
        label(self.writer, SERVICE) == label(self.owner, SERVICE) && self.folder.target == self.owned.target
    }

    fn service(&self) -> &str {
        label(self.writer, SERVICE).unwrap_or_else(|| self.writer.id())
    }

    fn problem(&self) -> String {
        let owner = described(self.owner, self.project);
        let place = match self.owned.path == self.folder.path {
            true => "there".to_owned(),
            false => format!("to {}", self.owned.path.display()),
        };
        let path = self.folder.path.display();
        format!(
            "service {} of project {} would write to {path}, but {owner} writes {place}",
            self.service(),
            self.project
        )
    }

    /// How to declare that the sharing is deliberate.
    fn declaration(&self) -> String {
        match label(self.owner, PROJECT) {
            Some(other) => {
                format!("add {other} to x-mesita.folders.shared_with in service {}", self.service())
            }
            None => format!("add the label {FOLDERS_SHARED_WITH}={} to that app", self.project),
        }
    }

    fn refusal(&self) -> MarathonError {
        MarathonError::Exists(format!(
            "{}; running a service twice on the same data can destroy that data. Use a named volume, a \
             different directory or `:ro`, or remove the other project. If both must write there, {}",
            self.problem(),
            self.declaration()
        ))
    }

    fn warning(&self) -> String {
        format!("{}; if that is intended, {}", self.problem(), self.declaration())
    }
}

impl Services {
    /// Returns a warning for each folder that a new definition of a release shares with another project.
    ///
    /// # Errors
    /// On nodes, a copy of a service would begin to write to that service's folder.
    pub fn check_folders(
        &self,
        state: &State,
        project: &str,
        plan: &Plan,
        paths: &RealPaths,
    ) -> Result<Vec<String>, MarathonError> {
        let with_folders = |app: Arc<AppSpec>| {
            let folders = paths.written_by(&app);
            (!folders.is_empty()).then_some((app, folders))
        };
        let writers = Vec::from_iter(new_configurations(plan).map(Arc::new).filter_map(with_folders));
        let mut warnings = Vec::new();
        if writers.is_empty() {
            return Ok(warnings);
        }
        let (stored, _) = self.definitions_in(state);
        let others = stored.iter().map(|(_, app)| app);
        let others =
            others.filter(|app| label(app, PROJECT) != Some(project) && label(app, ONE_OFF).is_none());
        let owners = Vec::from_iter(others.cloned().filter_map(with_folders));
        for (writer, folders) in &writers {
            let earlier = stored.get(writer.id()).map(|app| paths.written_by(app)).unwrap_or_default();
            for (owner, owned) in &owners {
                let pairs = folders.iter().flat_map(|folder| owned.iter().map(move |owned| (folder, owned)));
                for (folder, owned) in pairs.filter(|(folder, owned)| folder.overlaps(owned)) {
                    if shares_with(writer, owner)
                        || shares_with(owner, writer)
                        || !self.may_meet(writer, owner)
                    {
                        continue;
                    }
                    let shared = SharedFolder { project, writer, folder, owner, owned };
                    // A conflict that exists already must not block the releases of either side.
                    if shared.is_copy() && self.nodes.have_names() && !earlier.contains(folder) {
                        return Err(shared.refusal());
                    }
                    warnings.push(shared.warning());
                }
            }
        }
        warnings.dedup();
        Ok(warnings)
    }

    /// Whether the constraints of two apps let them run on one machine.
    fn may_meet(&self, one: &Arc<AppSpec>, other: &Arc<AppSpec>) -> bool {
        let hosts = |stored: &Arc<AppSpec>| {
            let app =
                with_placement(&self.nodes, &self.windows, self.state.images(), stored, self.has_one_node);
            let agents = self.nodes.agents().filter(|agent| violated_constraint(agent, &app).is_none());
            Vec::from_iter(agents.map(|agent| agent.info.hostname.as_str()))
        };
        let one = hosts(one);
        let other = hosts(other);
        // An app without a machine may get any that joins.
        one.is_empty() || other.is_empty() || one.iter().any(|host| other.contains(host))
    }
}

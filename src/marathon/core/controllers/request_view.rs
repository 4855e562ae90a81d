//! A read-only view of projects and volumes for request handlers.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::copies::KnownCopy;
use mesita_api::marathon::MarathonError;
use mesita_api::projects::ProjectStatus;
use mesita_api::transfers::{Transfer, TransferRequest};
use mesita_base::time::{Mono, Timestamp};
use mesita_definitions::{AppSpec, StoppingTasks};
use mesita_messages::operations::OperationAnswer;
use mesita_state::{OperationsUpdate, Reservation};

use crate::core::Services;

/// Projects and volumes, for the handlers of requests.
#[derive(Clone, Copy)]
pub struct RequestView<'a>(&'a Services);

impl Services {
    /// Projects and volumes, for the handlers of requests.
    #[must_use]
    pub fn view(&self) -> RequestView<'_> {
        RequestView(self)
    }
}

impl<'a> RequestView<'a> {
    /// Whether all agents belong to one node.
    pub fn has_one_node(&self) -> bool {
        self.0.has_one_node
    }

    /// Whether every master understands the records of volume copies.
    pub fn has_copy_records(&self) -> bool {
        self.0.has_copy_records
    }

    /// The definition of an app, as it applies on the present nodes.
    pub fn app(&self, id: &str) -> Option<&'a AppSpec> {
        self.0.app(id)
    }

    /// The names of all projects.
    pub fn project_names(&self) -> BTreeSet<&'a str> {
        mesita_controllers::project_names(self.0)
    }

    /// The state of a project. `None` if there is none.
    pub fn project_status(&self, name: &str, now: Mono) -> Option<ProjectStatus> {
        mesita_controllers::project_status(self.0, name, now)
    }

    /// The id of the app of a one-off task.
    pub fn one_off_app(&self, project: &str, name: &str) -> Option<&'a str> {
        mesita_controllers::one_off_app(self.0, project, name)
    }

    /// The ending tasks for which the change of an app may wait.
    pub fn stopping_tasks(&self, app_id: &str) -> StoppingTasks {
        mesita_controllers::stopping_tasks(self.0, app_id)
    }

    /// Why the protected routes of an app cannot reach their auth service.
    pub fn auth_route_problems(&self, app_id: &str) -> Vec<String> {
        mesita_controllers::auth_route_problems(self.0, app_id)
    }

    /// The copies of a volume beside the current one.
    pub fn old_copies(&self, volume: &str) -> Vec<KnownCopy> {
        mesita_controllers::old_copies(self.0, volume)
    }

    /// The open transfer that has locked a volume.
    pub fn transfer_of(&self, volume: &str) -> Option<&'a Transfer> {
        mesita_controllers::transfer_of(self.0, volume)
    }

    /// The reservation with the current data of a persistent volume.
    pub fn reservation_of(&self, volume: &str) -> Option<&'a Arc<Reservation>> {
        mesita_controllers::reservation_of(self.0, volume)
    }

    /// The update that lets services start empty on a volume that has no location.
    pub fn give_up_unplaced(&self, volume: &str) -> Option<OperationsUpdate> {
        mesita_controllers::give_up_unplaced(self.0, volume)
    }

    /// The update that lets services start without the data that they had in a host folder.
    pub fn give_up_folder(&self, path: &str) -> Option<OperationsUpdate> {
        mesita_controllers::give_up_folder(self.0, path.as_ref())
    }

    /// Answers the request to begin a transfer. `load` is the command that loads its dump.
    ///
    /// # Errors
    /// The transfer cannot begin.
    pub fn answer_begin(
        &self,
        request: &TransferRequest,
        load: Option<&str>,
        is_dry_run: bool,
        now: Timestamp,
    ) -> Result<(OperationAnswer, Option<OperationsUpdate>), MarathonError> {
        mesita_controllers::answer_begin(self.0, request, load, is_dry_run, now)
    }
}

//! Cancels a deployment: stops it half-way, or starts another deployment that undoes it.

use mesita_api::marathon::{Done, MarathonError};
use mesita_messages::TypedResponse;
use mesita_state::{Command, Deployment};

use super::answer::{ChangeReply, Proposal, RequestContext};
use super::change::Draft;

pub(super) fn cancel(context: RequestContext<'_>, id: &str, force: bool) -> Result<Proposal, MarathonError> {
    let deployment = context
        .state
        .deployments()
        .get(id)
        .ok_or_else(|| MarathonError::NotFound(format!("Deployment '{id}' does not exist")))?;
    if force {
        let finish = Command::Finish { deployment_id: id.to_owned() };
        let finish = Proposal::new(finish, TypedResponse::empty(Done::Accepted));
        return Ok(Proposal { deployment_id: id.to_owned(), ..finish });
    }
    let mut draft = Draft::new(context);
    restore_groups(&mut draft, deployment);
    for app in deployment.affected() {
        let Some(entry) = context.state.apps().get(app) else {
            let removed = deployment.removed.iter().find(|entry| entry.current.id == app).ok_or_else(|| {
                MarathonError::BadRequest(format!(
                    "the deployment removes {app}, whose definition is not kept; stop it with ?force=true and create the app again"
                ))
            })?;
            draft.restore(&removed.current)?;
            continue;
        };
        match entry.earlier.last() {
            // A later deployment has changed the app; keep that change.
            _ if entry.current.version_ns != deployment.version.nanos() => {}
            None => draft.remove(app),
            // The deployment only restarted the app. Old and new instances have the same definition, so keep all of
            // them.
            Some(before) if before.definition == entry.current.definition => {
                draft.put_unchanged("ScaleApplication", entry, Some(before.last_config_change_ns));
            }
            Some(before) => draft.restore(before)?,
        }
    }
    draft.finish(true, ChangeReply::Deployment)
}

/// Gives back the groups that a deployment changed, except those that have changed again since.
fn restore_groups(draft: &mut Draft<'_>, deployment: &Deployment) {
    for replaced in &deployment.replaced_groups {
        let is_unchanged = match draft.groups.get(&replaced.id) {
            Some(group) => !replaced.is_removed && group.version_ns == deployment.version.nanos(),
            None => replaced.is_removed,
        };
        match &replaced.before {
            _ if !is_unchanged => {}
            Some(before) => draft.put_group(before),
            None => drop(draft.groups.to_mut().remove(&replaced.id)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mesita_api::marathon::Mode;
    use mesita_base::time::{Now, Timestamp};
    use mesita_registry::core::State as RegistryState;
    use mesita_state::State;
    use serde_json::{Value, json};

    use super::super::change;
    use super::*;
    use crate::core::Services;

    fn with(
        state: &mut State,
        ask: impl Fn(RequestContext<'_>) -> Result<Proposal, MarathonError>,
    ) -> String {
        let core = Services::new(Arc::new(state.clone()), 1);
        let (registry, now) = (&RegistryState::default(), Now::default());
        let context = RequestContext { state, core: &core, registry, now, address: "here" };
        let proposal = ask(context).expect("a change");
        state.apply(proposal.command.clone(), Timestamp::default());
        proposal.deployment_id
    }

    #[test]
    fn undoing_a_deletion_brings_the_app_back() {
        let mut state = State::default();
        let app = json!({ "id": "/db", "cmd": "serve", "env": { "A": "1" }, "instances": 2 });
        with(&mut state, |context| change::put(context, vec![app.clone()], Mode::Create, true, false, &[]));
        let definition = |state: &State| -> Value {
            serde_json::from_slice(&state.apps().get("/db").expect("a recorded app").current.definition)
                .expect("JSON")
        };
        let before = definition(&state);
        let deletion = with(&mut state, |context| change::remove(context, "/db", true));
        assert!(state.apps().is_empty());
        // A new leader can also undo the deletion.
        let mut state = State::decode(&state.encode()).expect("our own bytes");
        with(&mut state, |context| cancel(context, &deletion, false));
        assert_eq!(definition(&state), before);
    }
}

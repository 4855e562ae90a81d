//! Rejects routes with rules while a master of an earlier version could become the leader. It would serve them
//! unprotected.

use mesita_api::marathon::MarathonError;
use mesita_definitions::AppSpec;
use mesita_definitions::routes::is_rules_label;
use mesita_registry::core::APPLIES_ROUTE_RULES;
use mesita_state::Command;

use super::answer::Answer;

/// Checks the outcome of a request, so that this covers releases, apps and groups alike. `version` is the command
/// version that all masters support.
pub(in crate::run) fn require_rule_support(answer: Answer, version: u32) -> Result<Answer, MarathonError> {
    if version < APPLIES_ROUTE_RULES
        && let Answer::Propose(proposal) = &answer
        && let Command::Put(plan) = &proposal.command
    {
        let mut apps = plan.apps.iter().filter_map(|version| AppSpec::of_version(version).ok());
        if let Some(app) = apps.find(|app| app.definition.labels.keys().any(|name| is_rules_label(name))) {
            return Err(MarathonError::NotImplemented(format!(
                "some masters would serve the routes of {} without their rules; upgrade all nodes first",
                app.id()
            )));
        }
    }
    Ok(answer)
}

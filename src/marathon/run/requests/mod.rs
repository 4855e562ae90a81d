//! Handles requests to `/v2`: responds immediately, or turns them into a change to the replicated state.

mod addresses;
mod answer;
mod cancel;
mod change;
mod difference;
mod events;
mod group_views;
mod groups;
#[cfg(test)]
mod groups_tests;
mod host_power;
mod info;
mod jobs;
mod kill;
pub(super) mod operations;
mod pod_status;
mod pods;
mod project_scope;
pub(super) mod projects;
mod queue;
mod read;
mod rule_support;
mod secrets;
mod show;
mod stats;
mod summaries;
mod validation;
mod volumes;

pub(super) use answer::{Answer, Proposal, RequestContext, answer, change_response};
pub(super) use events::{change_events, changed_group, deployment_event, refusal_event};
pub(super) use host_power::{Confinement, confine};
pub(super) use project_scope::{check_request, hide_others};
pub(super) use read::cluster_agents;
pub(super) use rule_support::require_rule_support;
pub(super) use secrets::{check_version, no_secret};

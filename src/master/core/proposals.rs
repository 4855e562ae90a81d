//! The changes that the master proposes to the registry, and what it does after the registry has committed them.

use std::collections::BTreeMap;

use mesita_api::ApiError;
use mesita_api::v1::scheduler::call;
use mesita_base::id::{AgentId, FrameworkId};
use mesita_base::time::Now;
use mesita_registry::core::{Change, DeactivationChange, MaintenanceChange, Reply, SharingChange};

use super::io::{ConnId, Effect, LinkId, ReplyId};
use super::state::Master;
use super::wire::Registration;

/// What the master does after the registry has committed a proposal.
#[derive(Clone, Debug)]
pub(super) enum Pending {
    Subscribe {
        conn: ConnId,
        stream_id: String,
        subscribe: Box<call::Subscribe>,
        principal: Option<String>,
    },
    Admit {
        link: LinkId,
        registration: Box<Registration>,
    },
    Readmit {
        link: LinkId,
        registration: Box<Registration>,
    },
    UpdateFramework {
        reply: ReplyId,
        framework_id: FrameworkId,
        update: Box<call::UpdateFramework>,
    },
    RemoveFramework {
        framework_id: FrameworkId,
        reply: Option<ReplyId>,
    },
    MarkUnreachable {
        agent_id: AgentId,
    },
    MarkGone {
        agent_id: AgentId,
        /// `None` if a drain has ended.
        reply: Option<ReplyId>,
    },
    Deactivation {
        agent_id: AgentId,
        change: DeactivationChange,
        reply: Option<ReplyId>,
    },
    RemoveAgent {
        agent_id: AgentId,
    },
    ForgetAgents {
        agent_ids: Vec<AgentId>,
    },
    Sharing {
        change: SharingChange,
        reply: ReplyId,
    },
    Maintenance {
        change: MaintenanceChange,
        reply: ReplyId,
    },
    /// The master does nothing more.
    Nothing,
}

/// The proposals that the registry has not committed yet, by their number.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    pending: BTreeMap<u64, Pending>,
    last: u64,
}

impl Proposals {
    /// The report of an agent whose return the registry has not committed yet.
    pub(super) fn returning_agent(&mut self, link: LinkId) -> Option<&mut Registration> {
        self.pending.values_mut().find_map(|pending| match pending {
            Pending::Readmit { link: own, registration } if *own == link => Some(&mut **registration),
            _ => None,
        })
    }
}

impl Master {
    pub(super) fn propose(&mut self, change: Change, pending: Pending, effects: &mut Vec<Effect>) {
        self.proposals.last += 1;
        let seq = self.proposals.last;
        self.proposals.pending.insert(seq, pending);
        effects.push(Effect::Propose { seq, change: Box::new(change) });
    }

    pub(super) fn committed(&mut self, seq: u64, reply: &Reply, now: Now, effects: &mut Vec<Effect>) {
        let refused = match reply {
            Reply::Refused(reason) => Some(reason.clone()),
            _ => None,
        };
        match self.proposals.pending.remove(&seq) {
            Some(Pending::Subscribe { conn, stream_id, subscribe, principal }) => {
                self.subscribed(conn, stream_id, *subscribe, principal, refused, now, effects);
            }
            Some(Pending::Admit { link, registration }) => {
                self.admitted(link, *registration, refused, now, effects)
            }
            Some(Pending::Readmit { link, registration }) => {
                self.readmitted(link, *registration, refused, now, effects)
            }
            Some(Pending::UpdateFramework { reply, framework_id, update }) => {
                self.framework_updated(reply, &framework_id, *update, refused, now, effects);
            }
            Some(Pending::RemoveFramework { framework_id, reply }) => {
                self.framework_removed(&framework_id, now, effects);
                effects.extend(reply.map(|reply| Effect::Reply { reply, result: Ok(()) }));
            }
            // The agent was marked gone or removed in the meantime, and that stays.
            Some(Pending::MarkUnreachable { .. }) if refused.is_some() => {}
            Some(Pending::MarkUnreachable { agent_id }) => self.marked_unreachable(&agent_id, now, effects),
            Some(Pending::MarkGone { agent_id, reply }) => {
                let result = match refused.filter(|_| !self.agents.gone().contains_key(&agent_id)) {
                    Some(problem) => Err(ApiError::NotFound(problem)),
                    None => {
                        self.marked_gone(&agent_id, now, effects);
                        Ok(())
                    }
                };
                effects.extend(reply.map(|reply| Effect::Reply { reply, result }));
            }
            Some(Pending::Deactivation { agent_id, change, reply }) => {
                let result = self.deactivation_changed(&agent_id, change, refused, now, effects);
                effects.extend(reply.map(|reply| Effect::Reply { reply, result }));
            }
            Some(Pending::RemoveAgent { agent_id }) => self.agent_removed(&agent_id, now, effects),
            Some(Pending::ForgetAgents { agent_ids }) => self.agents_forgotten(&agent_ids),
            Some(Pending::Sharing { reply, .. } | Pending::Maintenance { reply, .. })
                if refused.is_some() =>
            {
                effects.push(Effect::Reply {
                    reply,
                    result: Err(ApiError::Invalid(refused.unwrap_or_default())),
                });
            }
            Some(Pending::Sharing { change, reply }) => {
                let result = self.sharing_changed(&change, now, effects);
                effects.push(Effect::Reply { reply, result });
            }
            Some(Pending::Maintenance { change, reply }) => {
                let result = self.maintenance_changed(&change, now, effects);
                effects.push(Effect::Reply { reply, result });
            }
            Some(Pending::Nothing) | None => {}
        }
    }
}

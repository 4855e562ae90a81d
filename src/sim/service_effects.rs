//! Connects the service framework of a simulated leader with its master core, the registry and the nodes.

use std::collections::VecDeque;

use mesita_api::transfers::OperationRequest;
use mesita_api::v1::scheduler::call;
use mesita_api::volume_orders::OrderState;
use mesita_base::time::Now;
use mesita_marathon::core::{self as service, Effect};
use mesita_master::core::{self as master, ConnId, ReplyId};
use mesita_registry::core::Change;
use mesita_state::Command;

use super::master_output::Output;
use super::masters::{Origin, Process, Work};

/// The calls of the service framework. As in a node, each waits for the answer to the one before. Otherwise an
/// UPDATE_FRAMEWORK, the only one that waits for the registry, would undo a REVIVE that follows it.
#[derive(Default)]
pub(super) struct CallQueue {
    waiting: VecDeque<master::Input>,
    unanswered: Option<ReplyId>,
}

impl CallQueue {
    fn send(&mut self, work: &mut VecDeque<Work>) {
        while self.unanswered.is_none()
            && let Some(input) = self.waiting.pop_front()
        {
            if let master::Input::Call { reply, call, .. } = &input {
                self.unanswered = call.update_framework.is_some().then_some(*reply);
            }
            work.push_back(Work::Master(Box::new(input)));
        }
    }

    pub(super) fn on_answer(&mut self, reply: ReplyId, work: &mut VecDeque<Work>) {
        self.unanswered.take_if(|unanswered| *unanswered == reply);
        self.send(work);
    }
}

impl Process {
    /// A user's request about transfers, whose answer does not matter.
    pub(super) fn request_operation(&mut self, request: &OperationRequest, now: Now) {
        let answer = self.term.as_ref().map(|term| term.services.answer_operation(request, now));
        if let Some(Ok((_, Some(update)))) = answer {
            self.record(Change::Service(Command::Operations(Box::new(update))), now);
        }
    }

    /// Passes the answer of a node on, if the framework that gave the order still runs.
    pub(super) fn order_answered(&mut self, serial: u64, round: u64, state: OrderState) {
        if self.term.as_ref().is_some_and(|term| term.serial == serial) {
            self.work.push_back(Work::Services(Box::new(service::Input::OrderAnswered { round, state })));
        }
    }

    pub(super) fn perform_services(&mut self, effects: Vec<Effect>, now: Now, out: &mut Vec<Output>) {
        for effect in effects {
            let Some(term) = &mut self.term else { return };
            match effect {
                Effect::Subscribe(info) => {
                    self.next += 1;
                    // This number differs from those of external schedulers, which the simulator counts up from 1.
                    let (conn, stream_id) = (ConnId(u64::MAX - self.next), self.rng.uuid().to_string());
                    term.stream = Some((conn, stream_id.clone()));
                    let subscribe = Box::new(call::Subscribe { framework_info: *info, ..Default::default() });
                    let input = master::Input::Subscribe { conn, stream_id, subscribe, principal: None };
                    self.work.push_back(Work::Master(Box::new(input)));
                }
                Effect::Call(call) => {
                    self.next += 1;
                    let stream_id = term.stream.as_ref().map(|(_, stream_id)| stream_id.clone());
                    let reply = ReplyId(self.next);
                    term.calls.waiting.push_back(master::Input::Call {
                        reply,
                        call,
                        stream_id,
                        principal: None,
                    });
                    term.calls.send(&mut self.work);
                }
                Effect::Propose { seq, command } => {
                    self.propose(Origin::Services(seq), Change::Service(*command), now);
                }
                Effect::Probe { .. }
                | Effect::CheckReadiness { .. }
                | Effect::CheckRoute { .. }
                | Effect::Prune { .. }
                | Effect::CheckRollback(_)
                | Effect::LoadImages(_)
                | Effect::ListOtherTasks { .. }
                | Effect::PingAgent { .. } => {
                    self.work.push_back(Work::Services(Box::new(success_of(effect))));
                }
                Effect::DrainAgent { agent_id } => self.drain(agent_id),
                Effect::OrderVolumes { round, order } => {
                    out.push(Output::Order { serial: term.serial, round, order })
                }
                // The machines of the simulator have no host folders.
                Effect::InspectFolders { .. } => {}
                Effect::SetAvailability { .. } | Effect::CheckVotes { .. } | Effect::MeasureLoad { .. } => {
                    panic!("no client of the simulator asks for migrations or autoscaling")
                }
                // No client of the simulator reads events.
                Effect::Publish(_) | Effect::PublishDeployment { .. } | Effect::WarnOperator { .. } => {}
                // A node of the simulator refuses damaged data, so every definition that it has is valid.
                Effect::ReportDamage { app_id, problem } => {
                    panic!("the definition of {app_id} cannot be read: {problem}");
                }
            }
        }
    }
}

/// The result of a question to a task or an agent. In the simulator, these always succeed.
fn success_of(effect: Effect) -> service::Input {
    match effect {
        Effect::Probe { task_id, index, .. } => service::Input::Probed { task_id, index, result: Ok(()) },
        Effect::CheckReadiness { task_id, ready_status, .. } => {
            let response = Ok(service::HttpResponse::empty(ready_status));
            service::Input::ReadinessChecked { task_id, response }
        }
        Effect::CheckRoute { task_id, .. } => service::Input::RouteChecked { task_id, result: Ok(()) },
        // Simulated agents keep nothing of ended tasks.
        Effect::Prune { round, agent_id, .. } => {
            service::Input::Pruned { round, agent_id, result: Ok(Default::default()) }
        }
        Effect::CheckRollback(service::RollbackInputs { project, release, .. }) => {
            service::Input::RollbackChecked { project, release, verdict: service::InputsVerdict::Complete }
        }
        Effect::LoadImages(load) => {
            service::Input::ImagesLoaded { load, outcome: service::ImageLoadOutcome::Loaded }
        }
        Effect::PingAgent { app_id, agent_id } => {
            service::Input::AgentPinged { app_id, agent_id, has_answered: true }
        }
        // The room on a move's target is not modeled.
        Effect::ListOtherTasks { round } => {
            service::Input::OtherTasksListed { round, usage: Ok(Default::default()) }
        }
        other => panic!("{other:?} is no question"),
    }
}

//! An operator changes quota, weights and the maintenance schedule at random, and removes them when the faults end.

use mesita_api::quota::Quota;
use mesita_api::v1::master::{Call, call};
use mesita_api::v1::{self, maintenance};

use super::masters::Process;
use super::world::World;

/// The role of most tasks, and one without frameworks, whose guarantee only keeps resources free.
const ROLES: [&str; 2] = ["*", "idle"];

fn call_of(kind: call::Type) -> Call {
    Call { r#type: Some(kind.into()), ..Call::default() }
}

fn schedule(windows: Vec<maintenance::Window>) -> Call {
    let update = call::UpdateMaintenanceSchedule { schedule: maintenance::Schedule { windows } };
    Call { update_maintenance_schedule: Some(update), ..call_of(call::Type::UpdateMaintenanceSchedule) }
}

impl World {
    /// The operator makes one change at the leader.
    pub(super) fn change_sharing(&mut self, host: usize, draw: u64) {
        let Some(node) = self.leader() else { return };
        let [kind, role, guarantee, more, ..] = (draw >> 16).to_le_bytes();
        let role = ROLES[usize::from(role % 2)];
        let call = match kind % 4 {
            0 => {
                self.checker.offers.has_maintenance = true;
                let machine_ids =
                    vec![v1::MachineId { hostname: Some(self.agents[host].machine.hostname()), ip: None }];
                schedule(vec![maintenance::Window {
                    machine_ids,
                    unavailability: v1::Unavailability::default(),
                }])
            }
            1 => {
                let weight_infos =
                    vec![v1::WeightInfo { weight: f64::from(more) + 1.0, role: Some(role.to_owned()) }];
                Call {
                    update_weights: Some(call::UpdateWeights { weight_infos }),
                    ..call_of(call::Type::UpdateWeights)
                }
            }
            _ => {
                let cpus = |quarters: u8| [("cpus".to_owned(), i64::from(quarters) * 250)].into();
                let quota =
                    Quota { guarantees: cpus(guarantee % 24), limits: cpus(guarantee % 24 + more % 24) };
                let update =
                    call::UpdateQuota { force: Some(true), quota_configs: vec![quota.to_config(role)] };
                Call { update_quota: Some(update), ..call_of(call::Type::UpdateQuota) }
            }
        };
        self.with(node, |process, _| process.operator_says(call));
    }
}

impl Process {
    /// Removes all quota and the schedule, so that every service can reach its desired state.
    pub(super) fn end_sharing(&mut self) {
        for role in self.state.sharing().quotas.keys().map(ToString::to_string).collect::<Vec<_>>() {
            self.operator_says(Call {
                remove_quota: Some(call::RemoveQuota { role }),
                ..call_of(call::Type::RemoveQuota)
            });
        }
        if !self.state.maintenance().schedule().windows.is_empty() {
            self.operator_says(schedule(Vec::new()));
        }
    }
}

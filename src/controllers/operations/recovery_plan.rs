//! Plans the restores of all volumes that are lost, so that the operator sees each obstacle before the first one begins.

use mesita_api::cluster_backups::{PlannedRestore, RecoveryPlan};
use mesita_api::copies::CopyState;
use mesita_api::transfers::{Backup, Machine};

use super::machines::Loads;
use super::volume_groups::VolumeGroup;
use crate::{KnownAgent, View};

impl View {
    pub(super) fn recovery_plan(&self) -> RecoveryPlan {
        let mut plan = RecoveryPlan::default();
        plan.warnings.extend(self.records().unreadable().map(|(_, problem)| problem.to_owned()));
        let lost: Vec<&String> = self.records().volumes.keys().filter(|name| self.is_lost(name)).collect();
        if lost.is_empty() {
            return plan;
        }
        let (written_together, mut loads) = (self.volume_groups(false), self.loads());
        for group in &self.volume_groups(true) {
            if group.services.is_empty() {
                let saved =
                    lost.iter().filter(|name| has(group, name) && self.find_backup(name, None).is_ok());
                plan.warnings.extend(saved.map(|name| format!("{name} is left out, because no service has it; `mesita volume restore {name}` restores it")));
                continue;
            }
            let mut restores = Vec::new();
            for part in
                written_together.iter().filter(|part| part.volumes.iter().all(|one| has(group, &one.name)))
            {
                let names = lost.iter().copied().filter(|name| has(part, name));
                restores.extend(self.choose_backups(names.collect(), part.volumes.len(), &mut plan));
            }
            let Some(first) = restores.first().map(|(volumes, _)| volumes.join(", ")) else { continue };
            match self.recovery_target(group, &mut loads) {
                Ok(to) => {
                    plan.restores.extend(restores.into_iter().map(|(volumes, backup)| PlannedRestore {
                        volumes,
                        backup: backup.number,
                        time: backup.time,
                        node: to.name.clone(),
                        agent_id: to.agent_id.clone(),
                    }))
                }
                Err(problem) => plan.problems.push(format!("no node can take {first}: {problem}")),
            }
        }
        for app in self.apps().filter(|app| app.instances() > 0 && !app.is_global) {
            let refusals = self.nodes().active().map(|agent| self.placement_refusal(app, agent, &[]));
            let refusal = refusals.collect::<Option<Vec<String>>>().and_then(|mut all| all.pop());
            plan.warnings.extend(refusal.map(|refusal| format!("no node can run {}: {refusal}", app.id())));
        }
        plan
    }

    /// Whether no machine that answers is known to have the current copy of a volume, and no transfer brings one.
    pub(super) fn is_lost(&self, name: &str) -> bool {
        let Some(record) = self.records().volumes.get(name).filter(|_| self.enforces_copies()) else {
            return false;
        };
        let has_no_copy = match self.current_copy(name) {
            Some(current) => {
                current.state == CopyState::Missing
                    || !self.is_reachable(&self.keeper(&current.machine, record.role.as_ref()).agent_id)
                    || record.awaits(&current.machine)
            }
            None => !record.awaited.is_empty(),
        };
        has_no_copy && self.transfer_of(name).is_none_or(|open| !open.replaces_data())
    }

    /// Set if another replica has later data for a lost volume. With its own backup, this one could become the primary.
    pub(super) fn replica_advice(&self, name: &str) -> Option<String> {
        let all = self.replica_volumes(name);
        let rank = |volume: &str| {
            (
                self.state().volumes().contains_key(volume) && !self.is_lost(volume),
                self.find_backup(volume, None).ok().map(|backup| backup.number),
            )
        };
        let (own, _) = all.iter().find(|(_, volume)| *volume == name)?;
        let (_, best) =
            all.iter().max_by_key(|(_, volume)| rank(volume)).filter(|(_, best)| rank(best) > rank(name))?;
        Some(format!(
            "{name} is left out, because {best} has later data; `mesita volume replace {}` lets it copy that",
            own.id()
        ))
    }

    /// The backups for the lost ones among `count` volumes to which the same services write.
    fn choose_backups(
        &self,
        lost: Vec<&String>,
        count: usize,
        plan: &mut RecoveryPlan,
    ) -> Vec<(Vec<String>, &Backup)> {
        let mut chosen = Vec::new();
        for name in lost {
            if let Some(advice) = self.replica_advice(name) {
                plan.warnings.push(advice);
                continue;
            }
            let record = self.records().volume(name);
            let silent =
                record.awaited.iter().find(|one| self.is_reachable(&self.keeper(one, None).agent_id));
            plan.problems.extend(
                silent
                    .map(|one| format!("{} has not reported its copies of {name} yet; try again", one.name)),
            );
            if let Err(busy) = self.check_replaceable(name) {
                plan.problems.push(busy.to_string());
            }
            plan.problems.extend(record.has(CopyState::Competing).then(|| {
                format!("a node has a copy of {name} that may be newer than its backups; see `mesita volume copies {name}`")
            }));
            let is_usable = |one: &&Backup| {
                !one.is_of_old_copy
                    && !one.is_of_earlier_volume
                    && one.volumes.contains(name)
                    && self.usable_store(&one.file.store).is_ok()
            };
            match self.backups().into_iter().rfind(is_usable) {
                Some(backup) => chosen.push((vec![name.clone()], backup)),
                None => plan.warnings.push(format!(
                    "{name} has no backup that is current and within reach, so its services wait: {}",
                    self.loss_advice(name)
                )),
            }
            plan.warnings.extend(record.doubts(name));
        }
        match chosen.first() {
            Some(&(_, first))
                if chosen.iter().filter(|(_, one)| one.number == first.number).count() == count =>
            {
                vec![(chosen.into_iter().flat_map(|(names, _)| names).collect(), first)]
            }
            _ => chosen,
        }
    }

    /// A machine on which the services of a group can run. If they still have a volume somewhere, it is that one.
    fn recovery_target(&self, group: &VolumeGroup, loads: &mut Loads) -> Result<Machine, String> {
        let own =
            group.volumes.iter().filter_map(|volume| Some((volume.name.as_str(), group.machine.clone()?)));
        let mut all = own.chain(group.services.iter().flat_map(|id| self.other_volumes(id, &group.volumes)));
        let fixed = all.find(|(name, machine)| !self.is_lost(name) && self.is_reachable(&machine.agent_id));
        let may_take =
            |agent: &&KnownAgent| fixed.as_ref().is_none_or(|(_, machine)| machine.agent_id == agent.id());
        self.place_group_among(group, &self.nodes().active().filter(may_take).collect::<Vec<_>>(), loads)
    }
}

fn has(group: &VolumeGroup, name: &str) -> bool {
    group.volumes.iter().any(|volume| volume.name == name)
}

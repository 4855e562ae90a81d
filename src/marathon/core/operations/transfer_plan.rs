//! Checks the request for a transfer, and makes its record. Whatever can be known is refused here, before a service stops.

use mesita_api::jobs::Time;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{
    BackupFile, BackupStore, Hooks, MAX_BACKUPS, Machine, Phase, Purpose, Transfer, TransferRequest,
    is_file_name,
};
use mesita_base::time::Timestamp;

use super::records::RecordsDraft;
use super::volume_groups::VolumeGroup;
use crate::core::{AgentAvailability, KnownAgent, Services};

/// Most transfers at the same time. Each takes a thread and a connection on two nodes.
const MAX_OPEN_TRANSFERS: usize = 16;
/// Number of ended transfers whose records stay.
const MAX_ENDED_TRANSFERS: usize = 50;
/// Most characters of a volume's name in that of its backup.
const MAX_NAME_CHARACTERS: usize = 120;

fn refused<T>(problem: String) -> Result<T, MarathonError> {
    Err(MarathonError::BadRequest(problem))
}

impl Services {
    /// The record of the transfer that a client wants.
    pub(super) fn plan_transfer(
        &self,
        request: &TransferRequest,
        now: Timestamp,
    ) -> Result<Transfer, MarathonError> {
        match request {
            TransferRequest::Move { volume, to, leaves_host_paths } => {
                let group = self.free_group(volume)?;
                if let Some(problem) = self.host_path_problem(&group.services).filter(|_| !leaves_host_paths)
                {
                    return refused(problem);
                }
                if group.volumes.iter().any(|volume| self.is_outdated(volume)) {
                    return refused(format!(
                        "only an outdated copy of {volume} is left; to use it, make a backup of it and restore that"
                    ));
                }
                let (from, to) = (self.readable_machine(&group)?, self.agent_named(to)?);
                self.check_target(&group, to)?;
                Ok(self.new_transfer(Purpose::Move, group, from, to.machine(), now))
            }
            TransferRequest::Backup { volume, store, hooks } => {
                self.plan_backup(volume, store.as_ref(), hooks.as_ref(), false, now)
            }
            TransferRequest::Restore { volume, backup, file, to } => {
                let group = self.free_group(volume)?;
                let file = match file {
                    Some(file) if !is_file_name(&file.name) => {
                        return refused(format!("{:?} is not the name of a file", file.name));
                    }
                    Some(file) => file.clone(),
                    None => self.find_backup(volume, *backup)?.file.clone(),
                };
                let to = self.restore_target(&group, to.as_deref())?;
                let store = match file.store {
                    BackupStore::Node { node, directory, .. } if node.is_empty() => {
                        BackupStore::Node { node, agent_id: to.agent_id.clone(), directory }
                    }
                    store => store,
                };
                let file = BackupFile { store: self.usable_store(&store)?, name: file.name };
                let from = group.machine.clone().unwrap_or_else(|| to.clone());
                Ok(self.new_transfer(Purpose::Restore { file }, group, from, to, now))
            }
            TransferRequest::RemoveCopy { volume, node } => self.plan_removal(volume, node, now),
        }
    }

    pub(super) fn plan_backup(
        &self,
        volume: &str,
        store: Option<&BackupStore>,
        hooks: Option<&Hooks>,
        is_scheduled: bool,
        now: Timestamp,
    ) -> Result<Transfer, MarathonError> {
        let (group, record) = (self.free_group(volume)?, self.operations.records.volume(volume));
        let machine = self.readable_machine(&group)?;
        if record.backups.len() >= MAX_BACKUPS && !is_scheduled {
            return refused(format!(
                "{volume} has {MAX_BACKUPS} backups, which is the limit; remove some with `mesita volume backups --rm`"
            ));
        }
        let schedule = record.schedule.as_ref().filter(|_| store.is_none());
        let own = BackupStore::Node {
            node: machine.name.clone(),
            agent_id: machine.agent_id.clone(),
            directory: None,
        };
        let store =
            self.usable_store(store.or_else(|| schedule.map(|schedule| &schedule.store)).unwrap_or(&own))?;
        let hooks = hooks.or_else(|| schedule?.hooks.as_ref()).cloned();
        let plain = volume
            .chars()
            .take(MAX_NAME_CHARACTERS)
            .map(|letter| if letter.is_ascii_alphanumeric() || letter == '-' { letter } else { '_' });
        let time: String = now
            .rfc3339_millis()
            .chars()
            .take_while(|letter| *letter != '.')
            .filter(char::is_ascii_alphanumeric)
            .collect();
        let name = format!("{}-{time}Z-{}.tar", plain.collect::<String>(), self.next_transfer_number());
        let purpose = Purpose::Backup { file: BackupFile { store, name }, hooks, is_scheduled };
        Ok(self.new_transfer(purpose, group, machine.clone(), machine, now))
    }

    fn plan_removal(&self, volume: &str, node: &str, now: Timestamp) -> Result<Transfer, MarathonError> {
        self.check_free(volume)?;
        let copies = self.old_copies(volume);
        let is_named = |one: &&Machine| {
            one.name.eq_ignore_ascii_case(node)
                || [&one.agent_id, &one.host].into_iter().any(|text| text == node)
        };
        let Some(machine) = copies.iter().find(is_named) else {
            return Err(MarathonError::NotFound(format!(
                "the cluster knows no old copy of {volume} on {node}; `mesita volume ls` lists them"
            )));
        };
        let role = self.reservation_of(volume).map(|one| one.local_volumes.role.clone());
        let machine = self.machine_at(&machine.agent_id, &machine.host, role.is_none());
        let volumes =
            vec![mesita_api::transfers::Volume { name: volume.to_owned(), role, ..Default::default() }];
        let transfer = self.new_transfer(
            Purpose::RemoveCopy,
            VolumeGroup { volumes, ..Default::default() },
            machine.clone(),
            machine,
            now,
        );
        Ok(Transfer { phase: Phase::Finishing, ..transfer })
    }

    fn next_transfer_number(&self) -> u64 {
        self.operations.records.transfers.last_key_value().map_or(1, |(number, _)| number + 1)
    }

    fn new_transfer(
        &self,
        purpose: Purpose,
        group: VolumeGroup,
        from: Machine,
        to: Machine,
        now: Timestamp,
    ) -> Transfer {
        Transfer {
            number: self.next_transfer_number(),
            purpose,
            volumes: group.volumes,
            services: group.services,
            from,
            to,
            phase: Phase::Copying,
            epoch: self.operations.records.next_epoch(now),
            interruptions: 0,
            started: Time(now),
            stopped: None,
            released: None,
            ended: None,
            bytes: None,
            problem: None,
            progress: None,
        }
    }

    /// The update that begins a transfer, and forgets the oldest ones.
    pub(super) fn begin_transfer(&self, transfer: &Transfer) -> RecordsDraft {
        let (mut draft, records) = (RecordsDraft::new(&self.state), &self.operations.records);
        draft.put_transfer(transfer);
        let awaited = records.migration.as_ref().and_then(|migration| migration.transfer);
        let ended = records
            .transfers
            .values()
            .rev()
            .filter(|one| !one.phase.is_open() && Some(one.number) != awaited);
        ended.skip(MAX_ENDED_TRANSFERS).for_each(|one| draft.remove_transfer(one.number));
        draft
    }

    fn check_free(&self, volume: &str) -> Result<(), MarathonError> {
        if let Some(open) = self.transfer_of(volume) {
            let number = open.number;
            return Err(MarathonError::Exists(format!(
                "{open} goes on; wait for it, or end it with `mesita volume cancel {number}`"
            )));
        }
        if self.operations.records.open_transfers().count() >= MAX_OPEN_TRANSFERS {
            return Err(MarathonError::Exists(format!(
                "{MAX_OPEN_TRANSFERS} transfers go on, which is the limit; wait for one of them"
            )));
        }
        Ok(())
    }

    /// The group of a volume, if a transfer of it can begin.
    fn free_group(&self, volume: &str) -> Result<VolumeGroup, MarathonError> {
        let group = self.volume_group(volume)?;
        group.volumes.iter().try_for_each(|volume| self.check_free(&volume.name))?;
        self.group_problem(&group).map_or(Ok(group), refused)
    }

    /// The machine with the data of a group, if it answers.
    pub(super) fn readable_machine(&self, group: &VolumeGroup) -> Result<Machine, MarathonError> {
        let name = group.volumes.first().map_or("", |volume| &volume.name);
        match &group.machine {
            Some(machine) if self.is_reachable(&machine.agent_id) => Ok(machine.clone()),
            Some(machine) => refused(format!(
                "{name} is on {}, which is down; start it, or use a backup with `mesita volume restore {name}`",
                machine.name
            )),
            None => refused(format!("{name} has no data yet, because no instance has used it")),
        }
    }

    /// Checks that the services of a group could go on with their data on an agent.
    fn check_target(&self, group: &VolumeGroup, agent: &KnownAgent) -> Result<(), MarathonError> {
        let (name, to) = (group.volumes.first().map_or("", |volume| &volume.name), agent.machine());
        let has_engine_volume = group.volumes.iter().any(|volume| volume.role.is_none());
        if group
            .machine
            .as_ref()
            .is_some_and(|from| from.agent_id == to.agent_id || has_engine_volume && from.host == to.host)
        {
            return refused(format!("{name} is on {} already", to.name));
        }
        if !agent.is_reachable {
            return refused(format!("{} is down; start it, or choose another node", to.name));
        }
        if agent.availability != AgentAvailability::Active {
            return refused(format!(
                "{0} takes no tasks; `mesita cluster reactivate {0}` changes that",
                to.name
            ));
        }
        // The agent would remove the new data together with the old.
        let mut earlier = group.volumes.iter().flat_map(|volume| self.reservations_with(&volume.name));
        if earlier.any(|one| one.is_released && one.agent_id == to.agent_id) {
            return Err(MarathonError::Exists(format!(
                "{} still removes an old copy of {name}; try again in two minutes",
                to.name
            )));
        }
        self.place_group(group, agent, &mut self.loads())
            .or_else(|problem| refused(format!("{name} cannot go to {}, because {problem}", to.name)))
    }

    fn restore_target(&self, group: &VolumeGroup, typed: Option<&str>) -> Result<Machine, MarathonError> {
        let home = group.machine.as_ref().filter(|machine| self.is_reachable(&machine.agent_id));
        let agent = match (typed, home) {
            (None, Some(home)) => return Ok(home.clone()),
            (Some(typed), _) => self.agent_named(typed)?,
            (None, None) => {
                let placed = self.place_group_among(
                    group,
                    &self.nodes.active().collect::<Vec<_>>(),
                    &mut self.loads(),
                );
                self.agent_named(
                    &placed
                        .or_else(|problem| refused(format!("no node can take the data: {problem}")))?
                        .agent_id,
                )?
            }
        };
        if home.is_none_or(|home| home.agent_id != agent.id()) {
            self.check_target(group, agent)?;
        }
        Ok(agent.machine())
    }

    /// Checks a store, and fills in its agent.
    pub(super) fn checked_store(&self, store: &BackupStore) -> Result<BackupStore, MarathonError> {
        match store {
            BackupStore::Node { directory: Some(directory), .. } if !directory.starts_with('/') => {
                refused(format!("the directory {directory:?} of a node must be an absolute path"))
            }
            BackupStore::Node { node, agent_id, directory } => {
                let recorded = self.nodes.get(agent_id).filter(|agent| agent.is_reachable);
                let Machine { name, agent_id, .. } =
                    recorded.map_or_else(|| self.agent_named(node), Ok)?.machine();
                Ok(BackupStore::Node { node: name, agent_id, directory: directory.clone() })
            }
            BackupStore::S3(bucket)
                if !["http://", "https://"].iter().any(|scheme| bucket.endpoint.starts_with(scheme))
                    || bucket.endpoint.contains('@') =>
            {
                refused(
                    "the endpoint of a store must be a URL with http:// or https://, and without a password"
                        .to_owned(),
                )
            }
            BackupStore::S3(bucket) if self.state.secrets().get(&bucket.secret).is_none() => {
                refused(format!(
                    "there is no secret {0} for the store; give ACCESS_KEY:SECRET_KEY to `mesita secret set {0}`",
                    bucket.secret
                ))
            }
            BackupStore::S3(_) => Ok(store.clone()),
        }
    }

    fn usable_store(&self, store: &BackupStore) -> Result<BackupStore, MarathonError> {
        match self.checked_store(store)? {
            BackupStore::Node { node, agent_id, .. } if !self.is_reachable(&agent_id) => {
                refused(format!("{node}, which keeps the backups, is down; start it"))
            }
            store => Ok(store),
        }
    }
}

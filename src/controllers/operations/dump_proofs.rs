//! Records whether a declared dump has ever been loaded with the present commands and the present image.
//!
//! 1. `update_dump_proofs` gives each declared pair of commands a record, and resets it when they or the image change.
//! 2. While `awaits_proof` holds for the last backup, `verification` tries that. So it goes on until one succeeds.
//! 3. `note_loaded_dump` records the success. Until then, `Records::unloaded_dumps` is a warning.

use std::collections::BTreeSet;
use std::sync::Arc;

use mesita_api::backup_policy::BackupPolicy;
use mesita_api::dumps::DeclaredBackup;
use mesita_api::marathon::MarathonError;
use mesita_api::transfers::{Backup, DumpCommands, Phase, Purpose, Transfer};
use mesita_api::volume_record::Declaration;
use mesita_definitions::AppSpec;
use serde::{Deserialize, Serialize};

use super::backups::owner;
use super::dumps::{check_loadable, dump_services};
use super::records::{Records, RecordsDraft};
use crate::View;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DumpProof {
    commands: DumpCommands,
    images: BTreeSet<String>,
    /// The backups from this number on were made with this `dump` and these images.
    first_backup: u64,
    /// The restores and verifications from this number on use this `load`.
    first_transfer: u64,
    is_loaded: bool,
}

fn images_of(services: &[&AppSpec]) -> BTreeSet<String> {
    services.iter().flat_map(|app| app.images()).map(str::to_owned).collect()
}

fn never_loaded(volume: &str) -> String {
    format!(
        "the dump of {volume} has never been loaded with its present commands and image; \
         `mesita volume backup {volume}` makes one and tries it (with `verify: false`, run `mesita volume verify {volume}` afterwards)"
    )
}

impl Records {
    /// The volumes with a dump that has never been loaded, each with a sentence for the operator.
    pub fn unloaded_dumps(&self) -> impl Iterator<Item = (&str, String)> {
        let unloaded =
            self.dump_proofs.iter().filter(|(_, proofs)| proofs.iter().any(|proof| !proof.is_loaded));
        unloaded.map(|(volume, _)| (volume.as_str(), never_loaded(volume)))
    }

    fn proofs_of(&self, volume: &str) -> &[DumpProof] {
        self.dump_proofs.get(volume).map_or(&[], Vec::as_slice)
    }
}

impl View {
    /// Brings the records in line with the declarations.
    pub(super) fn update_dump_proofs(&self) -> Option<RecordsDraft> {
        let records = self.records();
        let scheduled = self.schedules().map(|(name, ..)| name);
        let volumes: BTreeSet<&String> = scheduled.chain(records.dump_proofs.keys()).collect();
        let mut draft = RecordsDraft::new(self.state());
        for volume in volumes {
            let declared = self.declared_dumps(volume).into_iter();
            let wanted: Vec<DumpProof> =
                declared.map(|commands| self.present_proof(volume, commands)).collect();
            if wanted != records.proofs_of(volume) {
                draft.put_dump_proofs(volume, &wanted);
            }
        }
        if draft.has_changes() { Some(draft) } else { None }
    }

    fn present_proof(&self, volume: &str, commands: DumpCommands) -> DumpProof {
        let images = images_of(&self.dump_services(volume));
        let recorded = self.records().proofs_of(volume).iter();
        let mut of_same_dump =
            recorded.filter(|one| one.commands.dump == commands.dump && one.images == images);
        if let Some(unchanged) = of_same_dump.clone().find(|one| one.commands == commands) {
            return unchanged.clone();
        }
        let first_transfer = self.records().next_transfer_number();
        let first_backup = of_same_dump.next().map_or(first_transfer, |one| one.first_backup);
        DumpProof { commands, images, first_backup, first_transfer, is_loaded: false }
    }

    /// The record that a successful load of this backup would complete. A backup by hand has the commands of the first schedule.
    fn open_proof(&self, backup: &Backup) -> Option<&DumpProof> {
        let mut schedules = self.records().volumes.get(owner(backup))?.schedules.iter();
        let schedule = schedules.find(|schedule| !backup.is_scheduled || schedule.has_made(backup))?;
        let commands = schedule.policy()?.dump_commands()?;
        self.records().proofs_of(owner(backup)).iter().find(|proof| {
            backup.file.is_dump()
                && !proof.is_loaded
                && proof.commands == commands
                && proof.first_backup <= backup.number
        })
    }

    /// Whether a backup is verified although its declaration does not ask for that.
    pub(super) fn awaits_proof(&self, backup: &Backup, declaration: &Declaration) -> bool {
        if self.open_proof(backup).is_none() {
            return false;
        }
        // The label was checked when the app was stored.
        let written =
            self.app(&declaration.app).and_then(|app| DeclaredBackup::of(&app.definition.labels).ok());
        written.iter().flatten().any(|one| one.policy == declaration.policy && !one.skips_first_verification)
    }

    /// Records the proof that an ended transfer gives. It counts for all replicas, because they share one backup.
    pub(super) fn note_loaded_dump(&self, transfer: &Transfer, draft: &mut RecordsDraft) {
        let (Purpose::Restore { file, .. } | Purpose::Verify { file, .. }) = &transfer.purpose else {
            return;
        };
        if transfer.phase != Phase::Done || self.records().loads.contains_key(&transfer.number) {
            return;
        }
        let Some(backup) = self.known_backup(file).filter(|one| transfer.has_volume(owner(one))) else {
            return;
        };
        let Some(proved) = self.open_proof(backup).filter(|one| one.first_transfer <= transfer.number) else {
            return;
        };
        let of_replicas = self.replica_volumes(owner(backup)).into_iter().map(|(_, volume)| volume);
        for volume in BTreeSet::from_iter(of_replicas.chain([owner(backup)])) {
            let mut proofs = self.records().proofs_of(volume).to_vec();
            for proof in &mut proofs {
                proof.is_loaded |= proof.commands == proved.commands && proof.images == proved.images;
            }
            draft.put_dump_proofs(volume, &proofs);
        }
    }

    /// Checks the dumps that the services of a release declare. Returns a warning for each that has never been loaded.
    pub(crate) fn check_declared_dumps(
        &self,
        apps: &[Arc<AppSpec>],
    ) -> Result<BTreeSet<String>, MarathonError> {
        let mut warnings = BTreeSet::new();
        if !self.enforces_copies() {
            return Ok(warnings);
        }
        // The release has checked these labels.
        for policy in apps.iter().flat_map(|app| BackupPolicy::of(&app.definition.labels)).flatten() {
            let Some(commands) = policy.dump_commands() else { continue };
            let services = dump_services(apps.iter().map(Arc::as_ref), &policy.volume);
            services.iter().try_for_each(|app| check_loadable(app, &policy))?;
            let images = images_of(&services);
            let mut proofs = self.records().proofs_of(&policy.volume).iter();
            if !proofs.any(|proof| proof.is_loaded && proof.commands == commands && proof.images == images) {
                warnings.insert(never_loaded(&policy.volume));
            }
        }
        Ok(warnings)
    }
}

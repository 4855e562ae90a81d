//! Restarts the last working version of a Compose service while later releases are waiting or failing.
//!
//! The *served version* is the newest version that has had a healthy instance. If it is not the current version, its
//! instances keep their places until the update stops them ([`Services::note_replaced`]). After a crash, a reboot or
//! the loss of a node, [`Services::served_target`] makes it the app's target until those places are filled. The update
//! then continues, and treats the relaunched instances like any other old instances.
//!
//! A replica that was healthy after the release arrived keeps that version while an updated replica is down, even if it
//! crashes or loses its quorum: the release would not fix it, and may be the cause.
//!
//! The served version is never restarted on data for which a later version has been launched. `/v2` apps have no served
//! version: Marathon replaces each terminated instance with one of the current version.
//!
//! The registry does not record health, so a new leader assumes that the oldest recorded instance has served.

use std::sync::Arc;
use std::time::Duration;

use mesita_base::backoff::Backoff;
use mesita_base::time::Mono;
use mesita_definitions::{AppSpec, Behavior, shared_data};
use mesita_state::Instance;

use super::definitions::Version;
use super::in_place::ROOM_SEARCH_TIMEOUT;
use super::instance_status::InstanceStatus;
use super::state::Services;

/// How long the served version waits for a place before the current one may launch. This exceeds the head start of a
/// dependency. Without a limit, a served version that no agent can run would block the release that corrects this.
const SERVED_TURN: Duration = Duration::from_secs(20);
/// How long the current version may then launch before the served one tries again. On a full cluster, it must have time
/// to search for room and to stop an old instance.
const CURRENT_TURN: Duration = ROOM_SEARCH_TIMEOUT.saturating_add(Duration::from_secs(5));
/// Delay of a launch after the second failure in a row. The first failure delays nothing.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// Longest delay of a launch. The delays begin anew after a task has lasted for so long.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Which version may launch while instances of the served one are missing.
#[derive(Clone, Copy, Debug, Default)]
enum Turn {
    /// No instance is missing.
    #[default]
    Idle,
    /// The launches of the served version are delayed until this time.
    Delayed(Mono),
    /// The served version, until this time.
    Served(Mono),
    /// The current version, until this time.
    Current(Mono),
}

/// The places and the launches of an app's served version.
#[derive(Debug, Default)]
pub(super) struct ServedState {
    /// Number of places that the update has left to it. `None` if the update has taken none.
    places: Option<usize>,
    /// One of its instances was still there when a later release had come.
    has_met_release: bool,
    /// The latest configuration during which one of its instances was healthy.
    healthy_during_ns: Option<i64>,
    /// The earliest time of the next launch after a failure, and the further delays. Those of the current version do not apply.
    delay: Option<(Mono, Backoff)>,
    turn: Turn,
}

impl ServedState {
    /// Delays the next launch after a task failed, longer each time unless `fixed` says how long.
    pub(super) fn note_failure(&mut self, fixed: Option<Duration>, now: Mono) {
        let recent = self.delay.take().filter(|(until, _)| now.since(*until) < MAX_DELAY);
        let (delay, backoff) = match recent {
            Some((_, mut backoff)) => (backoff.next_delay(), backoff),
            None => (Duration::ZERO, Backoff::new(FIRST_DELAY, 2.0, MAX_DELAY)),
        };
        self.delay = Some((now.after(fixed.unwrap_or(delay)), backoff));
    }

    /// The end of the launch delay, if it is in the future.
    pub(super) fn delayed_until(&self, now: Mono) -> Option<Mono> {
        self.delay.as_ref().map(|(until, _)| *until).filter(|until| *until > now)
    }

    /// Passes the turn on if its time is over. Returns when the turn ends.
    fn advance_turn(&mut self, is_missing: bool, now: Mono) -> Option<Mono> {
        self.turn = match (self.delayed_until(now), self.turn) {
            _ if !is_missing => Turn::Idle,
            (Some(until), _) => Turn::Delayed(until),
            (None, Turn::Served(end) | Turn::Current(end)) if end > now => self.turn,
            (None, Turn::Served(_)) => Turn::Current(now.after(CURRENT_TURN)),
            (None, Turn::Idle | Turn::Delayed(_) | Turn::Current(_)) => Turn::Served(now.after(SERVED_TURN)),
        };
        match self.turn {
            Turn::Idle => None,
            Turn::Delayed(end) | Turn::Served(end) | Turn::Current(end) => Some(end),
        }
    }
}

impl Services {
    /// The served version of an app, if it is an earlier one and may start again.
    pub(super) fn served_version(&self, id: &str) -> Option<&Version> {
        let app = self.apps.get(id)?;
        let definitions = app.definitions()?;
        let served = definitions.served.as_ref()?;
        if served.config_ns >= definitions.config_ns || app.served.places == Some(0) {
            return None;
        }
        let has_data = served.app.has_persistent_volumes()
            || served.app.replica.is_some()
            || shared_data(&served.app, &served.app).is_some()
            || shared_data(&served.app, &definitions.current.app).is_some();
        // A task may have changed the data even if no agent has reported its start.
        let has_later_launch = app.has_launched(served.version_ns.saturating_add(1))
            || self.unrecorded(id).any(|instance| instance.version_ns > served.version_ns);
        if has_data && has_later_launch { None } else { Some(served) }
    }

    /// The served version, if new instances must get it now. `waits` says that the current version may not start yet.
    pub(super) fn served_target(&self, id: &str, waits: bool) -> Option<&Version> {
        let served = self.served_version(id)?;
        let state = &self.apps.get(id)?.served;
        let was_healthy = state.healthy_during_ns == Some(self.definitions(id)?.config_ns);
        if waits || (was_healthy && self.has_updated_peer_down(id)) {
            return Some(served);
        }
        let current = self.app(id)?;
        // The update would end such an instance at once, or start the same container.
        let is_needless = current.behavior() != Some(Behavior::Deploy)
            || current.kept.as_ref().is_some_and(|kept| kept.is_create_only)
            || has_same_hash(&served.app, current);
        let is_due = state.has_met_release
            && matches!(state.turn, Turn::Served(_))
            && !is_needless
            && self.missing_served(id) > 0
            // An earlier migration must not start beside its successor.
            && self.awaits_completion_of(id).is_none();
        is_due.then_some(served)
    }

    /// Number of places of the served version without an instance. An instance keeps its place until its record is gone.
    pub(super) fn missing_served(&self, id: &str) -> usize {
        let Some(served) = self.served_version(id) else { return 0 };
        let recorded = self.instances_of(id).filter(|(_, status)| holds_place(status, served)).count();
        let launching = self.unrecorded(id).filter(|one| one.version_ns <= served.version_ns).count();
        self.served_places(id, served).saturating_sub(recorded + launching)
    }

    fn served_places(&self, id: &str, served: &Version) -> usize {
        let places = self.apps.get(id).and_then(|app| app.served.places);
        places.unwrap_or(usize::MAX).min(served.app.instances())
    }

    /// The status of an instance, if that has a place of the served version.
    pub(super) fn served_status(&self, instance: &Instance) -> Option<&InstanceStatus> {
        let served = self.served_version(&instance.app_id)?;
        self.status_of(instance).filter(|status| holds_place(status, served))
    }

    /// Notes that the update is about to end these instances, so that they do not come back.
    pub(super) fn note_replaced(&mut self, id: &str, replaced: &[Arc<Instance>]) {
        let Some(served) = self.served_version(id) else { return };
        let mut ending = 0_usize;
        let mut staying = 0_usize;
        for (instance, status) in self.instances_of(id) {
            if status.killing || status.removal_proposed || !holds_place(status, served) {
                continue;
            }
            if replaced.iter().any(|one| one.instance_id == instance.instance_id) {
                ending += 1;
            } else {
                staying += 1;
            }
        }
        // An instance that has returned with its agent was one too many, and frees no place.
        let places = self.served_places(id, served).saturating_sub(ending).max(staying);
        if ending > 0
            && let Some(app) = self.apps.get_mut(id)
        {
            app.served.places = Some(places);
        }
    }

    /// Follows which version of an app serves, and whose turn it is to launch. Returns when to do so again.
    pub(super) fn advance_served(&mut self, id: &str, now: Mono) -> Option<Mono> {
        self.note_healthy_version(id);
        let served = self.served_version(id)?;
        let is_there =
            self.instances_of(id).any(|(_, status)| !status.is_over() && holds_place(status, served));
        let is_healthy =
            self.instances_of(id).any(|(_, status)| status.is_ready() && holds_place(status, served));
        let is_missing = self.missing_served(id) > 0;
        let config_ns = self.definitions(id)?.config_ns;
        let state = &mut self.apps.get_mut(id)?.served;
        state.has_met_release |= is_there;
        if is_healthy {
            state.healthy_during_ns = Some(config_ns);
        }
        state.advance_turn(is_missing, now)
    }

    fn note_healthy_version(&mut self, id: &str) {
        let Some(definitions) = self.definitions(id) else { return };
        if definitions.current.stored.definition.instances == 0 {
            // A stopped service serves nothing.
            return self.set_served(id, None);
        }
        let known_ns = definitions.served.as_ref().map_or(i64::MIN, |served| served.version_ns);
        if definitions.current.app.kept.is_none() || known_ns >= definitions.config_ns {
            return;
        }
        let healthy = self
            .instances_of(id)
            .filter(|(_, status)| status.is_healthy_or_completed() && status.has_passed_readiness());
        let newest_ns = healthy.map(|(instance, _)| instance.version_ns).max();
        if let Some(version_ns) = newest_ns.filter(|version_ns| *version_ns > known_ns) {
            self.set_served(id, self.servable_version(id, version_ns));
        }
    }

    /// Takes the oldest instance that an earlier leader has launched for one that has served, if a release has not replaced it.
    pub(super) fn presume_served(&mut self, id: &str) {
        let Some(definitions) = self.definitions(id).filter(|all| all.served.is_none()) else { return };
        let old = self.old_instances(id, definitions.config_ns);
        let Some(version_ns) = old.map(|(instance, _)| instance.version_ns).min() else { return };
        let Some(served) = self.servable_version(id, version_ns) else { return };
        // The update may have taken the other places.
        let places = self.instances_of(id).filter(|(_, status)| holds_place(status, &served)).count();
        let is_whole = places >= served.app.instances();
        self.set_served(id, Some(served));
        if let Some(app) = self.apps.get_mut(id) {
            app.served.places = if is_whole { None } else { Some(places) };
            app.served.has_met_release = true;
        }
    }

    /// The newest version with the configuration of this one, if it is that of a compose service that runs.
    fn servable_version(&self, id: &str, version_ns: i64) -> Option<Version> {
        let entry = self.state.apps().get(id)?;
        let stored = entry.versions().find(|stored| stored.version_ns == version_ns)?;
        let version = self.newest_of_config(entry, stored.last_config_change_ns)?;
        let kept = version.app.kept.as_ref()?;
        if kept.is_create_only || kept.one_off.is_some() { None } else { Some(version) }
    }

    fn set_served(&mut self, id: &str, version: Option<Version>) {
        if let Some(version) = &version {
            self.references.add(&version.app);
        }
        let Some(app) = self.apps.get_mut(id) else { return };
        app.served = ServedState::default();
        if let Some(definitions) = app.definitions_mut() {
            definitions.served = version;
        }
    }
}

/// Whether an instance has a place of the served version: it is no later, or has the same container.
fn holds_place(status: &InstanceStatus, served: &Version) -> bool {
    let is_served = status.instance.version_ns <= served.version_ns
        || status.app.as_ref().is_some_and(|app| has_same_hash(app, &served.app));
    is_served && !status.is_leaving() && (status.removal_proposed || !status.is_inactive())
}

fn has_same_hash(one: &AppSpec, other: &AppSpec) -> bool {
    one.kept.as_ref().zip(other.kept.as_ref()).is_some_and(|(one, other)| one.hash == other.hash)
}

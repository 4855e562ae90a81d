//! The replicated table of owners.

use mesita_api::docker::{MountSource, Parameter};
use mesita_api::ingress::labels;
use mesita_api::project_scope::{ProjectScope, networks_of};
use mesita_api::resources::roles;
use mesita_api::service::Ownership;
use mesita_api::task_labels::PROJECT;
use mesita_base::shared_map::SharedMap;
use mesita_definitions::{AppSpec, ids, needed_secrets};

use crate::State;

/// The owner of what belongs to no project.
pub(super) const ADMINS: &str = "";

/// Number of instances of an app whose own volumes get records. Those of the others follow the first one's.
const MAX_RECORDED_INSTANCES: u32 = 100;

/// What can have an owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A top-level group, with the releases of its project.
    Group,
    /// The logs and past versions of a removed app, if they do not belong to the owner of its group.
    RemovedApp,
    Secret,
    /// A secret with which backups log in to a store. It never passes to a project.
    Login,
    Volume,
    Network,
    Host,
}

impl Kind {
    /// The key of a record, which also names the thing in messages.
    pub(super) fn key(self, name: &str) -> String {
        let kind = match self {
            Self::Group => "group",
            Self::RemovedApp => "app",
            Self::Secret => "secret",
            Self::Login => "login",
            Self::Volume => "volume",
            Self::Network => "network",
            Self::Host => "host",
        };
        format!("{kind} {name}")
    }

    /// Whether a project gives such names to its own secrets, volumes or networks.
    pub(super) fn is_named_after(self, name: &str, project: &str) -> bool {
        match self {
            Self::Secret => ProjectScope(project).may_name_secret(name),
            Self::Volume | Self::Network => ProjectScope(project).may_name_resource(name),
            Self::Group | Self::RemovedApp | Self::Login | Self::Host => false,
        }
    }
}

/// The owners by [`Kind::key`]. Empty until the first change that a client asks for.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Owners(pub(super) SharedMap<String, String>);

impl Owners {
    pub(crate) fn with(mut self, records: Vec<Ownership>) -> Self {
        for Ownership { key, project } in records {
            self.0.insert(key, project);
        }
        self
    }

    /// The records that differ from those in `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Vec<Ownership> {
        let changes = earlier.0.changes(&self.0).into_iter();
        changes
            .filter_map(|(key, _, new)| Some(Ownership { key: key.clone(), project: new?.clone() }))
            .collect()
    }

    pub(crate) fn has_group(&self, group: &str) -> bool {
        self.get(Kind::Group, group).is_some()
    }

    /// Frees all names of a project that has left nothing behind.
    pub(crate) fn forget(&mut self, project: &str) {
        let owned = self.0.iter().filter(|(_, owner)| *owner == project);
        for key in owned.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.0.remove(&key);
        }
    }

    pub(super) fn set(&mut self, kind: Kind, name: &str, owner: &str) {
        self.0.insert(kind.key(name), owner.to_owned());
    }

    /// Records an owner, unless there is one.
    pub(super) fn assign(&mut self, kind: Kind, name: &str, owner: &str) {
        if !self.0.contains_key(&kind.key(name)) {
            self.set(kind, name, owner);
        }
    }

    /// The owner of a thing, or else that of what includes it.
    pub(super) fn get(&self, kind: Kind, name: &str) -> Option<&str> {
        let recorded = |kind: Kind, name: &str| self.0.get(&kind.key(name)).map(String::as_str);
        let own = recorded(kind, name);
        match kind {
            Kind::Secret => recorded(Kind::Login, name).or(own),
            Kind::RemovedApp => own.or_else(|| recorded(Kind::Group, top_group(name)?)),
            Kind::Host => own.or_else(|| recorded(kind, &format!("*.{}", name.split_once('.')?.1))),
            Kind::Volume => own.or_else(|| {
                recorded(kind, name.rsplit_once('_').filter(|(_, number)| number.parse::<u32>().is_ok())?.0)
            }),
            Kind::Group | Kind::Login | Kind::Network => own,
        }
    }
}

pub(super) fn top_group(id: &str) -> Option<&str> {
    ids::groups_above(id).find(|group| ids::parent(group) == Some("/"))
}

/// The project that an app names in its label, or else as its role. The app must be in the group of that project.
pub(super) fn owner_of(app: &AppSpec) -> &str {
    let label = app.definition.labels.get(PROJECT);
    let project = label.map_or_else(|| roles::top_level(&app.definition.role), String::as_str);
    if ProjectScope(project).may_name_app(app.id()) { project } else { ADMINS }
}

/// The current definition of an app. `None` if it is missing or damaged.
pub(super) fn stored(state: &State, id: &str) -> Option<AppSpec> {
    AppSpec::of_version(&state.apps().get(id)?.current).ok()
}

/// The hosts and paths for which an app gets requests.
pub(super) fn routes_of(app: &AppSpec) -> Vec<(String, String)> {
    let backends = labels::read(app.definition.labels.iter().map(|(key, value)| (&**key, &**value)));
    let routes = backends.iter().flatten().flat_map(labels::Backend::routes);
    routes.map(|(host, path)| (host.to_owned(), path.to_owned())).collect()
}

/// What an app uses.
pub(super) fn used_by(app: &AppSpec) -> Vec<(Kind, String)> {
    let group = top_group(app.id()).filter(|_| owner_of(app) != ADMINS);
    let mut used = Vec::from_iter(group.map(|group| (Kind::Group, group.to_owned())));
    used.extend(needed_secrets(&app.definition).map(|name| (Kind::Secret, name.to_owned())));
    used.extend(routes_of(app).into_iter().map(|(host, _)| (Kind::Host, host)));
    used.extend(networks_of(&app.definition).into_iter().map(|name| (Kind::Network, name)));
    used.extend(app.volumes().map(|name| (Kind::Volume, name.to_owned())));
    for number in 2..=app.definition.instances.min(MAX_RECORDED_INSTANCES) {
        used.extend(app.own_volumes_of_instance(number).map(|name| (Kind::Volume, name)));
    }
    used.extend(app.parameters().filter_map(|parameter| match parameter {
        Parameter::Network(endpoint) => Some((Kind::Network, endpoint.name.clone())),
        Parameter::Mount(mount) => match &mount.source {
            MountSource::Volume { name, .. } => Some((Kind::Volume, name.clone()?)),
            _ => None,
        },
        _ => None,
    }));
    used.retain(|(kind, name)| *kind != Kind::Network || !["bridge", "host", "none"].contains(&&**name));
    used
}

//! Keeps the services of a project on one definition of each network.
//!
//! A node replaces a network when a task with other settings starts. The containers that keep running are moved to the
//! new network, possibly to another subnet, but other nodes still know them by their old addresses.

use std::collections::BTreeSet;

use mesita_api::marathon::MarathonError;

use super::containers::name_of;
use super::planning::ReleaseDraft;

impl ReleaseDraft<'_> {
    /// Rejects a change to a network that leaves out running members, and warns about networks that end at their node.
    pub(super) fn check_networks(&mut self) -> Result<(), MarathonError> {
        if self.view.has_one_node() {
            return Ok(());
        }
        let mut others = self.services();
        others.retain(|app| {
            !self.order.started.contains(app.id()) && self.view.live_instances(app.id()).next().is_some()
        });
        let others = Vec::from_iter(others.iter().map(|app| (name_of(app), app.own_networks())));
        let mut without_ipv4 = BTreeSet::new();
        for app in self.order.started.iter().filter_map(|id| self.apps.get(id)) {
            for (network, settings) in app.own_networks() {
                let differing =
                    others.iter().filter(|(_, own)| own.get(&network).is_some_and(|own| *own != settings));
                let left_out = Vec::from_iter(differing.map(|(name, _)| *name));
                if !left_out.is_empty() {
                    return Err(MarathonError::BadRequest(format!(
                        "nothing was changed: the settings of network {network} have changed, and services that \
                         keep the old ones would lose their connections to other nodes; deploy {} too, or stop them",
                        left_out.join(", ")
                    )));
                }
                if settings.disable_ipv4 {
                    without_ipv4.insert(network);
                }
            }
        }
        self.warnings.extend(without_ipv4.into_iter().map(|network| {
            format!(
                "network {network} has `enable_ipv4: false`, so its service names work only within one node"
            )
        }));
        Ok(())
    }
}

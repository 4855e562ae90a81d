//! Which connections the proxy of a node forwards although the engine could deliver them itself.
//!
//! Two instances of a service can stand in for each other only behind the proxy: clients keep the address of a container, and
//! only one container can bind a port. The service framework decides what is forwarded, and tells the agent with each task.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::task_labels::value;
use crate::v1;

/// Label of a task: its [`Forwarding`] as JSON. The service framework sets it at the launch.
pub const FORWARDING: &str = "mesita/forwarding";

/// Attribute of an agent whose node has less than [`ProxyAbility::Full`].
const PROXY_ATTRIBUTE: &str = "node.proxy";

/// What the proxy forwards for one task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Forwarding {
    /// The names of the task's service lead to the proxy.
    pub own_names: bool,
    /// The proxy, and not the engine, listens on the task's published ports.
    pub published_ports: bool,
    /// The other services of the project whose names lead to the proxy.
    pub other_services: BTreeSet<String>,
}

/// What the proxy of a node can do for the containers of its engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProxyAbility {
    /// It does not reach the engine's networks, as with Podman or a rootless engine.
    Nothing,
    /// It listens on published ports. Without root, it has no addresses in the engine's networks.
    Ports,
    /// It also gives services addresses.
    Full,
}

impl Forwarding {
    /// Reads the label of a task. Without the label, nothing is forwarded.
    ///
    /// # Errors
    /// The label is malformed.
    pub fn of(task: &v1::TaskInfo) -> Result<Self, serde_json::Error> {
        match task.labels.as_ref().and_then(|labels| value(labels, FORWARDING)) {
            Some(text) => serde_json::from_str(text),
            None => Ok(Self::default()),
        }
    }
}

impl ProxyAbility {
    /// What the node of an agent with these attributes can do.
    #[must_use]
    pub fn of(attributes: &[v1::Attribute]) -> Self {
        let Some(attribute) = attributes.iter().find(|attribute| attribute.name == PROXY_ATTRIBUTE) else {
            return Self::Full;
        };
        match attribute.text.as_ref().map(|text| text.value.as_str()) {
            Some("ports") => Self::Ports,
            _ => Self::Nothing,
        }
    }

    /// The attribute that tells the service framework of a limit. `None` if there is no limit.
    #[must_use]
    pub fn attribute(self) -> Option<v1::Attribute> {
        let value = match self {
            Self::Nothing => "nothing",
            Self::Ports => "ports",
            Self::Full => return None,
        };
        Some(v1::Attribute {
            name: PROXY_ATTRIBUTE.to_owned(),
            r#type: v1::value::Type::Text.into(),
            text: Some(v1::value::Text { value: value.to_owned() }),
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ability_survives_its_way_through_the_attributes() {
        for ability in [ProxyAbility::Nothing, ProxyAbility::Ports, ProxyAbility::Full] {
            assert_eq!(ProxyAbility::of(&Vec::from_iter(ability.attribute())), ability);
        }
        let unknown = v1::Attribute { name: PROXY_ATTRIBUTE.to_owned(), ..Default::default() };
        assert_eq!(ProxyAbility::of(&[unknown]), ProxyAbility::Nothing);
    }
}

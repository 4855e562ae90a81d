//! What the web page asks a master for. The answers are short even in a large cluster.

use serde::Serialize;

/// Maximum number of agents in one answer. The page asks for those that a person looks at.
const MAX_AGENTS: usize = 200;

/// A document that only the web page reads.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PageDocument {
    /// The frameworks, and how much of the cluster is used, offered and free.
    Overview,
    /// Some agents, by host name.
    Agents(AgentSelection),
    /// One task with its states and the path of its sandbox.
    Task {
        /// The id of the task. If several frameworks have such a task, the document shows the one that runs.
        task_id: String,
    },
}

/// The agents that the page shows.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AgentSelection {
    /// Only agents whose name or id contains this text.
    pub search: String,
    /// Skips this many agents.
    pub offset: usize,
    /// At most this many agents.
    pub limit: usize,
}

impl AgentSelection {
    /// Reads the query of a request. Values that are not valid count as absent.
    #[must_use]
    pub fn of_query(query: &str) -> Self {
        let mut selection = Self { limit: MAX_AGENTS, ..Self::default() };
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match &*name {
                "search" => selection.search = value.to_lowercase(),
                "offset" => selection.offset = value.parse().unwrap_or(0),
                "limit" => selection.limit = value.parse().unwrap_or(MAX_AGENTS).min(MAX_AGENTS),
                _ => {}
            }
        }
        selection
    }
}

/// Why a framework gets no offers from some agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OfferRefusal {
    /// The role of the framework.
    pub role: String,
    /// The reason, as text for users.
    pub reason: String,
    /// Number of agents with this reason.
    pub agents: usize,
    /// The names of the first of them.
    pub names: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selections_are_bounded() {
        let read = AgentSelection::of_query("search=Node-1%20x&offset=400&limit=50&other=1");
        assert_eq!(read, AgentSelection { search: "node-1 x".to_owned(), offset: 400, limit: 50 });
        for query in ["", "limit=-1&offset=x", "limit=100000"] {
            let read = AgentSelection::of_query(query);
            assert_eq!((read.offset, read.limit), (0, MAX_AGENTS), "{query}");
        }
    }
}

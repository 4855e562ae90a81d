//! The nodes of a cluster: their names, health and history, migrations, and the faults that tests inject.

pub mod agent_names;
pub mod cluster_documents;
pub mod faults;
pub mod history;
pub mod http_names;
pub mod migration;
pub mod node_health;
pub mod page;

//! What this machine knows without asking a cluster: the project of a folder, and the clusters that run here.

pub mod clusters;
pub mod folder;
pub mod pipes;
pub mod project;
pub mod record;

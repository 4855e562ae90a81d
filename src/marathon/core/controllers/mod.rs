//! Connects the controllers of releases, jobs and operations to the services. `view` answers their questions, and `turns`
//! calls them and carries out their commands.

#[cfg(test)]
mod tests;
mod turns;
mod view;

pub use turns::after_snapshot_restore;

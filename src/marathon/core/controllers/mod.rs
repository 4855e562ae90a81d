//! Connects the controllers of releases, jobs and operations to the services. `view` answers their questions, and `dispatch`
//! calls them and carries out their commands.

mod dispatch;
mod request_view;
#[cfg(test)]
mod tests;
mod view;

pub use dispatch::after_snapshot_restore;
pub use request_view::RequestView;

//! The user at the terminal: signals, questions, raw input, and views that refresh.

pub(crate) mod attach;
pub(crate) mod data_loss;
pub(crate) mod live_view;
pub(crate) mod signals;
pub(crate) mod terminal;

//! The node as a process: its signals, reloads, memory budget, secrets and supervisor.

pub(crate) mod control;
pub(crate) mod drain;
pub(crate) mod memory;
pub(crate) mod readiness;
pub(crate) mod reloader;
pub(crate) mod reloading;
pub(crate) mod secrets;
pub(crate) mod signals;
pub(crate) mod stop_marker;
pub mod supervision;

//! The supervisor of a server with several disks. It runs one ordinary node for each disk as a child
//! process, and holds no cluster logic. [`ConfigSource`] decides whether a configuration describes
//! such a server or a single node.
//!
//! # Invariants
//! 1. No disk is special. The label of every disk describes the whole server.
//! 2. After the first start, only an operator's command writes to a directory without a label. An
//!    unmounted disk therefore never fills the file system below its mount point.
//! 3. The event loop never waits for a disk or a node.
//! 4. The supervisor holds all listening sockets, and assigns each to one node. A connection that a
//!    failed node has not accepted is accepted by the next node.
//! 5. No node outlives the supervisor, and no secret appears in a node's arguments.

mod calls;
mod config_source;
mod directory;
mod event_loop;
mod inventory;
mod label;
mod link;
mod mounts;
mod peering;
mod ports;
mod process;
mod protocol;
mod startup;
mod volumes;

#[cfg(test)]
mod tests;

pub use config_source::{ConfigSource, Deployment, ResolvedConfig, relevant_variables};
pub use event_loop::EventLoop;
pub use link::Link;
pub use ports::Ports;
pub use process::{ERROR_PREFIX, LogWriter};
pub use protocol::NodeOptions;
pub use startup::{ExistingNode, ServerPlan};
pub use volumes::expand;

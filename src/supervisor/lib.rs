//! A server with several disks: one process that runs an ordinary node for each disk, and the
//! supervisor that restarts this process. Neither holds cluster logic. [`ConfigSource`] decides
//! whether a configuration describes such a server or a single node.
//!
//! # Invariants
//! 1. No disk is special. The label of every disk describes the whole server.
//! 2. After the first start, only an operator's command writes to a directory without a label. An
//!    unmounted disk therefore never fills the file system below its mount point.
//! 3. The event loop never waits for a disk or a node.
//! 4. A node starts only after the previous node of its disk has released the directory, so no late
//!    write can reach a replacement.
//! 5. The supervisor touches no disk, and it alone holds the HTTP ports. A hung disk can keep a
//!    killed server process from exiting, but not from being replaced.
//! 6. The server process does not outlive the supervisor.

mod assignment;
mod calls;
mod config_source;
mod directory;
mod event_loop;
mod hosted_node;
mod inventory;
mod label;
mod label_vote;
mod link;
mod machine;
mod mounts;
mod near_misses;
mod node_log;
mod os_machine;
mod peering;
mod place_record;
mod process;
mod report;
mod shutdown;
mod startup;
mod state_files;
mod volumes;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod tests;

pub use config_source::{ConfigSource, Deployment, ResolvedConfig, Role, relevant_variables};
pub use directory::{Contents, Inspection, LabelEvidence};
pub use event_loop::{Command, EventLoop, ServerSetup};
pub use label::{DiskEntry, Label, ServerRecord, Stage};
pub use machine::{Ending, Machine, NodeLaunch};
pub use node_log::label_line;
pub use os_machine::NodeOptions;
pub use process::{Outcome, ServerProcess, Start, supervise};
pub use startup::{ExistingNode, ServerPlan};
pub use volumes::expand;

//! The two processes of a server: the supervisor, and its one child that runs all nodes.
//!
//! # Failure handling
//! - *The server process aborts, is killed or stops running tasks.* The supervisor starts another
//!   one. New connections wait in the supervisor's sockets meanwhile.
//! - *A hung disk holds a thread of a killed server process.* That process keeps all of its
//!   descriptors until the disk responds. It has no listening HTTP socket, and its successor takes
//!   over its peer ports and its locks on the other disks (`predecessor`).

mod channel;
mod ports;
mod predecessor;
mod server;
mod supervisor;

pub use channel::Outcome;
pub(super) use predecessor::take_over;
pub(super) use server::SupervisorLink;
pub use server::{ServerProcess, Start};
pub use supervisor::supervise;

//! The machine on which a server runs, as its event loop sees it. The simulation implements it too.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use quorate_base::env::{DiskWait, NodeSlot, Tasks};
use quorate_node::supervision::Supervisor;

use super::directory::Inspection;
use super::label::{DiskEntry, Label, ServerRecord};

/// The order to run the node of one disk.
pub struct NodeLaunch {
    /// The description of the server.
    pub record: ServerRecord,
    /// The number of the disk.
    pub number: u16,
    /// The disk.
    pub disk: DiskEntry,
    /// The spawner for all work of the node.
    pub tasks: Arc<dyn Tasks>,
    /// The node's link to the event loop.
    pub supervisor: Arc<dyn Supervisor>,
    /// The measurement of all work on the disk until the node reports that it is starting.
    pub first_write: DiskWait,
}

/// The reason why a server stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The server was told to stop.
    Stop,
    /// Only a new process can start the node of some disk.
    Restart,
}

/// The directories, the network and the nodes of a server.
pub trait Machine: Send + Sync + 'static {
    /// Looks at `path` without changing it. This call may block indefinitely.
    fn inspect(&self, path: &Path) -> Inspection;

    /// Brings the label in `path` up to date, if the directory is a disk of `record`. This call may
    /// block indefinitely.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be read or written.
    fn update(&self, path: &Path, record: &ServerRecord) -> io::Result<()>;

    /// Returns whether the disk in `path` completes a synced write. This call may block indefinitely.
    fn is_writable(&self, _path: &Path) -> bool {
        false
    }

    /// Labels the empty directory `path`. This call may block indefinitely.
    ///
    /// # Errors
    /// Returns an error if the directory is unsuitable or cannot be written.
    fn claim(&self, path: &Path, label: &Label) -> anyhow::Result<()>;

    /// Adapts the links between the nodes to `record` and to the machine's current address.
    fn follow(&self, record: &ServerRecord);

    /// Returns the slot of a disk's node, which no other server in this process may use.
    fn slot_of(&self, disk: u16) -> NodeSlot {
        NodeSlot(disk)
    }

    /// Runs a node until it ends. The node must report that it is starting once its disk responds.
    fn run_node(self: Arc<Self>, launch: NodeLaunch) -> BoxFuture<'static, anyhow::Result<()>>;

    /// Stops accepting requests, and waits for the running ones.
    fn stop_listening(&self, ending: Ending) -> BoxFuture<'static, ()>;
}

//! A machine on the simulated network, whether or not its node is running.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_network::net::{FrameMetadata, Handler};

use crate::clock::SimClock;
use crate::tasks::SimTasks;

/// The network's view of a running node.
#[derive(Clone)]
pub(super) struct RunningNode {
    pub(super) boot: u64,
    pub(super) clock: SimClock,
    pub(super) tasks: SimTasks,
    pub(super) handler: Option<Arc<dyn Handler>>,
    pub(super) frame_metadata: Option<Arc<dyn FrameMetadata>>,
}

pub(super) struct Host {
    pub(super) address: SocketAddr,
    boots: u64,
    pub(super) running: Option<RunningNode>,
}

impl Host {
    pub(super) const fn new(address: SocketAddr) -> Self {
        Self { address, boots: 0, running: None }
    }

    /// Records a new boot and returns its number.
    pub(super) fn boot(&mut self, clock: SimClock, tasks: SimTasks) -> u64 {
        self.boots += 1;
        let boot = self.boots;
        self.running =
            Some(RunningNode { boot, clock, tasks, handler: None, frame_metadata: None });
        boot
    }
}

//! Injection of machine faults, disk faults and crash points into a cluster.

use std::rc::Rc;
use std::sync::{Arc, Weak};

use quorate::env::probe::{self, Listener};
use quorate::store::{Family, StoreError};
use quorate::types::NodeId;

use super::{Cluster, Machine};
use crate::coverage::{Armed, Coverage};
use crate::faults::{BAYS, Fault, Kind, MEMBERS, Machines};
use crate::tasks::running_node;
use crate::trace::Event;

impl Machines for Arc<Cluster> {
    fn restart(&self, node: NodeId) {
        self.start(node);
    }

    fn strike(&self, fault: Fault) {
        let node = fault.node;
        match fault.kind {
            Kind::Crash => self.crash(node),
            Kind::CrashAll => self.cut_power(),
            Kind::CrashPoint => {
                if let Some(point) = fault.point() {
                    self.coverage.arm(Armed { node, point });
                }
            }
            Kind::Wipe => {
                // The wipe fails for a node that never joined the cluster, which has no data to
                // lose.
                let _emptied = self.wipe(node);
            }
            kind if BAYS.contains(&kind) => self.strike_bay(fault),
            kind if MEMBERS.contains(&kind) => self.change_members(fault),
            _ => self.with_machine(node, |machine| machine.suffer(fault)),
        }
    }

    fn relieve(&self, fault: Fault) {
        let node = fault.node;
        match fault.kind {
            Kind::CrashPoint => self.coverage.disarm(node),
            Kind::DiskFull => self.with_machine(node, |machine| {
                machine.segments.make_room();
                machine.meta.fail_writes(None);
            }),
            // The restart may lose the writes that the failed sync did not persist.
            Kind::SyncError => self.crash(node),
            kind if BAYS.contains(&kind) => self.relieve_bay(fault),
            _ => {}
        }
    }
}

impl Machine {
    fn suffer(&mut self, fault: Fault) {
        let draw = fault.amount.unsigned_abs();
        self.failing |= matches!(fault.kind, Kind::DiskFull | Kind::SyncError);
        match fault.kind {
            Kind::DiskFull => {
                self.segments.fill_up();
                let path = "a full disk".into();
                self.meta.fail_writes(Some(StoreError::Full { path }));
            }
            Kind::SyncError => {
                self.segments.fail_syncs(1);
                let stopped = StoreError::Stopped {
                    path: "a failing disk".into(),
                    reason: "the sync failed".to_owned(),
                };
                self.meta.fail_writes(Some(stopped));
            }
            // Half of the bit flips affect inline rows, and the other half affect segments.
            Kind::Rot if draw.is_multiple_of(2) => {
                let _there_may_be_none = self.meta.flip_bit(Family::Inline, draw >> 1);
            }
            Kind::Rot => {
                let _there_may_be_none = self.segments.rot(draw >> 1);
            }
            Kind::BadSector => {
                let _there_may_be_none = self.segments.lose_sector(draw);
            }
            _ => {}
        }
    }
}

impl Cluster {
    /// Fills a machine's disk so that its node rejects new object data. Metadata writes still
    /// succeed.
    pub fn leave_reserve(&self, node: NodeId) {
        self.with_machine(node, |machine| machine.segments.fill_up());
    }

    /// Cuts the power of all machines simultaneously.
    fn cut_power(&self) {
        for node in self.world.nodes() {
            self.with_machine(node, |machine| machine.power.cut("a power cut of all"));
            self.crash(node);
        }
    }

    pub(super) fn with_machine(&self, node: NodeId, work: impl FnOnce(&mut Machine)) {
        if let Some(machine) = self.machines.lock().get_mut(&node) {
            work(machine);
        }
    }

    /// Registers this cluster as the thread's probe listener, replacing any previous listener.
    pub(super) fn listen(self: &Arc<Self>) {
        let ears = Ears { coverage: self.coverage.clone(), cluster: Arc::downgrade(self) };
        probe::listen(Some(Rc::new(ears)));
    }

    /// Kills the running node at a crash point.
    fn die(&self, node: NodeId, point: &'static str) {
        self.world.trace().record(Event::at(node, "crash point", 0, point));
        let mut fallen = None;
        self.with_machine(node, |machine| {
            machine.power.kill(point);
            fallen = machine.node.take();
        });
        self.world.crash(node);
        // The node is dropped later, because its code is still on the stack and may hold locks that
        // its destructors need.
        self.fallen.lock().extend(fallen);
    }
}

/// The probe listener of a cluster.
struct Ears {
    coverage: Coverage,
    cluster: Weak<Cluster>,
}

impl Listener for Ears {
    fn crash_point(&self, name: &'static str) {
        let Some(node) = running_node() else { return };
        self.coverage.pass(name);
        if self.coverage.dies(node, name)
            && let Some(cluster) = self.cluster.upgrade()
        {
            cluster.die(node, name);
        }
    }

    fn sometimes(&self, name: &'static str) {
        self.coverage.pass(name);
    }
}

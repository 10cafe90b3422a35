//! Injection of machine faults, disk faults and crash points into a cluster.

use std::rc::Rc;
use std::sync::{Arc, Weak};

use quorate_base::env::probe::{self, Listener};
use quorate_base::types::{ByteCount, NodeId};
use quorate_store::{Family, StoreError};
use quorate_topology::DEFAULT_SPLIT_SIZE;

use super::{Cluster, Machine};
use crate::coverage::{ArmedCrash, Coverage};
use crate::disk::SimDisk;
use crate::faults::{Fault, FaultTarget, Kind, MEMBERS, MULTI_DISK, SPLITS};
use crate::mounts::SimMounts;
use crate::tasks::running_node;
use crate::trace::Event;

impl FaultTarget for Arc<Cluster> {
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
                    self.coverage.arm(ArmedCrash { node, point });
                }
            }
            Kind::Wipe => {
                // The wipe fails for a node that never joined the cluster, which has no data to
                // lose.
                let _wiped = self.wipe(node);
            }
            kind if MULTI_DISK.contains(&kind) => self.inject_disk_fault(fault),
            Kind::SplitRanges => self.set_split_size(ByteCount(fault.amount.unsigned_abs())),
            kind if MEMBERS.contains(&kind) || SPLITS.contains(&kind) => self.change_members(fault),
            _ => self.with_machine(node, |machine| machine.apply_fault(fault)),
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
            Kind::SplitRanges => self.set_split_size(DEFAULT_SPLIT_SIZE),
            // The restart may lose the writes that the failed sync did not persist.
            Kind::SyncError => self.crash(node),
            kind if MULTI_DISK.contains(&kind) => self.recover_disk(fault),
            _ => {}
        }
    }
}

impl Machine {
    fn apply_fault(&mut self, fault: Fault) {
        let random = fault.amount.unsigned_abs();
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
            Kind::Rot if random.is_multiple_of(2) => {
                let _may_be_empty = self.meta.flip_bit(Family::Inline, random >> 1);
            }
            Kind::Rot => {
                let _may_be_empty = self.segments.rot(random >> 1);
            }
            Kind::BadSector => {
                let _may_be_empty = self.segments.lose_sector(random);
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

    /// Returns the disks that can hold a machine's segments during this boot. The disk of the data
    /// directory is the first.
    #[must_use]
    pub fn segment_disks(&self, node: NodeId) -> Vec<SimDisk> {
        let mut disks = Vec::new();
        self.with_machine(node, |machine| {
            let names = (0..self.options.bays).map(SimMounts::name);
            disks.push(machine.segments.clone());
            disks.extend(names.filter_map(|name| machine.extra_disks.disk(&name)));
        });
        disks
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
        let listener =
            ProbeListener { coverage: self.coverage.clone(), cluster: Arc::downgrade(self) };
        probe::listen(Some(Rc::new(listener)));
    }

    /// Kills the running node at a crash point.
    fn kill_at_crash_point(&self, node: NodeId, point: &'static str) {
        self.world.trace().record(Event::at(node, "crash point", 0, point));
        let mut crashed = None;
        self.with_machine(node, |machine| {
            machine.power.kill(point);
            crashed = machine.node.take();
        });
        self.world.crash(node);
        // The node is dropped later, because its code is still on the stack and may hold locks that
        // its destructors need.
        self.crashed_nodes.lock().extend(crashed);
    }
}

/// The probe listener of a cluster.
struct ProbeListener {
    coverage: Coverage,
    cluster: Weak<Cluster>,
}

impl Listener for ProbeListener {
    fn crash_point(&self, name: &'static str) {
        let Some(node) = running_node() else { return };
        self.coverage.pass(name);
        if self.coverage.dies(node, name)
            && let Some(cluster) = self.cluster.upgrade()
        {
            cluster.kill_at_crash_point(node, name);
        }
    }

    fn sometimes(&self, name: &'static str) {
        self.coverage.pass(name);
    }
}

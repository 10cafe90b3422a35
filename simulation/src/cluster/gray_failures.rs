//! Faults that leave a machine half working: stalled disks, disks that return to an earlier state,
//! and damaged files.

use quorate_base::types::NodeId;
use quorate_store::Disk;

use super::{Cluster, Machine};
use crate::disk::SimDisk;
use crate::mounts::SimMounts;
use crate::stalls::Speed;
use crate::trace::Event;

/// A part of a machine's storage that can fail alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volume {
    /// The metadata store and the identity file. Reads of rows never stall, as if they were cached.
    Metadata,
    /// The segments in the data directory.
    Segments,
    /// The additional disk with this number.
    Bay(u8),
}

/// The storage of one machine at one moment.
pub struct Snapshot(Machine);

impl Machine {
    fn volume(&self, volume: Volume) -> Option<SimDisk> {
        match volume {
            Volume::Metadata => Some(self.disk.clone()),
            Volume::Segments => Some(self.segments.clone()),
            Volume::Bay(bay) => self.extra_disks.disk(&SimMounts::name(bay)),
        }
    }
}

impl Cluster {
    /// Sets the speed of a volume, which persists across restarts.
    pub fn set_speed(&self, node: NodeId, volume: Volume, speed: Speed) {
        self.world.trace().record(Event::at(node, "fault", 0, "disk speed"));
        self.with_machine(node, |machine| {
            machine.volume(volume).iter().for_each(|disk| disk.device.set_speed(speed));
            if volume == Volume::Metadata {
                machine.meta.device.set_speed(speed);
            }
        });
    }

    /// Puts the segments and the metadata of a running node on one hard disk. Writers acknowledge
    /// before their seeks end, so every operation also waits for one rotation of the same duration.
    pub fn use_hard_disk(&self, node: NodeId, seek_time: std::time::Duration) {
        self.with_machine(node, |machine| {
            machine.segments.set_seek_time(seek_time);
            machine.meta.share_head_with(&machine.segments);
        });
        for volume in [Volume::Metadata, Volume::Segments] {
            self.set_speed(node, volume, Speed::Slow(seek_time));
        }
    }

    /// Copies all storage of a machine atomically. A running node continues to run.
    #[must_use]
    pub fn snapshot(&self, node: NodeId) -> Option<Snapshot> {
        self.machines.lock().get(&node).map(|machine| Snapshot(machine.duplicate()))
    }

    /// Crashes a node and returns all of its storage to a snapshot.
    pub fn roll_back(&self, node: NodeId, snapshot: &Snapshot) {
        self.crash(node);
        self.world.trace().record(Event::at(node, "fault", 0, "rollback"));
        self.with_machine(node, |machine| {
            *machine = Machine { boots: machine.boots, ..snapshot.0.duplicate() };
        });
    }

    /// Crashes a node and returns one of its volumes to a snapshot.
    pub fn roll_back_volume(&self, node: NodeId, volume: Volume, snapshot: &Snapshot) {
        self.crash(node);
        self.world.trace().record(Event::at(node, "fault", 0, "rollback of a volume"));
        let copy = snapshot.0.duplicate();
        let Some(disk) = copy.volume(volume) else { return };
        self.with_machine(node, |machine| match volume {
            Volume::Metadata => (machine.disk, machine.meta) = (disk, copy.meta),
            Volume::Segments => machine.segments = disk,
            Volume::Bay(bay) => machine.extra_disks.mount(&SimMounts::name(bay), disk),
        });
    }

    /// Returns the non-empty segment files of a machine with their disks, as of the current boot.
    /// [`SimDisk::lose`] removes such a file, and [`SimDisk::cut`] truncates it.
    #[must_use]
    pub fn segment_files(&self, node: NodeId) -> Vec<(SimDisk, String)> {
        let mut files = Vec::new();
        for disk in self.segment_disks(node) {
            let mut names = disk.list().unwrap_or_default();
            names.retain(|name| name.ends_with(".seg") && !disk.bytes(name).is_empty());
            files.extend(names.into_iter().map(|name| (disk.clone(), name)));
        }
        files
    }
}

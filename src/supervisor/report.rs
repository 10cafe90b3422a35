//! The state of a server's disks as operators see it, and the readiness that follows from it.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::bail;

use quorate_admin::admin_api::{ServerDisk, ServerDiskState, ServerReport};
use quorate_base::env::log;
use quorate_node::drive_of;
use quorate_node::supervision::{Fitness, Progress};

use super::event_loop::{EventLoop, Slot, VISIT_TIME_MAX};
use super::hosted_node::{HostedNode, Phase};
use super::label::DiskEntry;

/// The time for which a server with a ready node stays unready while other nodes are starting.
const STRAGGLER_WAIT: Duration = Duration::from_secs(15);
/// The time within which a disk must complete the first write of a starting node. It includes the
/// wait for a killed server process, so only [`VISIT_TIME_MAX`] of it must be a wait for the disk.
const FIRST_WRITE_TIME_MAX: Duration = VISIT_TIME_MAX.saturating_mul(2);

/// The state of a disk, and its cause.
type Diagnosis = (ServerDiskState, String);

fn starting() -> Diagnosis {
    (ServerDiskState::Starting, "the node is starting".to_owned())
}

fn hung() -> Diagnosis {
    (ServerDiskState::Hung, "the disk does not respond".to_owned())
}

impl EventLoop {
    fn diagnose(&self, number: u16, entry: &DiskEntry) -> Diagnosis {
        match (self.inventory.absence(number, entry), self.slots.get(&number)) {
            _ if self.is_hung(&entry.path) => hung(),
            // The first visit of the directory is still in progress.
            (Some((ServerDiskState::Hung, _)), _) | (None, None) => starting(),
            (Some(absence), _) => absence,
            (None, Some(slot)) => self.diagnose_node(slot),
        }
    }

    fn diagnose_node(&self, slot: &Slot) -> Diagnosis {
        if let Some(error) = &slot.error {
            return (ServerDiskState::Failed, error.clone());
        }
        let running = slot.node.as_ref().filter(|node| node.phase == Phase::Running);
        let Some(node) = running else { return starting() };
        let is_overdue = || {
            self.clock.monotonic().since(node.started) >= FIRST_WRITE_TIME_MAX
                && node.first_write.total() >= VISIT_TIME_MAX
        };
        let state = match node.condition.fitness {
            _ if node.report.progress == Progress::Probing && is_overdue() => return hung(),
            Fitness::Starting => return starting(),
            Fitness::Waiting => ServerDiskState::Waiting,
            Fitness::Hung => ServerDiskState::Hung,
            Fitness::Failed => ServerDiskState::Failed,
            Fitness::Unready => ServerDiskState::Unready,
            Fitness::Changing | Fitness::Ready => ServerDiskState::Ready,
        };
        (state, node.condition.reason.clone())
    }

    pub(super) fn update_report(&self) {
        let inventory = &self.inventory;
        let text = |path: &Path| drive_of(path).display().to_string();
        let used = inventory.record.active().map(|(number, entry)| {
            let (state, reason) = self.diagnose(number, entry);
            ServerDisk {
                path: text(&entry.path),
                node: inventory.record.node_name(number),
                state,
                reason,
                restarts: self.slots.get(&number).map_or(0, |slot| slot.restarts),
                shares_device_with: inventory.shares_device_with(&entry.path).map(text),
            }
        });
        let unused = inventory.paths().into_iter().filter(|it| inventory.expected_at(it).is_none());
        let unused = unused.map(|path| ServerDisk {
            path: text(&path),
            node: String::new(),
            state: ServerDiskState::Unused,
            reason: format!("{}; 'quorate disk add' adds an empty disk", inventory.describe(&path)),
            restarts: 0,
            shares_device_with: None,
        });
        let now = ServerReport {
            name: inventory.record.name.clone(),
            disks: used.chain(unused).collect(),
        };
        if *self.view.report.lock() == now {
            return;
        }
        let before = std::mem::replace(&mut *self.view.report.lock(), now.clone());
        for disk in now.disks.iter().filter(|_| self.shutdown.is_none()) {
            log_change(before.disks.iter().find(|it| it.path == disk.path), disk);
        }
        // The nodes publish the report.
        self.nodes().filter_map(HostedNode::gateway).for_each(|it| it.activity().note());
    }

    fn has_disk(&self, states: &[ServerDiskState]) -> bool {
        self.view.report.lock().disks.iter().any(|disk| states.contains(&disk.state))
    }

    pub(super) fn update_readiness(&mut self, elapsed: Duration) {
        if self.ready.is_none() || !self.has_disk(&[ServerDiskState::Ready]) {
            return;
        }
        let has_straggler = self.has_disk(&[ServerDiskState::Starting, ServerDiskState::Unready]);
        self.partly_ready += elapsed;
        if (!has_straggler || self.partly_ready >= STRAGGLER_WAIT)
            && self.is_record_stored()
            && let Some(ready) = self.ready.take()
        {
            self.view.has_started.store(true, Ordering::Relaxed);
            let _receiver_may_be_gone = ready.send(());
        }
    }

    /// Fails if no node has ever started, and none is about to.
    pub(super) fn check_for_hope(&self) -> anyhow::Result<()> {
        if self.has_run_a_node
            || self.shutdown.is_some()
            || self.has_disk(&[ServerDiskState::Starting, ServerDiskState::Hung])
        {
            return Ok(());
        }
        let disks = self.view.report.lock().disks.clone();
        let causes = disks.iter().map(|disk| format!("{}: {}", disk.path, disk.reason));
        bail!("no disk of this server can start:\n  {}", causes.collect::<Vec<_>>().join("\n  "))
    }
}

fn log_change(before: Option<&ServerDisk>, now: &ServerDisk) {
    let (disk, reason) = (now.path.as_str(), now.reason.as_str());
    if let Some(other) = now.shares_device_with.as_deref().filter(|_| before.is_none()) {
        log::warn!(disk, other, "found two disks on one device, which will fail together");
    }
    match now.state {
        _ if before.is_some_and(|before| before.state == now.state) => {}
        ServerDiskState::Starting | ServerDiskState::Waiting | ServerDiskState::Unready => {}
        ServerDiskState::Ready => log::info!(disk, "disk became ready"),
        state => log::warn!(disk, state = state.name(), reason, "found a disk out of service"),
    }
}

//! The prober of this node's disks, which detects failed, hung and slow disks. On an idle node, it
//! runs only in the maintenance window, or until a suspect disk has recovered.
//!
//! # Invariants
//! 1. A disk has at most one probe in progress, so a hung disk holds only one thread for probes.
//! 2. The worker never waits for a probe, a disk or a row.
//! 3. A disk is judged by the time for which threads wait for it, never by elapsed time.
//!
//! # Failure handling
//! - *One of several data disks hangs.* New extents avoid it. After a minute it is stopped like a
//!   failed disk, so that the redundancy of its data is restored.
//! - *The metadata disk or every data disk hangs.* The node is unready, and peers do not count on it
//!   for writes. No disk is stopped, because its data could not be restored elsewhere.

mod history;
mod report;

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Shared, join_all};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use quorate_admin::backend::published::{HUNG_AFTER, StallReport};
use quorate_base::env::{
    DiskWait, Monotonic, NextStep, Step, Tasks, Worker, blocking, deadline_in, timeout_at,
};
use quorate_base::types::{DiskId, SortedMap};
use quorate_store::{Batch, Durability, Family, Rows, StoreError};

use crate::start::Node;
use history::{CpuWait, FAILED_AFTER, ProbeHistory, STALLED_AFTER, TICK};

/// The interval between the probes of an additional disk, which may be unmounted unnoticed.
const DISK_INTERVAL: Duration = Duration::from_secs(2);
const DATA_DIRECTORY_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum delay before a probe, so that a burst of failed writes triggers only one.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(50);

/// The key of the row that a probe writes. A sync without a write may not reach the device.
const PROBE_KEY: &[u8] = b"probe";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Volume {
    Metadata,
    Data(DiskId),
}

#[derive(Clone)]
struct RunningProbe {
    wait: DiskWait,
    /// A future that completes when the probe ends.
    end: Shared<oneshot::Receiver<()>>,
}

#[derive(Default)]
struct ProbedVolume {
    history: ProbeHistory,
    /// The start of the running probe, or the end of the last one. A slow disk thus keeps its pauses.
    since: Option<Monotonic>,
    running: Option<RunningProbe>,
}

/// The state of the probes of one node.
#[derive(Default)]
pub(crate) struct DiskProbes {
    volumes: Arc<Mutex<SortedMap<Volume, ProbedVolume>>>,
    cpu_wait: Arc<Mutex<CpuWait>>,
    report: Mutex<StallReport>,
}

impl Node {
    pub(crate) fn disk_prober(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, Option<Monotonic>)> = |(node, last)| {
            async move {
                let node = node.upgrade()?;
                let now = node.environment().clock.monotonic();
                // The first tick after a rest counts as punctual.
                let elapsed = last.take().map_or(TICK, |last| now.since(last));
                let next = NextStep::called(&node.blobs.segments().troubled());
                let next =
                    next.within(TICK.saturating_sub(PROBE_PAUSE_MIN)).gathering(PROBE_PAUSE_MIN);
                if node.may_pause_probes() {
                    let idleness = node.coordinator.context().idleness();
                    return Some(next.unless_idle_for(idleness.until_window()));
                }
                *last = Some(now);
                node.disk_probes.cpu_wait.lock().observe_tick(elapsed);
                node.act_on_waits(&node.advance_probes(now, elapsed));
                Some(next)
            }
            .boxed()
        };
        Worker::new("disk probe", NextStep::now(), (Arc::downgrade(self), None), step)
    }

    /// Returns whether the disks rest, and none of them is busy or suspect.
    fn may_pause_probes(&self) -> bool {
        let is_settled = |it: &ProbedVolume| {
            it.running.is_none() && it.history.waited.is_zero() && !it.history.is_slow
        };
        self.coordinator.context().idleness().do_disks_rest()
            && self.blobs.segments().longest_waits().iter().all(|(_, wait)| wait.is_zero())
            && self.disk_probes.volumes.lock().values().all(is_settled)
    }

    /// Probes every online disk now, and returns whether all respond within `timeout`. Probes that
    /// mostly lack a CPU get more time.
    pub(crate) async fn do_disks_respond(&self, timeout: Duration) -> bool {
        if self.disk_probes.report.lock().hung.is_some() {
            return false;
        }
        // The worker must watch these probes.
        self.coordinator.context().activity().note();
        let volumes: Vec<Volume> = self.disk_probes.volumes.lock().keys().copied().collect();
        let probes: Vec<_> = volumes.into_iter().map(|volume| self.start_probe(volume)).collect();
        let is_late = |it: &RunningProbe| it.end.peek().is_none() && it.wait.total() >= timeout / 2;
        let mut ends = Box::pin(join_all(probes.iter().map(|probe| probe.end.clone())));
        let clock = &*self.environment().clock;
        while timeout_at(clock, deadline_in(clock, timeout), &mut ends).await.is_none() {
            // The work of a hung disk may occupy all threads, so that no probe starts.
            if probes.iter().any(is_late) || self.disk_probes.report.lock().hung.is_some() {
                return false;
            }
        }
        true
    }

    /// Updates the waiting times, starts the probes that are due, and returns all histories.
    fn advance_probes(&self, now: Monotonic, elapsed: Duration) -> SortedMap<Volume, ProbeHistory> {
        let disks = self.blobs.segments();
        let mut waits = SortedMap::from([(Volume::Metadata, Duration::ZERO)]);
        waits.extend(disks.longest_waits().into_iter().map(|(id, wait)| (Volume::Data(id), wait)));
        let (additional, mut histories) = (disks.to_probe(), SortedMap::new());
        self.disk_probes.volumes.lock().retain(|volume, _| waits.contains_key(volume));
        for (volume, wait) in waits {
            let interval = match volume {
                // Only a failed write wakes the worker early.
                Volume::Data(_) if elapsed < TICK => Duration::ZERO,
                Volume::Data(disk) if additional.contains(&disk) => DISK_INTERVAL,
                _ => DATA_DIRECTORY_INTERVAL,
            };
            let mut volumes = self.disk_probes.volumes.lock();
            let probed = volumes.entry(volume).or_default();
            let age = probed.since.map(|since| now.since(since));
            let pending = probed.running.as_ref().map(|it| it.wait.total()).unwrap_or_default();
            probed.history.observe_wait(wait.max(pending), elapsed);
            histories.insert(volume, probed.history);
            drop(volumes);
            if age.is_none_or(|age| age >= interval) {
                drop(self.start_probe(volume));
            }
        }
        histories
    }

    /// Starts a probe of `volume`, or returns the probe that is in progress.
    fn start_probe(&self, volume: Volume) -> RunningProbe {
        let (clock, tasks) =
            (Arc::clone(&self.environment().clock), Arc::clone(&self.environment().tasks));
        let mut locked = self.disk_probes.volumes.lock();
        let probed = locked.entry(volume).or_default();
        if let Some(running) = &probed.running {
            return running.clone();
        }
        let ((done, end), started) = (oneshot::channel(), clock.monotonic());
        let previous = probed.since.replace(started);
        probed.history.begin_probe(started.since(previous.unwrap_or(started)));
        let wait = tasks.disk_wait();
        let running = RunningProbe { wait: wait.clone(), end: end.shared() };
        probed.running = Some(running.clone());
        drop(locked);
        let (rows, disks) =
            (self.coordinator.replica().rows().clone(), self.blobs.segments().clone());
        let volumes = Arc::clone(&self.disk_probes.volumes);
        let cpu_wait = Arc::clone(&self.disk_probes.cpu_wait);
        let probe = async move {
            match volume {
                Volume::Metadata => probe_metadata(&rows, &tasks, wait.clone()).await,
                Volume::Data(disk) => disks.probe(disk, wait.clone()).await,
            }
            if let Some(probed) = volumes.lock().get_mut(&volume) {
                probed.history.record_probe(wait.total(), clock.monotonic(), *cpu_wait.lock());
                (probed.running, probed.since) = (None, Some(clock.monotonic()));
            }
            drop(done);
        };
        self.environment().tasks.spawn("disk probe", probe.boxed()).detach();
        running
    }

    fn act_on_waits(&self, histories: &SortedMap<Volume, ProbeHistory>) {
        let disks = self.blobs.segments();
        let history = |volume| histories.get(&volume).copied().unwrap_or_default();
        let waited = |volume| history(volume).overdue();
        let online = disks.longest_waits().into_iter().map(|(disk, _)| disk);
        disks.set_stalled(
            online.filter(|it| history(Volume::Data(*it)).waited >= STALLED_AFTER).collect(),
        );

        let fastest = disks.writable_disks().into_iter().map(|it| waited(Volume::Data(it))).min();
        let write_wait = waited(Volume::Metadata).max(fastest.unwrap_or_default());
        self.publish_stalls(histories, write_wait);
        if write_wait >= HUNG_AFTER {
            // After a stall of the whole machine, each disk gets time to return.
            for probed in self.disk_probes.volumes.lock().values_mut() {
                probed.history.cap_wait();
            }
            return;
        }
        for disk in disks.to_probe() {
            if waited(Volume::Data(disk)) >= FAILED_AFTER {
                let seconds = FAILED_AFTER.as_secs();
                disks.fail(disk, format!("the disk did not respond for {seconds} s"));
            }
        }
    }
}

/// Writes and syncs one row. It bypasses the commit queue, whose length depends on the load.
async fn probe_metadata(rows: &Rows, tasks: &Arc<dyn Tasks>, wait: DiskWait) {
    let (meta, mut batch) = (Arc::clone(rows.meta()), Batch::new());
    batch.put(Family::Local, PROBE_KEY, Bytes::new());
    let write = move || wait.measure(|| meta.write(&[batch], Durability::Synced));
    let written = blocking(tasks, write).await;
    if let Some(Err(StoreError::Stopped { .. })) = written {
        // Health learns of a stopped store from the committer, which an idle node does not use.
        drop(rows.barrier().await);
    }
}

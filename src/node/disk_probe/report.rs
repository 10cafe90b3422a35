//! The publication of hung and slow disks through gossip, metrics, the log and the disk list.

use std::time::Duration;

use prometheus::IntGaugeVec;

use quorate_admin::backend::published::{AffectedDisks, HUNG_AFTER, STALLS, StallReport};
use quorate_base::env::metrics::gauges;
use quorate_base::env::{PerNode, log};
use quorate_base::types::{DiskId, SortedMap};

use super::Volume;
use super::history::ProbeHistory;
use crate::start::Node;
use crate::storage::disks::set;

/// The maximum number of characters of a directory in the gossip value.
const PATH_CHARS_MAX: usize = 200;

static UNRESPONSIVE: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disks_unresponsive",
        "Number of this node's disks that are hung or whose fsyncs are persistently slow. The state \
         label is hung or slow. The metadata store counts as a disk.",
        &["state"],
    )
});

static PROBE_TIME: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disk_probe_microseconds",
        "Time for which the last completed fsync probe waited for each disk, in microseconds. The \
         folder label is the directory of the disk or of the metadata store.",
        &["folder"],
    )
});

impl Node {
    /// Returns the reason why this node cannot store anything, if that reason is a hung disk.
    #[must_use]
    pub fn hang_reason(&self) -> Option<String> {
        let report = self.disk_probes.report.lock();
        let hung = report.hung.as_ref().filter(|_| report.blocks_writes)?;
        Some(format!("the disk of {} does not respond", hung.directory))
    }

    /// Describes the problem of a data disk that is hung or slow.
    pub(crate) fn stall_of(&self, disk: DiskId) -> Option<String> {
        let history = self.disk_probes.volumes.lock().get(&Volume::Data(disk))?.history;
        if history.is_hung() {
            return Some("the disk does not respond".to_owned());
        }
        history.is_slow.then(|| format!("fsyncs are slow: {} ms", history.latency.as_millis()))
    }

    fn directory_of(&self, volume: Volume) -> String {
        match volume {
            Volume::Metadata => format!("{}/meta", self.settings.disks.home),
            Volume::Data(disk) => self.blobs.segments().path_of_disk(disk).unwrap_or_default(),
        }
    }

    /// Publishes the state of the disks. `write_wait` is the time for which no write was possible.
    pub(super) fn publish_stalls(
        &self,
        histories: &SortedMap<Volume, ProbeHistory>,
        write_wait: Duration,
    ) {
        // Remove the series of disks that are no longer in use.
        PROBE_TIME.reset();
        for (volume, history) in histories {
            let micros = u64::try_from(history.latency.as_micros()).unwrap_or(u64::MAX);
            set(&PROBE_TIME, &[&self.directory_of(*volume)], micros);
        }
        let affected = |state: &str, is_affected: fn(&ProbeHistory) -> bool| {
            let mut volumes = histories.iter().filter(|(_, history)| is_affected(history));
            let count = volumes.clone().count() as u64;
            set(&UNRESPONSIVE, &[state], count);
            let directory = self.directory_of(*volumes.next()?.0);
            Some(AffectedDisks {
                directory: directory.chars().take(PATH_CHARS_MAX).collect(),
                count,
            })
        };
        let report = StallReport {
            hung: affected("hung", ProbeHistory::is_hung),
            slow: affected("slow", |it| it.is_slow && !it.is_hung()),
            blocks_writes: write_wait >= HUNG_AFTER,
        };
        let previous = std::mem::replace(&mut *self.disk_probes.report.lock(), report.clone());
        if previous == report {
            return;
        }
        let value = serde_json::to_string(&report).unwrap_or_default();
        self.membership.gossip().publish(STALLS, value);
        match (report.hung, report.slow) {
            (Some(disks), _) => log::error!(directory = disks.directory, "detected a hung disk"),
            (_, Some(disks)) => log::warn!(directory = disks.directory, "detected slow fsyncs"),
            _ => log::info!("all online disks responded normally again"),
        }
    }
}

//! The report of persistently slow disks in gossip, health findings, metrics and the disk list.

use std::time::Duration;

use prometheus::IntGaugeVec;

use crate::admin_api::DiskInfo;
use crate::backend::LocalNode;
use crate::backend::status::name_of;
use quorate_base::env::PerNode;
use quorate_base::env::metrics::gauges;
use quorate_base::types::SortSmall;
use quorate_cluster::membership::{Liveness, PeerState, facts};

use super::codes::HealthCode;
use super::diagnosis::Diagnosis;

/// The gossip key for slow disks. The value is empty, or holds their number and the directory of
/// the first.
const SLOW_DISKS: &str = "slow_disks";

/// The gossip key for the mean read latency in milliseconds, which only the nodes of a server publish.
const READ_MILLIS: &str = "read_ms";

/// Maximum length in bytes of the directory in the gossip value.
const PATH_BYTES_MAX: usize = 200;

static READ_TIME: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disk_read_microseconds",
        "Mean time for which the recent reads of object data waited for each disk, in microseconds. \
         The folder label is the disk's directory.",
        &["folder"],
    )
});

static SLOW: PerNode<IntGaugeVec> = PerNode::new(|| {
    gauges(
        "quorate_disk_slow",
        "Whether each working disk is persistently slow (1) or not (0). The folder label is the \
         disk's directory.",
        &["folder"],
    )
});

fn next_step(directory: &str) -> String {
    format!(
        "check the disk's load and SMART data, and the kernel log; if the disk is failing, run \
         'quorate disk retire {directory}', or replace the node if it has no other disk"
    )
}

impl dyn LocalNode {
    /// Returns the median read latency of the other nodes of this node's server, or `None` if the
    /// node names no server. Without this comparison, all hard disks of a busy server would be slow.
    fn usual_read_time(&self) -> Option<Duration> {
        let (layout, own) = (self.membership.holder().current()?, self.coordinator.context().node);
        let server = layout.member(own)?.server()?;
        let others = self.membership.gossip().peers().into_iter().filter(|peer| {
            peer.node != own
                && peer.liveness == Liveness::Up
                && peer.facts.get(facts::SERVER).is_some_and(|it| it == server)
        });
        let mut times: Vec<u64> =
            others.filter_map(|peer| peer.facts.get(READ_MILLIS)?.parse().ok()).collect();
        times.sort_small();
        Some(Duration::from_millis(times.get(times.len() / 2).copied().unwrap_or(0)))
    }

    /// Publishes the read latency of the working disks through metrics and gossip.
    pub fn publish_slow_disks(&self) {
        let (latencies, disks) =
            (self.blobs.reader().disk_latencies(), self.blobs.segments().facts());
        let (mut slow, usual) = (Vec::new(), self.usual_read_time());
        if usual.is_some() {
            let millis = latencies.values().map(|it| it.mean.as_millis()).min();
            let value = millis.map(|it| it.to_string()).unwrap_or_default();
            self.membership.gossip().publish(READ_MILLIS, value);
        }
        // Remove the series of disks that are no longer in use.
        READ_TIME.reset();
        SLOW.reset();
        for disk in disks.iter().filter(|disk| disk.figures.is_some()) {
            let (latency, directory) =
                (disk.id.and_then(|id| latencies.get(&id)), disk.folder.as_str());
            let is_slow = latency.is_some_and(|it| it.stands_out(usual.unwrap_or_default()));
            SLOW.with_label_values(&[directory]).set(is_slow.into());
            slow.extend(is_slow.then_some(directory));
            if let Some(latency) = latency {
                let micros = i64::try_from(latency.mean.as_micros()).unwrap_or(i64::MAX);
                READ_TIME.with_label_values(&[directory]).set(micros);
            }
        }
        let first = slow.first().map(|it| if it.len() > PATH_BYTES_MAX { "FOLDER" } else { *it });
        let value = first.map(|first| format!("{} {first}", slow.len()));
        self.membership.gossip().publish(SLOW_DISKS, value.unwrap_or_default());
    }

    /// Adds the reason and the next step to a slow disk that has no other problem.
    pub(crate) fn describe_slow_disk(&self, mut disk: DiskInfo) -> DiskInfo {
        if let Some(reason) = disk.id.and_then(|id| self.stall_of(id)) {
            disk.reason.get_or_insert(reason);
            disk.next.get_or_insert_with(|| super::stalls::NEXT_STEP.to_owned());
        }
        let latency = disk.id.and_then(|id| self.blobs.reader().disk_latencies().remove(&id));
        let usual = self.usual_read_time().unwrap_or_default();
        if let Some(latency) =
            latency.filter(|it| it.stands_out(usual) && disk.held.is_some() && disk.next.is_none())
        {
            disk.reason =
                Some(format!("reads are slow: {} ms on average", latency.mean.as_millis()));
            disk.next = Some(next_step(&disk.folder));
        }
        disk
    }
}

/// Returns a finding if `peer` is up and has a slow disk.
pub(super) fn finding(peer: &PeerState) -> Option<Diagnosis> {
    let value = peer.facts.get(SLOW_DISKS).filter(|_| peer.liveness == Liveness::Up)?;
    let ((count, directory), name) = (value.split_once(' ')?, name_of(peer));
    let more =
        if count == "1" { String::new() } else { format!(" ({count} of its disks are slow)") };
    Some(HealthCode::DiskSlow.diagnosis(
        &name,
        format!("reads from disk {directory} of node {name} are persistently slow{more}"),
        format!("on node {name}: {}", next_step(directory)),
    ))
}

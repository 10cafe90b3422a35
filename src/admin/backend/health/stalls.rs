//! Health findings about disks that are hung or whose fsyncs are slow.

use crate::backend::published::{AffectedDisks, HUNG_AFTER, SLOW_PROBE, StallReport};
use crate::backend::status::name_of;
use quorate_cluster::membership::{Liveness, PeerState};

use super::codes::HealthCode;
use super::diagnosis::Diagnosis;

/// The next step for a hung or slow disk.
pub(super) const NEXT_STEP: &str =
    "check the kernel log, and the disk's load, connection and SMART data";

/// The end of the remark that counts the affected directories of a node.
const SEVERAL: &str = " such directories)";
/// The effect of a hung disk on a node that has no other usable disk.
const NO_WRITES: &str = "the node cannot store writes";

/// Returns the findings about the nodes that are up.
pub(super) fn findings(peers: &[PeerState]) -> Vec<Diagnosis> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    up.flat_map(findings_of).flatten().collect()
}

fn findings_of(peer: &PeerState) -> [Option<Diagnosis>; 2] {
    let (report, name) = (StallReport::of(peer), name_of(peer));
    let next = || format!("on node {name}: {NEXT_STEP}");
    let describe = |AffectedDisks { directory, count }| match count {
        0 | 1 => format!("the disk of {directory} on node {name}"),
        _ => format!("the disk of {directory} on node {name} (one of {count}{SEVERAL}"),
    };
    let effect = match report.blocks_writes {
        true => NO_WRITES,
        false => "the node writes to its other disks",
    };
    let hung = report.hung.map(describe).map(|disk| {
        let seconds = HUNG_AFTER.as_secs();
        let summary = format!("{disk} has not responded for at least {seconds} s; {effect}");
        HealthCode::DiskHung.diagnosis(&name, summary, next())
    });
    let slow = report.slow.map(describe).map(|disk| {
        let summary = format!("{disk} takes at least {} ms for each fsync", SLOW_PROBE.as_millis());
        HealthCode::DiskSyncSlow.diagnosis(&name, summary, next())
    });
    [hung, slow]
}

/// Rewrites the summary of one of these findings for a `node` that is a disk of a server. All
/// directories of such a node are on the same disk, so the summary names none of them.
pub(super) fn as_whole_disk(summary: &str, node: &str) -> String {
    let Some((_, rest)) = summary.rsplit_once(&format!(" on {node}")) else {
        return summary.to_owned();
    };
    let rest = rest.split_once(SEVERAL).map_or(rest, |(_, rest)| rest);
    format!("{node}{}", rest.replace(NO_WRITES, "it cannot store writes"))
}

//! Health findings about disks and capacities, derived from the state that nodes publish through
//! gossip.

use crate::admin_api::{DiskState, NodeStatus};
use crate::backend::published::{
    CAPACITY_STATE, DISKS_RESTORED, EXCEEDS, FULL_DIRECTORY, REACHED, StallReport, WORST_DISK,
};
use crate::backend::status::name_of;
use quorate_cluster::membership::{Liveness, PeerState};
use quorate_store::{DiskCondition, DiskDetails};

use super::codes::HealthCode;
use super::diagnosis::{Diagnosis, Remedy};

/// Maximum length in bytes of a directory path in a gossip value.
const PATH_BYTES_MAX: usize = 200;

/// The progress of a failed or missing disk, provided that its data has other replicas.
pub(super) const BEING_RESTORED: &str = "; its data is being restored onto the other disks";

/// A disk problem: its health code, its description and the operator's next step.
pub(crate) struct DiskProblem {
    code: HealthCode,
    description: &'static str,
    pub(crate) next: String,
}

/// Describes the problem of a disk in `condition`, or returns `None` if the disk needs no
/// attention.
pub(crate) fn disk_problem(condition: DiskCondition, directory: &str) -> Option<DiskProblem> {
    let replace_or_retire = format!(
        "mount an empty disk at that path and run 'quorate disk replace {directory}', or stop using \
         the disk with 'quorate disk retire {directory}'"
    );
    let (code, description, next) = match condition {
        DiskCondition::Failed => (
            HealthCode::DiskFailed,
            "has failed",
            format!("{replace_or_retire}; if the disk only hung and works again, restart the node"),
        ),
        DiskCondition::Missing => (
            HealthCode::DiskMissing,
            "was not found",
            format!(
                "mount the disk and restart the node; if the disk is lost, {replace_or_retire}"
            ),
        ),
        DiskCondition::Unused => (
            HealthCode::DiskUnused,
            "is listed in node.disks but is not in use",
            format!(
                "'quorate disk list' shows the reason; mount the correct, empty disk at that \
                 path, then run: quorate disk replace {directory}"
            ),
        ),
        DiskCondition::Retiring => (
            HealthCode::DiskRetiring,
            "is being retired, and some of its data has not moved to other disks yet",
            "keep all nodes running; 'quorate disk list' shows how much data remains".into(),
        ),
        DiskCondition::Ok
        | DiskCondition::Full
        | DiskCondition::Tables
        | DiskCondition::Retired => {
            return None;
        }
    };
    Some(DiskProblem { code, description, next })
}

/// Returns the `WORST_DISK` gossip value for `disks`, which is empty if no disk has a problem.
pub fn worst_disk_gossip_value(disks: &[DiskDetails]) -> String {
    let with_problems = || disks.iter().filter(|disk| disk_problem(disk.condition, "").is_some());
    let Some(most_severe) = with_problems().max_by_key(|disk| disk.condition) else {
        return String::new();
    };
    let directory =
        if most_severe.folder.len() > PATH_BYTES_MAX { "FOLDER" } else { &most_severe.folder };
    format!("{} {} {directory}", most_severe.condition.name(), with_problems().count())
}

/// Returns the findings about the data disks and capacities of the nodes that are up.
pub(super) fn findings(peers: &[PeerState]) -> Vec<Diagnosis> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    up.flat_map(|peer| [disk_finding(peer), capacity_finding(peer)]).flatten().collect()
}

/// Returns whether `peer` rejects new data because it has reached its capacity, regardless of its
/// free disk space.
pub(super) fn is_at_capacity(peer: &PeerState) -> bool {
    peer.facts.get(CAPACITY_STATE).is_some_and(|state| state == REACHED)
}

fn disk_finding(peer: &PeerState) -> Option<Diagnosis> {
    let mut fields = peer.facts.get(WORST_DISK)?.splitn(3, ' ');
    let (condition, count, directory) = (fields.next()?, fields.next()?, fields.next()?);
    let condition = DiskCondition::ALL.into_iter().find(|known| known.name() == condition)?;
    let (DiskProblem { code, description, next }, name) =
        (disk_problem(condition, directory)?, name_of(peer));
    let is_restored = peer.facts.get(DISKS_RESTORED).is_some_and(|it| !it.is_empty());
    let progress = match condition {
        DiskCondition::Failed | DiskCondition::Missing if is_restored => {
            "; its data has been restored onto the other disks"
        }
        DiskCondition::Failed | DiskCondition::Missing => BEING_RESTORED,
        _ => "",
    };
    let more = match count {
        "1" => String::new(),
        count => format!(" ({count} of its disks need attention)"),
    };
    Some(code.diagnosis(
        &name,
        format!("disk {directory} of node {name} {description}{progress}{more}"),
        format!("on node {name}: {next}"),
    ))
}

fn capacity_finding(peer: &PeerState) -> Option<Diagnosis> {
    let name = name_of(peer);
    let set = format!("quorate layout stage set {name} --capacity SIZE && quorate layout commit");
    let (code, summary, next) = match peer.facts.get(CAPACITY_STATE)?.as_str() {
        REACHED => (
            HealthCode::CapacityReached,
            format!("node {name} has reached its capacity and rejects new data"),
            format!("delete objects, add nodes, or raise the capacity: {set}"),
        ),
        EXCEEDS => (
            HealthCode::CapacityExceedsDisks,
            format!(
                "the capacity of node {name} exceeds the size of its disks, so they will fill up \
                 before the node holds its share"
            ),
            format!("add a disk to node {name}, or lower the capacity: {set}"),
        ),
        _ => return None,
    };
    Some(code.diagnosis(&name, summary, next).with_remedy(Remedy::ChangeLayout))
}

/// Returns a finding if `node` is up and its storage as a whole is nearly full, full or stopped.
pub(super) fn disk_state_finding(node: &NodeStatus, peers: &[PeerState]) -> Option<Diagnosis> {
    let name = &node.name;
    let peer = peers.iter().find(|peer| peer.node == node.node_id);
    let directory =
        peer.and_then(|peer| peer.facts.get(FULL_DIRECTORY)).filter(|it| !it.is_empty());
    let directory = directory.map(|directory| format!(" ({directory})")).unwrap_or_default();
    let (code, summary, next) = match (node.liveness, node.disk) {
        (Liveness::Down, _) | (_, DiskState::Ok) => return None,
        // `DISK_HUNG` reports this case.
        _ if peer.is_some_and(|peer| StallReport::of(peer).blocks_writes) => return None,
        (_, DiskState::NearFull) => (
            HealthCode::DiskNearlyFull,
            format!("less than 10% of the disk space of node {name} is free"),
            format!("free space on the disk of node {name}, or delete objects"),
        ),
        (_, DiskState::Full) => (
            HealthCode::DiskFull,
            format!("the disk of node {name}{directory} is full and rejects new objects"),
            format!(
                "free space on that disk, add a disk to node.disks on node {name}, or delete \
                 objects and their old versions; space is reclaimed shortly after twice \
                 limits.request_deadline (1 minute by default)"
            ),
        ),
        (_, DiskState::Stopped) => (
            HealthCode::DiskStopped,
            format!("a write or fsync failed on node {name}, which now rejects all writes"),
            format!(
                "check the log and the disk of node {name}, then restart the node; if the log \
                 reports corrupt tables, stop the node, empty its data directory, run 'quorate \
                 node rebuild {name}' and start the node"
            ),
        ),
    };
    Some(code.diagnosis(name, summary, next))
}

#[cfg(test)]
mod tests {

    use super::{WORST_DISK, findings, worst_disk_gossip_value};
    use quorate_base::types::NodeId;
    use quorate_cluster::membership::{Liveness, PeerState};
    use quorate_store::{DiskCondition, DiskDetails};

    fn disk(directory: &str, condition: DiskCondition) -> DiskDetails {
        let directory = directory.to_owned();
        let (id, reason, space, stats, extents_left) = (None, None, None, None, None);
        DiskDetails {
            folder: directory,
            id,
            condition,
            reason,
            space,
            figures: stats,
            extents_left,
        }
    }

    fn peer(liveness: Liveness, disks: &[DiskDetails]) -> PeerState {
        let facts = [
            ("name".to_owned(), "n2".to_owned()),
            (WORST_DISK.to_owned(), worst_disk_gossip_value(disks)),
        ];
        PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: <_>::from_iter(facts),
        }
    }

    #[test]
    fn finding_names_the_worst_disk_and_the_remedy() {
        let disks = [
            disk("/mnt/a", DiskCondition::Retiring),
            disk("/mnt/disk b", DiskCondition::Failed),
            disk("/mnt/c", DiskCondition::Ok),
        ];

        let found = findings(&[peer(Liveness::Up, &disks)]);

        assert_eq!((found.len(), found[0].code.as_str()), (1, "DISK_FAILED"));
        assert!(found[0].summary.starts_with("disk /mnt/disk b of node n2 has failed"));
        assert!(found[0].summary.contains("2 of its disks"));
        assert!(found[0].next.contains("quorate disk replace /mnt/disk b"));
        assert!(
            findings(&[peer(Liveness::Down, &disks), peer(Liveness::Up, &disks[2..])]).is_empty()
        );
    }
}

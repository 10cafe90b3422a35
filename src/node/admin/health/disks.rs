//! Health findings about disks and capacities, derived from the facts that nodes publish through gossip.

use crate::admin::{DiskState, Finding, NodeStatus};
use crate::membership::{Liveness, PeerState};
use crate::node::admin::status::name_of;
use crate::node::disk::FULL_DIRECTORY;
use crate::node::disks::{EXCEEDS, REACHED, ROOM, WORST_DISK};
use crate::store::{DiskCondition, DiskFacts};

use super::codes::HealthCode;

/// Bytes of a folder that fit into a fact.
const FOLDER_BYTES_MAX: usize = 200;

/// The code of the finding about a disk, what has happened to it, and what to do.
pub(in crate::node) struct Trouble {
    code: HealthCode,
    what: &'static str,
    pub(in crate::node) next: String,
}

/// `None` if the disk needs nobody.
pub(in crate::node) fn trouble(condition: DiskCondition, folder: &str) -> Option<Trouble> {
    let or_lost = format!(
        "mount an empty disk there and type: quorate disk replace {folder}; or do without it: quorate disk retire \
         {folder}"
    );
    let (code, what, next) = match condition {
        DiskCondition::Failed => (
            HealthCode::DiskFailed,
            "has failed; its bytes are fetched to the other disks",
            or_lost,
        ),
        DiskCondition::Missing => (
            HealthCode::DiskMissing,
            "was not found; its bytes are fetched to the other disks",
            format!("mount it and start the node again; if it is lost, {or_lost}"),
        ),
        DiskCondition::Unused => (
            HealthCode::DiskUnused,
            "is named in node.disks and not used",
            format!(
                "quorate disk list says why; once the right disk is mounted there and empty: quorate disk replace \
                 {folder}"
            ),
        ),
        DiskCondition::Retiring => (
            HealthCode::DiskRetiring,
            "retires, and not all its bytes are on other disks yet",
            "leave the node running, and keep the others up; quorate disk list shows what is left"
                .into(),
        ),
        DiskCondition::Ok
        | DiskCondition::Full
        | DiskCondition::Tables
        | DiskCondition::Retired => {
            return None;
        }
    };
    Some(Trouble { code, what, next })
}

/// What peers are told of these disks.
pub(in crate::node) fn worst(disks: &[DiskFacts]) -> String {
    let troubled = || disks.iter().filter(|disk| trouble(disk.condition, "").is_some());
    let Some(worst) = troubled().max_by_key(|disk| disk.condition) else { return String::new() };
    let folder = if worst.folder.len() > FOLDER_BYTES_MAX { "FOLDER" } else { &worst.folder };
    format!("{} {} {folder}", worst.condition.name(), troubled().count())
}

/// What is wrong with the disks and the capacities of the nodes that are up.
pub(super) fn findings(peers: &[PeerState]) -> Vec<Finding> {
    let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
    up.flat_map(|peer| [disk_finding(peer), capacity_finding(peer)]).flatten().collect()
}

/// Whether a peer refuses clients for its capacity, whatever room its disks have.
pub(super) fn is_at_capacity(peer: &PeerState) -> bool {
    peer.facts.get(ROOM).is_some_and(|room| room == REACHED)
}

fn disk_finding(peer: &PeerState) -> Option<Finding> {
    let mut told = peer.facts.get(WORST_DISK)?.splitn(3, ' ');
    let (condition, count, folder) = (told.next()?, told.next()?, told.next()?);
    let condition = DiskCondition::ALL.into_iter().find(|known| known.name() == condition)?;
    let (Trouble { code, what, next }, name) = (trouble(condition, folder)?, name_of(peer));
    let more = match count {
        "1" => String::new(),
        count => format!(" ({count} of its disks need a look)"),
    };
    Some(code.finding(
        format!("disk {folder} of node {name} {what}{more}"),
        format!("on node {name}: {next}"),
    ))
}

fn capacity_finding(peer: &PeerState) -> Option<Finding> {
    let name = name_of(peer);
    let set = format!("quorate layout stage set {name} --capacity SIZE && quorate layout commit");
    let (code, summary, next) = match peer.facts.get(ROOM)?.as_str() {
        REACHED => (
            HealthCode::CapacityReached,
            format!("node {name} holds as much as its capacity allows, and refuses more"),
            format!("delete objects, add nodes, or raise it: {set}"),
        ),
        EXCEEDS => (
            HealthCode::CapacityExceedsDisks,
            format!(
                "the capacity of node {name} is more than its disks have: they are full before it has its share"
            ),
            format!("add a disk to node {name}, or lower it: {set}"),
        ),
        _ => return None,
    };
    Some(code.finding(summary, next))
}

/// What is wrong with the disk of a node that is up.
pub(super) fn finding(node: &NodeStatus, peers: &[PeerState]) -> Option<Finding> {
    let name = &node.name;
    let peer = peers.iter().find(|peer| peer.node == node.node_id);
    let directory =
        peer.and_then(|peer| peer.facts.get(FULL_DIRECTORY)).filter(|it| !it.is_empty());
    let directory = directory.map(|directory| format!(" ({directory})")).unwrap_or_default();
    let (code, summary, next) = match (node.liveness, node.disk) {
        (Liveness::Down, _) | (_, DiskState::Ok) => return None,
        (_, DiskState::NearFull) => (
            HealthCode::DiskNearlyFull,
            format!("less than a tenth of the disk of node {name} is free"),
            format!("make room on the disk of node {name}, or delete objects"),
        ),
        (_, DiskState::Full) => (
            HealthCode::DiskFull,
            format!("the disk of node {name}{directory} is full and rejects new objects"),
            format!(
                "free space on that disk, add a disk to node.disks of node {name}, or delete objects and their \
                 old versions; their space returns shortly after twice limits.request_deadline (default: 1 min)"
            ),
        ),
        (_, DiskState::Stopped) => (
            HealthCode::DiskStopped,
            format!("a write or sync failed on node {name}: it takes no writes any more"),
            format!(
                "look at the log and the disk of node {name}, then restart it; if the log reports damaged \
                 tables, stop it, empty its data directory, run 'quorate node rebuild {name}' and start it"
            ),
        ),
    };
    Some(code.finding(summary, next))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{WORST_DISK, findings, worst};
    use crate::membership::{Liveness, PeerState};
    use crate::store::{DiskCondition, DiskFacts};
    use crate::types::NodeId;

    fn disk(folder: &str, condition: DiskCondition) -> DiskFacts {
        let folder = folder.to_owned();
        let (id, reason, space, figures, extents_left) = (None, None, None, None, None);
        DiskFacts { folder, id, condition, reason, space, figures, extents_left }
    }

    fn peer(liveness: Liveness, disks: &[DiskFacts]) -> PeerState {
        let facts = [("name".to_owned(), "n2".to_owned()), (WORST_DISK.to_owned(), worst(disks))];
        PeerState {
            node: NodeId::from_bytes([1; 16]),
            boot: 1,
            peer_address: "127.0.0.1:9002".parse().unwrap(),
            liveness,
            facts: BTreeMap::from(facts),
        }
    }

    #[test]
    fn peers_name_the_worst_disk_of_a_node_and_what_to_type() {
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

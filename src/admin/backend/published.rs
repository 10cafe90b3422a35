//! The gossip values that a node publishes about itself, and that the health checks of all nodes read.
//!
//! Nodes of different releases read each other's values, so a key and its format must never change.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::types::{ByteCount, Medium, NodeId};
use quorate_cluster::membership::{Liveness, PeerState, facts};

use super::health::availability::NodeAbility;
use crate::admin_api::{DiskState, LinkState, MediumUsage};

/// The gossip key for the disk that most needs attention. The value holds the disk's condition, the
/// number of disks with a problem, and the disk's directory.
pub const WORST_DISK: &str = "worst_disk";

/// The gossip key that is not empty if disks are offline and none of them has data left to restore.
pub const DISKS_RESTORED: &str = "disks_restored";

/// The gossip key for the capacity state. The value is [`REACHED`], [`EXCEEDS`] or empty.
pub const CAPACITY_STATE: &str = "room";

/// The capacity state of a node that rejects new data.
pub const REACHED: &str = "reached";

/// The capacity state of a node whose disks are smaller than its capacity.
pub const EXCEEDS: &str = "exceeds";

/// The gossip key for the directory whose disk is full. The value is empty if no disk is full.
pub const FULL_DIRECTORY: &str = "full_directory";

/// The gossip key for the [`StallReport`] as JSON. It is absent until the first stall.
pub const STALLS: &str = "disk_stalls";

/// The gossip key of a node's [`PublishedMedia`].
pub const MEDIA_FACT: &str = "media";

/// The gossip key for the node's worst links, as `ID:STATE` pairs separated by commas.
pub const LINK_FAULTS: &str = "link_faults";

/// The gossip key that tells peers whether this node can vote. After a restart, the value is `no`
/// until a majority of the members has confirmed that the node's data directory is current.
pub const CONFIRMED: &str = "confirmed";

/// The gossip key for the highest revision that a node's release supports.
pub const SUPPORTED_FACT: &str = "supported_revision";

/// The gossip key that a node publishes once it has been told to stop.
pub const STOPPING: &str = "stopping";

/// The gossip key for the reason why the last backup failed. The value is empty after a success.
pub const BACKUP_FAULT: &str = "backup_fault";

/// The gossip key that a node publishes if its data disks store the current cluster secret.
pub const SECRET_ON_DISKS: &str = "secret_on_disks";

/// The gossip key for the node's worst Vault fault. The value is `LEVEL KIND MESSAGE`, or empty if there
/// is no fault.
pub const VAULT_FAULT: &str = "vault";

/// The wait after which a disk is reported as hung.
pub const HUNG_AFTER: Duration = Duration::from_secs(10);

/// The duration from which a probe counts as slow.
pub const SLOW_PROBE: Duration = Duration::from_millis(400);

/// The round-trip time from which a link counts as slow.
pub const SLOW_ROUND_TRIP: Duration = Duration::from_millis(250);

/// Returns the operations that node `id` can perform for its partitions, according to gossip.
pub fn ability(peers: &[PeerState], id: NodeId) -> NodeAbility {
    let denies = |peer: &PeerState, fact: &str| peer.facts.get(fact).is_some_and(|it| it == "no");
    match peers.iter().find(|peer| peer.node == id && peer.liveness == Liveness::Up) {
        None => NodeAbility::Down,
        Some(peer) if !published_disk_state(peer).takes_writes() => NodeAbility::ReadOnly,
        Some(peer) if denies(peer, facts::VOTES) || denies(peer, CONFIRMED) => {
            NodeAbility::NonVoting
        }
        Some(_) => NodeAbility::Up,
    }
}

/// Returns whether `peer` has announced that it is about to stop.
pub fn is_draining(peer: &PeerState) -> bool {
    peer.facts.contains_key(STOPPING)
}

/// Returns the faulty links that `peer` publishes, by destination.
pub fn published_faults(peer: &PeerState) -> impl Iterator<Item = (NodeId, LinkState)> {
    peer.facts.get(LINK_FAULTS).map_or("", String::as_str).split(',').filter_map(|pair| {
        let (node, state) = pair.split_once(':')?;
        Some((node.parse().ok()?, LinkState::ALL.into_iter().find(|it| it.name() == state)?))
    })
}

/// Returns the disk state that `peer` publishes. A node counts as stopped while a hang blocks all
/// of its writes.
pub fn published_disk_state(peer: &PeerState) -> DiskState {
    if StallReport::of(peer).blocks_writes {
        return DiskState::Stopped;
    }
    let published = peer.facts.get(facts::DISK);
    let state =
        DiskState::ALL.into_iter().find(|state| published.is_some_and(|t| t == state.name()));
    state.unwrap_or_default()
}

/// The hung and slow disks of a node. It holds no durations, so that it rarely changes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StallReport {
    /// The disks that do not respond.
    pub hung: Option<AffectedDisks>,
    /// The disks whose fsyncs are slow.
    pub slow: Option<AffectedDisks>,
    /// Whether the metadata disk or every data disk is hung.
    pub blocks_writes: bool,
}

/// The disks of a node that share a problem.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedDisks {
    /// The directory of the first disk.
    pub directory: String,
    /// The number of disks.
    pub count: u64,
}

impl StallReport {
    /// Returns the report that `peer` publishes.
    pub fn of(peer: &PeerState) -> Self {
        peer.facts
            .get(STALLS)
            .and_then(|it| serde_json::from_slice(it.as_bytes()).ok())
            .unwrap_or_default()
    }
}

/// The usage that a node gossips.
#[derive(Debug, PartialEq)]
pub struct PublishedMedia {
    /// The usage of each medium.
    pub media: [MediumUsage; Medium::ALL.len()],
    /// The size of the metadata store, in bytes.
    pub metadata: u64,
    /// The media that lack the space to take back their misplaced extents.
    pub full: Vec<Medium>,
}

/// The JSON form of [`PublishedMedia`]. It has no field names, because a gossip value is limited to
/// [`facts::VALUE_BYTES_MAX`].
type Compact = ([[u64; 7]; Medium::ALL.len()], u64, Vec<Medium>);

impl PublishedMedia {
    /// Returns the usage of `peer`, or `None` if the peer is starting.
    pub fn of(peer: &PeerState) -> Option<Self> {
        Self::decode(peer.facts.get(MEDIA_FACT)?)
    }

    /// Returns the gossip value.
    pub fn encode(&self) -> String {
        let amounts = self.media.map(|it| {
            [
                it.disks,
                it.is_counting.into(),
                it.total.0,
                it.free.0,
                it.raw.0,
                it.held.0,
                it.misplaced.0,
            ]
        });
        let compact: Compact = (amounts, self.metadata, self.full.clone());
        serde_json::to_string(&compact).unwrap_or_default()
    }

    fn decode(text: &str) -> Option<Self> {
        let (amounts, metadata, full): Compact = serde_json::from_slice(text.as_bytes()).ok()?;
        let media = Medium::ALL.map(|medium| {
            let [disks, counting, bytes @ ..] = amounts[medium as usize];
            let [total, free, raw, held, misplaced] = bytes.map(ByteCount);
            MediumUsage {
                medium,
                disks,
                total,
                free,
                raw,
                held,
                misplaced,
                is_counting: counting > 0,
            }
        });
        Some(Self { media, metadata, full })
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteCount, Medium, MediumUsage, PublishedMedia};

    #[test]
    fn the_usage_of_a_node_with_petabytes_fits_into_a_gossip_value() {
        let [total, free, raw, held, misplaced] =
            [50, 40, 30, 20, 10].map(|it| ByteCount(it << 50));
        let usage = |medium| MediumUsage {
            medium,
            disks: 999,
            total,
            free,
            raw,
            held,
            misplaced,
            is_counting: true,
        };
        let published = PublishedMedia {
            media: Medium::ALL.map(usage),
            metadata: 1 << 50,
            full: Medium::ALL.into(),
        };

        let text = published.encode();
        assert!(text.len() <= quorate_cluster::membership::facts::VALUE_BYTES_MAX, "{text}");
        assert_eq!(PublishedMedia::decode(&text), Some(published));
    }
}

//! The replicated extent row, which records whether an extent should exist, and its merge rule.
//!
//! Each replica derives the live row from its own seal (the extent's commit record in the segment
//! log), so all replicas have the same row without communicating. The only later transition is from
//! live to deleted, and a deleted row stays deleted regardless of later writes.

use serde::{Deserialize, Serialize};

use quorate_base::causality::{Actor, HybridTime, Stamp};
use quorate_base::codec::Format;
use quorate_base::types::{ExtentId, NodeId};
use quorate_cluster::tables::{Record, TableId, Version};

use super::extent::{ErasureCoding, ExtentRecord, ExtentRef, ObjectName, Origin, format_number};

/// Whether an extent should exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExtentState {
    /// The replicas must store the extent's bytes.
    #[serde(rename = "l")]
    Live,
    /// The extent is unreferenced and its bytes are deleted. This is permanent, because ids are
    /// never reused.
    #[serde(rename = "g")]
    Gone,
}

/// The replicated row of an extent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRow {
    /// The row's version.
    #[serde(rename = "v")]
    pub version: Version,
    /// Length of the extent in bytes.
    #[serde(rename = "l")]
    pub length: u64,
    /// The replication factor of the object's rows, and of the extent unless it is erasure-coded.
    #[serde(rename = "n")]
    pub n: u8,
    /// The time at which the write started, before any byte was stored.
    #[serde(rename = "b")]
    pub begun: HybridTime,
    /// The object that the extent belongs to, or `None` for extents written by the first release.
    #[serde(rename = "o")]
    pub object: Option<ObjectName>,
    /// Whether the extent should exist.
    #[serde(rename = "s")]
    pub state: ExtentState,
    /// The coding parameters, or `None` if the extent is replicated.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub coded: Option<ErasureCoding>,
}

impl Format for ExtentRow {
    const NAME: &'static str = "extent row";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 2;

    fn number(&self) -> u16 {
        format_number(self.object.as_ref())
    }
}

impl ExtentRow {
    /// Derives the row of a sealed extent. The result is the same on every node.
    #[must_use]
    pub fn live(record: &ExtentRecord) -> Self {
        let unknown = NodeId::from_bytes([0; 16]);
        let node = record.origin.as_ref().map_or(unknown, |origin| origin.writer);
        let actor = Actor { node, boot: 0, stint: 0 };
        let stamp = Stamp { time: record.begun, node };
        Self {
            version: Version::succeed(None, actor, stamp, 0),
            length: record.length,
            n: record.n,
            begun: record.begun,
            object: record.origin.as_ref().map(|origin| origin.object.clone()),
            state: ExtentState::Live,
            coded: record.coded.clone(),
        }
    }

    /// Returns the reference to this extent that an object record stores.
    #[must_use]
    pub fn named(&self, id: ExtentId) -> ExtentRef {
        let code = self.coded.as_ref().map(|coded| coded.code);
        ExtentRef { id, length: self.length, code }
    }

    /// Creates the tombstone of an extent. A replica assigns its version.
    #[must_use]
    pub fn gone(length: u64, n: u8, object: Option<ObjectName>) -> Self {
        Self {
            version: Version::unminted(),
            length,
            n,
            begun: HybridTime::default(),
            object,
            state: ExtentState::Gone,
            coded: None,
        }
    }

    /// Builds the record for sealing this extent's bytes. For an erasure-coded extent, the caller
    /// must set the fragment number.
    #[must_use]
    pub fn record(&self, routing: &[u8]) -> ExtentRecord {
        let writer = self.version.stamp.node;
        ExtentRecord {
            length: self.length,
            routing: routing.to_vec(),
            n: self.n,
            begun: self.begun,
            origin: self.object.clone().map(|object| Origin { writer, object }),
            hinted_for: None,
            coded: self.coded.clone(),
            fragment: 0,
        }
    }
}

impl Record for ExtentRow {
    const TABLE: TableId = TableId::Extents;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn merge(self, other: Self) -> Self {
        let mine = (self.state, self.version.order());
        let (mut winner, loser) = if mine >= (other.state, other.version.order()) {
            (self, other)
        } else {
            (other, self)
        };
        // The winner retains its own timestamp even if the loser's is later. Otherwise the merge
        // would not be associative.
        winner.version.absorb(&loser.version);
        winner
    }

    fn can_lose(&self) -> bool {
        // A write to an extent row never has to be retried after it loses a merge. A tombstone wins
        // even without a newer version, and it is correct for a live row to lose to a tombstone.
        false
    }

    fn is_tombstone(&self) -> bool {
        self.state == ExtentState::Gone
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{ExtentRow, ExtentState};
    use crate::extent::{ExtentRecord, ObjectName, Origin};
    use quorate_base::causality::{Actor, HybridTime, Stamp};
    use quorate_base::codec::{decode_format, encode_format};
    use quorate_base::types::NodeId;
    use quorate_cluster::tables::{Record, Version};

    fn record(writer: u8, begun: u64) -> ExtentRecord {
        let object = ObjectName { routing: "bucket+shard".into(), sort: "key".into() };
        ExtentRecord {
            length: 700_000,
            routing: vec![3; 16],
            n: 3,
            begun: HybridTime(begun),
            origin: Some(Origin { writer: NodeId::from_bytes([writer; 16]), object }),
            hinted_for: None,
            coded: None,
            fragment: 0,
        }
    }

    /// Generates the rows that replicas may hold for one extent: the single live row, or one of
    /// several tombstones.
    fn rows() -> impl Strategy<Value = ExtentRow> {
        let live = Just(ExtentRow::live(&record(1, 5)));
        let gone = (0_u8..3, 0_u64..9).prop_map(|(node, time)| {
            let node = NodeId::from_bytes([node; 16]);
            let actor = Actor { node, boot: 1, stint: time };
            let stamp = Stamp { time: HybridTime(time), node };
            let mut row = ExtentRow::gone(700_000, 3, None);
            row.set_version(Version::succeed(None, actor, stamp, 0));
            row
        });
        prop_oneof![live, gone]
    }

    proptest! {
        #[test]
        fn merging_extent_rows_is_commutative_associative_and_idempotent(
            a in rows(), b in rows(), c in rows(),
        ) {
            prop_assert_eq!(a.clone().merge(b.clone()), b.clone().merge(a.clone()));
            prop_assert_eq!(
                a.clone().merge(b.clone()).merge(c.clone()),
                a.clone().merge(b.clone().merge(c.clone()))
            );
            prop_assert_eq!(a.clone().merge(a.clone()), a);
        }

        #[test]
        fn tombstone_wins_over_any_later_live_row(a in rows(), later in 0_u64..99) {
            let gone = a.clone().merge(ExtentRow::gone(700_000, 3, None));

            let again = gone.merge(ExtentRow::live(&record(1, later)));

            prop_assert_eq!(again.state, ExtentState::Gone);
        }
    }

    #[test]
    fn all_replicas_derive_the_same_row() {
        let mut hinted = record(1, 5);
        hinted.hinted_for = Some(NodeId::from_bytes([9; 16]));

        let rows = [ExtentRow::live(&record(1, 5)), ExtentRow::live(&hinted)];

        assert_eq!(encode_format(&rows[0]).unwrap(), encode_format(&rows[1]).unwrap());
    }

    #[test]
    fn fetched_extent_gets_its_original_record() {
        let lost = record(1, 5);

        let fetched = ExtentRow::live(&lost).record(&lost.routing);

        assert_eq!(fetched, lost);
    }

    #[test]
    fn extent_row_round_trips() {
        let row = ExtentRow::live(&record(2, 7));

        let stored = encode_format(&row).unwrap();

        assert_eq!(decode_format::<ExtentRow>(&stored).unwrap(), row);
    }
}

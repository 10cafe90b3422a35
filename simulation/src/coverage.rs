//! Coverage tracking: counts the coverage probes and crash points that a run reaches, and the
//! crashes injected at each crash point.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_base::types::NodeId;

/// All crash points in production code. A test checks this list against the sources.
pub const POINTS: &[&str] = &[
    "Paxos round decided, response not sent",
    "body re-encoded, record not changed",
    "body stored, object record not written",
    "bucket fenced, not yet deleted",
    "catch-up recorded but not reported",
    "change delivered, not acknowledged",
    "compaction copies synced but index rows not yet moved",
    "completion recorded, object not created",
    "data stored in a new class, record not updated",
    "extent fetched but row not yet refreshed",
    "extent freed, queue entry not removed",
    "fence raised, partition not verified yet",
    "hints delivered, not deleted yet",
    "layout decided but not distributed",
    "leaves recomputed after a split, still marked as stale",
    "object created conditionally, upload not marked",
    "object created, upload not marked",
    "overflow row stored, object record not trimmed",
    "pack referenced by some of its members",
    "pack stored, records not changed",
    "partition verified, tombstones not purged yet",
    "previous replicas merged, catch-up not recorded",
    "purge watermark raised, nothing erased yet",
    "replica stored, not linked",
    "row durable",
    "row of a sealed extent written",
    "rows handed off but not deleted",
    "segment synced but rows not yet derived",
    "segments checkpointed but not yet unlinked",
    "split state inherited, layout not active",
    "version deleted, object record not checked",
    "version stored, object record not replaced",
    "versioned row durable",
    "vote durable, response not sent",
    "watermark raised",
    "write reached its quorum, response not sent",
];

/// All coverage probes in production code. A test checks this list against the sources.
pub const MARKS: &[&str] = &[
    "Merkle leaves are recomputed",
    "a Paxos operation continues on a new replica set",
    "a Paxos round resolves a read conflict",
    "a body is compressed",
    "a body is re-encoded",
    "a body moves from a pack to its own extent",
    "a bucket gets another number of metadata replicas",
    "a completion finds that its base was replaced",
    "a completion finds that the upload was aborted",
    "a completion is resumed",
    "a completion loses a race with another write",
    "a corrupt chunk is detected",
    "a dead segment is removed",
    "a duplicate fragment is replaced",
    "a fallback node replaces a replica",
    "a fence rejects a late write",
    "a fragment is decoded from other fragments",
    "a fragment is dropped because a replica has the same one",
    "a fully replicated table is read in full",
    "a gateway waits for its turn",
    "a hint is delivered",
    "a hinted row is retained for another replica",
    "a joining node waits until registry changes in flight are committed",
    "a joining replica caught up",
    "a joining replica waited for a row to be rewritten",
    "a last-write-wins write meets a ballot from a later bucket epoch",
    "a lifecycle rule expires a version",
    "a member is marked out",
    "a member is taken back in",
    "a member is written off",
    "a member recovered an undistributed layout",
    "a member resolves a registry change that it accepted",
    "a member that is out becomes a sole holder",
    "a member that was written off has emptied its disks",
    "a merge combines concurrent values",
    "a misplaced extent returns to its medium",
    "a new version loses a race with another",
    "a node dropped its non-owned rows",
    "a pack is found unreferenced",
    "a pack is freed",
    "a pack is re-encoded",
    "a plan places ranges",
    "a possible orphan is checked against a quorum",
    "a promise blocks a value that another replica holds",
    "a purge proceeds without a member's confirmation",
    "a purged row is not resurrected",
    "a quota rejects a write",
    "a read deletes an expired key with siblings",
    "a read ignores a replica that differs from the majority",
    "a read is hedged",
    "a read repairs a stale replica",
    "a read waits for the data directory to be confirmed as current",
    "a reassigned replica resets its purge watermark",
    "a register write finds that the bucket changed",
    "a replica declines an offer",
    "a replica that is being rebuilt declines a read",
    "a request deletes an expired register",
    "a reserved version is released",
    "a reserved version never reaches its replica",
    "a scan continues in the next range",
    "a scan replaces the index of a pack",
    "a seal is replayed",
    "a sibling responds with its time",
    "a sparse pack is repacked",
    "a stranded extent is unreferenced",
    "a torn tail is truncated",
    "a version deletion loses a race",
    "a version update loses a race",
    "a wiped node rejects a request that started before it rejoined",
    "a wiped node votes again",
    "a write finds that the bucket changed",
    "a write is versioned again above a newer write",
    "all buckets are listed",
    "an accept does not resurrect a purged row",
    "an actor replaces its increments with their sum",
    "an exchange erases a row that the peer purged",
    "an exchange scans a partition",
    "an expired hint is delivered to the other replicas",
    "an extent is fetched",
    "an extent is freed",
    "an extent is moved to another disk",
    "an extent on an offline disk is flagged as missing",
    "an in-place update loses a race",
    "an index shard is split",
    "an object moves to another storage class",
    "an offer decides a write",
    "an older version becomes current again",
    "an orphan is found",
    "diverged replicas delay the fence",
    "operations share a Paxos round",
    "promises of keys without a record were purged",
    "the dispatcher reads overflow rows",
    "tombstones were purged",
];

/// A pending crash: the node is killed when it next reaches the crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArmedCrash {
    /// The node to kill.
    pub node: NodeId,
    /// The name of the crash point.
    pub point: &'static str,
}

/// Counters by name.
pub type Counts = BTreeMap<&'static str, u64>;

#[derive(Default)]
struct State {
    hits: Counts,
    crashes: Counts,
    armed: Vec<ArmedCrash>,
}

/// The coverage counters of one run. Clones share the same state.
#[derive(Clone, Default)]
pub struct Coverage {
    state: Arc<Mutex<State>>,
}

impl Coverage {
    /// Schedules a crash for the next time that the node reaches the crash point.
    pub fn arm(&self, armed: ArmedCrash) {
        self.state.lock().armed.push(armed);
    }

    /// Cancels all pending crashes of `node`.
    pub fn disarm(&self, node: NodeId) {
        self.state.lock().armed.retain(|armed| armed.node != node);
    }

    /// Records a hit of a coverage probe or crash point.
    pub fn pass(&self, name: &'static str) {
        *self.state.lock().hits.entry(name).or_default() += 1;
    }

    /// Returns whether `node` must crash at `point`. Each armed crash fires only once.
    #[must_use]
    pub fn dies(&self, node: NodeId, point: &'static str) -> bool {
        let mut state = self.state.lock();
        let armed = state.armed.iter().position(|armed| *armed == ArmedCrash { node, point });
        let Some(index) = armed else { return false };
        state.armed.remove(index);
        *state.crashes.entry(point).or_default() += 1;
        true
    }

    /// Returns the hit count of each coverage probe and crash point.
    #[must_use]
    pub fn passed(&self) -> Counts {
        self.state.lock().hits.clone()
    }

    /// Returns the number of crashes injected at each crash point.
    #[must_use]
    pub fn died(&self) -> Counts {
        self.state.lock().crashes.clone()
    }
}

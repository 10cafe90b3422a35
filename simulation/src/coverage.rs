//! Coverage tracking: counts the coverage probes and crash points that a run reaches, and the
//! crashes injected at each crash point.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::types::NodeId;

/// All crash points in production code. A test checks this list against the sources.
pub const POINTS: &[&str] = &[
    "a round decided, not answered",
    "body re-encoded, record not changed",
    "body stored, head not written",
    "bucket fenced, not yet deleted",
    "bytes stored in another class, record not changed",
    "completion written down, object not made",
    "copies synced, rows not moved",
    "copy counts, nobody told",
    "extent fetched, row not refreshed",
    "extent freed, note not struck off",
    "extent registered, not noted",
    "fenced, not yet proven",
    "floor raised",
    "floor raised, nothing purged yet",
    "hints delivered, not struck off",
    "layout decided, nobody told",
    "minted row durable",
    "object made in a round, upload not marked",
    "object made, upload not marked",
    "owners merged, copy does not count yet",
    "proven, not yet purged",
    "row durable",
    "rows handed on, not let go",
    "segment synced, rows not derived",
    "segments settled, not unlinked",
    "version deleted, head not looked at",
    "version stored, head not replaced",
    "vote durable, not told",
    "write at its quorum, not answered",
];

/// All coverage probes in production code. A test checks this list against the sources.
pub const MARKS: &[&str] = &[
    "a body is re-encoded",
    "a change in place is overtaken",
    "a change of a version is overtaken",
    "a completion finds something else than stood when it began",
    "a completion finds that it was given up",
    "a completion is overtaken by another write",
    "a completion is taken up again",
    "a copy that is being rebuilt does not count",
    "a damaged chunk is found",
    "a dead segment is removed",
    "a fence keeps a late write out",
    "a fragment goes that an owner has, too",
    "a fragment is rebuilt from others",
    "a fragment that is held twice gives way",
    "a full copy is read whole",
    "a guest's row is kept for another owner",
    "a hint is delivered",
    "a lifecycle rule ends something",
    "a member ends a change that it voted for",
    "a member follows a layout that nobody told it",
    "a new version is overtaken by another",
    "a newcomer waits until a row is written anew",
    "a newcomer waits until the changes under way are decided",
    "a newcomer's copy counts",
    "a node lets go what it does not own",
    "a node that gets its seat back forgets its floor",
    "a node that was emptied votes again",
    "a plain write meets rounds of a later era",
    "a promise keeps a row out that another owner holds",
    "a quota refuses a write",
    "a read is hedged",
    "a read passes an owner by that holds something else",
    "a read repairs an owner",
    "a read waits until a folder is trusted",
    "a register's write meets a bucket that was changed",
    "a round goes on among other owners",
    "a round settles what a read found",
    "a row that was outlived is kept out",
    "a seal is replayed",
    "a stranded extent is unreferenced",
    "a torn tail is cut",
    "a vote on a row that was outlived is kept out",
    "a write is minted again above a newer one",
    "a write meets a bucket that was changed",
    "an aged hint is settled with the other owners",
    "an emptied node refuses what began before it came back",
    "an exchange erases what was purged elsewhere",
    "an extent is fetched",
    "an extent is freed",
    "an extent is moved to another disk",
    "an extent of a disk that is out is flagged",
    "an object moves to another storage class",
    "an older version becomes current again",
    "an orphan is found",
    "concurrent values meet",
    "leaves are counted again",
    "owners that differ keep the past open",
    "promises of keys without a record are purged",
    "somebody stands in for an owner",
    "the deletion of a version is overtaken",
    "tombstones are purged",
];

/// A pending crash: the node is killed when it next reaches the crash point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Armed {
    /// The node to kill.
    pub node: NodeId,
    /// The name of the crash point.
    pub point: &'static str,
}

/// Counters by name.
pub type Counts = BTreeMap<&'static str, u64>;

#[derive(Default)]
struct State {
    passed: Counts,
    died: Counts,
    armed: Vec<Armed>,
}

/// The coverage counters of one run. Clones share the same state.
#[derive(Clone, Default)]
pub struct Coverage {
    state: Arc<Mutex<State>>,
}

impl Coverage {
    /// Schedules a crash for the next time that the node reaches the crash point.
    pub fn arm(&self, armed: Armed) {
        self.state.lock().armed.push(armed);
    }

    /// Cancels all pending crashes of `node`.
    pub fn disarm(&self, node: NodeId) {
        self.state.lock().armed.retain(|armed| armed.node != node);
    }

    /// Records a hit of a coverage probe or crash point.
    pub fn pass(&self, name: &'static str) {
        *self.state.lock().passed.entry(name).or_default() += 1;
    }

    /// Returns whether `node` must crash at `point`. Each armed crash fires only once.
    #[must_use]
    pub fn dies(&self, node: NodeId, point: &'static str) -> bool {
        let mut state = self.state.lock();
        let armed = state.armed.iter().position(|armed| *armed == Armed { node, point });
        let Some(place) = armed else { return false };
        state.armed.remove(place);
        *state.died.entry(point).or_default() += 1;
        true
    }

    /// Returns the hit count of each coverage probe and crash point.
    #[must_use]
    pub fn passed(&self) -> Counts {
        self.state.lock().passed.clone()
    }

    /// Returns the number of crashes injected at each crash point.
    #[must_use]
    pub fn died(&self) -> Counts {
        self.state.lock().died.clone()
    }
}

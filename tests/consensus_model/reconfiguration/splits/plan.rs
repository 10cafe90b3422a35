//! Configurations of the split model, and the layouts that the production code computes for them.

use bytes::Bytes;
use quorate_base::reconfiguration::{
    ProposedReplica, ReplicaAssignment, ReplicaAssignments, ReplicaProgress, SplitBuilder,
};
use quorate_base::ring::{
    Capacity, Epoch, Layout, LayoutAssignment, LayoutDraft, LayoutVersion, Member, Partition,
    PartitionCount, Reassignment,
};
use quorate_base::types::{ClusterId, NodeId, Zone};

use crate::plan::node;
use crate::reconfiguration::plan::{disk, faults};

/// The indexes of the two keys. The client writes only the upper key.
pub(super) const LOWER: usize = 0;
pub(super) const UPPER: usize = 1;

/// The number of nodes. The first three are the initial replicas.
pub(super) const NODES: usize = 4;
const REPLICATION_FACTOR: u8 = 3;

/// The nodes that leave and join in a [`Step::Move`].
const LEAVING: NodeId = node(3);
const JOINING: NodeId = node(4);

/// The nonce of every layout.
const NONCE: u32 = 0x30;

/// The routing key of the index shard, and the object key at which the shard is split.
const SHARD: Bytes = Bytes::from_static(b"shard");
const BOUNDARY: Bytes = Bytes::from_static(b"m");

/// A change that the metadata voters decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The shard moves from its ring partition into one range.
    LeaveRing,
    /// The shard is divided between the two keys.
    Split,
    /// The ring doubles, which divides the ring partition between the two keys.
    Double,
    /// In the partition of the upper key, node 4 replaces node 3.
    Move,
    /// The layout records that the joining replica has caught up.
    CaughtUp,
    /// The layout records that the former replica has handed off its rows.
    HandedOff,
}

/// The value of a key on one node. All values are older than the purge watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Value {
    Absent,
    /// The initial value, which is acknowledged for both keys.
    Old,
    /// The value of the client's put.
    New,
    /// The tombstone of the client's delete.
    Deleted,
}

/// The configuration of one model run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) name: &'static str,
    /// The steps that all nodes have already adopted in the initial state.
    pub(super) setup: &'static [Step],
    pub(super) steps: &'static [Step],
    /// The value that the client writes.
    pub(super) write: Option<Value>,
    /// The key whose initial value node 1 has missed.
    pub(super) missed: Option<usize>,
    /// Whether a repair round purges the partition of the upper key.
    pub(super) purges: bool,
    /// Whether node 2 has lost its disk and is rebuilding.
    pub(super) rebuilds: bool,
    pub(super) fault: Option<Fault>,
}

impl Plan {
    pub(super) fn has_fault(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// Returns the initial layout, followed by the layout after each step.
    pub(super) fn layouts(&self) -> Vec<Layout> {
        let member = |name: u8| Member {
            node: node(name),
            zone: Zone::new("zone"),
            capacity: Capacity(1),
            tags: Vec::new(),
        };
        let (cluster, partitions) = (ClusterId::from_bytes([1; 16]), PartitionCount::new(1));
        let first = Layout::first(cluster, partitions.unwrap(), [1, 2, 3, 4].map(member).to_vec());
        let first = first.unwrap();
        let lists = vec![[1, 2, 3, 4].map(node).to_vec()];
        let mut layouts =
            vec![first.succeeded(LayoutDraft { lists, ..first.successor() }).unwrap()];
        for step in self.setup.iter().chain(self.steps) {
            let last = &layouts[layouts.len() - 1];
            layouts.push(last.succeeded(self.draft(last, *step)).unwrap());
        }
        layouts.split_off(self.setup.len())
    }

    /// Returns the partition of a key. A doubling separates routing keys, and a split separates the
    /// object keys of one routing key.
    pub(super) fn partition(&self, layout: &Layout, key: usize) -> Partition {
        match self.steps.contains(&Step::Double) {
            true => layout.partition_of_key([b"\x10", b"\x90"][key], b"a"),
            false => layout.partition_of_key(&SHARD, [b"a", b"z"][key]),
        }
    }

    fn draft(&self, layout: &Layout, step: Step) -> LayoutDraft {
        let (partition, mut draft) = (self.partition(layout, UPPER), layout.successor());
        let mut builder = SplitBuilder::new(layout, NONCE).unwrap();
        match step {
            Step::LeaveRing => {
                builder.set_replicas(&SHARD, REPLICATION_FACTOR, REPLICATION_FACTOR).unwrap();
                draft = builder.finish().unwrap();
            }
            Step::Split => {
                builder.split(&SHARD, REPLICATION_FACTOR, &[BOUNDARY]).unwrap();
                draft = self.with_faulty_halves(layout, builder.finish().unwrap());
            }
            Step::Double => draft = builder.double_ring().unwrap(),
            Step::Move => draft = moved(layout, partition),
            Step::CaughtUp => reassignment(&mut draft, partition).before.clear(),
            Step::HandedOff => reassignment(&mut draft, partition).leaving.clear(),
        }
        draft
    }

    /// Plants the faults that concern the layout of a split.
    fn with_faulty_halves(&self, layout: &Layout, mut draft: LayoutDraft) -> LayoutDraft {
        let split = layout.succeeded(draft.clone()).unwrap();
        let [lower, upper] = [LOWER, UPPER].map(|key| self.partition(&split, key));
        match self.fault {
            Some(Fault::LowerHalfKeepsEpoch) => {
                reassignment(&mut draft, lower).epoch = layout.epoch(lower);
            }
            Some(Fault::FormerReplicaNotInherited) => {
                reassignment(&mut draft, upper).leaving.clear();
            }
            Some(Fault::AssignmentNotInherited) => {
                let state = reassignment(&mut draft, upper);
                state.assignments = vec![LayoutAssignment { node: JOINING, since: state.epoch }];
            }
            _ => {}
        }
        draft
    }
}

fn reassignment(draft: &mut LayoutDraft, partition: Partition) -> &mut Reassignment {
    draft.rebalance.reassignments.get_mut(&partition).unwrap()
}

pub(super) fn assignments(layout: &Layout, partition: Partition) -> ReplicaAssignments {
    ReplicaAssignments::of(layout, partition, usize::from(REPLICATION_FACTOR))
}

/// Returns the next layout, in which node 4 replaces node 3. The plans move a replica only once, so
/// the move never has to wait for an earlier one.
fn moved(layout: &Layout, partition: Partition) -> LayoutDraft {
    let current = assignments(layout, partition);
    let propose = |assignment: &ReplicaAssignment| match assignment.node == LEAVING {
        true => ProposedReplica::Given { node: JOINING, disk: disk(4) },
        false => ProposedReplica::Kept(assignment.node),
    };
    let proposed: Vec<ProposedReplica> = current.owners.iter().map(propose).collect();
    let epoch = Epoch::of(LayoutVersion(layout.version().0 + 1), NONCE);
    let next = current.next(&proposed, &ReplicaProgress::default(), epoch).unwrap();
    let stored = |assignments: &[ReplicaAssignment]| {
        assignments.iter().map(|it| LayoutAssignment { node: it.node, since: it.since }).collect()
    };
    let (assignments, before) = (stored(&next.owners), stored(&next.before));
    let mut draft = layout.successor();
    let state = Reassignment { epoch, assignments, before, leaving: next.leaving };
    draft.rebalance.reassignments.insert(partition, state);
    let list = next.owners.iter().map(|assignment| assignment.node).chain([LEAVING]).collect();
    let mut ranges = draft.rebalance.splits.shards.iter_mut().flat_map(|shard| &mut shard.ranges);
    match ranges.find(|range| range.partition == partition) {
        Some(range) => range.nodes = list,
        None => draft.lists[layout.ring_index(partition).unwrap()] = list,
    }
    draft
}

faults! {
    /// The lower half keeps the epoch of its parent, so a stale gateway takes it for the whole.
    LowerHalfKeepsEpoch,
    /// A replica's assignment to the upper half starts with the split.
    AssignmentNotInherited,
    /// The upper half forgets the former replicas of its parent.
    FormerReplicaNotInherited,
    /// The split does not wait for a joining replica.
    SplitWhileJoining,
    /// A new partition starts without a fence.
    FenceNotInherited,
    /// A new partition starts without a purge watermark.
    WatermarkNotInherited,
    /// A new partition starts without the catch-up mark.
    CatchUpNotInherited,
    /// A new partition starts without the rebuild mark.
    RebuildMarkNotInherited,
    /// A new partition counts as rebuilt although its parent does not.
    RebuildSkipped,
    /// A node that skips a layout looks for the parent in the skipped layout.
    ParentFromSkippedLayout,
    /// The parent's watermark can rise between the copy and the activation of the layout.
    WatermarkRisesAfterCopy,
    /// An exchange uses stale Merkle leaves.
    ExchangeOnStaleLeaves,
    /// A former replica concludes from stale Merkle leaves that it has no rows left.
    HandoffOnStaleLeaves,
    /// A write is judged by the partition that its row had before the split.
    WriteJudgedByParent,
    /// A purge erases a row that has been split off.
    EraseAfterSplit,
    /// An initiator continues an exchange after its own epoch has changed.
    InitiatorIgnoresSplit,
    /// A scan returns rows from beyond the end of its range.
    ScanIgnoresBounds,
    /// A handoff of one half drops the rows of both.
    HandoffIgnoresBounds,
}

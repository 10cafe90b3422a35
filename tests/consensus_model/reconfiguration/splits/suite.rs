//! The split model's plans, and the plan that detects each planted fault.

use super::plan::{Fault, LOWER, Plan, Step, UPPER, Value};
use super::world::Violation;

const SPLIT_THEN_MOVE: &[Step] = &[Step::Split, Step::Move, Step::CaughtUp, Step::HandedOff];
const MOVE_THEN_SPLIT: &[Step] = &[Step::Move, Step::CaughtUp, Step::Split, Step::HandedOff];

const DELETE: Plan = Plan {
    name: "split, delete, purge",
    setup: &[Step::LeaveRing],
    steps: &[Step::Split],
    write: Some(Value::Deleted),
    missed: None,
    purges: true,
    rebuilds: false,
    fault: None,
};

const MISSED: Plan =
    Plan { name: "split, missed row, purge", write: None, missed: Some(UPPER), ..DELETE };

const TWO_LAYOUTS: Plan = Plan {
    name: "split in two layouts, delete, purge",
    setup: &[],
    steps: &[Step::LeaveRing, Step::Split],
    ..DELETE
};

const REBUILD: Plan = Plan {
    name: "split during a rebuild",
    missed: Some(UPPER),
    write: Some(Value::New),
    purges: false,
    rebuilds: true,
    ..DELETE
};

const SPLIT_MOVE_PUT: Plan = Plan {
    name: "split, move, put",
    steps: SPLIT_THEN_MOVE,
    write: Some(Value::New),
    missed: Some(LOWER),
    purges: false,
    ..DELETE
};

const MOVE_SPLIT_PUT: Plan =
    Plan { name: "move, split, put", steps: MOVE_THEN_SPLIT, missed: None, ..SPLIT_MOVE_PUT };

/// All plans. Each must pass when no fault is planted.
pub(super) const PLANS: &[Plan] = &[
    DELETE,
    MISSED,
    TWO_LAYOUTS,
    REBUILD,
    SPLIT_MOVE_PUT,
    MOVE_SPLIT_PUT,
    Plan { name: "split, move, delete, purge", steps: SPLIT_THEN_MOVE, ..DELETE },
    Plan { name: "move, split, delete, purge", steps: MOVE_THEN_SPLIT, ..DELETE },
    Plan { name: "split out of the ring, delete, purge", setup: &[], ..DELETE },
    Plan { name: "split by doubling, delete, purge", setup: &[], steps: &[Step::Double], ..DELETE },
    Plan {
        name: "split by doubling, move, put",
        setup: &[],
        steps: &[Step::Double, Step::Move, Step::CaughtUp, Step::HandedOff],
        ..SPLIT_MOVE_PUT
    },
];

/// Each planted fault, the plan that detects it, and the violation that the fault causes first.
pub(super) const FAULTS: &[(Fault, Plan, Violation)] = &[
    (Fault::LowerHalfKeepsEpoch, DELETE, Violation::Lost),
    (Fault::AssignmentNotInherited, MOVE_SPLIT_PUT, Violation::NeverCounts),
    (Fault::FormerReplicaNotInherited, MOVE_SPLIT_PUT, Violation::Stranded),
    (Fault::SplitWhileJoining, MOVE_SPLIT_PUT, Violation::NeverCounts),
    (Fault::FenceNotInherited, DELETE, Violation::Outdated),
    (Fault::WatermarkNotInherited, DELETE, Violation::Outdated),
    (Fault::CatchUpNotInherited, MOVE_SPLIT_PUT, Violation::NeverCounts),
    (Fault::RebuildMarkNotInherited, REBUILD, Violation::NeverCounts),
    (Fault::RebuildSkipped, REBUILD, Violation::Lost),
    (Fault::ParentFromSkippedLayout, TWO_LAYOUTS, Violation::Outdated),
    (Fault::WatermarkRisesAfterCopy, DELETE, Violation::Outdated),
    (Fault::ExchangeOnStaleLeaves, DELETE, Violation::Outdated),
    (Fault::HandoffOnStaleLeaves, MOVE_SPLIT_PUT, Violation::Stranded),
    (Fault::WriteJudgedByParent, DELETE, Violation::Outdated),
    (Fault::EraseAfterSplit, DELETE, Violation::Outdated),
    (Fault::InitiatorIgnoresSplit, MISSED, Violation::Lost),
    (Fault::ScanIgnoresBounds, SPLIT_MOVE_PUT, Violation::Outdated),
    (Fault::HandoffIgnoresBounds, SPLIT_MOVE_PUT, Violation::Lost),
];

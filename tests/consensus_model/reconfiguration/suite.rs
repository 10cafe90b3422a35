//! The reconfiguration model's plans, and the plan that detects each planted fault.
//!
//! In plan names, a "seat" is a replica assignment, an "owner" is a replica, and a "newcomer" is a
//! joining replica. "Emptied" means that the disk is wiped, and a sequence of numbers gives the
//! replica count of each epoch.

use crate::plan::{Op, Start, blind, delete, put, read, swap};

use super::plan::{
    Absence, BackgroundTransfers, Fault, Plan, PlannedOperation, WIPED, during, in_any_epoch,
    majorities,
};

/// Returns two competing writes: a swap with a fast clock in the first epoch, and a put in any
/// epoch.
fn competing_writes() -> [PlannedOperation; 2] {
    [during(0, swap(1, 3).at((5, 5))), in_any_epoch(blind(2).at((3, 3)))]
}

fn one_put() -> [PlannedOperation; 1] {
    [in_any_epoch(blind(2).at((3, 3)))]
}

/// Returns a read that starts with a prepare instead of a fast read.
const fn full_read() -> Op {
    Op { start: Start::Full, ..read() }
}

/// Returns all quick plans. Each must pass when no fault is planted.
pub(crate) fn plans() -> Vec<Plan> {
    let mut plans = one_change();
    plans.extend(interrupted_writes());
    plans.extend(rewrites_by_the_joiner());
    plans.extend(surviving_half());
    plans.extend(several_changes());
    plans.extend(other_replica_counts());
    plans.extend(widening_and_narrowing());
    plans.extend(former_replicas());
    plans.extend(absent_members());
    plans
}

/// Returns larger variants of the plans, with all initial majorities, at least two operations, slow
/// merges, and handoffs at any time.
pub(crate) fn larger_plans() -> Vec<Plan> {
    let larger = |plan: Plan| {
        if plan.sloppy || plan.watermark.is_some() {
            return Plan { slow: true, ..plan };
        }
        let operations = if plan.operations.len() > 1 {
            plan.operations.clone()
        } else {
            competing_writes().to_vec()
        };
        let holders = majorities(plan.replicas[0].len());
        let transfers = plan.transfers.max(BackgroundTransfers::Handoffs);
        Plan { slow: true, operations, initial_holders: holders, transfers, ..plan }
    };
    plans().into_iter().map(larger).collect()
}

/// Restricts the initial value to the last two of three replicas, which is the placement most at
/// risk.
fn with_riskiest_holders(plan: Plan) -> Plan {
    Plan { initial_holders: vec![0b110], ..plan }
}

/// A write continues in the next epoch, where only the latest value can decide its outcome (R10).
fn interrupted_writes() -> Vec<Plan> {
    let moved: &[&[u8]] = &[&[1, 2, 3], &[1, 2, 4]];
    let widened: &[&[u8]] = &[&[1, 2, 3], &[1, 2, 3, 4]];
    let plan = |name, replicas, operations: &[PlannedOperation]| {
        with_riskiest_holders(Plan::new(name, replicas, operations))
    };
    // A read can return the write before another write replaces it.
    let hidden = |write: Op, rival: Op| {
        let read = during(0, full_read().at((3, 3)).reaching(0b101));
        let rival = during(0, rival.at((4, 4)).after(1).reaching(0b101));
        [during(0, write.at((2, 2))).following_epochs(), read, rival]
    };
    let earlier = during(0, blind(2).at((5, 5)));
    let late = [earlier, during(0, blind(3).at((3, 3)).after(0)).following_epochs()];
    vec![
        plan("a hidden blind put goes on", moved, &hidden(blind(3), blind(2))),
        plan("a hidden put goes on", moved, &hidden(put(3), blind(2))),
        plan("a hidden swap goes on", moved, &hidden(swap(1, 3), swap(3, 2))),
        plan("three, four, a hidden put goes on", widened, &hidden(blind(3), blind(2))),
        plan("a late put goes on", moved, &late),
        plan("three, four, a late put goes on", widened, &late),
        Plan {
            watermark: Some(4),
            ..plan("a purged put goes on", moved, &hidden(blind(3), delete()))
        },
    ]
}

/// The swap's promise blocks the put's value, and one replica hangs during the rewrite.
fn rewrites_by_the_joiner() -> Vec<Plan> {
    let (ahead, late) = (during(0, swap(1, 3).at((5, 5))), in_any_epoch(blind(2).at((3, 3))));
    let plan = |name, misses_rewrites, operations: &[PlannedOperation]| Plan {
        joiner_rewrites: true,
        misses_rewrites,
        ..Plan::new(name, &[&[1, 2, 3], &[1, 2, 4]], operations)
    };
    let with_read = [ahead, late, during(1, full_read().at((6, 6)))];
    vec![
        plan("the joiner rewrites", 0, &[ahead, late]),
        plan("the joiner rewrites, a staying replica hangs", 0b001, &[ahead, late]),
        with_riskiest_holders(plan("the joiner rewrites, read", 0b001, &with_read)),
    ]
}

/// A sole server reads from two of four disks, while interrupted writes are anywhere.
fn surviving_half() -> Vec<Plan> {
    let (three, four, five): (&[u8], &[u8], &[u8]) = (&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3, 4, 5]);
    let read = in_any_epoch(full_read().at((6, 6)).reaching(0b1001));
    let plan = |name, replicas: &[&[u8]], operations: &[PlannedOperation]| Plan {
        failed_for_reads: 0b0110,
        ..Plan::new(name, replicas, operations)
    };
    let [ahead, late] = competing_writes();
    let retried = during(0, late.op.with_retry());
    vec![
        plan("half reads, put", &[four], &[late, read]),
        Plan {
            initial_holders: vec![0b0111],
            ..plan("half reads, swap, put", &[four], &[ahead, late, read])
        },
        Plan {
            initial_holders: vec![0b0111],
            delivers_rejections: true,
            ..plan("half reads, put tried again", &[four], &[retried, read])
        },
        with_riskiest_holders(plan("half reads, three, four", &[three, four], &[late, read])),
        plan("half reads, five, four", &[five, four], &[read]),
    ]
}

fn one_change() -> Vec<Plan> {
    let moved: &[&[u8]] = &[&[1, 2, 3], &[1, 2, 4]];
    let plan = |name, operations: &[PlannedOperation]| Plan::new(name, moved, operations);
    let (ahead, late) = (swap(1, 3).at((5, 5)), blind(2).at((3, 3)));
    let again = [during(1, late.with_retry()), during(0, swap(2, 3).at((5, 5)).reaching(0b101))];
    vec![
        plan("one seat moves", &competing_writes()),
        plan("one seat moves, put", &one_put()),
        plan(
            "one seat moves, its replica offers",
            &[during(0, ahead.offered_by(3)), in_any_epoch(late)],
        ),
        plan(
            "one seat moves, another replica offers",
            &[in_any_epoch(ahead.offered_by(1)), in_any_epoch(late)],
        ),
        with_riskiest_holders(plan(
            "one seat moves, put, read",
            &[in_any_epoch(put(2).at((3, 3))), in_any_epoch(full_read().at((4, 4)))],
        )),
        with_riskiest_holders(plan(
            "one seat moves, swap, put, read",
            &[during(0, ahead), during(1, late), during(1, full_read().at((6, 6)))],
        )),
        Plan { slow: true, ..plan("one seat moves, slow merges", &competing_writes()) },
        with_riskiest_holders(Plan {
            transfers: BackgroundTransfers::All,
            ..plan("one seat moves, anti-entropy", &competing_writes())
        }),
        with_riskiest_holders(Plan {
            delivers_rejections: true,
            ..plan("one seat moves, refusals", &[during(0, late), in_any_epoch(ahead)])
        }),
        with_riskiest_holders(Plan {
            delivers_rejections: true,
            ..plan("one seat moves, put tried again, swap", &again)
        }),
        Plan { rival: Some(vec![1, 2, 5]), ..plan("two proposals", &one_put()) },
        plan(
            "one seat moves, a swap goes on",
            &[during(0, ahead).following_epochs(), in_any_epoch(late)],
        ),
        plan(
            "one seat moves, a put goes on",
            &[during(0, put(3).at((3, 3))).following_epochs(), in_any_epoch(blind(2).at((5, 5)))],
        ),
    ]
}

fn several_changes() -> Vec<Plan> {
    let plan = Plan::new;
    let back = plan(
        "a seat moves and comes back",
        &[&[1, 2, 3], &[1, 2, 4], &[1, 2, 3]],
        &competing_writes(),
    );
    let replaced =
        plan("a newcomer is replaced", &[&[1, 2, 3], &[1, 2, 4], &[1, 2, 5]], &competing_writes());
    vec![
        with_riskiest_holders(Plan { transfers: BackgroundTransfers::Handoffs, ..back }),
        with_riskiest_holders(replaced),
        plan("a newcomer is emptied", &[&[1, 2, 3], &[1, 2, 4], &[1, 2, 4 | WIPED]], &one_put()),
        plan("an owner is emptied", &[&[1, 2, 3], &[1, 2 | WIPED, 3]], &competing_writes()),
        with_riskiest_holders(plan(
            "two seats move",
            &[&[1, 2, 3], &[1, 2, 4], &[1, 5, 4]],
            &competing_writes(),
        )),
        plan("three seats move", &[&[1, 2, 3], &[1, 2, 4], &[1, 5, 4], &[6, 5, 4]], &one_put()),
        Plan {
            settles: true,
            transfers: BackgroundTransfers::Handoffs,
            ..plan("three, two, three", &[&[1, 2, 3], &[1, 2], &[1, 2, 4]], &competing_writes())
        },
    ]
}

fn other_replica_counts() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        plan("one of two seats moves", &[&[1, 2], &[1, 3]], &competing_writes()),
        Plan {
            dead: 0b010,
            ..plan("one of two owners is dead", &[&[1, 2], &[1, 3]], &competing_writes())
        },
        plan("the only seat moves", &[&[1], &[2]], &competing_writes()),
        plan("one, two, three", &[&[1], &[1, 2], &[1, 2, 3]], &competing_writes()),
        plan("one, then three", &[&[1], &[1, 2, 3]], &competing_writes()),
        plan(
            "one, then three, a swap goes on",
            &[&[1], &[1, 2, 3]],
            &competing_writes().map(PlannedOperation::following_epochs),
        ),
        Plan {
            settles: true,
            ..plan("three, two, one", &[&[1, 2, 3], &[1, 2], &[1]], &competing_writes())
        },
        Plan {
            settles: true,
            transfers: BackgroundTransfers::Handoffs,
            ..plan(
                "three, two, one, late handover",
                &[&[1, 2, 3], &[1, 2], &[1]],
                &competing_writes(),
            )
        },
        plan("one of four seats moves", &[&[1, 2, 3, 4], &[1, 2, 3, 5]], &one_put()),
        Plan {
            initial_holders: vec![0b00111, 0b11100],
            ..plan("one of five seats moves", &[&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 6]], &one_put())
        },
        Plan {
            settles: true,
            initial_holders: vec![0b11100],
            dead: 0b01000,
            ..plan("five, four, three", &[&[1, 2, 3, 4, 5], &[1, 2, 3, 4], &[1, 2, 3]], &one_put())
        },
    ]
}

/// Returns plans in which a range gains or loses one replica at a time.
fn widening_and_narrowing() -> Vec<Plan> {
    let [three, four, five]: [&[u8]; 3] = [&[1, 2, 3], &[1, 2, 3, 4], &[1, 2, 3, 4, 5]];
    let plan = Plan::new;
    let (ahead, late) = (swap(1, 3).at((5, 5)), blind(2).at((3, 3)));
    // The swap's promise must reach the joining replicas, or the put overtakes the swap.
    let across = [during(0, ahead.reaching(0b110)), during(2, late.reaching(0b1_1001))];
    // The swap's promise blocks the put's value, so a join needs a rewrite.
    let blocked = [during(0, ahead), during(0, late), during(1, full_read().at((6, 6)))];
    let narrowing = [during(0, ahead.reaching(0b1110)), during(1, late)];
    // Each put can end up on half of the replicas. Anti-entropy supplies the second copies, because
    // requests to all replicas would exceed the state limit. The third attempt repeats the first put.
    let tied = [
        during(0, Op { tries: 3, ..blind(2).at((2, 2)).reaching(0b1110) }),
        during(0, blind(3).at((4, 4)).reaching(0b0100)),
        during(1, read().reaching(0b011)),
        during(1, read().reaching(0b101).after(2)),
    ];
    vec![
        with_riskiest_holders(plan("three, four", &[three, four], &competing_writes())),
        with_riskiest_holders(plan("three, four, swap, put, read", &[three, four], &blocked)),
        Plan { dead: 0b001, ..plan("three, four, one is dead", &[three, four], &blocked[..2]) },
        with_riskiest_holders(plan("three, four, five", &[three, four, five], &one_put())),
        with_riskiest_holders(plan("three, four, five, swap, put", &[three, four, five], &across)),
        with_riskiest_holders(Plan {
            settles: true,
            ..plan("three, four, three", &[three, four, &[1, 2, 4]], &one_put())
        }),
        Plan { initial_holders: vec![0b1110], ..plan("four, three", &[four, three], &narrowing) },
        Plan {
            initial_holders: vec![0b1111],
            delivers_rejections: true,
            transfers: BackgroundTransfers::All,
            ..plan("four, three, a tied put", &[four, three], &tied)
        },
    ]
}

/// Returns plans in which data remains on former replicas or fallback nodes.
fn former_replicas() -> Vec<Plan> {
    let moved: &[&[u8]] = &[&[1, 2, 3], &[1, 2, 4]];
    let plan = |name, operations: &[PlannedOperation]| Plan::new(name, moved, operations);
    vec![
        Plan {
            drops: true,
            sloppy: true,
            transfers: BackgroundTransfers::Handoffs,
            initial_holders: vec![0b100, 0b110],
            ..plan("a former owner drops its copy", &[])
        },
        Plan {
            drops: true,
            sloppy: true,
            transfers: BackgroundTransfers::Handoffs,
            initial_holders: vec![0b100],
            watermark: Some(3),
            ..plan("a former owner's write, a purge", &[])
        },
        Plan {
            watermark: Some(3),
            // The joining replica copied the partition before it was assigned.
            initial_holders: vec![0b1011, 0b1110],
            ..plan("a delete is purged", &[in_any_epoch(delete().at((3, 3)))])
        },
        Plan {
            watermark: Some(3),
            transfers: BackgroundTransfers::Handoffs,
            // Node 5 stored the first write as a fallback node for a replica that was down.
            initial_holders: vec![0b1_0110],
            ..plan("a delete is purged, late hint", &[in_any_epoch(delete().at((3, 3)))])
        },
        Plan {
            watermark: Some(3),
            initial_holders: vec![0b1_1011],
            ..Plan::new(
                "a delete is purged while two seats move",
                &[&[1, 2, 3], &[1, 2, 4], &[1, 5, 4]],
                &[in_any_epoch(delete().at((3, 3)))],
            )
        },
    ]
}

/// Returns plans in which the replica that leaves is a member that is out.
fn absent_members() -> Vec<Plan> {
    let replicas: &[&[u8]] = &[&[1, 2, 3], &[1, 2, 4], &[1, 2, 4]];
    let writes = [during(1, swap(1, 3).at((5, 5))), during(2, blind(2).at((3, 3)))];
    let deletion = [in_any_epoch(delete().at((3, 3)))];
    vec![
        with_riskiest_holders(Plan {
            absence: Some(Absence::SecondJoin),
            ..Plan::new("an absent member is a source again", replicas, &writes)
        }),
        Plan {
            absence: Some(Absence::WrittenOff),
            watermark: Some(3),
            transfers: BackgroundTransfers::Handoffs,
            ..Plan::new("an absent member is written off", &replicas[..2], &deletion)
        },
    ]
}

/// Each planted fault and the name of the plan that detects it.
pub(crate) const FAULTS: &[(Fault, &str)] = &[
    (Fault::NewcomerCounts, "one seat moves, put"),
    (Fault::PromisesLeftBehind, "one seat moves"),
    (Fault::MergeOverPromise, "one seat moves, swap, put, read"),
    (Fault::NewcomerBreaksPromise, "one seat moves, swap, put, read"),
    (Fault::RewriteByOneVoter, "three, four, swap, put, read"),
    (Fault::RewriteByOneVoter, "the joiner rewrites"),
    (Fault::WriteByHalf, "half reads, put"),
    (Fault::MergeBeforeFollow, "one seat moves, put"),
    (Fault::MergeFromOne, "one seat moves, put"),
    (Fault::OldEpochServed, "one seat moves, put"),
    (Fault::SeatFromAVote, "two proposals"),
    (Fault::MergeFromNewcomer, "a newcomer is replaced"),
    (Fault::ChangeWhileJoining, "three seats move"),
    (Fault::TenureOverlooked, "a seat moves and comes back"),
    (Fault::EmptiedJoinsAgain, "a newcomer is emptied"),
    (Fault::ChangeUnproven, "three, two, one"),
    (Fault::PromisesUnproven, "three, two, one, late handover"),
    (Fault::SeveralLeave, "five, four, three"),
    (Fault::PromisesLeftBehind, "three, four, five, swap, put"),
    (Fault::BucketFactorUsed, "three, four, five"),
    (Fault::ChangeUnproven, "five, four, three"),
    (Fault::PreviousReplicasTruncated, "five, four, three"),
    (Fault::DropBeforeProof, "a former owner drops its copy"),
    (Fault::PurgeWhileMoving, "a former owner's write, a purge"),
    (Fault::FloorLeftBehind, "a delete is purged"),
    (Fault::SecondJoinStartsEmpty, "an absent member is a source again"),
    (Fault::HiddenWriteRepeated, "a hidden blind put goes on"),
    (Fault::LateWriteDropped, "a late put goes on"),
    (Fault::TiedWriteRepeated, "four, three, a tied put"),
];

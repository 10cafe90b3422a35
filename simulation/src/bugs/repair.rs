//! Planted bugs in anti-entropy, hinted handoff and tombstone purges.

use super::{Bug, test};

pub(super) const BUGS: &[Bug] = &[
    test(
        (
            "fallback-in-proof",
            "Fallback nodes count as replicas when a partition is verified in sync.",
        ),
        ("repair", "replica_that_missed_a_delete_resurrects_nothing"),
        "tombstones are purged while a replica is down",
    )
    .taking(2),
    test(
        (
            "hint-struck-early",
            "A hint is deleted before its target replica has acknowledged the row.",
        ),
        ("repair", "hint_is_retained_until_its_replica_acknowledges_the_row"),
        "hints are deleted although their target replica is unreachable",
    )
    .taking(2),
    test(
        (
            "purge-by-age",
            "Tombstones are purged by age, even if the replicas are not verified in sync.",
        ),
        ("repair", "replica_that_missed_a_delete_resurrects_nothing"),
        "tombstones are purged while a replica is down",
    )
    .taking(2),
    test(
        (
            "purge-unseen",
            "A replica purges tombstones based on a verification that began before the replica \
             restarted.",
        ),
        ("repair", "old_disk_restored_during_a_repair_round_resurrects_nothing"),
        "a deleted value reappears",
    )
    .taking(4),
    test(
        (
            "purge-past-kv-hints",
            "Keys with siblings are purged although a member that is down may hold hints for \
             them.",
        ),
        ("strong", "outages::hinted_values_on_a_returning_node_are_neither_lost_nor_resurrected"),
        "an acknowledged value is lost",
    ),
    test(
        (
            "purge-after-reassignment",
            "The driver of a repair round purges its replica after the partition was reassigned.",
        ),
        ("strong", "outages::no_replica_purges_if_the_epoch_changes_during_the_round"),
        "a tombstone is purged in an epoch that was not verified",
    ),
    test(
        (
            "never-settled",
            "When a promise makes a replica reject a value, no Paxos round is run to resolve the \
             difference.",
        ),
        ("strong", "rules::paxos_round_repairs_a_row_blocked_by_a_promise"),
        "replicas never converge",
    ),
    test(
        (
            "stale-leaves-used",
            "An exchange uses Merkle leaves that have not been recomputed since a split.",
        ),
        ("members", "splits::exchange_after_a_split_does_not_overlook_a_missing_row"),
        "I3: an exchange completes although a replica lacks a row",
    )
    .taking(2),
    test(
        (
            "handoff-past-range",
            "The handoff of a range includes the rows of the later ranges of its shard.",
        ),
        ("members", "splits::handoff_of_a_range_leaves_the_other_ranges_in_place"),
        "I6: a handoff includes rows of other ranges",
    )
    .taking(2),
    test(
        ("write-off-passes-horizon", "The hint horizon ignores a member that is written off."),
        ("healing", "absence::write_that_only_the_written_off_member_acknowledged_survives"),
        "I2: a sloppy write is lost",
    ),
    test(
        ("joiner-is-own-source", "A replica that never caught up counts itself as a source."),
        ("strong", "outages::replica_whose_join_was_passed_over_needs_two_sources"),
        "I6: a replica counts without a decided value",
    ),
    test(
        (
            "rewrite-needs-joiner",
            "The rewrite that a join waits for needs a majority of all replicas.",
        ),
        (
            "strong",
            "outages::voter_changes::interrupted_writes_do_not_block_a_join_beside_a_failure",
        ),
        "I17: a join waits for a replica that is down",
    ),
    test(
        ("journal-trusted", "An exchange ignores differences that no journal lists."),
        ("costs", "anti_entropy::wrong_journal_hides_no_difference"),
        "a verified replica lacks rows",
    ),
];

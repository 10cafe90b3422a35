//! Planted bugs in replicas, quorums and Paxos rounds.

use super::{Bug, seeds, test};

pub(super) const BUGS: &[Bug] = &[
    seeds(
        ("read-one", "A read uses one replica, regardless of its consistency level."),
        ("objects", 1, 60, 20),
        "I2: a read returns a write older than the acknowledged one",
    )
    .taking(28),
    seeds(
        (
            "write-one",
            "A write is acknowledged by one replica, regardless of its consistency level.",
        ),
        ("objects", 1, 60, 20),
        "I2: a read returns a write older than the acknowledged one",
    )
    .taking(37),
    test(
        (
            "absent-for-unknown",
            "A read that misses its quorum reports that the key does not exist.",
        ),
        ("catalog", "minority_of_replicas_cannot_report_a_key_as_absent"),
        "a key is reported as absent after only one of three replicas responded",
    ),
    seeds(
        (
            "uncertain-is-failed",
            "A write with an unknown outcome is reported as having had no effect.",
        ),
        ("objects", 1, 60, 20),
        "I9: a write that was reported as failed is visible",
    )
    .taking(22),
    test(
        (
            "fallback-in-quorum",
            "Fallback nodes count towards the quorum at strict consistency levels.",
        ),
        ("catalog", "strict_bucket_uses_no_fallback_nodes"),
        "a strict write succeeds with one of three replicas",
    )
    .taking(2),
    seeds(
        ("count-rebuilding", "A replica that is being rebuilt counts towards quorums."),
        ("set", 164, 223, 20),
        "I2: an acknowledged element is not listed",
    )
    .taking(2),
    seeds(
        ("drop-hints", "A fallback node stores the row but no hint."),
        ("sloppy", 1, 60, 20),
        "I3: a row remains on a node that is not a replica",
    )
    .taking(5),
    seeds(
        (
            "guest-for-one-only",
            "A hinted row is deleted as soon as one of its target replicas has it.",
        ),
        ("sloppy", 1, 60, 20),
        "I2: a hint remains without its row",
    )
    .taking(5),
    seeds(
        ("forget-floors", "Purge watermarks are not loaded at startup."),
        ("graves", 1, 60, 20),
        "I4: a deleted value reappears",
    )
    .taking(3),
    seeds(
        ("ignore-floors", "A purged row is resurrected when a peer sends it again."),
        ("graves", 1, 60, 20),
        "I4: a deleted value reappears",
    )
    .taking(2),
    test(
        (
            "trust-any-peer",
            "A member trusts its registry after a synchronization with any peer, without the \
             voters.",
        ),
        ("strong", "outages::members_that_missed_a_change_together_store_no_write"),
        "a replica stores a write from before an acknowledged change",
    ),
    seeds(
        ("newcomer-counts", "A joining replica counts towards quorums immediately."),
        ("successors", 18, 77, 20),
        "I2: an acknowledged element is not listed",
    )
    .taking(30),
    test(
        ("ignore-fence", "Client writes older than the fence are accepted."),
        ("repair", "fence_rejects_old_client_writes_but_accepts_repair_writes"),
        "a write older than the fence is accepted",
    ),
    seeds(
        ("older-wins", "A merge retains the contents of the older write."),
        ("graves", 1, 60, 20),
        "I2: a read returns an overwritten value",
    ),
    seeds(
        ("reuse-actors", "A node reuses its actor even if it has no record of the key."),
        ("sloppy", 1, 60, 20),
        "I2: a concurrent value is lost although no client read it",
    )
    .taking(5),
    test(
        ("reserved-dot-reused", "A replica assigns a dot that it has reserved for a gateway."),
        ("catalog", "forwarding::hot_counter_loses_no_increment_and_keeps_a_short_context"),
        "I2: increments are lost or repeated",
    ),
    test(
        ("write-needs-one-replica", "A gateway forwards a write to one replica, and waits for it."),
        ("catalog", "forwarding::writes_apply_once_whenever_a_replica_fails"),
        "I17: a write failed beside one faulty replica",
    ),
    test(
        (
            "stamp-below-seen",
            "A write's timestamp comes only from the clock and can precede the value that it \
             replaces.",
        ),
        ("catalog", "restarted_nodes_assign_timestamps_above_the_replaced_version"),
        "a later write gets a lower timestamp than an earlier write",
    )
    .taking(2),
    test(
        (
            "not-minted-again",
            "A write that loses to a newer version is acknowledged instead of retried.",
        ),
        ("catalog", "write_through_a_slow_clock_supersedes_earlier_writes"),
        "an acknowledged write is hidden by an earlier write",
    )
    .taking(2),
    seeds(
        ("leaf-left-behind", "The Merkle leaf is not updated in the same batch as the write."),
        ("graves", 1, 60, 20),
        "I3: a Merkle leaf does not match its rows",
    ),
    seeds(
        ("inline-unchecked", "Inline data is served without checksum verification."),
        ("set", 1, 60, 20),
        "I1: inline bytes do not match their object record",
    )
    .taking(12),
    test(
        ("damage-is-absence", "A corrupt row is reported as absent."),
        ("repair", "corrupt_inline_data_is_repaired_in_the_background"),
        "corrupt data is not repaired",
    )
    .taking(3),
    seeds(
        ("ignore-epochs", "A bucket that is being deleted accepts writes."),
        ("buckets", 1, 60, 20),
        "I3: the bucket of an acknowledged object is deleted",
    )
    .taking(3),
    test(
        ("promise-not-stored", "A replica acknowledges a Paxos promise without persisting it."),
        ("strong", "races::anti_entropy_breaks_no_promise"),
        "a replica accepts a value with a ballot below its promise",
    ),
    seeds(
        ("accept-not-stored", "A replica acknowledges a Paxos accept without persisting it."),
        ("strong", 1, 60, 20),
        "I2: an acknowledged object is not listed",
    )
    .taking(15),
    test(
        (
            "minority-read",
            "A strong read returns the newest value, even if only a minority has it.",
        ),
        ("strong", "races::value_read_from_one_replica_survives_its_isolation"),
        "a value that was read disappears when one replica is down",
    ),
    seeds(
        ("unknown-is-failed", "A strong write with an unknown outcome is reported as not started."),
        ("strong", 22, 81, 20),
        "I2: the history is not linearizable",
    )
    .taking(12),
    test(
        (
            "replay-ignores-promise",
            "Anti-entropy overwrites a row despite a promise for a later Paxos round.",
        ),
        ("strong", "races::anti_entropy_breaks_no_promise"),
        "a replica accepts a value with a ballot below its promise",
    ),
    test(
        (
            "wiped-votes",
            "A node that lost its data directory votes as if it still had its Paxos state.",
        ),
        ("strong", "races::wiped_node_does_not_vote_before_it_is_rebuilt"),
        "a node that lost its votes counts toward a majority",
    ),
    test(
        (
            "mismatch-from-minority",
            "A write's condition is reported as failed, based on a value that only a minority of \
             the replicas has.",
        ),
        ("strong", "races::precondition_does_not_fail_on_an_uncommitted_write"),
        "a precondition fails because of a value that later disappears",
    ),
    test(
        (
            "plain-on-strong",
            "A last-write-wins client write overwrites a value that Paxos decided.",
        ),
        ("strong", "rules::quorum_write_is_rejected_on_a_row_written_by_paxos"),
        "a replica that missed the bucket change accepts a non-Paxos write",
    ),
    test(
        ("follow-any-clock", "A node adopts its peers' timestamps regardless of the drift limit."),
        ("strong", "rules::fast_clock_does_not_advance_other_clocks"),
        "a node with a correct clock adopts the timestamps of a skewed clock",
    ),
    test(
        (
            "act-on-votes",
            "A node acts on a bucket change after voting for it, without waiting until the change \
             is decided.",
        ),
        ("strong", "changes::no_member_applies_an_undecided_change"),
        "a member applies a change that was never confirmed to its proposer",
    ),
    test(
        (
            "date-by-stamps",
            "Start times come from HLC timestamps, even after the wall clock was corrected.",
        ),
        ("catalog", "overwritten_object_is_freed_on_time_after_the_clocks_were_ahead"),
        "unreferenced data is freed hours late",
    ),
    test(
        (
            "split-forgets-watermark",
            "A new partition does not inherit the fence and the purge watermark of its parent.",
        ),
        ("members", "splits::new_partitions_inherit_the_watermarks_even_if_a_node_skips_layouts"),
        "I4: a new partition would accept purged rows",
    )
    .taking(2),
    test(
        (
            "split-forgets-catch-up",
            "A new partition does not inherit that the local replica of its parent has caught up.",
        ),
        ("members", "splits::replica_that_has_caught_up_counts_for_new_partitions"),
        "a complete replica stops counting toward quorums",
    )
    .taking(2),
    test(
        (
            "split-forgets-rebuild",
            "A new partition does not inherit that the local replica of its parent is rebuilt.",
        ),
        ("members", "splits::wiped_node_counts_only_for_the_parts_of_rebuilt_partitions"),
        "a rebuilt replica stops counting toward quorums",
    )
    .taking(2),
    test(
        (
            "stale-leaves-forgotten",
            "A restart forgets which Merkle leaves must be recomputed after a split.",
        ),
        ("members", "splits::exchange_after_a_split_and_a_restart_does_not_overlook_a_missing_row"),
        "I3: an exchange completes although a replica lacks a row",
    )
    .taking(2),
    test(
        ("scan-past-range", "A replica continues a scan beyond the end of its range."),
        ("members", "splits::listing_is_complete_and_ordered_while_ranges_move"),
        "I2: a listing omits the keys of later ranges",
    )
    .taking(2),
    test(
        (
            "erase-split-off-row",
            "A purge erases a row that a split has moved to another partition.",
        ),
        ("members", "splits::erasure_skips_a_row_that_was_split_off"),
        "a row is erased under the watermark of another partition",
    )
    .taking(2),
    test(
        ("acknowledgement-is-write", "An acknowledgement counts as a new write of the object."),
        ("strong", "outbox::acknowledgement_does_not_change_the_modification_time"),
        "Last-Modified changes when an event is delivered",
    ),
    test(
        (
            "batch-ignores-earlier-writes",
            "A condition in a shared Paxos round does not see the earlier writes of that round.",
        ),
        ("strong", "contention::contended_register_loses_no_increment_and_fails_no_request"),
        "two compare-and-swaps of one value succeed",
    ),
    test(
        (
            "sole-holder-ignored",
            "A replica serves rows whose only copy is on a member that is out.",
        ),
        ("healing", "absence::only_replica_waits_for_its_member_while_other_buckets_heal"),
        "I9: an object is reported as absent",
    ),
    test(
        ("hlc-falls-below-fence", "The HLC is set back below a write fence."),
        ("catalog", "cluster_time::fences_from_the_future_neither_block_nor_date_writes"),
        "all writes are rejected",
    ),
    test(
        ("acknowledgement-not-witnessed", "Replica messages carry no commit numbers."),
        ("strong", "rollbacks::loss_of_one_acknowledged_write_is_detected"),
        "the rollback went unnoticed",
    ),
    test(
        ("rolled-back-node-confirms-hints", "A rolled-back node confirms a handoff."),
        ("strong", "rollbacks::hints_for_a_rolled_back_node_are_kept"),
        "I2: hints were given up",
    ),
    test(
        ("read-precedes-rollback-check", "A restarted node serves quorum reads at once."),
        ("strong", "rollbacks::rolled_back_node_does_not_count_in_a_strict_read"),
        "I9: the key is absent",
    ),
    test(
        ("offer-ignores-base", "A replica accepts an offer although it holds another value."),
        ("strong", "offers::condition_that_holds_only_on_a_stale_gateway_fails"),
        "a compare-and-swap overwrites a write that it did not see",
    ),
    test(
        ("observed-write-repeated", "A blind write is repeated although a read saw it."),
        ("strong", "silent_replica::write_that_was_read_and_overwritten_is_not_repeated"),
        "an overwritten value returns",
    ),
    test(
        ("restore-reuses-dots", "The actor epochs of every boot start at zero."),
        (
            "site_entries",
            "write_at_a_restored_site_joins_the_writes_from_before_and_after_the_backup",
        ),
        "a member is lost",
    ),
    test(
        ("tombstone-index-trusted", "A purge erases every row that the index lists."),
        ("costs", "anti_entropy::wrong_tombstone_index_erases_no_live_row"),
        "the purge erased the wrong rows",
    ),
];

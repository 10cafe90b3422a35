//! Planted bugs in segment logs, extents and erasure codes.

use super::{Bug, seeds, test};

pub(super) const BUGS: &[Bug] = &[
    seeds(
        ("skip-row-sync", "Rows are acknowledged before their batch is fsynced."),
        ("set", 1, 60, 20),
        "I2: an acknowledged element is not listed",
    ),
    test(
        ("skip-segment-sync", "Extents are acknowledged before their segment is fsynced."),
        ("store_crash", "acknowledged_extents_survive_a_power_failure_at_every_step"),
        "a chunk of an acknowledged extent cannot be read",
    )
    .taking(3),
    test(
        (
            "skip-replay",
            "Crash recovery does not replay seal records after the last indexed position.",
        ),
        ("store_crash", "acknowledged_extents_survive_a_power_failure_at_every_step"),
        "an acknowledged extent is lost",
    )
    .taking(4),
    test(
        ("unused-copy-not-zeroed", "Compaction forgets its copy of an extent that was deleted."),
        ("store_compaction", "ageing::extent_that_is_deleted_while_compaction_copies_it_is_erased"),
        "deleted data stays readable on disk",
    ),
    test(
        ("unlink-unsettled", "A segment is unlinked before the rows that replace it are durable."),
        ("store_compaction", "segment_is_removed_only_after_replacement_rows_are_durable"),
        "a read refers to a deleted segment",
    )
    .taking(3),
    seeds(
        ("chunks-unchecked", "Chunks are served without checksum verification."),
        ("objects", 1, 60, 20),
        "I5: a read returns bytes that differ from the written bytes",
    )
    .taking(31),
    test(
        (
            "head-before-bytes",
            "An object record is written before the data that it references is stored.",
        ),
        ("strong", "rules::record_is_written_only_after_its_data_reaches_a_majority"),
        "a gateway crashes and no other replica has the data",
    ),
    test(
        ("lost-disk-unflagged", "Extents on a lost disk still count as replicas."),
        ("disks", "extents_of_a_lost_disk_count_as_missing_until_restored"),
        "lost data is not counted as missing",
    ),
    test(
        (
            "short-extent-replicated",
            "A manifest or a short extent of an erasure-coded object is replicated.",
        ),
        (
            "catalog",
            "wide_buckets::a_bucket_with_4_plus_2_is_fully_available_with_two_of_six_nodes_down",
        ),
        "the last part of an erasure-coded object has only three replicas",
    ),
    test(
        ("hung-disk-takes-writes", "New extents are placed on a hung disk."),
        ("hangs", "node_with_one_hung_data_disk_serves_from_its_other_disks"),
        "a PUT does not finish",
    ),
    test(
        ("space-measured-inline", "An async task measures the free space of a disk."),
        ("hangs", "no_async_task_accesses_a_disk"),
        "an async task accesses a disk",
    ),
    test(
        ("damaged-segment-only-logged", "A missing or truncated segment is only logged."),
        ("strong", "damage::stale_copy_of_each_data_disk_in_turn_loses_nothing"),
        "I18: a stop was approved despite known damage",
    ),
    test(
        ("rolled-back-node-acknowledges-extents", "A rolled-back node stores new extents."),
        ("strong", "rollbacks::rolled_back_node_acknowledges_no_extent"),
        "I1: a discarded copy counted",
    ),
    test(
        ("write-waits-for-slow-lane", "A PUT waits for a replica that it does not need."),
        ("catalog", "slow_replicas::put_leaves_a_slow_replica_behind_and_repair_follows"),
        "one replica sets the pace of a PUT",
    ),
    test(
        ("slow-lane-never-resumed", "A PUT cannot return to a replica that it left behind."),
        ("catalog", "slow_replicas::put_returns_to_a_slow_replica_when_a_fast_one_dies"),
        "a PUT fails although a majority responds",
    ),
    test(
        ("coded-write-fails-with-node", "An extent that misses its quorum is not rewritten."),
        ("catalog", "slow_replicas::coded_put_survives_the_death_of_a_node"),
        "a PUT fails although enough nodes remain",
    ),
    test(
        ("download-stays-with-slow-peer", "A download ignores the pace of its source."),
        ("catalog", "slow_replicas::get_leaves_a_slow_replica"),
        "one replica sets the pace of a GET",
    ),
    test(
        ("slow-fragment-asked-again", "Each stripe waits for the same slow node."),
        ("catalog", "slow_replicas::coded_get_decodes_around_a_slow_node"),
        "one node sets the pace of a GET",
    ),
    test(
        (
            "deletion-misses-new-disk",
            "A pending deletion does not follow its extent to a new disk.",
        ),
        ("disks", "extent_deleted_during_a_move_remains_on_no_disk"),
        "a deleted extent still counts",
    ),
    test(
        ("conversion-skips-deleting-row", "The index conversion passes a pending deletion."),
        ("disks", "conversion::deletion_that_fails_during_the_conversion_loses_nothing"),
        "an extent is lost",
    ),
    test(
        ("index-converted-before-upgrade", "A node converts its index during a held upgrade."),
        ("disks", "conversion::index_keeps_its_old_format_until_all_members_are_upgraded"),
        "the previous release cannot read the index",
    ),
];

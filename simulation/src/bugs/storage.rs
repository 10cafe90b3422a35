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
        (
            "deletion-misses-new-disk",
            "A pending deletion does not follow its extent to a new disk.",
        ),
        ("disks", "extent_deleted_during_a_move_remains_on_no_disk"),
        "a deleted extent still counts",
    ),
];

//! The table of planted bugs, with the check that detects each of them. It shows which bugs
//! a passing run rules out.
//!
//! Only bugs that guard the core rules of durability, consensus, quorums, repair, garbage
//! collection and time are planted. Prove any other test by running it without its fix.

use anyhow::Context;

use crate::mutations::{Detector, SeedRange, TestName};

/// A planted bug and the check that detects it.
#[derive(Clone, Copy, Debug)]
pub struct Bug {
    /// The name that `has_bug` and `QUORATE_PLANT` use.
    pub name: &'static str,
    /// The faulty behaviour.
    pub about: &'static str,
    /// The check that fails with the bug.
    pub detector: Detector,
    /// The approximate duration of the check, in seconds.
    pub seconds: u32,
    /// The violation that the check reports.
    pub symptom: &'static str,
}

impl Bug {
    /// Sets the duration of a check that takes more than one second.
    const fn taking(self, seconds: u32) -> Self {
        Self { seconds, ..self }
    }
}

/// Returns the table's copy of the bug name `name`.
///
/// # Errors
/// Returns an error if no bug has this name.
pub fn known_name(name: &str) -> anyhow::Result<&'static str> {
    ALL.iter().map(|bug| bug.name).find(|it| *it == name).with_context(|| {
        format!("unknown mutation '{name}'; run 'mutations --list' to list the mutations")
    })
}

/// The name of a bug and its faulty behaviour, or the module of a test and its name.
type Pair = (&'static str, &'static str);

const fn test((name, about): Pair, (target, test): Pair, symptom: &'static str) -> Bug {
    Bug {
        name,
        about,
        detector: Detector::Test(TestName { target, name: test }),
        seconds: 1,
        symptom,
    }
}

/// Describes a bug that a range of seeds detects. The tuple has the fields of [`SeedRange`].
const fn seeds(
    (name, about): Pair,
    (scenario, first, last, seconds): (&'static str, u64, u64, u64),
    symptom: &'static str,
) -> Bug {
    let detector = Detector::Seeds(SeedRange { scenario, first, last, seconds });
    Bug { name, about, detector, seconds: 1, symptom }
}

/// All bugs that the code tests for with `has_bug`.
pub const ALL: &[Bug] = &[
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
    seeds(
        ("count-rebuilding", "A replica that is being rebuilt counts towards quorums."),
        ("set", 1, 60, 20),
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
    seeds(
        ("newcomer-counts", "A joining replica counts towards quorums immediately."),
        ("successors", 18, 77, 20),
        "I2: an acknowledged element is not listed",
    )
    .taking(30),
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
            "wiped-votes",
            "A node that lost its data directory votes as if it still had its Paxos state.",
        ),
        ("strong", "races::wiped_node_does_not_vote_before_it_is_rebuilt"),
        "a node that lost its votes counts toward a majority",
    ),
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
    seeds(
        ("drop-siblings", "A merge retains only one of several siblings."),
        ("sloppy", 1, 60, 20),
        "I2: a concurrent value is lost although no client read it",
    )
    .taking(3),
    seeds(
        ("free-unasked", "Extents are freed without checking for references."),
        ("objects", 1, 60, 20),
        "I9: no replica of acknowledged data remains",
    )
    .taking(12),
    seeds(
        (
            "ask-old-name",
            "Garbage collection checks only the object version that dropped a reference.",
        ),
        ("values", 99, 158, 30),
        "I8: no replica of a version's data remains",
    ),
    test(
        ("orphans-early", "The orphan scan includes writes that may still be in progress."),
        ("catalog", "extents_of_a_slow_upload_are_not_collected_as_orphans"),
        "the data of an in-flight write is deleted",
    )
    .taking(4),
    test(
        (
            "swap-unstored",
            "A new version replaces an object record without first storing the old record as a \
             version row.",
        ),
        ("versions", "concurrent_puts_each_create_a_version"),
        "an acknowledged version is lost",
    ),
    test(
        ("lock-unasked", "A version is deleted without rechecking its current object lock."),
        ("versions", "racing_deletion_never_removes_a_version_under_legal_hold"),
        "a locked version is deleted",
    ),
    test(
        (
            "pack-freed-early",
            "A pack is freed before the purge watermarks of its members have passed its start \
             time.",
        ),
        ("packing", "pack_is_retained_while_its_writer_could_still_reference_it"),
        "a pack is given up before the fence has passed its start time",
    ),
    seeds(
        (
            "expiry-not-recorded",
            "A node reports an expired key as absent without writing a tombstone.",
        ),
        ("strong-key-types", 1, 20, 20),
        "I3: expired keys are still stored",
    )
    .taking(2),
    seeds(
        (
            "update-removes-unobserved",
            "An update of a counter or a set removes the siblings that its gateway has not read.",
        ),
        ("key-types", 1, 20, 20),
        "I2: an acknowledged increment or member is lost",
    )
    .taking(2),
    test(
        (
            "believe-own-clock",
            "A node lets object locks expire by its own clock, without having checked any peer's \
             clock.",
        ),
        ("catalog", "cluster_time::node_without_confirmed_time_deletes_nothing"),
        "a value is deleted before it expires",
    ),
    test(
        (
            "overwrite-drops-outbox",
            "A write discards the pending changes of the row that it replaces.",
        ),
        ("strong", "outbox::deletion_is_not_purged_before_it_is_delivered"),
        "the event of an overwritten write is lost",
    ),
    test(
        (
            "acknowledge-undelivered",
            "The dispatcher acknowledges a change that the target did not accept.",
        ),
        ("strong", "outbox::acknowledgement_does_not_change_the_modification_time"),
        "an event is lost while its target is down",
    ),
];

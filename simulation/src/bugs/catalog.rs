//! Planted bugs in objects, versions, values and their background jobs.

use super::{Bug, seeds, test};
use crate::mutations::LIBRARY;

pub(super) const BUGS: &[Bug] = &[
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
        ("complete-again", "A multipart upload that is already complete is completed again."),
        ("catalog", "late_completion_does_not_overwrite_a_newer_write"),
        "an older object supersedes a newer object",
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
            "swap-any-body",
            "A record takes the copy of a body even if it no longer references that body.",
        ),
        ("packing", "client_writes_during_packing_win"),
        "an overwritten object reappears",
    ),
    test(
        (
            "append-any-base",
            "An append commits even if the object has changed since the append read it.",
        ),
        ("appends", "only_one_append_succeeds_at_each_offset"),
        "two appends at one offset are acknowledged",
    ),
    test(
        (
            "free-shared-extents",
            "The extents of a replaced manifest are freed even if the current manifest lists \
             them.",
        ),
        ("appends", "extents_that_both_manifests_list_are_retained"),
        "an appended object becomes unreadable",
    ),
    test(
        ("pack-any-level", "Objects of buckets that are not strong are packed."),
        ("packing", "only_strong_buckets_are_packed"),
        "the objects of a strict bucket are packed",
    ),
    test(
        (
            "pack-before-fragments",
            "Records reference a pack before all of its fragments are stored.",
        ),
        ("packing", "pack_without_all_fragments_is_never_referenced_and_raises_a_warning"),
        "records reference a pack that lacks a fragment",
    ),
    test(
        (
            "pack-swaps-late",
            "Records are updated under the current time instead of the start time of their pack.",
        ),
        ("packing", "stalled_packer_cannot_reference_a_freed_pack"),
        "records reference a freed pack",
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
    test(
        ("pack-asks-one-member", "The review of a pack reads only its first member."),
        ("packing", "deletions_spare_their_neighbours_and_a_sparse_pack_is_repacked"),
        "one deletion frees the data of other objects",
    ),
    test(
        ("pack-ignores-versions", "The review of a pack ignores noncurrent versions."),
        ("packing", "noncurrent_versions_keep_their_pack_alive_and_are_repacked"),
        "the data of noncurrent versions is freed",
    ),
    test(
        ("pack-freed-by-majority", "A pack is freed without waiting for replicas that are down."),
        ("packing", "pack_is_retained_while_a_replica_of_its_members_is_down"),
        "a pack is freed while a replica of its members is down",
    ),
    test(
        ("pack-freed-without-grace", "A pack is freed as soon as it is found unreferenced."),
        ("packing", "download_continues_for_a_grace_period_after_its_pack_is_found_unreferenced"),
        "a download fails because its pack is freed",
    ),
    test(
        ("pack-on-full-disks", "Packing continues when the disks are nearly full."),
        ("packing", "packing_stops_when_the_disks_are_nearly_full"),
        "a node with full disks tries to write a pack",
    ),
    test(
        (
            "pack-for-old-members",
            "Packs are written although a member runs a release without packing.",
        ),
        ("packing", "packing_waits_until_every_member_supports_it"),
        "objects are packed although a member cannot read them",
    ),
    test(
        (
            "usage-from-incomplete-replica",
            "A replica that has not caught up reports its usage count.",
        ),
        ("catalog", "ranges::usage_quotas_and_listings_cover_ranges_that_split_and_move"),
        "the usage of a bucket omits the ranges of a replica that is catching up",
    ),
    test(
        ("garbage-counts", "Unreferenced extents are counted as missing."),
        ("health", "unreferenced_fragments_raise_no_alarm_and_do_not_delay_a_rebalance"),
        "I11: BYTES_MISSING is reported although every object is complete",
    )
    .taking(2),
    test(
        (
            "blind-write-when-subscribed",
            "A gateway repeats a blind write although the bucket has gained a subscription.",
        ),
        ("strong", "outbox::gateway_with_an_outdated_bucket_record_causes_an_event"),
        "a write has no event",
    ),
    test(
        (
            "acknowledge-all-entries",
            "An acknowledgement also removes the changes that were added after the delivery.",
        ),
        (LIBRARY, "rows::outbox::tests::acknowledgement_removes_only_what_was_delivered"),
        "the event of a concurrent write is lost",
    ),
    test(
        ("sequencer-from-clock", "A sequencer is taken from the gateway's clock alone."),
        (LIBRARY, "rows::outbox::tests::slow_clock_does_not_lower_the_sequencer"),
        "a later write has a lower sequencer",
    ),
    test(
        (
            "purge-pending-deletion",
            "A deleted row with pending changes counts as a tombstone, and is purged.",
        ),
        ("strong", "outbox::deletion_is_not_purged_before_it_is_delivered"),
        "the events of a deleted key are lost",
    ),
    test(
        (
            "stamp-from-clock",
            "A local write's stamp does not exceed the stamp of the state that it replaces.",
        ),
        ("strong", "replicas::rules::local_write_supersedes_a_replica_with_a_greater_stamp"),
        "the sites keep different objects",
    ),
    test(
        ("old-replica-freed", "The orphan scanner assumes that no version is older than its data."),
        ("strong", "replicas::rules::data_of_old_replicas_survives_garbage_collection"),
        "the data of a replica is freed",
    ),
    test(
        (
            "unlinked-replica-freed",
            "Garbage collection ignores the version rows of a key without an object record.",
        ),
        ("strong", "replicas::rules::data_of_an_unlinked_replica_survives_garbage_collection"),
        "the data of a replica is freed",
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
    test(
        (
            "sum-foreign-increments",
            "A replica includes another actor's increments in its own sum of a counter.",
        ),
        (LIBRARY, "values::data_type_tests::counter_has_one_sibling_for_each_actor"),
        "a replica replaces the increments of other actors",
    ),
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
        ("old-sibling-counts-as-purged", "A received sibling is dated by its write."),
        (
            "strong",
            "replicas::entries::comparison_finds_and_repairs_an_entry_below_the_purge_watermark",
        ),
        "an entry is missing",
    ),
    test(
        ("silence-confirms-part", "Silent replicas confirm a part that a scan omitted."),
        (
            "catalog",
            "eventual_uploads::stale_replica_does_not_complete_an_upload_whose_part_is_deleted",
        ),
        "I4: a deleted part was completed",
    ),
    test(
        ("completion-ignores-merged-abort", "A completion never reads its intent again."),
        ("strong", "uploads::completion_learns_of_an_abort_from_the_write_of_its_intent"),
        "an aborted upload was completed",
    ),
    test(
        ("abort-trusts-merged-read", "An abort succeeds although its replicas differ."),
        ("strong", "uploads::abort_succeeds_only_if_it_precedes_the_intent_on_a_majority"),
        "an abort succeeded on a minority",
    ),
    test(
        ("upload-trusts-sloppy-read", "A row that one read missed counts as absent."),
        ("catalog", "eventual_uploads::unreachable_upload_or_part_is_not_reported_as_missing"),
        "an existing upload returns NoSuchUpload",
    ),
    test(
        ("pending-entry-purged", "An undelivered deletion counts as a tombstone."),
        ("strong", "replicas::entries::deletion_outlasts_an_outage_and_is_then_purged"),
        "a deleted value stays",
    ),
    test(
        ("entry-ticket-ignored", "The write of a received entry starts at its arrival."),
        (
            "strong",
            "replicas::entries::delayed_entry_does_not_return_after_its_deletion_was_purged",
        ),
        "a deleted value returns",
    ),
    test(
        ("expiry-ignores-hints", "An expired set is removed without the fallback nodes."),
        ("site_entries", "expiry_waits_for_a_renewal_on_a_fallback_node"),
        "a member is lost",
    ),
    test(
        ("screening-ignores-uploads", "The batched reference check ignores uploads and parts."),
        ("costs", "collection::a_queued_extent_of_an_open_upload_is_retained"),
        "the data of a part is freed",
    ),
    test(
        ("null-version-not-fenced", "A read leaves a write from before versioning undecided."),
        ("versions", "undecided_write_from_before_versioning_does_not_replace_the_null_version"),
        "the null version was replaced",
    ),
];

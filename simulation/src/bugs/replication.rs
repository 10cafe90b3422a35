//! Planted bugs in change delivery, bucket replication and imports.

use super::{Bug, test};
use crate::mutations::LIBRARY;

pub(super) const BUGS: &[Bug] = &[
    test(
        (
            "import-over-deletion",
            "An import stores the origin's object although a client has deleted the key.",
        ),
        ("strong", "import::copy_never_replaces_a_write_or_a_deletion"),
        "an import revives a deleted key",
    ),
    test(
        (
            "import-after-end",
            "A copy that is in flight when its import ends is stored in the new bucket epoch.",
        ),
        ("strong", "import::copy_in_flight_at_the_end_of_the_import_is_rejected"),
        "a late copy revives a deleted key",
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
            "deliver-undecided",
            "The dispatcher delivers the changes in its own replica, which may not be decided.",
        ),
        ("strong", "outbox::write_that_only_an_isolated_replica_accepted_has_no_event"),
        "a write that never happened has an event",
    ),
    test(
        (
            "acknowledge-undelivered",
            "The dispatcher acknowledges a change that the target did not accept.",
        ),
        ("strong", "outbox::acknowledgement_does_not_change_the_modification_time"),
        "an event is lost while its target is down",
    ),
    test(
        ("overflow-not-stored", "A full outbox drops its entries without storing an overflow row."),
        ("strong", "outbox::hot_key_keeps_every_event_in_order_while_the_target_is_down"),
        "events of a hot key are lost",
    ),
    test(
        (
            "deliver-void-deletion",
            "The deletion of a version is delivered although a concurrent change made it void.",
        ),
        ("strong", "outbox::void_deletion_of_a_version_has_no_event"),
        "an existing version is reported as deleted",
    ),
    test(
        (
            "replica-ignores-stamps",
            "A replica replaces an unversioned object whatever their stamps.",
        ),
        ("strong", "replicas::rules::late_replica_does_not_replace_a_newer_object"),
        "an outdated object replaces a newer one",
    ),
    test(
        (
            "site-access-ignored",
            "The catalog accepts a client's write at a site that is frozen or is not the bucket's \
             home.",
        ),
        ("strong", "replicas::rules::frozen_site_rejects_earlier_requests_and_accepts_replicas"),
        "a frozen bucket accepts a write",
    ),
    test(
        ("failed-home-receives", "A failed home receives changes before it has delivered its own."),
        ("site_merge", "losing_write_is_saved_although_the_winner_arrives_first"),
        "the losing write is not set aside",
    ),
    test(
        ("stamp-without-term", "A stamp does not contain the term of the bucket's placement."),
        ("strong", "replicas::rules::write_of_a_failed_home_is_set_aside_as_a_conflict"),
        "a failed home overwrites the new home's object",
    ),
    test(
        ("metadata-stamps-data", "A change of an object's tags counts as a new write of its data."),
        ("strong", "replicas::rules::tag_change_does_not_revive_a_deleted_object"),
        "a deleted object returns",
    ),
    test(
        (
            "replica-ticket-ignored",
            "The write of a replica starts on arrival instead of at the sender's ticket.",
        ),
        ("strong", "replicas::rules::request_delayed_beyond_a_purge_is_rejected"),
        "a deleted object returns",
    ),
    test(
        (
            "unknown-version-deletion-ignored",
            "The received deletion of an unknown version leaves no tombstone.",
        ),
        ("strong", "replicas::rules::deletion_that_overtakes_its_version_still_deletes_it"),
        "a deleted version returns",
    ),
    test(
        (
            "older-replica-not-linked",
            "The object record is not rewritten for a replica that is older than the current \
             version.",
        ),
        ("strong", "replicas::rules::versions_of_two_sites_form_a_union"),
        "a replicated version is not listed",
    ),
    test(
        (
            "null-floor-ignored",
            "A `null` version is accepted although a later `null` version was deleted.",
        ),
        ("strong", "replicas::rules::replaced_null_version_does_not_return"),
        "a replaced version returns",
    ),
    test(
        (
            "discard-unknown-subscription",
            "A node discards the changes of a subscription that it does not know yet.",
        ),
        (LIBRARY, "outbox::census::tests::lane_waits_for_the_epoch_of_its_subscription"),
        "the events of a new subscription are discarded",
    ),
];

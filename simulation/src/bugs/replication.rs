//! Planted bugs in change delivery, bucket replication and imports.

use super::{Bug, final_round, sites, test};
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
    test(
        ("backfill-replicates-expiry", "A backfill deletes expired objects at a plain target."),
        ("site_backups", "resync_keeps_an_expired_object_in_a_plain_backup"),
        "the backup is gone",
    ),
    test(
        ("healing-keeps-compression", "A healed body keeps the lengths of the lost body."),
        ("site_data", "compression::bodies_are_healed_into_another_form"),
        "a version is lost",
    ),
    test(
        ("healing-trusts-client", "A client heals a locked version with any data."),
        ("site_data", "client_cannot_change_a_locked_version_by_healing_it"),
        "a protected version has other data",
    ),
    test(
        ("expiry-ranked-by-time", "An expiry is ordered by its own time."),
        ("site_merge", "expiry_does_not_affect_a_write_that_it_has_not_seen"),
        "a new object is gone",
    ),
    test(
        ("change-not-relayed", "A site relays only deletions."),
        ("site_merge", "write_reaches_a_third_site_although_its_home_cannot"),
        "an object is missing",
    ),
    test(
        ("locked-deletion-blocks", "A site keeps rejecting the deletion of a locked version."),
        ("site_merge", "concurrent_hold_voids_a_deletion_until_it_is_released"),
        "a held version is missing",
    ),
    test(
        ("latest-lock-wins", "The latest metadata change replaces all locks."),
        ("site_merge", "concurrent_retentions_merge_into_the_stricter_mode_and_the_later_date"),
        "a compliance retention is lost",
    ),
    test(
        ("late-version-revives-backup", "A version below a delivered marker is sent to a target."),
        ("site_backups", "version_that_arrives_below_a_marker_does_not_revive_a_plain_backup"),
        "a deleted object returns",
    ),
    test(
        ("long-backlog-revives-backup", "Overflow rows hide that a marker was delivered."),
        ("site_backups", "versions_that_overflow_the_outbox_do_not_revive_a_plain_backup"),
        "a deleted object returns",
    ),
    test(
        ("known-version-queued-again", "A backfilled duplicate counts as a new write."),
        ("site_backups", "backfill_of_a_known_version_leaves_a_plain_backup_alone"),
        "an old version is sent again",
    ),
    test(
        ("differences-outlast-failback", "No comparison follows the return of a site."),
        ("site_backups", "differences_that_a_failback_resolves_are_no_longer_reported"),
        "an equal backup differs",
    ),
    sites(
        ("backup-ignores-terms", "A target orders the writes of sites by time."),
        4,
        "I14: the backup has the losing write",
    ),
    sites(
        ("event-not-corrected", "The winner of a conflict gets no later event."),
        471,
        "I3: the last event describes the losing write",
    ),
    sites(
        ("backup-not-inherited", "A copy queues nothing for replication targets."),
        283,
        "I14: an unsent object is COMPLETED",
    ),
    sites(
        ("null-version-not-saved", "A null version of another term is not a conflict."),
        324,
        "I2: a write is lost",
    ),
    test(
        ("expiry-marker-is-missing", "A verification expects lifecycle actions in a backup."),
        ("site_data", "verification::backup_needs_only_the_delete_markers_of_clients"),
        "the wrong markers are missing",
    ),
    test(
        ("plain-replica-not-read", "A verification trusts the metadata of a damaged target."),
        ("site_data", "repair_resends_only_the_lost_objects_of_a_plain_backup"),
        "a damaged backup is in sync",
    ),
    final_round(
        ("noncurrent-not-healed", "The search for lost data skips noncurrent versions."),
        14,
        "I18: a site is not healed",
    ),
    sites(
        ("withdrawal-not-restored", "A restore makes an undone overwrite current again."),
        19,
        "I2: a key is restored with other data",
    ),
    test(
        ("repair-keeps-abandoned-tags", "A repair loses to the tags of a removed site."),
        ("strong", "site_registry::control_plane::authority::repair_replaces_a_removed_homes_tags"),
        "the backup has the wrong tags",
    ),
    test(
        ("repair-keeps-abandoned-write", "A repair loses to the write of a removed site."),
        (
            "strong",
            "site_registry::control_plane::authority::repair_replaces_a_removed_homes_write",
        ),
        "the backup has the wrong object",
    ),
    test(
        ("removal-notice-ignored", "A site ignores that a target reports its removal."),
        ("strong", "site_registry::control_plane::authority::backup_stops_a_removed_home"),
        "a removed site overwrites the backup",
    ),
    test(
        (
            "origin-listing-assumed-sorted",
            "A client's listing assumes that the origin lists in byte order.",
        ),
        ("strong", "foreign_store::import_lists_and_copies_every_key_with_its_tags"),
        "keys are not listed",
    ),
    test(
        ("import-skips-unsorted-keys", "The scan drops keys that sort before the previous page."),
        ("strong", "foreign_store::import_lists_and_copies_every_key_with_its_tags"),
        "keys are not imported",
    ),
    test(
        ("import-skips-directory-objects", "The scan does not look up directory names."),
        ("strong", "foreign_store::import_lists_and_copies_every_key_with_its_tags"),
        "a key is not imported",
    ),
    test(
        ("differences-forgotten", "The status ignores the findings of a verification."),
        ("strong", "foreign_store::verification_reports_each_difference_once"),
        "the status omits a missing object",
    ),
    test(
        ("import-trusts-hiding-origin", "An import finishes although MinIO has hidden a key."),
        ("strong", "foreign_store::import_from_a_store_that_hides_keys_waits_for_the_operator"),
        "a hidden key is left behind",
    ),
    test(
        ("import-trusts-tag-count", "Tags are read only if the origin sends their count."),
        ("strong", "foreign_store::import_lists_and_copies_every_key_with_its_tags"),
        "tags are lost",
    ),
    test(
        ("import-forgets-served-keys", "An object that was served but not listed is not kept."),
        ("strong", "foreign_store::import_keeps_the_unlisted_objects_that_it_served"),
        "a served object is not counted",
    ),
    test(
        ("proxy-denial-means-plain", "Any rejection of the probe selects plain replication."),
        ("strong", "confirmations::denial_by_a_proxy_causes_no_plain_copy"),
        "an inexact copy counts as completed",
    ),
    test(
        ("plain-copies-forgotten", "A plain delivery leaves no record for a change of the mode."),
        ("strong", "confirmations::store_that_denies_listings_gets_a_recorded_plain_copy"),
        "a plain copy would count as an exact replica",
    ),
    test(
        ("bare-status-proves-absence", "A 404 without an error code acknowledges a deletion."),
        ("strong", "confirmations::deletion_stays_pending_after_a_404_without_an_error_code"),
        "a deletion is lost",
    ),
    test(
        ("encryption-not-probed", "An encrypted object is sent before the destination is probed."),
        ("strong", "confirmations::encrypted_object_is_not_sent_to_a_store_that_does_not_encrypt"),
        "the destination stores plaintext",
    ),
    test(
        ("destination-assumed-sorted", "A plain verification assumes byte order."),
        ("strong", "foreign_store::verification_reports_each_difference_once"),
        "false differences",
    ),
    test(
        ("replica-forgets-key-name", "A replica under another key forgets the original KMS key."),
        ("strong", "replicas::restore::kms_key_survives_a_backup_under_another_key"),
        "the restored object uses SSE-S3",
    ),
    test(
        ("restore-uses-default-key", "A restored object gets the bucket's default key."),
        ("strong", "replicas::restore::kms_key_survives_a_backup_under_another_key"),
        "the restored object uses SSE-S3",
    ),
    test(
        ("mark-covers-later-write", "A delivery mark also covers other states."),
        ("strong", "replicas::entries::write_of_an_isolated_node_is_sent_after_a_later_delivery"),
        "increments are lost",
    ),
    test(
        ("entries-not-compared", "A comparison covers only objects."),
        (
            "strong",
            "replicas::entries::comparison_finds_and_repairs_an_entry_below_the_purge_watermark",
        ),
        "no difference is found",
    ),
    test(
        ("entries-not-backfilled", "A backfill covers only objects."),
        ("strong", "replicas::entries::backfill_copies_an_entry_and_keeps_its_tag"),
        "an entry is missing",
    ),
    test(
        ("caught-up-trusts-empty-scan", "A bucket without visible entries has none to send."),
        ("site_entries", "backup_has_not_caught_up_while_a_node_with_the_only_entry_is_down"),
        "a false claim to have caught up",
    ),
    test(
        ("backfill-trusts-majority", "A backfill is not repeated for a node that was down."),
        ("site_entries", "backfill_copies_the_entry_of_a_node_that_was_down"),
        "an entry is missing",
    ),
    test(
        ("entry-deletion-left-out", "The deletion of a replicated entry is left out."),
        ("site_entries", "deletion_waits_for_a_target_that_has_stopped_receiving_entries"),
        "a false claim to have caught up",
    ),
    test(
        ("plain-backup-ignores-terms", "A failed home sends its losing write to a plain target."),
        ("site_backups", "failed_home_does_not_overwrite_a_plain_backup"),
        "the backup is overwritten",
    ),
    test(
        ("resync-ignores-terms", "A failed home's resync overwrites a plain target."),
        ("site_backups", "resync_at_a_failed_home_does_not_overwrite_a_plain_backup"),
        "the resync replaces a newer replica",
    ),
    test(
        ("earlier-write-wins-backup", "A site replaces the plain replica of a later write."),
        ("site_backups", "delayed_write_does_not_replace_a_later_one_in_a_plain_backup"),
        "the earlier write is current",
    ),
    test(
        ("backup-ignores-earlier-lock", "A target ignores a lock from an earlier term."),
        ("site_backups", "backup_receives_the_hold_of_a_failed_home"),
        "the backup lacks a hold",
    ),
    test(
        ("version-not-withdrawn", "A backup does not learn that a version was deleted."),
        ("version_deletions", "backup_survives_the_deletion_of_all_versions_from_the_newest"),
        "the backup is stale",
    ),
    test(
        ("hiding-version-is-extra", "A verification ignores which version is current at a backup."),
        (
            "strong",
            "replicas::buckets::repair_withdraws_an_extra_version_that_hides_the_current_one",
        ),
        "the backup is stale",
    ),
    test(
        ("survivor-not-sent", "A version that is current again is not replicated again."),
        ("version_deletions", "undeleted_version_returns_to_a_backup_that_has_expired_it"),
        "the backup is stale",
    ),
    test(
        ("blind-deletion-ignores-locks", "A deletion overrides a lock that it has not seen."),
        ("version_deletions", "locked_version_survives_a_deletion_that_has_not_seen_it"),
        "a lock was ignored",
    ),
    test(
        ("link-not-recorded", "Only its sender can finish a half-received version."),
        (
            "strong",
            "replicas::rules::half_received_version_reaches_a_third_site_without_its_sender",
        ),
        "the version stayed at one site",
    ),
];

//! The list of all planted bugs. New bugs are added here, because the exported enum behind
//! [`TABLE`] cannot gain variants.

use crate::mutations::{Detector, SeedRange, TABLE, TestName};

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

/// Returns all planted bugs.
#[must_use]
pub fn all() -> Vec<Bug> {
    let variants = TABLE.iter().map(|entry| Bug {
        name: entry.mutation.name(),
        about: entry.mutation.about(),
        detector: entry.finder,
        seconds: entry.seconds,
        symptom: entry.says,
    });
    variants.chain(NAMED.iter().copied()).collect()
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

/// Describes a bug that one round of the scenario `sites` detects, from the seed `first` onward.
const fn sites((name, about): Pair, first: u64, symptom: &'static str) -> Bug {
    let seeds = SeedRange { scenario: "sites", first, last: first + 200, seconds: 20 };
    Bug { name, about, detector: Detector::Seeds(seeds), seconds: 2, symptom }
}

/// Works like [`sites`] for a bug that needs the additional round, which follows two regular ones.
const fn final_round((name, about): Pair, first: u64, symptom: &'static str) -> Bug {
    let seeds = SeedRange { scenario: "sites", first, last: first + 200, seconds: 40 };
    Bug { name, about, detector: Detector::Seeds(seeds), seconds: 4, symptom }
}

/// The bugs that the code tests for with `has_bug`.
pub const NAMED: &[Bug] = &[
    test(
        ("write-off-passes-horizon", "The hint horizon ignores a member that is written off."),
        ("healing", "absence::write_that_only_the_written_off_member_acknowledged_survives"),
        "I2: a sloppy write is lost",
    ),
    test(
        ("voters-ignore-zones", "The metadata voters stay crowded in one zone."),
        ("healing", "voters::voters_survive_the_larger_zone_of_four_nodes"),
        "the voters lost their majority",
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
        ("metadata-disk-unprobed", "A node does not probe its metadata disk."),
        ("hangs", "hung_disk_of_an_idle_node_is_reported_until_it_returns"),
        "a hung disk has no finding",
    ),
    test(
        ("stop-ignores-hung-disk", "The stop check counts on a member with a hung disk."),
        ("hangs", "no_other_node_may_stop_from_the_moment_that_a_disk_hangs"),
        "a node may stop although the quorum needs it",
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
        ("gossip-hides-broken-link", "A peer that gossip shows as up counts as reachable."),
        ("hangs", "broken_link_is_reported_with_its_direction"),
        "a broken link has no finding",
    ),
    test(
        ("stop-ignores-broken-link", "The stop check assumes that all links work."),
        ("hangs", "node_that_bridges_a_broken_link_may_not_stop"),
        "a node may stop although the quorum needs it",
    ),
    test(
        ("time-from-system-clock", "A node dates writes by its system clock."),
        ("catalog", "cluster_time::retention_does_not_depend_on_the_clock_of_the_gateway"),
        "I17: a retention period is too short",
    ),
    test(
        ("boot-trusts-system-clock", "A starting node ignores its last known time."),
        ("catalog", "cluster_time::node_that_boots_alone_stores_no_wrong_date"),
        "an object has a wrong date",
    ),
    test(
        ("sole-node-trusts-jump", "A sole node follows any jump of its clock."),
        ("catalog", "cluster_time::sole_node_pauses_deletions_after_a_jump"),
        "I17: a lease is deleted early",
    ),
    test(
        ("suspension-unnoticed", "A resumed node ignores that its peers are ahead."),
        ("catalog", "cluster_time::resumed_machine_does_not_shorten_retention"),
        "I17: a retention period is too short",
    ),
    test(
        ("hlc-stays-ahead", "The HLC is never set back."),
        ("catalog", "cluster_time::timestamps_and_dates_recover_after_all_clocks_are_corrected"),
        "timestamps stay in the future",
    ),
    test(
        ("overwrite-keeps-future-date", "An overwrite is dated by its timestamp."),
        ("catalog", "cluster_time::timestamps_and_dates_recover_after_all_clocks_are_corrected"),
        "an object has a wrong date",
    ),
    test(
        ("hlc-falls-below-fence", "The HLC is set back below a write fence."),
        ("catalog", "cluster_time::fences_from_the_future_neither_block_nor_date_writes"),
        "all writes are rejected",
    ),
    test(
        ("damaged-segment-only-logged", "A missing or truncated segment is only logged."),
        ("strong", "damage::stale_copy_of_each_data_disk_in_turn_loses_nothing"),
        "I18: a stop was approved despite known damage",
    ),
    test(
        ("corrupt-rows-unreported", "Corrupt rows do not count as missing data."),
        ("strong", "damage::corrupt_rows_are_reported_and_repaired_after_a_restart"),
        "I18: known damage is not reported",
    ),
    test(
        ("restart-forgets-corrupt-rows", "A restart empties the queue of corrupt rows."),
        ("strong", "damage::corrupt_rows_are_reported_and_repaired_after_a_restart"),
        "I18: known damage is not reported",
    ),
    test(
        ("acknowledgement-not-witnessed", "Replica messages carry no commit numbers."),
        ("strong", "rollbacks::loss_of_one_acknowledged_write_is_detected"),
        "the rollback went unnoticed",
    ),
    test(
        ("own-vote-not-witnessed", "No peer learns of a coordinator's own vote."),
        ("strong", "rollbacks::coordinator_reports_a_commit_that_ended_after_its_last_request"),
        "the rollback went unnoticed",
    ),
    test(
        ("witness-forgets-at-restart", "A witness does not load its peers' commits."),
        ("strong", "rollbacks::restarts_of_the_witness_and_of_the_isolated_node_hide_nothing"),
        "the rollback went unnoticed",
    ),
    test(
        ("witnessed-commits-not-relayed", "A starting member learns no commits of others."),
        ("strong", "rollbacks::witness_that_reaches_only_the_third_node_is_enough"),
        "the rollback went unnoticed",
    ),
    test(
        ("majority-confirms-directory", "A restarted node waits only for a majority."),
        ("strong", "rollbacks::restarted_node_waits_for_a_live_member_but_not_forever"),
        "a possible witness was not awaited",
    ),
    test(
        ("rolled-back-node-acknowledges-extents", "A rolled-back node stores new extents."),
        ("strong", "rollbacks::rolled_back_node_acknowledges_no_extent"),
        "I1: a discarded copy counted",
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
        ("versioning-without-copies", "A replaced home enables versioning."),
        ("site_merge", "isolated_home_cannot_hide_a_later_write_below_a_version"),
        "an older write is current",
    ),
    test(
        ("backfill-replicates-expiry", "A backfill deletes expired objects at a plain target."),
        ("site_merge", "resync_keeps_an_expired_object_in_a_plain_backup"),
        "the backup is gone",
    ),
    test(
        ("copy-dropped-unread", "A copy is deleted before the home has read its own data."),
        ("site_data", "move_deletes_nothing_that_the_new_home_has_not_read"),
        "a version is lost",
    ),
    test(
        ("copy-dropped-uncompared", "A copy is deleted although the home lacks its versions."),
        ("site_data", "copy_stays_until_the_home_has_its_versions"),
        "the only copy is deleted",
    ),
    test(
        ("site-removed-unchecked", "A site is removed although a home needs its data."),
        ("site_data", "site_is_not_removed_while_the_home_needs_its_data"),
        "the copy is dropped",
    ),
    test(
        ("healing-trusts-client", "A client heals a locked version with any data."),
        ("site_data", "client_cannot_change_a_locked_version_by_healing_it"),
        "a protected version has other data",
    ),
    test(
        ("caught-up-ignores-sites", "The status of a target covers only the local site."),
        ("site_merge", "backup_has_not_caught_up_while_a_writing_site_is_silent"),
        "a false claim to have caught up",
    ),
    test(
        ("expiry-ranked-by-time", "An expiry is ordered by its own time."),
        ("site_merge", "expiry_does_not_affect_a_write_that_it_has_not_seen"),
        "a new object is gone",
    ),
    test(
        ("expiry-without-copies", "A home expires objects without asking its copies."),
        ("site_merge", "replaced_home_does_not_expire_a_version_that_is_current_again"),
        "the current version is gone",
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
        ("rule-dated-before-fence", "A replication rule counts from before its fence."),
        ("site_merge", "write_that_overlaps_with_a_new_rule_is_not_falsely_completed"),
        "an unsent object is COMPLETED",
    ),
    sites(
        ("outage-reported-as-absence", "A request without a quorum gets 404."),
        1,
        "I9: an object is reported as absent",
    ),
    sites(
        ("if-none-match-ignored", "A PUT ignores If-None-Match."),
        5,
        "I9: a conditional PUT replaces an object",
    ),
    sites(
        ("listing-ends-early", "A listing returns only its first key."),
        4,
        "I9: a listing lacks an object",
    ),
    test(
        ("sole-home-stays-frozen", "The freeze of a bucket without copies never expires."),
        ("site_merge", "interrupted_move_thaws_after_the_former_home_has_left"),
        "writes fail forever",
    ),
    test(
        ("late-version-revives-backup", "A version below a delivered marker is sent to a target."),
        ("site_merge", "version_that_arrives_below_a_marker_does_not_revive_a_plain_backup"),
        "a deleted object returns",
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
        264,
        "I14: an unsent object is COMPLETED",
    ),
    sites(
        ("leaving-copy-unsubscribed", "A copy loses its subscription when its removal starts."),
        20,
        "I2: a write is lost",
    ),
    sites(
        ("null-version-not-saved", "A null version of another term is not a conflict."),
        324,
        "I2: a write is lost",
    ),
    sites(
        ("conflict-bucket-name-fixed", "A site needs the usual name for its conflict bucket."),
        77,
        "I3: the sites do not settle",
    ),
    sites(
        ("wait-trusts-first-read", "A waiting read ignores failed polls."),
        10,
        "I14: 304 after a change",
    ),
    test(
        ("site-restore-undetected", "A site does not notice that it was restored."),
        ("strong", "site_registry::control_plane::restored_site_never_serves_its_old_state"),
        "old keys and objects are served",
    ),
    test(
        ("restored-site-keeps-its-copies", "A restored site does not refill its copies."),
        ("strong", "site_registry::control_plane::restored_site_never_serves_its_old_state"),
        "old objects are served",
    ),
    test(
        ("restored-changes-resent", "A restored site delivers its old pending changes."),
        (
            "strong",
            "site_registry::control_plane::\
             restored_site_delivers_its_new_writes_and_sets_its_old_ones_aside",
        ),
        "a stale write is sent instead of saved",
    ),
    test(
        ("restored-site-revives-bucket", "A restored site keeps a bucket that was deleted."),
        ("strong", "site_registry::control_plane::restored_site_does_not_revive_a_deleted_bucket"),
        "a deleted bucket returns",
    ),
    test(
        ("rival-placement-not-merged", "The principal's placement replaces a rival placement."),
        (
            "strong",
            "site_registry::control_plane::\
             copy_that_is_dropped_during_its_failover_receives_the_later_changes",
        ),
        "a failover is discarded",
    ),
    test(
        ("rival-homes-share-term", "Two failovers of one home choose the same term."),
        ("strong", "site_registry::control_plane::rival_homes_converge_and_save_the_losing_write"),
        "the losing write is not saved",
    ),
    test(
        ("emptied-copy-not-refilled", "A merged placement trusts a copy that was deleted."),
        (
            "strong",
            "site_registry::control_plane::\
             copy_that_was_deleted_during_a_failover_is_not_served_empty",
        ),
        "an empty copy is ready",
    ),
    test(
        ("verify-ignores-rival-home", "A verification does not compare placements."),
        (
            "strong",
            "site_registry::control_plane::\
             verification_fails_while_the_sites_disagree_about_the_home",
        ),
        "two homes agree",
    ),
    test(
        ("lag-ignores-silence", "The lag is taken from the last report."),
        ("strong", "site_registry::control_plane::lag_grows_on_both_sides_of_a_network_partition"),
        "the lag stays near zero",
    ),
    test(
        ("disabled-key-forwarded", "A site forwards the requests of a disabled key."),
        ("strong", "site_registry::control_plane::disabled_key_is_not_forwarded"),
        "a disabled key writes",
    ),
    test(
        ("restart-trusts-registry", "A restarted node authorizes before it synchronizes."),
        ("strong", "registry::restarted_node_is_not_ready_before_it_knows_of_a_revocation"),
        "the revoked key works",
    ),
    final_round(
        ("promotion-without-catch-up", "A forced promotion ignores the other sites."),
        18,
        "I4: an acknowledged command was undone",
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
        ("local-change-renews-entry", "A fence makes a stale entry look new."),
        (
            "strong",
            "site_registry::control_plane::authority::stale_site_catches_up_before_it_takes_over",
        ),
        "a stale entry wins",
    ),
    test(
        ("revocation-undone", "An older value replaces a revoked key."),
        (
            "strong",
            "site_registry::control_plane::authority::returning_site_keeps_its_revocations_and_spares_new_keys",
        ),
        "the wrong keys work",
    ),
    test(
        ("revisions-ignore-promotion", "Two principals use the same account revisions."),
        (
            "strong",
            "site_registry::control_plane::authority::returning_site_keeps_its_revocations_and_spares_new_keys",
        ),
        "the wrong keys work",
    ),
    test(
        ("home-adopts-stale-settings", "A stale principal replaces the home's settings."),
        (
            "strong",
            "site_registry::control_plane::authority::deleted_expiry_rule_does_not_return_with_a_stale_principal",
        ),
        "the rule returns",
    ),
    test(
        ("deleted-rule-returns", "A failback keeps an expiry rule that was deleted."),
        (
            "strong",
            "site_registry::control_plane::authority::deleted_expiry_rule_does_not_return_with_a_stale_principal",
        ),
        "the rule returns",
    ),
    test(
        ("removed-site-keeps-rules", "A removed site keeps replicating to targets."),
        (
            "strong",
            "site_registry::control_plane::authority::removed_site_does_not_empty_the_backup",
        ),
        "the backup loses an object",
    ),
    test(
        ("isolated-principal-deletes-backup", "A principal that is cut off deletes at targets."),
        ("strong", "site_registry::control_plane::authority::removed_principal_spares_the_backup"),
        "the backup loses an object",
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
        ("isolated-site-deletes-backup", "A site that may be removed deletes at targets."),
        (
            "strong",
            "site_registry::control_plane::authority::removed_site_does_not_empty_the_backup",
        ),
        "the backup loses an object",
    ),
    test(
        ("quota-rejects-site", "A quota applies to the writes of another site."),
        ("strong", "site_registry::control_plane::authority::quota_does_not_block_a_failback"),
        "the failed home never rejoins",
    ),
    test(
        ("freeze-timed-by-wall-clock", "A freeze ends by another site's date."),
        (
            "strong",
            "site_registry::control_plane::authority::switches_succeed_with_the_permitted_clock_skew",
        ),
        "a switch fails",
    ),
    test(
        ("removed-site-keeps-key", "The removal of a site keeps the site key."),
        ("strong", "site_registry::removal_replaces_the_site_key_at_a_site_that_was_down"),
        "the site key is unchanged",
    ),
    test(
        ("site-key-not-passed-on", "A site that was down does not receive the new site key."),
        ("strong", "site_registry::removal_replaces_the_site_key_at_a_site_that_was_down"),
        "a returning site is locked out",
    ),
    test(
        ("dead-endpoint-hides-wrong-key", "A call reports only the error of its last endpoint."),
        ("strong", "site_registry::new_site_key_reaches_a_site_with_a_dead_endpoint"),
        "a site with one dead node is locked out",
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
        ("import-in-one-write", "An import stores an object in one write of any duration."),
        ("strong", "import::copy_outlasts_the_purge_lag"),
        "the copy is rejected",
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
        ("restore-replicates-to-backup", "The import of an export enables replication rules."),
        ("strong", "replicas::restore::restored_rule_does_not_overwrite_the_backup"),
        "the backup is overwritten",
    ),
    test(
        ("stale-writer-overwrites-account-log", "A stale node writes to an account's log."),
        ("costs", "registry::a_stale_node_cannot_corrupt_the_log_of_an_account"),
        "the log is unreadable",
    ),
    test(
        ("stale-read-removes-expired", "A read of one replica removes an expired set."),
        ("strong", "replicas::expiry::read_that_misses_a_renewal_removes_no_member"),
        "a member is lost",
    ),
    test(
        ("stale-update-removes-expired", "An update at one replica removes an expired counter."),
        ("strong", "replicas::expiry::update_that_misses_a_renewal_removes_no_increment"),
        "increments are lost",
    ),
    test(
        ("expiry-ignores-other-clusters", "An expired set is removed without the other sites."),
        ("strong", "replicas::expiry::expiry_at_a_disconnected_site_loses_to_a_renewal"),
        "a member is lost",
    ),
    test(
        ("register-expiry-is-a-write", "The expiry of a register is ordered by its own time."),
        ("strong", "replicas::expiry::expiry_at_a_disconnected_site_loses_to_a_renewal"),
        "a set is lost",
    ),
    test(
        ("mark-covers-later-write", "A delivery mark also covers other states."),
        ("strong", "replicas::entries::write_of_an_isolated_node_is_sent_after_a_later_delivery"),
        "increments are lost",
    ),
    test(
        ("foreign-actor-writes", "A node writes with an actor of another bucket."),
        ("strong", "replicas::entries::every_increment_arrives_once_over_unreliable_links"),
        "increments are lost",
    ),
    test(
        ("old-sibling-counts-as-purged", "A received sibling is dated by its write."),
        (
            "strong",
            "replicas::entries::comparison_finds_and_repairs_an_entry_below_the_purge_watermark",
        ),
        "an entry is missing",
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
        ("offer-ignores-base", "A replica accepts an offer although it holds another value."),
        ("strong", "offers::condition_that_holds_only_on_a_stale_gateway_fails"),
        "a compare-and-swap overwrites a write that it did not see",
    ),
    test(
        ("round-waits-for-silent-replica", "A rejected round waits a whole phase for a replica."),
        ("strong", "offers::swap_does_not_wait_for_a_silent_peer_after_a_decline"),
        "a compare-and-swap stalls although a majority responds",
    ),
    test(
        ("observed-write-repeated", "A blind write is repeated although a read saw it."),
        ("strong", "silent_replica::write_that_was_read_and_overwritten_is_not_repeated"),
        "an overwritten value returns",
    ),
    test(
        (
            "blind-write-despite-silence",
            "A write skips the prepare phase while a replica is silent.",
        ),
        ("strong", "silent_replica::competing_puts_succeed_and_are_linearizable"),
        "a PUT that loses a race fails",
    ),
    test(
        ("unobserved-write-stays-unknown", "A blind write that no read saw is not repeated."),
        ("strong", "silent_replica::race_at_the_moment_of_a_failure_ends_within_a_few_round_trips"),
        "a PUT that loses a race fails",
    ),
    test(
        ("late-replica-ends-write", "A write does not wait for a replica to adopt a new layout."),
        ("costs", "widening::no_put_fails_while_its_bucket_is_widened"),
        "a PUT fails while its bucket is widened",
    ),
    test(
        ("slow-peer-saturates-packer", "A packer that waits for a peer slows writers."),
        ("packing", "slow_peer_delays_packing_but_not_the_writers"),
        "one slow disk delays the writes of another node",
    ),
    Bug {
        seconds: 30,
        ..test(
            ("packer-pauses-per-member", "The packer pauses per member and swaps few at once."),
            ("costs", "saturation::every_backlog_stays_bounded_at_saturation"),
            "the packing backlog grows",
        )
    },
    test(
        ("new-voters-end-write", "A write gives up when the voter configuration changes."),
        ("strong", "silent_replica::write_continues_in_a_new_voter_configuration"),
        "a PUT fails while another node regains its vote",
    ),
    test(
        ("upload-index-trusted-early", "A listing uses an incomplete index of uploads."),
        ("costs", "uploads::uploads_of_an_earlier_release_are_listed_and_indexed"),
        "an open upload is not listed",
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
        ("minority-confirms-old-part", "An isolated replica completes a part of any age."),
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
        ("self-copy-trusts-opened-source", "A self-copy checks its source only once."),
        ("costs", "round_trips::conditional_self_copy_keeps_the_body_and_is_atomic"),
        "a copy changed another object",
    ),
    test(
        ("deleted-part-completes", "A completion uses a stale copy of a deleted part."),
        (
            "catalog",
            "eventual_uploads::stale_replica_does_not_complete_an_upload_whose_part_is_deleted",
        ),
        "I4: a deleted part was completed",
    ),
    test(
        ("timeouts-ignore-round-trips", "Timeouts keep their initial values."),
        ("strong", "silent_replica::race_at_the_moment_of_a_failure_ends_within_a_few_round_trips"),
        "a race takes many round trips",
    ),
    test(
        ("lost-race-blames-failed-replica", "A lost race is not repeated if a replica failed."),
        ("strong", "silent_replica::competing_creates_have_one_winner_and_no_error"),
        "a write fails although a majority responds",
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
        ("sloppy-value-without-mark", "A sloppy write does not wait for its bucket's mark."),
        ("strong", "outages::first_value_of_a_bucket_needs_a_majority"),
        "I2: a deletion cannot see an acknowledged value",
    ),
    test(
        ("joiner-is-own-source", "A replica that never caught up counts itself as a source."),
        ("strong", "outages::replica_whose_join_was_passed_over_needs_two_sources"),
        "I6: a replica counts without a decided value",
    ),
    test(
        ("deletion-ignores-hinted-values", "A bucket deletion asks only the replicas."),
        ("strong", "outages::bucket_is_not_deleted_while_only_fallback_nodes_hold_a_value"),
        "I2: a bucket is deleted with an acknowledged value",
    ),
    test(
        ("corrupt-hint-discarded-silently", "A corrupt hint is deleted without a report."),
        ("repair", "unrecoverable_hint_is_reported_and_does_not_block_other_hints"),
        "I11: a lost write is not reported",
    ),
    test(
        ("lost-majority-unreported", "Only the loss of all replicas is recorded."),
        ("health", "writes_that_are_lost_with_a_majority_are_reported"),
        "I11: a lost write is not reported",
    ),
    test(
        ("corrupt-inline-uncounted", "Object health ignores inline bodies."),
        (
            "strong",
            "corruption::inline_object_without_an_intact_copy_is_lost_until_it_is_overwritten",
        ),
        "I11: a corrupt object is not reported",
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
        ("listing-reads-each-missed-key", "A listing never asks a further replica."),
        ("catalog", "slow_replicas::listing_outvotes_a_replica_that_missed_writes"),
        "a stale replica sets the pace of a listing",
    ),
    test(
        ("lagging-replica-asked-first", "The order of replicas ignores their lag."),
        ("catalog", "slow_replicas::listing_avoids_a_slow_replica"),
        "a slow replica sets the pace of a listing",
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
        ("entries-not-backfilled", "A backfill covers only objects."),
        ("strong", "replicas::entries::backfill_copies_an_entry_and_keeps_its_tag"),
        "an entry is missing",
    ),
    test(
        ("entry-not-relayed", "A site does not relay received entries."),
        ("strong", "replicas::entries::entry_reaches_the_backup_through_another_site"),
        "an entry is missing",
    ),
    test(
        ("unsent-register-replaced", "A later term replaces an undelivered register."),
        (
            "strong",
            "replicas::entries::\
             register_of_a_failed_home_is_set_aside_and_also_loses_at_the_backup",
        ),
        "no conflict is saved",
    ),
    test(
        ("register-replica-ignores-term", "A target orders the registers of sites by time."),
        (
            "strong",
            "replicas::entries::\
             register_of_a_failed_home_is_set_aside_and_also_loses_at_the_backup",
        ),
        "the backup has the losing write",
    ),
    test(
        ("recreated-entry-joins-replica", "A recreated counter merges with its former replica."),
        (
            "strong",
            "replicas::entries::\
             backup_without_deletions_keeps_a_counter_until_it_is_created_again",
        ),
        "old increments are counted",
    ),
    test(
        ("sloppy-write-with-copies", "A bucket with copies accepts sloppy writes."),
        ("strong", "replicas::entries::bucket_with_copies_acknowledges_no_write_of_a_minority"),
        "a minority acknowledges a write",
    ),
    test(
        ("expiry-ignores-hints", "An expired set is removed without the fallback nodes."),
        ("site_entries", "expiry_waits_for_a_renewal_on_a_fallback_node"),
        "a member is lost",
    ),
    test(
        ("caught-up-trusts-empty-scan", "A bucket without visible entries has none to send."),
        ("site_entries", "backup_has_not_caught_up_while_a_node_with_the_only_entry_is_down"),
        "a false claim to have caught up",
    ),
    test(
        ("first-entry-on-one-node", "One node acknowledges the first entry for a target."),
        ("site_entries", "first_entry_for_a_backup_needs_a_quorum"),
        "the status cannot see an acknowledged entry",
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
        ("restored-siblings-resent", "A new write carries restored siblings to other sites."),
        ("site_entries", "write_at_a_restored_site_revives_no_deleted_member"),
        "a deleted member returns",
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
        ("plain-backup-ignores-terms", "A failed home sends its losing write to a plain target."),
        ("site_merge", "failed_home_does_not_overwrite_a_plain_backup"),
        "the backup is overwritten",
    ),
    test(
        ("backup-ignores-earlier-lock", "A target ignores a lock from an earlier term."),
        ("site_merge", "backup_receives_the_hold_of_a_failed_home"),
        "the backup lacks a hold",
    ),
    test(
        ("ciphertext-not-saved", "A losing write with a customer key is not saved."),
        ("site_merge", "losing_write_with_a_customer_key_is_saved"),
        "a write is lost",
    ),
    test(
        ("screening-ignores-uploads", "The batched reference check ignores uploads and parts."),
        ("costs", "collection::a_queued_extent_of_an_open_upload_is_retained"),
        "the data of a part is freed",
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
    test(
        ("null-version-not-fenced", "A read leaves a write from before versioning undecided."),
        ("versions", "undecided_write_from_before_versioning_does_not_replace_the_null_version"),
        "the null version was replaced",
    ),
    test(
        ("version-not-withdrawn", "A backup does not learn that a version was deleted."),
        ("version_deletions", "backup_survives_the_deletion_of_all_versions_from_the_newest"),
        "the backup is stale",
    ),
    test(
        ("withdrawal-starts-expiry", "A backup expires the newest version after its deletion."),
        ("version_deletions", "backup_survives_the_deletion_of_all_versions_from_the_newest"),
        "a deletion destroyed the backup",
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
        ("absent-version-not-deleted", "Deleting a version that has not arrived does nothing."),
        ("version_deletions", "version_that_was_deleted_before_it_arrived_stays_deleted"),
        "the version returned",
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
    test(
        ("hub-skips-second-pass", "The hub of a round does not distribute the collected rows."),
        ("costs", "anti_entropy::one_round_carries_rows_between_all_replicas"),
        "a verified replica lacks rows",
    ),
    test(
        ("journal-trusted", "An exchange ignores differences that no journal lists."),
        ("costs", "anti_entropy::wrong_journal_hides_no_difference"),
        "a verified replica lacks rows",
    ),
    test(
        ("tombstone-index-trusted", "A purge erases every row that the index lists."),
        ("costs", "anti_entropy::wrong_tombstone_index_erases_no_live_row"),
        "the purge erased the wrong rows",
    ),
];

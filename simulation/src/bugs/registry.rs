//! Planted bugs in the registry of buckets and identities.

use super::{Bug, sites, test};
use crate::mutations::LIBRARY;

pub(super) const BUGS: &[Bug] = &[
    test(
        (
            "purge-past-object-hints",
            "A sloppy bucket is purged although a member that is down may hold hints for it.",
        ),
        ("strong", "outages::hinted_objects_on_a_returning_node_are_neither_lost_nor_resurrected"),
        "an acknowledged object is lost",
    ),
    test(
        ("purge-with-stale-buckets", "A purge relies on a registry that may lack a sloppy bucket."),
        (
            "strong",
            "outages::replicas_that_are_cut_off_allow_for_a_sloppy_bucket_that_they_do_not_know",
        ),
        "an acknowledged object is lost",
    ),
    test(
        (
            "fence-voters-only",
            "A bucket change is acknowledged without a majority of each partition's replicas.",
        ),
        ("strong", "outages::bucket_change_needs_a_majority_of_the_replicas"),
        "a change is acknowledged while two replicas lack it",
    ),
    test(
        (
            "fence-new-replicas-only",
            "A bucket change ignores the previous replicas of a partition that is being \
             reassigned.",
        ),
        ("strong", "outages::bucket_change_needs_a_majority_of_the_previous_replicas"),
        "a change is acknowledged while two previous replicas lack it",
    ),
    test(
        (
            "fence-with-stale-layout",
            "A bucket change counts replicas in a layout that those replicas have already \
             replaced.",
        ),
        ("strong", "outages::bucket_change_does_not_count_replicas_of_an_outdated_layout"),
        "a change is acknowledged while two new replicas lack it",
    ),
    test(
        (
            "join-without-buckets",
            "A joining replica counts without the bucket epochs of the previous replicas.",
        ),
        ("strong", "outages::joining_replica_has_the_bucket_epoch_before_it_counts"),
        "a replica counts with an outdated bucket epoch",
    ),
    test(
        ("loss-unrecorded", "The loss of all replicas of a partition is not recorded."),
        ("health", "removing_the_only_replica_while_it_is_down_is_reported_as_a_loss"),
        "I11: objects return 404 but the status does not report DATA_LOST",
    ),
    test(
        ("user-acts-as-account", "A user or a role has all rights of its account."),
        (LIBRARY, "identities::tests::user_has_only_the_rights_of_its_policies_and_enabled_groups"),
        "a user performs an action that no policy allows",
    ),
    test(
        (
            "ignore-session-policy",
            "The policy of a session or of an access key does not narrow its rights.",
        ),
        (LIBRARY, "identities::tests::policies_of_keys_and_sessions_narrow_every_later_session"),
        "a session performs an action outside its policy",
    ),
    test(
        ("ignore-identity-deny", "A deny in a policy of a user, a group or a role is skipped."),
        (LIBRARY, "identities::tests::deny_in_any_policy_wins"),
        "a user performs an action that its group denies",
    ),
    test(
        ("ignore-revocation", "A session outlives its revocation."),
        (LIBRARY, "identities::tests::session_ends_with_its_key_user_or_role"),
        "a revoked token is accepted",
    ),
    test(
        ("switch-after-thaw", "A switch changes the home although its freeze has ended."),
        (LIBRARY, "settings::placement_change::tests::switch_fails_after_its_freeze_was_replaced"),
        "an undrained home is replaced",
    ),
    test(
        (
            "deletion-not-passed-on",
            "A site does not pass a received deletion on to the other sites.",
        ),
        ("strong", "replicas::rules::third_site_does_not_revive_an_object_after_a_purge"),
        "a deleted object returns",
    ),
    test(
        ("versioning-without-copies", "A replaced home enables versioning."),
        ("site_merge", "isolated_home_cannot_hide_a_later_write_below_a_version"),
        "an older write is current",
    ),
    test(
        ("rule-dated-before-fence", "A replication rule counts from before its fence."),
        ("site_backups", "write_that_overlaps_with_a_new_rule_is_not_falsely_completed"),
        "an unsent object is COMPLETED",
    ),
    sites(
        ("leaving-copy-unsubscribed", "A copy loses its subscription when its removal starts."),
        20,
        "I2: a write is lost",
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
        ("restart-trusts-registry", "A restarted node authorizes before it synchronizes."),
        ("strong", "registry::restarted_node_is_not_ready_before_it_knows_of_a_revocation"),
        "the revoked key works",
    ),
    test(
        ("default-key-needs-coordinator", "Only one member tries to create the default key."),
        (
            "strong",
            "registry::default_key_is_created_although_the_change_coordinator_has_just_died",
        ),
        "the first encrypted write fails",
    ),
    test(
        ("restarted-coordinator-fails-change", "A reset connection ends a bucket's creation."),
        (
            "strong",
            "registry::bucket_is_created_although_the_change_coordinator_has_just_restarted",
        ),
        "CreateBucket fails",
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
        ("later-revocation-enables", "A later revocation hides that a user was disabled."),
        (
            "strong",
            "site_registry::control_plane::authority::revocation_at_a_new_principal_enables_nothing",
        ),
        "the wrong users work",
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
        ("key-deletion-unrecorded", "A key that two principals created survives its deletion."),
        (
            "strong",
            "site_registry::control_plane::authority::deleted_key_stays_revoked_if_both_principals_created_it",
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
        ("sloppy-value-without-mark", "A sloppy write does not wait for its bucket's mark."),
        ("strong", "outages::first_value_of_a_bucket_needs_a_majority"),
        "I2: a deletion cannot see an acknowledged value",
    ),
    test(
        ("deletion-ignores-hinted-values", "A bucket deletion asks only the replicas."),
        ("strong", "outages::bucket_is_not_deleted_while_only_fallback_nodes_hold_a_value"),
        "I2: a bucket is deleted with an acknowledged value",
    ),
    test(
        ("lost-majority-unreported", "Only the loss of all replicas is recorded."),
        ("health", "writes_that_are_lost_with_a_majority_are_reported"),
        "I11: a lost write is not reported",
    ),
    test(
        ("late-report-warns", "One late repair report ends the time for the first verification."),
        ("health", "new_cluster_has_time_for_its_first_verification_although_a_report_is_late"),
        "a new cluster reports NOT_PROVEN",
    ),
];

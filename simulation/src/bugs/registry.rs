//! Planted bugs in the registry of buckets and identities.

use super::{Bug, test};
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
        ("rival-homes-share-term", "Two failovers of one home choose the same term."),
        ("strong", "site_registry::control_plane::rival_homes_converge_and_save_the_losing_write"),
        "the losing write is not saved",
    ),
    test(
        ("restart-trusts-registry", "A restarted node authorizes before it synchronizes."),
        ("strong", "registry::restarted_node_is_not_ready_before_it_knows_of_a_revocation"),
        "the revoked key works",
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
];

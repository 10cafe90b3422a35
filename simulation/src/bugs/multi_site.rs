//! Planted bugs in clusters that share a namespace.

use super::{Bug, final_round, sites, test};

pub(super) const BUGS: &[Bug] = &[
    test(
        (
            "site-commits-stale-value",
            "A site commits a registry change at the principal although its own copy was stale.",
        ),
        ("strong", "site_registry::change_at_a_stale_site_keeps_the_earlier_change"),
        "one site's change overwrites another's",
    ),
    test(
        (
            "promotion-without-handover",
            "A planned promotion does not wait until the new principal has copied the registry.",
        ),
        ("strong", "site_registry::new_principal_has_the_last_change_of_its_predecessor"),
        "an acknowledged registry change is lost",
    ),
    test(
        ("deletion-without-home", "A site deletes a bucket without asking the bucket's home."),
        ("strong", "site_registry::bucket_with_data_at_its_home_cannot_be_deleted_elsewhere"),
        "a bucket with data is deleted",
    ),
    test(
        ("principal-ignores-term", "A principal site ignores a site list with a higher term."),
        ("strong", "site_registry::isolated_principal_steps_down_and_reports_its_lost_change"),
        "two sites remain principal",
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
        ("caught-up-ignores-sites", "The status of a target covers only the local site."),
        ("site_backups", "backup_has_not_caught_up_while_a_writing_site_is_silent"),
        "a false claim to have caught up",
    ),
    test(
        ("sole-home-stays-frozen", "The freeze of a bucket without copies never expires."),
        ("site_merge", "interrupted_move_thaws_after_the_former_home_has_left"),
        "writes fail forever",
    ),
    sites(
        ("conflict-bucket-name-fixed", "A site needs the usual name for its conflict bucket."),
        77,
        "I3: the sites do not settle",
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
        ("stale-site-skips-change", "A site judges by its own copy that a command has no effect."),
        (
            "strong",
            "site_registry::control_plane::authority::\
             stale_site_does_not_take_a_removal_for_needless",
        ),
        "a removal without effect is acknowledged",
    ),
    final_round(
        ("promotion-without-catch-up", "A forced promotion ignores the other sites."),
        18,
        "I4: an acknowledged command was undone",
    ),
    test(
        ("site-misses-tombstones", "A site never learns of a deleted key that it did not have."),
        (
            "strong",
            "site_registry::control_plane::authority::import_revives_no_secret_that_the_site_never_had",
        ),
        "a revoked secret returns",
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
        ("isolated-site-deletes-backup", "A site that may be removed deletes at targets."),
        (
            "strong",
            "site_registry::control_plane::authority::removed_site_does_not_empty_the_backup",
        ),
        "the backup loses an object",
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
        ("ciphertext-not-saved", "A losing write with a customer key is not saved."),
        ("site_merge", "losing_write_with_a_customer_key_is_saved"),
        "a write is lost",
    ),
];

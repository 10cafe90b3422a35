//! Planted bugs in clusters that share a namespace.

use super::{Bug, test};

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
        ("freeze-timed-by-wall-clock", "A freeze ends by another site's date."),
        (
            "strong",
            "site_registry::control_plane::authority::switches_succeed_with_the_permitted_clock_skew",
        ),
        "a switch fails",
    ),
];

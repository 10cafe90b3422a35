//! Tests for bucket replication, whose sender is not trusted, and for comparisons.

use std::sync::Arc;

use quorate_catalog::{LegalHold, NewObject, ObjectLock, ObjectSettings};
use quorate_registry::settings::{ReplicationRule, SubscriptionRules};
use quorate_registry::{OwnerId, Versioning};
use quorate_sync::bucket_replication::exact::{CompareOptions, DifferenceKind, ExactError};

use crate::strong::harness::key;

use super::sites::{Link, Sites, texts, with_buckets};

/// Replicates everything from the first bucket to the second.
async fn replicate(sites: &Sites) {
    let (enabled, delete_markers, version_deletions) = (true, true, true);
    let rule = ReplicationRule { enabled, delete_markers, version_deletions, ..<_>::default() };
    sites.subscribe(0, vec![1], SubscriptionRules::Replication(vec![rule])).await;
}

fn last_error(sites: &Sites) -> String {
    sites.errors.lock().last().map(ToString::to_string).unwrap_or_default()
}

#[test]
fn comparison_lists_the_differences_and_a_repair_removes_them() {
    with_buckets(20, 2, |sites| async move {
        sites.at(0).put("missing", "before the rule").await.unwrap();
        replicate(&sites).await;
        sites.rights.lock().may_tag = true;
        for name in ["deleted", "equal", "overwritten", "tagged"] {
            sites.at(0).put(name, name).await.unwrap();
        }
        sites.sleep(3).await;
        sites.at(1).delete("deleted", None).await.unwrap();
        sites.at(1).put("extra", "local").await.unwrap();
        sites.at(1).put("overwritten", "local").await.unwrap();
        sites.at(1).tag("tagged", None, "local").await.unwrap();
        sites.rights.lock().may_tag = false;
        sites.at(0).tag("equal", None, "pending").await.unwrap();

        let found = sites.compare((0, 1), &CompareOptions { repair: true, ..<_>::default() }).await;
        let kinds: Vec<_> = found.differences.iter().map(|it| (it.key.as_str(), it.kind)).collect();
        let expected = [
            ("deleted", DifferenceKind::Missing),
            ("extra", DifferenceKind::Extra),
            ("missing", DifferenceKind::Missing),
            ("overwritten", DifferenceKind::Different),
            ("tagged", DifferenceKind::Different),
        ];
        assert_eq!(kinds, expected);
        assert_eq!((found.pending, found.queued, found.differing_keys), (1, 4, 5));

        // The first repair of the tags may have lacked the permission.
        sites.rights.lock().may_tag = true;
        sites.at(1).delete("extra", None).await.unwrap();
        sites.heal().await;
        sites.compare((0, 1), &CompareOptions { repair: true, ..<_>::default() }).await;
        sites.sleep(3).await;
        assert_eq!(sites.assert_converged(2).await.len(), 5);
    });
}

#[test]
fn repair_withdraws_an_extra_version_that_hides_the_current_one() {
    with_buckets(29, 3, |sites| async move {
        sites.set_versioning(&[0, 1, 2], Versioning::Enabled).await;
        replicate(&sites).await;
        // The third bucket stands for a removed site.
        let rule = ReplicationRule { enabled: true, ..<_>::default() };
        sites.subscribe(2, vec![1], SubscriptionRules::Replication(vec![rule])).await;
        for (site, text) in [(0, "good"), (2, "junk")] {
            sites.at(site).put("k", text).await.unwrap();
            sites.sleep(3).await;
        }
        assert_eq!(sites.at(1).text("k").await.as_deref(), Some("junk"));

        let options = CompareOptions { repair: true, ..<_>::default() };
        for expected in [DifferenceKind::Different, DifferenceKind::Extra] {
            let found = sites.compare((0, 1), &options).await;
            sites.sleep(15).await;

            let kinds: Vec<_> = found.differences.iter().map(|it| it.kind).collect();
            assert_eq!(kinds, [expected], "the backup is stale");
            assert_eq!(sites.at(1).text("k").await.as_deref(), Some("good"));
        }
        assert_eq!(texts(&sites.at(1).snapshot().await), ["junk", "good"]);
    });
}

#[test]
fn repair_restores_a_version_that_was_deleted_at_the_destination() {
    with_buckets(21, 2, |sites| async move {
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        replicate(&sites).await;
        let old = sites.at(0).put("k", "old").await.unwrap();
        sites.at(0).put("k", "new").await.unwrap();
        sites.sleep(3).await;
        sites.at(1).delete("k", Some(old)).await.unwrap();
        let found = sites.compare((0, 1), &CompareOptions { repair: true, ..<_>::default() }).await;
        sites.sleep(3).await;

        assert_eq!(found.differences.iter().map(|it| it.version).collect::<Vec<_>>(), [Some(old)]);
        assert_eq!(texts(&sites.assert_converged(2).await), ["new", "old"]);
    });
}

#[test]
fn sender_cannot_set_an_owner_or_delete_a_locked_version() {
    with_buckets(22, 2, |sites| async move {
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        replicate(&sites).await;
        let settings = ObjectSettings { owner: Some(OwnerId("forged".into())), ..<_>::default() };
        let object = NewObject { settings, ..NewObject::default() };
        let version = sites.at(0).put_with("k", "data", object).await.unwrap();
        sites.sleep(3).await;
        let hold = Arc::new(|_: &ObjectSettings, lock: ObjectLock| {
            Ok(ObjectLock { hold: Some(LegalHold::On), ..lock })
        });
        let (catalog, copy, name) = (sites.catalog(), sites.bucket(1), key("k"));
        let held = catalog.change_lock(&copy, &name, None, hold).await.unwrap();
        sites.at(0).delete("k", Some(version)).await.unwrap();
        sites.sleep(3).await;

        assert_eq!(held.head.settings.owner, None);
        assert_eq!(texts(&sites.at(1).snapshot().await), ["data"]);
        assert!(matches!(sites.errors.lock()[..], [ExactError::Permanent(_)]));
    });
}

#[test]
fn change_from_the_far_future_is_rejected() {
    with_buckets(23, 2, |sites| async move {
        replicate(&sites).await;
        sites.jump(3_600_000);
        sites.set_link((0, 1), Link::Holding);
        sites.at(0).put("k", "future").await.unwrap();
        sites.sleep(2).await;
        sites.jump(-3_600_000);
        let response = sites.release().await.unwrap();

        assert!(String::from_utf8_lossy(&response).contains("in the future"));
    });
}

#[test]
fn change_waits_until_both_buckets_are_versioned() {
    with_buckets(24, 2, |sites| async move {
        sites.set_versioning(&[0], Versioning::Enabled).await;
        replicate(&sites).await;
        sites.at(0).put("k", "data").await.unwrap();
        sites.sleep(3).await;
        assert!(last_error(&sites).contains("enable versioning on the destination"));
        sites.set_versioning(&[1], Versioning::Enabled).await;
        sites.heal().await;

        assert_eq!(texts(&sites.assert_converged(2).await), ["data"]);
    });
}

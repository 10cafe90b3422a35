//! Tests for the merge rules between sites. Most tests detect one planted bug.

use std::sync::atomic::Ordering;

use quorate_catalog::{
    CatalogError, DeletionRequest, ListUploads, NewEncryption, NewObject, VersionId,
};
use quorate_registry::Versioning;
use quorate_registry::settings::{Placement, ReplicationRule, SiteAccess, SubscriptionRules};
use quorate_simulation::coverage::ArmedCrash;
use quorate_store::Family;

use crate::strong::harness::{id, key};

use super::sites::{
    CHUNK_BYTES, Link, PURGE_SECONDS, Sites, padded, texts, with_buckets, with_sites,
};

/// The number of seconds after which an orphaned extent has been freed.
const COLLECTION_SECONDS: u64 = 260;

async fn set_term(sites: &Sites, site: usize, term: u64) {
    let placement = Placement { term, ..Placement::at("home") };
    sites.configure(site, |it| it.placement = Some(Box::new(placement.clone()))).await;
}

/// Writes an object at the first site, and holds the request that replicates it.
async fn put_and_hold(sites: &Sites, text: &str) -> VersionId {
    sites.set_link((0, 1), Link::Holding);
    let version = sites.at(0).put("k", text).await.unwrap();
    sites.sleep(1).await;
    version
}

#[test]
fn late_replica_does_not_replace_a_newer_object() {
    with_sites(1, 2, |sites| async move {
        put_and_hold(&sites, "old").await;
        sites.at(0).put("k", "new").await.unwrap();
        sites.heal().await;
        sites.release().await.unwrap();

        assert_eq!(texts(&sites.assert_converged(2).await), ["new"]);
    });
}

#[test]
fn local_write_supersedes_a_replica_with_a_greater_stamp() {
    with_sites(2, 2, |sites| async move {
        set_term(&sites, 0, 2).await;
        sites.at(0).put("k", "first").await.unwrap();
        sites.sleep(2).await;
        sites.at(1).put("k", "second").await.unwrap();
        sites.sleep(2).await;

        assert_eq!(texts(&sites.assert_converged(2).await), ["second"]);
    });
}

#[test]
fn frozen_site_rejects_earlier_requests_and_accepts_replicas() {
    with_sites(3, 2, |sites| async move {
        sites.at(0).put("k", "kept").await.unwrap();
        let (catalog, earlier, name) = (sites.catalog(), sites.bucket(0), key("k"));
        sites.configure(0, |it| it.site_access = SiteAccess::Replica).await;

        let deletion = catalog.delete_object(&earlier, &name, DeletionRequest::default());
        let is_rejected = matches!(Box::pin(deletion).await, Err(CatalogError::SlowDown { .. }));
        assert!(is_rejected, "a frozen bucket accepts a write");
        sites.at(1).put("other", "replica").await.unwrap();
        sites.heal().await;
        assert_eq!(texts(&sites.assert_converged(2).await), ["kept", "replica"]);
    });
}

#[test]
fn write_of_a_failed_home_is_set_aside_as_a_conflict() {
    with_sites(3, 2, |sites| async move {
        sites.set_links(Link::Down);
        set_term(&sites, 0, 1).await;
        set_term(&sites, 1, 2).await;
        sites.at(1).put("both", "new home").await.unwrap();
        sites.at(1).delete("deleted", None).await.unwrap();
        sites.sleep(1).await;
        for name in ["both", "deleted", "owed"] {
            sites.at(0).put(name, "old home").await.unwrap();
        }
        sites.set_link((0, 1), Link::Up);
        sites.sleep(12).await;
        sites.heal().await;

        assert_eq!(texts(&sites.assert_converged(2).await), ["new home", "old home"]);
        let mut conflicts = sites.conflicts.lock().clone();
        conflicts.sort();
        conflicts.dedup();
        assert_eq!(conflicts, [(0, "both".to_owned()), (0, "deleted".to_owned())]);
    });
}

#[test]
fn tag_change_does_not_revive_a_deleted_object() {
    with_sites(4, 2, |sites| async move {
        sites.at(0).put("k", "data").await.unwrap();
        sites.sleep(2).await;
        sites.set_links(Link::Down);
        sites.at(1).delete("k", None).await.unwrap();
        sites.sleep(1).await;
        sites.at(0).tag("k", None, "later").await.unwrap();
        sites.heal().await;

        assert_eq!(sites.assert_converged(2).await, []);
    });
}

#[test]
fn request_delayed_beyond_a_purge_is_rejected() {
    with_sites(5, 2, |sites| async move {
        put_and_hold(&sites, "data").await;
        sites.at(0).delete("k", None).await.unwrap();
        sites.heal().await;
        sites.sleep(PURGE_SECONDS).await;
        let rows = sites.cluster().rows(id(1));
        assert!(!rows.keys().any(|(family, _)| *family == Family::Objects), "nothing was purged");
        sites.release().await.unwrap();

        assert_eq!(sites.at(1).text("k").await, None);
    });
}

#[test]
fn third_site_does_not_revive_an_object_after_a_purge() {
    with_sites(6, 3, |sites| async move {
        sites.set_links(Link::Down);
        sites.set_link((2, 1), Link::Up);
        sites.at(2).put("k", "data").await.unwrap();
        sites.sleep(2).await;
        assert!(sites.at(1).text("k").await.is_some());
        sites.at(1).delete("k", None).await.unwrap();
        // Site 0 must not receive the object, whose relay would keep the tombstone.
        sites.set_link((1, 0), Link::Up);
        sites.sleep(PURGE_SECONDS).await;
        sites.set_link((2, 0), Link::Up);
        sites.sleep(12).await;

        assert_eq!(sites.at(0).text("k").await, None);
        sites.heal().await;
        assert_eq!(sites.assert_converged(3).await, []);
    });
}

#[test]
fn deletion_that_overtakes_its_version_still_deletes_it() {
    with_sites(7, 2, |sites| async move {
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        let version = put_and_hold(&sites, "data").await;
        sites.at(0).delete("k", Some(version)).await.unwrap();
        sites.heal().await;
        sites.release().await.unwrap();

        assert_eq!(sites.assert_converged(2).await, []);
    });
}

#[test]
fn versions_of_two_sites_form_a_union() {
    with_sites(8, 2, |sites| async move {
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        sites.set_links(Link::Down);
        let first = sites.at(0).put("k", "first").await.unwrap();
        let second = sites.at(1).put("k", "second").await.unwrap();
        sites.heal().await;
        assert_eq!(texts(&sites.assert_converged(2).await), ["second", "first"]);

        // Each site changes the version that the other one wrote.
        sites.at(0).tag("k", Some(second), "a").await.unwrap();
        sites.at(1).tag("k", Some(first), "b").await.unwrap();
        sites.sleep(3).await;
        assert!(sites.assert_converged(2).await.iter().all(|it| it.tags.len() == 1));
        sites.at(0).delete("k", Some(second)).await.unwrap();
        sites.sleep(3).await;
        assert_eq!(texts(&sites.assert_converged(2).await), ["first"]);
    });
}

#[test]
fn replaced_null_version_does_not_return() {
    with_buckets(9, 2, |sites| async move {
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        sites.set_versioning(&[0, 1], Versioning::Suspended).await;
        sites.subscribe(0, vec![1], SubscriptionRules::Site).await;
        put_and_hold(&sites, "replaced").await;
        sites.at(0).put("k", "deleted").await.unwrap();
        sites.at(0).delete("k", Some(VersionId::Null)).await.unwrap();
        sites.heal().await;
        sites.release().await.unwrap();
        assert_eq!(sites.assert_converged(2).await, []);

        sites.at(0).put("k", "new").await.unwrap();
        sites.sleep(3).await;
        assert_eq!(texts(&sites.assert_converged(2).await), ["new"]);
    });
}

#[test]
fn sites_agree_on_one_null_version_if_versioning_is_enabled_during_an_outage() {
    with_sites(10, 2, |sites| async move {
        sites.at(0).put("deleted", "shared").await.unwrap();
        sites.sleep(2).await;
        sites.set_links(Link::Down);
        sites.at(1).delete("deleted", None).await.unwrap();
        for name in ["current", "noncurrent"] {
            sites.at(0).put(name, "loser").await.unwrap();
            sites.at(1).put(name, "winner").await.unwrap();
        }
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        sites.at(0).put("noncurrent", "named").await.unwrap();
        sites.heal().await;

        assert_eq!(texts(&sites.assert_converged(2).await), ["winner", "named", "winner"]);
    });
}

#[test]
fn data_of_old_replicas_survives_garbage_collection() {
    with_sites(11, 2, |sites| async move {
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        sites.set_links(Link::Down);
        for (text, size) in [("extent", 2000), ("chunks", 3 * CHUNK_BYTES), ("inline", 10)] {
            sites.at(0).put("k", &padded(text, size)).await.unwrap();
        }
        sites.jump(3 * 3_600_000);
        sites.heal().await;
        sites.sleep(COLLECTION_SECONDS).await;

        assert_eq!(texts(&sites.assert_converged(2).await), ["inline", "chunks", "extent"]);
    });
}

#[test]
fn data_of_an_unlinked_replica_survives_garbage_collection() {
    with_buckets(12, 2, |sites| async move {
        // A site would link the replica by itself.
        let rule = ReplicationRule { enabled: true, ..<_>::default() };
        sites.subscribe(0, vec![1], SubscriptionRules::Replication(vec![rule])).await;
        sites.set_versioning(&[0, 1], Versioning::Enabled).await;
        put_and_hold(&sites, &padded("data", 2000)).await;
        let point = "replica stored, not linked";
        sites.cluster().coverage().arm(ArmedCrash { node: id(3), point });
        assert_eq!(sites.release().await, None);
        sites.cluster().start(id(3));
        sites.sleep(COLLECTION_SECONDS).await;
        sites.heal().await;

        assert_eq!(texts(&sites.assert_converged(2).await), ["data"]);
    });
}

#[test]
fn half_received_version_reaches_a_third_site_without_its_sender() {
    with_sites(14, 3, |sites| async move {
        sites.set_versioning(&[0, 1, 2], Versioning::Enabled).await;
        sites.set_links(Link::Down);
        sites.set_link((1, 2), Link::Up);
        put_and_hold(&sites, "data").await;
        let point = "replica stored, not linked";
        sites.cluster().coverage().arm(ArmedCrash { node: id(3), point });
        assert_eq!(sites.release().await, None);

        sites.cluster().start(id(3));
        sites.sleep(30).await;

        for site in [1, 2] {
            let text = sites.at(site).text("k").await;
            assert_eq!(text.as_deref(), Some("data"), "the version stayed at one site");
        }
    });
}

#[test]
fn interrupted_transfer_of_an_encrypted_object_resumes() {
    with_sites(13, 2, |sites| async move {
        let (catalog, size) = (sites.catalog(), 40 * CHUNK_BYTES + 1);
        let (bucket, name) = (sites.bucket(0), key("k"));
        let encryption = catalog.new_encryption(&bucket, &name, &NewEncryption::Cluster).await;
        let object =
            NewObject { encryption: Some(Box::new(encryption.unwrap())), ..<_>::default() };
        let text: String = (0..size).map(|at| ['a', 'b', 'c'][at % 3]).collect();
        sites.set_link((0, 1), Link::FailingAfter(30));
        sites.at(0).put_with("k", &text, object).await.unwrap();
        sites.sleep(5).await;
        assert_eq!(sites.at(1).text("k").await, None);
        sites.heal().await;

        let transferred = sites.transferred.load(Ordering::Relaxed);
        assert!(transferred < size as u64 * 5 / 4, "{transferred} bytes were sent");
        assert!(sites.at(1).text("k").await == Some(text));
        let (copy, request) = (sites.bucket(1), ListUploads { max: 10, ..<_>::default() });
        assert!(catalog.head_object(&copy, &name, None).await.unwrap().0.encryption.is_some());
        assert_eq!(catalog.uploads().list(&copy, &request).await.unwrap().uploads, []);
    });
}

//! Tests for the restore of a bucket from an export and an exact replica.

use quorate_catalog::{MasterKeyRef, NewEncryption, NewObject};
use quorate_registry::settings::{
    DefaultEncryption, DefaultKey, ReplicationRule, SubscriptionRules,
};
use quorate_registry::{EntryKey, KeyName, OnConflict, Versioning};

use crate::strong::harness::key;

use super::sites::{Link, Sites, texts, with_buckets};

fn rules() -> SubscriptionRules {
    SubscriptionRules::Replication(vec![ReplicationRule { enabled: true, ..<_>::default() }])
}

async fn master_key(sites: &Sites, site: usize) -> MasterKeyRef {
    let (catalog, bucket, name) = (sites.catalog(), sites.bucket(site), key("k"));
    let (record, _) = Box::pin(catalog.head_object(&bucket, &name, None)).await.unwrap();
    record.encryption.unwrap().kept_by
}

#[test]
fn restored_rule_does_not_overwrite_the_backup() {
    with_buckets(40, 2, |sites| async move {
        let catalog = sites.catalog();
        sites.subscribe(0, vec![1], rules()).await;
        sites.at(0).put("k", "original").await.unwrap();
        sites.sleep(3).await;
        let exported = catalog.registry().entry(&EntryKey::Bucket(sites.bucket(0).name.clone()));
        sites.subscribe(0, Vec::new(), rules()).await;

        let plan =
            catalog.registry().plan_restore(vec![exported.entry.unwrap()], OnConflict::Overwrite);
        catalog.registry().restore(&plan).await.unwrap();
        sites.at(0).put("k", "inexact copy").await.unwrap();
        sites.sleep(3).await;

        assert_eq!(sites.at(1).text("k").await.as_deref(), Some("original"));
    });
}

#[test]
fn withdrawal_overtakes_its_version_and_reaches_the_sites_of_the_backup() {
    with_buckets(42, 3, |sites| async move {
        sites.set_versioning(&[0, 1, 2], Versioning::Enabled).await;
        sites.subscribe(0, vec![1], rules()).await;
        sites.subscribe(1, vec![2], SubscriptionRules::Site).await;
        sites.at(0).put("k", "good").await.unwrap();
        let bad = sites.at(0).put("k", "bad").await.unwrap();
        sites.sleep(3).await;
        sites.set_link((0, 1), Link::Holding);
        let late = sites.at(0).put("k", "late").await.unwrap();
        sites.sleep(1).await;

        for version in [bad, late] {
            sites.at(0).delete("k", Some(version)).await.unwrap();
        }
        sites.heal().await;
        sites.release().await.unwrap();
        sites.sleep(3).await;

        for site in [1, 2] {
            assert_eq!(sites.at(site).text("k").await.as_deref(), Some("good"), "at {site}");
            assert_eq!(texts(&sites.at(site).snapshot().await), ["late", "bad", "good"]);
        }
    });
}

#[test]
fn kms_key_survives_a_backup_under_another_key() {
    with_buckets(41, 3, |sites| async move {
        let (catalog, name, object_key) =
            (sites.catalog(), "hr".parse::<KeyName>().unwrap(), key("k"));
        catalog.registry().create_key(&name).await.unwrap();
        let default =
            DefaultEncryption { under: DefaultKey::Cluster, bucket_key: false, blocked: None };
        for site in [1, 2] {
            sites.configure(site, |it| it.encryption = Some(default.clone())).await;
        }
        sites.subscribe(0, vec![1], rules()).await;
        let (source, requested) = (sites.bucket(0), NewEncryption::Named(Some(name)));
        let encryption = catalog.new_encryption(&source, &object_key, &requested).await;
        let object =
            NewObject { encryption: Some(Box::new(encryption.unwrap())), ..<_>::default() };
        sites.at(0).put_with("k", "secret", object).await.unwrap();
        sites.sleep(3).await;

        let disabled = SubscriptionRules::Replication(vec![ReplicationRule::default()]);
        sites.subscribe(2, vec![1], disabled).await;
        sites.subscribe(1, vec![2], rules()).await;
        let backup = sites.bucket(1);
        let id = backup.settings.subscriptions.iter().next().unwrap().id;
        Box::pin(catalog.queue_existing(&backup, &object_key, id, &[None])).await.unwrap();
        sites.sleep(3).await;

        assert!(matches!(master_key(&sites, 1).await, MasterKeyRef::Cluster { .. }));
        assert_eq!(master_key(&sites, 2).await, master_key(&sites, 0).await);
        assert_eq!(sites.at(2).text("k").await.as_deref(), Some("secret"));
    });
}

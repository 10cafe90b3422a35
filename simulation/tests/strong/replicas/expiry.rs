//! Tests that an expiry never removes a renewal that another replica, site or bucket has accepted.

use quorate_cluster::tables::Level;
use quorate_registry::settings::{KvMode, ReplicationRule};
use quorate_values::Values;

use crate::strong::harness::id;

use super::entries::{MODES, assert_everywhere, backup_rules, connect, entry, stored_rows};
use super::sites::{Link, PURGE_SECONDS, Sites, with_buckets_in_mode};

const BOTH: &str = r#"["milk","tea"]"#;

fn links_of(node: u8) -> impl Iterator<Item = (u8, u8)> {
    (1..=3)
        .filter(move |other| *other != node)
        .flat_map(move |other| [(node, other), (other, node)])
}

pub(super) fn isolate(sites: &Sites, node: u8) {
    links_of(node).for_each(|(from, to)| sites.cluster().world().network().cut(id(from), id(to)));
}

pub(super) async fn rejoin(sites: &Sites, node: u8) {
    links_of(node).for_each(|(from, to)| sites.cluster().world().network().heal(id(from), id(to)));
    sites.sleep(45).await;
}

#[test]
fn read_that_misses_a_renewal_removes_no_member() {
    // The renewal is on the majority in one run, and on the isolated node in the other.
    for (renewing, stale) in [(1, 3), (3, 1)] {
        with_buckets_in_mode(KvMode::Siblings, 1, 1, |sites| async move {
            let set = entry(&sites, 0).via(1, Level::All);
            set.ttl(25).add("milk").await;
            isolate(&sites, 3);
            set.via(renewing, Level::Eventual).ttl(3600).add("tea").await;
            sites.sleep(70).await;
            assert_eq!(set.via(stale, Level::Eventual).text().await, "");
            rejoin(&sites, 3).await;

            assert_eq!(set.text().await, BOTH);
        });
    }
}

#[test]
fn update_that_misses_a_renewal_removes_no_increment() {
    with_buckets_in_mode(KvMode::Siblings, 2, 1, |sites| async move {
        let (counter, stale) = (entry(&sites, 0), entry(&sites, 0).via(3, Level::Eventual));
        counter.via(2, Level::All).ttl(25).increment(100).await;
        isolate(&sites, 3);
        counter.ttl(3600).increment(1).await;
        sites.sleep(30).await;
        stale.increment(10).await;
        assert_eq!(stale.text().await, "10");
        rejoin(&sites, 3).await;

        assert_eq!(counter.text().await, "111");
        counter.ttl(5).increment(1).await;
        sites.sleep(PURGE_SECONDS).await;
        assert_eq!(stored_rows(&sites), 0);
    });
}

#[test]
fn expiry_at_a_disconnected_site_loses_to_a_renewal() {
    for mode in MODES {
        with_buckets_in_mode(mode, 3, 2, |sites| async move {
            connect(&sites, 2).await;
            entry(&sites, 0).ttl(10).add("milk").await;
            sites.sleep(2).await;
            sites.set_links(Link::Down);
            entry(&sites, 1).ttl(90).add("tea").await;
            sites.sleep(50).await;
            assert_eq!(entry(&sites, 0).text().await, "");
            sites.heal().await;

            assert_everywhere(&sites, 2, BOTH).await;
            sites.sleep(2 * PURGE_SECONDS).await;
            assert_eq!(stored_rows(&sites), 0);
        });
    }
}

#[test]
fn expiry_at_a_disconnected_backup_loses_to_a_renewal() {
    for mode in MODES {
        with_buckets_in_mode(mode, 4, 2, |sites| async move {
            sites.subscribe(0, vec![1], backup_rules(ReplicationRule::default())).await;
            entry(&sites, 0).ttl(10).add("milk").await;
            sites.sleep(2).await;
            sites.set_links(Link::Down);
            entry(&sites, 0).ttl(3600).add("tea").await;
            sites.sleep(20).await;
            assert_eq!(entry(&sites, 1).text().await, "");
            sites.heal().await;

            assert_everywhere(&sites, 2, BOTH).await;
        });
    }
}

#[test]
fn hidden_set_is_deleted_with_its_bucket_but_survives_a_rejected_deletion() {
    with_buckets_in_mode(KvMode::Siblings, 5, 3, |sites| async move {
        sites.subscribe(0, vec![1, 2], backup_rules(ReplicationRule::default())).await;
        entry(&sites, 0).ttl(10).add("milk").await;
        sites.at(1).put("object", "text").await.unwrap();
        sites.sleep(2).await;
        sites.set_links(Link::Down);
        entry(&sites, 0).ttl(3600).add("tea").await;
        sites.sleep(20).await;

        let catalog = sites.catalog();
        catalog.kv().delete_bucket(&sites.bucket(1)).await.unwrap_err();
        catalog.kv().delete_bucket(&sites.bucket(2)).await.unwrap();
        sites.heal().await;
        assert_eq!(entry(&sites, 1).text().await, BOTH);
    });
}

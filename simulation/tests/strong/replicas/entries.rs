//! Tests for the replication of key-value entries. Most tests detect one planted bug.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, join_all};
use quorate_base::env::Workers;
use quorate_cluster::tables::Level;
use quorate_delivery::ChangeDelivery;
use quorate_registry::settings::{KvMode, Placement, ReplicationRule, SubscriptionRules};
use quorate_store::Family;
use quorate_sync::bucket_replication::backfill_worker;
use quorate_sync::bucket_replication::exact::{CompareOptions, DifferenceKind};
use quorate_values::{KvChange, KvState, KvWrite, KvWriteError, Values};

use crate::strong::harness::{id, key};

use super::sites::{Link, PURGE_SECONDS, Sites, with_buckets_in_mode};

pub(super) const MODES: [KvMode; 2] = [KvMode::Strong, KvMode::Siblings];

/// The key `k` at one site, as a client of one node sees it.
#[derive(Clone, Copy)]
pub(super) struct Entry<'a> {
    sites: &'a Sites,
    site: usize,
    node: u8,
    level: Level,
    ttl: Option<Duration>,
}

pub(super) fn entry(sites: &Sites, site: usize) -> Entry<'_> {
    Entry { sites, site, node: 1, level: Level::Strict, ttl: None }
}

impl<'a> Entry<'a> {
    pub(super) fn via(self, node: u8, level: Level) -> Self {
        Self { node, level, ..self }
    }

    pub(super) fn ttl(self, seconds: u64) -> Self {
        Self { ttl: Some(Duration::from_secs(seconds)), ..self }
    }

    fn write(self, change: KvChange) -> LocalBoxFuture<'a, Result<KvState, KvWriteError>> {
        let (node, mut write) =
            (self.sites.cluster().node(id(self.node)).unwrap(), KvWrite::new(change, self.level));
        write.ttl = self.ttl;
        async move { node.catalog.kv().write(&self.sites.bucket(self.site), &key("k"), write).await }.boxed_local()
    }

    async fn put(self, text: &str) {
        self.write(KvChange::Put { value: text.to_owned().into(), content_type: None })
            .await
            .unwrap();
    }

    async fn delete(self) {
        self.write(KvChange::Delete).await.unwrap();
    }

    pub(super) async fn increment(self, amount: i64) {
        self.write(KvChange::Increment(amount)).await.unwrap();
    }

    pub(super) async fn add(self, member: &str) {
        self.write(KvChange::Members { add: [member.to_owned()].into(), remove: [].into() })
            .await
            .unwrap();
    }

    async fn state(self) -> KvState {
        let (node, bucket) =
            (self.sites.cluster().node(id(self.node)).unwrap(), self.sites.bucket(self.site));
        Box::pin(node.catalog.kv().read(&bucket, &key("k"), self.level)).await.unwrap()
    }

    /// Returns the sorted values, separated by spaces.
    pub(super) async fn text(self) -> String {
        let items = self.state().await.items.into_iter();
        let mut texts: Vec<_> =
            items.map(|it| String::from_utf8(it.read.value.into()).unwrap()).collect();
        texts.sort();
        texts.join(" ")
    }
}

pub(super) async fn connect(sites: &Sites, count: usize) {
    for site in 0..count {
        sites
            .subscribe(site, (0..count).filter(|it| *it != site).collect(), SubscriptionRules::Site)
            .await;
    }
}

pub(super) fn backup_rules(rule: ReplicationRule) -> SubscriptionRules {
    SubscriptionRules::Replication(vec![ReplicationRule { enabled: true, ..rule }])
}

async fn set_term(sites: &Sites, site: usize, term: u64) {
    let placement = Placement { term, copies: ["copy".to_owned()].into(), ..Placement::at("home") };
    sites.configure(site, |it| it.placement = Some(Box::new(placement.clone()))).await;
}

/// Asserts that the first `count` sites show `expected` with one entity tag, and have nothing to send.
pub(super) async fn assert_everywhere(sites: &Arc<Sites>, count: usize, expected: &str) {
    for site in 0..count {
        let bucket = sites.bucket(site);
        assert_eq!(
            entry(sites, site).text().await,
            expected,
            "site {site}, {:?}",
            bucket.settings.kv
        );
        assert_eq!(entry(sites, site).state().await.tag, entry(sites, 0).state().await.tag);
        for subscription in bucket.settings.subscriptions.iter() {
            assert!(sites.catalog().outboxes().is_drained(&bucket, subscription.id).await.unwrap());
        }
    }
    assert_eq!(sites.compare((0, 1), &CompareOptions::default()).await.differences, []);
}

pub(super) fn stored_rows(sites: &Sites) -> usize {
    let (node, mut count) = (sites.cluster().node(id(1)).unwrap(), 0);
    for family in [Family::Kv, Family::Registers] {
        let all = quorate_store::KeyRange { start: Vec::new(), end: None };
        let mut visit = |_: &[u8], _: &[u8]| {
            count += 1;
            quorate_store::Visit::Next
        };
        node.catalog.coordinator().replica().rows().meta().scan(family, &all, &mut visit).unwrap();
    }
    count
}

#[test]
fn every_increment_arrives_once_over_unreliable_links() {
    for (seed, mode) in (0..4).zip(MODES.into_iter().cycle()) {
        with_buckets_in_mode(mode, seed, 3, |sites| async move {
            connect(&sites, 3).await;
            sites.set_links(Link::Unreliable);
            let writers = if mode == KvMode::Strong { 1 } else { 3 };
            for _ in 0..20 {
                let (one, other) = (sites.pick(writers), sites.pick(writers));
                let node = sites.any_node();
                join_all(
                    [one, other]
                        .map(|site| entry(&sites, site).via(node, Level::Quorum).increment(1)),
                )
                .await;
                sites.sleep_millis(sites.draw(300)).await;
            }
            sites.heal().await;
            let duplicates = std::mem::take(&mut *sites.held.lock());
            for packet in duplicates {
                sites.deliver(2, packet).await.unwrap();
            }

            assert_everywhere(&sites, 3, "40").await;
        });
    }
}

#[test]
fn concurrent_values_of_two_sites_become_siblings_beyond_the_limit() {
    with_buckets_in_mode(KvMode::Siblings, 1, 2, |sites| async move {
        connect(&sites, 2).await;
        sites.set_links(Link::Down);
        let texts: Vec<_> = (10..30).map(|number| number.to_string()).collect();
        for (index, text) in texts.iter().enumerate() {
            entry(&sites, index % 2).put(text).await;
        }
        sites.heal().await;

        assert_everywhere(&sites, 2, &texts.join(" ")).await;
    });
}

#[test]
fn deletion_outlasts_an_outage_and_is_then_purged() {
    for mode in MODES {
        with_buckets_in_mode(mode, 2, 2, |sites| async move {
            connect(&sites, 2).await;
            entry(&sites, 0).put("old").await;
            sites.sleep(2).await;
            sites.set_links(Link::Down);
            entry(&sites, 0).delete().await;
            sites.sleep(PURGE_SECONDS).await;
            sites.heal().await;

            assert_everywhere(&sites, 2, "").await;
            sites.sleep(PURGE_SECONDS).await;
            assert_eq!(stored_rows(&sites), 0);
        });
    }
}

#[test]
fn delayed_entry_does_not_return_after_its_deletion_was_purged() {
    for mode in MODES {
        with_buckets_in_mode(mode, 3, 2, |sites| async move {
            connect(&sites, 2).await;
            sites.set_link((0, 1), Link::Holding);
            entry(&sites, 0).put("old").await;
            sites.sleep(1).await;
            entry(&sites, 0).delete().await;
            sites.heal().await;
            sites.sleep(PURGE_SECONDS).await;
            sites.release().await;

            assert_everywhere(&sites, 2, "").await;
        });
    }
}

#[test]
fn comparison_finds_and_repairs_an_entry_below_the_purge_watermark() {
    for mode in MODES {
        with_buckets_in_mode(mode, 4, 2, |sites| async move {
            entry(&sites, 0).put("old").await;
            entry(&sites, 1).put("purged").await;
            entry(&sites, 1).delete().await;
            sites.sleep(PURGE_SECONDS).await;
            connect(&sites, 2).await;

            let found =
                sites.compare((0, 1), &CompareOptions { repair: true, ..<_>::default() }).await;
            assert_eq!(found.differences.first().map(|it| it.kind), Some(DifferenceKind::Missing));
            sites.sleep(30).await;
            assert_everywhere(&sites, 2, "old").await;
        });
    }
}

#[test]
fn backfill_copies_an_entry_and_keeps_its_tag() {
    for mode in MODES {
        with_buckets_in_mode(mode, 5, 2, |sites| async move {
            entry(&sites, 0).put("old").await;
            let tag = entry(&sites, 0).state().await.tag;
            connect(&sites, 2).await;
            let _workers = [1, 2, 3].map(|number| {
                let node = sites.cluster().node(id(number)).unwrap();
                let workers = Workers::new(
                    Arc::clone(&node.environment().clock),
                    Arc::clone(&node.environment().tasks),
                );
                workers.start([backfill_worker(node.catalog.clone())]);
                workers
            });
            sites.sleep(10).await;

            assert_everywhere(&sites, 2, "old").await;
            assert_eq!(entry(&sites, 1).state().await.tag, tag);
        });
    }
}

#[test]
fn entry_reaches_the_backup_through_another_site() {
    for mode in MODES {
        with_buckets_in_mode(mode, 6, 3, |sites| async move {
            connect(&sites, 2).await;
            sites.subscribe(1, vec![2], backup_rules(ReplicationRule::default())).await;
            entry(&sites, 0).put("v").await;
            sites.sleep(3).await;

            assert_everywhere(&sites, 3, "v").await;
        });
    }
}

#[test]
fn register_of_a_failed_home_is_set_aside_and_also_loses_at_the_backup() {
    with_buckets_in_mode(KvMode::Strong, 7, 3, |sites| async move {
        connect(&sites, 2).await;
        sites.subscribe(0, vec![2], backup_rules(ReplicationRule::default())).await;
        [(0, 1), (1, 0)].into_iter().for_each(|route| sites.set_link(route, Link::Down));
        set_term(&sites, 0, 1).await;
        set_term(&sites, 1, 2).await;
        entry(&sites, 1).put("west").await;
        entry(&sites, 0).put("east").await;
        sites.sleep(2).await;
        sites.set_link((1, 0), Link::Up);
        sites.sleep(10).await;
        sites.heal().await;

        assert_everywhere(&sites, 3, "west").await;
        assert_eq!(*sites.conflicts.lock(), [(0, "k=east".to_owned())]);
    });
}

#[test]
fn backup_without_deletions_keeps_a_counter_until_it_is_created_again() {
    for mode in MODES {
        with_buckets_in_mode(mode, 8, 2, |sites| async move {
            sites.subscribe(0, vec![1], backup_rules(ReplicationRule::default())).await;
            entry(&sites, 0).increment(100).await;
            sites.sleep(2).await;
            entry(&sites, 0).delete().await;
            sites.sleep(PURGE_SECONDS).await;
            assert_eq!(entry(&sites, 1).text().await, "100");
            entry(&sites, 0).increment(1).await;
            sites.sleep(2).await;

            assert_everywhere(&sites, 2, "1").await;
        });
    }
}

#[test]
fn bucket_with_copies_acknowledges_no_write_of_a_minority() {
    with_buckets_in_mode(KvMode::Siblings, 9, 1, |sites| async move {
        set_term(&sites, 0, 1).await;
        super::expiry::isolate(&sites, 3);

        assert!(
            entry(&sites, 0).via(3, Level::Eventual).write(KvChange::Increment(1)).await.is_err()
        );
    });
}

#[test]
fn backup_without_deletions_adds_up_a_counter_that_two_sites_created() {
    with_buckets_in_mode(KvMode::Siblings, 10, 3, |sites| async move {
        connect(&sites, 2).await;
        for site in 0..2 {
            sites.subscribe(site, vec![2], backup_rules(ReplicationRule::default())).await;
            sites.set_link((site, 1 - site), Link::Down);
            entry(&sites, site).increment(1).await;
            sites.sleep(2).await;
        }
        sites.heal().await;

        assert_everywhere(&sites, 3, "2").await;
    });
}

#[test]
fn write_of_an_isolated_node_is_sent_after_a_later_delivery() {
    with_buckets_in_mode(KvMode::Siblings, 11, 2, |sites| async move {
        sites.subscribe(0, vec![1], backup_rules(ReplicationRule::default())).await;
        let node = sites.cluster().node(id(2)).unwrap();
        assert!(node.registry().await_sloppy_values(&sites.bucket(0)).await);
        super::expiry::isolate(&sites, 2);
        entry(&sites, 0).via(2, Level::Eventual).increment(10).await;
        entry(&sites, 0).increment(1).await;
        sites.sleep(30).await;
        assert_eq!(entry(&sites, 1).text().await, "1");
        super::expiry::rejoin(&sites, 2).await;

        assert_everywhere(&sites, 2, "11").await;
    });
}

#[test]
fn backup_follows_a_register_whose_bucket_has_lost_its_term() {
    with_buckets_in_mode(KvMode::Strong, 10, 2, |sites| async move {
        sites.subscribe(0, vec![1], backup_rules(ReplicationRule::default())).await;
        set_term(&sites, 0, 5).await;
        entry(&sites, 0).put("placed").await;
        sites.sleep(2).await;
        entry(&sites, 0).delete().await;
        sites.sleep(PURGE_SECONDS).await;
        sites.configure(0, |it| it.placement = None).await;
        entry(&sites, 0).put("separate").await;
        sites.sleep(2).await;

        assert_everywhere(&sites, 2, "separate").await;
    });
}

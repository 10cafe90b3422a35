//! Tests that no bucket prevents healing, and that a member that stays out is written off.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use quorate_base::types::ExtentId;
use quorate_blob::{Availability, ExtentRef, RoutedExtent};
use quorate_catalog::{CatalogError, DeletionRequest, ListObjects, NewObject, WriteCondition};
use quorate_cluster::tables::{Level, OperatorCommand};
use quorate_registry::{CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_store::Family;
use quorate_topology::{DangerPolicy, StagedChange};

use super::{BUCKET, KEYS, TestCluster, body, id, key, with_cluster};

const SINGLE: &str = "single";
const SINGLE_KEYS: Range<u32> = 0..32;

impl TestCluster {
    /// Returns the member, other than node 1, that is the first replica of the most partitions.
    fn busiest_first_replica(&self) -> u8 {
        (2..=4).max_by_key(|it| self.layout().owned_by(id(*it), 1).count()).unwrap()
    }

    /// Fills a bucket with one replica, lets purges pass its rows, and loses a member that stores
    /// some of them. Returns that member.
    async fn lose_sole_holder(&self) -> u8 {
        self.create_bucket(SINGLE, 1).await;
        self.put_into(SINGLE, SINGLE_KEYS).await;
        self.sleep(90).await;
        let holder = self.busiest_first_replica();
        self.lose(holder).await;
        holder
    }

    async fn take_back(&self, number: u8) {
        self.start(number).await;
        self.until("the member is in", || !self.is_out(number) && !self.is_moving()).await;
        assert!(self.layout().absences().is_empty());
    }

    async fn write_off(&self, number: u8) {
        self.cluster.set_rebuild_after(Duration::from_secs(10));
        let is_written_off = || self.layout().absences().written_off.contains(&id(number));
        self.until("the member is written off", is_written_off).await;
    }

    async fn delete(&self, name: &str, numbers: Range<u32>) {
        for number in numbers {
            let (catalog, request) = (self.node(1).catalog.clone(), DeletionRequest::default());
            catalog.delete_object(&self.named(name), &key(number), request).await.unwrap();
        }
    }

    /// Returns what object health reports for an extent that no running node stores.
    async fn state_of_missing_extent(&self) -> Availability {
        let extent = ExtentRef { id: ExtentId::from_bytes([9; 16]), length: 1, code: None };
        let extents = [RoutedExtent { extent, routing: Bytes::from_static(&[9; 16]) }];
        let node = self.node(1);
        let health = node.blobs.prober().reported_health(&extents, 3, Level::Strong).await.unwrap();
        assert!(health[0].has_missing_bytes);
        health[0].availability
    }

    async fn extents(&self, number: u8) -> usize {
        self.node(number).blobs.segments().held(None, 1_000).await.unwrap().len()
    }

    async fn assert_finding(&self, code: &str) {
        let codes = self.health_codes().await;
        assert!(codes.iter().any(|it| it == code), "{code} is not in {codes:?}");
    }
}

#[test]
fn deleted_bucket_with_one_replica_prevents_nothing() {
    with_cluster(4, None, async |harness| {
        harness.create_bucket(SINGLE, 1).await;
        harness.node(1).registry().delete_bucket(&harness.named(SINGLE)).await.unwrap();
        let lost = harness.busiest_first_replica();

        harness.lose(lost).await;
        harness.write_off(lost).await;

        harness.until("no partition waits", || !harness.is_former_replica(lost)).await;
        assert!((1..=4).filter(|it| *it != lost).all(|it| harness.records(it) == KEYS.len()));
    });
}

#[test]
fn only_replica_waits_for_its_member_while_other_buckets_heal() {
    with_cluster(4, None, async |harness| {
        let holder = harness.lose_sole_holder().await;
        harness.write_off(holder).await;
        harness.sleep(120).await;

        let mut unavailable = 0;
        for number in SINGLE_KEYS {
            let read = harness.get_from(SINGLE, number).await;
            assert!(!matches!(read, Err(CatalogError::NoSuchKey)), "{} is absent", key(number));
            unavailable += usize::from(read.is_err());
        }
        assert!((1..SINGLE_KEYS.len()).contains(&unavailable), "{unavailable} are unavailable");
        let request = ListObjects { max: 1_000, ..ListObjects::default() };
        assert!(
            harness.node(1).catalog.list_objects(&harness.named(SINGLE), &request).await.is_err()
        );
        assert!(harness.member(holder).explanation.unwrap().contains("part of bucket single"));
        harness.assert_finding("PARTITION_UNAVAILABLE").await;

        let second = (2..=4).find(|it| *it != holder).unwrap();
        harness.cluster.crash(id(second));
        harness.assert_readable(KEYS).await;
        harness.start(second).await;

        harness.take_back(holder).await;
        harness.sleep(60).await;
        harness.assert_readable_in(SINGLE, SINGLE_KEYS).await;
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn removal_of_a_sole_holder_must_be_forced_and_is_reported() {
    with_cluster(4, None, async |harness| {
        let holder = harness.lose_sole_holder().await;
        let topology = harness.node(1).topology.clone();
        harness.stage(vec![StagedChange::Remove { node: id(holder).to_string() }]).await;

        let refusal = topology.commit(DangerPolicy::Refused).await.unwrap_err().to_string();
        assert!(refusal.contains("loses every replica of bucket single"), "{refusal}");

        topology.commit(DangerPolicy::Accepted).await.unwrap();
        harness.until("the plan has finished", || !harness.is_moving()).await;
        harness.sleep(20).await;
        harness.assert_finding("DATA_LOST").await;
        harness.put_into(SINGLE, SINGLE_KEYS).await;
    });
}

#[test]
fn sole_holder_that_returns_with_empty_disks_reports_the_loss() {
    with_cluster(4, None, async |harness| {
        let holder = harness.lose_sole_holder().await;
        harness.cluster.wipe(id(holder)).unwrap();

        harness.take_back(holder).await;

        let losses = harness.node(holder).registry().losses().unwrap();
        assert!(losses.unacknowledged().next().is_some());
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn member_is_healed_with_every_replication_factor_in_use() {
    for (nodes, factors) in [(4, &[2, 4][..]), (5, &[1, 2, 4, 5, 7])] {
        with_cluster(nodes, None, async |harness| {
            for n in factors {
                harness.create_bucket(&format!("factor-{n}"), *n).await;
                harness.put_into(&format!("factor-{n}"), 1..8).await;
            }

            harness.lose(4).await;
            for n in factors.iter().filter(|n| **n > 1) {
                harness.assert_readable_in(&format!("factor-{n}"), 1..8).await;
            }

            harness.take_back(4).await;
            for n in factors {
                harness.assert_readable_in(&format!("factor-{n}"), 1..8).await;
            }
        });
    }
}

#[test]
fn space_returns_after_the_write_off_and_the_member_resurrects_nothing() {
    with_cluster(4, None, async |harness| {
        harness.lose(4).await;
        harness.put(16..32).await;
        harness.delete(BUCKET, 2..32).await;
        harness.sleep(120).await;
        assert!(harness.records(1) > 2 && harness.extents(1).await > 2, "nothing waits");

        harness.write_off(4).await;
        harness
            .until("the tombstones are purged", || (1..=3).all(|it| harness.records(it) == 2))
            .await;
        harness.sleep(120).await;
        assert_eq!(harness.extents(1).await, 2);
        assert!(harness.member(4).explanation.unwrap().contains("written off"));

        assert!(harness.records(4) > 2, "the member has no outdated rows");
        assert_eq!(harness.state_of_missing_extent().await, Availability::Unreadable);
        harness.take_back(4).await;
        assert_eq!(harness.state_of_missing_extent().await, Availability::Lost);
        harness.assert_readable(0..2).await;
        let rows = (1..=4).flat_map(|it| harness.cluster.rows(id(it)).into_keys());
        let records: BTreeSet<_> = rows.filter(|(family, _)| *family == Family::Objects).collect();
        assert_eq!(records.len(), 2);
        assert!(harness.extents(4).await <= 2);
    });
}

#[test]
fn write_that_only_the_written_off_member_acknowledged_survives() {
    with_cluster(4, None, async |harness| {
        let request =
            CreateBucket::new("sloppy".parse().unwrap(), OwnerId("o".into()), Level::Eventual);
        let bucket = harness.node(1).registry().create_bucket(request).await.unwrap();
        harness.put_into("sloppy", 17..24).await;
        harness.sleep(5).await;
        let (network, links) = (
            harness.cluster.world().network(),
            (1..=3).flat_map(|it| [(id(it), id(4)), (id(4), id(it))]),
        );
        links.clone().for_each(|(from, to)| network.cut(from, to));
        harness.sleep(12).await;
        for number in 1..8 {
            let (catalog, mut body) =
                (harness.node(4).catalog.clone(), ReadyBody::new(body(number)));
            let (object, always) = (NewObject::default(), WriteCondition::Always);
            catalog.put_object(&bucket, key(number), object, always, &mut body).await.unwrap();
        }
        harness.lose(4).await;
        links.for_each(|(from, to)| network.heal(from, to));
        harness.delete("sloppy", 17..24).await;

        harness.write_off(4).await;
        harness.sleep(120).await;
        let losses = harness.node(1).topology.losses(&harness.layout(), &[id(4)].into());
        assert!(losses.concat().contains("bucket sloppy"), "{losses:?}");
        assert!(harness.get_from("sloppy", 2).await.is_err(), "another node has the write");

        harness.take_back(4).await;
        harness.assert_readable_in("sloppy", 1..8).await;
        for number in 17..24 {
            assert!(matches!(
                harness.get_from("sloppy", number).await,
                Err(CatalogError::NoSuchKey)
            ));
        }
    });
}

#[test]
fn fragments_of_a_written_off_member_are_read_after_it_returns() {
    with_cluster(4, Some("2+1"), async |harness| {
        let large = (0..64).step_by(8);
        for number in large.clone() {
            harness.put(number..number + 1).await;
        }
        // The member misses the second command, so it will not hand off its fragments.
        harness.node(1).repair.inventory(OperatorCommand::Pause).await.unwrap();
        harness.cluster.crash(id(4));
        harness.node(1).repair.inventory(OperatorCommand::Resume).await.unwrap();
        harness.lose(4).await;
        harness.write_off(4).await;
        harness.until("no partition waits", || !harness.is_former_replica(4)).await;
        harness.start(4).await;
        harness.sleep(10).await;
        let mut readers = Vec::new();
        for number in large {
            readers.push(
                harness
                    .node(1)
                    .catalog
                    .get_object(&harness.bucket(), &key(number), None)
                    .await
                    .unwrap(),
            );
        }

        [2, 3].into_iter().for_each(|it| harness.cluster.crash(id(it)));
        harness.sleep(10).await;

        let mut readable = 0;
        for reader in readers {
            readable += usize::from(reader.read(0..u64::MAX).try_collect::<Vec<_>>().await.is_ok());
        }
        assert!(readable > 0, "no object is decoded from nodes 1 and 4");
    });
}

#[test]
fn bodies_of_a_sloppy_bucket_are_freed_after_the_write_off() {
    with_cluster(4, None, async |harness| {
        let request =
            CreateBucket::new("sloppy".parse().unwrap(), OwnerId("o".into()), Level::Eventual);
        harness.node(1).registry().create_bucket(request).await.unwrap();
        harness.put_into("sloppy", 0..4).await;
        harness.cluster.crash(id(4));
        harness.sleep(12).await;
        harness.put_into("sloppy", 4..12).await;
        harness.lose(4).await;
        harness.write_off(4).await;

        harness.delete("sloppy", 0..12).await;
        harness.delete(BUCKET, KEYS).await;

        harness.sleep(150).await;
        for number in 1..=3 {
            assert_eq!(harness.extents(number).await, 0, "node {number}");
        }
    });
}

#[test]
fn countdown_of_the_write_off_names_the_running_plan() {
    with_cluster(4, None, async |harness| {
        harness.cluster.set_rebuild_after(Duration::from_secs(3_600));
        harness.cluster.crash(id(4));

        harness.until("the member is out", || harness.is_out(4)).await;
        assert!(harness.member(4).explanation.unwrap().contains("until the running plan"));

        harness.until("the plan has finished", || !harness.is_moving()).await;
        assert!(harness.member(4).explanation.unwrap().contains("for another"));
    });
}

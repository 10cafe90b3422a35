//! Tests that a result observed by a client remains visible through every node, despite races,
//! network partitions and wiped disks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_base::ring::Partition;
use quorate_catalog::{
    CatalogError, CompletedPart, DeletionRequest, NewObject, ObjectSettingsChange, WriteCondition,
};
use quorate_cluster::tables::{
    Level, Outcome, ReplicationError, RowKey, RowWrite, TableId, WritePurpose,
};
use quorate_jepsen::checker::register::Action;
use quorate_jepsen::checker::search::{Operation, SearchOutcome, search};
use quorate_store::Family;

use crate::strong::harness::{TestCluster, TextBody, id, key, with_cluster, with_cluster_of};

#[test]
fn exactly_one_concurrent_create_wins() {
    with_cluster(1, Level::Strong, |harness| async move {
        for race in 0..20 {
            let name = format!("raced {race}");
            let creators: Vec<(u8, String)> =
                (0..9).map(|number| (number % 3 + 1, format!("creator {number}"))).collect();
            let puts = creators
                .iter()
                .map(|(via, text)| harness.put(*via, &name, text, WriteCondition::Absent));

            let results = join_all(puts).await;

            let mut winners = Vec::new();
            for ((_, text), result) in creators.iter().zip(results) {
                match result {
                    Ok(_) => winners.push(text.clone()),
                    Err(CatalogError::ConditionFailed | CatalogError::Overtaken) => {}
                    Err(error) => panic!("{text} of '{name}': {error}"),
                }
            }
            assert_eq!(winners.len(), 1, "'{name}' was won by {winners:?}");
            for via in 1..=3 {
                assert_eq!(harness.text(via, &name).await.as_ref(), winners.first());
            }
        }
    });
}

/// The outcomes reported to all clients of a counter.
#[derive(Default)]
struct Tally {
    acknowledged: std::cell::Cell<u64>,
    uncertain: std::cell::Cell<u64>,
}

/// Increments the counter until `times` increments have been acknowledged.
async fn increment(harness: &TestCluster, via: u8, (client, times): (usize, u64), tally: &Tally) {
    let mut increments = 0;
    for attempt in 0.. {
        let Ok((text, etag)) = harness.get(via, "counter").await else { continue };
        let count: u64 = text.split(' ').next().unwrap().parse().unwrap();
        // Each write has unique content and therefore a unique ETag.
        let text = format!("{} {client}/{attempt}", count + 1);
        match harness.put(via, "counter", &text, WriteCondition::Matches(vec![etag])).await {
            Ok(_) => {
                tally.acknowledged.set(tally.acknowledged.get() + 1);
                increments += 1;
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                tally.uncertain.set(tally.uncertain.get() + 1);
            }
            Err(_) => {}
        }
        if increments == times {
            return;
        }
    }
}

#[test]
fn compare_and_swap_counter_loses_no_increments() {
    with_cluster(2, Level::Strong, |harness| async move {
        harness.put(1, "counter", "0 at first", WriteCondition::Absent).await.unwrap();
        let network = harness.cluster.world().network();
        for (one, other) in [(1, 2), (2, 3), (3, 1)] {
            network.set_quality(id(one), id(other), network.usual_quality().lossy(200));
        }
        let tally = Tally::default();

        let clients = (0..6).map(|client| {
            let via = u8::try_from(client % 3).unwrap() + 1;
            increment(&harness, via, (client, 10), &tally)
        });
        join_all(clients).await;

        let text = harness.text(2, "counter").await.unwrap();
        let count: u64 = text.split(' ').next().unwrap().parse().unwrap();
        let (least, uncertain) = (tally.acknowledged.get(), tally.uncertain.get());
        assert_eq!(least, 60);
        assert!((least..=least + uncertain).contains(&count), "{count}: {least}, {uncertain}");
    });
}

/// Issues PUTs, conditional creates, compare-and-swaps and deletes in turn on a contended key.
/// Returns the calls with an unknown outcome.
async fn contend(harness: &TestCluster, via: u8, client: usize) -> Vec<String> {
    let mut uncertain = Vec::new();
    for number in 0..60 {
        let text = format!("{client}/{number}");
        let result = match (client + number) % 4 {
            0 => harness.put(via, "busy", &text, WriteCondition::Always).await.map(drop),
            1 => harness.put(via, "busy", &text, WriteCondition::Absent).await.map(drop),
            2 => match harness.get(via, "busy").await {
                Ok((_, etag)) => {
                    let same = WriteCondition::Matches(vec![etag]);
                    harness.put(via, "busy", &text, same).await.map(drop)
                }
                Err(error) => Err(error),
            },
            _ => harness
                .node(via)
                .catalog
                .delete_object(&harness.bucket, &key("busy"), DeletionRequest::default())
                .await
                .map(drop),
        };
        if let Err(error @ CatalogError::Unavailable { .. }) = result {
            uncertain.push(format!("{text}: {error}"));
        }
    }
    uncertain
}

#[test]
fn contended_writes_rarely_have_unknown_outcomes() {
    with_cluster(11, Level::Strong, |harness| async move {
        let clients = (0..9).map(|client| {
            let via = u8::try_from(client % 3).unwrap() + 1;
            contend(&harness, via, client)
        });

        let uncertain = join_all(clients).await.concat();

        // A write that repeatedly loses races may retry after its first attempt has dropped out of
        // the row's history. The outcome of that write is then unknown.
        assert!(uncertain.len() <= 2, "{} of 540: {uncertain:#?}", uncertain.len());
    });
}

#[test]
fn contended_writes_rarely_have_unknown_outcomes_during_a_rebuild() {
    with_cluster(13, Level::Strong, |harness| async move {
        harness.cluster.crash(id(3));
        harness.cluster.wipe(id(3)).unwrap();
        // Slow links delay the node's rebuild.
        let network = harness.cluster.world().network();
        let slow = network.usual_quality().slow(Duration::from_millis(500));
        for other in [1, 2] {
            network.set_quality(id(3), id(other), slow);
            network.set_quality(id(other), id(3), slow);
        }
        harness.start(3).await;
        // These writes let each gateway learn that the wiped node has no vote. The wiped node does
        // not serve as a gateway yet.
        for via in 1..=2 {
            harness.put(via, "busy", "first", WriteCondition::Always).await.unwrap();
        }
        let clients = (0..9).map(|client| {
            let via = u8::try_from(client % 2).unwrap() + 1;
            contend(&harness, via, client)
        });

        let uncertain = join_all(clients).await.concat();

        assert!(
            !harness.node(3).coordinator.replica().voter_state().has_vote(),
            "the node regained its vote too early for this test"
        );
        assert!(uncertain.len() <= 2, "{} of 540: {uncertain:#?}", uncertain.len());
    });
}

/// Runs `times` single-part multipart uploads on the contended key.
async fn upload(harness: &TestCluster, via: u8, times: u64) {
    let (catalog, key) = (harness.node(via).catalog.clone(), key("busy"));
    for _ in 0..times {
        let created =
            catalog.uploads().create(&harness.bucket, key.clone(), NewObject::default()).await;
        let (upload, _) = created.unwrap();
        let mut part = TextBody::new("made of parts");
        let part =
            catalog.uploads().put_part(&harness.bucket, &key, upload, 1, &mut part).await.unwrap();
        let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
        match catalog.uploads().complete(&harness.bucket, &key, upload, named.into()).await {
            // The completion is recorded durably, so any node that finds the record finishes it.
            Ok(_) | Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {}
            Err(error) => panic!("a completion was reported as failed: {error}"),
        }
    }
}

#[test]
fn preempted_write_is_retried_although_one_disk_is_full() {
    with_cluster(12, Level::Strong, |harness| async move {
        // The reserved space is a fraction of the disk's size, so the disk needs some content.
        harness.put(1, "ballast", &"x".repeat(60_000), WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        harness.cluster.leave_reserve(id(3));
        let network = harness.cluster.world().network();
        let slow = network.usual_quality().slow(Duration::from_millis(20));
        [1, 2].into_iter().for_each(|other| network.set_quality(id(3), id(other), slow));
        // Waits until the node has measured its free space.
        harness.sleep(15).await;
        for race in 0..10 {
            let name = format!("raced {race}");
            let later = async {
                harness.cluster.world().time().sleep(Duration::from_millis(6)).await;
                harness.put(1, &name, "later", WriteCondition::Always).await
            };

            // This write reaches the other replicas after they have accepted the later write.
            let early = harness.put(3, &name, "early", WriteCondition::Always);
            let (early, later) = futures_util::join!(early, later);

            early.unwrap();
            later.unwrap();
        }
    });
}

#[test]
fn preempted_completion_is_not_reported_as_failed() {
    with_cluster(9, Level::Strong, |harness| async move {
        let uploads = (1..=3).map(|via| upload(&harness, via, 20));
        let puts = (0..6).map(|client| {
            let harness = &harness;
            async move {
                for number in 0..100 {
                    let text = format!("{client}/{number}");
                    let put = harness.put(client % 3 + 1, "busy", &text, WriteCondition::Always);
                    // Some of these writes have an unknown outcome.
                    drop(put.await);
                }
            }
        });

        futures_util::join!(join_all(uploads), join_all(puts));
    });
}

#[test]
fn minority_returns_unavailable_in_bounded_time() {
    with_cluster(3, Level::Strong, |harness| async move {
        let etag = harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        harness.isolate(1);
        harness.put(2, "k", "new", WriteCondition::Always).await.unwrap();

        let (catalog, bucket) = (harness.node(1).catalog.clone(), Arc::clone(&harness.bucket));
        for name in ["k", "never written"] {
            harness.assert_unavailable(harness.get(1, name)).await;
            harness.assert_unavailable(catalog.head_object(&bucket, &key(name), None)).await;
            harness
                .assert_unavailable(catalog.delete_object(
                    &bucket,
                    &key(name),
                    DeletionRequest::default(),
                ))
                .await;
            // The local replica shows the first key as present and the second as absent.
            let same = WriteCondition::Matches(vec![etag.clone()]);
            for condition in [WriteCondition::Always, WriteCondition::Absent, same] {
                harness.assert_unavailable(harness.put(1, name, "by a minority", condition)).await;
            }
        }
        let listing = quorate_catalog::ListObjects { max: 10, ..Default::default() };
        harness.assert_unavailable(catalog.list_objects(&bucket, &listing)).await;
    });
}

/// Issues a write that reaches at most node 1. Its coordinator is partitioned, so the outcome is
/// unknown.
async fn write_on_one(harness: &TestCluster) {
    harness.put(2, "k", "before", WriteCondition::Always).await.unwrap();
    // Waits until node 1 knows that its bucket settings are current. Otherwise it would query its
    // peers first and write nothing.
    harness.sleep(5).await;
    harness.isolate(1);
    harness.assert_unavailable(harness.put(1, "k", "on one", WriteCondition::Always)).await;
    // Node 1 can now reach node 2, and node 3 is partitioned instead.
    harness.isolate(3);
    harness.heal(1, 2);
    harness.sleep(5).await;
}

#[test]
fn value_read_from_one_replica_survives_its_isolation() {
    with_cluster(4, Level::Strong, |harness| async move {
        write_on_one(&harness).await;

        let seen = harness.text(1, "k").await;
        harness.isolate(1);
        harness.heal(2, 3);
        harness.sleep(5).await;

        assert_eq!(harness.text(2, "k").await, seen);
    });
}

#[test]
fn precondition_does_not_fail_on_an_uncommitted_write() {
    // The result depends on which replica responds first.
    (50..56).for_each(|seed| {
        with_cluster(seed, Level::Strong, |harness| async move {
            let before = TextBody::new("before").1.map(|byte| format!("{byte:02x}")).concat();
            write_on_one(&harness).await;

            // If the precondition fails, the value that caused the failure must remain visible.
            let swapped =
                harness.put(1, "k", "swapped", WriteCondition::Matches(vec![before])).await;
            harness.isolate(1);
            harness.heal(2, 3);
            harness.sleep(5).await;

            let expected = match swapped {
                Ok(_) => "swapped",
                Err(CatalogError::ConditionFailed) => "on one",
                Err(error) => panic!("two of three replicas must be able to decide: {error}"),
            };
            assert_eq!(harness.text(2, "k").await.as_deref(), Some(expected));
        })
    });
}

#[test]
fn wiped_node_does_not_vote_before_it_is_rebuilt() {
    with_cluster(6, Level::Strong, |harness| async move {
        harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        harness.isolate(1);
        // Nodes 2 and 3 accept the write. Then node 2 goes down and node 3 is wiped.
        harness.put(2, "k", "new", WriteCondition::Always).await.unwrap();
        harness.cluster.crash(id(2));
        harness.cluster.wipe(id(3)).unwrap();
        harness.heal(1, 3);
        harness.start(3).await;
        harness.sleep(20).await;

        harness.assert_unavailable(harness.get(1, "k")).await;
        harness.assert_unavailable(harness.get(3, "k")).await;
        harness.assert_unavailable(harness.put(1, "k", "newer", WriteCondition::Always)).await;

        harness.heal(1, 2);
        harness.start(2).await;
        harness.sleep(120).await;
        for via in 1..=3 {
            let text = harness.text(via, "k").await.unwrap();
            assert!(["new", "newer"].contains(&text.as_str()), "{text}");
        }
    });
}

#[test]
fn anti_entropy_breaks_no_promise() {
    with_cluster(8, Level::Strong, |harness| async move {
        harness.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        harness.sleep(5).await;
        harness.isolate(3);
        harness.put(2, "k", "new", WriteCondition::Always).await.unwrap();
        // Node 3 promises its own ballot, which reaches no other node.
        let (catalog, bucket) = (harness.node(3).catalog.clone(), Arc::clone(&harness.bucket));
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        harness
            .assert_unavailable(catalog.replace_headers(&bucket, &key("k"), Vec::new(), keep))
            .await;

        let rows = harness.cluster.rows(id(2));
        let (name, value) =
            rows.iter().find(|((family, _), _)| *family == Family::Objects).unwrap();
        let (partition, sort) = name.1.split_first_chunk::<4>().unwrap();
        let row = RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(sort)).unwrap();
        let inline = rows.get(&(Family::Inline, name.1.clone())).unwrap();
        // The record follows a one-byte flags field.
        let (replica, record) =
            (Arc::clone(harness.node(3).coordinator.replica()), value.slice(1..));
        let partition = Partition(u32::from_be_bytes(*partition));
        let (row, record, purpose) = (&row, &record, WritePurpose::Repair);
        let rejected = replica
            .write(RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None })
            .await;

        assert!(matches!(rejected, Err(ReplicationError::Contested)), "{rejected:?}");
        // After healing, a Paxos round delivers the value to node 3.
        harness.heal(1, 3);
        harness.heal(2, 3);
        harness.sleep(30).await;
        assert_eq!(harness.text(3, "k").await.as_deref(), Some("new"));
    });
}

#[test]
fn preconditions_are_rejected_below_the_strong_level() {
    for level in [Level::Eventual, Level::Quorum, Level::Strict, Level::All] {
        with_cluster(7, level, |harness| async move {
            let etag = harness.put(1, "k", "first", WriteCondition::Always).await.unwrap();

            let same = WriteCondition::Matches(vec![etag]);
            for (name, condition) in [("new", WriteCondition::Absent), ("k", same)] {
                let rejected =
                    harness.put(1, name, "second", condition).await.unwrap_err().to_string();
                assert!(rejected.contains(&level.to_string()), "{rejected}");
            }

            harness.sleep(2).await;
            assert_eq!(harness.text(2, "k").await.as_deref(), Some("first"));
            assert_eq!(harness.text(2, "new").await, None);
        });
    }
}

/// The client history of two keys, each modeled as a register.
#[derive(Default)]
pub(super) struct History {
    clock: std::cell::Cell<u64>,
    pub(super) operations: std::cell::RefCell<BTreeMap<&'static str, Vec<Operation>>>,
}

impl History {
    pub(super) fn tick(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }

    /// Checks whether the history of each key is linearizable.
    pub(super) fn check_linearizable(&self) -> SearchOutcome {
        let operations = self.operations.borrow();
        assert!(
            operations.values().all(|operations| operations.len() > 50),
            "the history is too short"
        );
        let found: Vec<SearchOutcome> =
            operations.values().map(|operations| search(operations, 1_000_000).found).collect();
        let worst = [SearchOutcome::None, SearchOutcome::Unknown]
            .into_iter()
            .find(|worst| found.contains(worst));
        worst.unwrap_or(SearchOutcome::Order)
    }
}

/// Alternately writes and reads two keys through one gateway.
async fn run_client(harness: &TestCluster, history: &History, (via, client): (u8, u64)) {
    for number in 0..80 {
        let pause = Duration::from_millis(20 + (client * 31 + number * 17) % 100);
        harness.cluster.world().time().sleep(pause).await;
        let name = if number % 3 == 0 { "one" } else { "other" };
        let (begins, write) = (history.tick(), client * 1_000 + number);
        let (ends, action) = if number % 2 == 0 {
            match harness.put(via, name, &write.to_string(), WriteCondition::Always).await {
                Ok(_) => (history.tick(), Action::Write(Some(write))),
                Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                    (u64::MAX, Action::Write(Some(write)))
                }
                Err(_) => continue,
            }
        } else {
            match harness.get(via, name).await {
                Ok((text, _)) => (history.tick(), Action::Read(Some(text.parse().unwrap()))),
                Err(CatalogError::NoSuchKey) => (history.tick(), Action::Read(None)),
                Err(_) => continue,
            }
        };
        history.operations.borrow_mut().entry(name).or_default().push(Operation {
            begins,
            ends,
            action,
        });
    }
}

/// Runs clients with clocks that are minutes apart and a temporary network partition, and checks
/// whether the history is linearizable.
fn run_with_skew(level: Level, seed: u64) -> SearchOutcome {
    let history = std::rc::Rc::new(History::default());
    let operations = std::rc::Rc::clone(&history);
    with_cluster_of(5, 40 + seed, level, |harness| async move {
        for (number, minutes) in [(1, 4), (2, -3), (4, 9)] {
            harness.cluster.world().with_wall(id(number), |wall| wall.jump(minutes * 60_000));
            harness.node(number).coordinator.context().time().accept_system_clock();
        }
        let clients = (0..10).map(|client| (u8::try_from(client % 5).unwrap() + 1, client));
        let work = join_all(clients.map(|client| run_client(&harness, &history, client)));
        let split = async {
            harness.sleep(1).await;
            let links = [1, 2].iter().flat_map(|one| [3, 4, 5].map(|other| (*one, other)));
            let network = harness.cluster.world().network();
            for (one, other) in links.clone() {
                network.cut(id(one), id(other));
                network.cut(id(other), id(one));
            }
            harness.sleep(8).await;
            links.for_each(|(one, other)| harness.heal(one, other));
        };
        futures_util::join!(work, split);
    });
    operations.check_linearizable()
}

#[test]
fn clock_skew_breaks_linearizability_at_sloppy_levels_but_not_at_strong() {
    for sloppy in [Level::Eventual, Level::Quorum] {
        let broken = (0..8).find(|seed| run_with_skew(sloppy, *seed) == SearchOutcome::None);
        let seed = broken.unwrap_or_else(|| {
            panic!("no seed showed a linearizability violation at level {sloppy}")
        });
        assert_eq!(run_with_skew(Level::Strong, seed), SearchOutcome::Order, "with seed {seed}");
    }
}

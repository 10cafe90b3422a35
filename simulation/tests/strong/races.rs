//! Tests that a result observed by a client remains visible through every node, despite races,
//! network partitions and wiped disks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate::catalog::{
    CatalogError, CompletedPart, DeletionRequest, NewObject, ObjectSettingsChange, WriteCondition,
};
use quorate::replication::{
    Level, Outcome, ReplicationError, RowKey, RowWrite, TableId, WritePurpose,
};
use quorate::ring::Partition;
use quorate::store::Family;
use quorate_jepsen::checker::register::Action;
use quorate_jepsen::checker::search::{Found, Operation, search};

use crate::lab::{Lab, Text, id, key, with_lab, with_lab_of};

#[test]
fn of_racing_creators_at_all_gateways_exactly_one_wins() {
    with_lab(1, Level::Strong, |lab| async move {
        for race in 0..20 {
            let name = format!("raced {race}");
            let creators: Vec<(u8, String)> =
                (0..9).map(|number| (number % 3 + 1, format!("creator {number}"))).collect();
            let puts = creators
                .iter()
                .map(|(via, text)| lab.put(*via, &name, text, WriteCondition::Absent));

            let endings = join_all(puts).await;

            let mut winners = Vec::new();
            for ((_, text), ending) in creators.iter().zip(endings) {
                match ending {
                    Ok(_) => winners.push(text.clone()),
                    Err(CatalogError::ConditionFailed | CatalogError::Overtaken) => {}
                    Err(error) => panic!("{text} of '{name}': {error}"),
                }
            }
            assert_eq!(winners.len(), 1, "'{name}' was won by {winners:?}");
            for via in 1..=3 {
                assert_eq!(lab.text(via, &name).await.as_ref(), winners.first());
            }
        }
    });
}

/// The outcomes reported to all clients of a counter.
#[derive(Default)]
struct Tally {
    acknowledged: std::cell::Cell<u64>,
    in_doubt: std::cell::Cell<u64>,
}

/// Increments the counter until `times` increments have been acknowledged.
async fn raise(lab: &Lab, via: u8, (client, times): (usize, u64), tally: &Tally) {
    let mut raised = 0;
    for attempt in 0.. {
        let Ok((text, etag)) = lab.get(via, "counter").await else { continue };
        let count: u64 = text.split(' ').next().unwrap().parse().unwrap();
        // Each write has unique content and therefore a unique ETag.
        let text = format!("{} {client}/{attempt}", count + 1);
        match lab.put(via, "counter", &text, WriteCondition::Matches(vec![etag])).await {
            Ok(_) => {
                tally.acknowledged.set(tally.acknowledged.get() + 1);
                raised += 1;
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                tally.in_doubt.set(tally.in_doubt.get() + 1);
            }
            Err(_) => {}
        }
        if raised == times {
            return;
        }
    }
}

#[test]
fn a_counter_that_is_raised_by_compare_and_swap_loses_nothing() {
    with_lab(2, Level::Strong, |lab| async move {
        lab.put(1, "counter", "0 at first", WriteCondition::Absent).await.unwrap();
        let network = lab.cluster.world().network();
        for (one, other) in [(1, 2), (2, 3), (3, 1)] {
            network.set_quality(id(one), id(other), network.usual_quality().lossy(200));
        }
        let tally = Tally::default();

        let clients = (0..6).map(|client| {
            let via = u8::try_from(client % 3).unwrap() + 1;
            raise(&lab, via, (client, 10), &tally)
        });
        join_all(clients).await;

        let text = lab.text(2, "counter").await.unwrap();
        let count: u64 = text.split(' ').next().unwrap().parse().unwrap();
        let (least, in_doubt) = (tally.acknowledged.get(), tally.in_doubt.get());
        assert_eq!(least, 60);
        assert!((least..=least + in_doubt).contains(&count), "{count}: {least}, {in_doubt}");
    });
}

/// Issues PUTs, conditional creates, compare-and-swaps and deletes in turn on a contended key.
/// Returns the calls with an unknown outcome.
async fn contend(lab: &Lab, via: u8, client: usize) -> Vec<String> {
    let mut in_doubt = Vec::new();
    for number in 0..60 {
        let text = format!("{client}/{number}");
        let ended = match (client + number) % 4 {
            0 => lab.put(via, "busy", &text, WriteCondition::Always).await.map(drop),
            1 => lab.put(via, "busy", &text, WriteCondition::Absent).await.map(drop),
            2 => match lab.get(via, "busy").await {
                Ok((_, etag)) => {
                    let same = WriteCondition::Matches(vec![etag]);
                    lab.put(via, "busy", &text, same).await.map(drop)
                }
                Err(error) => Err(error),
            },
            _ => lab
                .node(via)
                .catalog
                .delete_object(&lab.bucket, &key("busy"), DeletionRequest::default())
                .await
                .map(drop),
        };
        if let Err(error @ CatalogError::Unavailable { .. }) = ended {
            in_doubt.push(format!("{text}: {error}"));
        }
    }
    in_doubt
}

#[test]
fn writes_that_race_without_a_fault_are_hardly_ever_left_in_doubt() {
    with_lab(11, Level::Strong, |lab| async move {
        let clients = (0..9).map(|client| {
            let via = u8::try_from(client % 3).unwrap() + 1;
            contend(&lab, via, client)
        });

        let in_doubt = join_all(clients).await.concat();

        // A write that loses repeatedly may retry after its first attempt has dropped out of the
        // row's history.
        assert!(in_doubt.len() <= 2, "{} of 540: {in_doubt:#?}", in_doubt.len());
    });
}

#[test]
fn nor_are_they_while_an_owner_that_was_emptied_has_no_vote() {
    with_lab(13, Level::Strong, |lab| async move {
        lab.cluster.crash(id(3));
        lab.cluster.wipe(id(3)).unwrap();
        // Slow links delay the node's rebuild.
        let network = lab.cluster.world().network();
        let slow = network.usual_quality().slow(Duration::from_millis(500));
        for other in [1, 2] {
            network.set_quality(id(3), id(other), slow);
            network.set_quality(id(other), id(3), slow);
        }
        lab.start(3).await;
        // These writes let each gateway learn that the wiped node has no vote. The wiped node does
        // not serve as a gateway yet.
        for via in 1..=2 {
            lab.put(via, "busy", "first", WriteCondition::Always).await.unwrap();
        }
        let clients = (0..9).map(|client| {
            let via = u8::try_from(client % 2).unwrap() + 1;
            contend(&lab, via, client)
        });

        let in_doubt = join_all(clients).await.concat();

        assert!(
            !lab.node(3).coordinator.replica().electorates().has_vote(),
            "the node regained its vote too early for this test"
        );
        assert!(in_doubt.len() <= 2, "{} of 540: {in_doubt:#?}", in_doubt.len());
    });
}

/// Runs `times` single-part multipart uploads on the contended key.
async fn upload(lab: &Lab, via: u8, times: u64) {
    let (catalog, key) = (lab.node(via).catalog.clone(), key("busy"));
    for _ in 0..times {
        let created =
            catalog.uploads().create(&lab.bucket, key.clone(), NewObject::default()).await;
        let (upload, _) = created.unwrap();
        let mut part = Text::new("made of parts");
        let part =
            catalog.uploads().put_part(&lab.bucket, &key, upload, 1, &mut part).await.unwrap();
        let named = vec![CompletedPart { number: 1, etag: part.head.etag, checksums: Vec::new() }];
        match catalog.uploads().complete(&lab.bucket, &key, upload, named.into()).await {
            // The completion is recorded durably, so any node that finds the record finishes it.
            Ok(_) | Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {}
            Err(error) => panic!("a completion was reported as failed: {error}"),
        }
    }
}

#[test]
fn a_write_that_another_overtook_is_tried_again_though_one_disk_has_no_room() {
    with_lab(12, Level::Strong, |lab| async move {
        // The reserved space is a fraction of the disk's size, so the disk needs some content.
        lab.put(1, "ballast", &"x".repeat(60_000), WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        lab.cluster.leave_reserve(id(3));
        let network = lab.cluster.world().network();
        let slow = network.usual_quality().slow(Duration::from_millis(20));
        [1, 2].into_iter().for_each(|other| network.set_quality(id(3), id(other), slow));
        // Waits until the node has measured its free space.
        lab.pause(15).await;
        for race in 0..10 {
            let name = format!("raced {race}");
            let later = async {
                lab.cluster.world().time().sleep(Duration::from_millis(6)).await;
                lab.put(1, &name, "later", WriteCondition::Always).await
            };

            // This write reaches the other replicas after they have accepted the later write.
            let early = lab.put(3, &name, "early", WriteCondition::Always);
            let (early, later) = futures_util::join!(early, later);

            early.unwrap();
            later.unwrap();
        }
    });
}

#[test]
fn a_completion_that_other_writes_overtake_is_not_told_as_undone() {
    with_lab(9, Level::Strong, |lab| async move {
        let uploads = (1..=3).map(|via| upload(&lab, via, 20));
        let puts = (0..6).map(|client| {
            let lab = &lab;
            async move {
                for number in 0..100 {
                    let text = format!("{client}/{number}");
                    let put = lab.put(client % 3 + 1, "busy", &text, WriteCondition::Always);
                    // Some of these writes have an unknown outcome.
                    drop(put.await);
                }
            }
        });

        futures_util::join!(join_all(uploads), join_all(puts));
    });
}

#[test]
fn a_minority_says_in_time_that_it_cannot_tell_and_nothing_else() {
    with_lab(3, Level::Strong, |lab| async move {
        let etag = lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        lab.cut(1);
        lab.put(2, "k", "new", WriteCondition::Always).await.unwrap();

        let (catalog, bucket) = (lab.node(1).catalog.clone(), Arc::clone(&lab.bucket));
        for name in ["k", "never written"] {
            lab.assert_unavailable(lab.get(1, name)).await;
            lab.assert_unavailable(catalog.head_object(&bucket, &key(name), None)).await;
            lab.assert_unavailable(catalog.delete_object(
                &bucket,
                &key(name),
                DeletionRequest::default(),
            ))
            .await;
            // The local replica shows the first key as present and the second as absent.
            let same = WriteCondition::Matches(vec![etag.clone()]);
            for condition in [WriteCondition::Always, WriteCondition::Absent, same] {
                lab.assert_unavailable(lab.put(1, name, "by a minority", condition)).await;
            }
        }
        let listing = quorate::catalog::ListObjects { max: 10, ..Default::default() };
        lab.assert_unavailable(catalog.list_objects(&bucket, &listing)).await;
    });
}

/// Issues a write that reaches at most node 1. Its coordinator is partitioned, so the outcome is
/// unknown.
async fn write_on_one(lab: &Lab) {
    lab.put(2, "k", "before", WriteCondition::Always).await.unwrap();
    // Waits until node 1 knows that its bucket settings are current. Otherwise it would query its
    // peers first and write nothing.
    lab.pause(5).await;
    lab.cut(1);
    lab.assert_unavailable(lab.put(1, "k", "on one", WriteCondition::Always)).await;
    // Node 1 can now reach node 2, and node 3 is partitioned instead.
    lab.cut(3);
    lab.heal(1, 2);
    lab.pause(5).await;
}

#[test]
fn what_a_read_found_on_one_owner_is_found_when_that_owner_is_away() {
    with_lab(4, Level::Strong, |lab| async move {
        write_on_one(&lab).await;

        let seen = lab.text(1, "k").await;
        lab.cut(1);
        lab.heal(2, 3);
        lab.pause(5).await;

        assert_eq!(lab.text(2, "k").await, seen);
    });
}

#[test]
fn a_condition_is_not_missed_for_a_write_that_one_owner_has_alone() {
    // The result depends on which replica responds first.
    (50..56).for_each(|seed| {
        with_lab(seed, Level::Strong, |lab| async move {
            let before = Text::new("before").1.map(|byte| format!("{byte:02x}")).concat();
            write_on_one(&lab).await;

            // If the precondition fails, the value that caused the failure must remain visible.
            let swapped = lab.put(1, "k", "swapped", WriteCondition::Matches(vec![before])).await;
            lab.cut(1);
            lab.heal(2, 3);
            lab.pause(5).await;

            let expected = match swapped {
                Ok(_) => "swapped",
                Err(CatalogError::ConditionFailed) => "on one",
                Err(error) => panic!("two of three replicas must be able to decide: {error}"),
            };
            assert_eq!(lab.text(2, "k").await.as_deref(), Some(expected));
        })
    });
}

#[test]
fn a_node_that_was_emptied_does_not_vote_as_its_old_self() {
    with_lab(6, Level::Strong, |lab| async move {
        lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        lab.cut(1);
        // Nodes 2 and 3 accept the write. Then node 2 goes down and node 3 is wiped.
        lab.put(2, "k", "new", WriteCondition::Always).await.unwrap();
        lab.cluster.crash(id(2));
        lab.cluster.wipe(id(3)).unwrap();
        lab.heal(1, 3);
        lab.start(3).await;
        lab.pause(20).await;

        lab.assert_unavailable(lab.get(1, "k")).await;
        lab.assert_unavailable(lab.get(3, "k")).await;
        lab.assert_unavailable(lab.put(1, "k", "newer", WriteCondition::Always)).await;

        lab.heal(1, 2);
        lab.start(2).await;
        lab.pause(120).await;
        for via in 1..=3 {
            let text = lab.text(via, "k").await.unwrap();
            assert!(["new", "newer"].contains(&text.as_str()), "{text}");
        }
    });
}

#[test]
fn anti_entropy_breaks_no_promise() {
    with_lab(8, Level::Strong, |lab| async move {
        lab.put(1, "k", "old", WriteCondition::Always).await.unwrap();
        lab.pause(5).await;
        lab.cut(3);
        lab.put(2, "k", "new", WriteCondition::Always).await.unwrap();
        // Node 3 promises its own ballot, which reaches no other node.
        let (catalog, bucket) = (lab.node(3).catalog.clone(), Arc::clone(&lab.bucket));
        let keep: ObjectSettingsChange = Arc::new(|settings| Ok(settings.clone()));
        lab.assert_unavailable(catalog.replace_headers(&bucket, &key("k"), Vec::new(), keep)).await;

        let rows = lab.cluster.rows(id(2));
        let (name, value) =
            rows.iter().find(|((family, _), _)| *family == Family::Objects).unwrap();
        let (partition, sort) = name.1.split_first_chunk::<4>().unwrap();
        let row = RowKey::parse(TableId::Objects, &Bytes::copy_from_slice(sort)).unwrap();
        let inline = rows.get(&(Family::Inline, name.1.clone())).unwrap();
        // The record follows a one-byte flags field.
        let (replica, record) = (Arc::clone(lab.node(3).coordinator.replica()), value.slice(1..));
        let partition = Partition(u32::from_be_bytes(*partition));
        let (row, record, purpose) = (&row, &record, WritePurpose::Repair);
        let refused = replica
            .write(RowWrite { row, partition, n: 3, purpose, record, inline, epoch: None })
            .await;

        assert!(matches!(refused, Err(ReplicationError::Contested)), "{refused:?}");
        // After healing, a Paxos round delivers the value to node 3.
        lab.heal(1, 3);
        lab.heal(2, 3);
        lab.pause(30).await;
        assert_eq!(lab.text(3, "k").await.as_deref(), Some("new"));
    });
}

#[test]
fn conditions_are_refused_where_the_level_cannot_keep_them() {
    for level in [Level::Eventual, Level::Quorum, Level::Strict, Level::All] {
        with_lab(7, level, |lab| async move {
            let etag = lab.put(1, "k", "first", WriteCondition::Always).await.unwrap();

            let same = WriteCondition::Matches(vec![etag]);
            for (name, condition) in [("new", WriteCondition::Absent), ("k", same)] {
                let refused = lab.put(1, name, "second", condition).await.unwrap_err().to_string();
                assert!(refused.contains(&level.to_string()), "{refused}");
            }

            lab.pause(2).await;
            assert_eq!(lab.text(2, "k").await.as_deref(), Some("first"));
            assert_eq!(lab.text(2, "new").await, None);
        });
    }
}

/// The client history of two keys, each modeled as a register.
#[derive(Default)]
struct Tape {
    lines: std::cell::Cell<u64>,
    told: std::cell::RefCell<BTreeMap<&'static str, Vec<Operation>>>,
}

impl Tape {
    fn line(&self) -> u64 {
        self.lines.set(self.lines.get() + 1);
        self.lines.get()
    }

    /// Checks whether the history of each key is linearizable.
    fn order(&self) -> Found {
        let told = self.told.borrow();
        assert!(told.values().all(|told| told.len() > 50), "the history is too short");
        let found: Vec<Found> = told.values().map(|told| search(told, 1_000_000).found).collect();
        let worst = [Found::None, Found::Unknown].into_iter().find(|worst| found.contains(worst));
        worst.unwrap_or(Found::Order)
    }
}

/// Alternately writes and reads two keys through one gateway.
async fn take_turns(lab: &Lab, tape: &Tape, (via, client): (u8, u64)) {
    for number in 0..80 {
        let pause = Duration::from_millis(20 + (client * 31 + number * 17) % 100);
        lab.cluster.world().time().sleep(pause).await;
        let name = if number % 3 == 0 { "one" } else { "other" };
        let (begins, write) = (tape.line(), client * 1_000 + number);
        let (ends, action) = if number % 2 == 0 {
            match lab.put(via, name, &write.to_string(), WriteCondition::Always).await {
                Ok(_) => (tape.line(), Action::Write(Some(write))),
                Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                    (u64::MAX, Action::Write(Some(write)))
                }
                Err(_) => continue,
            }
        } else {
            match lab.get(via, name).await {
                Ok((text, _)) => (tape.line(), Action::Read(Some(text.parse().unwrap()))),
                Err(CatalogError::NoSuchKey) => (tape.line(), Action::Read(None)),
                Err(_) => continue,
            }
        };
        tape.told.borrow_mut().entry(name).or_default().push(Operation { begins, ends, action });
    }
}

/// Runs clients with clocks that are minutes apart and a temporary network partition, and checks
/// whether the history is linearizable.
fn order_of(level: Level, seed: u64) -> Found {
    let tape = std::rc::Rc::new(Tape::default());
    let told = std::rc::Rc::clone(&tape);
    with_lab_of(5, 40 + seed, level, |lab| async move {
        for (number, minutes) in [(1, 4), (2, -3), (4, 9)] {
            lab.cluster.world().with_wall(id(number), |wall| wall.jump(minutes * 60_000));
        }
        let clients = (0..10).map(|client| (u8::try_from(client % 5).unwrap() + 1, client));
        let work = join_all(clients.map(|client| take_turns(&lab, &tape, client)));
        let split = async {
            lab.pause(1).await;
            let links = [1, 2].iter().flat_map(|one| [3, 4, 5].map(|other| (*one, other)));
            let network = lab.cluster.world().network();
            for (one, other) in links.clone() {
                network.cut(id(one), id(other));
                network.cut(id(other), id(one));
            }
            lab.pause(8).await;
            links.for_each(|(one, other)| lab.heal(one, other));
        };
        futures_util::join!(work, split);
    });
    told.order()
}

#[test]
fn clocks_that_are_minutes_apart_break_the_order_of_calls_at_sloppy_levels_and_not_at_strong() {
    for sloppy in [Level::Eventual, Level::Quorum] {
        let broken = (0..8).find(|seed| order_of(sloppy, *seed) == Found::None);
        let seed = broken.unwrap_or_else(|| {
            panic!("no seed showed a linearizability violation at level {sloppy}")
        });
        assert_eq!(order_of(Level::Strong, seed), Found::Order, "with seed {seed}");
    }
}

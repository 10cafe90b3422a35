//! Tests of writers that compete for one key through two nodes while the third replica is silent.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use quorate_catalog::{CatalogError, WriteCondition};
use quorate_cluster::membership::MEMBERSHIP_SERVICE;
use quorate_cluster::tables::Level;
use quorate_jepsen::checker::register::Action;
use quorate_jepsen::checker::search::{Operation, SearchOutcome};
use quorate_registry::Versioning;
use quorate_registry::settings::SettingsChange;
use quorate_simulation::cluster::ClusterOptions;

use crate::strong::harness::{TestCluster, id, with_cluster, with_options};
use crate::strong::races::History;

/// Ways in which the third node falls silent for at least one of the other nodes.
const FAULTS: [fn(&TestCluster); 5] = [
    |harness| harness.cluster.world().network().cut(id(3), id(1)),
    |harness| harness.cluster.world().network().cut(id(1), id(3)),
    |harness| harness.cluster.world().slow_disk(id(3), Duration::from_secs(3_600)),
    |harness| harness.cluster.world().network().set_deaf(id(3), 1_000),
    |harness| harness.cluster.crash(id(3)),
];

async fn pause(harness: &TestCluster, millis: u64) {
    harness.cluster.world().time().sleep(Duration::from_millis(millis)).await;
}

/// Runs races in which every request must succeed, and checks that the history is linearizable.
async fn race_with_reader(harness: &TestCluster, fault: usize) {
    let history = History::default();
    let record = |begins, action| {
        let operation = Operation { begins, ends: history.tick(), action };
        history.operations.borrow_mut().entry("k").or_default().push(operation);
    };
    let write = async |via: u8, value: u64, delay: u64| {
        pause(harness, delay).await;
        let (begins, text) = (history.tick(), value.to_string());
        let written = Box::pin(harness.put(via, "k", &text, WriteCondition::Always)).await;
        assert!(written.is_ok(), "fault {fault}, value {value}: {written:?}");
        record(begins, Action::Write(Some(value)));
    };
    let read = async |via: u8, delay: u64| {
        pause(harness, delay).await;
        let begins = history.tick();
        let text = Box::pin(harness.text(via, "k")).await;
        record(begins, Action::Read(text.map(|text| text.parse().unwrap())));
    };
    FAULTS[fault](harness);
    write(1, 0, 0).await;
    write(2, 1, 0).await;
    join(read(1, 0), read(2, 0)).await;
    for race in 1..=40 {
        // After the longer pause, the gateways no longer take turns.
        pause(harness, if race % 4 == 0 { 0 } else { 2_500 }).await;
        let reader = read(1 + u8::from(race % 3 == 0), race % 7);
        join3(write(1, race * 2, race % 3), write(2, race * 2 + 1, race % 11), reader).await;
        read(1, 0).await;
    }
    assert_eq!(history.check_linearizable(), SearchOutcome::Order, "fault {fault}");
}

#[test]
fn competing_puts_succeed_and_are_linearizable() {
    for fault in 0..FAULTS.len() {
        with_cluster(140 + fault as u64, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            race_with_reader(&harness, fault).await;
        });
    }
}

#[test]
fn competing_versions_succeed_and_are_linearizable() {
    for fault in 0..FAULTS.len() {
        with_cluster(150 + fault as u64, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let registry = harness.node(1).registry().clone();
            registry.set_versioning(&harness.bucket, Versioning::Enabled).await.unwrap();
            let (cluster, bucket) =
                (Arc::clone(&harness.cluster), registry.bucket("tests").unwrap());
            race_with_reader(&TestCluster { cluster, bucket }, fault).await;
        });
    }
}

#[test]
fn race_at_the_moment_of_a_failure_ends_within_a_few_round_trips() {
    for (seed, fault) in (160..).zip(FAULTS.repeat(2)) {
        with_cluster(seed, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            let put = async |via, name| {
                Box::pin(harness.put(via, name, "text", WriteCondition::Always)).await
            };
            for via in [1, 2].repeat(5) {
                put(via, "other").await.unwrap();
            }
            harness.sleep(1).await;
            fault(&harness);
            let started = harness.cluster.world().time().elapsed();

            let results = join(put(1, "k"), put(2, "k")).await;

            assert!(matches!(results, (Ok(_), Ok(_))), "seed {seed}: {results:?}");
            let elapsed = harness.cluster.world().time().elapsed() - started;
            assert!(elapsed < Duration::from_millis(200), "seed {seed}: {elapsed:?}");
        });
    }
}

#[test]
fn simultaneous_puts_succeed_although_their_ballots_have_the_same_time() {
    with_cluster(200, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        // The second node prepares its writes, and the first one writes blindly with a lower ballot.
        let network = harness.cluster.world().network();
        network.cut(id(3), id(2));
        for race in 0..300 {
            let delay = Duration::from_millis(race % 10);
            network.set_quality(id(2), id(1), network.usual_quality().slow(delay));
            let key = race.to_string();
            let put =
                async |via| Box::pin(harness.put(via, &key, "", WriteCondition::Always)).await;

            let results = join(put(1), put(2)).await;

            assert!(matches!(results, (Ok(_), Ok(_))), "race {race}: {results:?}");
            pause(&harness, 20).await;
        }
    });
}

#[test]
fn gateways_without_a_replica_resolve_a_race_at_the_moment_of_a_failure() {
    for (seed, fault) in (190..).zip(FAULTS[2..].repeat(2)) {
        let options = ClusterOptions { nodes: 5, gateways: 2, ..<_>::default() };
        with_options(options, seed, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            // The two remaining replicas receive the writes in opposite orders.
            let network = harness.cluster.world().network();
            let slow = || network.usual_quality().slow(Duration::from_millis(20));
            network.set_quality(id(4), id(2), slow());
            network.set_quality(id(5), id(1), slow());
            fault(&harness);
            let put =
                async |via| Box::pin(harness.put(via, "k", "text", WriteCondition::Always)).await;

            let results = join(put(4), put(5)).await;

            assert!(matches!(results, (Ok(_), Ok(_))), "seed {seed}: {results:?}");
        });
    }
}

#[test]
fn competing_creates_have_one_winner_and_no_error() {
    for (seed, fault) in (170..).zip(FAULTS) {
        with_cluster(seed, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            fault(&harness);
            for race in 0..60 {
                let create = async |via: u8, delay: u64| {
                    pause(&harness, 200 + delay).await;
                    Box::pin(harness.put(via, &race.to_string(), "text", WriteCondition::Absent))
                        .await
                };

                match join(create(1, 0), create(2, race % 15)).await {
                    (Ok(_), Err(CatalogError::ConditionFailed))
                    | (Err(CatalogError::ConditionFailed), Ok(_)) => {}
                    results => panic!("seed {seed}, race {race}: {results:?}"),
                }
            }
        });
    }
}

#[test]
fn write_that_was_read_and_overwritten_is_not_repeated() {
    with_cluster(180, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        let network = harness.cluster.world().network();
        // The first and the third node accept the write, but its gateway does not learn that.
        network.cut(id(3), id(1));
        network.set_deaf(id(2), 1_000);
        let overwrite = async {
            pause(&harness, 100).await;
            network.set_deaf(id(2), 0);
            assert_eq!(harness.text(2, "k").await.as_deref(), Some("first"));
            harness.put(2, "k", "second", WriteCondition::Always).await.unwrap();
            // R13 uses the evidence of the last promise, which must come from the observed replica.
            harness.cluster.world().slow_disk(id(1), Duration::from_millis(30));
        };

        let first = Box::pin(harness.put(1, "k", "first", WriteCondition::Always));
        let (first, ()) = join(first, Box::pin(overwrite)).await;

        assert_eq!(harness.text(2, "k").await.as_deref(), Some("second"), "{first:?}");
    });
}

#[test]
fn write_continues_in_a_new_voter_configuration() {
    with_cluster(181, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        let (network, node) = (harness.cluster.world().network(), harness.node(2));
        for peer in [2, 3] {
            let slow = network.usual_quality().slow(Duration::from_millis(50));
            network.set_quality(id(1), id(peer), slow);
        }
        for millis in (0..300).step_by(20) {
            let write = async {
                pause(&harness, millis).await;
                Box::pin(harness.put(1, "k", "text", WriteCondition::Always)).await
            };

            let results = join(write, node.coordinator.begin_voter_config()).await;

            assert!(matches!(results, (Ok(_), Ok(_))), "after {millis} ms: {results:?}");
        }
    });
}

/// Gives the bucket a fourth replica, and waits until the plan has finished.
async fn widen(harness: &TestCluster) {
    let (node, code) = (harness.node(1), SettingsChange::Code("2+2".parse().unwrap()));
    node.registry().change_settings(&harness.bucket, code).await.unwrap();
    for _ in 0..600 {
        let layout = node.topology.layout().unwrap();
        if layout.splits().ranges().any(|it| it.replicas > 3) && layout.rebalance().goal.is_none() {
            return;
        }
        harness.sleep(1).await;
    }
    panic!("the bucket is not widened");
}

#[test]
fn gateway_with_an_outdated_layout_resolves_a_race() {
    let options = ClusterOptions { nodes: 5, gateways: 1, partitions: 16, ..<_>::default() };
    with_options(options, 183, Level::Strong, |harness| async move {
        harness.sleep(5).await;
        let network = harness.cluster.world().network();
        let put_all = async |via: u8, prefix: &str| {
            let put = async |number: u8| {
                let name = format!("{prefix}{number}");
                Box::pin(harness.put(via, &name, "text", WriteCondition::Always)).await.map(drop)
            };
            let results = join_all((0..6).map(put)).await;
            assert!(results.iter().all(Result::is_ok), "'{prefix}' via {via}: {results:?}");
        };
        let cut = |peer| {
            network.cut(id(5), id(peer));
            network.cut(id(peer), id(5));
        };
        put_all(5, "other").await;
        (1..=4).for_each(cut);
        Box::pin(widen(&harness)).await;
        // The gateway returns, but cannot fetch the layout yet.
        network.block_service(Some(MEMBERSHIP_SERVICE));
        (1..=4).for_each(|peer| harness.heal(5, peer));
        harness.sleep(5).await;
        let version = |node| harness.node(node).topology.layout().unwrap().version();
        assert!(version(5) < version(1));
        cut(3);
        let write = async {
            // By then, one replica is overdue, and the others have rejected requests.
            pause(&harness, 300).await;
            put_all(5, "shared").await;
        };
        let overwrite = async {
            pause(&harness, 500).await;
            put_all(1, "shared").await;
            network.block_service(None);
        };

        join3(Box::pin(put_all(5, "other")), Box::pin(write), Box::pin(overwrite)).await;
    });
}

#[test]
fn silent_majority_is_not_reported_as_a_race() {
    for via in [1, 2] {
        with_cluster(182, Level::Strong, |harness| async move {
            harness.sleep(5).await;
            for number in [2, 3] {
                harness.cluster.world().slow_disk(id(number), Duration::from_secs(3_600));
            }
            for name in ["a", "b", "c"] {
                let written =
                    Box::pin(harness.put(via, name, "text", WriteCondition::Absent)).await;
                assert!(matches!(written, Err(CatalogError::Unavailable { .. })), "{written:?}");
            }
        });
    }
}

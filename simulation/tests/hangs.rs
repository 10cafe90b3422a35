//! Tests that hung disks and faulty links reach health and `ok-to-stop`, and block nothing else.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_admin::admin_api::LinkState;
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{Key, NodeId};
use quorate_catalog::{NewObject, WriteCondition};
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::{CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions, Speed, Volume};
use quorate_simulation::entropy::Seed;
use quorate_simulation::network::SimNetwork;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// The sizes of an inline, a small and a streamed body.
const SIZES: [usize; 3] = [100, 2_000, 20_000];

struct Harness(Arc<Cluster>);

fn id(number: u8) -> NodeId {
    World::node_id(number)
}

/// Runs `test` on a healthy cluster that holds some objects.
fn run(nodes: u8, bays: u8, test: impl AsyncFnOnce(&Harness)) {
    simulate(Box::pin(async move {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ClusterOptions { nodes, bays, partitions: 16, ..<_>::default() };
        let harness = Harness(Cluster::new(&world, options, Box::new(|_, _| {})).unwrap());
        harness.0.founders().iter().for_each(|node| harness.0.start(*node));
        harness.0.init().await.unwrap();
        harness.sleep(5).await;
        let request =
            CreateBucket::new("data".parse().unwrap(), OwnerId("o".into()), Level::Strong);
        harness.node(1).registry().create_bucket(request).await.unwrap();
        harness.sleep(2).await;
        harness.write_and_read(1).await;
        harness.expect_after(30, &[]).await;
        Box::pin(test(&harness)).await;
    }))
    .unwrap();
}

impl Harness {
    async fn sleep(&self, seconds: u64) {
        self.0.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.0.node(id(number)).unwrap()
    }

    fn name(&self, number: u8) -> String {
        self.node(number).settings.name.clone()
    }

    fn network(&self) -> &Arc<SimNetwork> {
        self.0.world().network()
    }

    async fn write_and_read(&self, via: u8) {
        let node = self.node(via);
        let (bucket, clock) = (node.registry().bucket("data").unwrap(), &*node.environment().clock);
        for (number, size) in (0..30_u8).zip(SIZES.into_iter().cycle()) {
            let (key, bytes) = (Key::new(number.to_string()).unwrap(), vec![number; size]);
            let (mut body, new) = (ReadyBody::new(bytes.clone()), NewObject::default());
            let put = node.catalog.put_object(
                &bucket,
                key.clone(),
                new,
                WriteCondition::Always,
                &mut body,
            );
            let deadline = deadline_in(clock, Duration::from_secs(5));
            timeout_at(clock, deadline, Box::pin(put)).await.unwrap().unwrap();
            let reader = node.catalog.get_object(&bucket, &key, None).await.unwrap();
            let chunks: Vec<_> = reader.read(0..u64::MAX).try_collect().await.unwrap();
            assert!(chunks.concat() == bytes);
        }
    }

    /// Waits, requires exactly these findings about disks, links and nodes, and returns their text.
    async fn expect_after(&self, seconds: u64, codes: &[&str]) -> String {
        self.sleep(seconds).await;
        let mut findings = self.node(1).status(Level::Strong).await.health.findings;
        findings.retain(|it| ["DISK", "LINK", "NODE"].iter().any(|kind| it.code.starts_with(kind)));
        let found: Vec<&str> = findings.iter().map(|it| it.code.as_str()).collect();
        assert_eq!(found, codes, "{findings:#?}");
        findings.into_iter().map(|it| it.summary).collect()
    }

    /// Asks node 2 for the obstacles to stopping a node.
    async fn obstacles(&self, number: u8) -> Vec<String> {
        let (node, nodes) = (self.node(2), BTreeSet::from([id(number)]));
        let report = node.ok_to_stop(&nodes, &[]).await.unwrap();
        report.obstacles.into_iter().map(|it| it.code).collect()
    }
}

#[test]
fn hung_disk_of_an_idle_node_is_reported_until_it_returns() {
    run(3, 0, async |harness| {
        for volume in [Volume::Metadata, Volume::Segments] {
            harness.0.set_speed(id(3), volume, Speed::Hung);

            let summary = harness.expect_after(18, &["DISK_HUNG"]).await;
            assert!(summary.contains(&harness.name(3)), "{summary}");
            assert!(harness.node(3).hang_reason().is_some());
            harness.expect_after(100, &["DISK_HUNG"]).await;

            harness.0.set_speed(id(3), volume, Speed::Normal);
            harness.expect_after(3, &[]).await;
            assert_eq!(harness.node(3).hang_reason(), None);
        }
    });
}

#[test]
fn no_other_node_may_stop_from_the_moment_that_a_disk_hangs() {
    run(3, 2, async |harness| {
        for volume in [Volume::Metadata, Volume::Bay(1)] {
            assert_eq!(harness.obstacles(2).await, [""; 0]);
            harness.0.set_speed(id(3), volume, Speed::Hung);

            for _ in 0..2 {
                assert!(harness.obstacles(2).await.contains(&"DISK_HUNG".to_owned()));
                assert_eq!(harness.obstacles(3).await, [""; 0]);
                harness.sleep(15).await;
            }

            harness.0.set_speed(id(3), volume, Speed::Normal);
            harness.sleep(3).await;
        }
    });
}

#[test]
fn node_with_one_hung_data_disk_serves_from_its_other_disks() {
    run(1, 3, async |harness| {
        harness.0.set_speed(id(1), Volume::Bay(1), Speed::Hung);
        harness.sleep(6).await;

        harness.write_and_read(1).await;

        assert!(harness.expect_after(10, &["DISK_HUNG"]).await.contains("/bay/1"));
        assert_eq!(harness.node(1).hang_reason(), None);
        harness.expect_after(60, &["DISK_FAILED"]).await;
    });
}

#[test]
fn long_stall_of_a_whole_machine_fails_no_disk() {
    run(3, 2, async |harness| {
        let volumes = [Volume::Metadata, Volume::Segments, Volume::Bay(0), Volume::Bay(1)];
        for volume in volumes {
            harness.0.set_speed(id(3), volume, Speed::Hung);
        }
        harness.expect_after(120, &["DISK_HUNG"]).await;

        for volume in volumes {
            harness.0.set_speed(id(3), volume, Speed::Normal);
            harness.sleep(3).await;
        }
        harness.expect_after(0, &[]).await;
    });
}

#[test]
fn no_async_task_accesses_a_disk() {
    for bays in [0, 3] {
        run(3, bays, async |harness| {
            harness.0.crash(id(3));
            harness.sleep(10).await;
            harness.write_and_read(2).await;
            harness.0.start(id(3));
            harness.sleep(200).await;

            assert_eq!(harness.0.world().tasks_that_blocked(), BTreeSet::new());
        });
    }
}

#[test]
fn slow_fsyncs_are_reported_but_bursts_and_pauses_are_not() {
    run(3, 0, async |harness| {
        let set_speed = |speed| harness.0.set_speed(id(3), Volume::Metadata, speed);
        for _ in 0..4 {
            set_speed(Speed::Slow(Duration::from_secs(2)));
            harness.expect_after(12, &[]).await;
            set_speed(Speed::Normal);
            harness.expect_after(8, &[]).await;
        }
        // The process is paused in the middle of a probe.
        set_speed(Speed::Hung);
        harness.sleep(6).await;
        harness.0.world().pause(id(3));
        harness.sleep(90).await;
        harness.0.world().resume(id(3));
        harness.sleep(1).await;
        assert_eq!(harness.node(3).hang_reason(), None);

        set_speed(Speed::Slow(Duration::from_millis(500)));
        assert!(harness.expect_after(30, &["DISK_SYNC_SLOW"]).await.contains(&harness.name(3)));
        set_speed(Speed::Normal);
        harness.expect_after(15, &[]).await;
    });
}

#[test]
fn broken_link_is_reported_with_its_direction() {
    run(3, 0, async |harness| {
        let (first, third) = (harness.name(1), harness.name(3));
        harness.network().cut(id(3), id(1));
        let summary = harness.expect_after(25, &["LINK_BROKEN"]).await;
        assert!(summary.contains(&format!("from {third} do not reach {first}")), "{summary}");
        let matrix = harness.node(1).links_report().await;
        let faults: Vec<_> = matrix.faults.iter().map(|it| (&it.from, &it.to, it.state)).collect();
        let expected = [(&first, &third, LinkState::Broken), (&third, &first, LinkState::OneWay)];
        assert_eq!(faults, expected);

        harness.network().cut(id(1), id(3));
        let summary = harness.expect_after(40, &["LINK_BROKEN"]).await;
        assert!(summary.contains(&format!("{first} cannot connect to {third}")), "{summary}");

        harness.network().heal(id(1), id(3));
        harness.network().heal(id(3), id(1));
        harness.expect_after(8, &[]).await;
        harness.0.crash(id(3));
        harness.expect_after(30, &["NODE_DOWN"]).await;
    });
}

#[test]
fn node_that_bridges_a_broken_link_may_not_stop() {
    run(3, 0, async |harness| {
        harness.network().cut(id(1), id(3));

        assert_eq!(harness.obstacles(2).await, ["LINK_BROKEN"]);
        assert_eq!(harness.obstacles(3).await, [""; 0]);
    });
}

#[test]
fn lossy_or_slow_links_of_one_node_form_one_finding() {
    run(6, 0, async |harness| {
        let usual = harness.network().usual_quality();
        let set_quality = |quality| {
            (1..6).for_each(|from| harness.network().set_quality(id(from), id(6), quality));
        };
        set_quality(usual.lossy(300));
        harness.expect_after(6, &[]).await;
        set_quality(usual.lossy(2));
        harness.expect_after(90, &[]).await;

        let slow = usual.slow(Duration::from_millis(300));
        for (quality, code) in [(usual.lossy(100), "LINK_LOSSY"), (slow, "LINK_SLOW")] {
            set_quality(quality);
            let summary = harness.expect_after(70, &[code]).await;
            assert!(summary.contains(&harness.name(6)) && summary.contains("2 more"), "{summary}");
            set_quality(usual);
            // An idle link needs about a minute to carry enough packets for the verdict.
            harness.expect_after(70, &[]).await;
        }
    });
}

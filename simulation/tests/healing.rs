//! Tests of self-healing: a member that stays down is marked out, unless a guard forbids it, and is
//! taken back in when it returns.

mod absence;
mod hints;
mod older_peers;
mod out_members;
mod reserved_slots;
mod servers;
mod voters;
mod widening;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use quorate_base::ring::{Layout, ShardRange};
use quorate_base::types::{Key, NodeId, Zone};
use quorate_catalog::{CatalogError, DeletionRequest, NewObject, WriteCondition};
use quorate_cluster::tables::{Level, RepairSettings};
use quorate_node::Node;
use quorate_registry::{BucketRecord, CreateBucket, OwnerId};
use quorate_simulation::body::ReadyBody;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::faults::{Fault, FaultTarget, Kind};
use quorate_simulation::scenario::{RunOptions, find};
use quorate_simulation::trace::TextLog;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::Family;
use quorate_topology::{
    DangerPolicy, HealingMember, HealingSettings, StageRequest, StagedChange, is_range_plan,
};

const BUCKET: &str = "bucket";

/// The value of both `repair.out_after` and `repair.in_after`, in seconds.
const DELAY: u64 = 20;

/// A time after which a member that is down would have been marked out, in seconds.
const OVERDUE: u64 = DELAY + 20;

/// The keys that every test writes at the start.
const KEYS: Range<u32> = 0..16;

/// A cluster whose node 1 is never stopped for good, and serves all requests.
struct TestCluster {
    cluster: Arc<Cluster>,
}

fn id(number: u8) -> NodeId {
    World::node_id(number)
}

fn key(number: u32) -> Key {
    Key::new(format!("key/{number}")).unwrap()
}

/// Returns an inline, a small or a large body. The large bodies can be erasure-coded.
fn body(number: u32) -> Vec<u8> {
    let length = if number.is_multiple_of(8) { 600_000 } else { [20, 2_000][number as usize % 2] };
    vec![number.to_le_bytes()[0]; length]
}

/// Runs `test` on a cluster with `nodes` members, one spare machine, and one bucket with objects.
fn with_cluster(nodes: u8, code: Option<&str>, test: impl AsyncFnOnce(&TestCluster)) {
    simulate(Box::pin(async {
        let world = World::new(Seed(u64::from(nodes)), WorldOptions::default());
        let options = ClusterOptions {
            nodes,
            spares: 1,
            partitions: 8,
            code: code.map(|code| code.parse().unwrap()),
            repair: RepairSettings {
                interval: Duration::from_secs(15),
                purge_lag: Duration::from_secs(20),
            },
            ..ClusterOptions::default()
        };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        let delay = Duration::from_secs(DELAY);
        cluster.configure_healing(HealingSettings { out_after: delay, in_after: delay });
        cluster.founders().iter().for_each(|node| cluster.start(*node));
        cluster.init().await.unwrap();
        let harness = TestCluster { cluster };
        harness.sleep(5).await;
        harness.create_bucket(BUCKET, 3).await;
        harness.put(KEYS).await;
        Box::pin(test(&harness)).await;
        world.shut_down();
        assert_eq!((world.panics(), harness.cluster.failures()), (Vec::new(), Vec::new()));
        harness.cluster.clear();
    }))
    .unwrap();
}

impl TestCluster {
    async fn sleep(&self, seconds: u64) {
        self.cluster.world().time().sleep(Duration::from_secs(seconds)).await;
    }

    async fn until(&self, what: &str, condition: impl Fn() -> bool) {
        for _ in 0..6_000 {
            if condition() {
                return;
            }
            self.cluster.world().time().sleep(Duration::from_millis(50)).await;
        }
        let (topology, layout) = (self.node(1).topology.clone(), self.layout());
        let (members, transfers) = (topology.healing_report(&layout), topology.transfers(&layout));
        let lists: Vec<_> = layout
            .all_partitions()
            .map(|it| [&*layout, layout.target()].map(|of| of.preference_list(it)))
            .collect();
        let state = (transfers.await, layout.rebalance(), layout.absences(), lists);
        panic!("timed out until {what}: {members:?}\n{state:?}");
    }

    fn node(&self, number: u8) -> Arc<Node> {
        self.cluster.node(id(number)).unwrap()
    }

    async fn start(&self, number: u8) {
        self.cluster.start(id(number));
        self.cluster.these_up(&[id(number)], Duration::from_secs(30)).await.unwrap();
    }

    fn layout(&self) -> Arc<Layout> {
        self.node(1).topology.layout().unwrap()
    }

    fn is_out(&self, number: u8) -> bool {
        self.layout().rebalance().is_out(id(number))
    }

    fn is_moving(&self) -> bool {
        self.node(1).topology.progress(&self.layout()).is_some()
    }

    fn member(&self, number: u8) -> HealingMember {
        let members = self.node(1).topology.healing_report(&self.layout()).members;
        members.into_iter().find(|member| member.node_id == id(number)).unwrap()
    }

    /// Kills a member, and waits until its data has been re-replicated.
    async fn lose(&self, number: u8) {
        self.cluster.crash(id(number));
        self.until("the member is out", || self.is_out(number) && !self.is_moving()).await;
    }

    /// Checks that a member that is down is still not out after the delay, for the given reason.
    async fn assert_held(&self, number: u8, reason: &str) {
        self.sleep(OVERDUE).await;
        assert!(self.layout().rebalance().healing.out.is_empty(), "a member was marked out");
        assert_eq!(self.member(number).hold.as_deref(), Some(reason));
    }

    async fn stage(&self, changes: Vec<StagedChange>) {
        self.node(1).topology.stage(&StageRequest { wishes: changes }).await.unwrap();
    }

    async fn change(&self, changes: Vec<StagedChange>) {
        self.stage(changes).await;
        self.node(1).topology.commit(DangerPolicy::Refused).await.unwrap();
        self.until("the plan has finished", || !self.is_moving()).await;
    }

    async fn create_bucket(&self, name: &str, n: u8) {
        let request = CreateBucket::new(name.parse().unwrap(), OwnerId("o".into()), Level::Strong);
        self.node(1)
            .registry()
            .create_bucket(CreateBucket { n: Some(n), ..request })
            .await
            .unwrap();
    }

    fn bucket(&self) -> Arc<BucketRecord> {
        self.node(1).registry().bucket(BUCKET).unwrap()
    }

    async fn put(&self, numbers: Range<u32>) {
        self.put_into(BUCKET, numbers).await;
    }

    fn named(&self, name: &str) -> Arc<BucketRecord> {
        self.node(1).registry().bucket(name).unwrap()
    }

    async fn put_into(&self, name: &str, numbers: Range<u32>) {
        for number in numbers {
            let (catalog, mut body) = (self.node(1).catalog.clone(), ReadyBody::new(body(number)));
            let (bucket, object, always) =
                (self.named(name), NewObject::default(), WriteCondition::Always);
            catalog.put_object(&bucket, key(number), object, always, &mut body).await.unwrap();
        }
    }

    async fn get(&self, number: u32) -> Result<Vec<u8>, CatalogError> {
        self.get_from(BUCKET, number).await
    }

    async fn get_from(&self, name: &str, number: u32) -> Result<Vec<u8>, CatalogError> {
        let reader = self.node(1).catalog.get_object(&self.named(name), &key(number), None).await?;
        let chunks: Vec<_> = reader.read(0..u64::MAX).try_collect().await?;
        Ok(chunks.concat())
    }

    async fn assert_readable(&self, numbers: Range<u32>) {
        self.assert_readable_in(BUCKET, numbers).await;
    }

    async fn assert_readable_in(&self, name: &str, numbers: Range<u32>) {
        for number in numbers {
            let is_intact = self.get_from(name, number).await.map(|read| read == body(number));
            assert!(matches!(is_intact, Ok(true)), "{name}/{}: {is_intact:?}", key(number));
        }
    }

    fn records(&self, number: u8) -> usize {
        let rows = self.cluster.rows(id(number));
        rows.keys().filter(|(family, _)| *family == Family::Objects).count()
    }

    fn is_former_replica(&self, number: u8) -> bool {
        self.layout().rebalance().reassignments.values().any(|it| it.leaving.contains(&id(number)))
    }

    async fn health_codes(&self) -> Vec<String> {
        let findings = self.node(1).status(Level::Strong).await.health.findings;
        findings.into_iter().map(|finding| finding.code).collect()
    }
}

#[test]
fn dead_member_is_marked_out_and_returns_without_resurrecting_data() {
    with_cluster(4, None, async |harness| {
        harness.lose(4).await;

        assert!(harness.is_former_replica(4), "the member's disks were forgotten");
        assert!(!harness.layout().voters().nodes.contains(&id(4)));
        assert_eq!([1, 2, 3].map(|it| harness.records(it)), [KEYS.len(); 3]);
        for number in 0..8 {
            let (catalog, request) = (harness.node(1).catalog.clone(), DeletionRequest::default());
            catalog.delete_object(&harness.bucket(), &key(number), request).await.unwrap();
        }
        let version = harness.layout().version();
        harness.sleep(60).await;
        assert_eq!(harness.layout().version(), version);
        assert_eq!(harness.health_codes().await, ["NODE_OUT", "NODE_DOWN"]);
        harness.cluster.crash(id(3));
        harness.sleep(5).await;
        harness.assert_readable(8..16).await;
        harness.start(3).await;

        harness.start(4).await;
        harness.until("the member is in", || !harness.is_out(4) && !harness.is_moving()).await;

        assert!(harness.layout().owned_by(id(4), 3).count() >= 5);
        let live_records = || (1..=4).map(|it| harness.records(it)).sum::<usize>() == 8 * 3;
        harness.until("the tombstones are purged", live_records).await;
        harness.assert_readable(8..16).await;
        for number in 0..8 {
            assert!(matches!(harness.get(number).await, Err(CatalogError::NoSuchKey)));
        }
    });
}

#[test]
fn fragments_are_rebuilt_after_each_of_two_failures() {
    with_cluster(5, Some("2+1"), async |harness| {
        harness.lose(5).await;
        harness.lose(4).await;

        harness.cluster.crash(id(3));

        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn member_that_fails_while_ranges_are_widened_is_marked_out() {
    with_cluster(6, Some("2+2"), async |harness| {
        harness.until("the ranges are being widened", || is_range_plan(&harness.layout())).await;

        harness.lose(6).await;

        let is_placed = |range: &ShardRange| {
            range.replica_nodes().len() == 5 && !range.replica_nodes().contains(&id(6))
        };
        harness
            .until("all ranges are wide", || harness.layout().splits().ranges().all(is_placed))
            .await;
        assert_eq!(harness.layout().range_count(), 16);
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn returned_member_hands_off_its_data_while_it_stays_out() {
    with_cluster(4, None, async |harness| {
        harness.lose(4).await;
        let period = Duration::from_secs(3_600);
        harness.node(1).topology.set_maintenance(&id(4).to_string(), period).await.unwrap();

        harness.start(4).await;

        harness.until("the handoff has finished", || !harness.is_former_replica(4)).await;
        harness.sleep(OVERDUE).await;
        assert_eq!((harness.is_out(4), harness.records(4)), (true, 0));
    });
}

#[test]
fn operators_can_add_nodes_while_a_member_is_out_and_then_remove_it() {
    with_cluster(4, None, async |harness| {
        harness.lose(4).await;
        harness.start(5).await;

        harness.change(vec![StagedChange::Add { node: id(5).to_string() }]).await;
        assert!(harness.is_out(4) && harness.is_former_replica(4));
        harness.change(vec![StagedChange::Remove { node: id(4).to_string() }]).await;

        assert!(harness.layout().member(id(4)).is_none() && !harness.is_former_replica(4));
        assert!(harness.layout().rebalance().healing.is_empty());
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn cancelled_plan_does_not_start_again_until_the_maintenance_is_ended() {
    with_cluster(4, None, async |harness| {
        harness.cluster.crash(id(4));
        harness.until("the member is out", || harness.is_out(4)).await;

        harness.node(1).topology.cancel(DangerPolicy::Refused).await.unwrap();

        harness.assert_held(4, "maintenance").await;
        let name = id(4).to_string();
        harness.node(1).topology.set_maintenance(&name, Duration::ZERO).await.unwrap();
        harness.lose(4).await;
    });
}

#[test]
fn maintenance_defers_marking_out_until_it_expires() {
    with_cluster(4, None, async |harness| {
        let period = Duration::from_secs(OVERDUE + 10);
        harness.node(2).topology.set_maintenance(&id(4).to_string(), period).await.unwrap();

        harness.cluster.crash(id(4));

        harness.assert_held(4, "maintenance").await;
        harness.until("the member is out", || harness.is_out(4)).await;
    });
}

#[test]
fn restarted_voters_start_their_timers_again() {
    with_cluster(4, None, async |harness| {
        harness.cluster.crash(id(4));
        harness.sleep(DELAY - 5).await;

        harness.start(2).await;
        harness.start(3).await;

        harness.sleep(DELAY - 2).await;
        assert!(!harness.is_out(4), "a member was marked out");
        harness.until("the member is out", || harness.is_out(4)).await;
    });
}

#[test]
fn zone_outage_marks_no_member_out_even_when_it_ends_unevenly() {
    with_cluster(6, None, async |harness| {
        let zone = |number: u8| Some(Zone::new(format!("zone-{}", number.div_ceil(2))));
        let set =
            |it| StagedChange::Set { node: id(it).to_string(), capacity: None, zone: zone(it) };
        harness.change((1..=6).map(set).collect()).await;

        harness.cluster.crash(id(5));
        harness.cluster.crash(id(6));

        harness.assert_held(6, "zone_outage").await;
        harness.start(5).await;
        harness.sleep(DELAY / 2).await;
        assert!(!harness.is_out(6), "a member was marked out");
    });
}

#[test]
fn member_stays_in_if_its_data_does_not_fit() {
    with_cluster(5, None, async |harness| {
        let (mut members, layout) = (harness.layout().members().to_vec(), harness.layout());
        members.retain(|member| member.node != id(5));
        let target = layout.next(members).unwrap();
        let gains =
            |it: &u8| target.owned_by(id(*it), 3).count() > layout.owned_by(id(*it), 3).count();
        harness.cluster.strike(Fault::at(Kind::DiskFull, id((2..=4).rfind(gains).unwrap())));

        harness.cluster.crash(id(5));

        harness.assert_held(5, "disk_space").await;
    });
}

#[test]
fn member_stays_in_while_an_operator_changes_the_layout() {
    with_cluster(4, None, async |harness| {
        harness.start(5).await;
        harness.stage(vec![StagedChange::Add { node: id(5).to_string() }]).await;

        harness.cluster.crash(id(4));

        harness.assert_held(4, "operator_plan").await;
        harness.node(1).topology.commit(DangerPolicy::Refused).await.unwrap();
        harness.assert_held(4, "operator_plan").await;
    });
}

#[test]
fn wiped_replica_waits_for_the_out_member_that_shared_its_writes() {
    with_cluster(5, None, async |harness| {
        let layout = harness.layout();
        let shared = |other: &u8| {
            let lists = layout.owned_by(id(5), 3).map(|it| layout.preference_list(it));
            lists.filter(|list| list.is_owner(id(*other), 3)).count()
        };
        let wiped = (2..=4).max_by_key(shared).unwrap();
        harness.cluster.crash(id(5));
        harness.until("the member is out", || harness.is_out(5)).await;

        harness.cluster.wipe(id(wiped)).unwrap();
        harness.start(wiped).await;

        let is_rebuilding =
            || harness.node(wiped).coordinator.replica().local_status().rebuilt.is_under_way();
        harness.sleep(60).await;
        assert!(is_rebuilding(), "the wiped replica counts with only one intact source");
        harness.start(5).await;
        harness.until("the cluster has healed", || !is_rebuilding() && !harness.is_moving()).await;
        harness.sleep(20).await;
        harness.assert_readable(KEYS).await;
    });
}

#[test]
fn marking_out_and_taking_in_are_safe_under_faults() {
    let run_all = || {
        let options = RunOptions { span: Duration::from_secs(30), text: TextLog::Off };
        let mut marked_out = 0;
        for seed in 1..=3 {
            let report = find("healing").unwrap().run_seed(Seed(seed), options).unwrap();
            let command =
                format!("quorate-simulation --scenario healing --seed {seed} --seconds 30");
            assert!(report.violations.is_empty(), "{command}\n{}", report.violations.join("\n"));
            marked_out += report.passed.get("a member is marked out").copied().unwrap_or(0);
        }
        assert!(marked_out > 0, "no run marked a member out");
    };
    std::thread::Builder::new().stack_size(16 << 20).spawn(run_all).unwrap().join().unwrap();
}

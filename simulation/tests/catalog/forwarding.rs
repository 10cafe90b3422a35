//! Tests of quorum writes through a gateway that is not a replica.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, join_all, join3};
use quorate_base::types::Key;
use quorate_catalog::KvType;
use quorate_cluster::tables::Level;
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::world::World;
use quorate_values::{KvBase, KvChange, KvData, KvState, KvWrite, Values};

use super::eventual_uploads::upload;
use super::{TestCluster, assert_object_size, put, with_options};

/// The node that stores no partition in [`with_gateway`].
const GATEWAY: u8 = 5;

fn failed<T>(error: impl std::fmt::Display) -> T {
    panic!("I17: a write failed beside one faulty replica: {error}")
}

pub(super) fn key(name: &str) -> Key {
    Key::new(name.to_owned()).unwrap()
}

pub(super) async fn increment(node: &Node, bucket: &BucketRecord, name: &str) {
    let write = KvWrite::new(KvChange::Increment(1), bucket.level);
    node.catalog.kv().write(bucket, &key(name), write).await.unwrap_or_else(failed);
}

pub(super) async fn assert_count(
    node: &Node,
    bucket: &BucketRecord,
    name: &str,
    count: i64,
) -> KvState {
    let state = node.catalog.kv().read(bucket, &key(name), Level::All).await.unwrap();
    let expected = KvData::Counter(count);
    assert_eq!(state.data(KvType::Counter), Some(&expected), "I2: increments are lost or repeated");
    state
}

/// Returns four storage nodes, of which one is the fallback node of each key, and a gateway.
fn with_gateway() -> ClusterOptions {
    ClusterOptions { nodes: GATEWAY, gateways: 1, ..<_>::default() }
}

#[derive(Clone, Copy)]
enum Fault {
    Frozen,
    Crashed,
    Isolated,
}

impl Fault {
    /// Lasts longer than a request may take.
    async fn inflict(self, harness: &TestCluster, victim: u8) {
        let tasks = harness.tasks.lock()[&World::node_id(victim)].clone();
        let others: Vec<u8> = (1..=GATEWAY).filter(|it| *it != victim).collect();
        match self {
            Self::Frozen => tasks.pause(),
            Self::Crashed => harness.crash(victim),
            Self::Isolated => harness.partition(&[victim], &others),
        }
        harness.sleep(12).await;
        match self {
            Self::Frozen => tasks.resume(),
            Self::Crashed => harness.start(victim).await,
            Self::Isolated => harness.heal(&[victim], &others),
        }
    }
}

/// Writes a counter, a value and an object, of which each write supersedes the one before. Returns the
/// number of writes to each.
async fn write_in_sequence(node: &Node, bucket: &BucketRecord, name: &str) -> usize {
    const WRITES: usize = 12;
    let counter = async {
        for _ in 0..WRITES {
            increment(node, bucket, &format!("{name}-counter")).await;
        }
    };
    let value = async {
        let mut base = KvBase::Anything;
        for number in 1..=WRITES {
            let (kv, value) = (node.catalog.kv(), number.to_string().into());
            let receipt = kv
                .put(bucket, &key(name), (bucket.level, base), value)
                .await
                .unwrap_or_else(failed);
            base = KvBase::Seen(receipt.context.unwrap());
        }
    };
    let object = async {
        for size in 1..=WRITES {
            put(node, bucket, name, size).await.unwrap_or_else(failed);
        }
    };
    Box::pin(join3(counter, value, object)).await;
    WRITES
}

#[test]
fn writes_apply_once_whenever_a_replica_fails() {
    let faults = [Fault::Frozen, Fault::Crashed, Fault::Isolated];
    for (fault, level) in
        faults.into_iter().flat_map(|it| [(it, Level::Quorum), (it, Level::Eventual)])
    {
        with_options(with_gateway(), 1, |harness| async move {
            let (bucket, gateway) = (harness.bucket(level).await, harness.node(GATEWAY));
            for victim in 1..GATEWAY {
                let names: Vec<String> = (0..6).map(|it| format!("{victim}-{it}")).collect();
                let writers = names.iter().map(|name| write_in_sequence(&gateway, &bucket, name));
                let failure = async {
                    harness.world().time().sleep(Duration::from_millis(7) * victim.into()).await;
                    fault.inflict(&harness, victim).await;
                };

                let (counts, ()) = Box::pin(join(join_all(writers), failure)).await;

                // Any late duplicate has arrived by now.
                harness.sleep(30).await;
                let all = bucket.at_level(Some(Level::All)).unwrap();
                for (name, count) in names.iter().zip(counts) {
                    assert_count(&gateway, &bucket, &format!("{name}-counter"), count as i64).await;
                    let read =
                        gateway.catalog.kv().get(&bucket, &key(name), Level::All).await.unwrap();
                    let values: Vec<_> = read.values.into_iter().map(|it| it.value).collect();
                    assert_eq!(values, [count.to_string()]);
                    assert_object_size(&gateway, &all, &key(name), count).await;
                }
            }
        });
    }
}

#[test]
fn hot_counter_loses_no_increment_and_keeps_a_short_context() {
    with_options(with_gateway(), 2, |harness| async move {
        let (bucket, count) = (harness.bucket(Level::Quorum).await, Cell::new(0));
        let writer = async |number: u8| {
            let node = harness.node(number);
            for _ in 0..25 {
                increment(&node, &bucket, "hot").await;
                count.set(count.get() + 1);
            }
        };

        join_all((1..=GATEWAY).chain([GATEWAY; 8]).map(writer)).await;

        let state = assert_count(&harness.node(1), &bucket, "hot", count.get()).await;
        // Each replica needs one actor for its own writes beside a reserved one.
        let actors = state.context.unwrap().seen.len();
        assert!(actors <= 6, "{actors} actors");
    });
}

#[test]
fn abandoned_writes_neither_block_a_key_nor_hide_later_ones() {
    with_options(with_gateway(), 3, |harness| async move {
        let bucket = harness.bucket(Level::Quorum).await;
        let (gateway, clock) = (harness.node(GATEWAY), harness.world().time());
        let (mut acknowledged, mut abandoned) = (0, 0);
        // These are counted apart, so that an abandoned write cannot hide the loss of one.
        let add_thousand = async || {
            let write = KvWrite::new(KvChange::Increment(1000), bucket.level);
            gateway.catalog.kv().write(&bucket, &key("key"), write).await.unwrap_or_else(failed);
        };
        // The gateway drops each write a little later, so some are dropped with a reserved version.
        for micros in (1..40).map(|step| step * 250) {
            let write = Box::pin(increment(&gateway, &bucket, "key"));
            let limit = Box::pin(clock.sleep(Duration::from_micros(micros)));
            match futures_util::future::select(write, limit).await {
                futures_util::future::Either::Left(_) => acknowledged += 1,
                futures_util::future::Either::Right(_) => abandoned += 1,
            }
            add_thousand().await;
        }
        harness.sleep(20).await;
        add_thousand().await;

        let state = gateway.catalog.kv().read(&bucket, &key("key"), Level::All).await.unwrap();
        let Some(&KvData::Counter(count)) = state.data(KvType::Counter) else {
            panic!("{state:?}")
        };
        assert_eq!(count / 1000, 40);
        assert!(
            abandoned > 0 && (acknowledged..=acknowledged + abandoned).contains(&(count % 1000))
        );
    });
}

#[test]
fn multipart_upload_does_not_depend_on_a_newly_isolated_replica() {
    for isolated in 1..=3 {
        let options = ClusterOptions { nodes: 4, gateways: 1, ..<_>::default() };
        with_options(options, 1, |harness| async move {
            let (bucket, gateway) = (harness.bucket(Level::Strong).await, harness.node(4));
            upload(&gateway, &gateway, &bucket, "key").await;
            let others: Vec<u8> = (1..=4).filter(|it| *it != isolated).collect();
            harness.partition(&[isolated], &others);

            let key = upload(&gateway, &gateway, &bucket, "key").await;

            super::assert_object_size(&gateway, &bucket, &key, super::eventual_uploads::PART_BYTES)
                .await;
        });
    }
}

//! Checks that run after healing: requests must succeed and replicas must agree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use quorate_base::codec::decode_format;
use quorate_base::env::{Clock, Entropy};
use quorate_base::types::{ExtentId, Key, NodeId};
use quorate_blob::{ExtentRecord, ExtentRow, ExtentState, extent_row};
use quorate_catalog::{CatalogError, ListObjects};
use quorate_cluster::tables::ReadDetail;
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_store::{Family, KeyRange, Visit};

use super::body::BodyEnd;
use super::client::Client;
use super::history::ReadResult;
use super::{BUCKET, State};
use crate::cluster::Cluster;

/// The delay between attempts of a check.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The number of times that all keys are read through all gateways. After these passes, read repair
/// has compared every pair of replicas.
const READ_REPAIR_PASSES: usize = 2;

/// The time in which peers detect that a machine is down and close their connections to it.
const FAILURE_DETECTION_TIME: Duration = Duration::from_secs(8);

/// Creates one client per gateway, in node order.
async fn clients(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    gateways: &[NodeId],
    timeout: Duration,
) -> anyhow::Result<Vec<Client>> {
    let nodes = cluster.these_up(gateways, timeout).await?;
    let pairs = gateways.iter().zip(nodes);
    Ok(pairs.map(|(gateway, node)| client(state, *gateway, node)).collect())
}

fn client(state: &Arc<State>, gateway: NodeId, node: Arc<Node>) -> Client {
    let clock: Arc<dyn Clock> = Arc::clone(&node.environment().clock);
    let entropy: Arc<dyn Entropy> = node.environment().entropy.fork("audit");
    Client { state: Arc::clone(state), node, gateway, clock, entropy }
}

/// Waits up to `timeout` until each of the gateways serves every kind of request.
pub(super) async fn check_liveness(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    gateways: &[NodeId],
    timeout: Duration,
) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + timeout;
    for client in clients(cluster, state, gateways, timeout).await? {
        let key = Key::new(format!("probe/{}", client.gateway.short()))?;
        while let Err(error) = probe(&client, &key).await {
            if time.elapsed() >= until {
                let gateway = client.gateway.short();
                bail!("{timeout:?} after healing, requests via {gateway} still fail: {error}");
            }
            time.sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

async fn probe(client: &Client, key: &Key) -> Result<(), CatalogError> {
    let bucket = client.node.registry().bucket(BUCKET).ok_or(CatalogError::NoSuchBucket)?;
    let longest = if client.state.is_erasure_coded { 1_200_000 } else { 20_000 };
    for length in [100, 2_000, longest] {
        client.put_with_length(&bucket, key, length, BodyEnd::Complete).await?;
        client.get(&bucket, key).await?;
    }
    client.delete(&bucket, key).await?;
    client.head(&bucket, key).await?;
    client.list_all(&bucket, list_request()).await
}

fn list_request() -> ListObjects {
    ListObjects { max: 5, ..ListObjects::default() }
}

/// Reads all keys through every gateway to trigger read repair, and then checks that all gateways
/// agree. Returns the agreed state.
pub(super) async fn converge(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
) -> anyhow::Result<BTreeMap<Key, ReadResult>> {
    let gateways = cluster.members();
    let clients = clients(cluster, state, &gateways, Duration::from_secs(1)).await?;
    for _ in 0..READ_REPAIR_PASSES {
        for client in &clients {
            read_all(client, state).await?;
        }
        cluster.world().time().sleep(Duration::from_secs(2)).await;
    }
    let mut agreed: Option<BTreeMap<Key, ReadResult>> = None;
    for client in &clients {
        let bucket = bucket(client)?;
        let seen = read_all(client, state).await?;
        client
            .list_all(&bucket, list_request())
            .await
            .map_err(|error| request_error(client, "list", &error))?;
        if let Some(first) = &agreed {
            compare(state, first, &seen);
        }
        agreed = agreed.or(Some(seen));
    }
    agreed.context("the cluster has no gateway")
}

/// Takes each machine down in turn and checks that the others can read all keys. This shows that
/// acknowledged writes are stored on a quorum.
pub(super) async fn check_single_node_failures(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    expected: &BTreeMap<Key, ReadResult>,
) -> anyhow::Result<()> {
    let time = cluster.world().time();
    for down in cluster.members() {
        cluster.crash(down);
        time.sleep(FAILURE_DETECTION_TIME).await;
        for gateway in cluster.members().into_iter().filter(|node| *node != down) {
            let Some(node) = cluster.node(gateway) else {
                bail!("node {} stopped unexpectedly", gateway.short());
            };
            let result = read_all(&client(state, gateway, node), state).await;
            let seen = result
                .with_context(|| format!("I1: a read failed while {} was down", down.short()))?;
            compare(state, expected, &seen);
        }
        cluster.start(down);
        check_liveness(cluster, state, &cluster.members(), super::LIVENESS_TIMEOUT).await?;
    }
    Ok(())
}

/// Checks that garbage collection completes after the read grace period: its queue is empty, and no
/// machine stores an extent that the machine's own rows do not list as live.
pub(super) async fn wait_for_gc(cluster: &Arc<Cluster>, timeout: Duration) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + timeout;
    for node in cluster.these_up(&cluster.remaining(), timeout).await? {
        while let Err(error) = check_gc(&node).await {
            if time.elapsed() >= until {
                let name = node.coordinator.context().node.short();
                bail!(
                    "{timeout:?} after healing, {name} has not finished garbage collection: \
                     {error:#}"
                );
            }
            time.sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

async fn check_gc(node: &Node) -> anyhow::Result<()> {
    let rows = node.coordinator.replica().rows();
    let mut waiting = 0;
    let all_keys = KeyRange { start: Vec::new(), end: None };
    rows.meta().scan(Family::Unrefs, &all_keys, &mut |_, _| {
        waiting += 1;
        Visit::Next
    })?;
    if waiting > 0 {
        bail!("entries in the garbage collection queue: {waiting}");
    }
    let mut after = None;
    loop {
        let stored = node.blobs.segments().held(after, 100).await?;
        let Some(last) = stored.last() else { return Ok(()) };
        after = Some((last.extent, last.fragment));
        for stored in stored {
            check_extent_is_live(node, stored.extent)?;
        }
    }
}

fn check_extent_is_live(node: &Node, extent: ExtentId) -> anyhow::Result<()> {
    let rows = node.coordinator.replica().rows();
    let key = [&extent.as_bytes()[..], &[0]].concat();
    let record = rows.get(Family::Extents, &key)?.context("a stored extent has no record")?;
    let record = decode_format::<ExtentRecord>(&record)?;
    let row = extent_row(record.routing.into(), extent);
    let partition = row.partition(&*node.coordinator.layout()?);
    let row_bytes = node.coordinator.replica().read(&row, partition, ReadDetail::Record)?.record;
    let row_bytes = row_bytes.with_context(|| format!("extent {extent} has no row"))?;
    if decode_format::<ExtentRow>(&row_bytes)?.state == ExtentState::Gone {
        bail!("extent {extent} is deleted, but its data is still stored");
    }
    Ok(())
}

fn bucket(client: &Client) -> anyhow::Result<Arc<BucketRecord>> {
    client.node.registry().bucket(BUCKET).context("the bucket does not exist")
}

fn request_error(client: &Client, operation: &str, error: &CatalogError) -> anyhow::Error {
    anyhow!("{operation} via {} failed after healing: {error}", client.gateway.short())
}

async fn read_all(client: &Client, state: &State) -> anyhow::Result<BTreeMap<Key, ReadResult>> {
    let bucket = bucket(client)?;
    let keys = state.history.lock().keys();
    let mut all = BTreeMap::new();
    for key in keys {
        let seen = client.get(&bucket, &key).await;
        let seen = seen.map_err(|error| request_error(client, &format!("get '{key}'"), &error))?;
        all.insert(key, seen);
    }
    Ok(all)
}

/// Checks that two reads of the same keys returned the same results.
pub(super) fn compare(
    state: &State,
    first: &BTreeMap<Key, ReadResult>,
    second: &BTreeMap<Key, ReadResult>,
) {
    let mut history = state.history.lock();
    for (key, seen) in first {
        // Liveness probes write their keys between the two reads.
        if key.as_bytes().starts_with(b"probe/") || second.get(key) == Some(seen) {
            continue;
        }
        let other = second.get(key);
        history.record_key_violation(
            key,
            &format!("I3: the first read returned {seen:?}, but the second returned {other:?}"),
        );
    }
}

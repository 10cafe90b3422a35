//! Checks that run after healing: every kind of request must succeed and all gateways must agree.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_base::types::{Key, NodeId};

use super::client::{Client, ReadResult};
use super::{BUCKET, LIVENESS_TIMEOUT, State};
use crate::cluster::Cluster;

/// The delay between probe attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Creates one client per gateway, in node order.
async fn clients(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    gateways: &[NodeId],
) -> anyhow::Result<Vec<Client>> {
    let nodes = cluster.these_up(gateways, LIVENESS_TIMEOUT).await?;
    let pairs = gateways.iter().zip(&nodes);
    Ok(pairs.map(|(gateway, node)| Client::new(state, node, *gateway, "audit")).collect())
}

/// Waits up to `LIVENESS_TIMEOUT` until each of the gateways serves every kind of request.
pub(super) async fn check_liveness(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
    gateways: &[NodeId],
) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + LIVENESS_TIMEOUT;
    for client in clients(cluster, state, gateways).await? {
        let key = Key::new(format!("probe/{}", client.gateway.short()))?;
        while let Err(error) = client.probe(&key).await {
            if time.elapsed() >= until {
                let gateway = client.gateway.short();
                bail!(
                    "{LIVENESS_TIMEOUT:?} after healing, requests via {gateway} still fail: {error}"
                );
            }
            time.sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

/// Reads all keys through every gateway and returns the results in node order.
pub(super) async fn read_all(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
) -> anyhow::Result<Vec<BTreeMap<Key, ReadResult>>> {
    let gateways = cluster.members();
    let keys = state.history.lock().keys();
    let mut views = Vec::new();
    for client in clients(cluster, state, &gateways).await? {
        let bucket = client.node.registry().bucket(BUCKET).context("the bucket does not exist")?;
        let via = client.gateway.short();
        let mut view = BTreeMap::new();
        for key in &keys {
            let seen = client.get(&bucket, key).await;
            let seen =
                seen.with_context(|| format!("cannot read '{key}' via {via} after healing"))?;
            view.insert(key.clone(), seen);
        }
        client.list(&bucket).await.with_context(|| format!("cannot list the bucket via {via}"))?;
        views.push(view);
    }
    Ok(views)
}

/// Reads all keys, checks that all gateways agree, and returns the agreed state.
pub(super) async fn read_agreed_state(
    cluster: &Arc<Cluster>,
    state: &Arc<State>,
) -> anyhow::Result<BTreeMap<Key, ReadResult>> {
    let mut views = read_all(cluster, state).await?.into_iter();
    let first = views.next().context("the cluster has no gateway")?;
    views.for_each(|view| compare(state, &first, &view));
    Ok(first)
}

/// Checks that two reads of the same keys returned the same results.
pub(super) fn compare(
    state: &State,
    first: &BTreeMap<Key, ReadResult>,
    second: &BTreeMap<Key, ReadResult>,
) {
    let mut history = state.history.lock();
    for (key, seen) in first {
        let other = second.get(key);
        // Liveness probes write their keys between the two reads.
        if !key.as_bytes().starts_with(b"probe/") && other != Some(seen) {
            history.record_violation(
                key,
                &format!("I3: the first read returned {seen:?}, but the second returned {other:?}"),
            );
        }
    }
}

//! Convergence checks: after healing, no hints remain, replicas are identical, Merkle leaves are
//! correct, and the newest writes are visible.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use futures_util::StreamExt;
use quorate_base::merkle::{Leaf, RowHash};
use quorate_base::ring::{Layout, Partition};
use quorate_base::types::NodeId;
use quorate_catalog::CatalogError;
use quorate_cluster::tables::{RowKey, TableId};
use quorate_store::Family;

use super::writer::WRITE_HEADER;
use super::{BUCKET, State};
use crate::cluster::Cluster;
use crate::scenario::Plan;
use crate::scenario::objects::body::bytes_of;
use crate::scenario::objects::history::WriteId;

/// The interval between checks of the disks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The length of the routing key of a bucket's rows, which consists of the bucket ID and the index
/// shard.
const ROUTING_BYTES: usize = 18;

type Disks = BTreeMap<NodeId, BTreeMap<(Family, Bytes), Bytes>>;

/// Waits until no hints remain and all replicas are identical.
pub(in crate::scenario) async fn wait_for_convergence(
    cluster: &Arc<Cluster>,
    replication_factor: usize,
    timeout: Duration,
) -> anyhow::Result<()> {
    let time = cluster.world().time();
    let until = time.elapsed() + timeout;
    loop {
        let Err(difference) = check_convergence(cluster, replication_factor) else { return Ok(()) };
        if time.elapsed() >= until {
            bail!("not converged {timeout:?} after healing: {difference:#}");
        }
        time.sleep(POLL_INTERVAL).await;
    }
}

fn check_convergence(cluster: &Arc<Cluster>, replication_factor: usize) -> anyhow::Result<()> {
    let nodes = cluster.remaining();
    let disks: Disks = nodes.iter().map(|node| (*node, cluster.rows(*node))).collect();
    let members = cluster.members();
    let first = members.first().and_then(|node| cluster.node(*node)).context("no node is up")?;
    let layout = first.membership.holder().current().context("the node has no layout")?;
    for (node, rows) in &disks {
        let hints = rows.keys().filter(|(family, _)| *family == Family::Hints).count();
        if hints > 0 {
            bail!("hints remaining on {}: {hints}", node.short());
        }
    }
    // A wrong leaf can prevent replicas from ever detecting that they differ.
    check_merkle_leaves(&layout, &disks)?;
    for table in TableId::SHARDED {
        check_replicas_match(&layout, &disks, table, replication_factor)?;
    }
    Ok(())
}

/// Checks repeatedly during the fault phase that the row of every hint exists. Runs until it is
/// dropped.
pub(super) async fn watch_hints(cluster: &Arc<Cluster>, state: &State, plan: &Plan) {
    loop {
        cluster.world().time().sleep(POLL_INTERVAL).await;
        // If tombstones are purged quickly, a hint can legitimately remain after its row was
        // purged.
        if plan.lag_seconds < 3_600 {
            continue;
        }
        for node in cluster.world().nodes() {
            if let Some(key) = hint_without_row(&cluster.rows(node)) {
                let node = node.short();
                state
                    .record_violation(format!("I2: {node} stores a hint without its row: {key:?}"));
                return;
            }
        }
    }
}

/// Returns the key of a row that has a hint but does not exist.
fn hint_without_row(rows: &BTreeMap<(Family, Bytes), Bytes>) -> Option<Bytes> {
    let hints = rows.keys().filter(|(family, _)| *family == Family::Hints);
    hints.map(|(_, key)| key).find_map(|key| {
        // A hint key consists of the target replica, partition, table, routing key length, routing
        // key and sort key.
        let (partition, table) = (key.get(16..20)?, TableId::from_number(*key.get(20)?)?);
        let home = Partition::from_be_bytes(partition.try_into().ok()?).home().to_be_bytes();
        let row = Bytes::from([&home[..], key.get(23..)?].concat());
        (!rows.contains_key(&(table.family(), row.clone()))).then_some(row)
    })
}

/// Returns the partition of a stored row. Its key starts with the partition's home.
fn partition_of_row(layout: &Layout, table: TableId, key: &Bytes) -> anyhow::Result<Partition> {
    let home = key.first_chunk::<4>().context("a row key has no partition prefix")?;
    let row = RowKey::parse(table, &key.slice(4..)).context("a row key is too short")?;
    Ok(row.partition_near(layout, Partition::from_be_bytes(*home)))
}

fn check_replicas_match(
    layout: &Layout,
    disks: &Disks,
    table: TableId,
    replication_factor: usize,
) -> anyhow::Result<()> {
    let mut keys: BTreeMap<&Bytes, Vec<(NodeId, &Bytes)>> = BTreeMap::new();
    for (node, rows) in disks {
        for ((_, key), value) in rows.iter().filter(|((family, _), _)| *family == table.family()) {
            keys.entry(key).or_default().push((*node, value));
        }
    }
    for (key, holders) in keys {
        let partition = partition_of_row(layout, table, key)?;
        let replicas = layout.preference_list(partition).owners(replication_factor).to_vec();
        for (node, value) in &holders {
            if !replicas.contains(node) {
                bail!("{} stores {table:?} {key:?} but is not a replica", node.short());
            }
            if *value != holders[0].1 {
                let (one, other) = (&value[..], &holders[0].1[..]);
                bail!(
                    "{} and {} differ in {table:?} {key:?}: {one:x?}, {other:x?}",
                    node.short(),
                    holders[0].0.short()
                );
            }
        }
        if let Some(missing) =
            replicas.iter().find(|replica| !holders.iter().any(|h| h.0 == **replica))
        {
            let (_, value) = holders[0];
            let holders: Vec<String> = holders.iter().map(|(node, _)| node.short()).collect();
            let (missing, version) = (missing.short(), layout.version());
            bail!(
                "{missing} is a replica in layout version {version} but lacks {table:?} {key:?}, \
                 which {holders:?} store: {value:x?}"
            );
        }
    }
    Ok(())
}

/// Checks on every disk that each Merkle leaf equals the sum of the hashes of its rows.
fn check_merkle_leaves(layout: &Layout, disks: &Disks) -> anyhow::Result<()> {
    for (node, rows) in disks {
        let mut sums: BTreeMap<Bytes, u128> = BTreeMap::new();
        for ((family, key), value) in rows {
            let table = match family {
                Family::Objects => TableId::Objects,
                Family::Kv => TableId::Kv,
                Family::Versions => TableId::Versions,
                Family::Registers => TableId::Registers,
                // The keys of other tables cannot be split into routing and sort keys here.
                _ => continue,
            };
            let partition = partition_of_row(layout, table, key)?;
            let (routing, sort) =
                key[4..].split_at_checked(ROUTING_BYTES).context("a row key is too short")?;
            let hash = RowHash::of(routing, sort);
            let flags = value.first().copied().unwrap_or_default();
            let element = hash.element(flags >> 1 & 1, &value[1..]);
            let leaf_key =
                quorate_cluster::tables::leaf_key(table, flags >> 3, partition, hash.leaf());
            let sum = sums.entry(leaf_key).or_default();
            *sum = sum.wrapping_add(element);
        }
        for ((family, key), value) in rows {
            let counted = [TableId::Objects, TableId::Kv, TableId::Versions, TableId::Registers];
            // Counters that are stored with a tree use indexes after its last leaf.
            let number = key.last_chunk::<2>().map(|bytes| u16::from_be_bytes(*bytes));
            let is_leaf = number.is_some_and(|number| usize::from(number) < Leaf::COUNT);
            let is_counted = counted.iter().any(|table| table.number() == key[0]);
            if *family != Family::Leaves || !is_counted || !is_leaf {
                continue;
            }
            let expected = sums.remove(key).unwrap_or_default();
            if quorate_store::decode_sum(value) != expected {
                bail!("leaf {key:?} of {} is not the sum of its rows", node.short());
            }
        }
        if let Some((key, _)) = sums.iter().find(|(_, sum)| **sum != 0) {
            bail!("leaf {key:?} of {} is missing", node.short());
        }
    }
    Ok(())
}

/// Reads each key through every gateway. The result must be intact, and at least as new as the
/// newest acknowledged write of that key.
pub(super) async fn check_newest_writes(
    cluster: &Arc<Cluster>,
    state: &State,
) -> anyhow::Result<()> {
    let mut first: BTreeMap<Bytes, u64> = BTreeMap::new();
    for node in cluster.all_up(Duration::from_secs(5)).await? {
        let bucket = node.registry().bucket(BUCKET).context("the bucket does not exist")?;
        for key in &state.keys {
            let reader = match node.catalog.get_object(&bucket, key, None).await {
                Ok(reader) => reader,
                Err(CatalogError::NoSuchKey) => {
                    let seen = first.entry(key.to_bytes()).or_insert(0);
                    if *seen != 0 {
                        state.record_violation(format!(
                            "I3: one gateway returns write {seen} for '{key}', but another finds \
                             no object"
                        ));
                    }
                    let current = node.catalog.history(&bucket, key).await?.current;
                    let tombstone = current.map(|tombstone| tombstone.stamp.time.millis());
                    let violation = state.ledger.lock().absence_violation(key, tombstone);
                    violation.into_iter().for_each(|violation| state.record_violation(violation));
                    continue;
                }
                Err(error) => return Err(anyhow!("cannot read '{key}' after healing: {error}")),
            };
            let header = reader.head.headers.iter().find(|(name, _)| name == WRITE_HEADER);
            let number: u64 = header.and_then(|(_, value)| value.parse().ok()).unwrap_or(0);
            let seen = *first.entry(key.to_bytes()).or_insert(number);
            if seen != number {
                state.record_violation(format!(
                    "I3: one gateway returns write {seen} for '{key}', but another returns write \
                     {number}"
                ));
            }
            let modified = reader.head.modified.0;
            let (newest, known) = {
                let ledger = state.ledger.lock();
                (ledger.newest(key), ledger.writes.get(&number).cloned())
            };
            match known {
                Some((of, written)) if of == *key && !written.failed => {
                    let length = written.length.unwrap_or_default();
                    let mut bytes = Vec::new();
                    let mut stream = reader.read(0..u64::MAX);
                    while let Some(piece) = stream.next().await {
                        bytes.extend_from_slice(&piece?);
                    }
                    if bytes != bytes_of(WriteId(number), length) {
                        state.record_violation(format!(
                            "I5: the content of '{key}' differs from write {number}"
                        ));
                    }
                }
                other => state.record_violation(format!(
                    "I9: '{key}' returns write {number}, which failed or is unknown: {other:?}"
                )),
            }
            if newest.is_some_and(|(timestamp, _)| timestamp > modified) {
                state.record_violation(format!(
                    "I2: '{key}' returns write {number} with timestamp {modified}, but the newer \
                     write {newest:?} was acknowledged"
                ));
            }
        }
    }
    Ok(())
}

//! The workload for two active-active buckets. Clients at every site change the same keys.
//!
//! The set of unversioned keys grows throughout the run. With a fixed set, the last writes would
//! hide the changes that were made during the faults.

use std::sync::Arc;

use futures_util::future::join_all;

use super::worker::{Target, Worker};
use super::{PAUSE, WorkloadContext, versions};
use crate::content::BodySizes;

/// The name of the unversioned bucket.
pub(crate) const OBJECTS: &str = "objects";

/// The name of the versioned bucket.
pub(crate) const VERSIONS: &str = "versions";

/// The number of write numbers after which an unversioned key is added.
const WRITES_PER_KEY: u64 = 8;

/// The number of newest keys, which receive half of the requests so that the sites conflict.
const HOT_KEYS: u64 = 4;

/// Returns the number of unversioned keys that clients may have used. It never decreases.
fn key_count(context: &WorkloadContext) -> u64 {
    HOT_KEYS + context.next_write() / WRITES_PER_KEY
}

fn key(number: u64) -> String {
    format!("k{number:04}")
}

/// The requests that one client sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Objects,
    Versions,
    /// Deletes versions by ID. That runs at the home, so it blocks a client during a partition.
    DeletedVersions,
}

/// The clients of each site.
const ROLES: [Role; 5] =
    [Role::Objects, Role::Objects, Role::Objects, Role::Versions, Role::DeletedVersions];

/// Runs the clients of all `sites` until the workload is stopped.
pub(crate) async fn work(context: &Arc<WorkloadContext>, sites: &[&[usize]], seed: u64) {
    let clients = |nodes| ROLES.map(|role| run_client(context.hand(seed), nodes, role));
    join_all(sites.iter().copied().flat_map(clients)).await;
}

async fn run_client(mut worker: Worker, nodes: &[usize], role: Role) {
    while let Some(node) = worker.pick(nodes).filter(|_| !worker.ground().is_stopping()) {
        match role {
            Role::Objects => unversioned_step(&mut worker, node).await,
            _ => versioned_step(&mut worker, node, role).await,
        }
        // Versions are large and accumulate, so they are written less often.
        worker.rest(if role == Role::Objects { PAUSE } else { PAUSE * 10 }).await;
    }
}

async fn unversioned_step(worker: &mut Worker, node: usize) {
    let count = key_count(worker.ground());
    let recent = if worker.draw(2) == 0 { HOT_KEYS } else { count };
    let key = key(count - 1 - worker.draw(recent));
    let at = Target { node, bucket: OBJECTS, key: &key };
    match worker.draw(100) {
        0..40 => drop(worker.get(at, BodySizes::Mixed, None).await),
        40..60 => _ = worker.delete(at).await,
        _ => drop(worker.put(at, BodySizes::Mixed).await),
    }
}

async fn versioned_step(worker: &mut Worker, node: usize, role: Role) {
    let key = versions::key(worker.draw(versions::KEYS));
    let at = Target { node, bucket: VERSIONS, key: &key };
    let version = match worker.draw(4) {
        0 => worker.create_delete_marker(at).await,
        _ => worker.put_version(at).await,
    };
    // The deletion follows at once, so that it races with the replication of its version.
    if let Some(version) = version.filter(|_| role == Role::DeletedVersions) {
        worker.delete_version(at, &version).await;
    }
}

/// Reads every key of both buckets at each site, through the nodes of that site in turn.
pub(crate) async fn read_all(context: &Arc<WorkloadContext>, sites: &[&[usize]], seed: u64) {
    let count = key_count(context);
    let read_site = async |nodes: &&[usize]| {
        let mut worker = context.hand(seed);
        for (number, &node) in (0..count).zip(nodes.iter().cycle()) {
            let key = key(number);
            worker.get(Target { node, bucket: OBJECTS, key: &key }, BodySizes::Mixed, None).await;
        }
        for (number, &node) in (0..versions::KEYS).zip(nodes.iter().cycle()) {
            let key = versions::key(number);
            worker.audit_versions(Target { node, bucket: VERSIONS, key: &key }).await;
        }
    };
    join_all(sites.iter().map(read_site)).await;
}

//! The register workload. All clients read, write and delete a few objects.
//!
//! An indeterminate delete may take effect at any later time, so it would mask every later loss of
//! its key. Clients therefore switch to a new key after such a delete.

use super::worker::{Completion, Target, Worker};
use crate::content::BodySizes;

/// The number of keys is small so that writes are frequent and concurrent.
const KEYS: u64 = 8;

fn key(number: u64, generation: u64) -> String {
    format!("r{number}-{generation}")
}

/// Performs one operation. `deletions` is the percentage of deletes.
pub(super) async fn step(worker: &mut Worker, node: usize, deletions: u64) {
    let number = worker.draw(KEYS);
    let generation = worker.ground().generation(number);
    let key = key(number, generation);
    let at = Target { node, bucket: worker.bucket(), key: &key };
    let roll = worker.draw(100);
    if roll < 50 {
        worker.get(at, BodySizes::Mixed, None).await;
    } else if roll < 50 + deletions {
        if worker.delete(at).await == Completion::Info {
            worker.ground().retire_generation(number, generation);
        }
    } else {
        worker.put(at, BodySizes::Mixed).await;
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    for number in 0..KEYS {
        for generation in 0..=worker.ground().generation(number) {
            let key = key(number, generation);
            let at = Target { node, bucket: worker.bucket(), key: &key };
            // Read at the bucket's level, and then from all replicas.
            worker.get(at, BodySizes::Mixed, None).await;
            worker.get(at, BodySizes::Mixed, Some("all")).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_base::env::OsClock;
    use tokio::net::TcpListener;

    use super::{KEYS, step};
    use crate::client::Client;
    use crate::history::History;
    use crate::node_location::NodeLocation;
    use crate::workload::WorkloadContext;

    #[tokio::test]
    async fn key_is_retired_after_an_indeterminate_delete() {
        // This listener accepts connections but never responds.
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut locations = NodeLocation::on_loopback(Path::new("/nowhere"), 1).unwrap();
        locations[0].s3 = silent.local_addr().unwrap();
        let clock = Arc::new(OsClock::new());
        let client = Client::nobody(Arc::clone(&clock), Duration::from_millis(20)).unwrap();
        let history = History::new(Arc::clone(&clock), Box::new(std::io::sink()));
        let context = WorkloadContext::new(client, clock, locations, history);
        let mut worker = context.hand(7);

        for _ in 0..40 {
            step(&mut worker, 1, 50).await;
        }

        let retired: u64 = (0..KEYS).map(|number| context.generation(number)).sum();
        assert!((5..=40).contains(&retired), "{retired}");
        // Two clients may retire the same generation.
        let generation = context.generation(0);
        context.retire_generation(0, generation);
        context.retire_generation(0, generation);
        assert_eq!(context.generation(0), generation + 1);
    }
}

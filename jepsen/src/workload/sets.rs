//! The set workload. An add stores an object under a new key, and a read lists the set's prefix.

use serde_json::json;

use super::worker::{Target, Worker};
use crate::client::Outcome;
use crate::content::BodySizes;
use crate::history::Kind;

/// Number of sets. Spreading the elements limits the length of each listing.
const SETS: u64 = 8;

impl Worker {
    pub(super) async fn set_step(&mut self, node: usize) {
        let set = format!("set{}", self.draw(SETS));
        let at = Target { node, bucket: self.bucket(), key: &set };
        if self.draw(100) < 30 {
            self.read_one_set(at).await;
        } else {
            self.add(at).await;
        }
    }

    pub(super) async fn read_sets(&mut self, node: usize) {
        for number in 0..SETS {
            let set = format!("set{number}");
            self.read_one_set(Target { node, bucket: self.bucket(), key: &set }).await;
        }
    }

    async fn add(&mut self, at: Target<'_>) {
        let number = self.ground().next_write();
        let written = BodySizes::Small.of(number);
        let mut operation = self.operation("add", at);
        operation.value = number.into();
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let path = format!("/{}/{}/{number}", at.bucket, at.key);
        let outcome = client.put(s3, &path, written.bytes()).await;
        self.record_completion(operation, outcome, |operation, etag| {
            operation.etag.clone_from(etag)
        });
    }

    async fn read_one_set(&mut self, at: Target<'_>) {
        let mut operation = self.operation("read", at);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let prefix = format!("{}/", at.key);
        match client.list(s3, at.bucket, &prefix).await {
            Outcome::Ok(keys) => {
                let numbers = keys.iter().map(|key| {
                    let number = key.strip_prefix(&prefix).and_then(|text| text.parse().ok());
                    number.unwrap_or(u64::MAX)
                });
                operation.value = json!(numbers.collect::<Vec<u64>>());
                self.record(&operation, Kind::Ok, None);
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
            }
        }
    }
}

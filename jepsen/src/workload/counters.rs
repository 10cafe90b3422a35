//! The counter workload. A client reads an object and conditionally writes the incremented value.
//! Each attempt is a separate operation, and an attempt whose precondition fails adds nothing.

use serde_json::json;

use super::worker::{Target, Worker};
use crate::client::Outcome;
use crate::history::Kind;
use quorate_network::client::Condition;

const KEYS: u64 = 3;

fn key(number: u64) -> String {
    format!("n{number}")
}

impl Worker {
    pub(super) async fn counter_step(&mut self, node: usize) {
        let key = key(self.draw(KEYS));
        let at = Target { node, bucket: self.bucket(), key: &key };
        let Some((count, etag)) = self.read_counter(at).await else { return };
        if self.draw(4) > 0 {
            self.increment(at, count + 1, etag.as_deref()).await;
        }
    }

    pub(super) async fn read_counters(&mut self, node: usize) {
        for number in 0..KEYS {
            let key = key(number);
            self.read_counter(Target { node, bucket: self.bucket(), key: &key }).await;
        }
    }

    /// Reads a counter and its ETag. A missing object counts as 0.
    async fn read_counter(&mut self, at: Target<'_>) -> Option<(u64, Option<String>)> {
        let mut operation = self.operation("read", at);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let (bytes, etag) = match client.get_at(s3, &at.path(), None).await {
            Outcome::Ok(found) => found.map_or((b"0 ".to_vec(), None), |object| {
                operation.mode = object.level;
                (object.bytes.to_vec(), object.etag)
            }),
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
                return None;
            }
        };
        let text = String::from_utf8_lossy(&bytes);
        let count = text.split_once(' ').and_then(|(count, _)| count.parse::<u64>().ok());
        operation.value = json!(count);
        self.record(&operation, Kind::Ok, None);
        if count.is_none() {
            self.ground()
                .violation(format!("{} holds '{text}', which is not a valid counter", at.path()));
        }
        Some((count?, etag))
    }

    async fn increment(&mut self, at: Target<'_>, to: u64, etag: Option<&str>) {
        let mut operation = self.operation("add", at);
        operation.value = 1.into();
        self.invoke(&operation);
        // Include the write number, because two clients that write the same count would otherwise
        // produce the same ETag.
        let body = format!("{to} by write {}", self.ground().next_write());
        let condition = etag.map_or(Condition::Absent, Condition::Matches);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.put_if(s3, &at.path(), body.into(), condition).await;
        self.record_completion(operation, outcome, |operation, etag| {
            operation.etag.clone_from(etag)
        });
    }
}

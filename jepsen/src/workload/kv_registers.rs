//! The key-value register workload. All clients read, write, create, replace and delete a few
//! single-value keys. The causal context serves as the compare-and-swap precondition.

use bytes::Bytes;
use serde_json::json;

use super::worker::{Completion, Target, Worker};
use crate::client::Outcome;
use crate::content::BodySizes;
use crate::history::Kind;
use quorate_network::client::KvPrecondition;

/// The number of keys is small so that conditional writes contend.
const KEYS: u64 = 8;

/// The only consistency level of single-value keys.
const LEVEL: &str = "strong";

fn key(number: u64) -> String {
    format!("v{number}")
}

/// The last value that a client observed: a write number and its context, or `None` if the key was
/// absent.
#[derive(Clone, Debug, Default)]
struct ObservedValue(Option<(u64, String)>);

impl ObservedValue {
    fn number(&self) -> Option<u64> {
        self.0.as_ref().map(|(number, _)| *number)
    }

    fn base(&self) -> KvPrecondition<'_> {
        self.0
            .as_ref()
            .map_or(KvPrecondition::Nothing, |(_, context)| KvPrecondition::Seen(context))
    }
}

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let key = key(worker.draw(KEYS));
    let at = Target { node, bucket: worker.bucket(), key: &key };
    match worker.draw(100) {
        0..35 => drop(worker.read_strong(at).await),
        35..48 => drop(worker.kv_put(at, None).await),
        48..78 => {
            let Some(found) = worker.read_strong(at).await else { return };
            // Use the context from one node as a precondition on another node.
            let at = worker.on_random_node(at);
            let Some(own) = worker.swap_strong(at, &found).await else { return };
            if worker.draw(2) == 0 {
                // Reuse the context of the last write, as a lock holder does when it renews its
                // lock.
                let at = worker.on_random_node(at);
                worker.swap_strong(at, &own).await;
            }
        }
        78..88 => drop(worker.swap_strong(at, &ObservedValue::default()).await),
        88..94 => drop(worker.kv_delete(at, None).await),
        _ => {
            if let Some(found) = worker.read_strong(at).await {
                worker.remove_strong(at, &found).await;
            }
        }
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        worker.read_strong(Target { node, bucket: worker.bucket(), key: &key }).await;
    }
}

impl Worker {
    /// Reads a key. Returns `None` if the read failed.
    async fn read_strong(&mut self, at: Target<'_>) -> Option<ObservedValue> {
        let mut operation = self.operation("read", at);
        operation.mode = Some(LEVEL.to_owned());
        self.invoke(&operation);
        let (kv, client) = (self.ground().locations[at.node - 1].kv, self.ground().client.clone());
        let read = match client.kv_get(kv, (at.bucket, at.key), Some(LEVEL)).await {
            Outcome::Ok(read) => read,
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
                return None;
            }
        };
        let number = match read.values.as_slice() {
            [] => Ok(None),
            [value] => BodySizes::Small.recognise(value).map(Some),
            several => Err(format!("{} values instead of one", several.len())),
        };
        match number {
            Ok(number) => {
                operation.value = json!(number);
                operation.bytes = read.values.first().map(Bytes::len);
                operation.context.clone_from(&read.context);
                self.record(&operation, Kind::Ok, None);
                Some(ObservedValue(number.zip(read.context)))
            }
            Err(message) => {
                self.report_corrupt_body(&operation, at, message);
                None
            }
        }
    }

    /// Replaces the value `found`, or creates the key if it was absent. Returns the new value on
    /// success.
    async fn swap_strong(
        &mut self,
        at: Target<'_>,
        found: &ObservedValue,
    ) -> Option<ObservedValue> {
        let number = self.ground().next_write();
        let written = BodySizes::Small.of(number);
        let mut operation = self.operation("cas", at);
        operation.value = json!([found.number(), number]);
        operation.bytes = Some(written.length);
        self.invoke(&operation);
        let (kv, client) = (self.ground().locations[at.node - 1].kv, self.ground().client.clone());
        let bucket_and_key = (at.bucket, at.key);
        let outcome = client.kv_put(kv, bucket_and_key, written.bytes(), found.base()).await;
        match self.record_completion(operation, outcome, |operation, response| {
            operation.context.clone_from(&response.context)
        }) {
            // Without a context, the write cannot serve as a precondition.
            Completion::Ok(response) => Some(ObservedValue(Some((number, response.context?)))),
            Completion::Fail | Completion::Info => None,
        }
    }

    /// Deletes the value `found`, if there is one.
    async fn remove_strong(&mut self, at: Target<'_>, found: &ObservedValue) {
        let Some((number, context)) = &found.0 else { return };
        let mut operation = self.operation("cas", at);
        operation.value = json!([number, null]);
        operation.context = Some(context.clone());
        self.invoke(&operation);
        let (kv, client) = (self.ground().locations[at.node - 1].kv, self.ground().client.clone());
        let outcome =
            client.kv_delete(kv, (at.bucket, at.key), KvPrecondition::Seen(context)).await;
        self.record_completion(operation, outcome, |_, _| ());
    }
}

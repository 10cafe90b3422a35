//! The versions workload. Clients overwrite objects in a versioned bucket, create delete markers,
//! and delete individual versions, especially current versions.

use serde_json::json;

use super::worker::{Completion, Target, Worker};
use crate::client::Outcome;
use crate::content::BodySizes;
use crate::history::Kind;

/// There are more keys than clients, because each write of a key must first archive the current
/// version.
pub(super) const KEYS: u64 = 16;

pub(super) fn key(number: u64) -> String {
    format!("o{number:02}")
}

pub(super) async fn step(worker: &mut Worker, node: usize) {
    let key = key(worker.draw(KEYS));
    let at = Target { node, bucket: worker.bucket(), key: &key };
    match worker.draw(100) {
        0..25 => worker.read_current(at).await,
        25..35 => {
            let marker = worker.create_delete_marker(at).await;
            // Removing the delete marker restores the object.
            if let Some(marker) = marker.filter(|_| worker.draw(2) == 0) {
                let at = worker.on_random_node(at);
                worker.delete_version(at, &marker).await;
            }
        }
        _ => {
            let mut own = Vec::new();
            for _ in 0..=worker.draw(3) {
                let at = worker.on_random_node(at);
                own.extend(worker.put_version(at).await);
            }
            let own: Vec<&str> = own.iter().map(String::as_str).collect();
            if let Some(version) = worker.pick(&own)
                && worker.draw(100) < 60
            {
                let at = worker.on_random_node(at);
                worker.delete_version(at, version).await;
            }
        }
    }
}

pub(super) async fn read_all(worker: &mut Worker, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        worker.audit_versions(Target { node, bucket: worker.bucket(), key: &key }).await;
    }
}

impl Worker {
    /// Lists the versions of a key, reads the key, and lists the versions again. If both listings
    /// are equal, the read must match them.
    pub(super) async fn audit_versions(&mut self, at: Target<'_>) {
        self.list_versions(at).await;
        self.read_current(at).await;
        self.list_versions(at).await;
    }

    /// Stores an object and returns its version ID.
    pub(super) async fn put_version(&mut self, at: Target<'_>) -> Option<String> {
        let number = self.ground().next_write();
        let written = BodySizes::Kept.of(number);
        let mut operation = self.operation("write", at);
        operation.value = number.into();
        operation.bytes = Some(written.length);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.put_version(s3, &at.path(), written.bytes()).await;
        match self.record_completion(operation, outcome, |operation, version| {
            operation.version.clone_from(version)
        }) {
            Completion::Ok(version) => version,
            Completion::Fail | Completion::Info => None,
        }
    }

    /// Creates a delete marker and returns its version ID.
    pub(super) async fn create_delete_marker(&mut self, at: Target<'_>) -> Option<String> {
        let operation = self.operation("delete", at);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.delete_version(s3, &at.path(), None).await;
        match self.record_completion(operation, outcome, |operation, version| {
            operation.version.clone_from(version)
        }) {
            Completion::Ok(version) => version,
            Completion::Fail | Completion::Info => None,
        }
    }

    pub(super) async fn delete_version(&mut self, at: Target<'_>, version: &str) {
        let mut operation = self.operation("delete-version", at);
        operation.version = Some(version.to_owned());
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.delete_version(s3, &at.path(), Some(version)).await;
        self.record_completion(operation, outcome, |_, _| ());
    }

    async fn read_current(&mut self, at: Target<'_>) {
        let mut operation = self.operation("read", at);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        let object = match client.get_at(s3, &at.path(), None).await {
            Outcome::Ok(Some(object)) => object,
            Outcome::Ok(None) => return self.record(&operation, Kind::Ok, None),
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                return self.record(&operation, Kind::Fail, Some(reason));
            }
        };
        match BodySizes::Kept.recognise(&object.bytes) {
            Ok(number) => {
                operation.value = number.into();
                operation.bytes = Some(object.bytes.len());
                operation.mode = object.level;
                operation.version = object.version;
                self.record(&operation, Kind::Ok, None);
            }
            Err(message) => self.report_corrupt_body(&operation, at, message),
        }
    }

    async fn list_versions(&mut self, at: Target<'_>) {
        let mut operation = self.operation("versions", at);
        self.invoke(&operation);
        let (s3, client) = (self.ground().locations[at.node - 1].s3, self.ground().client.clone());
        match client.list_versions(s3, at.bucket, at.key).await {
            Outcome::Ok(versions) => {
                operation.value = json!(versions);
                self.record(&operation, Kind::Ok, None);
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.record(&operation, Kind::Fail, Some(reason));
            }
        }
    }
}

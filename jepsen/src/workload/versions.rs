//! The versions workload. Clients overwrite objects in a versioned bucket, create delete markers,
//! and delete individual versions, especially current versions.

use serde_json::json;

use super::hand::{Ended, Hand, Where};
use crate::client::Outcome;
use crate::content::Sizes;
use crate::history::Kind;

/// There are more keys than clients, because each write of a key must first archive the current
/// version.
const KEYS: u64 = 16;

fn key(number: u64) -> String {
    format!("o{number:02}")
}

pub(super) async fn step(hand: &mut Hand, node: usize) {
    let key = key(hand.draw(KEYS));
    let at = Where { node, bucket: hand.bucket(), key: &key };
    match hand.draw(100) {
        0..25 => hand.read_current(at).await,
        25..35 => {
            let marker = hand.hide(at).await;
            // Removing the delete marker restores the object.
            if let Some(marker) = marker.filter(|_| hand.draw(2) == 0) {
                let at = hand.elsewhere(at);
                hand.delete_version(at, &marker).await;
            }
        }
        _ => {
            let mut own = Vec::new();
            for _ in 0..=hand.draw(3) {
                let at = hand.elsewhere(at);
                own.extend(hand.put_version(at).await);
            }
            let own: Vec<&str> = own.iter().map(String::as_str).collect();
            if let Some(version) = hand.pick(&own)
                && hand.draw(100) < 60
            {
                let at = hand.elsewhere(at);
                hand.delete_version(at, version).await;
            }
        }
    }
}

/// Lists the versions of each key, reads the key, and lists the versions again. If both listings
/// are equal, the read must match them.
pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        let at = Where { node, bucket: hand.bucket(), key: &key };
        hand.list_versions(at).await;
        hand.read_current(at).await;
        hand.list_versions(at).await;
    }
}

impl Hand {
    /// Stores an object and returns its version ID.
    async fn put_version(&mut self, at: Where<'_>) -> Option<String> {
        let number = self.ground().next_write();
        let written = Sizes::Kept.of(number);
        let mut told = self.operation("write", at);
        told.value = number.into();
        told.bytes = Some(written.length);
        self.invoke(&told);
        let (s3, client) = (self.ground().places[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.put_version(s3, &at.path(), written.bytes()).await;
        match self.end(told, outcome, |told, version| told.version.clone_from(version)) {
            Ended::Ok(version) => version,
            Ended::Fail | Ended::Info => None,
        }
    }

    /// Creates a delete marker and returns its version ID.
    async fn hide(&mut self, at: Where<'_>) -> Option<String> {
        let told = self.operation("delete", at);
        self.invoke(&told);
        let (s3, client) = (self.ground().places[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.delete_version(s3, &at.path(), None).await;
        match self.end(told, outcome, |told, version| told.version.clone_from(version)) {
            Ended::Ok(version) => version,
            Ended::Fail | Ended::Info => None,
        }
    }

    async fn delete_version(&mut self, at: Where<'_>, version: &str) {
        let mut told = self.operation("delete-version", at);
        told.version = Some(version.to_owned());
        self.invoke(&told);
        let (s3, client) = (self.ground().places[at.node - 1].s3, self.ground().client.clone());
        let outcome = client.delete_version(s3, &at.path(), Some(version)).await;
        self.end(told, outcome, |_, _| ());
    }

    async fn read_current(&mut self, at: Where<'_>) {
        let mut told = self.operation("read", at);
        self.invoke(&told);
        let (s3, client) = (self.ground().places[at.node - 1].s3, self.ground().client.clone());
        let object = match client.get_at(s3, &at.path(), None).await {
            Outcome::Ok(Some(object)) => object,
            Outcome::Ok(None) => return self.tell(&told, Kind::Ok, None),
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                return self.tell(&told, Kind::Fail, Some(reason));
            }
        };
        match Sizes::Kept.recognise(&object.bytes) {
            Ok(number) => {
                told.value = number.into();
                told.bytes = Some(object.bytes.len());
                told.mode = object.level;
                told.version = object.version;
                self.tell(&told, Kind::Ok, None);
            }
            Err(what) => self.wrong_bytes(&told, at, what),
        }
    }

    async fn list_versions(&mut self, at: Where<'_>) {
        let mut told = self.operation("versions", at);
        self.invoke(&told);
        let (s3, client) = (self.ground().places[at.node - 1].s3, self.ground().client.clone());
        match client.list_versions(s3, at.bucket, at.key).await {
            Outcome::Ok(versions) => {
                told.value = json!(versions);
                self.tell(&told, Kind::Ok, None);
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.tell(&told, Kind::Fail, Some(reason));
            }
        }
    }
}

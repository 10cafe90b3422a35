//! The key-value register workload. All clients read, write, create, replace and delete a few
//! single-value keys. The causal context serves as the compare-and-swap precondition.

use bytes::Bytes;
use serde_json::json;

use super::hand::{Ended, Hand, Where};
use crate::client::Outcome;
use crate::content::Sizes;
use crate::history::Kind;
use quorate::client::KvPrecondition;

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
struct Standing(Option<(u64, String)>);

impl Standing {
    fn number(&self) -> Option<u64> {
        self.0.as_ref().map(|(number, _)| *number)
    }

    fn base(&self) -> KvPrecondition<'_> {
        self.0
            .as_ref()
            .map_or(KvPrecondition::Nothing, |(_, context)| KvPrecondition::Seen(context))
    }
}

pub(super) async fn step(hand: &mut Hand, node: usize) {
    let key = key(hand.draw(KEYS));
    let at = Where { node, bucket: hand.bucket(), key: &key };
    match hand.draw(100) {
        0..35 => drop(hand.read_strong(at).await),
        35..48 => drop(hand.kv_put(at, None).await),
        48..78 => {
            let Some(found) = hand.read_strong(at).await else { return };
            // Use the context from one node as a precondition on another node.
            let at = hand.elsewhere(at);
            let Some(own) = hand.swap_strong(at, &found).await else { return };
            if hand.draw(2) == 0 {
                // Reuse the context of the last write, as a lock holder does when it renews its
                // lock.
                let at = hand.elsewhere(at);
                hand.swap_strong(at, &own).await;
            }
        }
        78..88 => drop(hand.swap_strong(at, &Standing::default()).await),
        88..94 => drop(hand.kv_delete(at, None).await),
        _ => {
            if let Some(found) = hand.read_strong(at).await {
                hand.remove_strong(at, &found).await;
            }
        }
    }
}

pub(super) async fn read_all(hand: &mut Hand, node: usize) {
    for number in 0..KEYS {
        let key = key(number);
        hand.read_strong(Where { node, bucket: hand.bucket(), key: &key }).await;
    }
}

impl Hand {
    /// Reads a key. Returns `None` if the read failed.
    async fn read_strong(&mut self, at: Where<'_>) -> Option<Standing> {
        let mut told = self.operation("read", at);
        told.mode = Some(LEVEL.to_owned());
        self.invoke(&told);
        let (kv, client) = (self.ground().places[at.node - 1].kv, self.ground().client.clone());
        let read = match client.kv_get(kv, (at.bucket, at.key), Some(LEVEL)).await {
            Outcome::Ok(read) => read,
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.tell(&told, Kind::Fail, Some(reason));
                return None;
            }
        };
        let number = match read.values.as_slice() {
            [] => Ok(None),
            [value] => Sizes::Small.recognise(value).map(Some),
            several => Err(format!("{} values instead of one", several.len())),
        };
        match number {
            Ok(number) => {
                told.value = json!(number);
                told.bytes = read.values.first().map(Bytes::len);
                told.context.clone_from(&read.context);
                self.tell(&told, Kind::Ok, None);
                Some(Standing(number.zip(read.context)))
            }
            Err(what) => {
                self.wrong_bytes(&told, at, what);
                None
            }
        }
    }

    /// Replaces the value `found`, or creates the key if it was absent. Returns the new value on
    /// success.
    async fn swap_strong(&mut self, at: Where<'_>, found: &Standing) -> Option<Standing> {
        let number = self.ground().next_write();
        let written = Sizes::Small.of(number);
        let mut told = self.operation("cas", at);
        told.value = json!([found.number(), number]);
        told.bytes = Some(written.length);
        self.invoke(&told);
        let (kv, client) = (self.ground().places[at.node - 1].kv, self.ground().client.clone());
        let place = (at.bucket, at.key);
        let outcome = client.kv_put(kv, place, written.bytes(), found.base()).await;
        match self.end(told, outcome, |told, answer| told.context.clone_from(&answer.context)) {
            // Without a context, the write cannot serve as a precondition.
            Ended::Ok(answer) => Some(Standing(Some((number, answer.context?)))),
            Ended::Fail | Ended::Info => None,
        }
    }

    /// Deletes the value `found`, if there is one.
    async fn remove_strong(&mut self, at: Where<'_>, found: &Standing) {
        let Some((number, context)) = &found.0 else { return };
        let mut told = self.operation("cas", at);
        told.value = json!([number, null]);
        told.context = Some(context.clone());
        self.invoke(&told);
        let (kv, client) = (self.ground().places[at.node - 1].kv, self.ground().client.clone());
        let outcome =
            client.kv_delete(kv, (at.bucket, at.key), KvPrecondition::Seen(context)).await;
        self.end(told, outcome, |_, _| ());
    }
}

//! A workload client. It records each request as one operation in the history, and continues under
//! a new process number after an indeterminate operation.

use std::sync::Arc;
use std::time::Duration;

use quorate::env::Clock;
use serde_json::{Value, json};

use super::ground::Ground;
use crate::client::Outcome;
use crate::client::kv::Told;
use crate::content::{Sizes, mix};
use crate::history::{Kind, Operation};
use quorate::client::Condition;

/// The target of a request: a node, a bucket and a key.
#[derive(Clone, Copy, Debug)]
pub struct Where<'a> {
    /// The 1-based node number.
    pub node: usize,
    /// The bucket.
    pub bucket: &'a str,
    /// The key.
    pub key: &'a str,
}

impl Where<'_> {
    pub(super) fn path(&self) -> String {
        format!("/{}/{}", self.bucket, self.key)
    }
}

/// The outcome of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended<T> {
    /// The write took effect.
    Ok(T),
    /// The write definitely did not take effect.
    Fail,
    /// The outcome is indeterminate.
    Info,
}

/// The result of a key-value read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvRead {
    /// The sorted write numbers of the siblings.
    pub numbers: Vec<u64>,
    /// The causal context.
    pub context: Option<String>,
}

/// One client.
pub struct Hand {
    ground: Arc<Ground>,
    process: u64,
    draws: u64,
}

impl Hand {
    pub(super) fn new(ground: Arc<Ground>, process: u64, seed: u64) -> Self {
        let draws = mix(seed ^ mix(process));
        Self { ground, process, draws }
    }

    /// Returns a random number below `bound`.
    pub const fn draw(&mut self, bound: u64) -> u64 {
        self.draws = mix(self.draws);
        if bound == 0 { 0 } else { self.draws % bound }
    }

    /// Returns a random element of `from`.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> Option<T> {
        let place = self.draw(from.len() as u64);
        from.get(usize::try_from(place).ok()?).copied()
    }

    /// Sleeps for a random duration shorter than `below`.
    pub async fn rest(&mut self, below: Duration) {
        let millis = u64::try_from(below.as_millis()).unwrap_or(u64::MAX);
        let pause = Duration::from_millis(self.draw(millis));
        self.ground.clock.sleep(pause).await;
    }

    /// Returns the workload's bucket.
    pub(super) fn bucket(&self) -> &'static str {
        self.ground.bucket
    }

    /// Returns the state that all clients share.
    #[must_use]
    pub fn ground(&self) -> &Arc<Ground> {
        &self.ground
    }

    /// Stores a new object. Returns the write number and the outcome, which includes any ETag.
    pub async fn put(&mut self, at: Where<'_>, sizes: Sizes) -> (u64, Ended<Option<String>>) {
        let number = self.ground.next_write();
        let written = sizes.of(number);
        let mut told = self.operation("write", at);
        told.value = number.into();
        told.bytes = Some(written.length);
        self.invoke(&told);
        let s3 = self.ground.places[at.node - 1].s3;
        let outcome = self.ground.client.put(s3, &at.path(), written.bytes()).await;
        let ended = self.end(told, outcome, |told, etag| told.etag.clone_from(etag));
        (number, ended)
    }

    /// Stores a new object if the key still has the value that an earlier read returned.
    pub async fn swap(
        &mut self,
        at: Where<'_>,
        sizes: Sizes,
        (old, etag): &(Option<u64>, Option<String>),
    ) -> Ended<Option<String>> {
        let number = self.ground.next_write();
        let written = sizes.of(number);
        let mut told = self.operation("cas", at);
        told.value = json!([old, number]);
        told.bytes = Some(written.length);
        self.invoke(&told);
        let condition = etag.as_deref().map_or(Condition::Absent, Condition::Matches);
        let s3 = self.ground.places[at.node - 1].s3;
        let outcome = self.ground.client.put_if(s3, &at.path(), written.bytes(), condition).await;
        self.end(told, outcome, |told, etag| told.etag.clone_from(etag))
    }

    /// Deletes an object if it still has the value that an earlier read returned.
    pub async fn remove(
        &mut self,
        at: Where<'_>,
        (old, etag): &(Option<u64>, Option<String>),
    ) -> Option<Ended<()>> {
        let condition = Condition::Matches(etag.as_deref()?);
        let mut told = self.operation("cas", at);
        told.value = json!([old, null]);
        self.invoke(&told);
        let s3 = self.ground.places[at.node - 1].s3;
        let outcome = self.ground.client.delete_if(s3, &at.path(), condition).await;
        Some(self.end(told, outcome, |_, ()| ()))
    }

    /// Deletes an object.
    pub async fn delete(&mut self, at: Where<'_>) -> Ended<()> {
        let told = self.operation("delete", at);
        self.invoke(&told);
        let s3 = self.ground.places[at.node - 1].s3;
        let outcome = self.ground.client.delete(s3, &at.path()).await;
        self.end(told, outcome, |_, ()| ())
    }

    /// Reads an object and returns its write number and ETag, which are `None` if the key is
    /// absent. Returns `None` if the read failed.
    pub async fn get(
        &mut self,
        at: Where<'_>,
        sizes: Sizes,
        level: Option<&str>,
    ) -> Option<(Option<u64>, Option<String>)> {
        let mut told = self.operation("read", at);
        told.mode = level.map(str::to_owned);
        self.invoke(&told);
        let s3 = self.ground.places[at.node - 1].s3;
        match self.ground.client.get_at(s3, &at.path(), level).await {
            Outcome::Ok(None) => {
                self.tell(&told, Kind::Ok, None);
                Some((None, None))
            }
            Outcome::Ok(Some(object)) => match sizes.recognise(&object.bytes) {
                Ok(number) => {
                    told.value = number.into();
                    told.bytes = Some(object.bytes.len());
                    told.mode = object.level;
                    told.etag.clone_from(&object.etag);
                    self.tell(&told, Kind::Ok, None);
                    Some((Some(number), object.etag))
                }
                Err(what) => {
                    self.wrong_bytes(&told, at, what);
                    None
                }
            },
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.tell(&told, Kind::Fail, Some(reason));
                None
            }
        }
    }

    /// Writes a new value to a key. Returns the write number and the outcome.
    pub async fn kv_put(&mut self, at: Where<'_>, context: Option<&str>) -> (u64, Ended<Told>) {
        let number = self.ground.next_write();
        let written = Sizes::Small.of(number);
        let mut told = self.operation("write", at);
        told.value = number.into();
        told.bytes = Some(written.length);
        told.context = context.map(str::to_owned);
        self.invoke(&told);
        let kv = self.ground.places[at.node - 1].kv;
        let place = (at.bucket, at.key);
        let outcome = self.ground.client.kv_put(kv, place, written.bytes(), context.into()).await;
        let ended = self.end(told, outcome, |told, answer| {
            told.context.clone_from(&answer.context);
            told.ts.clone_from(&answer.stamp);
        });
        (number, ended)
    }

    /// Reads a key. Returns `None` if the read failed.
    pub async fn kv_get(&mut self, at: Where<'_>, level: Option<&str>) -> Option<KvRead> {
        let mut told = self.operation("read", at);
        told.mode = level.map(str::to_owned);
        self.invoke(&told);
        let kv = self.ground.places[at.node - 1].kv;
        let read = match self.ground.client.kv_get(kv, (at.bucket, at.key), level).await {
            Outcome::Ok(read) => read,
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.tell(&told, Kind::Fail, Some(reason));
                return None;
            }
        };
        let numbers = read.values.iter().map(|value| Sizes::Small.recognise(value));
        match numbers.collect::<Result<Vec<u64>, _>>() {
            Ok(mut numbers) => {
                numbers.sort_unstable();
                told.value = json!(numbers);
                told.context.clone_from(&read.context);
                self.tell(&told, Kind::Ok, None);
                Some(KvRead { numbers, context: read.context })
            }
            Err(what) => {
                self.wrong_bytes(&told, at, what);
                None
            }
        }
    }

    /// Deletes the values that `context` covers, or all values found if there is no context.
    pub async fn kv_delete(&mut self, at: Where<'_>, context: Option<&str>) -> Ended<Told> {
        let mut told = self.operation("delete", at);
        told.context = context.map(str::to_owned);
        self.invoke(&told);
        let kv = self.ground.places[at.node - 1].kv;
        let outcome = self.ground.client.kv_delete(kv, (at.bucket, at.key), context.into()).await;
        self.end(told, outcome, |told, answer| told.context.clone_from(&answer.context))
    }

    /// Lists the keys that start with `at.key`. Returns `None` if the listing failed.
    pub async fn list(&mut self, at: Where<'_>) -> Option<Vec<String>> {
        let mut told = self.operation("list", at);
        self.invoke(&told);
        let s3 = self.ground.places[at.node - 1].s3;
        match self.ground.client.list(s3, at.bucket, at.key).await {
            Outcome::Ok(keys) => {
                let whole = keys.iter().map(|key| format!("{}/{key}", at.bucket));
                told.value = whole.collect::<Vec<String>>().into();
                self.tell(&told, Kind::Ok, None);
                Some(keys)
            }
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                self.tell(&told, Kind::Fail, Some(reason));
                None
            }
        }
    }

    pub(super) fn wrong_bytes(&self, told: &Operation, at: Where<'_>, what: String) {
        self.tell(told, Kind::Ok, Some(what.clone()));
        let Where { node, bucket, key } = at;
        self.ground.violation(format!("through node {node}, {bucket}/{key} holds {what}"));
    }

    /// Returns the same target with a randomly chosen node.
    pub(super) fn elsewhere<'a>(&mut self, at: Where<'a>) -> Where<'a> {
        let nodes = self.ground.nodes();
        Where { node: self.pick(&nodes).unwrap_or(at.node), ..at }
    }

    /// Returns the current process name in the history.
    pub(super) fn process(&self) -> String {
        self.process.to_string()
    }

    pub(super) fn operation(&self, f: &str, at: Where<'_>) -> Operation {
        Operation {
            process: self.process.to_string(),
            f: f.to_owned(),
            key: Some(format!("{}/{}", at.bucket, at.key)),
            value: Value::Null,
            node: Some(at.node),
            ..Operation::default()
        }
    }

    pub(super) fn invoke(&self, told: &Operation) {
        self.tell(told, Kind::Invoke, None);
    }

    pub(super) fn tell(&self, told: &Operation, kind: Kind, error: Option<String>) {
        self.ground.count(kind, error.as_deref());
        self.ground.history().append(told, kind, error);
    }

    /// Records the completion of a write. After an indeterminate outcome, the client switches to a
    /// new process number.
    pub(super) fn end<T>(
        &mut self,
        mut told: Operation,
        outcome: Outcome<T>,
        add: impl FnOnce(&mut Operation, &T),
    ) -> Ended<T> {
        told.context = None;
        match outcome {
            Outcome::Ok(answer) => {
                add(&mut told, &answer);
                self.tell(&told, Kind::Ok, None);
                Ended::Ok(answer)
            }
            Outcome::Fail(reason) => {
                self.tell(&told, Kind::Fail, Some(reason));
                Ended::Fail
            }
            Outcome::Info(reason) => {
                self.tell(&told, Kind::Info, Some(reason));
                self.process = self.ground.next_process();
                Ended::Info
            }
        }
    }
}

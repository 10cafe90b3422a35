//! The object workload: writers issue PUTs and DELETEs through one gateway and record the outcomes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::{Clock, Entropy};
use quorate_base::types::Key;
use quorate_catalog::{CatalogError, DeletionRequest, NewObject, WriteCondition};
use quorate_cluster::tables::Outcome;
use quorate_node::Node;

use super::{BUCKET, State};
use crate::scenario::objects::body::{BodyEnd, SimBody, bytes_of, md5_of};
use crate::scenario::objects::history::WriteId;
use crate::scenario::phases::Phase;
use crate::world::SimNode;

/// The metadata header that identifies the write that created an object.
pub(super) const WRITE_HEADER: &str = "x-amz-meta-write";

/// The record of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WriteRecord {
    /// The object length in bytes, or `None` for a delete.
    pub(super) length: Option<usize>,
    /// The timestamp of the write in milliseconds, set when it is acknowledged.
    pub(super) acknowledged: Option<u64>,
    /// Whether the write was reported as definitely failed.
    pub(super) failed: bool,
}

/// All writes by number, starting at 1.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) writes: BTreeMap<u64, (Key, WriteRecord)>,
}

impl Ledger {
    fn begin(&mut self, key: &Key, length: Option<usize>) -> WriteId {
        let number = self.writes.len() as u64 + 1;
        let record = WriteRecord { length, acknowledged: None, failed: false };
        self.writes.insert(number, (key.clone(), record));
        WriteId(number)
    }

    /// Returns the timestamp and number of the newest acknowledged write of a key.
    pub(super) fn newest(&self, key: &Key) -> Option<(u64, u64)> {
        let of_key = self.writes.iter().filter(|(_, (of, _))| of == key);
        of_key.filter_map(|(number, (_, w))| Some((w.acknowledged?, *number))).max()
    }

    /// Checks a read that found `key` absent, and returns a violation if the key must exist.
    /// `tombstone` is the tombstone's timestamp in milliseconds, or `None` if the tombstone was
    /// purged. Writes are ordered by their timestamps and not by the time at which they were
    /// issued.
    pub(super) fn absence_violation(&self, key: &Key, tombstone: Option<u64>) -> Option<String> {
        let (timestamp, number) = self.newest(key)?;
        let deletes = |(of, w): &(Key, WriteRecord)| of == key && w.length.is_none() && !w.failed;
        if !self.writes.values().any(deletes) {
            return Some(format!("I2: '{key}' is missing but was never deleted"));
        }
        let tombstone = tombstone.filter(|tombstone| *tombstone < timestamp)?;
        Some(format!(
            "I2: '{key}' has a tombstone with timestamp {tombstone}, but write {number} has the \
             later timestamp {timestamp}"
        ))
    }
}

/// An object writer that runs on a gateway node.
pub(super) struct Writer {
    state: Arc<State>,
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Writer {
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, sim: &SimNode) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            clock: sim.clock.clone(),
            entropy: sim.entropy.fork("writer"),
        }
    }

    /// Issues writes until the fault phase ends.
    pub(super) async fn work(self) {
        loop {
            self.clock.sleep(Duration::from_millis(30 + self.entropy.below(170))).await;
            match self.state.phase.stage() {
                Phase::Before => continue,
                Phase::Faults => {}
                Phase::After => return,
            }
            let index = usize::try_from(self.entropy.below(self.state.keys.len() as u64));
            let key = self.state.keys[index.unwrap_or_default()].clone();
            Box::pin(self.write(&key)).await;
        }
    }

    async fn write(&self, key: &Key) {
        let Some(bucket) = self.node.registry().bucket(BUCKET) else { return };
        let length = match self.entropy.below(20) {
            0..3 => None,
            3..14 => Some(self.entropy.below(500)),
            14..18 => Some(600 + self.entropy.below(3_000)),
            _ => Some(5_000 + self.entropy.below(30_000)),
        };
        let length = length.and_then(|length| usize::try_from(length).ok());
        let write = self.state.ledger.lock().begin(key, length);
        let result = match length {
            None => self
                .node
                .catalog
                .delete_object(&bucket, key, DeletionRequest::default())
                .await
                .map(|_| None),
            Some(length) => {
                let (clock, entropy) = (Arc::clone(&self.clock), self.entropy.fork("body"));
                let bytes = bytes_of(write, length);
                let mut body =
                    SimBody::new(bytes, md5_of(write, 0), BodyEnd::Complete, clock, entropy);
                let headers = vec![(WRITE_HEADER.to_owned(), write.0.to_string())];
                let object = NewObject { headers, ..NewObject::default() };
                let put = self.node.catalog.put_object(
                    &bucket,
                    key.clone(),
                    object,
                    WriteCondition::Always,
                    &mut body,
                );
                put.await.map(|receipt| Some(receipt.head.modified.0))
            }
        };
        let mut ledger = self.state.ledger.lock();
        let Some((_, record)) = ledger.writes.get_mut(&write.0) else { return };
        let outcome = match result {
            Ok(modified) => {
                record.acknowledged = modified;
                "write done"
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => "write unknown",
            Err(CatalogError::Internal { reason }) => {
                self.state.record_violation(format!("I7: {reason}"));
                "write failed"
            }
            Err(_) => {
                record.failed = true;
                "write not done"
            }
        };
        self.state.count(outcome);
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::types::Key;

    use super::Ledger;

    #[test]
    fn delete_does_not_explain_the_loss_of_a_later_write() {
        let key = Key::new("k").unwrap();
        let mut ledger = Ledger::default();
        let put = ledger.begin(&key, Some(1));
        ledger.writes.get_mut(&put.0).unwrap().1.acknowledged = Some(15_000);
        assert!(ledger.absence_violation(&key, None).unwrap().contains("never deleted"));

        ledger.begin(&key, None);
        assert!(ledger.absence_violation(&key, Some(2_000)).unwrap().contains("I2"));
        assert_eq!(ledger.absence_violation(&key, Some(15_000)), None);
        assert_eq!(ledger.absence_violation(&key, None), None);
    }
}

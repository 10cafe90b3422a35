//! The object workload: writers issue PUTs and DELETEs through one gateway and record the outcomes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::catalog::{CatalogError, DeletionRequest, NewObject, WriteCondition};
use quorate::env::{Clock, Entropy};
use quorate::node::Node;
use quorate::replication::Outcome;
use quorate::types::Key;

use super::{BUCKET, State};
use crate::scenario::objects::body::{End, SimBody, bytes_of, md5_of};
use crate::scenario::objects::history::WriteId;
use crate::scenario::stage::Stage;
use crate::world::SimNode;

/// The metadata header that identifies the write that created an object.
pub(super) const WRITE_HEADER: &str = "x-amz-meta-write";

/// The record of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Written {
    /// The object length in bytes, or `None` for a delete.
    pub(super) length: Option<usize>,
    /// The timestamp of the write in milliseconds, set when it is acknowledged.
    pub(super) acknowledged: Option<u64>,
    /// Whether the write was reported as definitely failed.
    pub(super) never: bool,
}

/// All writes by number, starting at 1.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) writes: BTreeMap<u64, (Key, Written)>,
}

impl Ledger {
    fn begin(&mut self, key: &Key, length: Option<usize>) -> WriteId {
        let number = self.writes.len() as u64 + 1;
        let written = Written { length, acknowledged: None, never: false };
        self.writes.insert(number, (key.clone(), written));
        WriteId(number)
    }

    /// Returns the timestamp and number of the newest acknowledged write of a key.
    pub(super) fn newest(&self, key: &Key) -> Option<(u64, u64)> {
        let of_key = self.writes.iter().filter(|(_, (of, _))| of == key);
        of_key.filter_map(|(number, (_, w))| Some((w.acknowledged?, *number))).max()
    }

    /// Returns a violation if `key` must not be absent. `grave` is the tombstone's timestamp in
    /// milliseconds, or `None` if the tombstone was purged. Writes are ordered by their timestamps
    /// and not by the time at which they were issued.
    pub(super) fn fault_of_absence(&self, key: &Key, grave: Option<u64>) -> Option<String> {
        let (stamp, number) = self.newest(key)?;
        let deletes = |(of, w): &(Key, Written)| of == key && w.length.is_none() && !w.never;
        if !self.writes.values().any(deletes) {
            return Some(format!("I2: '{key}' is missing but was never deleted"));
        }
        let grave = grave.filter(|grave| *grave < stamp)?;
        Some(format!(
            "I2: '{key}' has a tombstone with timestamp {grave}, but write {number} has the \
             later timestamp {stamp}"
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
            match self.state.curtain.stage() {
                Stage::Before => continue,
                Stage::Faults => {}
                Stage::After => return,
            }
            let place = usize::try_from(self.entropy.below(self.state.keys.len() as u64));
            let key = self.state.keys[place.unwrap_or_default()].clone();
            Box::pin(self.write(&key)).await;
        }
    }

    async fn write(&self, key: &Key) {
        let Some(bucket) = self.node.directory.bucket(BUCKET) else { return };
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
                let mut body = SimBody::new(bytes, md5_of(write, 0), End::Whole, clock, entropy);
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
        let Some((_, written)) = ledger.writes.get_mut(&write.0) else { return };
        let word = match result {
            Ok(modified) => {
                written.acknowledged = modified;
                "write done"
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => "write unknown",
            Err(CatalogError::Internal { reason }) => {
                self.state.violate(format!("I7: {reason}"));
                "write failed"
            }
            Err(_) => {
                written.never = true;
                "write not done"
            }
        };
        self.state.count(word);
    }
}

#[cfg(test)]
mod tests {
    use quorate::types::Key;

    use super::Ledger;

    #[test]
    fn a_delete_excuses_the_absence_of_no_later_write() {
        let key = Key::new("k").unwrap();
        let mut ledger = Ledger::default();
        let put = ledger.begin(&key, Some(1));
        ledger.writes.get_mut(&put.0).unwrap().1.acknowledged = Some(15_000);
        assert!(ledger.fault_of_absence(&key, None).unwrap().contains("never deleted"));

        ledger.begin(&key, None);
        assert!(ledger.fault_of_absence(&key, Some(2_000)).unwrap().contains("I2"));
        assert_eq!(ledger.fault_of_absence(&key, Some(15_000)), None);
        assert_eq!(ledger.fault_of_absence(&key, None), None);
    }
}

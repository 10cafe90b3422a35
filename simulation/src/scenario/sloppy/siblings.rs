//! The key-value workload and its sibling checker. Writers read, resolve siblings, delete, and
//! issue blind writes.
//!
//! # Invariants
//! - An acknowledged value remains until it is superseded by a writer that has read it (I2).
//! - All gateways return the same values (I3).
//! - A write that was reported as failed is never visible (I9).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use quorate::catalog::{CatalogError, KvRead, KvWriteReceipt};
use quorate::causality::CausalContext;
use quorate::env::{Clock, Entropy};
use quorate::node::Node;
use quorate::registry::BucketRecord;
use quorate::replication::{Level, Outcome};
use quorate::types::Key;

use super::{BUCKET, State};
use crate::cluster::Cluster;
use crate::scenario::stage::Stage;
use crate::world::SimNode;

/// The record of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Written {
    key: Key,
    deletes: bool,
    /// The values that the writer had read, which its causal context covers.
    shown: BTreeSet<u64>,
    acknowledged: bool,
    never: bool,
}

/// The kind of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Put,
    Delete,
}

/// All writes by number, starting at 1.
#[derive(Default)]
pub(super) struct SiblingLedger {
    writes: BTreeMap<u64, Written>,
}

impl SiblingLedger {
    fn begin(&mut self, key: &Key, asked: Asked, shown: BTreeSet<u64>) -> u64 {
        let number = self.writes.len() as u64 + 1;
        let key = key.clone();
        let deletes = asked == Asked::Delete;
        let written = Written { key, deletes, shown, acknowledged: false, never: false };
        self.writes.insert(number, written);
        number
    }

    fn end(&mut self, number: u64, result: &Result<KvWriteReceipt, CatalogError>) -> &'static str {
        let Some(written) = self.writes.get_mut(&number) else { return "kv unrecorded" };
        match result {
            Ok(_) => {
                written.acknowledged = true;
                "kv done"
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => "kv unknown",
            Err(CatalogError::Refused { .. }) => {
                written.never = true;
                "kv rejected"
            }
            Err(_) => {
                written.never = true;
                "kv failed"
            }
        }
    }

    /// Returns the violations if `values` are the current siblings of `key`.
    fn faults(&self, key: &Key, values: &BTreeSet<u64>) -> Vec<String> {
        let mut faults = Vec::new();
        let of_key = || self.writes.iter().filter(|(_, written)| written.key == *key);
        for value in values {
            match self.writes.get(value) {
                Some(written) if written.key == *key && !written.never && !written.deletes => {}
                other => faults.push(format!(
                    "I9: '{key}' returns value {value}, which was not successfully written: \
                     {other:?}"
                )),
            }
        }
        // A write is always numbered after the values that its writer read. A PUT with an unknown
        // outcome explains the loss of those values only if there is evidence that it took effect.
        // A DELETE leaves no evidence, so it always explains the loss.
        let mut replaced: BTreeSet<u64> = BTreeSet::new();
        for (number, written) in of_key().rev() {
            let shows = values.contains(number) || replaced.contains(number);
            if !written.never && (written.acknowledged || written.deletes || shows) {
                replaced.extend(&written.shown);
            }
        }
        for (number, written) in of_key() {
            let stands = values.contains(number) || written.deletes || !written.acknowledged;
            if !stands && !replaced.contains(number) {
                faults.push(format!(
                    "I2: value {number} of '{key}' was lost although no superseding writer had \
                     read it"
                ));
            }
        }
        faults
    }
}

/// The causal context and values that a writer has read for a key.
type Seen = (Option<CausalContext>, BTreeSet<u64>);

/// A key-value writer that runs on a gateway node.
pub(super) struct SiblingWriter {
    state: Arc<State>,
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// The last read of each key, which is used to issue writes with a stale context.
    remembered: BTreeMap<Key, Seen>,
}

impl SiblingWriter {
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, sim: &SimNode) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            clock: sim.clock.clone(),
            entropy: sim.entropy.fork("sibling writer"),
            remembered: BTreeMap::new(),
        }
    }

    /// Issues writes until the fault phase ends.
    pub(super) async fn work(mut self) {
        loop {
            self.clock.sleep(Duration::from_millis(50 + self.entropy.below(250))).await;
            match self.state.curtain.stage() {
                Stage::Before => continue,
                Stage::Faults => {}
                Stage::After => return,
            }
            let place = usize::try_from(self.entropy.below(self.state.keys.len() as u64));
            let key = self.state.keys[place.unwrap_or_default()].clone();
            let Some(bucket) = self.node.directory.bucket(BUCKET) else { continue };
            Box::pin(self.write(&bucket, &key)).await;
        }
    }

    async fn write(&mut self, bucket: &BucketRecord, key: &Key) {
        let kind = self.entropy.below(10);
        let seen = match kind {
            0..3 => Some(Seen::default()),
            3..6 => self.remembered.get(key).cloned(),
            _ => self.read(bucket, key).await,
        };
        let Some((context, shown)) = seen else { return };
        let deletes = kind == 9 && context.is_some();
        let asked = if deletes { Asked::Delete } else { Asked::Put };
        let number = self.state.siblings.lock().begin(key, asked, shown);
        let asked = (bucket.level, context.into());
        let result = if deletes {
            self.node.catalog.kv().delete(bucket, key, asked).await
        } else {
            let value = Bytes::from(number.to_string());
            self.node.catalog.kv().put(bucket, key, asked, value).await
        };
        let word = self.state.siblings.lock().end(number, &result);
        self.state.count(word);
        match result {
            Ok(KvWriteReceipt { context: Some(context), .. }) if !deletes => {
                self.remembered.insert(key.clone(), (Some(context), BTreeSet::from([number])));
            }
            Err(CatalogError::Internal { reason }) => self.state.violate(format!("I7: {reason}")),
            Ok(_) | Err(_) => {}
        }
    }

    async fn read(&mut self, bucket: &BucketRecord, key: &Key) -> Option<Seen> {
        let read = self.node.catalog.kv().get(bucket, key, bucket.level).await.ok()?;
        let seen = (read.context.clone(), numbers(&read));
        self.remembered.insert(key.clone(), seen.clone());
        Some(seen)
    }
}

/// Returns the write numbers of the values that were read. An unrecognized value maps to 0.
fn numbers(read: &KvRead) -> BTreeSet<u64> {
    let number = |value: &Bytes| std::str::from_utf8(value).ok()?.parse().ok();
    read.values.iter().map(|value| number(&value.value).unwrap_or(0)).collect()
}

/// Checks that all gateways return the same values for each key, and that an acknowledged value is
/// missing only if a writer read and superseded it.
pub(super) async fn none_is_lost(cluster: &Arc<Cluster>, state: &State) -> anyhow::Result<()> {
    let mut first: BTreeMap<Key, BTreeSet<u64>> = BTreeMap::new();
    for node in cluster.all_up(Duration::from_secs(5)).await? {
        let bucket = node.directory.bucket(BUCKET).context("the bucket does not exist")?;
        for key in &state.keys {
            let read = node.catalog.kv().get(&bucket, key, Level::All).await;
            let read =
                read.map_err(|error| anyhow!("cannot read '{key}' after healing: {error}"))?;
            let values = numbers(&read);
            let seen = first.entry(key.clone()).or_insert_with(|| values.clone());
            if *seen != values {
                state.violate(format!(
                    "I3: one gateway returns {seen:?} for '{key}', but another returns {values:?}"
                ));
            }
            let faults = state.siblings.lock().faults(key, &values);
            faults.into_iter().for_each(|fault| state.violate(fault));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate::types::Key;

    use super::{Asked, SiblingLedger};

    fn ledger() -> (SiblingLedger, Key) {
        let key = Key::new("k").unwrap();
        let mut ledger = SiblingLedger::default();
        let first = ledger.begin(&key, Asked::Put, BTreeSet::new());
        if let Some(written) = ledger.writes.get_mut(&first) {
            written.acknowledged = true;
        }
        (ledger, key)
    }

    #[test]
    fn a_value_that_is_gone_without_a_writer_that_saw_it_is_noticed() {
        let (mut ledger, key) = ledger();
        assert!(ledger.faults(&key, &BTreeSet::from([1])).is_empty());
        assert!(ledger.faults(&key, &BTreeSet::new())[0].contains("I2"));

        ledger.begin(&key, Asked::Put, BTreeSet::from([1]));
        assert!(ledger.faults(&key, &BTreeSet::from([2])).is_empty());
    }

    #[test]
    fn a_write_in_doubt_excuses_a_loss_only_if_it_shows_or_somebody_saw_it() {
        let (mut ledger, key) = ledger();
        let in_doubt = ledger.begin(&key, Asked::Put, BTreeSet::from([1]));
        assert!(ledger.faults(&key, &BTreeSet::new())[0].contains("I2"));

        let next = ledger.begin(&key, Asked::Put, BTreeSet::from([in_doubt]));
        assert!(ledger.faults(&key, &BTreeSet::new())[0].contains("I2"));
        assert!(ledger.faults(&key, &BTreeSet::from([next])).is_empty());

        ledger.begin(&key, Asked::Delete, BTreeSet::from([next]));
        assert!(ledger.faults(&key, &BTreeSet::new()).is_empty());
    }

    #[test]
    fn a_value_that_was_never_written_is_noticed() {
        let (mut ledger, key) = ledger();
        let never = ledger.begin(&key, Asked::Put, BTreeSet::new());
        if let Some(written) = ledger.writes.get_mut(&never) {
            written.never = true;
        }

        assert!(ledger.faults(&key, &BTreeSet::from([1, never]))[0].contains("I9"));
        assert!(ledger.faults(&key, &BTreeSet::from([1, 77]))[0].contains("I9"));
    }
}

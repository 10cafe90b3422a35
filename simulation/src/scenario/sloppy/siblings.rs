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
use quorate_base::causality::CausalContext;
use quorate_base::env::{Clock, Entropy};
use quorate_base::types::Key;
use quorate_catalog::CatalogError;
use quorate_cluster::tables::{Level, Outcome};
use quorate_node::Node;
use quorate_registry::BucketRecord;
use quorate_values::{KvRead, KvWriteReceipt, Values};

use super::{BUCKET, State};
use crate::cluster::Cluster;
use crate::scenario::phases::Phase;
use crate::world::SimNode;

/// The record of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
struct WriteRecord {
    key: Key,
    deletes: bool,
    /// The values that the writer had read, which its causal context covers.
    observed: BTreeSet<u64>,
    acknowledged: bool,
    failed: bool,
}

/// The kind of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteKind {
    Put,
    Delete,
}

/// All writes by number, starting at 1.
#[derive(Default)]
pub(super) struct SiblingLedger {
    writes: BTreeMap<u64, WriteRecord>,
}

impl SiblingLedger {
    fn begin(&mut self, key: &Key, kind: WriteKind, observed: BTreeSet<u64>) -> u64 {
        let number = self.writes.len() as u64 + 1;
        let key = key.clone();
        let deletes = kind == WriteKind::Delete;
        let record = WriteRecord { key, deletes, observed, acknowledged: false, failed: false };
        self.writes.insert(number, record);
        number
    }

    fn end(&mut self, number: u64, result: &Result<KvWriteReceipt, CatalogError>) -> &'static str {
        let Some(record) = self.writes.get_mut(&number) else { return "kv unrecorded" };
        match result {
            Ok(_) => {
                record.acknowledged = true;
                "kv done"
            }
            Err(CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => "kv unknown",
            Err(CatalogError::Refused { .. }) => {
                record.failed = true;
                "kv rejected"
            }
            Err(_) => {
                record.failed = true;
                "kv failed"
            }
        }
    }

    /// Returns the violations if `values` are the current siblings of `key`.
    fn violations(&self, key: &Key, values: &BTreeSet<u64>) -> Vec<String> {
        let mut violations = Vec::new();
        let of_key = || self.writes.iter().filter(|(_, record)| record.key == *key);
        for value in values {
            match self.writes.get(value) {
                Some(record) if record.key == *key && !record.failed && !record.deletes => {}
                other => violations.push(format!(
                    "I9: '{key}' returns value {value}, which was not successfully written: \
                     {other:?}"
                )),
            }
        }
        // A write always has a higher number than the values that its writer read. A PUT with an
        // unknown outcome explains the loss of those values only if there is evidence that the PUT
        // took effect. A DELETE leaves no evidence, so it always explains the loss.
        let mut replaced: BTreeSet<u64> = BTreeSet::new();
        for (number, record) in of_key().rev() {
            let is_visible = values.contains(number) || replaced.contains(number);
            if !record.failed && (record.acknowledged || record.deletes || is_visible) {
                replaced.extend(&record.observed);
            }
        }
        for (number, record) in of_key() {
            let is_accounted_for =
                values.contains(number) || record.deletes || !record.acknowledged;
            if !is_accounted_for && !replaced.contains(number) {
                violations.push(format!(
                    "I2: value {number} of '{key}' was lost although no superseding writer had \
                     read it"
                ));
            }
        }
        violations
    }
}

/// The causal context and values that a writer has read for a key.
type Observation = (Option<CausalContext>, BTreeSet<u64>);

/// A key-value writer that runs on a gateway node.
pub(super) struct SiblingWriter {
    state: Arc<State>,
    node: Arc<Node>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    /// The last read of each key, which is used to issue writes with a stale context.
    last_reads: BTreeMap<Key, Observation>,
}

impl SiblingWriter {
    pub(super) fn new(state: &Arc<State>, node: &Arc<Node>, sim: &SimNode) -> Self {
        Self {
            state: Arc::clone(state),
            node: Arc::clone(node),
            clock: sim.clock.clone(),
            entropy: sim.entropy.fork("sibling writer"),
            last_reads: BTreeMap::new(),
        }
    }

    /// Issues writes until the fault phase ends.
    pub(super) async fn work(mut self) {
        loop {
            self.clock.sleep(Duration::from_millis(50 + self.entropy.below(250))).await;
            match self.state.phase.stage() {
                Phase::Before => continue,
                Phase::Faults => {}
                Phase::After => return,
            }
            let index = usize::try_from(self.entropy.below(self.state.keys.len() as u64));
            let key = self.state.keys[index.unwrap_or_default()].clone();
            let Some(bucket) = self.node.registry().bucket(BUCKET) else { continue };
            Box::pin(self.write(&bucket, &key)).await;
        }
    }

    async fn write(&mut self, bucket: &BucketRecord, key: &Key) {
        let kind = self.entropy.below(10);
        let seen = match kind {
            0..3 => Some(Observation::default()),
            3..6 => self.last_reads.get(key).cloned(),
            _ => self.read(bucket, key).await,
        };
        let Some((context, observed)) = seen else { return };
        let deletes = kind == 9 && context.is_some();
        let request = if deletes { WriteKind::Delete } else { WriteKind::Put };
        let number = self.state.siblings.lock().begin(key, request, observed);
        let request = (bucket.level, context.into());
        let result = if deletes {
            self.node.catalog.kv().delete(bucket, key, request).await
        } else {
            let value = Bytes::from(number.to_string());
            self.node.catalog.kv().put(bucket, key, request, value).await
        };
        let outcome = self.state.siblings.lock().end(number, &result);
        self.state.count(outcome);
        match result {
            Ok(KvWriteReceipt { context: Some(context), .. }) if !deletes => {
                self.last_reads.insert(key.clone(), (Some(context), BTreeSet::from([number])));
            }
            Err(CatalogError::Internal { reason }) => {
                self.state.record_violation(format!("I7: {reason}"))
            }
            Ok(_) | Err(_) => {}
        }
    }

    async fn read(&mut self, bucket: &BucketRecord, key: &Key) -> Option<Observation> {
        let read = self.node.catalog.kv().get(bucket, key, bucket.level).await.ok()?;
        let seen = (read.context.clone(), numbers(&read));
        self.last_reads.insert(key.clone(), seen.clone());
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
pub(super) async fn check_no_sibling_lost(
    cluster: &Arc<Cluster>,
    state: &State,
) -> anyhow::Result<()> {
    let mut first: BTreeMap<Key, BTreeSet<u64>> = BTreeMap::new();
    for node in cluster.all_up(Duration::from_secs(5)).await? {
        let bucket = node.registry().bucket(BUCKET).context("the bucket does not exist")?;
        for key in &state.keys {
            let read = node.catalog.kv().get(&bucket, key, Level::All).await;
            let read =
                read.map_err(|error| anyhow!("cannot read '{key}' after healing: {error}"))?;
            let values = numbers(&read);
            let seen = first.entry(key.clone()).or_insert_with(|| values.clone());
            if *seen != values {
                state.record_violation(format!(
                    "I3: one gateway returns {seen:?} for '{key}', but another returns {values:?}"
                ));
            }
            let violations = state.siblings.lock().violations(key, &values);
            violations.into_iter().for_each(|violation| state.record_violation(violation));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use quorate_base::types::Key;

    use super::{SiblingLedger, WriteKind};

    fn ledger() -> (SiblingLedger, Key) {
        let key = Key::new("k").unwrap();
        let mut ledger = SiblingLedger::default();
        let first = ledger.begin(&key, WriteKind::Put, BTreeSet::new());
        if let Some(record) = ledger.writes.get_mut(&first) {
            record.acknowledged = true;
        }
        (ledger, key)
    }

    #[test]
    fn detects_loss_of_a_value_that_no_writer_read() {
        let (mut ledger, key) = ledger();
        assert!(ledger.violations(&key, &BTreeSet::from([1])).is_empty());
        assert!(ledger.violations(&key, &BTreeSet::new())[0].contains("I2"));

        ledger.begin(&key, WriteKind::Put, BTreeSet::from([1]));
        assert!(ledger.violations(&key, &BTreeSet::from([2])).is_empty());
    }

    #[test]
    fn uncertain_write_explains_a_loss_only_if_it_was_visible() {
        let (mut ledger, key) = ledger();
        let uncertain = ledger.begin(&key, WriteKind::Put, BTreeSet::from([1]));
        assert!(ledger.violations(&key, &BTreeSet::new())[0].contains("I2"));

        let next = ledger.begin(&key, WriteKind::Put, BTreeSet::from([uncertain]));
        assert!(ledger.violations(&key, &BTreeSet::new())[0].contains("I2"));
        assert!(ledger.violations(&key, &BTreeSet::from([next])).is_empty());

        ledger.begin(&key, WriteKind::Delete, BTreeSet::from([next]));
        assert!(ledger.violations(&key, &BTreeSet::new()).is_empty());
    }

    #[test]
    fn detects_a_value_that_was_never_written() {
        let (mut ledger, key) = ledger();
        let failed = ledger.begin(&key, WriteKind::Put, BTreeSet::new());
        if let Some(record) = ledger.writes.get_mut(&failed) {
            record.failed = true;
        }

        assert!(ledger.violations(&key, &BTreeSet::from([1, failed]))[0].contains("I9"));
        assert!(ledger.violations(&key, &BTreeSet::from([1, 77]))[0].contains("I9"));
    }
}

//! Simulated metadata store: replaces RocksDB with sorted maps and a write-ahead log that a crash
//! truncates.
//!
//! A crash preserves every write up to the last synced write, and a prefix of the later writes.
//! This matches RocksDB, where all column families share one log.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use quorate_store::{
    Batch, Durability, Family, FamilyVisitor, KeyRange, MetaStats, MetaStore, Operation, RowExpiry,
    StoreError, Visit, decode_sum, encode_sum,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::costs;
use crate::disk::SimDisk;
use crate::io_counters;
use crate::power::{Power, Step};
use crate::stalls::Device;

type Rows = BTreeMap<(Family, Bytes), Bytes>;

/// An in-memory metadata store. Clones share the same rows, and [`MemMeta::crash`] creates the
/// store for the next boot.
///
/// A scan visitor may read from the store but must not write to it.
#[derive(Clone)]
pub struct MemMeta {
    state: Arc<RwLock<State>>,
    power: Power,
    pub(crate) device: Device,
}

#[derive(Clone, Default)]
struct State {
    rows: Rows,
    /// The undo log of unsynced writes, oldest first. Each entry holds the previous value of a row.
    unsynced: Vec<Vec<(Family, Bytes, Option<Bytes>)>>,
    write_error: Option<StoreError>,
    working_space: u64,
    /// The hard disk whose head each sync moves.
    hard_disk: Option<SimDisk>,
    dead: bool,
}

impl MemMeta {
    /// Creates an empty store.
    #[must_use]
    pub fn new(power: Power) -> Self {
        Self { state: Arc::default(), power, device: Device::default() }
    }

    /// Creates a store that contains `rows`, as if restored from a backup.
    #[must_use]
    pub fn holding(rows: BTreeMap<(Family, Bytes), Bytes>, power: Power) -> Self {
        let state = State { rows, ..State::default() };
        Self { state: Arc::new(RwLock::new(state)), power, device: Device::default() }
    }

    /// Simulates a power failure and returns the store as the next boot sees it: all synced writes
    /// and a prefix of the later writes. This store and its clones become unusable.
    #[must_use]
    pub fn crash(&self, seed: u64, power: Power) -> Self {
        let mut state = std::mem::take(&mut *self.state.write());
        self.state.write().dead = true;
        let surviving = StdRng::seed_from_u64(seed).random_range(0..=state.unsynced.len());
        for write in state.unsynced.drain(surviving..).rev() {
            for (family, key, before) in write.into_iter().rev() {
                match before {
                    Some(value) => state.rows.insert((family, key), value),
                    None => state.rows.remove(&(family, key)),
                };
            }
        }
        let survived = State { rows: state.rows, ..State::default() };
        Self { state: Arc::new(RwLock::new(survived)), power, device: self.device.clone() }
    }

    /// Simulates a process kill and returns a store with all writes, whether synced or not.
    #[must_use]
    pub fn kill(&self, power: Power) -> Self {
        let mut old = self.state.write();
        let state = State { write_error: None, ..old.clone() };
        old.dead = true;
        Self { state: Arc::new(RwLock::new(state)), power, device: self.device.clone() }
    }

    /// Makes each later sync cost a seek on `disk`.
    pub(crate) fn share_head_with(&self, disk: &SimDisk) {
        self.state.write().hard_disk = Some(disk.clone());
    }

    /// Makes all later writes fail with `error`. `None` lets writes succeed again.
    pub fn fail_writes(&self, error: Option<StoreError>) {
        self.state.write().write_error = error;
    }

    /// Sets the working space, in bytes, that the store reports as required. The simulated store
    /// does not actually use disk space.
    pub fn set_working_room(&self, bytes: u64) {
        self.state.write().working_space = bytes;
    }

    /// Silently flips one bit in a row of `family`, so that only a checksum can detect it. Returns
    /// `false` if there is no non-empty row.
    #[must_use]
    pub fn flip_bit(&self, family: Family, random: u64) -> bool {
        let mut state = self.state.write();
        let keys: Vec<Bytes> = state
            .rows
            .iter()
            .filter(|((row_family, _), value)| *row_family == family && !value.is_empty())
            .map(|((_, key), _)| key.clone())
            .collect();
        let Some(key) =
            usize::try_from(random).ok().and_then(|at| keys.get(at % keys.len().max(1)))
        else {
            return false;
        };
        let Some(value) = state.rows.get_mut(&(family, key.clone())) else {
            return false;
        };
        let mut bytes = value.to_vec();
        let position = usize::try_from(random >> 20).unwrap_or_default() % bytes.len();
        bytes[position] ^= 1 << (random % 8);
        *value = bytes.into();
        true
    }

    /// Returns a snapshot of all rows.
    #[must_use]
    pub fn rows(&self) -> BTreeMap<(Family, Bytes), Bytes> {
        self.state.read().rows.clone()
    }
}

impl MetaStore for MemMeta {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let state = self.state.read_recursive();
        check_alive(&state, &self.power)?;
        io_counters::count(|counters| counters.rows_read += 1);
        costs::count_in(family, |cost| cost.lookups += 1);
        let row = state.rows.get(&(family, Bytes::copy_from_slice(key))).cloned();
        costs::count(|cost| {
            cost.index_seeks += 1;
            cost.rows_read += u64::from(row.is_some());
        });
        Ok(row)
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
    ) -> Result<(), StoreError> {
        let state = self.state.read_recursive();
        check_alive(&state, &self.power)?;
        scan_range(&state.rows, family, range, visit);
        Ok(())
    }

    fn scan_together(
        &self,
        ranges: &[(Family, KeyRange)],
        visit: &mut FamilyVisitor<'_>,
    ) -> Result<(), StoreError> {
        let state = self.state.read_recursive();
        check_alive(&state, &self.power)?;
        for (family, range) in ranges {
            scan_range(&state.rows, *family, range, &mut |key, value| visit(*family, key, value));
        }
        Ok(())
    }

    fn write(&self, batches: &[Batch], durability: Durability) -> Result<(), StoreError> {
        self.device.record_use();
        let mut state = self.state.write();
        check_alive(&state, &self.power)?;
        if let Some(error) = &state.write_error {
            return Err(error.clone());
        }
        let step = self.power.step(match durability {
            Durability::Synced => "rows: synced write",
            Durability::Derived => "rows: derived write",
        });
        if step == Step::Off {
            return Err(power_off_error());
        }
        costs::count(|cost| {
            cost.row_bytes_written += batches.iter().map(Batch::weight).sum::<usize>() as u64;
        });
        let operations = batches.iter().flat_map(Batch::operations);
        let undo = operations.map(|operation| apply(&mut state.rows, operation)).collect();
        state.unsynced.push(undo);
        if step == Step::Interrupted {
            return Err(power_off_error());
        }
        if durability == Durability::Synced {
            io_counters::count(|counters| counters.syncs += 1);
            state.hard_disk.iter().for_each(SimDisk::seek);
            state.unsynced.clear();
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.device.record_use();
        let mut state = self.state.write();
        check_alive(&state, &self.power)?;
        if let Some(error) = &state.write_error {
            return Err(error.clone());
        }
        if self.power.step("rows: sync") != Step::Done {
            return Err(power_off_error());
        }
        io_counters::count(|counters| counters.syncs += 1);
        state.hard_disk.iter().for_each(SimDisk::seek);
        state.unsynced.clear();
        Ok(())
    }

    fn stop_writes(&self, reason: &str) {
        let error = StoreError::Stopped { path: "meta".into(), reason: reason.to_owned() };
        self.fail_writes(Some(error));
    }

    /// Drops the rows immediately and counts no cost, as if a compaction happened to run.
    fn expire_rows(&self, rule: Arc<dyn RowExpiry>) -> Result<(), StoreError> {
        let mut state = self.state.write();
        check_alive(&state, &self.power)?;
        let expired: Vec<(Family, Bytes)> = state
            .rows
            .range((Family::Local, Bytes::from_static(rule.prefix()))..)
            .take_while(|((family, key), _)| {
                *family == Family::Local && key.starts_with(rule.prefix())
            })
            .filter(|((_, key), value)| rule.has_expired(key, value))
            .map(|(row, _)| row.clone())
            .collect();
        for row in &expired {
            state.rows.remove(row);
        }
        Ok(())
    }

    fn working_room(&self) -> u64 {
        self.state.read_recursive().working_space
    }

    fn figures(&self) -> MetaStats {
        MetaStats::default()
    }
}

fn scan_range(
    rows: &Rows,
    family: Family,
    range: &KeyRange,
    visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
) {
    costs::count_in(family, |cost| cost.scans += 1);
    let mut from = Bound::Included((family, Bytes::copy_from_slice(&range.start)));
    loop {
        costs::count(|cost| cost.index_seeks += u64::from(matches!(from, Bound::Included(_))));
        let next = rows.range((from.clone(), Bound::Unbounded)).next();
        let Some(((row_family, key), value)) = next else { return };
        let ended = range.end.as_ref().is_some_and(|end| key.as_ref() >= end.as_slice());
        if *row_family != family || ended {
            return;
        }
        io_counters::count(|counters| counters.rows_read += 1);
        costs::count(|cost| {
            if is_merkle_leaf(family, key) {
                cost.leaves_read += 1;
            } else {
                cost.rows_read += 1;
            }
        });
        from = match visit(key, value) {
            Visit::Stop => return,
            Visit::Seek(target) if target.as_slice() > key.as_ref() => {
                Bound::Included((family, Bytes::from(target)))
            }
            Visit::Next | Visit::Seek(_) => Bound::Excluded((family, key.clone())),
        };
    }
}

/// Returns whether a row is a leaf of a Merkle tree, as opposed to another sum in the same family.
fn is_merkle_leaf(family: Family, key: &[u8]) -> bool {
    family == Family::Leaves && matches!(key, [..0x20, _, _, _, _, _, ..4, _])
}

fn apply(rows: &mut Rows, operation: &Operation) -> (Family, Bytes, Option<Bytes>) {
    io_counters::count(|counters| counters.rows_written += 1);
    costs::count(|cost| cost.rows_written += 1);
    let (Operation::Put { family, .. }
    | Operation::Delete { family, .. }
    | Operation::Add { family, .. }) = operation;
    costs::count_in(*family, |cost| cost.writes += 1);
    match operation {
        Operation::Put { family, key, value } => {
            (*family, key.clone(), rows.insert((*family, key.clone()), value.clone()))
        }
        Operation::Delete { family, key } => {
            (*family, key.clone(), rows.remove(&(*family, key.clone())))
        }
        Operation::Add { family, key, amount } => {
            let before = rows.get(&(*family, key.clone())).map_or(0, |sum| decode_sum(sum));
            let sum = encode_sum(before.wrapping_add(*amount)).to_vec().into();
            (*family, key.clone(), rows.insert((*family, key.clone()), sum))
        }
    }
}

fn check_alive(state: &State, power: &Power) -> Result<(), StoreError> {
    if state.dead || power.is_off() { Err(power_off_error()) } else { Ok(()) }
}

fn power_off_error() -> StoreError {
    StoreError::Stopped { path: PathBuf::from("simulated rows"), reason: "power is out".to_owned() }
}

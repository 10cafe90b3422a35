//! Keys and values of the key-value API: read, written, deleted and scanned in order.
//!
//! The kind of values that a bucket keeps is fixed at its creation ([`KvMode`]): concurrent values side by side,
//! which are here, or one value ([`registers`](super::registers)).

use bytes::Bytes;
use tokio::sync::SemaphorePermit;

use crate::catalog::encryption_error::EncryptionError;
use crate::catalog::error::CatalogError;
use crate::catalog::keys::kv_row;
use crate::catalog::pages::scan_to_something;
use crate::catalog::service::{Copies, read_row};
use crate::causality::{CausalContext, Dot, Stamp};
use crate::codec::{Crc32c, decode_format, encode_format};
use crate::directory::settings::KvMode;
use crate::directory::{BucketRecord, shards};
use crate::replication::{
    Level, NewWrite, RowKey, ScanEntry, ScanQuery, Served, Shown, TableId, Want,
};
use crate::store::next_prefix;
use crate::types::{ByteCount, Key};

use super::handle::KvStore;
use super::kv_row::{KvRow, KvSibling};
use super::register_row::RegisterRow;

/// The largest value.
pub const KV_VALUE_MAX: ByteCount = ByteCount::kib(256);

/// The state of a key that a write builds on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvBase {
    /// Nothing that the writer knows of. Where a key has one value it replaces that, else it stands
    /// beside what is there.
    Anything,
    /// The values that a read returned: these alone are replaced.
    Seen(CausalContext),
    /// There being nothing. Only where a key has one value.
    Nothing,
}

impl From<Option<CausalContext>> for KvBase {
    fn from(context: Option<CausalContext>) -> Self {
        context.map_or(Self::Anything, Self::Seen)
    }
}

/// One value of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvValueRead {
    /// The name of its write.
    pub dot: Dot,
    /// When it was written.
    pub stamp: Stamp,
    /// Its checksum.
    pub crc: Crc32c,
    /// The value.
    pub value: Bytes,
}

/// A key as it was read.
#[derive(Clone, Debug)]
pub struct KvRead {
    /// The values: none if the key is not there, several if concurrent writes left them.
    pub values: Vec<KvValueRead>,
    /// Deletions that stand beside them.
    pub deletions: usize,
    /// The writes that a client which gets this has seen; `None` if there is nothing, not even a deletion.
    pub context: Option<CausalContext>,
    /// How it was served.
    pub served: Served,
}

/// A read of a key that may have values that can never be decrypted.
#[derive(Clone, Debug)]
pub(crate) struct PartialRead {
    /// The readable values. The context also covers the others.
    pub(crate) read: KvRead,
    /// Why at least one value is missing from `read`.
    pub(crate) undecryptable: Option<EncryptionError>,
}

impl PartialRead {
    pub(super) const fn empty(context: Option<CausalContext>, served: Served) -> Self {
        let read = KvRead { values: Vec::new(), deletions: 0, context, served };
        Self { read, undecryptable: None }
    }

    /// Adds the result of decrypting a value. A failure that a retry may cure fails the whole read.
    pub(super) fn add_value(
        &mut self,
        (dot, stamp): (Dot, Stamp),
        decrypted: Result<(Crc32c, Bytes), CatalogError>,
    ) -> Result<(), CatalogError> {
        match decrypted {
            Ok((crc, value)) => self.read.values.push(KvValueRead { dot, stamp, crc, value }),
            Err(CatalogError::Encryption(error)) if !error.is_transient() => {
                self.undecryptable = Some(error);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// A write that was acknowledged.
#[derive(Clone, Debug)]
pub struct KvWritten {
    /// How many values and deletions stand now, where the write was minted.
    pub siblings: usize,
    /// The writes that the writer has seen, if no other value stands: else it must read to know.
    pub context: Option<CausalContext>,
    /// How it was served.
    pub served: Served,
}

/// A page of keys to be scanned.
#[derive(Clone, Debug, Default)]
pub struct KvScan {
    /// Only keys that begin so.
    pub prefix: Bytes,
    /// Groups keys that share what comes before this after the prefix; not empty if given.
    pub delimiter: Option<Bytes>,
    /// The first key of interest.
    pub from: Bytes,
    /// At most so many entries.
    pub max: usize,
}

/// One line of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvEntry {
    /// A key with values.
    Key {
        /// The key.
        key: Key,
        /// How many values it has.
        siblings: usize,
        /// Their bytes, all together.
        bytes: u64,
        /// When it was last written.
        stamp: Stamp,
    },
    /// Keys that share this prefix, delimiter included.
    Prefix(Bytes),
}

/// One page of a scan, in key order.
#[derive(Clone, Debug)]
pub struct KvPage {
    /// Keys and prefixes.
    pub entries: Vec<KvEntry>,
    /// Where the next page starts, as [`KvScan::from`]; `None` at the end.
    pub next: Option<Bytes>,
    /// How it was served.
    pub served: Served,
}

/// A place among the bodies that may be on their way in.
#[derive(Debug)]
pub struct KvPlace<'a> {
    _place: SemaphorePermit<'a>,
}

/// The scope to which causal contexts of that key are bound.
#[must_use]
pub fn kv_context_scope(bucket: &BucketRecord, key: &Key) -> Vec<u8> {
    [&bucket.id.as_bytes()[..], key.as_bytes()].concat()
}

/// The first key after everything that begins with `prefix`; `None` if nothing can follow.
#[must_use]
pub fn kv_after_prefix(prefix: &[u8]) -> Option<Bytes> {
    next_prefix(prefix).map(Bytes::from)
}

impl<'a> KvStore<'a> {
    /// Reads a key.
    ///
    /// # Errors
    /// [`CatalogError::Unavailable`] if too few replicas answer: never "absent" for "unknown".
    /// [`CatalogError::Encryption`] if any value of the key cannot be decrypted.
    pub async fn get(
        self,
        bucket: &BucketRecord,
        key: &Key,
        level: Level,
    ) -> Result<KvRead, CatalogError> {
        let PartialRead { read, undecryptable } = self.get_partial(bucket, key, level).await?;
        undecryptable.map_or(Ok(read), |error| Err(error.into()))
    }

    /// As [`Catalog::kv_get`], but also returns the readable values and the context of a key that has undecryptable
    /// values, so that a client can recover the key.
    pub(crate) async fn get_partial(
        self,
        bucket: &BucketRecord,
        key: &Key,
        level: Level,
    ) -> Result<PartialRead, CatalogError> {
        if bucket.settings.kv == KvMode::Strong {
            return self.read_register(bucket, key).await;
        }
        let row = kv_row(bucket, key);
        let copies = Copies { n: usize::from(bucket.n), level };
        let read = read_row::<KvRow>(self.coordinator, &row, copies, Want::Record).await?;
        let mut found = PartialRead::empty(read.row.as_ref().map(KvRow::context), read.served);
        for KvSibling { dot, stamp, value } in read.row.into_iter().flat_map(|row| row.siblings) {
            match value {
                Some(value) => {
                    found.add_value((dot, stamp), self.uncovered_value(bucket, key, &value))?;
                }
                None => found.read.deletions += 1,
            }
        }
        Ok(found)
    }

    /// Writes a value that supersedes what `base` says.
    ///
    /// # Errors
    /// [`CatalogError::Refused`] if the key would have too many concurrent values: nothing was
    /// done then, and the key stays readable. Where a key has one value,
    /// [`CatalogError::ConditionFailed`] if it is not what `base` says. [`CatalogError::Unconditional`]
    /// for [`KvBase::Nothing`] elsewhere.
    pub async fn put(
        self,
        bucket: &BucketRecord,
        key: &Key,
        (level, base): (Level, KvBase),
        value: Bytes,
    ) -> Result<KvWritten, CatalogError> {
        let context = match base {
            base if bucket.settings.kv == KvMode::Strong => {
                return self.write_register(bucket, key, base, Some(value)).await;
            }
            KvBase::Anything => CausalContext::default(),
            KvBase::Seen(context) => context,
            KvBase::Nothing => return Err(CatalogError::Unconditional { level }),
        };
        self.kv_write(bucket, key, (level, context), Some(value)).await
    }

    /// Deletes what `base` says; if that is anything, what a read at this level finds now. Where
    /// concurrent values are kept, one that was written meanwhile by somebody else stays.
    ///
    /// # Errors
    /// As [`Catalog::kv_put`].
    pub async fn delete(
        self,
        bucket: &BucketRecord,
        key: &Key,
        (level, base): (Level, KvBase),
    ) -> Result<KvWritten, CatalogError> {
        let context = match base {
            base if bucket.settings.kv == KvMode::Strong => {
                return self.write_register(bucket, key, base, None).await;
            }
            KvBase::Seen(context) => context,
            KvBase::Nothing => return Err(CatalogError::Unconditional { level }),
            KvBase::Anything => {
                let copies = Copies { n: usize::from(bucket.n), level };
                let found =
                    read_row::<KvRow>(self.coordinator, &kv_row(bucket, key), copies, Want::Record)
                        .await?;
                match found.row {
                    Some(row) if row.values().next().is_some() => row.context(),
                    // There is nothing to delete.
                    row => {
                        let siblings = row.as_ref().map_or(0, |row| row.siblings.len());
                        let context = row.as_ref().map(KvRow::context);
                        return Ok(KvWritten { siblings, context, served: found.served });
                    }
                }
            }
        };
        self.kv_write(bucket, key, (level, context), None).await
    }

    async fn kv_write(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        (level, context): (Level, CausalContext),
        value: Option<Bytes>,
    ) -> Result<KvWritten, CatalogError> {
        let row: RowKey = kv_row(bucket, key);
        let value = match value {
            Some(value) => Some(self.covered_value(bucket, key, value).await?),
            None => None,
        };
        let record = KvRow::asked((bucket.id, bucket.epoch), context, value);
        let write = NewWrite {
            record: encode_format(&record)?.into(),
            inline: Bytes::new(),
            n: usize::from(bucket.n),
            level,
            begun: self.coordinator.site().now(),
        };
        let receipt = self.coordinator.write(&row, write).await?;
        let minted = decode_format::<KvRow>(&receipt.record)?;
        let siblings = minted.siblings.len();
        // Beside deletions there is nothing that the writer would have to see first.
        let is_alone = minted.values().all(|(value, _)| value.dot == minted.version.dot);
        let context = is_alone.then(|| minted.context());
        Ok(KvWritten { siblings, context, served: receipt.served })
    }

    /// Scans a page of keys, in the order of their bytes. It is no snapshot across pages.
    ///
    /// # Errors
    /// [`CatalogError::Unavailable`] if a shard has no quorum.
    pub async fn scan(
        self,
        bucket: &BucketRecord,
        level: Level,
        scan: &KvScan,
    ) -> Result<KvPage, CatalogError> {
        let (table, level) = match bucket.settings.kv {
            KvMode::Siblings => (TableId::Kv, level),
            KvMode::Strong => (TableId::Registers, Level::Strong),
        };
        let query = ScanQuery {
            table,
            slices: shards(bucket),
            prefix: scan.prefix.clone(),
            delimiter: scan.delimiter.clone(),
            from: scan.from.clone().max(scan.prefix.clone()),
            max: scan.max,
            n: usize::from(bucket.n),
            level,
            shown: Shown::Ordinary,
        };
        let page = scan_to_something(self.coordinator, query)
            .await
            .map_err(CatalogError::without_condition)?;
        let entries = page.entries.iter().map(|row| entry(table, row)).collect::<Result<_, _>>()?;
        Ok(KvPage { entries, next: page.next, served: page.served })
    }

    /// A place among the bodies that may be on their way in; to be held while a value is written,
    /// and not while its sender is waited for.
    ///
    /// # Errors
    /// [`CatalogError::SlowDown`] if there is none.
    pub fn reserve_body(self) -> Result<KvPlace<'a>, CatalogError> {
        Ok(KvPlace { _place: self.bodies.try_acquire()? })
    }
}

fn entry(table: TableId, entry: &ScanEntry) -> Result<KvEntry, CatalogError> {
    let (sort, record) = match entry {
        ScanEntry::Prefix(prefix) => return Ok(KvEntry::Prefix(prefix.clone())),
        ScanEntry::Row { sort, record } => (sort, record),
    };
    let key = Key::new(sort.clone())
        .map_err(|error| CatalogError::Internal { reason: error.to_string() })?;
    if table == TableId::Registers {
        let row = decode_format::<RegisterRow>(record)?;
        let bytes = row.value.as_ref().map_or(0, |value| u64::from(value.text_length()));
        return Ok(KvEntry::Key { key, siblings: 1, bytes, stamp: row.stamp() });
    }
    let row = decode_format::<KvRow>(record)?;
    Ok(KvEntry::Key {
        key,
        siblings: row.values().count(),
        bytes: row.values().map(|(_, value)| u64::from(value.text_length())).sum(),
        stamp: row.version.stamp,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use bytes::Bytes;

    use crate::catalog::service::Catalog;
    use crate::catalog::values::{KvRow, KvValue};
    use crate::causality::{Actor, CausalContext, HybridTime, Stamp};
    use crate::codec::{decode_format, encode_format};
    use crate::env::{Clock, OsClock, OsEntropy, TokioTasks};
    use crate::membership::{Folder, LayoutHolder};
    use crate::replication::{
        Guard, OwnStandings, Purpose, Record, Replica, ReplicaParts, ReplicationError, RowKey,
        RowWrite, Site, TableId, Version, Want,
    };
    use crate::ring::Partition;
    use crate::store::{Batch, CommitLimits, Family, MetaOptions, RocksMeta, Rows};
    use crate::types::{BucketId, NodeId};

    const HERE: Partition = Partition(3);
    const FLOOR: HybridTime = HybridTime(50);
    const CLIENT: Purpose = Purpose::Client { begun: HybridTime(100) };

    /// The row that an owner makes of a value whose writer has seen nothing of the key.
    fn written(time: u64, held: Option<&KvRow>, value: &'static str) -> KvRow {
        let value = Some(KvValue::new(Bytes::from_static(value.as_bytes())));
        let bucket = (BucketId::from_bytes([9; 16]), 1);
        let asked = KvRow::asked(bucket, CausalContext::default(), value);
        asked.minted(held, &mut |current| {
            let node = NodeId::from_bytes([1; 16]);
            let stamp = Stamp { time: HybridTime(time), node };
            Version::succeed(current, Actor { node, boot: 1, stint: time }, stamp, 0)
        })
    }

    /// Another owner of the key.
    struct Owner {
        replica: Arc<Replica>,
        standings: Arc<OwnStandings>,
        row: RowKey,
        _folder: tempfile::TempDir,
    }

    impl Owner {
        async fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let meta = RocksMeta::open(folder.path(), MetaOptions::default()).unwrap();
            let tasks = Arc::new(TokioTasks::current());
            let rows = Rows::start(Arc::new(meta), tasks.clone(), CommitLimits::default());
            let clock: Arc<dyn Clock> = Arc::new(OsClock::new());
            let seams = (clock, Arc::new(OsEntropy::new()) as _, tasks as _);
            let site = Site::new(NodeId::from_bytes([2; 16]), 1, HybridTime::default(), seams);
            let layout = LayoutHolder::open(Arc::clone(rows.meta())).unwrap();
            let standings = OwnStandings::open(&rows, &site, Folder::Whole, &layout).await.unwrap();
            let replica = Replica::new(ReplicaParts {
                rows,
                tables: Catalog::tables(),
                site,
                guards: vec![Arc::clone(&standings) as Arc<dyn Guard>],
                companions: BTreeMap::new(),
                watchers: BTreeMap::new(),
                standings: Arc::clone(&standings),
            });
            let routing = Bytes::from_static(&[7; 18]);
            let row = RowKey { table: TableId::Kv, routing, sort: Bytes::from_static(b"key") };
            Self { replica, standings, row, _folder: folder }
        }

        async fn take(&self, purpose: Purpose, record: &KvRow) -> Result<(), ReplicationError> {
            let record = Bytes::from(encode_format(record).unwrap());
            let (row, partition, inline) = (&self.row, HERE, Bytes::new());
            let write = RowWrite {
                row,
                partition,
                n: 3,
                purpose,
                record: &record,
                inline: &inline,
                epoch: None,
            };
            self.replica.write(write).await.map(drop)
        }

        /// The values that it tells who reads.
        async fn told(&self) -> Result<Vec<Bytes>, ReplicationError> {
            let held = self.replica.tell(&self.row, HERE, Want::Record).await?;
            let row = decode_format::<KvRow>(&held.record.unwrap()).unwrap();
            Ok(row.values().filter_map(|(_, value)| value.bytes.clone()).collect())
        }

        /// Flips a bit of the value that it holds.
        async fn rot(&self) {
            let (key, rows) = (self.row.stored(HERE), self.replica.rows());
            let mut row = rows.get(Family::Kv, &key).unwrap().unwrap().to_vec();
            // It ends with its value.
            *row.last_mut().unwrap() ^= 1;
            let mut batch = Batch::new();
            batch.put(Family::Kv, key, row);
            rows.commit(batch).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_write_that_was_minted_on_an_old_disk_brings_back_nothing_that_was_purged() {
        let owner = Owner::new().await;
        owner.standings.floors.raise_purged(HERE, FLOOR).await.unwrap();
        let purged = written(10, None, "deleted and purged since");

        owner.take(CLIENT, &written(100, Some(&purged), "new")).await.unwrap();

        assert_eq!(owner.told().await.unwrap(), ["new"]);
    }

    #[tokio::test]
    async fn an_old_value_that_nobody_deleted_stays_beside_a_new_one() {
        let owner = Owner::new().await;
        let old = written(10, None, "old");
        owner.take(Purpose::Repair, &old).await.unwrap();
        owner.standings.floors.raise_purged(HERE, FLOOR).await.unwrap();

        owner.take(CLIENT, &written(100, Some(&old), "new")).await.unwrap();

        assert_eq!(owner.told().await.unwrap(), ["old", "new"]);
    }

    #[tokio::test]
    async fn a_value_that_rotted_is_told_to_nobody_and_replaced_however_old_it_is() {
        let owner = Owner::new().await;
        let old = written(10, None, "old");
        owner.take(Purpose::Repair, &old).await.unwrap();
        owner.standings.floors.raise_purged(HERE, FLOOR).await.unwrap();
        owner.rot().await;

        let told = owner.told().await;

        assert!(matches!(told, Err(ReplicationError::Damaged(_))), "{told:?}");
        assert_eq!(owner.replica.damaged().count(), 1, "it is to be mended");
        owner.take(Purpose::Repair, &old).await.unwrap();
        assert_eq!(owner.told().await.unwrap(), ["old"]);
    }

    #[tokio::test]
    async fn what_rotted_lets_nothing_in_that_was_purged() {
        let owner = Owner::new().await;
        owner.standings.floors.raise_purged(HERE, FLOOR).await.unwrap();
        let anew = written(100, None, "anew");
        owner.take(Purpose::Repair, &anew).await.unwrap();
        owner.rot().await;
        let purged = written(10, None, "deleted and purged since");

        let taken = owner.take(Purpose::Repair, &purged.merge(anew.clone())).await;

        assert!(matches!(taken, Err(ReplicationError::Damaged(_))), "{taken:?}");
        owner.take(Purpose::Repair, &anew).await.unwrap();
        assert_eq!(owner.told().await.unwrap(), ["anew"]);
    }
}

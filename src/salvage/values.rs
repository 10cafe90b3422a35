//! The pass over key-value entries, which writes one file for each bucket.

use std::io::Write as _;

use anyhow::Context as _;

use quorate_base::env::{Clock as _, OsClock};
use quorate_base::types::{BucketId, Key};
use quorate_catalog::stored::KeyRecord;
use quorate_catalog::{CatalogError, EncryptionError};
use quorate_cluster::tables::{Level, Record, ServiceLevel};
use quorate_registry::KeyName;
use quorate_values::KvState;

use super::keys::SECRET_REMEDY;
use super::ledger::{Item, Kind};
use super::salvager::Salvager;

impl Salvager<'_> {
    /// Reads all entries that have not expired.
    pub(super) fn read_values(&mut self) -> anyhow::Result<()> {
        self.ledger.begin("Reading key-value entries", None);
        self.read_table(KeyRecord::Siblings)?;
        self.read_table(KeyRecord::Register)
    }

    fn read_table<R: Record>(&mut self, wrap: fn(R) -> KeyRecord) -> anyhow::Result<()> {
        let (sources, buckets) = (self.sources, self.buckets);
        for row in sources.scan(R::TABLE) {
            let Some(bucket) = buckets.select(&row.key.routing, &row.key.sort) else { continue };
            self.ledger.advance();
            let merged = sources.merge::<R>(&bucket, &row);
            let mut item = Item::new(Kind::Entry, &bucket.name, &row.key.sort);
            item.doubt(merged.doubt);
            let record = merged.record.map(|record| record.map_or(KeyRecord::Missing, wrap));
            match record.and_then(|record| self.decrypt_entry(bucket.id, &item.key, &record)) {
                Ok(state) => self.write_entry(item, &state)?,
                Err(reason) => self.ledger.record_loss(item, reason)?,
            }
        }
        Ok(())
    }

    fn decrypt_entry(
        &self,
        bucket: BucketId,
        key: &str,
        record: &KeyRecord,
    ) -> Result<KvState, String> {
        let key = Key::new(key.to_owned()).map_err(|error| error.to_string())?;
        let keys = |name: &KeyName, generation| {
            let key = self.keys.cluster_key(name, generation);
            key.ok_or(CatalogError::Encryption(EncryptionError::OtherKey))
        };
        let read = (OsClock::new().wall(), ServiceLevel { level: Level::Eventual, degraded: true });
        quorate_values::decrypted_state(record, (bucket, &key), read, &keys)
            .map_err(|error| error.to_string())
    }

    fn write_entry(&mut self, mut item: Item, state: &KvState) -> anyhow::Result<()> {
        if state.undecryptable.is_some() {
            item.lose(format!("a value is encrypted with the cluster's key: {SECRET_REMEDY}"));
        } else if state.items.is_empty() {
            return Ok(());
        }
        item.size = state.items.iter().map(|it| it.read.value.len() as u64).sum();
        item.modified = state.items.iter().map(|it| it.read.stamp.time.millis()).max().unwrap_or(0);
        self.ledger.count_bytes(item.size);
        if let Some(destination) = self.destination.filter(|_| !state.items.is_empty()) {
            let path = format!("kv/{}.jsonl", item.bucket);
            let line = self.ledger.output.entry_line(&item.key, &state.items)?;
            let written = destination.append_to(&path)?.write_all(line.as_bytes());
            written.context("cannot write to the destination")?;
            item.path = Some(path);
        }
        self.ledger.record(&item)
    }
}

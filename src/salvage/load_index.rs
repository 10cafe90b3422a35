//! The sorted indexes through which `quorate migrate` loads an export into a cluster.

use std::io::{BufWriter, Write as _};

use anyhow::Context as _;

use quorate_base::codec::encode_message;
use quorate_catalog::VersionName;
use quorate_migration::{BUCKETS_FILE, INDEX_DIRECTORY, SalvagedBucket};

use super::ledger::Item;
use super::salvager::Salvager;

/// Returns the start of the positions of a bucket's versions.
fn position_of(bucket: &str) -> Vec<u8> {
    [bucket.as_bytes(), &[0]].concat()
}

impl Salvager<'_> {
    /// Records a version in the report, and in the index of an export. The current version has no name.
    pub(super) fn record_version(
        &mut self,
        item: &Item,
        name: Option<VersionName>,
    ) -> anyhow::Result<()> {
        if self.destination.is_some() {
            // Adding one to each byte of UTF-8 preserves the order, and frees zero to end the key.
            let key = item.key.bytes().map(|byte| byte + 1).chain([0]);
            let rank = name.into_iter().flat_map(VersionName::to_bytes);
            let position: Vec<u8> =
                position_of(&item.bucket).into_iter().chain(key).chain(rank).collect();
            self.index.add_line(position, serde_json::to_vec(item)?)?;
        }
        self.ledger.record(item)
    }

    /// Writes the settings and the index of each bucket.
    pub(super) fn write_indexes(&mut self) -> anyhow::Result<()> {
        let Some(destination) = self.destination else { return Ok(()) };
        let mut buckets = Vec::new();
        for bucket in self.buckets.selected() {
            let (name, settings) = (bucket.name.to_string(), (*bucket.settings).clone());
            let mut file =
                BufWriter::new(destination.append_to(&format!("{INDEX_DIRECTORY}/{name}.jsonl"))?);
            let mut written = Ok(());
            self.index.lines(position_of(&name), &mut |line| {
                if written.is_ok() {
                    written = file.write_all(&[line, b"\n"].concat());
                }
            })?;
            written
                .and_then(|()| file.flush())
                .context("cannot write an index to the destination")?;
            buckets.push(SalvagedBucket {
                name,
                versioning: bucket.versioning,
                lock: bucket.lock,
                owner: Some(bucket.owner.clone()),
                settings,
            });
        }
        let mut file = destination.append_to(&format!("{INDEX_DIRECTORY}/{BUCKETS_FILE}"))?;
        file.write_all(&encode_message(&buckets)?).context("cannot write to the destination")
    }
}

//! The buckets in the stores, the user's selection from them, and the completeness of their keys.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;

use quorate_base::consensus::majority;
use quorate_base::ring::ScanRange;
use quorate_base::types::BucketId;
use quorate_catalog::import_of;
use quorate_cluster::tables::{Record as _, RowKey, TableId};
use quorate_registry::{BucketRecord, BucketRow, bucket_of, shards};

use super::rows::merge_records;
use super::sources::{Completeness, Source, Sources};

/// The start of the name of a bucket without a record. No real name contains an underscore.
const UNKNOWN_PREFIX: &str = "unknown_";

const UNVERIFIED_LOGS: &str = "some metadata logs do not end with a clean shutdown; that is normal after a crash \
     or an earlier release, but a truncated log looks the same and lacks the latest writes and deletions";

/// The part of the data that a run reads.
pub struct Selection {
    /// The name of the only bucket to read, or `None` for all buckets.
    pub bucket: Option<String>,
    /// The prefix of the keys to read.
    pub prefix: String,
}

/// The bucket of a row.
pub(super) struct Bucket<'a> {
    pub(super) id: BucketId,
    pub(super) name: String,
    pub(super) record: Option<&'a BucketRecord>,
}

pub(super) struct Buckets<'a> {
    selection: &'a Selection,
    existing: BTreeMap<BucketId, BucketRecord>,
    rows: BTreeMap<BucketId, BucketRow>,
    deleted: BTreeSet<BucketId>,
}

impl<'a> Buckets<'a> {
    pub(super) fn read(sources: &Sources, selection: &'a Selection) -> anyhow::Result<Self> {
        let (mut existing, mut deleted) = (BTreeMap::new(), BTreeSet::<BucketId>::new());
        let mut rows = BTreeMap::new();
        for row in sources.scan(TableId::Buckets) {
            let Some(row) = merge_records::<BucketRow>(row.records().collect()) else { continue };
            let record = row.record();
            deleted.extend(&row.former);
            if row.is_tombstone() {
                deleted.insert(record.id);
            } else {
                rows.insert(record.id, row);
                existing.insert(record.id, record);
            }
        }
        if let Some(name) = selection.bucket.as_deref().filter(|it| !it.starts_with(UNKNOWN_PREFIX))
            && existing.values().all(|bucket| bucket.name.as_str() != name)
        {
            bail!("found no bucket '{name}'; omit --bucket to read all buckets");
        }
        Ok(Self { selection, existing, rows, deleted })
    }

    fn is_selected(&self, name: &str) -> bool {
        self.selection.bucket.as_deref().is_none_or(|selected| selected == name)
    }

    /// Iterates over the selected buckets that have a record.
    pub(super) fn selected(&self) -> impl Iterator<Item = &BucketRecord> {
        self.existing.values().filter(|bucket| self.is_selected(bucket.name.as_str()))
    }

    /// Returns the bucket of a key, unless the bucket is deleted or the key is not selected.
    pub(super) fn select(&self, routing: &[u8], key: &[u8]) -> Option<Bucket<'_>> {
        let id =
            bucket_of(routing).filter(|_| key.starts_with(self.selection.prefix.as_bytes()))?;
        let record = self.existing.get(&id);
        let name = match record {
            Some(record) => record.name.to_string(),
            None if self.deleted.contains(&id) => return None,
            None => format!("{UNKNOWN_PREFIX}{id}"),
        };
        self.is_selected(&name).then_some(Bucket { id, name, record })
    }

    /// Returns the reasons why keys may exist that no store names.
    pub(super) fn blind_spots(&self, sources: &Sources) -> Vec<String> {
        let mut reasons = self.gaps(sources, Source::has_all_keys);
        if reasons != self.gaps(sources, Source::has_complete_log) {
            reasons.push(UNVERIFIED_LOGS.to_owned());
        }
        reasons
    }

    /// Returns the reasons why keys may exist outside the complete stores.
    fn gaps(&self, sources: &Sources, is_complete: Completeness) -> Vec<String> {
        let complete: Vec<&Source> = sources.0.iter().filter(|it| is_complete(it)).collect();
        let Some(layout) = sources.layout().filter(|_| !complete.is_empty()) else {
            return vec!["no metadata store is both intact and current".to_owned()];
        };
        let mut reasons = Vec::new();
        if self.existing.is_empty() && complete.len() < layout.storage_nodes() {
            reasons.push("these nodes know no bucket, but other nodes may".to_owned());
        }
        let members = layout.members().iter().map(|member| member.node);
        let absent: BTreeSet<_> =
            members.filter(|it| !sources.has_node(*it, is_complete)).collect();
        let voters = layout.voters().nodes;
        if voters.iter().filter(|it| absent.contains(*it)).count() >= majority(voters.len()) {
            reasons.push(
                "most metadata voters are absent, so the list of buckets may be outdated"
                    .to_owned(),
            );
        }
        for bucket in self.selected() {
            let is_in_doubt = |ScanRange { routing, start: sort, .. }: ScanRange| {
                let row = RowKey { table: TableId::Objects, routing, sort };
                let witnesses: Vec<_> =
                    complete.iter().filter_map(|it| it.witness(&row, bucket.n)).collect();
                sources.doubt(bucket, &row, &witnesses, is_complete).is_some()
            };
            let (name, mut shards) = (&bucket.name, shards(bucket));
            let total = shards.len();
            shards.retain(|shard| layout.scan_ranges_of_shard(shard).into_iter().any(is_in_doubt));
            if !shards.is_empty() {
                reasons.push(format!(
                    "bucket '{name}' has too few intact nodes for {} of its {total} index shards",
                    shards.len()
                ));
            } else if self
                .rows
                .get(&bucket.id)
                .is_some_and(|it| it.may_have_sloppy_writes_on(layout, &absent))
            {
                reasons.push(format!(
                    "bucket '{name}' accepted sloppy writes, which may be only on absent nodes"
                ));
            }
            if import_of(bucket).is_some() {
                reasons.push(format!("bucket '{name}' was still being imported"));
            }
        }
        reasons
    }
}

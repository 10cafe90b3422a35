//! The test of the archived buckets, which reads the last commit as a restore would.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use anyhow::ensure;

use quorate_base::codec::Md5;
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_sync::archive::{
    ArchiveError, ArchivedBucket, Blob, Cursor, FileId, Snapshot, item_key,
};

use super::show;
use super::test::Tested;

/// The size of the data that is read at once, in bytes.
const BATCH_BYTES: u64 = 64 << 20;

pub(super) struct ArchiveTest<'a> {
    snapshot: &'a Snapshot,
    /// The sizes of the provider's current files. It may still serve a deleted one, but not for long.
    files: BTreeMap<FileId, u64>,
    /// The paths of the files that are missing or damaged.
    pub(super) damaged: BTreeSet<String>,
}

impl<'a> ArchiveTest<'a> {
    pub(super) async fn new(snapshot: &'a Snapshot) -> anyhow::Result<Self> {
        let mut test =
            Self { snapshot, files: snapshot.provider.files().await?, damaged: BTreeSet::new() };
        test.check_present(&snapshot.commit.lists());
        Ok(test)
    }

    fn check_present(&mut self, blobs: &[Blob]) {
        let lost = blobs
            .iter()
            .filter(|it| self.files.get(&it.file).is_none_or(|size| *size < it.range().end));
        self.damaged.extend(lost.map(|it| self.snapshot.provider.path_of(it.file)));
    }

    #[boxed]
    async fn read(&mut self, blobs: &[Blob]) -> Result<(), ArchiveError> {
        let (provider, mut bytes) = (&self.snapshot.provider, 0);
        let is_full = |blob: &Blob| {
            bytes = if bytes >= BATCH_BYTES { 0 } else { bytes } + u64::from(blob.size);
            bytes >= BATCH_BYTES
        };
        for batch in Vec::from_iter(blobs.split_inclusive(is_full)) {
            let lost =
                batch.iter().zip(provider.read_all(batch).await?).filter(|it| it.1.is_none());
            self.damaged.extend(lost.map(|it| provider.path_of(it.0.file)));
        }
        Ok(())
    }

    /// Reads every record of a bucket, and the data of `limit` items or of all. Returns the number of items.
    #[boxed]
    async fn walk(
        &mut self,
        bucket: &ArchivedBucket,
        limit: Option<u32>,
        tested: &mut Tested,
    ) -> Result<u64, ArchiveError> {
        let Snapshot { provider, commit, name, .. } = self.snapshot;
        let mut cursor = Cursor::open(provider, commit, item_key(bucket.slot, &[])).await?;
        let (mut count, mut ranks, mut chosen) = (0, BinaryHeap::new(), BTreeMap::new());
        loop {
            let next = cursor.next().await?;
            let is_last = next.is_none();
            if let Some((_, position, item)) = next {
                count += 1;
                self.check_present(&item.body);
                // A sample consists of the items with the smallest ranks.
                ranks.extend(limit.map(|_| {
                    (Md5::of(&[&name.time.0.to_be_bytes(), &position[..]].concat()), count)
                }));
                chosen.insert(count, item);
                if limit.is_some_and(|it| chosen.len() > it as usize) {
                    ranks.pop().map(|it| chosen.remove(&it.1));
                }
            }
            if is_last || (limit.is_none() && chosen.len() >= 10_000) {
                let items = Vec::from_iter(std::mem::take(&mut chosen).into_values());
                self.read(&Vec::from_iter(items.iter().flat_map(|it| it.body.clone()))).await?;
                for item in items {
                    *(if item.facts.version().is_some() {
                        &mut tested.versions
                    } else {
                        &mut tested.entries
                    }) += 1;
                    tested.bytes += item.facts.size();
                }
                if is_last {
                    return Ok(count);
                }
                show(&format!("{}: read {}.", bucket.name, counted(count, "item")));
            }
        }
    }

    pub(super) async fn test_bucket(
        &mut self,
        bucket: &ArchivedBucket,
        limit: Option<u32>,
        tested: &mut Tested,
    ) -> anyhow::Result<()> {
        let known = std::mem::take(&mut self.damaged);
        let walked = self.walk(bucket, limit, tested).await;
        if let Err(ArchiveError::Damaged(path)) = &walked {
            self.damaged.insert(path.clone());
        }
        let (first, lost) = (self.damaged.first().cloned(), self.damaged.len() as u64);
        self.damaged.extend(known);
        ensure!(
            first.is_none(),
            "{} missing or damaged, starting with {}",
            counted(lost, "file"),
            first.unwrap_or_default()
        );
        let count = walked?;
        ensure!(count == bucket.items, "the archive has {count} instead of {} items", bucket.items);
        ensure!(bucket.problem.is_none(), "{}", bucket.problem.clone().unwrap_or_default());
        ensure!(bucket.saved_until.0 > 0, "its first backup is not complete yet");
        Ok(())
    }
}

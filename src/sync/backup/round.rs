//! One round of the writer, which compares the queued items with the head and uploads their new data.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};

use quorate_base::codec::encode_message;
use quorate_base::env::{Monotonic, UnixMillis};
use quorate_base::types::{BucketId, Key, SortSmall};
use quorate_blob::ObjectName;
use quorate_catalog::operations::{ReplicationParams, VersionCursor};
use quorate_catalog::{Catalog, CatalogError, Marked, Position, VersionName};
use quorate_macros::boxed;
use quorate_registry::{BucketRecord, routing_of};

use crate::archive::live::{self, Listing, Live};
use crate::archive::{
    ArchiveError, ArchiveKey, BLOB_BYTES, Commit, Facts, Item, Packer, Work, item_key,
    split_item_key,
};

use super::index::{Index, PAGE_ROWS};

/// The size up to which the data of many items is read at once, in bytes.
const SMALL_BYTES_MAX: u64 = 256 << 10;
/// The size from which a piece keeps its end when its object grows, in bytes.
const KEPT_BYTES_MIN: usize = 256 << 10;
const CONCURRENT_READS: usize = 64;
/// The number of small items between two looks at the clock.
const BATCH_ITEMS: usize = 256;
/// The number of waiting items at which scans pause.
const SCAN_QUEUE_MAX: usize = 256;
/// The number of failed items that the queue holds.
const FAILED_MAX: usize = 1_000;
/// The number of changes after which a round ends, which bounds its memory.
const CHANGES_MAX: usize = 100_000;
/// The age from which the mark of an unchanged item may stand for a change that was undone, in milliseconds.
/// Repairs leave such marks too, and must not cause a commit each.
const UNDONE_MILLIS: u64 = 5_000;

/// The result of reading a queued item.
enum Finding {
    Unchanged,
    Large,
    /// The item has these facts, and this data unless it has the former data.
    Changed(Option<(Facts, Option<Bytes>)>),
}

pub(super) struct Round<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) key: &'a ArchiveKey,
    pub(super) packer: Packer,
    pub(super) deadline: Monotonic,
    /// The next commit, without its queue.
    pub(super) commit: Commit,
    pub(super) queue: BTreeMap<Bytes, Work>,
    /// The new records by key, and `None` for deleted items.
    pub(super) changes: BTreeMap<Bytes, Option<Bytes>>,
    /// The earliest possible time of a change in each slot.
    pub(super) first_changes: BTreeMap<u32, UnixMillis>,
    /// Whether a state may have come and gone, which the next commit must not deny.
    pub(super) has_missed: bool,
    /// The reason that a slot's scan has stopped.
    pub(super) stalled: BTreeMap<u32, String>,
}

impl Round<'_> {
    fn is_over(&self) -> bool {
        self.changes.len() >= CHANGES_MAX
            || self.catalog.coordinator().context().clock.monotonic() >= self.deadline
    }

    fn locate(&self, key: &Bytes) -> Result<(Arc<BucketRecord>, Position), CatalogError> {
        let found = split_item_key(key).and_then(|(slot, position)| {
            let id = self.commit.buckets[self.commit.index_of(slot)?].id;
            Some((self.catalog.registry().bucket_by_id(id)?, Position::parse(&position)?))
        });
        found.ok_or(CatalogError::NoSuchBucket)
    }

    pub(super) fn enqueue(&mut self, key: Bytes, since: UnixMillis) -> &mut Work {
        let work = self.queue.entry(key).or_insert(Work { since, ..Work::default() });
        *work = Work { since: work.since.min(since), is_forced: work.is_forced, ..Work::default() };
        work
    }

    pub(super) fn scan_all(&mut self) {
        self.commit.buckets.iter_mut().for_each(|it| it.scan = Some(Bytes::new()));
    }

    /// Queues the items of a mark. `slots` are those of the archived buckets.
    pub(super) async fn add_mark(
        &mut self,
        slots: &BTreeMap<BucketId, u32>,
        (since, marked): (UnixMillis, Marked),
    ) {
        match marked {
            Marked::Everything => {
                self.scan_all();
                self.first_changes.extend(slots.values().map(|it| (*it, UnixMillis(0))));
                self.has_missed = true;
            }
            Marked::Item(id, position) => {
                // The overflow rows of an outbox are no versions.
                let is_overflow = matches!(Position::parse(&position), Some(Position::Version(_, it)) if it.order() == u64::MAX);
                if let Some(slot) = slots.get(&id).filter(|_| !is_overflow) {
                    self.enqueue(item_key(*slot, &position), since);
                }
            }
            Marked::Range(id, start) => {
                let first = Position::parse(&[&start[..], &VersionName::FIRST.to_bytes()].concat());
                let Some((&slot, first)) = slots.get(&id).zip(first) else { return };
                if Box::pin(self.add_versions((id, slot), first.key(), since)).await.is_err() {
                    let bucket = self.commit.index_of(slot).map(|it| &mut self.commit.buckets[it]);
                    bucket.into_iter().for_each(|it| it.scan = Some(Bytes::new()));
                }
            }
        }
    }

    async fn add_versions(
        &mut self,
        (id, slot): (BucketId, u32),
        key: &Key,
        since: UnixMillis,
    ) -> Result<(), CatalogError> {
        let bucket = self.catalog.registry().bucket_by_id(id).ok_or(CatalogError::NoSuchBucket)?;
        let mut rows = VersionCursor::of_key(
            &ObjectName { routing: routing_of(&bucket, key), sort: key.to_bytes() },
            ReplicationParams::of(&bucket),
        );
        while let Some((name, _)) = rows.next_of(self.catalog.coordinator(), key.as_bytes()).await?
        {
            self.enqueue(item_key(slot, &Position::of_version(key.as_bytes(), name)), since);
        }
        Ok(())
    }

    /// Returns the item as the next commit would have it.
    async fn saved(&self, key: &Bytes) -> Result<Option<Item>, ArchiveError> {
        match self.changes.get(key) {
            Some(record) => record.as_deref().map(Item::decode).transpose(),
            None => Index(self.catalog).get(key).await,
        }
    }

    fn note_change(&mut self, slot: u32, since: UnixMillis) {
        let first = self.first_changes.entry(slot).or_insert(since);
        *first = since.min(*first);
    }

    /// Ends the work on an item that equals `old`, and may have differed from it since it was marked.
    fn pass(&mut self, key: &Bytes, old: Option<&Item>) {
        let marked = self.queue.remove(key).filter(|it| it.since.0 > 0 && it.is_change());
        let Some((work, (slot, _))) = marked.zip(split_item_key(key)) else { return };
        let age = self.catalog.coordinator().context().clock.wall().0.saturating_sub(work.since.0);
        self.has_missed |= old.is_none() || age >= UNDONE_MILLIS;
        self.note_change(slot, work.since);
    }

    fn record(
        &mut self,
        key: Bytes,
        old: Option<&Item>,
        new: Option<Item>,
    ) -> Result<(), ArchiveError> {
        let (work, slot) = (
            self.queue.remove(&key).unwrap_or_default(),
            split_item_key(&key).map_or(0, |it| it.0),
        );
        if let Some(bucket) = self.commit.index_of(slot).map(|it| &mut self.commit.buckets[it]) {
            let size = |item: Option<&Item>| item.map_or(0, |it| it.facts.size());
            bucket.items =
                (bucket.items + u64::from(new.is_some())).saturating_sub(old.is_some().into());
            bucket.bytes =
                bucket.bytes.saturating_add(size(new.as_ref())).saturating_sub(size(old));
        }
        if old.zip(new.as_ref()).is_none_or(|(old, new)| !old.facts.is_same(&new.facts)) {
            self.note_change(slot, work.since);
        }
        self.changes.insert(key, new.map(|it| encode_message(&it)).transpose()?.map(Bytes::from));
        Ok(())
    }

    fn fail(&mut self, key: &Bytes, error: &CatalogError) {
        let name = self.locate(key).map(|it| it.1.key().as_str().to_owned()).unwrap_or_default();
        self.queue
            .get_mut(key)
            .into_iter()
            .for_each(|it| it.error = Some(format!("cannot read {name:?}: {error}")));
    }

    /// Replaces the failed items beyond the limit by a later scan.
    fn limit_failures(&mut self) {
        let failed = self.queue.iter().filter(|it| it.1.error.is_some()).skip(FAILED_MAX);
        for key in Vec::from_iter(failed.map(|it| it.0.clone())) {
            let error = self.queue.remove(&key).and_then(|it| it.error).unwrap_or_default();
            let Some(index) = split_item_key(&key).and_then(|it| self.commit.index_of(it.0)) else {
                continue;
            };
            let bucket = &mut self.commit.buckets[index];
            (bucket.has_gaps, bucket.problem) = (true, Some(error));
        }
    }

    async fn examine(
        &self,
        key: &Bytes,
        old: Option<&Item>,
        work: &Work,
    ) -> Result<Finding, CatalogError> {
        let (bucket, position) = self.locate(key)?;
        let Some(live) = live::read(self.catalog, self.key, &bucket, &position).await? else {
            return Ok(if old.is_some() { Finding::Changed(None) } else { Finding::Unchanged });
        };
        let data = match old.filter(|_| !work.is_forced) {
            Some(old) if old.facts.is_same(&live.facts) => return Ok(Finding::Unchanged),
            Some(old) if old.facts.has_same_data(&live.facts) => None,
            _ if live.length() > SMALL_BYTES_MAX && live.facts.version().is_some() => {
                return Ok(Finding::Large);
            }
            _ => Some(live.open(self.catalog, &bucket, 0).await?.take(usize::MAX).await?),
        };
        if data.as_ref().is_some_and(|it| it.len() as u64 != live.length()) {
            return Err(short_read());
        }
        Ok(Finding::Changed(Some((live.facts, data))))
    }

    /// Saves queued items whose data is small, and sets the others aside.
    #[boxed]
    async fn save_small(&mut self, keys: &[Bytes]) -> Result<(), ArchiveError> {
        let this = &*self;
        let examine = |key: Bytes| async move {
            let (old, work) =
                (this.saved(&key).await?, this.queue.get(&key).cloned().unwrap_or_default());
            let finding = Box::pin(this.examine(&key, old.as_ref(), &work)).await;
            Ok::<_, ArchiveError>((key, old, work, finding))
        };
        let reads: Vec<_> = keys.iter().cloned().map(examine).collect();
        for found in stream::iter(reads).buffered(CONCURRENT_READS).collect::<Vec<_>>().await {
            let (key, old, work, finding) = found?;
            let new = match finding {
                Ok(Finding::Changed(new)) => new,
                Ok(Finding::Unchanged) => {
                    self.pass(&key, old.as_ref());
                    continue;
                }
                Ok(Finding::Large) => {
                    self.queue.insert(key, Work { is_large: true, ..work });
                    continue;
                }
                Err(error) => {
                    self.fail(&key, &error);
                    continue;
                }
            };
            let known = old.as_ref().filter(|_| !work.is_forced).map_or(&[][..], |it| &it.body);
            let body = match new.as_ref().and_then(|it| it.1.clone()) {
                Some(data) if data.is_empty() => Vec::new(),
                Some(data) => vec![self.packer.add(data, known.first()).await?],
                None => known.to_vec(),
            };
            self.record(key, old.as_ref(), new.map(|(facts, _)| Item { facts, body }))?;
        }
        self.limit_failures();
        Ok(())
    }

    /// Uploads pieces of `live` until it is complete or the round is over. Equal pieces of `old` are reused,
    /// so that an append uploads only the end.
    async fn transfer(
        &mut self,
        (bucket, live): (&BucketRecord, &Live),
        old: Option<&Item>,
        new: &mut Item,
    ) -> Result<(), ArchiveError> {
        let mut pieces = live.open(self.catalog, bucket, new.length()).await?;
        while new.length() < live.length() {
            let known = old.and_then(|it| it.body.get(new.body.len()));
            // An object that has grown keeps the ends of its pieces, or it would upload the last one again.
            let has_grown = old.is_some_and(|it| it.length() < live.length());
            let kept =
                known.map(|it| it.size as usize).filter(|it| has_grown && *it >= KEPT_BYTES_MIN);
            let piece = pieces.take(kept.unwrap_or(BLOB_BYTES)).await?;
            if piece.is_empty() {
                return Err(short_read().into());
            }
            new.body.push(self.packer.add(piece, known).await?);
            if self.is_over() {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether `live` starts with the first piece of `begun`.
    async fn has_start_of(
        &self,
        (bucket, live): (&BucketRecord, &Live),
        begun: &Item,
    ) -> Result<bool, ArchiveError> {
        let Some(first) = begun.body.first() else { return Ok(false) };
        let piece = live.open(self.catalog, bucket, 0).await?.take(first.size as usize).await?;
        Ok(self.key.mac(&piece) == first.mac)
    }

    #[boxed]
    async fn save_large(&mut self, key: Bytes) -> Result<(), ArchiveError> {
        let (old, (bucket, position)) = (self.saved(&key).await?, self.locate(&key)?);
        let live = live::read(self.catalog, self.key, &bucket, &position).await?;
        let begun = self.commit.transfer.take_if(|it| it.0 == key).map(|it| it.1);
        let Some(live) = live else {
            return self.record(key, old.as_ref(), None);
        };
        let mut new = Item { facts: live.facts.clone(), body: Vec::new() };
        let is_forced = self.queue.get(&key).is_some_and(|it| it.is_forced);
        let mut reused = old.clone().filter(|_| !is_forced);
        match begun {
            Some(begun) if begun.facts.has_same_data(&live.facts) => new.body = begun.body,
            Some(begun) if self.has_start_of((&bucket, &live), &begun).await? => {
                reused = Some(begun);
            }
            // A key that is overwritten faster than it is uploaded must let the others go first.
            Some(_) => {
                let name = position.key().as_str();
                let error = format!("{name:?} was overwritten before its upload had ended");
                self.queue.entry(key).and_modify(|it| it.error = Some(error));
                return Ok(());
            }
            None => {}
        }
        let result = self.transfer((&bucket, &live), reused.as_ref(), &mut new).await;
        if result.is_err() || new.length() < live.length() {
            // The next attempt continues after the pieces that were read.
            if !new.body.is_empty() {
                self.commit.transfer = Some((key, new));
            }
            return result;
        }
        self.record(key, old.as_ref(), Some(new))
    }

    /// Compares one page of a bucket with the index, and queues what differs.
    #[boxed]
    async fn scan_page(&mut self, index: usize) -> Result<(), ArchiveError> {
        let (slot, id) = (self.commit.buckets[index].slot, self.commit.buckets[index].id);
        let bucket = self.catalog.registry().bucket_by_id(id).ok_or(CatalogError::NoSuchBucket)?;
        let from = self.commit.buckets[index].scan.clone().unwrap_or_default();
        let listing = Listing { bucket: &bucket, prefix: &[], is_current: false };
        let mut page = live::page(self.catalog, listing, &from).await?;
        let end = item_key(slot, page.end.as_deref().unwrap_or(&[u8::MAX]));
        let saved = Index(self.catalog).page(&item_key(slot, &from), Some(&end)).await?;
        if let Some((last, _)) = saved.get(PAGE_ROWS - 1) {
            let end = Bytes::from([&last[4..], &[0]].concat());
            page.items.retain(|position, _| *position < end);
            page.end = Some(end);
        }
        let mut differing = Vec::new();
        for (key, record) in saved {
            let (listed, item) = (page.items.remove(&key[4..]), Item::decode(&record)?);
            differing.extend(listed.is_none_or(|it| !it.is_same(&item.facts)).then_some(key));
        }
        differing.extend(page.items.keys().map(|position| item_key(slot, position)));
        // A queued item has a known time, and a failed one waits for its turn.
        for key in differing {
            self.queue.entry(key).or_default();
        }
        self.commit.buckets[index].scan = page.end;
        Ok(())
    }

    /// Returns whether some work must be attempted again.
    pub(super) fn has_failures(&self) -> bool {
        self.queue.values().any(|it| it.error.is_some())
            || !self.stalled.is_empty()
            || self.commit.buckets.iter().any(|it| it.has_gaps || it.problem.is_some())
    }

    /// Returns whether a change can be saved, or a bucket scanned, without waiting for another attempt.
    pub(super) fn lacks_changes(&self) -> bool {
        let mut scanning = self.commit.buckets.iter().filter(|it| it.scan.is_some());
        self.queue.values().any(|it| it.error.is_none() && it.is_change())
            || scanning.any(|it| !self.stalled.contains_key(&it.slot))
    }

    /// Returns the keys that wait and that `selects`, oldest first. Moves wait for all changes.
    fn waiting(&self, selects: fn(&Work) -> bool) -> Vec<Bytes> {
        let moves = !self.lacks_changes();
        let is_due = |work: &Work| work.error.is_none() && (moves || work.is_change());
        let waiting = self.queue.iter().filter(|it| is_due(it.1) && selects(it.1));
        let mut keys = Vec::from_iter(waiting.map(|(key, work)| (work.since, key.clone())));
        keys.sort_small();
        keys.into_iter().map(|it| it.1).collect()
    }

    /// Works until nothing is left that can be done now, or until the round is over.
    #[boxed]
    pub(super) async fn run(&mut self) -> Result<(), ArchiveError> {
        while !self.is_over() {
            for keys in self.waiting(|it| !it.is_large).chunks(BATCH_ITEMS) {
                self.save_small(keys).await?;
                if self.is_over() {
                    return Ok(());
                }
            }
            let mut large = self.waiting(|it| it.is_large);
            let is_due = |it: &&_| !self.stalled.contains_key(*it);
            let mut scanning =
                self.commit.buckets.iter().filter(|it| it.scan.is_some()).map(|it| &it.slot);
            let scanning = scanning.find(is_due).copied().filter(|_| large.len() < SCAN_QUEUE_MAX);
            if let Some((slot, index)) =
                scanning.and_then(|it| Some((it, self.commit.index_of(it)?)))
            {
                if let Err(error) = self.scan_page(index).await {
                    self.stalled.insert(slot, format!("cannot list the bucket: {error}"));
                }
                continue;
            }
            if large.is_empty() && self.waiting(|_| true).is_empty() {
                break;
            }
            large.sort_small_by_key(|key| {
                self.commit.transfer.as_ref().is_none_or(|it| it.0 != *key)
            });
            for key in large.into_iter().take(SCAN_QUEUE_MAX) {
                match self.save_large(key.clone()).await {
                    Err(ArchiveError::Catalog(error)) => self.fail(&key, &error),
                    result => result?,
                }
                if self.is_over() {
                    break;
                }
            }
            self.limit_failures();
        }
        Ok(())
    }
}

fn short_read() -> CatalogError {
    CatalogError::BytesUnavailable {
        reason: "its data is shorter than its record specifies".into(),
    }
}

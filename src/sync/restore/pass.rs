//! One pass of a job over the archive and the bucket, in batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};

use quorate_base::types::Key;
use quorate_catalog::{Catalog, ImportPlace, Position, VersionName};
use quorate_macros::boxed;
use quorate_registry::Registry;

use crate::archive::live::{self, Listing};
use crate::archive::{ArchiveError, Commit, Cursor, Facts, Item, Provider, item_key};

use super::expiry::ExpiryPreview;
use super::job::{Job, RestoreMode};
use super::store::{Destination, prefetched};

const BATCH_ITEMS: usize = 1_000;
/// The size of the small bodies that a batch downloads at once, in bytes.
const BATCH_BYTES: u64 = 32 << 20;
const SMALL_BYTES_MAX: u64 = 1 << 20;
/// The numbers of small and of large items that are written or compared at once.
const CONCURRENT_SMALL: usize = 64;
const CONCURRENT_LARGE: usize = 3;

/// An item of the archive, with its role among the versions of its key.
#[derive(Clone)]
struct Wanted {
    /// The encoded position. In place, a key's current object has the name [`VersionName::FIRST`].
    at: Bytes,
    position: Position,
    item: Item,
    is_latest: bool,
}

impl Wanted {
    fn is_small(&self) -> bool {
        self.item.body.len() <= 1 && self.item.length() <= SMALL_BYTES_MAX
    }

    fn is_above_current(&self) -> bool {
        self.item.facts.version().is_some_and(|it| it.is_above_current)
    }
}

/// The items of one range of positions.
struct Batch {
    wanted: Vec<Wanted>,
    listed: BTreeMap<Bytes, Facts>,
    /// The start of the next batch, if there is one.
    end: Option<Bytes>,
}

/// The result for one position: a remark about it, or the error that prevented the work.
type Verdict = (Position, Result<Option<String>, ArchiveError>);

fn name_of(position: &Position) -> String {
    match position {
        Position::Entry(key) => format!("entry {:?}", key.as_str()),
        Position::Version(key, _) => format!("{:?}", key.as_str()),
    }
}

/// Runs the work on small items, and then that on large ones.
async fn run_all(work: Vec<(bool, BoxFuture<'_, Verdict>)>) -> Vec<Verdict> {
    let (small, large): (Vec<_>, Vec<_>) = work.into_iter().partition(|it| it.0);
    let mut verdicts = Vec::new();
    for (work, concurrent) in [(small, CONCURRENT_SMALL), (large, CONCURRENT_LARGE)] {
        let work: Vec<_> = work.into_iter().map(|it| it.1).collect();
        verdicts.extend(stream::iter(work).buffer_unordered(concurrent).collect::<Vec<_>>().await);
    }
    verdicts
}

pub(super) struct Pass {
    /// The job with the progress so far.
    pub(super) job: Job,
    provider: Provider,
    /// The cursors of the entries and of the versions, last first.
    cursors: Vec<Cursor>,
    from: Bytes,
    next: Option<Wanted>,
    /// The last key whose current version has been read.
    latest: Option<Key>,
    /// The current version that waits for the older ones of its key, and the name of their `null` version.
    held: Option<(Wanted, Option<VersionName>)>,
    preview: ExpiryPreview,
}

impl Pass {
    /// Opens the pass of `job` at its stored position.
    #[boxed]
    pub(super) async fn open(
        catalog: &Catalog,
        provider: &Provider,
        commit: &Commit,
        job: Job,
    ) -> Result<Self, ArchiveError> {
        let (from, mut cursors) =
            (Bytes::from(hex::decode(&job.position).unwrap_or_default()), Vec::new());
        for prefix in Position::of_prefix(job.prefix.as_bytes()).iter().rev() {
            let (start, prefix) =
                (item_key(job.slot, prefix.max(&from)), item_key(job.slot, prefix));
            cursors.push(Cursor::of_runs(provider, &commit.runs, prefix, start).await?);
        }
        let preview =
            ExpiryPreview::new(&job.paused_rules, catalog.coordinator().context().clock.wall());
        Ok(Self {
            job,
            provider: provider.clone(),
            cursors,
            from,
            next: None,
            latest: None,
            held: None,
            preview,
        })
    }

    /// Makes `next` the following item that the job restores, if there is one.
    async fn peek(&mut self) -> Result<(), ArchiveError> {
        while let Some(cursor) = self.cursors.last_mut().filter(|_| self.next.is_none()) {
            let Some((_, mut at, item)) = cursor.next().await? else {
                self.cursors.pop();
                continue;
            };
            let position = Position::parse(&at).ok_or(ArchiveError::Format)?;
            let version = item.facts.version();
            let is_latest = version.is_some_and(|it| !it.is_above_current)
                && self.latest.as_ref() != Some(position.key());
            if is_latest {
                self.latest = Some(position.key().clone());
            }
            if let Some(version) = version.filter(|_| self.job.mode != RestoreMode::New) {
                if !is_latest || version.object.is_none() {
                    continue;
                }
                at = Position::of_version(position.key().as_bytes(), VersionName::FIRST);
            }
            self.next = Some(Wanted { at, position, item, is_latest });
        }
        Ok(())
    }

    async fn batch(&mut self, to: &Destination<'_>) -> Result<Batch, ArchiveError> {
        let (prefix, is_current) = (self.job.prefix.clone(), self.job.mode != RestoreMode::New);
        let page = live::page(
            to.catalog,
            Listing { bucket: to.bucket, prefix: prefix.as_bytes(), is_current },
            &self.from,
        )
        .await?;
        let (mut batch, mut bytes) =
            (Batch { wanted: Vec::new(), listed: page.items, end: page.end }, 0);
        loop {
            self.peek().await?;
            let Some(next) =
                self.next.take_if(|it| batch.end.as_ref().is_none_or(|end| it.at < *end))
            else {
                return Ok(batch);
            };
            if batch.wanted.len() >= BATCH_ITEMS || bytes >= BATCH_BYTES {
                // A batch that ends before a key lets the position be stored.
                let is_first =
                    next.position.key() != batch.wanted[batch.wanted.len() - 1].position.key();
                let key = Position::of_key(next.position.key().as_bytes());
                let end = if is_first && next.item.facts.version().is_some() {
                    key
                } else {
                    next.at.clone()
                };
                batch.listed.retain(|at, _| *at < end);
                (batch.end, self.next) = (Some(end), Some(next));
                return Ok(batch);
            }
            bytes += next.item.length().min(SMALL_BYTES_MAX);
            batch.wanted.push(next);
        }
    }

    /// Returns whether the next item is a version of the key that was read last.
    fn is_within_key(&self) -> bool {
        let next =
            self.next.as_ref().filter(|it| it.item.facts.version().is_some() && !it.is_latest);
        next.is_some_and(|it| Some(it.position.key()) == self.latest.as_ref())
    }

    /// Counts and names the differences. An error that may pass fails the batch instead.
    fn note(&mut self, verdicts: Vec<Verdict>) -> Result<(), ArchiveError> {
        for (position, result) in verdicts {
            let remark = match result {
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => format!("failed: {error}"),
                Ok(Some(remark)) => remark,
                Ok(None) => continue,
            };
            self.job.status.differences += u64::from(self.job.is_comparing);
            self.job.status.note(format!("{} {remark}", name_of(&position)));
        }
        Ok(())
    }

    #[boxed]
    async fn write_all(
        &mut self,
        to: &Destination<'_>,
        writes: Vec<(Wanted, ImportPlace)>,
    ) -> Result<(), ArchiveError> {
        let small =
            writes.iter().filter(|it| it.0.is_small()).flat_map(|it| it.0.item.body.clone());
        let mut bodies = to.provider.read_all(&Vec::from_iter(small)).await?.into_iter();
        let mut work = Vec::new();
        for (wanted, place) in &writes {
            let data = match wanted.item.body.first().filter(|_| wanted.is_small()) {
                Some(blob) => prefetched(
                    bodies
                        .next()
                        .flatten()
                        .ok_or_else(|| ArchiveError::Damaged(to.provider.path_of(blob.file))),
                ),
                None => to.provider.stream(wanted.item.body.clone()),
            };
            let write = to.write(wanted.position.key(), (&wanted.item.facts, *place), data);
            work.push((
                wanted.is_small(),
                write.map(|it| (wanted.position.clone(), it.map(|()| None))).boxed(),
            ));
        }
        let verdicts = run_all(work).await;
        self.job.status.copied += verdicts.iter().filter(|it| it.1.is_ok()).count() as u64;
        self.job.status.copied_bytes += writes.iter().map(|it| it.0.item.facts.size()).sum::<u64>();
        self.note(verdicts)
    }

    /// Returns the held version with its place, because its key has no further ones.
    fn release(&mut self) -> Option<(Wanted, ImportPlace)> {
        let (wanted, noncurrent_null) = self.held.take()?;
        let version = wanted.item.facts.version()?.identity();
        let place = if version.name == VersionName::FIRST {
            ImportPlace::Only
        } else {
            ImportPlace::Current { version, noncurrent_null }
        };
        Some((wanted, place))
    }

    /// Copies a batch into a new bucket.
    async fn fill(&mut self, to: &Destination<'_>, batch: Batch) -> Result<(), ArchiveError> {
        let (mut first, mut last) = (Vec::new(), Vec::new());
        for wanted in batch.wanted.into_iter().filter(|it| !it.is_above_current()) {
            let (is_missing, version) = (
                !batch.listed.contains_key(&wanted.at),
                wanted.item.facts.version().map(|it| it.identity()),
            );
            match version {
                None => first.extend(is_missing.then_some((wanted, ImportPlace::Only))),
                Some(_) if wanted.is_latest => {
                    last.extend(self.release());
                    self.held = is_missing.then_some((wanted, None));
                }
                Some(version) => {
                    let null = self
                        .held
                        .as_mut()
                        .map(|it| &mut it.1)
                        .filter(|it| version.is_null && it.is_none());
                    null.into_iter().for_each(|it| *it = Some(version.name));
                    first.extend(is_missing.then_some((wanted, ImportPlace::Noncurrent(version))));
                }
            }
        }
        if !self.is_within_key() {
            last.extend(self.release());
        }
        let is_foreign =
            |it: &(Wanted, _)| it.0.item.facts.version().is_some_and(|it| it.name.tail().is_some());
        if first.iter().chain(&last).any(is_foreign) && !to.catalog.registry().has_migrated() {
            let mark = |stored: &mut Option<bool>| Ok::<_, ArchiveError>(stored.replace(true));
            to.catalog.registry().change_document(Registry::FOREIGN_IDS_DOCUMENT, mark).await?;
        }
        self.write_all(to, first).await?;
        self.write_all(to, last).await
    }

    /// Compares the items of a batch, and the positions that only the bucket has.
    async fn differences(to: &Destination<'_>, batch: &Batch) -> Vec<Verdict> {
        let mut pairs = BTreeMap::from_iter(batch.listed.keys().map(|at| (at, None)));
        pairs.extend(batch.wanted.iter().map(|it| (&it.at, Some(it))));
        let mut work = Vec::new();
        for (position, wanted) in
            pairs.into_iter().filter_map(|(at, it)| Some((Position::parse(at)?, it)))
        {
            let compare = async move {
                let result = to.compare(&position, wanted.map(|it| &it.item)).await;
                (position, result)
            };
            work.push((wanted.is_none_or(Wanted::is_small), compare.boxed()));
        }
        run_all(work).await
    }

    /// Copies a batch into a bucket that is in use.
    async fn repair(&mut self, to: &Destination<'_>, batch: Batch) -> Result<(), ArchiveError> {
        let is_forced = self.job.mode == RestoreMode::Overwrite;
        let (verdicts, mut writes, mut deletions) =
            (Self::differences(to, &batch).await, Vec::new(), Vec::new());
        for (position, result) in verdicts.into_iter().filter(|it| !matches!(it.1, Ok(None))) {
            let at = match &position {
                Position::Entry(key) => Position::of_prefix(key.as_bytes())[0].clone(),
                Position::Version(key, name) => Position::of_version(key.as_bytes(), *name),
            };
            let wanted =
                batch.wanted.binary_search_by(|it| it.at.cmp(&at)).map(|it| &batch.wanted[it]);
            match (wanted, result) {
                (_, Err(error)) if error.is_transient() => return Err(error),
                (Ok(wanted), _)
                    if is_forced
                        || wanted.item.facts.version().is_none()
                        || !batch.listed.contains_key(&at) =>
                {
                    writes.push((wanted.clone(), ImportPlace::Only));
                }
                (Err(_), _) if is_forced => {
                    deletions.push((
                        true,
                        async move {
                            let result = to.delete(&position).await;
                            (position, result.map(|()| None))
                        }
                        .boxed(),
                    ));
                }
                _ => {}
            }
        }
        self.note(run_all(deletions).await)?;
        self.write_all(to, writes).await
    }

    async fn compare(
        &mut self,
        to: &Destination<'_>,
        mut batch: Batch,
    ) -> Result<(), ArchiveError> {
        // In place, later keys are no difference.
        if self.job.mode == RestoreMode::InPlace {
            batch.listed.clear();
        }
        self.note(Self::differences(to, &batch).await)?;
        self.job.status.compared += batch.wanted.len() as u64;
        let expiry = (!self.job.paused_rules.is_empty())
            .then(|| self.job.status.expiry.get_or_insert_default());
        let Some(expiry) = expiry else { return Ok(()) };
        for wanted in batch.wanted.iter().filter(|it| !it.is_above_current()) {
            let Some(version) = wanted.item.facts.version() else { continue };
            let object = version.object.as_ref().map(|it| (it.size, &it.settings.tags));
            self.preview.add(
                expiry,
                (wanted.position.key().as_str(), version.modified, wanted.is_latest),
                object,
            );
        }
        Ok(())
    }

    /// Handles one batch. Returns the job to store if the pass can be resumed from here, and whether the pass
    /// has ended. After an error, the pass is not valid.
    #[boxed]
    pub(super) async fn advance(
        &mut self,
        catalog: &Catalog,
    ) -> Result<(Option<Job>, bool), ArchiveError> {
        let bucket = self.job.id.and_then(|id| catalog.registry().bucket_by_id(id));
        let (bucket, provider) =
            (bucket.ok_or(quorate_catalog::CatalogError::NoSuchBucket)?, self.provider.clone());
        let to = Destination {
            catalog,
            provider: &provider,
            bucket: &bucket,
            mode: self.job.mode,
            generation: self.job.generation,
        };
        let batch = Box::pin(self.batch(&to)).await?;
        let end = batch.end.clone();
        match self.job.mode {
            _ if self.job.is_comparing => Box::pin(self.compare(&to, batch)).await?,
            RestoreMode::New => Box::pin(self.fill(&to, batch)).await?,
            _ => Box::pin(self.repair(&to, batch)).await?,
        }
        self.from = end.clone().unwrap_or_default();
        self.job.position = hex::encode(&self.from);
        Ok(((!self.is_within_key()).then(|| self.job.clone()), end.is_none()))
    }
}

//! The daily care of an archive's files: the repair of lost ones, the rewriting of sparse ones, the deletion
//! of expired ones, and the renewal of locks.
//!
//! The *floor* is the last commit that is older than the retention. A later commit refers only to files of
//! the floor and to newer ones, so all other files can go.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use quorate_base::env::{UnixMillis, log};
use quorate_catalog::Catalog;
use quorate_macros::boxed;
use quorate_registry::backup::BackupPlan;

use crate::archive::{
    ArchiveError, Blob, Commit, CommitName, Cursor, FileId, Item, Provider, Row, Work,
    split_item_key,
};

use super::index::Index;
use super::protection::extend_lock;
use super::round::Round;
use super::state::ArchiveState;

pub(super) const DAY_MILLIS: u64 = 86_400_000;
const CONCURRENT_REQUESTS: usize = 16;
/// The number of items that one cleaning queues, which each commit lists. The next cleaning continues.
const REQUEUED_MAX: usize = 20_000;

/// Returns the time of the next cleaning, unless an idle archive needs none.
pub(super) fn next_cleaning(plan: &BackupPlan, state: &ArchiveState) -> Option<UnixMillis> {
    let head = state.head.as_deref().and_then(CommitName::parse)?;
    let expiry = head.time.0 + (u64::from(plan.retention_days.unwrap_or(0)) + 1) * DAY_MILLIS;
    (state.cleaned.0 < expiry || state.lock_days.is_some())
        .then_some(UnixMillis(state.cleaned.0 + DAY_MILLIS))
}

/// Returns the sequence number of the floor. Both clocks must call it old, and it must not follow the head.
fn floor_of(commits: &[(CommitName, UnixMillis)], cutoff: u64, head: u64) -> Option<u64> {
    let is_young =
        |(name, arrived): &&(CommitName, UnixMillis)| name.time.0.max(arrived.0) > cutoff;
    let first_young =
        commits.iter().filter(is_young).map(|it| it.0.sequence).min().unwrap_or(u64::MAX);
    commits.iter().map(|it| it.0.sequence).filter(|it| *it < first_young && *it <= head).max()
}

impl ArchiveState {
    /// Returns whether a cleaning can no longer wait for a quiet time.
    pub(super) fn needs_cleaning(&self, now: UnixMillis) -> bool {
        let is_overdue = self.cleaned.0 > 0 && self.cleaned.0 + 2 * DAY_MILLIS <= now.0;
        is_overdue || self.due_lock_days(now).is_some()
    }

    /// Returns the length of the locks if they must be extended now.
    fn due_lock_days(&self, now: UnixMillis) -> Option<u32> {
        self.lock_days.filter(|it| now.0.abs_diff(self.locked.0) >= u64::from(it / 3) * DAY_MILLIS)
    }
}

pub(super) struct Cleaning<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) provider: &'a Provider,
    pub(super) plan: &'a BackupPlan,
}

impl Cleaning<'_> {
    /// Returns the files of the runs of `commit`.
    async fn run_files(&self, commit: &Commit) -> Result<(BTreeSet<FileId>, Cursor), ArchiveError> {
        let cursor = Cursor::open(self.provider, commit, Bytes::new()).await?;
        Ok((cursor.files().chain(commit.runs.iter().map(|it| it.table.file)).collect(), cursor))
    }

    /// Adds all files that a commit refers to.
    async fn add_needed(
        &self,
        name: &CommitName,
        needed: &mut BTreeSet<FileId>,
    ) -> Result<(), ArchiveError> {
        let commit = self.provider.commit(name).await?;
        let (files, mut cursor) = self.run_files(&commit).await?;
        let begun = commit.transfer.iter().flat_map(|it| &it.1.body);
        needed.extend(files.into_iter().chain(begun.chain(&commit.manifest).map(|it| it.file)));
        while let Some((slot, _, item)) = cursor.next().await? {
            needed.extend(
                item.body.iter().map(|it| it.file).filter(|_| commit.index_of(slot).is_some()),
            );
        }
        Ok(())
    }

    /// Deletes the expired commits, and then the files that only they needed.
    #[boxed]
    async fn expire(
        &self,
        (commits, files): (&mut Vec<(CommitName, UnixMillis)>, &mut BTreeMap<FileId, u64>),
        state: &mut ArchiveState,
    ) -> Result<(), ArchiveError> {
        let now = self.catalog.coordinator().context().confirmed_time().get();
        let cutoff = self
            .plan
            .retention_days
            .and_then(|days| now.0.checked_sub(u64::from(days) * DAY_MILLIS));
        let head = state.head.as_deref().and_then(CommitName::parse).map_or(0, |it| it.sequence);
        let floor =
            cutoff.and_then(|it| floor_of(commits, it, head)).filter(|it| *it > state.floor);
        let Some(floor) = floor else { return Ok(()) };
        let mut needed = BTreeSet::new();
        for (name, _) in commits.iter().filter(|it| it.0.sequence == floor) {
            self.add_needed(name, &mut needed).await?;
        }
        let old_commits = Vec::from_iter(
            commits.extract_if(.., |it| it.0.sequence < floor).map(|it| it.0.to_string()),
        );
        let is_garbage = |file: &FileId| file.sequence < floor && !needed.contains(file);
        let garbage = Vec::from_iter(
            files.keys().filter(|it| is_garbage(it)).map(|it| self.provider.path_of(*it)),
        );
        files.retain(|file, _| !is_garbage(file));
        for paths in [old_commits, garbage] {
            let deletions: Vec<_> =
                paths.iter().map(|it| self.provider.client.delete_object(it, None)).collect();
            stream::iter(deletions)
                .buffer_unordered(CONCURRENT_REQUESTS)
                .map_ok(drop)
                .try_collect::<()>()
                .await?;
        }
        state.floor = floor;
        Ok(())
    }

    /// Calls `visit` for each item of the head, and removes the rows of dropped buckets from the index.
    async fn walk(
        &self,
        commit: &Commit,
        visit: &mut (dyn FnMut(Bytes, Item) + Send),
    ) -> Result<(), ArchiveError> {
        let (index, mut from) = (Index(self.catalog), Vec::new());
        loop {
            let (page, mut dropped) = (index.walk(&mut from).await?, Vec::new());
            if page.is_empty() {
                return Ok(());
            }
            for (key, record) in page {
                match split_item_key(&key).and_then(|it| commit.index_of(it.0)) {
                    Some(_) => visit(key, Item::decode(&record)?),
                    None => dropped.push(Row(key, None)),
                }
            }
            index.apply(&dropped).await?;
        }
    }

    /// Queues the items whose files are lost or mostly dead. Returns whether further ones remain.
    #[boxed]
    async fn requeue(
        &self,
        round: &mut Round<'_>,
        files: &BTreeMap<FileId, u64>,
    ) -> Result<bool, ArchiveError> {
        let (mut used, mut keys) = (BTreeMap::<FileId, u64>::new(), Vec::new());
        let mut count = |_, item: Item| {
            item.body
                .iter()
                .for_each(|it| *used.entry(it.file).or_default() += u64::from(it.length))
        };
        self.walk(&round.commit, &mut count).await?;
        let is_lost =
            |blob: &Blob| files.get(&blob.file).is_none_or(|size| *size < blob.range().end);
        // A large object is not uploaded again for the sake of its last piece.
        let is_sparse = |blob: &Blob| {
            files
                .get(&blob.file)
                .zip(used.get(&blob.file))
                .is_some_and(|(size, used)| used * 2 < *size)
        };
        let mut select = |key, item: Item| {
            let since = match &item.body[..] {
                body if body.iter().any(is_lost) => round.commit.collected,
                [only] if is_sparse(only) => Work::NEVER,
                _ => return,
            };
            keys.extend((keys.len() < REQUEUED_MAX).then_some((key, since)));
        };
        self.walk(&round.commit, &mut select).await?;
        let has_more = keys.len() >= REQUEUED_MAX;
        keys.into_iter().for_each(|(key, since)| round.enqueue(key, since).is_forced = true);
        round.commit.transfer.take_if(|it| it.1.body.iter().any(is_lost));
        round.commit.manifest.take_if(|it| is_lost(it));
        Ok(has_more)
    }

    /// Cleans the archive before a round. Returns whether the provider has lost runs or the head.
    #[boxed]
    pub(super) async fn run(
        &self,
        round: &mut Round<'_>,
        state: &mut ArchiveState,
    ) -> Result<bool, ArchiveError> {
        let (mut commits, mut files) =
            (self.provider.commits().await?, self.provider.files().await?);
        let now = self.catalog.coordinator().context().clock.wall();
        // A provider that refuses deletions must not stop the backup.
        if let Err(error) = self.expire((&mut commits, &mut files), state).await {
            log::warn!(%error, "failed to delete the expired files of the archive");
        }
        if let Some(days) = state.due_lock_days(now) {
            let paths = commits
                .iter()
                .map(|it| it.0.to_string())
                .chain(files.keys().map(|it| self.provider.path_of(*it)));
            let until = UnixMillis(now.0 + u64::from(days) * DAY_MILLIS);
            let renewals: Vec<_> =
                paths.map(|path| extend_lock(&self.provider.client, path, until)).collect();
            let renewed = stream::iter(renewals)
                .buffer_unordered(CONCURRENT_REQUESTS)
                .try_collect::<()>()
                .await;
            state.erasable = renewed
                .err()
                .map(|error| format!("the locks of its files cannot be extended: {error}"));
            state.locked = if state.erasable.is_none() { now } else { state.locked };
        }
        files.retain(|file, _| !self.plan.damaged.contains(&self.provider.path_of(*file)));
        let has_lost_runs = match self.run_files(&round.commit).await {
            Err(ArchiveError::Damaged(_)) => true,
            found => found?.0.iter().any(|it| !files.contains_key(it)),
        };
        let has_more = self.requeue(round, &files).await?;
        state.cleaned = if has_more { UnixMillis(0) } else { now };
        let head = state.head.as_deref().and_then(CommitName::parse);
        Ok(has_lost_runs || head.is_some_and(|head| commits.iter().all(|it| it.0 != head)))
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitName, UnixMillis, floor_of};

    #[test]
    fn the_floor_is_the_last_commit_that_both_clocks_call_old() {
        let commit = |(sequence, stated, arrived): (u64, u64, u64)| {
            let name =
                CommitName::parse(&format!("archive/commits/l/{sequence:012}-{stated:013}-d"));
            (name.unwrap(), UnixMillis(arrived))
        };
        let commits = [(1, 10, 10), (2, 20, 20), (3, 25, 40), (3, 30, 30), (4, 50, 35)].map(commit);

        let floors = [5, 10, 35, 45, 50].map(|cutoff| floor_of(&commits, cutoff, 4));

        assert_eq!(floors, [None, Some(1), Some(2), Some(3), Some(4)]);
        assert_eq!(floor_of(&commits, 50, 3), Some(3));
    }
}

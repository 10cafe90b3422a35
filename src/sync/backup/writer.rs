//! The writer of an archive, which turns one round into a commit and makes that commit the head.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use quorate_base::env::{UnixMillis, deadline_in, log};
use quorate_catalog::{Catalog, MarkRequest, import_of};
use quorate_macros::boxed;
use quorate_registry::backup::BackupPlan;

use crate::archive::{
    ArchiveError, ArchivedBucket, Commit, CommitName, Cursor, Packer, Provider, Row, RunWriter,
    Throttle, runs_to_merge, split_item_key,
};
use crate::bucket_replication::Replicator;

use super::cleaning::Cleaning;
use super::collection::{Collection, UNSEEN};
use super::index::Index;
use super::manifest::Draft;
use super::metrics;
use super::round::Round;
use super::state::{ArchiveState, BucketProgress};

/// The time after which a round commits what it has.
const ROUND_TIME: Duration = Duration::from_secs(15);
/// The number of waiting items at which no further marks are collected.
const QUEUE_MAX: usize = 5_000;

/// The circumstances of one round.
pub(super) struct Occasion<'a> {
    pub(super) replicator: &'a Replicator,
    pub(super) plan: &'a BackupPlan,
    pub(super) state: &'a ArchiveState,
    pub(super) provider: &'a Provider,
    /// The earliest possible time of a change of the settings that the head lacks.
    pub(super) settings_since: Option<UnixMillis>,
    /// Whether failed items get another attempt.
    pub(super) retries: bool,
    /// Whether the files are checked, and the expired ones deleted.
    pub(super) cleans: bool,
    /// Whether an interrupted round may have left a commit that readers take for the last one.
    pub(super) is_resumed: bool,
}

/// The work that a round has left.
pub(super) struct Outcome {
    /// The path of the head.
    pub(super) head: Option<String>,
    pub(super) has_committed: bool,
    /// Whether the next round can continue at once.
    pub(super) is_behind: bool,
    pub(super) has_failures: bool,
}

/// Returns the head, and makes the index equal to it. An archive whose head is lost starts again.
#[boxed]
pub(super) async fn load_head(
    catalog: &Catalog,
    provider: &Provider,
    head: Option<&str>,
) -> Result<Commit, ArchiveError> {
    let load = async {
        let name = head.and_then(CommitName::parse);
        let commit =
            if let Some(name) = name { provider.commit(&name).await? } else { Commit::default() };
        Index(catalog).load(provider, &commit.runs).await.map(|()| commit)
    };
    match Box::pin(load).await {
        Err(error @ ArchiveError::Damaged(_)) => {
            log::error!(%error, "lost the head of the archive, and began to upload everything again");
            Index(catalog).clear().await.map(|()| Commit::default())
        }
        loaded => loaded,
    }
}

/// Adds the buckets that the archive must hold, and drops the others.
fn follow_buckets(round: &mut Round<'_>, plan: &BackupPlan) {
    let (commit, buckets) = (&mut round.commit, round.catalog.registry().buckets());
    let covered = buckets.iter().filter(|it| plan.covers(it));
    let mut wanted = BTreeMap::from_iter(covered.map(|it| (it.id, it.name.to_string())));
    commit.buckets.retain(|it| wanted.remove(&it.id).is_some());
    for (id, name) in wanted {
        let (items, bytes, has_gaps, problem, saved_until, parent_until) = <_>::default();
        let (slot, scan) = (commit.next_slot, Some(Bytes::new()));
        commit.buckets.push(ArchivedBucket {
            slot,
            id,
            name,
            items,
            bytes,
            scan,
            has_gaps,
            problem,
            saved_until,
            parent_until,
            checksum: None,
        });
        commit.next_slot += 1;
    }
    let is_held = |key: &Bytes| split_item_key(key).and_then(|it| commit.index_of(it.0)).is_some();
    round.queue.retain(|key, _| is_held(key));
    let is_abandoned = commit.transfer.as_ref().is_some_and(|it| !round.queue.contains_key(&it.0));
    commit.transfer.take_if(|_| is_abandoned);
}

/// Gives each bucket its problem and its times, and returns what the commit lacks of each.
fn assess(round: &mut Round<'_>, marks: Option<&Collection>) -> Vec<(String, BucketProgress)> {
    let (catalog, mut progress) = (round.catalog, Vec::new());
    let now = catalog.coordinator().context().clock.wall();
    for bucket in &mut round.commit.buckets {
        let record = catalog.registry().bucket_by_id(bucket.id);
        let queued = || {
            let from = round.queue.range(crate::archive::item_key(bucket.slot, &[])..);
            let own = from.take_while(|it| it.0.starts_with(&bucket.slot.to_be_bytes()));
            own.map(|it| it.1).filter(|it| it.is_change() || it.error.is_some())
        };
        let is_imported = record.as_ref().is_some_and(|it| import_of(it).is_some());
        let imported = is_imported
            .then(|| "the bucket is being imported, and its backup lacks the rest".to_owned());
        let gaps = bucket.problem.clone().filter(|_| bucket.has_gaps);
        let problem =
            queued().find_map(|it| it.error.clone()).or(round.stalled.get(&bucket.slot).cloned());
        let is_whole = bucket.scan.is_none() && !bucket.has_gaps && !is_imported;
        let is_covered = marks.zip(record).map(|(marks, record)| marks.covers(catalog, &record));
        let unseen = (is_covered == Some(false)).then(|| UNSEEN.to_owned());
        let marks = marks.filter(|_| is_whole && is_covered == Some(true));
        let seen = marks.map(|it| it.further().unwrap_or(it.time).min(it.time)).unwrap_or_default();
        let (since, count) = (queued().map(|it| it.since).min(), queued().count() as u64);
        let until = since.map_or(seen, |it| it.min(seen));
        bucket.problem = problem.or(gaps).or(imported).or(unseen);
        bucket.parent_until =
            round.first_changes.get(&bucket.slot).map_or(until, |it| until.min(*it));
        // A clock that was ahead has proved nothing.
        bucket.saved_until =
            Some(bucket.saved_until).filter(|it| *it <= now).unwrap_or(until).max(until);
        let (is_scanning, problem) = (bucket.scan.is_some(), bucket.problem.clone());
        progress.push((
            bucket.id.to_string(),
            BucketProgress { is_scanning, queued: count, since, problem },
        ));
    }
    progress
}

/// Returns `commit` without the times, which alone are no reason for another commit.
fn undated(commit: &Commit) -> Commit {
    let never = UnixMillis(0);
    let undate = |it: &ArchivedBucket| ArchivedBucket {
        saved_until: never,
        parent_until: never,
        ..it.clone()
    };
    Commit { buckets: commit.buckets.iter().map(undate).collect(), ..commit.clone() }
}

impl Occasion<'_> {
    fn catalog(&self) -> &Catalog {
        &self.replicator.catalog
    }

    /// Queues the marked items, unless too many wait. Returns the marks.
    async fn collect(&self, round: &mut Round<'_>) -> Result<Option<Collection>, ArchiveError> {
        if round.queue.values().filter(|it| it.error.is_none() && !it.is_forced).count()
            >= QUEUE_MAX
        {
            return Ok(None);
        }
        let marks = Collection::of(self.catalog(), |max| MarkRequest::CollectMarks { max }).await?;
        let slots: BTreeMap<_, _> =
            round.commit.buckets.iter().map(|it| (it.id, it.slot)).collect();
        for mark in Vec::from_iter(marks.marks()) {
            round.add_mark(&slots, mark).await;
        }
        Ok(Some(marks))
    }

    /// Replaces the runs by one that comes from the index, if the provider has lost some of them.
    async fn rewrite_runs(
        &self,
        packer: &mut Packer,
        commit: &mut Commit,
    ) -> Result<(), ArchiveError> {
        let (mut run, mut from) = (RunWriter::default(), Vec::new());
        loop {
            let page = Index(self.catalog()).walk(&mut from).await?;
            if page.is_empty() {
                commit.runs = Vec::from_iter(run.finish(packer).await?);
                return Ok(());
            }
            for (key, record) in page {
                run.push(packer, Row(key, Some(record))).await?;
            }
        }
    }

    /// Merges the newest runs if they are many. A merge with the oldest one drops all deletions.
    async fn merge_runs(
        &self,
        packer: &mut Packer,
        commit: &mut Commit,
    ) -> Result<(), ArchiveError> {
        let Some(first) = runs_to_merge(&commit.runs) else { return Ok(()) };
        let mut rows =
            Cursor::of_runs(self.provider, &commit.runs[first..], Bytes::new(), Bytes::new())
                .await?;
        let mut run = RunWriter::default();
        while let Some(row) = rows.next_row().await? {
            let is_held = split_item_key(&row.0).and_then(|it| commit.index_of(it.0)).is_some();
            if is_held && (first > 0 || row.1.is_some()) {
                run.push(packer, row).await?;
            }
        }
        commit.runs.truncate(first);
        commit.runs.extend(run.finish(packer).await?);
        Ok(())
    }

    /// Merges runs, or rebuilds them from the index if one is damaged.
    #[boxed]
    async fn compact(&self, packer: &mut Packer, commit: &mut Commit) -> Result<(), ArchiveError> {
        match Box::pin(self.merge_runs(packer, commit)).await {
            Err(ArchiveError::Damaged(_)) => Box::pin(self.rewrite_runs(packer, commit)).await,
            result => result,
        }
    }

    /// Stores the new run and the manifest of `commit`.
    #[boxed]
    async fn describe(
        &self,
        packer: &mut Packer,
        (head, commit, next): (&Commit, &mut Commit, &mut ArchiveState),
        rows: &[Row],
    ) -> Result<(), ArchiveError> {
        let mut run = RunWriter::default();
        for row in rows {
            run.push(packer, row.clone()).await?;
        }
        commit.runs.extend(run.finish(packer).await?);
        // A checksum that is older than the manifest only fails to prove the last settings of a bucket.
        let registry = self.catalog().registry();
        commit.note_deletions(head, &|name| Some(registry.bucket(name)?.id), &|id, name| {
            registry.bucket_checksum(id, name)
        });
        // The settings are read last, so that they admit every version.
        let (now, draft) = (
            self.catalog().coordinator().context().clock.wall(),
            Draft::of(self.replicator, self.plan),
        );
        commit.parent_settings_until = self.settings_since.unwrap_or(now);
        if commit.manifest.is_none() || draft.digest != self.state.settings.0 {
            let since = self.catalog().registry().first_exported_change(self.state.settings.1);
            commit.parent_settings_until = self.settings_since.or(since).unwrap_or(now);
            next.settings.0.clone_from(&draft.digest);
            let (manifest, omitted) = draft.encode(self.catalog().registry(), self.plan)?;
            (commit.manifest, next.omitted) =
                (Some(packer.add(manifest.into(), None).await?), omitted);
        }
        next.settings.1 = now;
        packer.finish().await
    }

    /// Makes `commit` the successor of `head`.
    fn link(&self, commit: &mut Commit, head: &Commit, marks: Option<&Collection>) {
        commit.parent.clone_from(&self.state.head);
        commit.collected = marks.map_or(head.collected, |it| it.time);
        commit.dropped = marks.map(|it| it.dropped_between(head, commit)).unwrap_or_default();
    }

    /// Queues all work of this round besides the marks. Returns whether the provider has lost runs.
    async fn prepare(
        &self,
        round: &mut Round<'_>,
        next: &mut ArchiveState,
    ) -> Result<bool, ArchiveError> {
        follow_buckets(round, self.plan);
        next.retention_days = self.plan.retention_days;
        if self.retries {
            round.queue.values_mut().for_each(|it| it.error = None);
            for bucket in
                round.commit.buckets.iter_mut().filter(|it| it.has_gaps && it.scan.is_none())
            {
                (bucket.has_gaps, bucket.scan) = (false, Some(Bytes::new()));
            }
        }
        if std::mem::replace(&mut next.compared_save, self.plan.compared_save)
            != self.plan.compared_save
        {
            round.scan_all();
        }
        let cleaning =
            Cleaning { provider: self.provider, plan: self.plan, catalog: self.catalog() };
        if self.cleans { cleaning.run(round, next).await } else { Ok(false) }
    }

    fn round(&self, head: &Commit, packer: Packer) -> Round<'_> {
        let (changes, first_changes, has_missed, stalled) = <_>::default();
        Round {
            catalog: self.catalog(),
            key: &self.provider.key,
            packer,
            deadline: self.catalog().coordinator().context().clock.monotonic(),
            commit: head.clone(),
            queue: head.queue.iter().cloned().collect(),
            changes,
            first_changes,
            has_missed,
            stalled,
        }
    }

    /// Runs one round, and replaces `head` if anything has changed. After an error, `head` is not valid.
    #[boxed]
    pub(super) async fn write(&self, head: &mut Commit) -> Result<Outcome, ArchiveError> {
        let (catalog, mut next) =
            (self.catalog(), ArchiveState { problem: None, ..self.state.clone() });
        let (context, parent) = (
            catalog.coordinator().context(),
            self.state.head.as_deref().and_then(CommitName::parse),
        );
        let (sequence, throttle) = (
            parent.as_ref().map_or(0, |it| it.sequence) + 1,
            Throttle::new(context.clock.clone(), self.plan.bandwidth),
        );
        let packer = || Packer::new(self.provider, context, &throttle, sequence);
        let mut round = self.round(head, packer());
        let has_lost_runs = Box::pin(self.prepare(&mut round, &mut next)).await?;
        let marks = Box::pin(self.collect(&mut round)).await?;
        round.deadline = deadline_in(&*context.clock, ROUND_TIME);
        round.run().await?;
        next.buckets = assess(&mut round, marks.as_ref()).into_iter().collect();
        let lacks_changes =
            marks.as_ref().is_none_or(|it| it.further().is_some()) || round.lacks_changes();
        let is_behind = lacks_changes || round.queue.values().any(|it| it.error.is_none());
        let has_failures = round.has_failures();
        let Round { mut commit, packer: mut bodies, queue, changes, has_missed, .. } = round;
        commit.queue = queue.into_iter().collect();
        let is_requested = next.saves != self.plan.saves;
        next.saves = if lacks_changes { next.saves } else { self.plan.saves };
        let has_committed = !changes.is_empty()
            || undated(&commit) != undated(head)
            || is_requested
            || has_missed
            || self.is_resumed
            || has_lost_runs
            || self.settings_since.is_some();
        if has_committed {
            let (rows, mut lists) =
                (Vec::from_iter(changes.into_iter().map(|it| Row(it.0, it.1))), packer());
            bodies.finish().await?;
            if has_lost_runs {
                Box::pin(self.rewrite_runs(&mut lists, &mut commit)).await?;
            } else {
                self.compact(&mut lists, &mut commit).await?;
            }
            self.link(&mut commit, head, marks.as_ref());
            self.describe(&mut lists, (head, &mut commit, &mut next), &rows).await?;
            let time = context.clock.wall().max(parent.map(|it| it.time).unwrap_or_default());
            // Readers choose by time, so a deposed writer must not store a commit with a later one.
            self.state.swap(catalog.registry(), None).await?;
            let (name, file) =
                self.provider.seal_commit(&commit, (sequence, time), context.entropy.next_id())?;
            metrics::count_upload(bodies.bytes + lists.bytes + file.len() as u64);
            throttle.upload(self.provider, &name.to_string(), file).await?;
            next.head = Some(name.to_string());
            self.state.replace(catalog.registry(), &next).await?;
            Index(catalog).apply(&rows).await?;
            Index(catalog).set_runs(&commit.runs).await?;
            *head = commit;
        } else if marks.as_ref().is_some_and(|it| it.marks().next().is_some()) {
            // These marks changed nothing only if the index is still that of the head.
            self.state.swap(catalog.registry(), Some(&next)).await?;
        } else {
            self.state.replace(catalog.registry(), &next).await?;
        }
        if let Some(marks) = marks {
            marks.remove(catalog).await;
        }
        Ok(Outcome { head: next.head, has_committed, is_behind, has_failures })
    }
}

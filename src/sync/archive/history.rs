//! The choice of the commit for a time, and the evidence that it has the state of that time.
//!
//! The source's key can store any commit, but only from now on. A commit therefore counts only if the
//! provider had received it by a time that the operator trusts.

use std::collections::BTreeMap;

use quorate_base::env::UnixMillis;
use quorate_base::types::Cut;
use quorate_macros::boxed;
use quorate_network::client::s3::S3Client;
use quorate_registry::ExportKey;

use super::cipher::ArchiveKey;
use super::commit::{ArchivedBucket, COMMITS, Commit, CommitName};
use super::error::ArchiveError;
use super::provider::{Provider, list_current, list_versions};

/// The number of unusable commits after which a search ends.
const SKIPPED_MAX: usize = 16;
/// The time by which the clocks of a source and its provider may differ, or an upload be late, in seconds.
pub const LAG_SECONDS_MAX: u64 = 10;

/// The commits of all lineages, each with the second of its first arrival.
pub struct History {
    client: S3Client,
    commits: BTreeMap<CommitName, u64>,
    /// The lineage that is known to be the right one.
    selected: Option<String>,
    /// Whether a lineage that the selection has dropped was written after the remaining ones.
    pub hides_successor: bool,
}

/// An opened commit.
pub struct Snapshot {
    /// The access to its files.
    pub provider: Provider,
    /// Its name.
    pub name: CommitName,
    /// Its contents.
    pub commit: Commit,
    /// The commit that followed it.
    successor: Option<Commit>,
    /// The time beyond which neither commit proves anything, because the provider had received both.
    horizon: UnixMillis,
    /// The reasons to doubt that it is the right one.
    pub doubts: Vec<String>,
}

fn second_of(name: &CommitName) -> u64 {
    name.time.0 / 1_000
}

impl History {
    /// Lists the commits in the bucket of `client`, including deleted ones that the provider retains.
    ///
    /// # Errors
    /// Returns an error if the listing fails.
    #[boxed]
    pub async fn list(client: S3Client) -> Result<Self, ArchiveError> {
        let mut listed =
            Vec::from_iter(list_versions(&client, COMMITS).await?.into_iter().map(|it| it.0));
        if listed.is_empty() {
            listed = list_current(&client, COMMITS).await?;
        }
        let mut commits = BTreeMap::new();
        for (name, file) in listed.iter().filter_map(|it| Some((CommitName::parse(&it.key)?, it))) {
            let arrived = commits.entry(name).or_insert(u64::MAX);
            *arrived = (file.last_modified.0 / 1_000).min(*arrived);
        }
        Ok(Self { client, commits, selected: None, hides_successor: false })
    }

    /// Iterates over the names, ordered by lineage and time.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = &CommitName> {
        self.commits.keys()
    }

    /// Drops the lineages that began after `lineage`. Returns false, and drops nothing, if it has no commit.
    pub fn select(&mut self, lineage: &str) -> bool {
        let exists = self.names().any(|it| it.lineage == lineage);
        if exists {
            let last = self.commits.values().max().copied();
            self.commits.retain(|it, _| it.lineage.as_str() <= lineage);
            self.hides_successor = self.commits.values().max().copied() < last;
            self.selected = Some(lineage.to_owned());
        }
        exists
    }

    /// Returns the last commit of an earlier lineage that was still written after that of `chosen` had begun.
    /// Only the operator knows whether the later cluster was a drill or a replacement.
    #[must_use]
    pub fn rival_of(&self, chosen: &CommitName) -> Option<&CommitName> {
        let own = self.commits.iter().filter(|it| it.0.lineage == chosen.lineage);
        let began =
            own.map(|it| it.1).min().filter(|_| self.selected.as_ref() != Some(&chosen.lineage))?;
        self.commits
            .iter()
            .rev()
            .find(|it| it.0.lineage < chosen.lineage && it.1 > began)
            .map(|it| it.0)
    }

    /// Returns the paths of the last commits of all lineages after `first` and up to `last`. A cluster that takes an
    /// archive over lacks what its predecessor saved after the restore.
    #[must_use]
    pub fn ends_between(&self, first: &CommitName, last: &CommitName) -> Vec<String> {
        let between = Vec::from_iter(self.names().filter(|it| first < *it && *it <= last));
        let lineages = between.chunk_by(|one, other| one.lineage == other.lineage);
        lineages.filter_map(|it| Some(it.last()?.to_string())).collect()
    }

    /// Returns the history without the commits after `time`.
    #[must_use]
    pub fn until(&self, time: UnixMillis) -> Self {
        let commits = self.commits.iter().filter(|it| it.0.time <= time);
        Self {
            client: self.client.clone(),
            selected: self.selected.clone(),
            hides_successor: self.hides_successor,
            commits: commits.map(|it| (it.0.clone(), *it.1)).collect(),
        }
    }

    /// Opens the last commit within `cut`, or the last of all. Returns `None` if there is none.
    ///
    /// # Errors
    /// Returns an error if the passphrase is wrong, or if the commits cannot be read.
    #[boxed]
    pub async fn open(
        &self,
        passphrase: &str,
        cut: Option<Cut>,
    ) -> Result<Option<Snapshot>, ArchiveError> {
        let is_within = |name: &CommitName| cut.is_none_or(|cut| second_of(name) <= cut.time);
        let has_arrived = |arrived: u64| cut.is_none_or(|cut| arrived <= cut.arrived_by);
        let candidates =
            self.commits.iter().rev().filter(|it| is_within(it.0) && has_arrived(*it.1));
        let (mut provider, mut failures) = (None::<Provider>, Vec::new());
        for (name, _) in candidates.take(SKIPPED_MAX) {
            if provider.as_ref().is_none_or(|it| it.lineage != name.lineage) {
                let key = ExportKey::derive(passphrase, name.salt().to_owned());
                provider = key.map(|it| {
                    Provider::new(self.client.clone(), ArchiveKey::of(&it), &name.lineage, None)
                });
            }
            let Some(provider) = provider.clone() else { continue };
            match provider.commit(name).await {
                Ok(commit) => {
                    let skipped =
                        failures.iter().map(|(name, error)| format!("skipped {name}: {error}"));
                    let doubt =
                        cut.and_then(|it| self.doubt(name, it)).or_else(|| self.overtaking(name));
                    let doubts = skipped.chain(doubt).collect();
                    let (last, successor) = self.successor(&provider, name).await?.unzip();
                    let arrived = cut.and(self.commits.get(last.unwrap_or(name)));
                    let horizon = arrived.map_or(u64::MAX, |it| (it + 1 + LAG_SECONDS_MAX) * 1_000);
                    let (name, horizon) = (name.clone(), UnixMillis(horizon));
                    return Ok(Some(Snapshot {
                        provider,
                        name,
                        commit,
                        successor,
                        horizon,
                        doubts,
                    }));
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => failures.push((name, error)),
            }
        }
        failures.into_iter().next().map_or(Ok(None), |it| Err(it.1))
    }

    /// Returns a sign that `chosen` is not the last honest commit within `cut`.
    fn doubt(&self, chosen: &CommitName, cut: Cut) -> Option<String> {
        let mut later = self.commits.range(chosen..).map(|it| it.0).filter(|it| *it != chosen);
        later.find_map(|name| {
            if second_of(name) <= cut.time && self.commits.get(name) > Some(&cut.arrived_by) {
                Some(format!(
                    "ignored {name}, which arrived late or is forged; --arrived-by trusts it"
                ))
            } else {
                let is_fork = name.lineage == chosen.lineage && name.sequence < chosen.sequence;
                is_fork.then(|| format!("{chosen} or {name} is forged"))
            }
        })
    }

    /// Returns a sign that the writer of `chosen` had been replaced.
    fn overtaking(&self, chosen: &CommitName) -> Option<String> {
        let is_ahead =
            |it: &&CommitName| it.lineage == chosen.lineage && it.sequence > chosen.sequence;
        let ahead = self.commits.range(..chosen).map(|it| it.0).find(is_ahead)?;
        Some(format!("{chosen} is newer than {ahead}, but does not follow it"))
    }

    /// Returns the first commit that follows `name`.
    async fn successor(
        &self,
        provider: &Provider,
        name: &CommitName,
    ) -> Result<Option<(&CommitName, Commit)>, ArchiveError> {
        let is_next = |it: &&CommitName| {
            it.lineage == name.lineage && it.sequence.checked_sub(1) == Some(name.sequence)
        };
        let first = self.names().filter(is_next).min_by_key(|it| self.commits.get(*it));
        let Some(first) = first else { return Ok(None) };
        match provider.commit(first).await {
            Err(error) if error.is_transient() => Err(error),
            Ok(next) if next.parent == Some(name.to_string()) => Ok(Some((first, next))),
            _ => Ok(None),
        }
    }
}

impl Snapshot {
    /// Returns the paths of the last commits with the buckets that were deleted between `earlier` and this commit,
    /// each with the names that `is_wanted` selects.
    #[must_use]
    pub fn deletions_since(
        &self,
        earlier: &Self,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> BTreeMap<String, Vec<String>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for it in &self.commit.deleted {
            let is_later = CommitName::parse(&it.commit).is_some_and(|it| it >= earlier.name);
            if is_later && is_wanted(&it.name) && earlier.commit.bucket(&it.name).is_some() {
                found.entry(it.commit.clone()).or_default().push(it.name.clone());
            }
        }
        found
    }

    /// Returns the time before which the commit is known to have every change of `bucket`.
    #[must_use]
    pub fn bucket_until(&self, bucket: &ArchivedBucket) -> UnixMillis {
        let later = self.successor.as_ref().and_then(|next| match next.index_of(bucket.slot) {
            Some(index) => Some(next.buckets[index].parent_until),
            None => next.dropped.iter().find(|it| it.0 == bucket.slot).map(|it| it.1),
        });
        bucket.saved_until.max(later.unwrap_or_default()).min(self.horizon)
    }

    /// Returns the time before which the commit is known to have every change of the settings.
    #[must_use]
    pub fn settings_until(&self) -> UnixMillis {
        let later = self.successor.as_ref().map(|it| it.parent_settings_until);
        later.unwrap_or_default().max(self.commit.collected).min(self.horizon)
    }

    /// Returns the last time at which the source is known to have reported on its exact copies.
    #[must_use]
    pub fn reported_until(&self) -> UnixMillis {
        self.successor.as_ref().unwrap_or(&self.commit).collected
    }
}

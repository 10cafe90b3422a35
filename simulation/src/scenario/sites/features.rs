//! The features that a seed combines.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_registry::Versioning;

use super::ledger::Write;
use crate::entropy::Seed;
use crate::faults::pick;

/// The length of a day in lifecycle rules.
pub(super) const DAY: Duration = Duration::from_secs(5);
/// The age at which a current object expires, in days.
pub(super) const EXPIRY_DAYS: u32 = 6;
/// The time for which a noncurrent version is retained, in days.
pub(super) const NONCURRENT_DAYS: u32 = 3;
/// The prefix of the keys that the lifecycle rule selects.
pub(super) const EXPIRING: &str = "tmp/";

/// A feature that a run may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    Active,
    Appends,
    Backup,
    /// The bucket compresses all bodies that are not inline.
    Compression,
    Encryption,
    /// The bucket also has key-value entries.
    Entries,
    Events,
    /// `STANDARD` uses fast disks, and a lifecycle rule moves objects to regular disks.
    FastDisks,
    Import,
    Lifecycle,
    Locks,
    Multipart,
    Packing,
    /// The backup is unversioned although its source is versioned, so it receives plain requests.
    PlainBackup,
    /// The entries are registers instead of a counter and a set.
    Registers,
    /// The operator edits the lifecycle and replication rules during incidents.
    RuleChanges,
    Tags,
    /// A tenant owns the usual names of the conflict buckets.
    TakenNames,
}

/// The configuration of one run.
#[derive(Clone, Debug)]
pub(super) struct Features {
    pub(super) sites: usize,
    pub(super) versioning: Versioning,
    enabled: BTreeSet<Feature>,
}

impl Features {
    pub(super) fn draw(seed: Seed) -> Self {
        use Versioning::{Enabled, Never, Suspended};
        let sites = pick(seed.of("sites"), &[1, 2, 2, 2, 2, 2, 3, 3, 3]);
        let versioning = pick(
            seed.of("versioning"),
            &[Never, Never, Never, Enabled, Enabled, Enabled, Suspended],
        );
        let candidates = [
            (Feature::Active, versioning != Suspended),
            (Feature::Appends, versioning == Never),
            (Feature::Backup, versioning != Suspended),
            (Feature::Compression, true),
            (Feature::Encryption, true),
            (Feature::Entries, true),
            (Feature::Registers, true),
            (Feature::Events, true),
            (Feature::FastDisks, seed.of("media").happens(400)),
            (Feature::Import, true),
            (Feature::Lifecycle, true),
            (Feature::Locks, versioning == Enabled),
            (Feature::Multipart, true),
            (Feature::Packing, true),
            (Feature::PlainBackup, versioning == Enabled),
            (Feature::RuleChanges, true),
            (Feature::Tags, true),
            (Feature::TakenNames, true),
        ];
        let possible =
            candidates.into_iter().filter_map(|(it, is_possible)| is_possible.then_some(it));
        let mut enabled: BTreeSet<_> =
            possible.filter(|it| seed.of(&format!("{it:?}")).happens(500)).collect();
        // A plain backup leaves entries out, and would therefore never have caught up.
        if enabled.contains(&Feature::PlainBackup) {
            enabled.remove(&Feature::Entries);
        }
        Self { sites, versioning, enabled }
    }

    /// Returns the names of the settings that have an effect in this run.
    pub(super) fn names(&self) -> BTreeSet<String> {
        let effective = self.enabled.iter().filter(|feature| match feature {
            Feature::Active | Feature::TakenNames => self.sites > 1,
            Feature::PlainBackup => self.has(Feature::Backup),
            Feature::Registers => self.has(Feature::Entries),
            Feature::Entries => !self.has(Feature::Registers),
            _ => true,
        });
        let others = [format!("{} sites", self.sites), format!("versioning {:?}", self.versioning)];
        effective.map(|feature| format!("{feature:?}")).chain(others).collect()
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.enabled.contains(&feature)
    }

    /// Returns whether the lifecycle rule applies to `key`.
    pub(super) fn expires(&self, key: &str) -> bool {
        self.has(Feature::Lifecycle) && key.starts_with(EXPIRING)
    }

    /// Returns whether the lifecycle rule may have expired the object of `put`.
    pub(super) fn is_due(&self, put: &Write, now: Duration) -> bool {
        self.expires(&put.key) && put.time.start + DAY * EXPIRY_DAYS <= now
    }

    pub(super) fn has_exact_backup(&self) -> bool {
        self.has(Feature::Backup) && !self.has(Feature::PlainBackup)
    }

    /// Returns whether every write adds a version.
    pub(super) fn keeps_versions(&self) -> bool {
        self.versioning == Versioning::Enabled
    }

    /// Returns whether the backup receives permanent deletions of versions. A locked replica would
    /// reject them.
    pub(super) fn replicates_version_deletions(&self) -> bool {
        !self.has(Feature::Locks)
    }
}

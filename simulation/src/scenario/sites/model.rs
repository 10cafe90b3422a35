//! The reference model, which judges the versions of one key after the sites have converged.

use std::time::Duration;

use anyhow::ensure;

use super::features::{DAY, Features, NONCURRENT_DAYS};
use super::ledger::{Action, Ledger, Write, WriteId};

/// A version or a delete marker, as a cluster stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: String,
    /// The PUT whose data the version ends with, or `None` for a delete marker.
    pub(super) data: Option<WriteId>,
    /// The hash of all bytes, including those before an append.
    pub(super) checksum: u64,
    pub(super) etag: String,
    pub(super) tag: Option<WriteId>,
    pub(super) is_retained: bool,
    pub(super) is_held: bool,
}

/// The inputs of the judgement of one key.
pub(super) struct KeyModel<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) features: &'a Features,
    pub(super) key: &'a str,
    /// The stored versions, newest first.
    pub(super) versions: &'a [Version],
    pub(super) now: Duration,
}

impl KeyModel<'_> {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        if !self.features.keeps_versions() {
            return self.check_single_object();
        }
        self.check_current_marker()?;
        for put in self.writes().filter(|it| it.is_put() && it.is_acknowledged()) {
            let stored = self.versions.iter().find(|it| Some(&it.id) == put.version.as_ref());
            self.check_existence(put, stored)?;
            self.check_locks(put, stored)?;
            stored.map_or(Ok(()), |stored| self.check_tag(put, stored))?;
        }
        Ok(())
    }

    fn writes(&self) -> impl Iterator<Item = &Write> {
        self.ledger.of(self.key)
    }

    /// Returns the writes with `action` that addressed the version of `put`.
    fn changes(&self, put: &Write, action: Action) -> Vec<&Write> {
        self.writes().filter(|it| it.action == action && it.version == put.version).collect()
    }

    fn is_due(&self, put: &Write) -> bool {
        self.features.is_due(put, self.now)
    }

    /// Checks a key of which each write replaces the previous one.
    pub(super) fn check_single_object(&self) -> anyhow::Result<()> {
        let current = self.versions.first().and_then(|version| version.data);
        let replacements = || self.writes().filter(|it| it.replaces());
        for put in self.writes().filter(|it| it.is_put()) {
            if current == Some(put.id) {
                let later = replacements().find(|it| it.supersedes(put));
                ensure!(later.is_none(), "I4: {put:?} is current despite {later:?}");
            } else if put.is_acknowledged() {
                // Within one term, the later of two concurrent writes wins.
                let beats =
                    |it: &Write| it.id != put.id && !it.precedes(put) && it.may_share_term(put);
                let is_replaced =
                    replacements().any(|it| beats(it) || self.ledger.may_have_seen(it, put));
                ensure!(
                    is_replaced || self.is_due(put) || self.ledger.saved.contains(&put.id),
                    "I2: {put:?} is neither current, saved, replaced nor expired"
                );
            }
        }
        Ok(())
    }

    /// Checks that a marker of the lifecycle rule hides no version that is too young to expire.
    fn check_current_marker(&self) -> anyhow::Result<()> {
        let [marker @ Version { data: None, .. }, Version { data: Some(hidden), .. }, ..] =
            self.versions
        else {
            return Ok(());
        };
        let put = &self.ledger.writes[*hidden];
        let mut deletions = self.writes().filter(|it| it.action == Action::Delete);
        let is_requested = deletions
            .any(|it| it.version.as_ref().map_or(!it.precedes(put), |id| *id == marker.id));
        ensure!(is_requested || self.is_due(put), "I13: an expiry marker hides {put:?}");
        Ok(())
    }

    fn check_existence(&self, put: &Write, stored: Option<&Version>) -> anyhow::Result<()> {
        let deletions = self.changes(put, Action::DeleteVersion);
        let Some(stored) = stored else {
            let was_noncurrent = self.writes().any(|it| {
                it.replaces()
                    && it.id != put.id
                    && !it.precedes(put)
                    && it.time.start + DAY * NONCURRENT_DAYS <= self.now
            });
            let is_expired =
                self.is_due(put) || (self.features.expires(self.key) && was_noncurrent);
            ensure!(is_expired || !deletions.is_empty(), "I2: the version of {put:?} is lost");
            return Ok(());
        };
        ensure!(stored.data == Some(put.id), "I5: {stored:?} lacks the data of {put:?}");
        let locks = [self.changes(put, Action::Hold), self.changes(put, Action::Retain)].concat();
        for deletion in deletions.iter().filter(|it| it.is_acknowledged()) {
            let is_void = locks.iter().any(|it| it.site != deletion.site || !it.is_acknowledged());
            ensure!(is_void, "I4: a version exists despite {deletion:?}");
        }
        Ok(())
    }

    fn check_locks(&self, put: &Write, stored: Option<&Version>) -> anyhow::Result<()> {
        let retention =
            self.changes(put, Action::Retain).into_iter().find(|it| it.is_acknowledged());
        ensure!(
            retention.is_none() || stored.is_some_and(|it| it.is_retained),
            "I13: {stored:?} lacks the retention of {retention:?}"
        );
        let (holds, releases) =
            (self.changes(put, Action::Hold), self.changes(put, Action::Release));
        if stored.is_some_and(|it| it.is_held) {
            // A deletion takes an undelivered release with it. If another site's lock then keeps
            // the version, that site's hold stays too.
            let deletions = self.changes(put, Action::DeleteVersion);
            let is_released = |hold: &&Write| {
                hold.is_acknowledged()
                    && !deletions.iter().any(|it| it.site == hold.site)
                    && releases.iter().any(|it| it.site == hold.site && it.supersedes(hold))
            };
            ensure!(!holds.iter().all(is_released), "I2: {stored:?} is held despite {releases:?}");
            return Ok(());
        }
        for hold in holds.iter().filter(|it| it.is_acknowledged()) {
            let is_released = releases.iter().any(|it| self.ledger.may_have_seen(it, hold));
            ensure!(is_released, "I13: {stored:?} lacks the legal hold of {hold:?}");
        }
        Ok(())
    }

    fn check_tag(&self, put: &Write, stored: &Version) -> anyhow::Result<()> {
        // A site that deleted the version has also deleted the tags that it had not sent.
        let deletions = self.changes(put, Action::DeleteVersion);
        let is_safe = |tag: &&Write| {
            deletions.iter().all(|it| {
                self.ledger.has_audit_in(tag.time.end..it.time.start)
                    || self.ledger.has_audit_in(it.time.end..tag.time.start)
            })
        };
        let current = stored.tag.and_then(|id| self.ledger.writes.get(id));
        for tag in self
            .changes(put, Action::Tag)
            .into_iter()
            .filter(|it| it.is_acknowledged() && is_safe(it))
        {
            ensure!(
                current.is_some_and(|it| !tag.supersedes(it)),
                "I2: {stored:?} lacks the tag of {tag:?}"
            );
        }
        Ok(())
    }
}

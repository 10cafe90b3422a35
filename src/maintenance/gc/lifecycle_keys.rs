//! The time at which lifecycle rules next apply to a key, according to this node's rows. The result
//! only schedules the key: an action always follows a quorum listing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::lifecycle::rank_above_current;
use quorate_base::codec::decode_format;
use quorate_base::env::UnixMillis;
use quorate_base::ring::ScanRange;
use quorate_catalog::index::{SHARD_BYTES, abort_time};
use quorate_catalog::stored::{
    ObjectRow, UploadKind, UploadRow, UploadState, VersionContents, VersionLocation, VersionRow,
    VersionState, parse_upload_key, parse_version_key,
};
use quorate_catalog::{Bypass, Succession};
use quorate_cluster::tables::{KeyIntervals, LocalRow, TableId};
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::{
    LifecycleSubject, VersionPosition, class_due, is_expired,
};
use quorate_store::{MetaStore, Visit};
use quorate_store::{NEVER, earliest};

/// The times of the next actions, in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct DueTimes {
    pub(super) versions: u64,
    pub(super) uploads: u64,
}

impl DueTimes {
    pub(super) const NONE: Self = Self { versions: NEVER, uploads: NEVER };

    pub(super) fn first(self) -> u64 {
        self.versions.min(self.uploads)
    }
}

/// The versions of one key that have been visited, newest first.
struct History {
    state: VersionState,
    current: VersionContents,
    succession: Succession,
    /// Whether `succession` has visited the current version.
    has_current: bool,
}

struct Evaluation<'a> {
    bucket: &'a BucketRecord,
    day: Duration,
    default_expiry: Option<Duration>,
    histories: BTreeMap<Bytes, History>,
    due: DueTimes,
}

/// Returns the due times of `keys`. Keys with an unreadable row are due at once, so that the other
/// replicas decide.
pub(super) fn due_times(
    meta: &dyn MetaStore,
    bucket: &BucketRecord,
    keys: &ScanRange,
    day: Duration,
    default_expiry: Option<Duration>,
) -> DueTimes {
    let mut evaluation =
        Evaluation { bucket, day, default_expiry, histories: BTreeMap::new(), due: DueTimes::NONE };
    evaluation.run(meta, keys).map_or(DueTimes { versions: 0, uploads: 0 }, |()| evaluation.due)
}

fn subject_of<'a>(
    key: &'a [u8],
    version: &'a VersionContents,
    rank: VersionPosition,
) -> Option<LifecycleSubject<'a>> {
    Some(LifecycleSubject {
        key: std::str::from_utf8(key).ok()?,
        object: version.object.as_ref().map(|object| (object.size, &object.settings.tags)),
        written: UnixMillis(version.written.millis()),
        rank,
    })
}

impl Evaluation<'_> {
    fn run(&mut self, meta: &dyn MetaStore, keys: &ScanRange) -> Option<()> {
        self.scan(meta, keys, TableId::Objects, Self::add_object)?;
        let has_rows =
            |it: &History| it.state.has_others || it.state.location == VersionLocation::OwnRow;
        if self.histories.values().any(has_rows) {
            self.scan(meta, keys, TableId::Versions, Self::add_version)?;
        }
        for (key, History { current, succession, .. }) in std::mem::take(&mut self.histories) {
            let is_lone = current.object.is_none() && succession.noncurrent == 0;
            let rank = if is_lone { VersionPosition::LoneMarker } else { VersionPosition::Current };
            self.schedule(&current, &subject_of(&key, &current, rank)?);
        }
        if self.default_expiry.is_some()
            || self.bucket.settings.lifecycle.iter().any(|rule| rule.abort_uploads.is_some())
        {
            self.scan(meta, keys, TableId::Uploads, Self::add_upload)?;
        }
        Some(())
    }

    fn scan(
        &mut self,
        meta: &dyn MetaStore,
        keys: &ScanRange,
        table: TableId,
        add: fn(&mut Self, &[u8], &[u8]) -> Option<()>,
    ) -> Option<()> {
        // The second range of the uploads table holds the parts.
        let range =
            KeyIntervals::of_scan_range(keys, table).stored_ranges(b"").into_iter().next()?;
        let mut is_intact = true;
        let scanned = meta.scan(table.family(), &range, &mut |key, value| {
            let sort = key.get(size_of::<u32>() + SHARD_BYTES..).unwrap_or_default();
            is_intact &=
                LocalRow::live_record_in(value).is_none_or(|it| add(self, sort, it).is_some());
            Visit::Next
        });
        scanned.ok().filter(|()| is_intact)
    }

    fn add_object(&mut self, key: &[u8], record: &[u8]) -> Option<()> {
        let row = decode_format::<ObjectRow>(record).ok()?;
        if let Some(state) = VersionState::of(&row) {
            let current = VersionContents::of(&row, &state, Bytes::new());
            self.histories.insert(
                Bytes::copy_from_slice(key),
                History { state, current, succession: Succession::default(), has_current: false },
            );
        }
        Some(())
    }

    fn add_version(&mut self, sort: &[u8], record: &[u8]) -> Option<()> {
        let row = decode_format::<VersionRow>(record).ok()?;
        let withdrawal = row.withdrawal();
        let Some(version) = row.stored else {
            return Some(());
        };
        let (key, name) = parse_version_key(sort)?;
        let history =
            self.histories.get_mut(&key).filter(|it| it.state.is_valid_row(name, &version));
        let Some(history) = history else { return Some(()) };
        if name < history.state.name && !history.has_current {
            history.has_current = true;
            history.succession.pass_current(history.current.effective());
        }
        if name < history.state.name || (name > history.state.name && withdrawal.is_some()) {
            let rank = history.succession.pass_noncurrent(version.effective(), withdrawal);
            let mut subject = subject_of(&key, &version, rank)?;
            if name > history.state.name {
                subject.rank = rank_above_current(self.bucket, &subject, self.day);
            }
            self.schedule(&version, &subject);
        } else if name == history.state.name && history.state.location == VersionLocation::OwnRow {
            history.current = version;
        }
        Some(())
    }

    fn add_upload(&mut self, sort: &[u8], record: &[u8]) -> Option<()> {
        if let UploadKind::Upload {
            initiated,
            state: UploadState::Open | UploadState::Completing { .. },
            ..
        } = decode_format::<UploadRow>(record).ok()?.kind
        {
            let (key, _) = parse_upload_key(sort)?;
            let end =
                abort_time(self.bucket, (key.as_str(), initiated), self.day, self.default_expiry);
            self.due.uploads = self.due.uploads.min(end.map_or(NEVER, |(end, _)| end.0));
        }
        Some(())
    }

    fn schedule(&mut self, version: &VersionContents, subject: &LifecycleSubject<'_>) {
        let (settings, object, day) = (&self.bucket.settings, version.object.as_ref(), self.day);
        let class = object.map(|object| object.class).unwrap_or_default();
        for rule in settings.lifecycle.chunks(1) {
            let due = earliest(|now| {
                let now = UnixMillis(now);
                let is_locked = subject.rank != VersionPosition::Current
                    && object
                        .is_some_and(|it| it.lock.check_deletion(Bypass::Nothing, now).is_err());
                (!is_locked && is_expired(rule, subject, now, day))
                    || class_due((rule, settings.small_objects), (subject, class), now, day)
                        .is_some()
            });
            self.due.versions = self.due.versions.min(due);
        }
    }
}

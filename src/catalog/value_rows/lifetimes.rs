//! The rules that decide which siblings of a key have expired. This module performs no I/O.
//!
//! An opaque value has a fixed expiry time. A counter or a set expires as a whole, at the time that
//! its latest update has set, so a row that lacks this update can look expired although it is not.
//! An update that finds an expired counter or set therefore leaves its siblings in the row, and
//! starts a new *lifetime* beside them. If a merge reveals a renewal, both lifetimes are live and
//! form one value. Expired siblings count toward the size limit of the row, which rejects updates.

use std::collections::BTreeSet;

use quorate_base::causality::Dot;
use quorate_base::env::UnixMillis;
use quorate_base::types::{SortedMap, SortedSet};

use super::key_record::LiveValue;
use super::kv_row::KvRow;
use super::value::{KvType, KvValue};

/// The time for which an expired replica waits for a renewal or a deletion from its source.
const REPLICA_GRACE_MILLIS: u64 = 30 * 86_400_000;

/// Returns the lifetimes that the update which stored `value` has renewed.
fn renewed_by(value: &KvValue) -> &[u64] {
    let listed = value.attributes.as_ref().map(|attributes| &attributes.lifetimes[..]);
    listed.filter(|listed| !listed.is_empty()).unwrap_or(&[0])
}

fn lifetime_of(value: &KvValue) -> u64 {
    renewed_by(value).first().copied().unwrap_or(0)
}

impl KvRow {
    /// Returns all values with the expiry times that apply to them, ordered by dot.
    fn dated(&self) -> impl Iterator<Item = LiveValue<'_>> {
        let mut latest = SortedMap::new();
        for (sibling, value) in self.values().filter(|(_, it)| it.kind() != KvType::Bytes) {
            let update = (sibling.stamp, sibling.dot, value.expires());
            for lifetime in renewed_by(value) {
                let known = latest.entry((value.kind().name(), *lifetime)).or_insert(update);
                *known = update.max(*known);
            }
        }
        self.values().map(move |(sibling, value)| {
            let update = latest.get(&(value.kind().name(), lifetime_of(value)));
            let expires = update.map_or(value.expires(), |update| update.2);
            LiveValue { dot: sibling.dot, stamp: sibling.stamp, value, expires }
        })
    }

    /// Returns the values that have not expired at `now`, ordered by dot.
    pub fn live(&self, now: UnixMillis) -> impl Iterator<Item = LiveValue<'_>> {
        self.dated().filter(move |it| it.expires.is_none_or(|expires| now < expires))
    }

    /// Returns the values that have expired at `now`, unless this row lacks a renewal.
    pub fn expired(&self, now: UnixMillis) -> impl Iterator<Item = LiveValue<'_>> {
        self.dated().filter(move |it| it.expires.is_some_and(|expires| expires <= now))
    }

    /// Returns the latest time up to `now` at which a counter or a set appears to have expired.
    pub fn renewable_expiry(&self, now: UnixMillis) -> Option<UnixMillis> {
        self.expired(now)
            .filter(|it| it.value.kind() != KvType::Bytes)
            .filter_map(|it| it.expires)
            .max()
    }

    /// Returns the time for which the row's counter or set must stay after it has expired.
    pub fn removal_delay_millis(&self) -> u64 {
        let typed = self.values().filter(|(_, value)| value.kind() != KvType::Bytes);
        let latest = typed.map(|(sibling, _)| sibling).max_by_key(|sibling| sibling.stamp);
        if latest.is_some_and(|sibling| sibling.is_replica) { REPLICA_GRACE_MILLIS } else { 0 }
    }

    /// Returns the expired siblings that may be removed even if this row is stale.
    pub fn disposable(&self, now: UnixMillis) -> BTreeSet<Dot> {
        self.expired(now).filter(|it| it.value.kind() == KvType::Bytes).map(|it| it.dot).collect()
    }

    /// Returns the lifetimes that an update of type `kind` at `now` continues or starts.
    pub(super) fn lifetimes_for(&self, kind: KvType, now: UnixMillis) -> Vec<u64> {
        let is_part = |it: &LiveValue<'_>| kind != KvType::Bytes && it.value.kind() == kind;
        let live: SortedSet<u64> =
            self.live(now).filter(is_part).map(|it| lifetime_of(it.value)).collect();
        match live.last() {
            None if self.expired(now).any(|it| is_part(&it)) => vec![now.0],
            None | Some(0) => Vec::new(),
            Some(_) => live.into_iter().collect(),
        }
    }
}

//! Updates of a key with siblings that are based on a read by the gateway. They implement counters
//! and sets, and remove single siblings, which a causal context cannot select.
//!
//! A set has one sibling for each addition, and one empty sibling that marks the set's existence. A
//! counter is the sum of its siblings. Rows of both types merge like any other row.
//!
//! # Invariants
//! 1. The replica merges the gateway's read into its own row. A sibling that the gateway omitted is
//!    therefore removed, and a sibling that the gateway did not see is retained.
//! 2. Only the actor that wrote a counter's siblings replaces them with their sum, and only while
//!    it still holds all of them. No increment is therefore part of two sums. An actor that may have
//!    lost its row is never used again, so this also holds after a purge, a handoff or a restart.
//! 3. A replica never reads the bytes of a value, so they can be encrypted.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use quorate_base::causality::{Dot, Siblings};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{UnixMillis, probe};
use quorate_base::types::SortedMap;
use quorate_cluster::tables::Version;

use super::key_record::LiveValue;
use super::kv_row::{KvRow, KvSibling};
use super::value::{KvType, KvValue};

/// The part of a request that describes the gateway's read. It is never stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiblingUpdate {
    /// The siblings of the read that the update retains. The request's version vector covers all
    /// siblings of the read.
    #[serde(rename = "r")]
    pub retained: Vec<KvSibling>,
    /// The alternatives to the increment of a counter, one for each actor that may apply it.
    #[serde(rename = "s")]
    pub sums: Vec<CounterSum>,
    /// The gateway's time, at which expired siblings are removed.
    #[serde(rename = "t")]
    pub now: UnixMillis,
    /// Whether an expired counter or set stays in the row. Only a gateway of version 0.4.0
    /// that does not know the revisions of all members sends `false`.
    #[serde(rename = "l", default)]
    pub has_lifetimes: bool,
}

/// The sum of the new increment and of one actor's earlier siblings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterSum {
    /// The siblings that the sum replaces.
    #[serde(rename = "d")]
    pub dots: Vec<Dot>,
    /// The value.
    #[serde(rename = "v")]
    pub value: KvValue,
}

/// Returns whether `value` is the sibling that marks the existence of a set.
pub fn is_set_marker(value: &KvValue) -> bool {
    value.kind() == KvType::Set && value.plaintext_length() == 0
}

impl SiblingUpdate {
    /// Returns the row after `request`, given the replica's row and the newly assigned version. Each
    /// new sibling gets a dot of its own.
    pub(crate) fn apply(self, request: KvRow, current: Option<&KvRow>, version: Version) -> KvRow {
        let own = current.map(KvRow::sibling_set).unwrap_or_default();
        let mut seen = request.version.seen.clone();
        if has_bug("update-removes-unobserved") {
            seen.merge(own.seen());
        }
        let retained = self.retained.into_iter().map(|it| (it.dot, it));
        let mut values: Vec<_> = request.siblings.iter().map(|it| it.value.clone()).collect();
        let mut row = request.with_set(own.merge(Siblings::new(retained, seen)), version);
        let removed = match self.has_lifetimes {
            true => row.disposable(self.now),
            false => row.expired(self.now).map(|it| it.dot).collect(),
        };
        row.siblings.retain(|sibling| !removed.contains(&sibling.dot));

        let kind = values.iter().flatten().next().map_or(KvType::Bytes, KvValue::kind);
        let is_part = |it: &LiveValue<'_>| kind != KvType::Bytes && it.value.kind() == kind;
        let parts: Vec<_> = row.live(self.now).filter(is_part).collect();
        let inherited = parts.iter().max_by_key(|it| (it.stamp, it.dot)).and_then(|it| it.expires);
        let parts: BTreeSet<Dot> = parts.iter().map(|it| it.dot).collect();
        let lifetimes = row.lifetimes_for(kind, self.now);
        // The latest update sets the expiry time, even if another cluster's clock was ahead.
        let (mut stamp, mut arrived) = (row.version.stamp, None);
        let latest =
            row.siblings.iter().filter(|it| it.arrived.is_some()).map(|it| it.stamp.time).max();
        if let Some(latest) = latest.filter(|latest| *latest >= stamp.time) {
            (arrived, stamp.time.0) = (Some(stamp.time), latest.0.saturating_add(1));
        }
        if let Some(sum) = self.sums.into_iter().find(|sum| sum.is_applicable(&row, &parts)) {
            probe::sometimes("an actor replaces its increments with their sum");
            row.siblings.retain(|sibling| !sum.dots.contains(&sibling.dot));
            values = vec![Some(sum.value)];
        }
        let is_replaced = |dot, value: &KvValue| parts.contains(&dot) && is_set_marker(value);
        row.siblings.retain(|sibling| {
            sibling.value.as_ref().is_some_and(|it| !is_replaced(sibling.dot, it))
        });

        let mut dot = row.version.dot;
        for mut value in values {
            if let Some(attributes) = value.as_mut().and_then(|value| value.attributes.as_mut()) {
                attributes.expires = attributes.expires.or(inherited);
                attributes.lifetimes.clone_from(&lifetimes);
            }
            row.siblings.push(KvSibling { arrived, ..KvSibling::new(dot, stamp, value) });
            row.version.seen.add(dot);
            row.version.dot = dot;
            dot.counter = dot.counter.saturating_add(1);
        }
        row.siblings.sort_by_key(|sibling| sibling.dot);
        row
    }
}

impl CounterSum {
    /// Returns whether the actor that has assigned the version of `row` may use this sum.
    fn is_applicable(&self, row: &KvRow, live: &BTreeSet<Dot>) -> bool {
        let is_own = |dot: &Dot| dot.actor == row.version.dot.actor;
        self.dots.iter().all(|dot| is_own(dot) && live.contains(dot))
    }
}

/// Groups increments by actor, and returns the dots and the total of each actor that is likely to
/// write again: the latest one of each node, and any that has written since its last sum.
pub fn totals_by_actor(increments: &[(Dot, i128)]) -> Vec<(Vec<Dot>, i128)> {
    let mut by_actor: SortedMap<_, (Vec<Dot>, i128)> = SortedMap::new();
    for (dot, amount) in increments {
        let (dots, total) = by_actor.entry(dot.actor).or_default();
        dots.push(*dot);
        *total = total.saturating_add(*amount);
    }
    let latest: SortedMap<_, _> = by_actor.keys().map(|actor| (actor.node, *actor)).collect();
    by_actor.retain(|actor, (dots, _)| dots.len() > 1 || latest.get(&actor.node) == Some(actor));
    by_actor.into_values().collect()
}

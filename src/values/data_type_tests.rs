//! Property tests that run updates of counters and sets on replicas that merge, restart and read stale
//! rows, and compare the result with a model.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use proptest::prelude::*;

use quorate_base::causality::{Actor, Dot, HybridTime, Stamp};
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::env::UnixMillis;
use quorate_base::types::NodeId;
use quorate_cluster::tables::{Level, Record as _, Version};
use quorate_registry::BucketRecord;

use super::data_types::{decode_amount, member_of};
use super::siblings::{Edits, plan_increment, plan_members};
use quorate_catalog::KvType;
use quorate_catalog::stored::{ATTRIBUTES_FORMAT, Attributes, KvRow, KvValue};

const REPLICAS: usize = 3;

#[derive(Default)]
struct Replicas {
    rows: [Option<KvRow>; REPLICAS],
    boots: [u32; REPLICAS],
    now: u64,
}

fn parts(row: Option<&KvRow>, now: u64) -> Vec<(Dot, Bytes)> {
    let live = row.into_iter().flat_map(|row| row.live(UnixMillis(now)));
    live.map(|live| (live.dot, live.value.bytes.clone().unwrap())).collect()
}

fn value(kind: KvType, expires: Option<u64>, bytes: Bytes) -> KvValue {
    KvValue::new(bytes).with(Attributes {
        kind,
        content_type: None,
        expires: expires.map(UnixMillis),
        lifetimes: Vec::new(),
    })
}

fn sum(row: Option<&KvRow>, now: u64) -> i128 {
    parts(row, now).iter().map(|(_, bytes)| decode_amount(bytes).unwrap()).sum()
}

fn members(row: Option<&KvRow>) -> BTreeSet<String> {
    parts(row, 0).iter().filter_map(|(_, bytes)| member_of(bytes)).map(str::to_owned).collect()
}

fn merged(one: &KvRow, other: &KvRow) -> KvRow {
    one.clone().merge(other.clone())
}

impl Replicas {
    /// Applies edits on replica `at`. They are based on the row of replica `read`.
    fn apply(&mut self, (at, read): (usize, usize), edits: Edits) {
        let bucket = BucketRecord::example(Level::Quorum);
        let request = edits.request(&bucket, self.rows[read].clone(), UnixMillis(self.now));
        let request: KvRow = decode_format(&encode_format(&request).unwrap()).unwrap();
        let node = NodeId::from_bytes([u8::try_from(at).unwrap(); 16]);
        let actor = Actor { node, boot: self.boots[at], stint: 0 };
        let row = request.minted(self.rows[at].as_ref(), &mut |current| {
            let time = HybridTime(current.map_or(0, |current| current.stamp.time.0) + 1);
            Version::succeed(current, actor, Stamp { time, node }, 0)
        });
        self.rows[at] = Some(row);
    }

    fn increment(&mut self, (at, read): (usize, usize), amount: i64, expires: Option<u64>) {
        let encrypt = |bytes| Ok(value(KvType::Counter, expires, bytes));
        let edits = plan_increment(&parts(self.rows[read].as_ref(), self.now), amount, encrypt);
        self.apply((at, read), edits.unwrap());
    }

    fn change(&mut self, (at, read): (usize, usize), add: Option<String>, remove: Option<String>) {
        let lists = (&add.into_iter().collect(), &remove.into_iter().collect());
        let encrypt = |bytes| Ok(value(KvType::Set, None, bytes));
        let edits = plan_members(&parts(self.rows[read].as_ref(), 0), lists, None, encrypt);
        self.apply((at, read), edits.unwrap());
    }

    fn receive(&mut self, at: usize, from: usize) {
        let rows = [&self.rows[at], &self.rows[from]].into_iter().flatten().cloned();
        self.rows[at] = rows.reduce(KvRow::merge);
    }

    /// Checks the laws of the merge on the current rows, and returns the merge of all of them.
    fn converge(&self) -> Option<KvRow> {
        let rows: Vec<_> = self.rows.iter().flatten().collect();
        if let [a, b, c] = rows[..] {
            assert_eq!(merged(a, b), merged(b, a));
            assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
            assert_eq!(&merged(a, a), a);
        }
        rows.into_iter().cloned().reduce(KvRow::merge)
    }
}

fn steps() -> impl Strategy<Value = Vec<(usize, usize, u8, i8)>> {
    prop::collection::vec((0..REPLICAS, 0..REPLICAS, 0_u8..10, any::<i8>()), 0..50)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn counter_includes_every_increment_once(steps in steps()) {
        let (mut replicas, mut expected) = (Replicas::default(), 0);
        for (at, other, kind, amount) in steps {
            match kind {
                0..6 => {
                    replicas.increment((at, other), amount.into(), None);
                    expected += i128::from(amount);
                }
                6 | 7 => replicas.receive(at, other),
                8 => replicas.boots[at] += 1,
                // A fallback node hands off its row, forgets it, and becomes a new actor.
                _ if at != other => {
                    replicas.receive(other, at);
                    replicas.rows[at] = None;
                    replicas.boots[at] += 1;
                }
                _ => {}
            }
        }

        prop_assert_eq!(sum(replicas.converge().as_ref(), 0), expected);
    }

    /// The model is the textbook observed-remove set, which retains the tag of every removed addition.
    #[test]
    fn set_has_the_additions_that_no_removal_observed(steps in steps()) {
        let mut replicas = Replicas::default();
        let mut known: [BTreeMap<usize, String>; REPLICAS] = <_>::default();
        let mut removed = BTreeSet::new();
        for (tag, (at, other, kind, member)) in steps.into_iter().enumerate() {
            let (member, observed) = ((member % 3).to_string(), known[other].clone());
            match kind {
                0..4 => {
                    replicas.change((at, other), Some(member.clone()), None);
                    known[at].insert(tag, member.clone());
                }
                4..7 => replicas.change((at, other), None, Some(member.clone())),
                _ => replicas.receive(at, other),
            }
            if kind < 7 {
                removed.extend(observed.iter().filter(|(_, it)| **it == member).map(|(tag, _)| *tag));
            }
            known[at].extend(observed);
        }

        let remaining = known.into_iter().flatten().filter(|(tag, _)| !removed.contains(tag));
        let expected: BTreeSet<_> = remaining.map(|(_, member)| member).collect();
        prop_assert_eq!(members(replicas.converge().as_ref()), expected);
    }
}

#[test]
fn counter_has_one_sibling_for_each_actor() {
    let mut replicas = Replicas::default();
    for step in 0..30 {
        replicas.increment((step % 3, (step + 2) % 3), 1, None);
    }

    let row = replicas.converge().unwrap();
    assert_eq!((sum(Some(&row), 0), row.siblings.len()), (30, 3));
    assert!(encode_format(&row).unwrap().starts_with(&ATTRIBUTES_FORMAT.to_le_bytes()));
}

#[test]
fn replica_that_missed_a_deletion_does_not_restore_its_increments() {
    let mut replicas = Replicas::default();
    replicas.increment((0, 0), 100, None);
    let removed = parts(replicas.rows[0].as_ref(), 0).iter().map(|(dot, _)| *dot).collect();
    replicas.apply((1, 0), Edits { removed, ..Edits::default() });

    replicas.increment((0, 1), 1, None);

    assert_eq!(sum(replicas.converge().as_ref(), 0), 1);
}

#[test]
fn counter_expires_as_a_whole_and_then_starts_again() {
    let mut replicas = Replicas::default();
    replicas.increment((0, 0), 1, None);
    replicas.increment((1, 0), 2, Some(50));
    replicas.increment((2, 1), 4, None);

    let row = replicas.converge();
    assert_eq!((sum(row.as_ref(), 49), parts(row.as_ref(), 50).len()), (7, 0));
    replicas.now = 50;
    replicas.increment((0, 2), 8, None);
    assert_eq!(sum(replicas.converge().as_ref(), 1_000), 8);
}

#[test]
fn late_renewal_restores_a_counter_after_many_restarts() {
    let mut replicas = Replicas::default();
    for window in 0..300 {
        replicas.now = window * 10;
        replicas.increment((0, 0), 1, Some(replicas.now + 10));
        if window == 5 {
            replicas.increment((1, 0), 100, Some(10_000));
        }
    }

    assert_eq!(sum(replicas.rows[0].as_ref(), replicas.now), 1);
    assert_eq!(sum(replicas.converge().as_ref(), 9_000), 101);
}

#[test]
fn set_with_too_many_hidden_members_rejects_updates() {
    let mut replicas = Replicas::default();
    let rejected = [0, 10, 20, 30, 40].map(|now| {
        replicas.now = now;
        let member = |number: u32| value(KvType::Set, Some(now + 10), number.to_string().into());
        let (before, added) = (replicas.rows[0].clone(), (0..2_000).map(member).collect());
        replicas.apply((0, 0), Edits { added, ..Edits::default() });
        replicas.rows[0].as_ref().unwrap().refusal(before.as_ref()).is_some()
    });

    assert_eq!(rejected, [false, false, false, false, true]);
}

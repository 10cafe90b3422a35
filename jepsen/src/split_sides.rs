//! A network partition scenario. Five nodes are partitioned into groups of two and three, clients
//! write on both sides, and the network is healed.
//!
//! Afterwards, every key of the key-value API must hold the last values of both sides as siblings.
//! In the last-write-wins bucket, every replica must hold the write with the greatest timestamp.
//! The other side's write must be listed and counted as lost exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use quorate_admin::admin_api::WriteInfo;
use quorate_base::env::{Clock, OsClock, Tasks, TokioTasks};
use serde_json::json;
use tokio::sync::oneshot;

use crate::client::Outcome;
use crate::content::BodySizes;
use crate::history::{History, Phase};
use crate::node_location::Tuning;
use crate::scenario::{Options, Verdict};
use crate::testbed::{ClockSource, Testbed, TestbedConfig, between};
use crate::workload::{Completion, Target, Worker, WorkloadContext};

/// The nodes of each side.
const SIDES: [&[usize]; 2] = [&[1, 2], &[3, 4, 5]];

/// Names of the last-write-wins bucket and of the bucket with siblings.
const OBJECTS: &str = "objects";
const VALUES: &str = "values";

/// Number of keys for each API.
const KEYS: usize = 24;

/// Number of clients on each side. Each client writes a separate subset of the keys.
const CLIENTS: usize = 4;

/// Delay before the conflict counters are read. A node counts a lost write only once it is sure
/// that the write was not retried.
const CONFLICT_COUNT_DELAY: Duration = Duration::from_secs(30);

/// Time allowed for a write to reach all replicas.
const REPLICATION_DELAY: Duration = Duration::from_secs(2);

/// The writes of one side to one key of one API.
#[derive(Clone, Debug, Default)]
struct KeyWrites {
    /// All acknowledged writes, in order.
    written: Vec<u64>,
    /// The last acknowledged write.
    acknowledged: Option<u64>,
    /// Indeterminate writes, which may appear next to the acknowledged write or replace it.
    indeterminate: BTreeSet<u64>,
    /// Start and end time of the last write.
    span: (Duration, Duration),
}

impl KeyWrites {
    fn record<T>(&mut self, number: u64, completion: &Completion<T>) {
        match completion {
            Completion::Ok(_) => {
                self.written.push(number);
                self.acknowledged = Some(number);
            }
            Completion::Info => {
                self.indeterminate.insert(number);
            }
            Completion::Fail => {}
        }
    }

    /// Returns whether `found` includes this side's final value. Only a later indeterminate write
    /// may replace the last acknowledged write.
    fn final_value_is_in(&self, found: &BTreeSet<u64>) -> bool {
        self.acknowledged.is_none_or(|last| {
            let mut later = self.indeterminate.range(last + 1..);
            found.contains(&last) || later.any(|number| found.contains(number))
        })
    }

    fn may_be(&self, number: u64) -> bool {
        self.acknowledged == Some(number) || self.indeterminate.contains(&number)
    }

    /// Returns whether this side wrote `number` and later overwrote it.
    fn replaced(&self, number: u64) -> bool {
        self.acknowledged != Some(number) && self.written.contains(&number)
    }
}

/// The lost writes that may be listed for a key that both sides wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConflictPolicy {
    /// Only the last write of the losing side.
    Exact,
    /// The last write of the losing side, and any write that was overwritten by the side that made
    /// it. An unreachable replica can rejoin with such a write after the record of the overwrite is
    /// gone.
    Lenient,
}

/// The writes of one side.
#[derive(Default)]
struct SideWrites {
    objects: BTreeMap<String, KeyWrites>,
    values: BTreeMap<String, KeyWrites>,
    etags: BTreeMap<String, u64>,
    writes: u64,
}

impl SideWrites {
    fn merge(&mut self, other: Self) {
        self.objects.extend(other.objects);
        self.values.extend(other.values);
        self.etags.extend(other.etags);
        self.writes += other.writes;
    }
}

/// Runs the scenario. The network partition lasts for `options.span`.
///
/// # Errors
/// Returns an error if the cluster cannot be created or controlled. Violations are reported in the
/// verdict.
pub async fn split_sides(options: &Options, conflicts: ConflictPolicy) -> anyhow::Result<Verdict> {
    let clock = Arc::new(OsClock::new());
    let testbed_config = TestbedConfig {
        binary: options.binary.clone(),
        nodes: 5,
        spares: 0,
        seed: options.seed,
        tuning: Tuning::Hasty,
        split_size: None,
        clocks: ClockSource::True,
    };
    let testbed = Testbed::build(&testbed_config, Arc::clone(&clock)).await?;
    let outcome = split_and_heal(&testbed, options, conflicts, Arc::clone(&clock)).await;
    let (context, writes) = outcome.inspect_err(|_| testbed.folder().keep())?;
    context.history().finish()?;
    let violations = context.violations();
    let directory = (!violations.is_empty()).then(|| {
        testbed.folder().keep();
        testbed.folder().path().to_owned()
    });
    Ok(Verdict { operations: writes, keys: 2 * KEYS, violations, folder: directory })
}

async fn split_and_heal(
    testbed: &Testbed,
    options: &Options,
    conflicts: ConflictPolicy,
    clock: Arc<OsClock>,
) -> anyhow::Result<(Arc<WorkloadContext>, u64)> {
    let locations = testbed.cluster().places();
    let first = locations.first().context("the cluster has no nodes")?.s3;
    for bucket in [OBJECTS, VALUES] {
        if let Outcome::Fail(reason) | Outcome::Info(reason) =
            testbed.client().create_bucket(first, bucket, Some("quorum")).await
        {
            bail!("cannot create bucket {bucket}: {reason}");
        }
    }
    let path = history_path(testbed, options);
    let file = File::create(&path)
        .with_context(|| format!("cannot create history file {}", path.display()))?;
    let history = History::new(Arc::clone(&clock), Box::new(BufWriter::new(file)));
    let context =
        WorkloadContext::new(testbed.client().clone(), Arc::clone(&clock), locations, history);
    write_initial_values(&context, options.seed).await;
    // The most recent writes may not have reached all replicas yet.
    clock.sleep(REPLICATION_DELAY).await;

    testbed.switch().cut(&between(SIDES[0], SIDES[1]));
    context.history().fault("split", Phase::Begin, None, json!({ "sides": SIDES }));
    let running: Vec<_> =
        SIDES.map(|side| start_writers(&context, side, options.seed, &clock)).into_iter().collect();
    clock.sleep(options.span).await;
    context.stop();
    let mut sides = Vec::new();
    for side in running {
        let mut side_writes = SideWrites::default();
        for client in side {
            side_writes.merge(client.await.context("a test client panicked")?);
        }
        sides.push(side_writes);
    }
    anyhow::ensure!(testbed.switch().figures().cut > 0, "the partition dropped no packet");
    testbed.switch().heal();
    context.history().fault("split", Phase::End, None, json!({ "sides": SIDES }));
    let took = testbed.settle().await?;
    println!(
        "partitioned for {:?}: {} and {} writes on the two sides, {} packets dropped; healed and \
         verified in sync in {:.1} s",
        options.span,
        sides[0].writes,
        sides[1].writes,
        testbed.switch().figures().cut,
        took.as_secs_f64()
    );
    clock.sleep(CONFLICT_COUNT_DELAY).await;
    context.history().begin_final_reads(&context.nodes());
    let mut reader = context.hand(options.seed);
    check_values(&mut reader, &sides).await;
    check_objects(testbed, &mut reader, &sides, conflicts).await?;
    let writes = sides.iter().map(|side_writes| side_writes.writes).sum();
    Ok((context, writes))
}

fn history_path(testbed: &Testbed, options: &Options) -> PathBuf {
    let own = || testbed.folder().path().join("history.jsonl");
    options.history.clone().unwrap_or_else(own)
}

fn key(number: usize) -> String {
    format!("k{number:02}")
}

/// Writes the initial values that both sides see before the network partition.
async fn write_initial_values(context: &Arc<WorkloadContext>, seed: u64) {
    let mut worker = context.hand(seed);
    for number in 0..KEYS {
        let key = key(number);
        let node = 1 + number % context.nodes().len();
        worker.put(Target { node, bucket: OBJECTS, key: &key }, BodySizes::Mixed).await;
        worker.kv_put(Target { node, bucket: VALUES, key: &key }, None).await;
    }
}

/// Starts the clients of one side.
fn start_writers(
    context: &Arc<WorkloadContext>,
    side: &'static [usize],
    seed: u64,
    clock: &Arc<OsClock>,
) -> Vec<oneshot::Receiver<SideWrites>> {
    let start = |client: usize| {
        let (sender, ended) = oneshot::channel();
        let keys = (0..KEYS).filter(|number| number % CLIENTS == client).map(key).collect();
        let writer = Writer {
            worker: context.hand(seed),
            side,
            keys,
            clock: Arc::clone(clock),
            side_writes: SideWrites::default(),
        };
        let work = async move {
            // The receiver is gone if the run was aborted.
            let _ = sender.send(writer.work().await);
        };
        TokioTasks::current().spawn("writer", Box::pin(work)).detach();
        ended
    };
    (0..CLIENTS).map(start).collect()
}

struct Writer {
    worker: Worker,
    side: &'static [usize],
    keys: Vec<String>,
    clock: Arc<OsClock>,
    side_writes: SideWrites,
}

impl Writer {
    async fn work(mut self) -> SideWrites {
        let keys = self.keys.clone();
        while !self.worker.ground().is_stopping() {
            for key in &keys {
                let node = self.worker.pick(self.side).unwrap_or(1);
                self.write_object(node, key).await;
                self.write_value(node, key).await;
            }
            self.worker.rest(Duration::from_millis(50)).await;
        }
        self.side_writes
    }

    async fn write_object(&mut self, node: usize, key: &str) {
        let began = self.clock.monotonic().0;
        let at = Target { node, bucket: OBJECTS, key };
        let (number, completion) = self.worker.put(at, BodySizes::Mixed).await;
        if let Completion::Ok(Some(etag)) = &completion {
            self.side_writes.etags.insert(etag.clone(), number);
        }
        let key_writes = self.side_writes.objects.entry(key.to_owned()).or_default();
        key_writes.record(number, &completion);
        key_writes.span = (began, self.clock.monotonic().0);
        self.side_writes.writes += 1;
    }

    /// Reads the key and overwrites the values that were read. If this side has no replica of the
    /// key, reads fail until the side has written it. The first write then has no causal context.
    async fn write_value(&mut self, node: usize, key: &str) {
        let at = Target { node, bucket: VALUES, key };
        let read = self.worker.kv_get(at, None).await;
        let key_writes = self.side_writes.values.entry(key.to_owned()).or_default();
        if read.is_none() && key_writes.acknowledged.is_some() {
            return;
        }
        let causal_context = read.and_then(|read| read.context);
        let (number, completion) = self.worker.kv_put(at, causal_context.as_deref()).await;
        key_writes.record(number, &completion);
        self.side_writes.writes += 1;
    }
}

/// Checks that every node returns the last values of both sides as siblings.
async fn check_values(reader: &mut Worker, sides: &[SideWrites]) {
    let context = Arc::clone(reader.ground());
    let mut pairs = 0;
    for key in (0..KEYS).map(key) {
        let writes_by_side: Vec<KeyWrites> =
            sides.iter().filter_map(|side_writes| side_writes.values.get(&key).cloned()).collect();
        for node in context.nodes() {
            let at = Target { node, bucket: VALUES, key: &key };
            for level in ["eventual", "all"] {
                let Some(read) = reader.kv_get(at, Some(level)).await else {
                    context
                        .violation(format!("cannot read {key} at level {level} through n{node}"));
                    continue;
                };
                let found: BTreeSet<u64> = read.numbers.iter().copied().collect();
                if !writes_by_side.iter().all(|key_writes| key_writes.final_value_is_in(&found)) {
                    context.violation(format!(
                        "{key} through n{node}: {found:?} lacks the last write of one side; \
                         writes: {writes_by_side:?}"
                    ));
                }
                let is_unexpected = |number: &&u64| {
                    !writes_by_side.iter().any(|key_writes| key_writes.may_be(**number))
                };
                if let Some(other) = found.iter().find(is_unexpected) {
                    context.violation(format!(
                        "{key} through n{node}: the read returned overwritten value {other}"
                    ));
                }
            }
        }
        pairs += usize::from(
            writes_by_side.iter().filter(|key_writes| key_writes.acknowledged.is_some()).count()
                == 2,
        );
    }
    println!("key-value: {pairs} of {KEYS} keys were written on both sides and hold both values");
    if pairs < KEYS / 2 {
        context.violation(format!("too few keys were written on both sides: {pairs}"));
    }
}

/// Conflict statistics over all objects.
#[derive(Default)]
struct ConflictStats {
    /// Number of writes listed as lost.
    listed: usize,
    /// Number of keys that both sides wrote.
    both: usize,
    /// Number of keys for which the last write of each side is known.
    checked: usize,
    /// Number of writes that are listed as lost although the side that made them had overwritten
    /// them.
    replaced: usize,
}

/// Checks that every replica holds the write with the greatest timestamp, and that the other side's
/// last write is listed and counted as lost.
async fn check_objects(
    testbed: &Testbed,
    reader: &mut Worker,
    sides: &[SideWrites],
    conflicts: ConflictPolicy,
) -> anyhow::Result<()> {
    let context = Arc::clone(reader.ground());
    let mut stats = ConflictStats::default();
    for key in (0..KEYS).map(key) {
        let history = testbed.object_history(OBJECTS, &key).await?;
        if !history.unheard.is_empty() {
            context.violation(format!("{key}: nodes {:?} did not respond", history.unheard));
        }
        let Some(current) = &history.current else {
            context.violation(format!("{key} does not exist"));
            continue;
        };
        read_everywhere(reader, &key, current).await;
        check_lost_writes(&context, sides, &key, (current, &history.lost), conflicts, &mut stats);
    }
    let counted = testbed.metric("quorate_lww_conflicts_total").await?;
    let sum: f64 = counted.iter().sum();
    let ConflictStats { listed, both, checked, replaced } = stats;
    println!(
        "objects: {both} of {KEYS} keys were written on both sides (checked, because no write \
         was indeterminate: {checked}); writes listed as lost: {listed} (overwritten by their own \
         side: {replaced}); conflicts counted: {sum} (by node: {counted:?})"
    );
    if (sum - listed as f64).abs() > 0.5 {
        context.violation(format!(
            "the number of listed lost writes is {listed}, but the conflict counters total {sum}"
        ));
    }
    Ok(())
}

/// Reads one object through every node at the levels `eventual` and `all`.
async fn read_everywhere(reader: &mut Worker, key: &str, current: &WriteInfo) {
    let context = Arc::clone(reader.ground());
    for node in context.nodes() {
        let at = Target { node, bucket: OBJECTS, key };
        for level in ["eventual", "all"] {
            let read = reader.get(at, BodySizes::Mixed, Some(level)).await;
            if !matches!(&read, Some((Some(_), etag)) if *etag == current.etag) {
                let current_write = &current.etag;
                context.violation(format!(
                    "{key} at level {level} through n{node}: read {read:?}, but the current ETag \
                     is {current_write:?}"
                ));
            }
        }
    }
}

fn check_lost_writes(
    context: &WorkloadContext,
    sides: &[SideWrites],
    key: &str,
    (current, listed): (&WriteInfo, &[WriteInfo]),
    conflicts: ConflictPolicy,
    stats: &mut ConflictStats,
) {
    for lost in listed {
        if lost.stamp >= current.stamp || lost.lost_to.as_ref() > Some(&current.stamp) {
            context.violation(format!(
                "{key}: lost write {lost:?} is newer than current write {current:?}"
            ));
        }
    }
    let writes_by_side: Vec<&KeyWrites> =
        sides.iter().filter_map(|side_writes| side_writes.objects.get(key)).collect();
    let number = |write: &WriteInfo| {
        let etag = write.etag.as_ref()?;
        sides.iter().find_map(|side_writes| side_writes.etags.get(etag)).copied()
    };
    let lost: Vec<Option<u64>> = listed.iter().map(number).collect();
    if let Some(message) = check_object(&writes_by_side, number(current), &lost, conflicts) {
        context.violation(format!("{key}: {message}"));
    }
    let replaced =
        |number: &u64| writes_by_side.iter().any(|key_writes| key_writes.replaced(*number));
    stats.replaced += lost.iter().flatten().filter(|number| replaced(number)).count();
    stats.listed += listed.len();
    stats.both +=
        writes_by_side.iter().filter(|key_writes| key_writes.acknowledged.is_some()).count() / 2;
    stats.checked += usize::from(last_writes(&writes_by_side).is_some());
}

/// Returns the last write of each side if both are known. An indeterminate write has no known ETag,
/// so it makes any result possible.
fn last_writes(writes_by_side: &[&KeyWrites]) -> Option<(u64, u64)> {
    let [one, other] = writes_by_side else { return None };
    let is_known = one.indeterminate.is_empty() && other.indeterminate.is_empty();
    one.acknowledged.zip(other.acknowledged).filter(|_| is_known)
}

/// Checks the current write and the `lost` writes of an object, and describes the first violation.
/// A write is `None` if its ETag is unknown.
fn check_object(
    writes_by_side: &[&KeyWrites],
    current_write: Option<u64>,
    lost: &[Option<u64>],
    conflicts: ConflictPolicy,
) -> Option<String> {
    let (a, b) = last_writes(writes_by_side)?;
    let [one, other] = writes_by_side else { return None };
    let current_write =
        current_write.filter(|current_write| *current_write == a || *current_write == b);
    let Some(current_write) = current_write else {
        return Some(format!(
            "the current write is neither {a} nor {b}, the last writes of the two sides"
        ));
    };
    let (winner, loser) = if current_write == a { (one, other) } else { (other, one) };
    if loser.span.0 > winner.span.1 {
        return Some(format!(
            "of the writes {a} and {b}, {current_write} won although the other began later"
        ));
    }
    let loser = if current_write == a { b } else { a };
    let mut others: Vec<Option<u64>> = lost.to_vec();
    let Some(index) = others.iter().position(|lost| *lost == Some(loser)) else {
        return Some(format!("write {loser} lost to write {current_write} but is not listed"));
    };
    others.remove(index);
    if conflicts == ConflictPolicy::Exact && !others.is_empty() {
        return Some(format!(
            "{others:?} are listed as lost in addition to {loser}, which lost to {current_write}"
        ));
    }
    let replaced =
        |lost: &Option<u64>| lost.is_some_and(|lost| one.replaced(lost) || other.replaced(lost));
    let unexpected = others.iter().find(|lost| !replaced(lost))?;
    Some(format!("{unexpected:?} is listed as lost, but no side wrote and then overwrote it"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{ConflictPolicy, KeyWrites, check_object, last_writes};

    fn key_writes(number: u64, from: u64, to: u64) -> KeyWrites {
        let span = (Duration::from_secs(from), Duration::from_secs(to));
        let written = vec![number - 1, number];
        KeyWrites { written, acknowledged: Some(number), span, ..KeyWrites::default() }
    }

    #[test]
    fn later_write_wins_and_the_other_is_listed() {
        let (one, other) = (key_writes(7, 1, 2), key_writes(9, 3, 4));
        let check = |current_write, numbers: &[u64]| {
            let lost: Vec<Option<u64>> = numbers.iter().copied().map(Some).collect();
            check_object(&[&one, &other], current_write, &lost, ConflictPolicy::Exact)
        };

        assert_eq!(check(Some(9), &[7]), None);
        assert!(check(Some(9), &[]).unwrap().contains("not listed"));
        assert!(check(Some(7), &[9]).unwrap().contains("began later"));
        assert!(check(Some(8), &[7]).unwrap().contains("neither"));
        assert!(check(None, &[7]).unwrap().contains("neither"));
    }

    #[test]
    fn either_concurrent_write_may_win() {
        let (one, other) = (key_writes(7, 1, 4), key_writes(9, 2, 3));

        for (current_write, lost) in [(7, 9), (9, 7)] {
            let lost = [Some(lost)];
            let check =
                check_object(&[&one, &other], Some(current_write), &lost, ConflictPolicy::Exact);
            assert_eq!(check, None);
        }
    }

    #[test]
    fn extra_lost_writes_must_have_been_overwritten_by_their_side() {
        let (one, other) = (key_writes(7, 1, 2), key_writes(19, 3, 4));
        let check = |lost: &[Option<u64>], conflicts| {
            check_object(&[&one, &other], Some(19), lost, conflicts)
        };

        assert_eq!(check(&[Some(7), Some(6)], ConflictPolicy::Lenient), None);
        assert!(
            check(&[Some(7), Some(6)], ConflictPolicy::Exact).unwrap().contains("in addition to 7")
        );
        // The cases are a duplicate, a write that never happened, and an unknown ETag.
        for unexpected in [Some(7), Some(3), None] {
            let message = check(&[Some(7), unexpected], ConflictPolicy::Lenient).unwrap();
            assert!(message.contains("no side wrote"), "{message}");
        }
    }

    #[test]
    fn siblings_must_include_the_last_write_of_a_side() {
        let mut side = key_writes(7, 1, 2);

        assert!(side.final_value_is_in(&[3, 7].into()));
        assert!(!side.final_value_is_in(&[3].into()));
        side.indeterminate.insert(8);
        assert!(side.final_value_is_in(&[3, 8].into()));
        assert!(side.may_be(8) && !side.may_be(3));
    }

    #[test]
    fn earlier_indeterminate_write_does_not_excuse_a_lost_write() {
        let mut side = key_writes(9, 1, 2);
        side.indeterminate.insert(5);

        assert!(!side.final_value_is_in(&[5].into()));
        assert!(side.final_value_is_in(&[5, 9].into()));
        assert!(last_writes(&[&side, &key_writes(7, 1, 2)]).is_none());
        assert_eq!(last_writes(&[&key_writes(9, 1, 2), &key_writes(7, 1, 2)]), Some((9, 7)));
    }
}

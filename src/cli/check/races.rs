//! Concurrency checks, which test whether a condition still holds at the moment its write takes
//! effect.

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;

use quorate_base::types::with_causes;
use quorate_network::client::Condition;

use super::client::{CheckClient, WriteOutcome};
use super::finding::{CheckFailure, CheckResult, Finding, Requirement, Verdict, conclude};
use super::rules::describe_read;

/// Maximum number of attempts per client for each required increment. When clients race for an
/// increment, all but one of them may fail.
const ATTEMPTS_PER_INCREMENT: u64 = 4;
/// Maximum number of clients in the counter check. Only one client can win each increment, so more
/// clients would reveal nothing new.
const MAX_COUNTER_CLIENTS: u32 = 32;

/// Makes the clients race to create each key, and checks that at most one client wins each race.
pub(super) async fn check_concurrent_creates(
    client: &CheckClient,
    keys: u32,
    clients: u32,
) -> Finding {
    conclude("racing creators", Requirement::Required, race(client, keys, clients).await)
}

async fn race(client: &CheckClient, keys: u32, clients: u32) -> CheckResult {
    let race_key = |number: u32| client.key(&format!("raced/{number}"));
    // Each client reads first. The read opens a connection that is then reused, so the writes are
    // sent at the same time.
    let first = race_key(0);
    join_all((0..clients).map(|_| client.read(&first))).await;
    let (mut won, mut unacknowledged) = (0, 0);
    for number in 0..keys {
        let key = race_key(number);
        let writes = (0..clients)
            .map(|creator| client.put(&key, format!("creator {creator}"), Condition::Absent));
        let outcomes = join_all(writes).await;
        match verify_race(client, &key, &outcomes).await? {
            RaceOutcome::Won => won += 1,
            RaceOutcome::WonUnacknowledged => unacknowledged += 1,
            RaceOutcome::NoWinner => {}
        }
    }
    let races_with_winner = won + unacknowledged;
    match races_with_winner {
        0 => {
            Err(CheckFailure(Verdict::Unclear, format!("no client won a race (races run: {keys})")))
        }
        _ => Ok(format!(
            "keys: {keys}, clients per key: {clients}, races with one winner: {races_with_winner} \
             ({unacknowledged} unacknowledged), without a winner: {}",
            keys - races_with_winner
        )),
    }
}

/// Outcome of the race for one key.
enum RaceOutcome {
    /// One client received a success response.
    Won,
    /// A write took effect, but its response was lost.
    WonUnacknowledged,
    /// No write is visible.
    NoWinner,
}

async fn verify_race(
    client: &CheckClient,
    key: &str,
    outcomes: &[WriteOutcome],
) -> Result<RaceOutcome, CheckFailure> {
    let broken = |description: String| Err(CheckFailure(Verdict::Broken, description));
    let creators_with = |predicate: fn(&WriteOutcome) -> bool| -> Vec<String> {
        let matching = outcomes.iter().enumerate().filter(|(_, outcome)| predicate(outcome));
        matching.map(|(creator, _)| format!("creator {creator}")).collect()
    };
    for outcome in outcomes {
        if let WriteOutcome::Unsupported(kind) = outcome {
            return Err(CheckFailure(Verdict::NotServed, kind.clone()));
        }
    }
    let winners = creators_with(|outcome| *outcome == WriteOutcome::Applied);
    let in_doubt = creators_with(|outcome| matches!(outcome, WriteOutcome::Unknown(_)));
    if winners.len() > 1 {
        return broken(format!("{} clients created the same key successfully", winners.len()));
    }
    let candidates = if winners.is_empty() { &in_doubt } else { &winners };
    let reads = client.read_everywhere(key).await;
    let reads =
        reads.map_err(|error| CheckFailure(Verdict::Unclear, with_causes(error.as_ref())))?;
    // A write with an unknown outcome may still take effect during these reads. Once a read has
    // returned a value, however, all later reads must return the same value.
    let mut last_read: Option<(&str, &str)> = None;
    for (via, read) in &reads {
        let found = describe_read(read.as_ref());
        let text = read.as_ref().map(|object| &*object.text);
        if let Some((before, first)) = last_read.filter(|(_, first)| text != Some(*first)) {
            return broken(format!(
                "{before} returned '{first}', but {via} later returned {found}"
            ));
        }
        let is_allowed = match text {
            Some(text) => candidates.iter().any(|creator| creator == text),
            None => winners.is_empty(),
        };
        if !is_allowed {
            let matching = winners.first().map_or("no client", |matching| matching);
            return broken(format!(
                "{matching} received a success response, but {via} returned {found}"
            ));
        }
        last_read = text.map(|text| (&**via, text));
    }
    Ok(match last_read {
        _ if !winners.is_empty() => RaceOutcome::Won,
        Some(_) => RaceOutcome::WonUnacknowledged,
        None => RaceOutcome::NoWinner,
    })
}

/// Makes the clients increment one counter with compare-and-swap, and checks that no increment is
/// lost.
pub(super) async fn check_concurrent_increments(
    client: &CheckClient,
    times: u32,
    clients: u32,
) -> Finding {
    let clients = clients.min(MAX_COUNTER_CLIENTS);
    let observation = run_counter(client, u64::from(times), u64::from(clients)).await;
    conclude("racing counters", Requirement::Required, observation)
}

/// Combined results of all clients in the counter check.
#[derive(Default)]
struct Tally {
    acknowledged: AtomicU64,
    in_doubt: AtomicU64,
    rejected: AtomicU64,
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

async fn run_counter(client: &CheckClient, times: u64, clients: u64) -> CheckResult {
    let key = client.key("counter");
    let created = client.put(&key, "0".to_owned(), Condition::Absent).await;
    let is_lost = matches!(created, WriteOutcome::Unknown(_));
    if created != WriteOutcome::Applied && !(is_lost && is_zero(client, &key).await) {
        return Err(CheckFailure(
            Verdict::Unclear,
            format!("cannot create the counter: {created:?}"),
        ));
    }
    let tally = Tally::default();
    let work = (0..clients).map(|number| run_counter_client(client, &key, (number, times), &tally));
    for result in join_all(work).await {
        result?;
    }
    let read = client.read(&key).await;
    let read = read.map_err(|error| CheckFailure(Verdict::Unclear, with_causes(error.as_ref())))?;
    let found = describe_read(read.as_ref());
    let total = read.and_then(|object| value_of(&object.text)).unwrap_or(0);
    let (acknowledged, in_doubt) =
        (tally.acknowledged.load(Ordering::Relaxed), tally.in_doubt.load(Ordering::Relaxed));
    let observation = format!(
        "increments: {acknowledged} acknowledged, {in_doubt} with unknown outcome, {} rejected; \
         final counter: {found}",
        tally.rejected.load(Ordering::Relaxed)
    );
    match (acknowledged..=acknowledged + in_doubt).contains(&total) {
        false => Err(CheckFailure(Verdict::Broken, observation)),
        true if acknowledged == 0 => Err(CheckFailure(Verdict::Unclear, observation)),
        true => Ok(observation),
    }
}

/// Returns whether the counter exists with the value 0. This is used when the response to its
/// creation was lost.
async fn is_zero(client: &CheckClient, key: &str) -> bool {
    client.read(key).await.is_ok_and(|read| read.is_some_and(|object| object.text == "0"))
}

/// Increments the counter repeatedly until all clients together have made `times` increments.
async fn run_counter_client(
    client: &CheckClient,
    key: &str,
    (number, times): (u64, u64),
    tally: &Tally,
) -> Result<(), CheckFailure> {
    for attempt in 0..times * ATTEMPTS_PER_INCREMENT {
        if tally.acknowledged.load(Ordering::Relaxed) >= times {
            break;
        }
        let Ok(Some(object)) = client.read(key).await else { continue };
        let Some(value) = value_of(&object.text) else { continue };
        // Each body is unique, because two writes of the same value would otherwise have the same
        // ETag.
        let text = format!("{} by client {number} in attempt {attempt}", value + 1);
        match client.put(key, text, Condition::Matches(&object.etag)).await {
            WriteOutcome::Applied => increment(&tally.acknowledged),
            WriteOutcome::ConditionFailed(_) => increment(&tally.rejected),
            WriteOutcome::Unknown(_) => increment(&tally.in_doubt),
            WriteOutcome::Unsupported(kind) => return Err(CheckFailure(Verdict::NotServed, kind)),
        }
    }
    Ok(())
}

fn value_of(text: &str) -> Option<u64> {
    text.split(' ').next()?.parse().ok()
}

//! Concurrency checks, which test whether a condition still holds at the moment its write takes
//! effect.

use std::cell::Cell;

use futures_util::future::join_all;

use crate::client::Condition;
use crate::types::with_causes;

use super::client::{CheckClient, Ending};
use super::finding::{Finding, Need, Seen, Stopped, Verdict, conclude};
use super::rules::shown;

/// Attempts per client for each required increment. All clients but one may lose each attempt.
const TRIES: u64 = 4;
/// Maximum number of clients in the counter check. Only one client can win each increment, so more
/// clients would reveal nothing new.
const COUNTERS_MAX: u32 = 32;

/// Has the clients race to create each key, and checks that at most one of them wins.
pub(super) async fn creators(client: &CheckClient, keys: u32, clients: u32) -> Finding {
    conclude("racing creators", Need::Required, race(client, keys, clients).await)
}

async fn race(client: &CheckClient, keys: u32, clients: u32) -> Seen {
    let raced = |number: u32| client.key(&format!("raced/{number}"));
    // Each client reads first. The read opens a connection that is then reused, so the writes are
    // sent at the same time.
    let first = raced(0);
    join_all((0..clients).map(|_| client.read(&first))).await;
    let (mut won, mut untold) = (0, 0);
    for number in 0..keys {
        let key = raced(number);
        let creators = (0..clients)
            .map(|creator| client.put(&key, format!("creator {creator}"), Condition::Absent));
        let endings = join_all(creators).await;
        match judge(client, &key, &endings).await? {
            Race::Won => won += 1,
            Race::Untold => untold += 1,
            Race::Open => {}
        }
    }
    let had_one = won + untold;
    match had_one {
        0 => Err(Stopped(Verdict::Unclear, format!("no client won a race (races run: {keys})"))),
        _ => Ok(format!(
            "keys: {keys}, clients per key: {clients}, races with one winner: {had_one} \
             ({untold} unacknowledged), without a winner: {}",
            keys - had_one
        )),
    }
}

/// Outcome of the race for one key.
enum Race {
    /// One client received a success response.
    Won,
    /// A write took effect, but its response was lost.
    Untold,
    /// No write is visible.
    Open,
}

async fn judge(client: &CheckClient, key: &str, endings: &[Ending]) -> Result<Race, Stopped> {
    let broken = |what: String| Err(Stopped(Verdict::Broken, what));
    let who = |wanted: fn(&Ending) -> bool| -> Vec<String> {
        let told = endings.iter().enumerate().filter(|(_, ending)| wanted(ending));
        told.map(|(creator, _)| format!("creator {creator}")).collect()
    };
    for ending in endings {
        if let Ending::NotServed(kind) = ending {
            return Err(Stopped(Verdict::NotServed, kind.clone()));
        }
    }
    let winners = who(|ending| *ending == Ending::Done);
    let in_doubt = who(|ending| matches!(ending, Ending::InDoubt(_)));
    if winners.len() > 1 {
        return broken(format!("{} clients created the same key successfully", winners.len()));
    }
    let may_stand = if winners.is_empty() { &in_doubt } else { &winners };
    let reads = client.read_everywhere(key).await;
    let reads = reads.map_err(|error| Stopped(Verdict::Unclear, with_causes(error.as_ref())))?;
    // A write with an unknown outcome may still take effect, up to the first read that returns a
    // value.
    let mut standing: Option<(&str, &str)> = None;
    for (via, read) in &reads {
        let found = shown(read.as_ref());
        let text = read.as_ref().map(|object| &*object.text);
        if let Some((before, first)) = standing.filter(|(_, first)| text != Some(*first)) {
            return broken(format!(
                "{before} returned '{first}', but {via} later returned {found}"
            ));
        }
        let stands = match text {
            Some(text) => may_stand.iter().any(|creator| creator == text),
            None => winners.is_empty(),
        };
        if !stands {
            let told = winners.first().map_or("no client", |winner| winner);
            return broken(format!(
                "{told} received a success response, but {via} returned {found}"
            ));
        }
        standing = text.map(|text| (&**via, text));
    }
    Ok(match standing {
        _ if !winners.is_empty() => Race::Won,
        Some(_) => Race::Untold,
        None => Race::Open,
    })
}

/// Has the clients increment one counter with compare-and-swap, and checks that no increment is
/// lost.
pub(super) async fn counter(client: &CheckClient, times: u32, clients: u32) -> Finding {
    let clients = clients.min(COUNTERS_MAX);
    let seen = count(client, u64::from(times), u64::from(clients)).await;
    conclude("racing counters", Need::Required, seen)
}

/// Combined results of all clients in the counter check.
#[derive(Default)]
struct Tally {
    acknowledged: Cell<u64>,
    in_doubt: Cell<u64>,
    lost: Cell<u64>,
}

fn one_more(cell: &Cell<u64>) {
    cell.set(cell.get() + 1);
}

async fn count(client: &CheckClient, times: u64, clients: u64) -> Seen {
    let key = client.key("counter");
    let created = client.put(&key, "0".to_owned(), Condition::Absent).await;
    let is_lost = matches!(created, Ending::InDoubt(_));
    if created != Ending::Done && !(is_lost && is_zero(client, &key).await) {
        return Err(Stopped(Verdict::Unclear, format!("cannot create the counter: {created:?}")));
    }
    let tally = Tally::default();
    let work = (0..clients).map(|number| raise(client, &key, (number, times), &tally));
    for ended in join_all(work).await {
        ended?;
    }
    let read = client.read(&key).await;
    let read = read.map_err(|error| Stopped(Verdict::Unclear, with_causes(error.as_ref())))?;
    let found = shown(read.as_ref());
    let total = read.and_then(|object| value_of(&object.text)).unwrap_or(0);
    let (acknowledged, in_doubt) = (tally.acknowledged.get(), tally.in_doubt.get());
    let seen = format!(
        "increments: {acknowledged} acknowledged, {in_doubt} with unknown outcome, {} rejected; \
         final counter: {found}",
        tally.lost.get()
    );
    match (acknowledged..=acknowledged + in_doubt).contains(&total) {
        false => Err(Stopped(Verdict::Broken, seen)),
        true if acknowledged == 0 => Err(Stopped(Verdict::Unclear, seen)),
        true => Ok(seen),
    }
}

/// Returns whether the counter exists with the value 0. This is used when the response to its
/// creation was lost.
async fn is_zero(client: &CheckClient, key: &str) -> bool {
    client.read(key).await.is_ok_and(|read| read.is_some_and(|object| object.text == "0"))
}

/// Increments the counter repeatedly until all clients together have made `times` increments.
async fn raise(
    client: &CheckClient,
    key: &str,
    (number, times): (u64, u64),
    tally: &Tally,
) -> Result<(), Stopped> {
    for attempt in 0..times * TRIES {
        if tally.acknowledged.get() >= times {
            break;
        }
        let Ok(Some(object)) = client.read(key).await else { continue };
        let Some(value) = value_of(&object.text) else { continue };
        // Each body is unique, because two writes of the same value would otherwise have the same
        // ETag.
        let text = format!("{} by client {number} in attempt {attempt}", value + 1);
        match client.put(key, text, Condition::Matches(&object.etag)).await {
            Ending::Done => one_more(&tally.acknowledged),
            Ending::NotMet(_) => one_more(&tally.lost),
            Ending::InDoubt(_) => one_more(&tally.in_doubt),
            Ending::NotServed(kind) => return Err(Stopped(Verdict::NotServed, kind)),
        }
    }
    Ok(())
}

fn value_of(text: &str) -> Option<u64> {
    text.split(' ').next()?.parse().ok()
}

//! Randomized tests in which three sites accept writes while nodes and links fail. The sites must
//! converge, lose no acknowledged version, and never show a deleted object again.
//!
//! `QUORATE_SITE_SEEDS` sets the number of seeds, which is one by default.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use quorate_catalog::CatalogError;
use quorate_registry::Versioning;

use crate::strong::harness::id;

use super::sites::{CHUNK_BYTES, Client, Link, PURGE_SECONDS, Sites, padded, with_sites};

const SITES: usize = 3;
const KEYS: [&str; 4] = ["a", "b", "c", "d"];
const FAULT_ROUNDS: usize = 24;

/// The facts that the clients have established. Every object has a unique text.
#[derive(Default)]
struct History {
    /// The texts whose PUT was acknowledged.
    written: BTreeSet<String>,
    /// The texts whose deletion was attempted.
    doomed: BTreeSet<String>,
    /// The texts that were deleted or overwritten, with the site that acknowledged it.
    gone: BTreeSet<(String, usize)>,
}

/// One randomly chosen request.
struct Request {
    name: &'static str,
    /// A number below 10 that selects the operation.
    operation: u64,
    text: String,
    size: usize,
    /// A number that selects a version.
    choice: usize,
}

/// Reads an object, and then replaces, tags or deletes it.
async fn perform(
    client: Client,
    request: Request,
    history: Arc<Mutex<History>>,
) -> Result<(), CatalogError> {
    let Request { name, operation, text, size, choice } = request;
    let gone = history.lock().gone.clone();
    let versions = client.versions(name).await?;
    let chosen = versions.get(choice % versions.len().max(1));
    let version = chosen.map(|it| it.id);
    let is_versioned = client.is_versioned();
    let seen = client.read(name, version).await?;
    if let Some(seen) = &seen {
        assert!(!gone.contains(&(seen.clone(), client.site)), "'{seen}' has returned");
    }
    let removes = match operation {
        0..=3 => {
            client.put(name, &padded(&text, size)).await?;
            history.lock().written.insert(text);
            !is_versioned
        }
        4 | 5 => client.tag(name, version, &text).await.map(|()| false)?,
        6 => client.delete(name, None).await.map(|()| !is_versioned)?,
        // A version that the read did not find could arrive before the deletion.
        _ if is_versioned && chosen.is_none_or(|it| seen.is_none() && !it.is_marker) => false,
        _ => {
            history.lock().doomed.extend(seen.clone());
            client.delete(name, version).await.map(|()| true)?
        }
    };
    history.lock().gone.extend(seen.filter(|_| removes).map(|seen| (seen, client.site)));
    Ok(())
}

async fn run_client(sites: &Sites, index: usize, history: &Arc<Mutex<History>>, stop: &AtomicBool) {
    let site = index % SITES;
    for number in 0_u32.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        // The last key is rarely used, so that its tombstones live long enough to be purged.
        let name = KEYS[if sites.draw(25) == 0 { 3 } else { sites.pick(3) }];
        let request = Request {
            name,
            operation: sites.draw(10),
            text: format!("{index}-{number}"),
            size: [10, 10, 2000, 2 * CHUNK_BYTES + 1][sites.pick(4)],
            choice: sites.pick(1000),
        };
        let history = Arc::clone(history);
        let work = |catalog| perform(Client { catalog, site }, request, history).boxed();
        drop(sites.on_node(sites.any_node(), work).await);
        sites.sleep_millis(sites.draw(3000)).await;
    }
}

async fn inject_faults(sites: &Sites) {
    let cluster = sites.cluster();
    let network = cluster.world().network();
    for _ in 0..FAULT_ROUNDS {
        let route = (sites.pick(SITES), sites.pick(SITES));
        sites.set_link(route, if sites.draw(2) == 0 { Link::Down } else { Link::Unreliable });
        let (victim, fault) = (id(sites.any_node()), sites.draw(6));
        let others = (1..=3).map(id).filter(|it| *it != victim);
        let pairs = || others.clone().flat_map(|other| [(victim, other), (other, victim)]);
        match fault {
            0 => cluster.crash(victim),
            1 => pairs().for_each(|(from, to)| network.cut(from, to)),
            _ => {}
        }
        sites.sleep_millis(1000 + sites.draw(8000)).await;
        match fault {
            0 => cluster.start(victim),
            1 => pairs().for_each(|(from, to)| network.heal(from, to)),
            _ => {}
        }
        replay(sites, 3).await;
    }
}

/// Delivers up to `count` duplicates of earlier requests at once.
async fn replay(sites: &Sites, count: usize) {
    let take = |_| {
        let mut held = sites.held.lock();
        let index = sites.pick(held.len().max(1));
        (index < held.len()).then(|| held.swap_remove(index))
    };
    let packets: Vec<_> = (0..count).filter_map(take).collect();
    join_all(packets.into_iter().map(|packet| sites.deliver(sites.any_node(), packet))).await;
}

fn check_seeds(first: u64, versioning: Option<Versioning>) {
    let count = std::env::var("QUORATE_SITE_SEEDS").map_or(1, |text| text.parse().unwrap());
    for seed in first..first + count {
        with_sites(seed, SITES, |sites| async move {
            if let Some(versioning) = versioning {
                sites.set_versioning(&[0, 1, 2], versioning).await;
            }
            sites.set_links(Link::Unreliable);
            let (history, stop) = (Arc::default(), AtomicBool::new(false));
            let clients = (0..2 * SITES).map(|it| run_client(&sites, it, &history, &stop));
            let faults = inject_faults(&sites).map(|()| stop.store(true, Ordering::Relaxed));
            Box::pin(join(join_all(clients), faults)).await;
            sites.heal().await;
            sites.sleep(30).await;
            replay(&sites, 20).await;
            sites.sleep(PURGE_SECONDS).await;
            replay(&sites, 20).await;
            sites.sleep(5).await;

            let shown = sites.assert_converged(SITES).await;
            let texts: BTreeSet<String> = shown.into_iter().filter_map(|it| it.text).collect();
            let History { written, doomed, gone } = &*history.lock();
            assert!(written.len() > 30 && gone.len() > 10, "seed {seed} did too little");
            let revived: Vec<_> = gone.iter().filter(|(text, _)| texts.contains(text)).collect();
            assert!(revived.is_empty(), "seed {seed} revived {revived:?}");
            let lost: Vec<_> =
                written.difference(doomed).filter(|it| !texts.contains(*it)).collect();
            assert!(versioning.is_none() || lost.is_empty(), "seed {seed} lost {lost:?}");
        });
    }
}

#[test]
fn unversioned_sites_converge_under_faults() {
    check_seeds(1000, None);
}

#[test]
fn versioned_sites_converge_under_faults() {
    check_seeds(2000, Some(Versioning::Enabled));
}

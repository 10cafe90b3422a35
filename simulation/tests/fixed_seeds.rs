//! Checks that the seeds which continuous integration runs cover the whole scenario `sites`.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::sites::{FIXED_SEEDS, coverage_of};

fn coverage(seed: u64) -> BTreeSet<String> {
    coverage_of(Seed(seed), Duration::from_secs(60))
}

/// Returns few seeds that together cover as much as all `candidates`.
fn suggest(mut candidates: Vec<(u64, BTreeSet<String>)>) -> BTreeSet<u64> {
    let mut seeds = BTreeSet::new();
    while let Some((seed, covered)) = candidates.iter().rev().max_by_key(|it| it.1.len()).cloned() {
        seeds.insert(seed);
        candidates.iter_mut().for_each(|it| it.1.retain(|name| !covered.contains(name)));
        candidates.retain(|it| !it.1.is_empty());
    }
    seeds
}

#[test]
fn fixed_seeds_cover_every_feature_incident_and_fault() {
    let candidates: Vec<_> = (1..=3_000).map(|seed| (seed, coverage(seed))).collect();
    let possible: BTreeSet<String> = candidates.iter().flat_map(|it| it.1.clone()).collect();

    let covered: BTreeSet<String> = FIXED_SEEDS.iter().copied().flat_map(coverage).collect();

    let missing = &possible - &covered;
    assert!(missing.is_empty(), "no fixed seed has {missing:?}; use {:?}", suggest(candidates));
    for name in ["2 multi-node sites", "ZoneOutage", "Loss", "Active", "Events", "one-way cut"] {
        assert!(covered.contains(name), "no seed has {name}");
    }
}

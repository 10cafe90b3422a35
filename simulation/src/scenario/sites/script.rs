//! The script of a run: the sizes of its sites and the event of each round. The script follows from
//! the seed alone, so the coverage of a seed is known without running it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::commands::Commands;
use super::features::{Feature, Features};
use super::gray::GrayFailure;
use super::operator::Incident;
use super::{Plan, ROUND_MILLIS};
use crate::cluster::PowerMode;
use crate::entropy::Seed;
use crate::faults::{DISKS, Kind, MEMBERS, NETWORK, pick};

/// Seeds whose runs of 60 seconds together have every feature, incident and fault.
pub const FIXED_SEEDS: &[u64] = &[6, 7, 18, 43, 46, 74, 227, 257, 286, 407, 745, 1725];

/// The zones of a site with four nodes. Smaller sites have one zone.
pub(super) const UNEQUAL_ZONES: [&str; 4] = ["a", "a", "b", "c"];
/// The faults of whole machines that accompany an incident.
pub(super) const OUTAGES: &[Kind] = &[Kind::Crash, Kind::Isolate, Kind::Pause];

/// The event of one round.
#[derive(Clone, Copy, Debug)]
pub(super) enum Round {
    /// An incident between the sites, together with the plan's faults.
    Incident(Incident),
    /// One failure at the site with this index, and no other fault.
    Gray(GrayFailure, usize),
}

/// Generates the plan of the first site.
#[must_use]
pub fn generate_plan(seed: Seed, span: Duration) -> Plan {
    let is_large = Features::draw(seed).sites == 1 || seed.of("large").happens(500);
    let nodes = if is_large { pick(seed.of("nodes"), &[3, 3, 4]) } else { 1 };
    let plan = Plan {
        partitions: 8,
        answer_millis: 2_000,
        mains: PowerMode::Steady,
        ..Plan::sized(seed, nodes)
    };
    if !is_large {
        return plan;
    }
    let code = "2+1".parse().ok().filter(|_| seed.of("code").happens(500));
    let spares = u8::from(nodes == 3 && seed.of("members").happens(200));
    let bays = u8::from(seed.of("bays").happens(500));
    let layouts: &[&[Kind]] = if spares > 0 { &[MEMBERS, &[Kind::SplitRanges]] } else { &[] };
    let kinds = [NETWORK, OUTAGES, DISKS, &layouts.concat()];
    Plan { code, spares, bays, ..plan }.with_swarm(seed, span, &kinds)
}

/// Returns the number of nodes of each site.
pub(super) fn site_sizes(seed: Seed, plan: &Plan) -> Vec<u8> {
    let second = if plan.nodes > 1 && seed.of("second large").happens(300) { 3 } else { 1 };
    [plan.nodes, second, 1][..Features::draw(seed).sites].to_vec()
}

pub(super) fn rounds(seed: Seed, plan: &Plan, span: Duration) -> Vec<Round> {
    let (sizes, count) = (site_sizes(seed, plan), (span.as_secs() * 1_000).div_ceil(ROUND_MILLIS));
    // A site whose members change may become too small to tolerate a failure, and the other
    // sites forward requests to its spare machine.
    let redundant: Vec<usize> =
        (0..sizes.len()).filter(|site| plan.spares == 0 && sizes[*site] >= 3).collect();
    let draw = |round| {
        let seed = seed.of("round").with(round);
        if !redundant.is_empty() && seed.of("gray").happens(600) {
            let site = pick(seed.of("gray site"), &redundant);
            return Round::Gray(GrayFailure::draw(seed, sizes[site]), site);
        }
        Round::Incident(match sizes.len() {
            1 => Incident::Partition,
            _ => Incident::draw(seed, count - round - 1),
        })
    };
    let mut rounds: Vec<Round> = (0..count).map(draw).collect();
    let last = final_incident(seed, plan, &rounds);
    rounds.extend(last.map(Round::Incident));
    rounds
}

/// Returns the incident of a short additional round without random faults. Large sites get fewer of
/// these, because they take most of the CPU time.
fn final_incident(seed: Seed, plan: &Plan, rounds: &[Round]) -> Option<Incident> {
    // The sloppy bucket of a gray round cannot leave its site.
    let is_removable = site_sizes(seed, plan).last() == Some(&1);
    let (features, seed) = (Features::draw(seed), seed.of("final incident"));
    let (has_copy, has_backup) = (features.sites > 1, features.has_exact_backup());
    let weights = [
        (Incident::Addition, usize::from(has_copy)),
        (Incident::Removal, usize::from(has_copy) * (1 + usize::from(has_backup))),
        (Incident::StaleFailover, usize::from(features.sites == 3) * 5),
        (Incident::SiteDiskLoss, usize::from(has_copy || has_backup) * 3),
        (Incident::BackupDiskLoss, usize::from(has_backup) * 3),
    ];
    let incidents: Vec<Incident> = match rounds {
        [] | [_] => return None,
        [.., Round::Incident(Incident::Loss)] => vec![Incident::Addition],
        _ => weights.iter().flat_map(|it| std::iter::repeat_n(it.0, it.1)).collect(),
    };
    let happens = seed.happens(if plan.nodes == 1 { 800 } else { 300 });
    let incident = (happens && !incidents.is_empty()).then(|| pick(seed.of("kind"), &incidents));
    // A plain backup cannot heal a site, but can be repaired from one.
    let damages_plain_backup = features.has(Feature::Backup)
        && features.has(Feature::PlainBackup)
        && !matches!(rounds, [.., Round::Incident(Incident::Loss)])
        && seed.of("plain backup").happens(if plan.nodes == 1 { 1_000 } else { 200 });
    incident
        .filter(|it| is_removable || *it != Incident::Removal)
        .or(damages_plain_backup.then_some(Incident::BackupDiskLoss))
}

/// Returns the coverage of a run together with the names of its operator's procedures.
///
/// # Errors
/// Returns an error if the table of procedures is invalid.
pub fn topics_of(seed: Seed, span: Duration) -> anyhow::Result<BTreeSet<String>> {
    Ok(&coverage_of(seed, span) | &Commands::draw(seed)?.selected)
}

/// Returns the names of the features, site sizes, incidents and faults of a run.
#[must_use]
pub fn coverage_of(seed: Seed, span: Duration) -> BTreeSet<String> {
    let plan = generate_plan(seed, span);
    let (mut names, sizes) = (Features::draw(seed).names(), site_sizes(seed, &plan));
    names.insert(format!("{} multi-node sites", sizes.iter().filter(|it| **it > 1).count()));
    names.insert(format!("{} nodes", plan.nodes));
    names.insert(format!("{} additional disks", plan.bays));
    names.extend(plan.code.map(|_| "erasure coding".to_owned()));
    for (number, round) in (0..).zip(rounds(seed, &plan, span)) {
        match round {
            Round::Gray(failure, _) => names.extend([format!("{failure:?}")]),
            Round::Incident(incident) => {
                names.extend(
                    (sizes.len() > 1 || incident.is_final()).then(|| format!("{incident:?}")),
                );
                let faults = plan.faults.iter().filter(|it| it.at_millis / ROUND_MILLIS == number);
                names.extend(faults.map(|it| it.fault.kind.name().to_owned()));
            }
        }
    }
    names
}

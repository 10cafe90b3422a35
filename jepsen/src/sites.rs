//! A scenario with two sites that both accept writes to an unversioned and a versioned bucket.
//!
//! The sites are cut off from each other and nodes are killed, while `east` gains a member and both
//! sites split ranges. Afterwards, the sites must converge without losing a write or reviving a
//! deleted object.
//!
//! Each site has three members, of which at most one is down at a time. After the faults,
//! `quorate site verify` must find no difference and no change in transit within two minutes. The
//! checkers *sites*, *agreement* and *versions* then judge reads of every key at both sites. A run
//! passes only if a partition and a kill took effect, both sites changed a common key during one
//! partition, an object stayed deleted, and a read was behind the other site.

use std::fs::File;
use std::io::BufWriter;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::FutureExt;
use futures_util::future::join;
use quorate_base::env::{Clock, OsClock};
use quorate_topology::{DangerPolicy, StagedChange};

use crate::checker::{Verdict, sites, versions};
use crate::history::{Entry, History, parse};
use crate::nemesis::{Effect, Fault, Kind, Nemesis, Schedule, summarize};
use crate::node_location::Tuning;
use crate::operator::{Operator, all_members, node_name};
use crate::run::RunResult;
use crate::scenario::Options;
use crate::testbed::{ClockSource, Testbed, TestbedConfig, between};
use crate::workload::sites::{OBJECTS, VERSIONS, read_all, work};
use crate::workload::{Workload, WorkloadContext};

/// The nodes of `east` and `west`.
const SITES: [&[usize]; 2] = [&[1, 2, 3, SPARE], &[5, 6, 7]];

/// The initial members of each site, which receive the requests during the faults.
const FOUNDERS: [&[usize]; 2] = [&[1, 2, 3], SITES[1]];

/// The node that joins `east` during the run.
const SPARE: usize = 4;

/// The kinds of faults. The two halves of each network partition are the sites.
const KINDS: [Kind; 5] = [Kind::Halves, Kind::Kill, Kind::KillSeveral, Kind::Add, Kind::Split];

/// The assumed clock skew. Two timestamps from the same millisecond may be in either order.
const SKEW: Duration = Duration::from_millis(20);

/// Runs the scenario. The fault schedule lasts for `options.span`.
///
/// # Errors
/// Returns an error if the sites cannot be created or controlled. Violations are reported in the
/// result.
pub async fn sites(options: &Options) -> anyhow::Result<RunResult> {
    let clock = Arc::new(OsClock::new());
    let config = TestbedConfig {
        binary: options.binary.clone(),
        nodes: FOUNDERS[0].len(),
        spares: 1,
        seed: options.seed,
        tuning: Tuning::Hasty,
        split_size: Some("16KiB"),
        clocks: ClockSource::True,
    };
    let mut testbed = Testbed::build_sites(&config, SITES[1].len(), Arc::clone(&clock)).await?;
    let outcome = Box::pin(run(&mut testbed, options, clock)).await;
    let mut result = outcome.inspect_err(|_| testbed.folder().keep())?;
    result.folder = (!result.is_whole()).then(|| testbed.cluster().keep_folder());
    Ok(result)
}

async fn run(
    testbed: &mut Testbed,
    options: &Options,
    clock: Arc<OsClock>,
) -> anyhow::Result<RunResult> {
    let client = testbed.client().clone();
    for (bucket, like) in [(OBJECTS, Workload::CasRegister), (VERSIONS, Workload::Versions)] {
        like.make_bucket(testbed.cluster(), &client, bucket).await?;
        testbed.activate(bucket, &FOUNDERS.concat()).await?;
    }
    let path = options.history.clone();
    let path = path.unwrap_or_else(|| testbed.folder().path().join("history.jsonl"));
    let file = File::create(&path)
        .with_context(|| format!("cannot create history file {}", path.display()))?;
    let history = History::new(Arc::clone(&clock), Box::new(BufWriter::new(file)));
    let locations = testbed.cluster().places();
    let context = WorkloadContext::new(client, Arc::clone(&clock), locations, history);

    let clients = work(&context, &FOUNDERS, options.seed);
    let faults = inject_faults(testbed, &context, options, &clock).inspect(|_| context.stop());
    let effects = join(clients, Box::pin(faults)).await.1?;

    let stopped = clock.monotonic();
    for bucket in [OBJECTS, VERSIONS] {
        if let Err(error) = testbed.await_agreement(bucket).await {
            context.violation(format!("{error:#}"));
        }
    }
    let took = clock.monotonic().since(stopped).as_secs_f64();
    let mut notes = summarize(&effects);
    notes.push(format!("the wait for the sites to agree took {took:.1} s"));
    let members = [testbed.cluster().members(), SITES[1]];
    context.history().begin_final_reads(&members.concat());
    read_all(&context, &members, options.seed).await;
    context.history().finish()?;

    let verdicts = check(&parse(&std::fs::read_to_string(&path)?)?, &effects)?;
    let violations = [context.violations(), testbed.cluster_mut().unexpected_exits()].concat();
    Ok(RunResult { verdicts, violations, notes, effects, folder: None, page: None })
}

fn schedule(options: &Options) -> Schedule {
    let mut schedule = Schedule::draw(&KINDS, SITES.concat().len(), options.span, options.seed);
    for event in &mut schedule.events {
        match &mut event.fault {
            Fault::Cut { links, .. } => *links = between(SITES[0], SITES[1]),
            // Each site keeps a quorum, because it could otherwise accept no conflicting writes.
            Fault::Kill { nodes } => nodes.dedup_by_key(|node| SITES[0].contains(node)),
            _ => {}
        }
    }
    schedule
}

/// Runs the fault schedule, heals the faults, and waits for the changes of the layouts.
async fn inject_faults(
    testbed: &mut Testbed,
    context: &WorkloadContext,
    options: &Options,
    clock: &Arc<OsClock>,
) -> anyhow::Result<Vec<Effect>> {
    let mut locations = testbed.cluster().places();
    let west = Operator::new(locations.split_off(SITES[0].len()), Arc::clone(clock))?;
    let east = Operator::new(locations, Arc::clone(clock))?;
    let schedule = schedule(options);
    print!("{schedule}");
    let nemesis = Nemesis::new(testbed, context, Arc::clone(&east), Arc::clone(clock));
    let result = nemesis.run(&schedule).await?;
    result.fallen.into_iter().for_each(|exit| context.violation(exit));
    testbed.heal().await?;
    let complete = async || complete_layouts([&east, &west], &result.effects).await;
    let members = testbed.await_success("the layouts did not change", complete).await?;
    testbed.cluster_mut().note_members(members.clone());
    let probe = testbed.client().clone();
    for node in [&members, SITES[1]].concat() {
        testbed.cluster_mut().wait_ready(&probe, node).await?;
    }
    Ok(result.effects)
}

/// Returns the members of `east` once the spare has joined and both sites have split a shard. The
/// faults can hold up these changes, which must then happen while the clients are still running.
async fn complete_layouts(
    [east, west]: [&Operator; 2],
    effects: &[Effect],
) -> anyhow::Result<Vec<usize>> {
    let has_grown = effects.iter().any(|effect| took(effect, Kind::Add));
    let layout = east.layout().await.context("no node of east returned its layout")?;
    let members = all_members(&layout);
    if !has_grown && members == FOUNDERS[0] {
        let add = vec![StagedChange::Add { node: node_name(SPARE) }];
        east.stage(1, add).await.map_err(anyhow::Error::msg)?;
        east.commit(1, DangerPolicy::Refused).await.map_err(anyhow::Error::msg)?;
        bail!("node {SPARE} is still joining");
    }
    ensure!(!layout.is_moving, "east is still moving data");
    for (name, site) in [("east", east), ("west", west)] {
        ensure!(site.range_count().await.unwrap_or(0) > 0, "{name} has not split a shard");
    }
    Ok(members)
}

fn took(effect: &Effect, kind: Kind) -> bool {
    effect.took() && effect.name == kind.to_string()
}

fn check(entries: &[Entry], effects: &[Effect]) -> anyhow::Result<Vec<Verdict>> {
    let of_bucket = |bucket: &str| -> Vec<Entry> {
        let belongs = |entry: &&Entry| entry.key.as_ref().is_none_or(|key| key.starts_with(bucket));
        entries.iter().filter(belongs).cloned().collect()
    };
    let versioned = of_bucket(VERSIONS);
    let mut verdict = sites::check(&of_bucket(OBJECTS), &SITES, SKEW)?;
    for kind in [Kind::Halves, Kind::Kill] {
        if !effects.iter().any(|effect| took(effect, kind)) {
            verdict.doubt(format!("no fault of the kind {kind} took effect"));
        }
    }
    Ok(vec![verdict, versions::check(&versioned)?, sites::check_agreement(entries, &SITES)?])
}

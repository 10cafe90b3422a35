//! The scenario `available`: one node at a time is frozen, dead, slow or cut off (I17).
//!
//! Clients use the other nodes at every level that tolerates a missing replica, and never retry. No fault
//! excuses a failed request, not even in its first moment. Every increment must count exactly once.

mod clients;

use std::time::Duration;

use futures_util::future::join;
use quorate_base::types::NodeId;
use quorate_node::config::Config;

use super::{Plan, Report, RunOptions};
use crate::cluster::{ClusterOptions, Speed, Volume};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::{Deployment, Site};
use crate::trace::Event;
use crate::world::{WorldOptions, simulate};
use clients::Clients;

/// The share of the run's span for each fault.
const ROUND: Duration = Duration::from_secs(20);
/// The time within which a node must be back in service after its fault has ended.
const RECOVERY: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Frozen,
    Dead,
    SlowLinks,
    SlowDisk,
    HungDisk,
    Isolated,
    /// The node loses only one peer, so clients keep using it too.
    BrokenLink,
}

const FAULTS: [(&str, Fault); 7] = [
    ("node frozen", Fault::Frozen),
    ("node dead", Fault::Dead),
    ("links slow", Fault::SlowLinks),
    ("disk slow", Fault::SlowDisk),
    ("disk hung", Fault::HungDisk),
    ("node isolated", Fault::Isolated),
    ("link broken", Fault::BrokenLink),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Begin,
    End,
}

pub(super) fn generate_plan(seed: Seed, _span: Duration) -> Plan {
    let plan = Plan::sized(seed, pick(seed.of("nodes"), &[3, 4, 4, 5]));
    let is_coded = plan.nodes > 3 && seed.of("code").happens(500);
    Plan { code: "2+2".parse().ok().filter(|_| is_coded), ..plan }
}

pub(super) fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(async {
        let cluster =
            ClusterOptions { nodes: plan.nodes, code: plan.code, partitions: 16, ..<_>::default() };
        let blocking_max = Duration::from_millis(plan.blocking_millis);
        let world = WorldOptions { text: options.text, blocking_max, ..<_>::default() };
        let deployment =
            Deployment::start(seed, &[("east", cluster)], (&Config::default(), world)).await?;
        deployment.join(1).await?;
        let site = &deployment.clusters[0];
        let clients = Clients::prepare(site).await?;
        for round in 0..options.span.as_secs().div_ceil(ROUND.as_secs()) {
            Box::pin(play(site, &clients, seed.with(round))).await;
        }
        Box::pin(clients.audit()).await;
        let violations = [clients.violations.take(), deployment.shut_down()].concat();
        let (world, coverage) = (site.cluster.world(), site.cluster.coverage());
        Ok(Report {
            seed,
            trace: world.trace().summary(),
            operations: [("succeeded", clients.succeeded.get())].into(),
            passed: coverage.passed(),
            died: coverage.died(),
            violations,
            lines: world.trace().lines(),
        })
    }))?
}

/// Injects and heals one fault while the clients run.
async fn play(site: &Site, clients: &Clients<'_>, seed: Seed) {
    let (world, (name, fault)) = (site.cluster.world(), pick(seed.of("fault"), &FAULTS));
    let victim = site.member(seed.of("victim").between(0, 1_000));
    let mut gateways = site.cluster.members();
    gateways.retain(|node| *node != victim || fault == Fault::BrokenLink);
    let pause = async |label, least, most| {
        world.time().sleep(Duration::from_millis(seed.of(label).between(least, most))).await;
    };
    let faults = async {
        pause("before", 100, 1_500).await;
        world.trace().record(Event::at(victim, "fault", 0, name));
        clients.fault.replace(format!("{name} at {:?}", world.time().elapsed()));
        inflict(site, victim, fault, Phase::Begin);
        pause("during", 300, 12_000).await;
        inflict(site, victim, fault, Phase::End);
        pause("after", 500, 3_000).await;
        clients.stop();
    };
    join(clients.run(&gateways, seed.of("clients")), faults).await;
    world.time().sleep(RECOVERY).await;
}

fn inflict(site: &Site, victim: NodeId, fault: Fault, phase: Phase) {
    let (cluster, world) = (&site.cluster, site.cluster.world());
    let (network, mut peers) = (world.network(), cluster.members());
    peers.retain(|node| *node != victim);
    peers.truncate(if fault == Fault::BrokenLink { 1 } else { usize::MAX });
    let links = peers.iter().flat_map(|peer| [(victim, *peer), (*peer, victim)]);
    let set_speed = |speed| {
        for volume in [Volume::Metadata, Volume::Segments] {
            cluster.set_speed(victim, volume, speed);
        }
    };
    let (usual, delay) = (network.usual_quality(), Duration::from_millis(700));
    match (fault, phase) {
        (Fault::Frozen, Phase::Begin) => world.pause(victim),
        (Fault::Frozen, Phase::End) => world.resume(victim),
        (Fault::Dead, Phase::Begin) => cluster.crash(victim),
        (Fault::Dead, Phase::End) => cluster.start(victim),
        (Fault::SlowLinks, _) => {
            let quality = if phase == Phase::Begin { usual.slow(delay) } else { usual };
            links.for_each(|(from, to)| network.set_quality(from, to, quality));
        }
        (Fault::SlowDisk, Phase::Begin) => set_speed(Speed::Slow(delay)),
        (Fault::HungDisk, Phase::Begin) => set_speed(Speed::Hung),
        (Fault::SlowDisk | Fault::HungDisk, Phase::End) => set_speed(Speed::Normal),
        (Fault::Isolated | Fault::BrokenLink, Phase::Begin) => {
            links.for_each(|(from, to)| network.cut(from, to));
        }
        (Fault::Isolated | Fault::BrokenLink, Phase::End) => {
            links.for_each(|(from, to)| network.heal(from, to));
        }
    }
}

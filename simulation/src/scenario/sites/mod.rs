//! The `sites` scenario: one to three whole sites and a backup cluster, used through the production
//! frontends with a random combination of features.
//!
//! A run consists of rounds. In each round, clients write while the operator plays one incident and
//! the machines of the first site suffer their share of the plan's faults. All faults are then
//! healed, and as soon as the sites claim to be in sync, the reference model judges their data.
//! Other rounds have a single gray failure instead, which clients must not notice. A run with a
//! backup ends with a restore from it.

mod audit;
mod claims;
mod commands;
mod diagnosis;
mod disk_loss;
mod entries;
mod features;
mod gray;
mod imports;
mod ledger;
mod media;
mod model;
mod operator;
mod recovery;
mod responses;
mod script;
mod setup;
mod site_changes;
mod values;
pub(super) mod workload;

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use anyhow::Context;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, join, join_all};

use quorate_node::config::Config;

use super::{Plan, Report, RunOptions, phases};
use crate::cluster::ClusterOptions;
use crate::coverage::Counts;
use crate::entropy::{Seed, fnv1a};
use crate::faults::{self, FaultMix, NETWORK, PlannedFault, pick};
use crate::sites::{Deployment, Site};
use crate::trace::{Event, TextLog};
use crate::world::{World, WorldOptions, simulate};
use commands::Commands;
use features::{DAY, Feature, Features};
use ledger::Ledger;
use operator::{Incident, placement_at};
use script::{OUTAGES, Round, UNEQUAL_ZONES};

pub use script::generate_plan;
pub use {
    commands::rehearse,
    script::{FIXED_SEEDS, coverage_of, topics_of},
};

/// The bucket that the clients use, and its backup.
const BUCKET: &str = "data";
/// An empty bucket with another home, so that two sites can fail each other over.
const SECOND_BUCKET: &str = "second";
const SITE_NAMES: [&str; 3] = ["east", "west", "north"];
/// The backup, and the clusters that stay off until a site is added or the backup is restored.
const OTHER_CLUSTERS: [&str; 3] = ["backup", "south", "replacement"];
/// The part of the plan's fault schedule that one round plays, in milliseconds.
const ROUND_MILLIS: u64 = 20_000;
/// The time within which healed sites must be in sync.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a plan.
///
/// # Errors
/// Returns an error if the clusters do not start.
pub fn run(seed: Seed, plan: &Plan, options: RunOptions) -> anyhow::Result<Report> {
    simulate(Box::pin(async {
        let run = Run::start(seed, plan).await?;
        let rounds = script::rounds(seed, plan, options.span);
        run.judge(Box::pin(run.play(seed, rounds)).await);
        run.diagnose().await;
        Ok(run.finish(seed, options.text))
    }))?
}

/// Returns the faults of the second site in a round in which the first site follows `plan`.
fn plan_of_second_site(site: &Site, plan: &Plan, seed: Seed) -> Plan {
    let (nodes, seed) = (site.cluster.members(), seed.of("second site"));
    let mut faults = Vec::new();
    if nodes.len() > 1 && !plan.faults.is_empty() {
        let mix = FaultMix::swarm(seed, &[NETWORK, OUTAGES]);
        faults = faults::plan(seed, &nodes, Duration::from_millis(ROUND_MILLIS), &mix);
    }
    Plan { faults, ..plan.clone() }
}

/// The state of a run.
struct Run {
    deployment: Deployment,
    features: Features,
    plan: Plan,
    round: Cell<Option<Round>>,
    ledger: RefCell<Ledger>,
    commands: Commands,
    /// The sets whose TTL was extended in time during this round.
    renewed_sets: RefCell<Vec<String>>,
    /// Whether the clients of the current round continue.
    is_writing: Cell<bool>,
    operations: RefCell<Counts>,
    violations: RefCell<Vec<String>>,
    lines: RefCell<Vec<String>>,
}

impl Run {
    async fn start(seed: Seed, plan: &Plan) -> anyhow::Result<Self> {
        let (features, mut first, mut config) =
            (Features::draw(seed), plan.cluster(), Config::default());
        first.collection.lifecycle_day = DAY;
        first.bays = first.bays.max(features.has(Feature::FastDisks).into());
        (config.packing.enabled, config.packing.age) = (features.has(Feature::Packing), DAY);
        let small = ClusterOptions { nodes: 1, spares: 0, code: None, ..first };
        let others =
            script::site_sizes(seed, plan).into_iter().skip(1).chain(OTHER_CLUSTERS.map(|_| 1));
        let options =
            [first].into_iter().chain(others.map(|nodes| ClusterOptions { nodes, ..small }));
        let names = SITE_NAMES.into_iter().take(features.sites).chain(OTHER_CLUSTERS);
        let clusters: Vec<_> = names.zip(options).collect();
        let blocking_max = Duration::from_millis(plan.blocking_millis);
        let world = WorldOptions { blocking_max, ..WorldOptions::default() };
        let deployment = Deployment::new(seed, &clusters, (&config, world))?;
        if usize::from(plan.nodes) == UNEQUAL_ZONES.len() {
            deployment.clusters[0].cluster.set_zones(&UNEQUAL_ZONES);
        }
        if features.has(Feature::FastDisks) {
            media::add_fast_disks(&deployment);
        }
        deployment.boot(features.sites + 1).await?;
        let (ledger, renewed_sets, is_writing, operations, violations, lines) = <_>::default();
        Ok(Self {
            deployment,
            features,
            plan: plan.clone(),
            round: Cell::new(None),
            ledger,
            commands: Commands::draw(seed)?,
            renewed_sets,
            is_writing,
            operations,
            violations,
            lines,
        })
    }

    async fn play(&self, seed: Seed, rounds: Vec<Round>) -> anyhow::Result<()> {
        let (sizes, code) = (script::site_sizes(seed, &self.plan), self.plan.code);
        self.note(&format!("{:?} with {sizes:?} nodes and the code {code:?}", self.features));
        Box::pin(self.set_up()).await.context("the setup failed")?;
        for (round, event) in (0..).zip(rounds) {
            self.deployment.eventually(SETTLE_TIMEOUT, async || self.place_copies().await).await?;
            self.settle().await?;
            let seed = seed.of("round").with(round);
            self.note(&format!("round {round}: {event:?} with the home {}", self.home()?.name));
            self.round.set(Some(event));
            match event {
                Round::Gray(failure, site) => {
                    Box::pin(self.play_gray_round(failure, &self.deployment.clusters[site], seed))
                        .await?;
                }
                Round::Incident(Incident::Restore) => {
                    Box::pin(self.play_restore(round, seed)).await?
                }
                Round::Incident(Incident::Removal) => Box::pin(self.play_removal(seed)).await?,
                Round::Incident(incident) => {
                    Box::pin(self.play_round(round, incident, seed)).await?
                }
            }
            for site in &self.sites() {
                Box::pin(self.check_health(site)).await.context(site.name)?;
            }
            if !self.violations.borrow().is_empty() {
                return Ok(());
            }
        }
        if self.features.has(Feature::Backup) {
            self.round.set(None);
            Box::pin(self.restore_backup(seed))
                .await
                .context("the restore of the backup failed")?;
        }
        Ok(())
    }

    async fn play_round(&self, round: u64, incident: Incident, seed: Seed) -> anyhow::Result<()> {
        let assignments = Box::pin(self.assign_procedures(round, incident, seed)).await?;
        let (sites, home, started) = (self.sites(), self.home()?, self.now());
        let (first, plan) = (&sites[0], self.plan_of_round(round));
        Box::pin(self.lose_disks(incident, seed)).await?;
        self.is_writing.set(true);
        let mut plans = vec![plan.clone()];
        plans.extend(sites.get(1).map(|second| plan_of_second_site(second, &plan, seed)));
        self.disturb_targets(seed);
        let losses = if incident.is_final() { 0 } else { pick(seed.of("losses"), &[0, 0, 30]) };
        self.deployment.internet.lose_responses(losses);
        let is_calm = losses == 0
            && plan.faults.is_empty()
            && plan.spares == 0
            && !commands::are_disruptive(&assignments)
            && self.ledger.borrow().damaged_cluster.is_none();
        self.ledger.borrow_mut().has_random_faults = !is_calm;
        self.ledger.borrow_mut().calm_since = is_calm.then_some(started);
        let faults =
            sites.iter().zip(&plans).map(|(it, plan)| phases::inject_faults(&it.cluster, plan));
        let incidents = join(self.operate(incident, &home, seed), join_all(faults));
        let mut tasks = vec![incidents.map(|_| self.is_writing.set(false)).boxed_local()];
        tasks.extend(self.clients(&sites, seed));
        tasks.extend(assignments.iter().map(|it| it.follow().boxed_local()));
        let imports =
            round == 0 && incident != Incident::Loss && self.features.has(Feature::Import);
        tasks.extend(imports.then(|| self.import_during_round(first, seed).boxed_local()));
        self.renewed_sets.borrow_mut().clear();
        for member in (0..u64::from(plan.nodes)).filter(|_| plan.nodes > 1 && !incident.is_final())
        {
            tasks.push(self.renew_sets(first, seed.of("sets").with(member)).boxed_local());
            tasks.push(self.read_sets(first, member).boxed_local());
            tasks.push(self.await_changes(first, seed.of("waits").with(member)).boxed_local());
        }
        self.fill_fast_disks(seed);
        join_all(tasks).await;
        self.free_fast_disks();
        phases::finish_membership_changes(&first.cluster, &plan).await?;
        if incident == Incident::Loss {
            self.destroy(&home, started);
        }
        self.reconnect();
        self.sites().iter().for_each(|site| phases::heal_all(&site.cluster));
        if incident == Incident::Loss {
            self.give_up(home.name).await?;
        }
        Box::pin(self.end_local_procedures(&assignments)).await?;
        // A verification can find the lost site's writes in any later round.
        let has_lost_site = self.ledger.borrow().lost_site.is_some();
        if has_lost_site && self.commands.selected.contains("backup-repair") {
            Box::pin(self.repair_backup_after_loss()).await?;
        }
        Box::pin(self.await_healing(seed)).await?;
        Box::pin(self.audit()).await?;
        Box::pin(self.end_global_procedures(&assignments)).await?;
        if imports {
            Box::pin(self.audit_import(first)).await?;
        }
        self.deployment.eventually(SETTLE_TIMEOUT, async || self.audit_media().await).await?;
        if self.sites()[0].name == first.name {
            self.deployment
                .eventually(SETTLE_TIMEOUT, async || self.audit_sets(first).await)
                .await?;
        }
        Ok(())
    }

    /// Returns the clients that run in every round.
    fn clients<'a>(&'a self, sites: &'a [Site], seed: Seed) -> Vec<LocalBoxFuture<'a, ()>> {
        let at = |site: &'a Site| {
            [
                self.run_client(site, seed.of(site.name)).boxed_local(),
                self.watch_lag(site).boxed_local(),
            ]
        };
        sites.iter().flat_map(at).collect()
    }

    /// Plays a round, revokes a key, and then returns one site to its state from before both. The
    /// other sites have every write by then, so none may be lost.
    async fn play_restore(&self, round: u64, seed: Seed) -> anyhow::Result<()> {
        let (sites, key) = (self.sites(), format!("SIMULATIONREVOKED{round:03}"));
        // A cold copy cannot undo a change of the members.
        let candidates: Vec<&Site> = sites.iter().skip(self.plan.spares.into()).collect();
        let site = pick(seed.of("restored"), &candidates);
        self.deployment.eventually(SETTLE_TIMEOUT, async || site.create_key(&key).await).await?;
        let copy = site.cluster.cold_copy();
        site.start();
        self.settle().await?;
        Box::pin(self.play_round(round, Incident::Restore, seed)).await?;
        self.ledger.borrow_mut().revoked_keys.push(key.clone());
        site.command(|node| async move { node.registry().delete_credential(&key).await }).await?;
        self.pause(seed.of("revoked"), 2_000..5_000).await;
        self.note(&format!("{} is restored", site.name));
        site.cluster.restore(copy);
        site.start();
        self.count("restores");
        self.pause(seed.of("restarted"), 5_000..8_000).await;
        Box::pin(self.audit()).await
    }

    /// Returns the plan with only the faults that start in one round.
    fn plan_of_round(&self, round: u64) -> Plan {
        let faults = self.plan.faults.iter().filter(|it| it.at_millis / ROUND_MILLIS == round);
        let faults =
            faults.map(|it| PlannedFault { at_millis: it.at_millis % ROUND_MILLIS, ..*it });
        Plan { faults: faults.collect(), ..self.plan.clone() }
    }

    fn finish(self, seed: Seed, text: TextLog) -> Report {
        let (cluster, mut violations) =
            (&self.deployment.clusters[0].cluster, self.violations.take());
        violations.extend(self.deployment.shut_down());
        if let Some(first) = violations.first_mut() {
            *first += &format!(" with {:?} and {:?}", self.features, self.commands.selected);
        }
        let has_log = text == TextLog::On || !violations.is_empty();
        Report {
            seed,
            trace: cluster.world().trace().summary(),
            operations: self.operations.take(),
            passed: cluster.coverage().passed(),
            died: cluster.coverage().died(),
            violations,
            lines: if has_log { self.lines.take() } else { Vec::new() },
        }
    }

    /// Returns the sites that have not been destroyed or removed.
    fn sites(&self) -> Vec<Site> {
        let ledger = self.ledger.borrow();
        let gone = [ledger.lost_site, ledger.removed_site];
        let added = ledger.has_added_site.then(|| self.added_site());
        let sites = self.deployment.clusters[..self.features.sites].iter().chain(added);
        sites.filter(|site| !gone.contains(&Some(site.name))).cloned().collect()
    }

    fn home(&self) -> anyhow::Result<Site> {
        let sites = self.sites();
        let home = placement_at(&sites[0], BUCKET)?.home;
        sites.into_iter().find(|site| site.name == home).context("the home does not exist")
    }

    fn backup(&self) -> &Site {
        &self.deployment.clusters[self.features.sites]
    }

    fn added_site(&self) -> &Site {
        &self.deployment.clusters[self.features.sites + 1]
    }

    /// Returns the cluster into which the backup is restored.
    fn replacement(&self) -> &Site {
        &self.deployment.clusters[self.features.sites + 2]
    }

    fn now(&self) -> Duration {
        self.deployment.time.elapsed()
    }

    async fn pause(&self, seed: Seed, millis: Range<u64>) {
        self.deployment
            .time
            .sleep(Duration::from_millis(seed.of("pause").between(millis.start, millis.end)))
            .await;
    }

    fn count(&self, operation: &'static str) {
        *self.operations.borrow_mut().entry(operation).or_default() += 1;
    }

    /// Adds a line to the text log, and its hash to the trace.
    fn note(&self, text: &str) {
        let event = Event::at(World::node_id(1), "sites", fnv1a(text.as_bytes()), "noted");
        self.deployment.clusters[0].cluster.world().trace().record(event);
        self.lines.borrow_mut().push(format!("{:>9.3} {text}", self.now().as_secs_f64()));
    }

    /// Records the error of a check as a violation.
    fn judge(&self, check: anyhow::Result<()>) {
        let Err(error) = check else { return };
        self.note(&format!("a check fails: {error}"));
        let round = self.round.get().map(|round| format!(" in {round:?}")).unwrap_or_default();
        self.violations.borrow_mut().push(format!("{error:#} (at {:?}{round})", self.now()));
    }
}

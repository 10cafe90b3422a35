//! A single test run. It creates a cluster, runs the clients and the nemesis, heals all faults,
//! performs the final reads, and checks the history.

use std::fs::File;
use std::io::BufWriter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use quorate::env::{Clock, OsClock, Tasks, TokioTasks};
use tokio::sync::oneshot;

use crate::arena::{Arena, Clocks, Plan, library};
use crate::checker::suite::{self, Demands, Promise, worst};
use crate::checker::{Finding, Verdict, Violation};
use crate::history::{History, parse};
use crate::nemesis::{Effect, Kind, Mix, Nemesis, Schedule, tell};
use crate::operator::{Operator, who_is_member, who_stays};
use crate::place::Tuning;
use crate::report::shelf::Shelf;
use crate::workload::{BUCKET, Ground, Workload};

/// Maximum time after healing for the cluster to become fully available.
const HEALING: Duration = Duration::from_secs(30);

/// Period in which every request must succeed for the cluster to count as available.
const CALM: Duration = Duration::from_secs(5);

/// Assumed clock skew under clock faults. A node stops assigning timestamps once it detects a large
/// offset, and this bound includes the detection delay.
const SKEW: Duration = Duration::from_secs(10);

/// Maximum time for a layout plan to complete after all faults have ended.
const MOVING: Duration = Duration::from_secs(120);

/// Number of spare machines in runs with membership changes.
const SPARES: usize = 2;

/// The configuration of a run.
#[derive(Clone, Debug)]
pub struct Order {
    /// Path of the server binary.
    pub binary: PathBuf,
    /// The workload that the clients run.
    pub workload: Workload,
    /// The kinds of faults to inject.
    pub mix: Mix,
    /// Number of initial members.
    pub nodes: usize,
    /// Number of clients.
    pub clients: usize,
    /// Duration of the fault schedule.
    pub span: Duration,
    /// Seed for all random choices.
    pub seed: u64,
    /// Path of the history file. If `None`, the history is written to the report directory if there
    /// is one, and otherwise to the run directory.
    pub history: Option<PathBuf>,
    /// Directory for histories and HTML reports.
    pub shelf: Option<Shelf>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Ran {
    /// The verdicts of the checkers on the history.
    pub verdicts: Vec<Verdict>,
    /// Violations that the runner detected outside the history.
    pub violations: Vec<String>,
    /// Informational messages about the run.
    pub notes: Vec<String>,
    /// The observed effect of each fault.
    pub effects: Vec<Effect>,
    /// The directory with the nodes' data and logs, if it was preserved.
    pub folder: Option<PathBuf>,
    /// Path of the HTML report, if a report directory is configured.
    pub page: Option<PathBuf>,
}

impl Order {
    fn spares(&self) -> usize {
        if self.mix.changes_members() { SPARES } else { 0 }
    }

    /// Returns the file name stem for this run.
    #[must_use]
    pub fn stem(&self) -> String {
        let name = format!("{}-{}-{}", self.workload, self.mix, self.seed);
        let plain = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '-' };
        name.chars().map(plain).collect()
    }
}

impl Ran {
    /// Returns whether all checks passed and, if faults were scheduled, at least one took effect.
    #[must_use]
    pub fn held(&self) -> bool {
        self.is_whole() && !self.is_idle()
    }

    /// Returns whether all checks passed.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.violations.is_empty() && worst(&self.verdicts) == Finding::Holds
    }

    /// Summarizes the runner's own observations, such as fault effects and failed restarts, as a
    /// verdict.
    fn as_verdict(&self) -> Verdict {
        let mut verdict = Verdict::new("test runner");
        for (number, note) in (1..).zip(&self.notes) {
            verdict.figure(&format!("note {number}"), note);
        }
        if self.is_idle() {
            verdict.doubt("no fault took effect, so this run is inconclusive");
        }
        for violation in &self.violations {
            verdict.violate(Violation::of(None, violation.as_str(), []));
        }
        verdict
    }

    /// Returns whether faults were scheduled but none took effect.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self.effects.is_empty() && !self.effects.iter().any(Effect::took)
    }
}

/// Performs one run.
///
/// # Errors
/// Returns an error if the cluster cannot be created or controlled, or if the history cannot be
/// read. Violations are reported in the result.
pub async fn run(order: &Order, clock: Arc<OsClock>) -> anyhow::Result<Ran> {
    let clocks = match library() {
        Some(library) if order.mix.has(Kind::Clock) => Clocks::Set(library),
        _ => Clocks::True,
    };
    let plan = Plan {
        binary: order.binary.clone(),
        nodes: order.nodes,
        spares: order.spares(),
        seed: order.seed,
        tuning: Tuning::Hasty,
        clocks,
    };
    let mut arena = Arena::build(&plan, Arc::clone(&clock)).await?;
    let path = match (&order.history, &order.shelf) {
        (Some(path), _) => path.clone(),
        (None, Some(shelf)) => shelf.history(&order.stem()),
        (None, None) => arena.folder().path().join("history.jsonl"),
    };
    let file = File::create(&path)
        .with_context(|| format!("cannot create history file {}", path.display()))?;
    let history = History::new(Arc::clone(&clock), Box::new(BufWriter::new(file)));
    let (notes, effects) = (Vec::new(), Vec::new());
    let mut stage = Stage { order, clock, notes, effects, demands: demands(order) };
    let ended = stage.play(&mut arena, history).await;
    let ground = ended.inspect_err(|_| arena.folder().keep())?;
    ground.history().finish()?;
    for fallen in arena.cluster_mut().fallen() {
        ground.violation(fallen);
    }
    let text = std::fs::read_to_string(&path)?;
    let entries = parse(&text)?;
    let verdicts = suite::check(&entries, &stage.demands)?;
    let mut ran = Ran {
        verdicts,
        violations: ground.violations(),
        notes: stage.notes,
        effects: stage.effects,
        folder: None,
        page: None,
    };
    if !ran.is_whole() {
        arena.folder().keep();
        ran.folder = Some(arena.folder().path().to_owned());
    }
    if let Some(shelf) = &order.shelf {
        let all = [vec![ran.as_verdict()], ran.verdicts.clone()].concat();
        ran.page = Some(shelf.keep(&order.stem(), &stage.demands.told(), &entries, all)?);
    }
    Ok(ran)
}

/// Returns the guarantees that a run must meet.
fn demands(order: &Order) -> Demands {
    let mut demands = demands_of(order.workload);
    if order.mix.has(Kind::Clock) {
        demands.skew = SKEW;
    }
    demands
}

/// Returns the guarantees that a workload must meet, based on the consistency level of its bucket.
#[must_use]
pub fn demands_of(workload: Workload) -> Demands {
    let promise = Promise::of_level(workload.level());
    let workload = match workload {
        Workload::Siblings => suite::Workload::Siblings,
        Workload::Set => suite::Workload::Set,
        Workload::Counter => suite::Workload::Counter,
        Workload::Versions => suite::Workload::Versions,
        Workload::Register
        | Workload::CasRegister
        | Workload::Creators
        | Workload::DeleteRecreate
        | Workload::Lww
        | Workload::List
        | Workload::Multipart
        | Workload::KvRegister => suite::Workload::Register,
    };
    Demands::usual(workload, promise)
}

struct Stage<'a> {
    order: &'a Order,
    clock: Arc<OsClock>,
    notes: Vec<String>,
    effects: Vec<Effect>,
    demands: Demands,
}

impl Stage<'_> {
    async fn play(&mut self, arena: &mut Arena, history: History) -> anyhow::Result<Arc<Ground>> {
        let places = arena.cluster().places();
        let client = arena.client().clone();
        self.order.workload.make_bucket(arena.cluster(), &client, BUCKET).await?;
        let operator = Operator::new(places.clone(), Arc::clone(&self.clock))?;
        let ground = Ground::new(client, Arc::clone(&self.clock), places, history);
        ground.ask(arena.cluster().members().to_vec());
        self.order.workload.prepare(&ground, self.order.seed).await;
        let clients = self.start(&ground);
        let schedule = self.schedule();
        let (own, clock) = (Arc::clone(&operator), Arc::clone(&self.clock));
        let nemesis = Nemesis::new(arena, &ground, own, clock);
        let done = nemesis.run(&schedule).await?;
        for fallen in done.fallen {
            ground.violation(fallen);
        }
        self.notes.extend(tell(&done.effects));
        self.effects = done.effects;
        let healed = self.clock.monotonic();
        if let Err(error) = self.heal(arena, &ground, &operator).await {
            ground.violation(format!("a node did not recover: {error:#}"));
        }
        self.await_calm(&ground).await;
        self.demands.progress_within = self.clock.monotonic().since(healed);
        if self.order.mix.changes_members() {
            self.await_members(arena, &ground, &operator).await?;
        }
        self.clock.sleep(CALM).await;
        ground.stop();
        for client in clients {
            client.await.context("a test client panicked")?;
        }
        match arena.settle().await {
            Ok(took) => self.notes.push(format!(
                "all replicas were verified in sync {:.1} s later",
                took.as_secs_f64()
            )),
            Err(error) => ground.violation(format!("{error:#}")),
        }
        ground.history().begin_final_reads(&ground.nodes());
        self.order.workload.read_finally(&ground, self.order.seed).await;
        if self.order.mix.has(Kind::BitFlips) || self.order.mix.has(Kind::Truncate) {
            self.look_for_damage(arena, &ground).await?;
        }
        let figures = arena.switch().figures();
        self.notes.push(format!("packets between nodes: {figures:?}"));
        Ok(ground)
    }

    /// Heals all faults and waits until every remaining member is ready.
    async fn heal(
        &self,
        arena: &mut Arena,
        ground: &Ground,
        operator: &Operator,
    ) -> anyhow::Result<()> {
        arena.heal().await?;
        if self.order.mix.changes_members() {
            // Exclude leaving members, because they can be removed at any moment.
            let layout = operator.layout().await.context("no node returned its layout")?;
            let members = who_stays(&layout);
            ground.ask(members.clone());
            arena.cluster_mut().note_members(members);
        }
        arena.await_ready().await
    }

    /// Waits for the last plan to complete under load, then kills all non-members to verify that
    /// the cluster no longer needs them.
    async fn await_members(
        &mut self,
        arena: &mut Arena,
        ground: &Ground,
        operator: &Operator,
    ) -> anyhow::Result<()> {
        let began = self.clock.monotonic();
        let layout = match operator.await_end(MOVING).await {
            Ok(layout) => layout,
            Err(error) => {
                ground.violation(format!("{error:#}"));
                return Ok(());
            }
        };
        let took = self.clock.monotonic().since(began).as_secs_f64();
        let members = who_is_member(&layout);
        let wanted = ground.nodes();
        if members != wanted {
            ground.violation(format!("expected members {wanted:?}, but found {members:?}"));
        }
        for other in (1..=operator.machines()).filter(|node| !members.contains(node)) {
            if arena.is_ready(other).await? {
                ground.violation(format!(
                    "node {other} is not a member but reports that it is ready"
                ));
            }
            arena.cluster_mut().kill(other)?;
        }
        self.notes.push(format!(
            "layout version {}: the last plan completed {took:.1} s later; the members are \
             {members:?}, and all other nodes were stopped",
            layout.version
        ));
        ground.ask(members.clone());
        arena.cluster_mut().note_members(members);
        Ok(())
    }

    /// Waits for two full scrubs and records the corruption counts. Corruption found by the first
    /// scrub is repaired from intact replicas, so the second scrub should find none.
    async fn look_for_damage(&mut self, arena: &Arena, ground: &Ground) -> anyhow::Result<()> {
        let read = arena.damage_found().await?;
        let mut rounds = vec![read];
        // The first round to finish was already in progress, so the first wait covers two rounds.
        for scrubs in [2, 1] {
            if !arena.await_scrubs(scrubs).await? {
                ground.violation("the nodes did not finish scrubbing in time".to_owned());
                return Ok(());
            }
            rounds.push(arena.damage_found().await?);
        }
        self.notes.push(format!(
            "corruption count per node since its start, sampled after the final reads and after \
             each of two scrubs: {rounds:?}"
        ));
        Ok(())
    }

    fn schedule(&self) -> Schedule {
        let Order { mix, nodes, span, seed, .. } = self.order;
        let machines = nodes + self.order.spares();
        let schedule = Schedule::draw(mix.kinds(), machines, *span, *seed);
        print!("{schedule}");
        schedule
    }

    fn start(&self, ground: &Arc<Ground>) -> Vec<oneshot::Receiver<()>> {
        let start = |_| {
            let (sender, ended) = oneshot::channel();
            let hand = ground.hand(self.order.seed);
            let workload = self.order.workload;
            let work = async move {
                workload.work(hand).await;
                // The receiver is gone if the run was aborted.
                let _ = sender.send(());
            };
            TokioTasks::current().spawn("client", Box::pin(work)).detach();
            ended
        };
        (0..self.order.clients).map(start).collect()
    }

    /// Waits until all requests have succeeded for [`CALM`].
    async fn await_calm(&mut self, ground: &Ground) {
        let began = self.clock.monotonic();
        let mut calm = Duration::ZERO;
        let step = Duration::from_millis(250);
        drop(ground.take_tally());
        loop {
            self.clock.sleep(step).await;
            let tally = ground.take_tally();
            let waited = self.clock.monotonic().since(began);
            calm = if tally.refused == 0 { calm + step } else { Duration::ZERO };
            if calm >= CALM {
                let after = waited.saturating_sub(CALM).as_secs_f64();
                self.notes
                    .push(format!("the cluster was fully available {after:.1} s after healing"));
                return;
            }
            if waited > HEALING {
                let example = tally.example.unwrap_or_default();
                ground
                    .violation(format!("requests still fail {HEALING:?} after healing: {example}"));
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::time::Duration;

    use super::{Order, Promise, demands};
    use crate::nemesis::Mix;
    use crate::workload::Workload;

    #[test]
    fn a_run_is_held_to_all_that_its_bucket_promises() {
        let promise = |workload| {
            let order = Order {
                binary: PathBuf::new(),
                workload,
                mix: Mix::default(),
                nodes: 5,
                clients: 8,
                span: Duration::from_secs(1),
                seed: 1,
                history: None,
                shelf: None,
            };
            demands(&order).promise
        };

        for strong in [
            Workload::CasRegister,
            Workload::Creators,
            Workload::Counter,
            Workload::List,
            Workload::Set,
            Workload::Multipart,
            Workload::KvRegister,
            Workload::Versions,
        ] {
            assert_eq!(promise(strong), Promise::Linearizable, "{strong}");
        }
        assert_eq!(promise(Workload::DeleteRecreate), Promise::Regular);
        assert_eq!(promise(Workload::Lww), Promise::Converging);
        assert_eq!(promise(Workload::Siblings), Promise::Converging);
    }
}

//! The event loop of a server, which watches the disks, runs their nodes and selects the gateways.
//!
//! Waiting times are counted in ticks, so that a pause of the whole server is not taken for a fault.
//! A disk is hung only if a thread has been waiting for it, which a lack of CPU time does not cause.
//! While all disks are ready and no node is active, the loop rests instead of ticking.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select_all};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use quorate_admin::admin_api::ServerDiskState;
use quorate_base::env::{Activity, Clock, DiskWait, Tasks, blocking, log};
use quorate_base::types::{ExponentialBackoff, SortedMap};
use quorate_macros::boxed;
use quorate_node::server::{Router, SharedResources};
use quorate_node::supervision::{Fitness, Progress, SupervisorCall};

use super::calls::{Caller, PendingCalls};
use super::directory::Inspection;
use super::hosted_node::{HostedNode, Phase};
use super::inventory::Inventory;
use super::label::{DiskEntry, Label, ServerRecord, Stage};
use super::link::ServerView;
use super::machine::{Ending, Machine};
use super::shutdown::Shutdown;

const TICK: Duration = Duration::from_millis(250);
/// The longest rest of an idle server. The visit after it is served from the kernel's caches.
const REST_MAX: Duration = Duration::from_secs(10);
const VISIT_INTERVAL: Duration = Duration::from_secs(1);
/// The wait of a visit after which nothing waits for its disk.
pub(super) const VISIT_TIME_MAX: Duration = Duration::from_secs(5);
const RESTART_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// The time for which a disk must fail before its node is stopped. It spans several visits.
const FAILING_TIME_MAX: Duration = Duration::from_secs(3);
/// The uptime after which the restart delay begins again at its minimum.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The time for which a disk that has returned waits for the requests of its previous node.
const REQUESTS_WAIT_MAX: Duration = Duration::from_secs(60);
/// The time for which a disk waits for an ended node to release it, before the process is replaced.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(20);
/// The time after which the node of a replaced disk is restarted if it is not a member.
const REJOIN_TIME: Duration = Duration::from_secs(25);
const REJOIN_ATTEMPTS: u32 = 3;
const EVENTS_MAX: usize = 256;

/// A request from the operator to a running server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Command {
    /// Stops the server after a drain.
    Stop,
    /// Stops the server, and ends the drain at once.
    StopNow,
    /// Reloads the configuration and the certificate.
    Reload,
}

pub(super) enum Event {
    /// The report of a node has changed.
    Changed,
    Call(Caller, SupervisorCall),
    Visited {
        path: PathBuf,
        serial: u64,
        generation: u64,
        found: Box<Inspection>,
    },
    Claimed {
        path: PathBuf,
        result: anyhow::Result<Box<Label>>,
        caller: Option<Caller>,
    },
    /// The stores of this disk's previous node are closed.
    Released(u16),
    ListenersStopped,
}

/// The state of the periodic visits that inspect and update one directory.
#[derive(Default)]
pub(super) struct Visits {
    /// The serial number and the wait of the visit in progress. A hung disk thus holds only one thread.
    running: Option<(u64, DiskWait)>,
    /// Whether that visit has waited for [`VISIT_TIME_MAX`].
    is_hung: bool,
    /// The time since the latest visit began.
    age: Duration,
    /// The generation of the record that a visit last tried to store in the directory.
    generation: u64,
}

/// The node of one disk, across restarts.
#[derive(Default)]
pub(super) struct Slot {
    pub(super) node: Option<HostedNode>,
    pub(super) restarts: u32,
    /// The cause of the latest failure, until the node has started again.
    pub(super) error: Option<String>,
    /// The number of consecutive early failures.
    failures: u32,
    delay: Duration,
    /// The time for which the disk has failed under a running node.
    failing: Duration,
}

/// The dependencies and the initial state of an [`EventLoop`].
pub struct ServerSetup {
    /// The description of the server, which the disks' labels hold.
    pub record: ServerRecord,
    /// The configured directories.
    pub paths: Vec<PathBuf>,
    /// The contents of the directories that have responded so far.
    pub found: SortedMap<PathBuf, Inspection>,
    /// The directories, the network and the nodes.
    pub machine: Arc<dyn Machine>,
    /// The clock for ticks.
    pub clock: Arc<dyn Clock>,
    /// The spawner on which all nodes run.
    pub tasks: Arc<dyn Tasks>,
    /// The front that the listeners call.
    pub router: Arc<Router>,
    /// The resources that the nodes share.
    pub resources: Arc<SharedResources>,
    /// The longest time that the drain and the last requests may take together.
    pub stop_time: Duration,
    /// The channel that is notified when the server becomes ready.
    pub ready: oneshot::Sender<()>,
}

/// A running server.
pub struct EventLoop {
    pub(super) inventory: Inventory,
    pub(super) visits: SortedMap<PathBuf, Visits>,
    pub(super) slots: SortedMap<u16, Slot>,
    pub(super) calls: PendingCalls,
    pub(super) machine: Arc<dyn Machine>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) tasks: Arc<dyn Tasks>,
    pub(super) router: Arc<Router>,
    pub(super) view: Arc<ServerView>,
    pub(super) shutdown: Option<Shutdown>,
    pub(super) stop_time: Duration,
    /// The channel that is notified when the server becomes ready.
    pub(super) ready: Option<oneshot::Sender<()>>,
    /// The time since the first node became ready.
    pub(super) partly_ready: Duration,
    pub(super) has_run_a_node: bool,
    inbox: mpsc::Receiver<Event>,
    last_visit: u64,
    /// The number of events of all nodes and of the admin port at the previous tick.
    activity_seen: u64,
}

impl EventLoop {
    /// Creates the loop of a server whose disks have their labels.
    #[must_use]
    pub fn new(setup: ServerSetup) -> Self {
        let (events, inbox) = mpsc::channel(EVENTS_MAX);
        let (report, has_started) = (Mutex::default(), AtomicBool::new(false));
        Self {
            inventory: Inventory::new(setup.record, setup.paths, setup.found),
            visits: SortedMap::new(),
            slots: SortedMap::new(),
            calls: PendingCalls::default(),
            machine: setup.machine,
            clock: setup.clock,
            tasks: setup.tasks,
            router: setup.router,
            view: Arc::new(ServerView { resources: setup.resources, report, has_started, events }),
            shutdown: None,
            stop_time: setup.stop_time,
            ready: Some(setup.ready),
            partly_ready: Duration::ZERO,
            has_run_a_node: false,
            inbox,
            last_visit: 0,
            activity_seen: 0,
        }
    }

    /// Runs the server until it has stopped, and returns the reason.
    ///
    /// # Errors
    /// Returns an error if no node can start.
    #[boxed]
    pub async fn run(mut self, mut commands: mpsc::Receiver<Command>) -> anyhow::Result<Ending> {
        let (mut tick, mut is_resting) = (self.clock.sleep(Duration::ZERO), false);
        loop {
            let elapsed = tokio::select! {
                biased;
                Some(command) = commands.recv() => {
                    self.obey(command);
                    None
                }
                () = &mut tick => Some(if is_resting { VISIT_INTERVAL } else { TICK }),
                Some(event) = self.inbox.recv() => match self.handle(event) {
                    true => None,
                    false => continue,
                },
            };
            self.advance(elapsed.unwrap_or_default())?;
            if let Some(ending) = self.ending() {
                self.router.route_to(Vec::new(), &[]);
                log::info!("server stopped");
                return Ok(ending);
            }
            if elapsed.is_some() || is_resting {
                let rest = self.rest().filter(|_| elapsed.is_some());
                is_resting = rest.is_some();
                tick = rest.unwrap_or_else(|| self.clock.sleep(TICK));
            }
        }
    }

    /// Returns the wait for the next activity, if nothing has happened or is pending.
    fn rest(&mut self) -> Option<BoxFuture<'static, ()>> {
        let nodes = self.nodes().filter_map(HostedNode::gateway).map(|it| it.activity());
        let sources = nodes.chain([self.router.admin_requests()]);
        let counted: Vec<(u64, Arc<Activity>)> = sources.map(|it| (it.count(), it)).collect();
        let total = counted.iter().map(|(count, _)| count).sum();
        let is_idle = std::mem::replace(&mut self.activity_seen, total) == total;
        let is_ready = |HostedNode { condition, .. }: &HostedNode| {
            condition.fitness == Fitness::Ready && condition.pending_commit.is_none()
        };
        let is_steady = self.shutdown.is_none()
            && self.ready.is_none()
            && self.calls.is_empty()
            && self.visits.values().all(|visits| visits.running.is_none())
            && counted.len() > self.inventory.record.active().count()
            && self.nodes().all(|node| node.phase == Phase::Running && is_ready(node))
            && self.is_record_stored();
        (is_idle && is_steady).then(|| {
            let active = |(count, source): (u64, Arc<Activity>)| {
                async move { source.exceeds(count).await }.boxed()
            };
            let waits = counted.into_iter().map(active).chain([self.clock.sleep(REST_MAX)]);
            select_all(waits).map(drop).boxed()
        })
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &HostedNode> {
        self.slots.values().filter_map(|slot| slot.node.as_ref())
    }

    fn obey(&mut self, command: Command) {
        match command {
            Command::Stop => self.begin_shutdown(Ending::Stop),
            Command::StopNow => {
                self.begin_shutdown(Ending::Stop);
                self.end_drain();
            }
            Command::Reload => {
                self.nodes().for_each(|it| it.link.orders.send_modify(|it| it.reloads += 1));
            }
        }
    }

    /// Applies `event`, and returns whether the loop must react before its next tick.
    fn handle(&mut self, event: Event) -> bool {
        match event {
            Event::Changed => {}
            Event::Call(caller, request) => self.handle_call(caller, request),
            Event::Claimed { path, result, caller } => self.finish_claim(&path, result, caller),
            Event::Released(number) => self.slots.entry(number).or_default().node = None,
            Event::ListenersStopped => self.finish_requests(),
            Event::Visited { path, serial, generation, found } => {
                let is_awaited =
                    |it: &&mut Visits| it.running.as_ref().is_some_and(|it| it.0 == serial);
                let visits = self.visits.get_mut(&path).filter(is_awaited);
                let Some(visits) = visits else { return false };
                let has_changed = visits.generation != generation;
                (visits.running, visits.is_hung, visits.generation) = (None, false, generation);
                self.inventory.observe(path, *found);
                return has_changed;
            }
        }
        true
    }

    /// Brings all state up to date, `elapsed` after the previous call.
    fn advance(&mut self, elapsed: Duration) -> anyhow::Result<()> {
        self.machine.follow(&self.inventory.record);
        for (number, entry) in self.inventory.record.disks.clone() {
            let mut slot = self.slots.remove(&number).unwrap_or_default();
            slot.delay = slot.delay.saturating_sub(elapsed);
            self.watch_node(number, &entry, &mut slot, elapsed);
            let is_wanted = slot.delay.is_zero() && self.may_start(number, &entry);
            match &mut slot.node {
                Some(node) if node.phase > Phase::Running => {
                    node.awaited += if is_wanted { elapsed } else { Duration::ZERO };
                    self.dismantle(number, node);
                }
                None if is_wanted => slot.node = Some(self.start_node(number, entry)),
                Some(_) | None => {}
            }
            self.slots.insert(number, slot);
        }
        self.inventory.paths().into_iter().for_each(|path| self.visit(path, elapsed));
        self.update_report();
        self.update_readiness(elapsed);
        self.update_routes();
        self.advance_calls();
        self.advance_shutdown(elapsed);
        self.check_for_hope()
    }

    /// Starts a visit of `path` if one is due.
    fn visit(&mut self, path: PathBuf, elapsed: Duration) {
        let has_failed =
            |it: &HostedNode| it.disk.path == path && it.condition.fitness == Fitness::Failed;
        let (needs_probe, record) = (self.nodes().any(has_failed), &self.inventory.record);
        let visits = self.visits.entry(path.clone()).or_default();
        visits.age += elapsed;
        if let Some((_, wait)) = &visits.running {
            visits.is_hung = visits.age >= VISIT_TIME_MAX && wait.total() >= VISIT_TIME_MAX;
            return;
        }
        let is_outdated = visits.generation != record.generation;
        let is_urgent = is_outdated && self.inventory.found_at(&path).is_some();
        if visits.age < VISIT_INTERVAL && !is_urgent {
            return;
        }
        self.last_visit += 1;
        let wait = self.tasks.disk_wait();
        (visits.running, visits.age) = (Some((self.last_visit, wait.clone())), Duration::ZERO);
        let (serial, record, machine) =
            (self.last_visit, record.clone(), Arc::clone(&self.machine));
        let visit = move || {
            let mut found = Box::new(machine.inspect(&path));
            let is_own = found.label.as_ref().is_some_and(|label| record.owns(label));
            found.has_recovered = is_own && needs_probe && machine.is_writable(&path);
            // A full disk must not keep its node from starting.
            if is_own
                && is_outdated
                && let Err(error) = machine.update(&path, &record)
            {
                log::warn!(disk = %path.display(), %error, "failed to update the disk's label");
            }
            let generation = if is_own { record.generation } else { 0 };
            Event::Visited { path, serial, generation, found }
        };
        self.in_background(move || wait.measure(visit));
    }

    /// Runs `work`, which may block, and delivers its event.
    pub(super) fn in_background(&self, work: impl FnOnce() -> Event + Send + 'static) {
        let (tasks, events) = (Arc::clone(&self.tasks), self.view.events.clone());
        let deliver = async move {
            if let Some(event) = blocking(&tasks, work).await {
                drop(events.send(event).await);
            }
        };
        self.tasks.spawn("disk visit", Box::pin(deliver)).detach();
    }

    pub(super) fn is_hung(&self, path: &Path) -> bool {
        self.visits.get(path).is_some_and(|it| it.is_hung)
    }

    /// Returns whether every working disk has received the current record.
    pub(super) fn is_record_stored(&self) -> bool {
        let record = &self.inventory.record;
        record.active().all(|(_, DiskEntry { path, .. })| {
            self.visits.get(path).is_some_and(|it| it.generation == record.generation)
                || self.inventory.found_at(path).is_none()
                || self.is_hung(path)
        })
    }

    /// Notices the progress and the failure of a disk's node, and retires it if its disk is gone.
    fn watch_node(&mut self, number: u16, entry: &DiskEntry, slot: &mut Slot, elapsed: Duration) {
        let mut absence = self.inventory.absence(number, entry);
        let unreadable = absence.take_if(|(state, _)| *state == ServerDiskState::Failed);
        if absence.is_some() {
            slot.forget_failures();
        }
        let Some(node) = &mut slot.node else { return };
        let was_running = node.phase == Phase::Running;
        node.refresh(elapsed);
        if !was_running {
            return;
        }
        let inodes = node.inode.zip(self.inventory.inode_at(&entry.path));
        let is_exchanged = entry.stage == Stage::Forgotten
            || inodes.is_some_and(|(opened, mounted)| opened != mounted)
            || (&node.disk.id, &node.disk.path) != (&entry.id, &entry.path);
        let exchange = || is_exchanged.then(|| "the disk was moved or replaced".to_owned());
        if let Some(reason) = absence.map(|(_, reason)| reason).or_else(exchange) {
            return node.retire(&reason);
        }
        let (fitness, uptime) =
            (node.condition.fitness, self.clock.monotonic().since(node.started));
        if fitness > Fitness::Starting {
            (self.has_run_a_node, slot.error) = (true, None);
        }
        if uptime >= STABLE_AFTER && !entry.awaits_rebuild() {
            slot.failures = 0;
        }
        // A replacement whose query no member answered in time has started with a new identity.
        let has_missed_rebuild = entry.awaits_rebuild()
            && fitness == Fitness::Waiting
            && uptime >= REJOIN_TIME
            && slot.failures < REJOIN_ATTEMPTS;
        let missed = || has_missed_rebuild.then(|| "the node has not rejoined yet".to_owned());
        let stopped = || (fitness == Fitness::Failed).then(|| node.condition.reason.clone());
        let fault = unreadable.map(|(_, reason)| reason).or_else(stopped);
        slot.failing = if fault.is_some() { slot.failing + elapsed } else { Duration::ZERO };
        let fault = fault.filter(|_| slot.failing >= FAILING_TIME_MAX && self.may_give_up(entry));
        if let Some(cause) = node.failure().or_else(missed).or(fault) {
            node.retire(&cause);
            slot.fail(cause);
        } else if entry.stage == Stage::New && fitness > Fitness::Waiting {
            self.inventory.record.update_disk(number, |entry| entry.stage = Stage::Joined);
        }
    }

    /// Returns whether to stop the node of a failed disk, so that the cluster heals without it and a
    /// new node tries the disk again. If few disks work, the reads that it still serves matter more.
    fn may_give_up(&self, entry: &DiskEntry) -> bool {
        let is_working = |it: &&HostedNode| {
            it.phase == Phase::Running
                && it.condition.fitness >= Fitness::Unready
                && self.inventory.found_at(&it.disk.path).is_some()
        };
        let (working, all) =
            (self.nodes().filter(is_working).count(), self.inventory.record.active().count());
        2 * working > all || self.inventory.has_recovered(&entry.path)
    }

    /// Moves a node that has left service toward the release of its disk.
    fn dismantle(&mut self, number: u16, node: &mut HostedNode) {
        if let Some(close) = node.closing_work() {
            return self.in_background(move || {
                close();
                Event::Released(number)
            });
        }
        let limit = if node.has_requests() { REQUESTS_WAIT_MAX } else { RELEASE_WAIT_MAX };
        let is_hung = self.is_hung(&node.disk.path);
        if node.phase == Phase::Retiring && node.awaited >= REQUESTS_WAIT_MAX {
            node.end();
        } else if node.phase > Phase::Retiring && node.awaited >= limit && !is_hung {
            let disk = node.disk.path.display();
            log::error!(%disk, "restarted the server because a stopped node still uses the disk");
            self.begin_shutdown(Ending::Restart);
        }
    }

    /// Lets the node of a new disk start without the delay that its predecessor earned.
    pub(super) fn forget_failures(&mut self, number: u16) {
        self.slots.entry(number).or_default().forget_failures();
    }

    fn may_start(&self, number: u16, entry: &DiskEntry) -> bool {
        let is_present =
            |number, entry: &DiskEntry| self.inventory.found_at(&entry.path) == Some(number);
        let is_member =
            |it: &HostedNode| it.phase == Phase::Running && it.condition.fitness > Fitness::Waiting;
        // A replacement that reaches no member would start with a new identity.
        let awaits_member = entry.awaits_rebuild()
            && !self.nodes().any(is_member)
            && self
                .inventory
                .record
                .active()
                .any(|(it, entry)| entry.stage == Stage::Joined && is_present(it, entry));
        self.shutdown.is_none()
            && entry.stage != Stage::Forgotten
            && is_present(number, entry)
            && self.visits.get(&entry.path).is_some_and(|visits| visits.generation > 0)
            && !awaits_member
    }

    fn start_node(&self, number: u16, entry: DiskEntry) -> HostedNode {
        let (machine, tasks) = (Arc::clone(&self.machine), Arc::clone(&self.tasks));
        let (record, now) = (&self.inventory.record, self.clock.monotonic());
        let (view, inode) = (Arc::clone(&self.view), self.inventory.inode_at(&entry.path));
        let mut node = HostedNode::start(machine, view, tasks, record, (number, entry), now);
        node.inode = inode;
        node
    }

    /// Gives the requests to the fittest nodes. If no node is ready, they explain why.
    fn update_routes(&self) {
        let rank = |node: &HostedNode| {
            let limit = if self.is_hung(&node.disk.path) { Fitness::Hung } else { Fitness::Ready };
            // The node that begins its drain last must not get every request.
            let ceiling = if self.shutdown.is_some() { Fitness::Unready } else { Fitness::Ready };
            Some((node.condition.fitness.min(limit).min(ceiling), node.gateway()?))
        };
        let serving = self.nodes().filter(|node| node.report.progress >= Progress::Serving);
        let ranked: Vec<_> = serving.filter_map(rank).collect();
        let best = ranked.iter().map(|(rank, _)| *rank).max();
        let fittest = ranked.into_iter().filter(|(rank, _)| Some(*rank) == best);
        let lagging = self.nodes().filter(|it| it.is_lagging()).filter_map(HostedNode::gateway);
        let lagging: Vec<_> = lagging.collect();
        self.router.route_to(fittest.map(|(_, gateway)| gateway).collect(), &lagging);
    }
}

impl Slot {
    fn fail(&mut self, cause: String) {
        (self.delay, self.error) = (RESTART_BACKOFF.delay(self.failures), Some(cause));
        (self.failures, self.failing) = (self.failures.saturating_add(1), Duration::ZERO);
        self.restarts = self.restarts.saturating_add(1);
    }

    fn forget_failures(&mut self) {
        (self.delay, self.error, self.failures) = (Duration::ZERO, None, 0);
    }
}

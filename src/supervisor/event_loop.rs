//! The supervisor's event loop, which watches the disks, runs their nodes and assigns the sockets.
//!
//! Waiting times are counted in ticks, so that a pause of the whole server is not taken for a fault.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use rustix::process::Signal;
use tokio::sync::{mpsc, oneshot};

use quorate_admin::admin_api::{ServerDisk, ServerDiskState, ServerReport};
use quorate_base::env::{Clock, OsClock, Tasks, blocking, log};
use quorate_base::types::{ExponentialBackoff, SortedMap};
use quorate_macros::boxed;
use quorate_node::StopSignals;
use quorate_node::supervision::Fitness;

use super::calls::{Caller, PendingCalls};
use super::directory::{self, Certificate, Inspection};
use super::inventory::Inventory;
use super::label::{DiskEntry, Label, Stage};
use super::peering::Peering;
use super::ports::Ports;
use super::process::{LogWriter, NodeProcess};
use super::protocol::{DiskAssignment, Duties, NodeOptions, Start, ToSupervisor, View};
use super::startup::ServerPlan;

pub(super) const TICK: Duration = Duration::from_millis(250);
const VISIT_INTERVAL: Duration = Duration::from_secs(1);
/// The duration of a visit after which nothing waits for its disk.
const VISIT_TIME_MAX: Duration = Duration::from_secs(5);
/// The time without a heartbeat after which a node is killed and restarted.
const FROZEN_AFTER: Duration = Duration::from_secs(60);
const RESTART_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// The uptime after which the restart delay begins again at its minimum.
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// The time for which a server with a ready node stays unready while other nodes are starting.
const STRAGGLER_WAIT: Duration = Duration::from_secs(15);
/// The time that nodes get for their final checkpoint, after the drain and their last requests.
const EXIT_TIME: Duration = Duration::from_secs(25);
/// The time after which the node of a replaced disk is restarted if it is not a member.
const REJOIN_TIME: Duration = Duration::from_secs(25);
const REJOIN_ATTEMPTS: u32 = 3;
const EVENTS_MAX: usize = 256;

pub(super) enum Event {
    Message { pid: u32, message: ToSupervisor },
    Visited { path: PathBuf, serial: u64, generation: u64, found: Box<Inspection> },
    Claimed { path: PathBuf, result: anyhow::Result<Box<Label>>, caller: Option<Caller> },
}

/// The state of the periodic visits that inspect and update one directory.
#[derive(Default)]
pub(super) struct Visits {
    /// The serial number of the visit in progress. A hung disk thus holds only one thread.
    running: Option<u64>,
    /// The time since the latest visit began.
    age: Duration,
    /// The generation of the record that a visit last tried to store in the directory.
    generation: u64,
}

/// The node of one disk, across restarts.
#[derive(Default)]
pub(super) struct Slot {
    process: Option<NodeProcess>,
    restarts: u32,
    /// The number of consecutive early exits.
    failures: u32,
    delay: Duration,
    /// The cause of the latest exit, until the node has started again.
    error: Option<String>,
}

/// A running server.
pub struct EventLoop {
    pub(super) inventory: Inventory,
    pub(super) visits: SortedMap<PathBuf, Visits>,
    pub(super) calls: PendingCalls,
    pub(super) tasks: Arc<dyn Tasks>,
    pub(super) events: mpsc::Sender<Event>,
    pub(super) ports: Ports,
    /// The time since the first stop signal.
    pub(super) stopping: Option<Duration>,
    inbox: mpsc::Receiver<Event>,
    slots: SortedMap<u16, Slot>,
    options: NodeOptions,
    write_log: LogWriter,
    peering: Peering,
    certificate: Option<Certificate>,
    stop_time: Duration,
    last_visit: u64,
    /// The process that accepts the admin port.
    admin: Option<u32>,
    report: ServerReport,
    /// The channel that is notified when the server becomes ready.
    ready: Option<oneshot::Sender<()>>,
    /// The time since the first node became ready.
    partly_ready: Duration,
    has_run_a_node: bool,
}

impl EventLoop {
    /// Labels the disks if the server is new. `plan` must have passed its check.
    ///
    /// # Errors
    /// Returns an error if the peer addresses are invalid, or if a disk cannot be labelled.
    pub fn new(
        mut plan: ServerPlan,
        ports: Ports,
        options: NodeOptions,
        tasks: Arc<dyn Tasks>,
        write_log: LogWriter,
        ready: oneshot::Sender<()>,
    ) -> anyhow::Result<Self> {
        let peering = plan.peering()?;
        plan.initialize()?;
        let (certificate, node) = (plan.certificate()?, &plan.resolved.config.node);
        let (events, inbox) = mpsc::channel(EVENTS_MAX);
        Ok(Self {
            stop_time: node.drain_time.saturating_add(node.stop_timeout).saturating_add(EXIT_TIME),
            inventory: Inventory::new(plan.record, plan.volumes.local, plan.found),
            visits: SortedMap::new(),
            calls: PendingCalls::default(),
            tasks,
            events,
            ports,
            stopping: None,
            inbox,
            slots: SortedMap::new(),
            options,
            write_log,
            peering,
            certificate,
            last_visit: 0,
            admin: None,
            report: ServerReport::default(),
            ready: Some(ready),
            partly_ready: Duration::ZERO,
            has_run_a_node: false,
        })
    }

    /// Runs the server until it is told to stop.
    ///
    /// # Errors
    /// Returns an error if no node can start.
    #[boxed]
    pub async fn run(
        mut self,
        mut stop: StopSignals,
        mut hangups: tokio::signal::unix::Signal,
    ) -> anyhow::Result<()> {
        if self.options.rebuild {
            self.replace_empty_disks();
        }
        let clock = OsClock::new();
        let mut tick = clock.sleep(Duration::ZERO);
        while !self.has_stopped() {
            tokio::select! {
                biased;
                () = stop.received() => {
                    self.stopping.get_or_insert_default();
                    self.processes_mut().for_each(|node| node.signal(Signal::TERM));
                }
                Some(()) = hangups.recv() => {
                    // The signal would kill a node that has not installed its handler yet.
                    let started = self.processes_mut().filter(|it| it.condition.fitness > Fitness::Starting);
                    started.for_each(|node| node.signal(Signal::HUP));
                }
                () = &mut tick => {
                    tick = clock.sleep(TICK);
                    self.tick()?;
                }
                Some(event) = self.inbox.recv() => self.handle(event),
            }
        }
        self.processes_mut().for_each(|node| node.signal(Signal::KILL));
        log::info!("server stopped");
        Ok(())
    }

    fn has_stopped(&self) -> bool {
        let is_done =
            || self.processes().all(|it| it.is_killed || it.silence >= VISIT_TIME_MAX * 2);
        self.stopping.is_some_and(|time| time >= self.stop_time || is_done())
    }

    pub(super) fn processes(&self) -> impl Iterator<Item = &NodeProcess> {
        self.slots.values().filter_map(|slot| slot.process.as_ref())
    }

    pub(super) fn processes_mut(&mut self) -> impl Iterator<Item = &mut NodeProcess> {
        self.slots.values_mut().filter_map(|slot| slot.process.as_mut())
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Message { pid, message } => self.handle_message(pid, message),
            Event::Claimed { path, result, caller } => self.finish_claim(&path, result, caller),
            Event::Visited { path, serial, generation, found } => {
                if let Some(visits) =
                    self.visits.get_mut(&path).filter(|it| it.running == Some(serial))
                {
                    (visits.running, visits.generation) = (None, generation);
                    self.inventory.observe(path, *found);
                }
            }
        }
    }

    fn tick(&mut self) -> anyhow::Result<()> {
        self.stopping = self.stopping.map(|time| time + TICK);
        if self.peering.follow_address() {
            log::warn!(address = %self.peering.host(), "restarted the nodes at a new address");
            self.processes_mut().for_each(|node| node.signal(Signal::TERM));
        }
        for (number, entry) in self.inventory.record.disks.clone() {
            let mut slot = self.slots.remove(&number).unwrap_or_default();
            self.watch_node(number, &entry, &mut slot);
            if slot.process.is_none() && slot.delay.is_zero() && self.may_start(number, &entry) {
                match self.spawn(number, entry) {
                    Ok(process) => slot.process = Some(process),
                    Err(error) => slot.fail(format!("cannot start the node: {error}")),
                }
            }
            self.slots.insert(number, slot);
        }
        self.inventory.paths().into_iter().for_each(|path| self.visit(path));
        self.update_report();
        self.update_readiness();
        self.assign_sockets();
        self.advance_calls();
        let is_hopeless = !self.has_run_a_node && self.stopping.is_none();
        let disks = &self.report.disks;
        if is_hopeless
            && disks
                .iter()
                .all(|it| !matches!(it.state, ServerDiskState::Starting | ServerDiskState::Hung))
        {
            let causes = disks.iter().map(|disk| format!("{}: {}", disk.path, disk.reason));
            bail!(
                "no disk of this server can start:\n  {}",
                causes.collect::<Vec<_>>().join("\n  ")
            );
        }
        Ok(())
    }

    /// Starts a visit of `path` if one is due.
    fn visit(&mut self, path: PathBuf) {
        let record = &self.inventory.record;
        let visits = self.visits.entry(path.clone()).or_default();
        visits.age += TICK;
        let is_outdated = visits.generation != record.generation;
        let is_urgent = is_outdated && self.inventory.found_at(&path).is_some();
        if visits.running.is_some() || (visits.age < VISIT_INTERVAL && !is_urgent) {
            return;
        }
        self.last_visit += 1;
        (visits.running, visits.age) = (Some(self.last_visit), Duration::ZERO);
        let (serial, record, certificate) =
            (self.last_visit, record.clone(), self.certificate.clone());
        self.in_background(move || {
            let found = Box::new(directory::inspect(&path));
            let is_own = found.label.as_ref().is_some_and(|label| record.owns(label));
            // A full disk must not keep its node from starting.
            if is_own
                && is_outdated
                && let Err(error) = directory::update(&path, &record, certificate.as_ref())
            {
                log::warn!(disk = %path.display(), %error, "failed to update the disk's label");
            }
            let generation = if is_own { record.generation } else { 0 };
            Event::Visited { path, serial, generation, found }
        });
    }

    /// Runs `work`, which may block, and delivers its event.
    pub(super) fn in_background(&self, work: impl FnOnce() -> Event + Send + 'static) {
        let (tasks, events) = (Arc::clone(&self.tasks), self.events.clone());
        let deliver = async move {
            if let Some(event) = blocking(&tasks, work).await {
                drop(events.send(event).await);
            }
        };
        self.tasks.spawn("disk visit", Box::pin(deliver)).detach();
    }

    fn is_hung(&self, path: &Path) -> bool {
        self.visits.get(path).is_some_and(|it| it.running.is_some() && it.age >= VISIT_TIME_MAX)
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

    /// Reaps the node of a disk, or kills it if the disk is gone or the node is frozen.
    fn watch_node(&mut self, number: u16, entry: &DiskEntry, slot: &mut Slot) {
        // After a read error, the node may still be able to serve most of its data.
        let is_gone =
            self.inventory.absence(number, entry).is_some_and(|it| it.0 != ServerDiskState::Failed);
        slot.delay = slot.delay.saturating_sub(TICK);
        if is_gone {
            slot.forget_failures();
        }
        let Some(node) = &mut slot.process else { return };
        (node.silence, node.uptime) = (node.silence + TICK, node.uptime + TICK);
        let is_obsolete = is_gone
            || entry.stage == Stage::Forgotten
            || (&node.disk.id, &node.disk.path) != (&entry.id, &entry.path);
        // A replacement whose query no member answered in time has started with a new identity.
        let has_missed_rebuild = entry.awaits_rebuild()
            && node.condition.fitness == Fitness::Waiting
            && node.uptime >= REJOIN_TIME
            && slot.failures < REJOIN_ATTEMPTS;
        if is_obsolete || has_missed_rebuild || node.silence >= FROZEN_AFTER {
            node.signal(Signal::KILL);
        } else if entry.stage == Stage::New && node.condition.fitness > Fitness::Waiting {
            self.inventory.record.update_disk(number, |entry| entry.stage = Stage::Joined);
        }
        if node.condition.fitness > Fitness::Starting {
            (self.has_run_a_node, slot.error) = (true, None);
        }
        if node.uptime >= STABLE_AFTER && !entry.awaits_rebuild() {
            slot.failures = 0;
        }
        if let Some(cause) = node.exit_cause() {
            slot.process = None;
            if !is_obsolete {
                slot.fail(cause);
            }
        }
    }

    /// Lets the node of a new disk start without the delay that its predecessor earned.
    pub(super) fn forget_failures(&mut self, number: u16) {
        self.slots.entry(number).or_default().forget_failures();
    }

    fn may_start(&self, number: u16, entry: &DiskEntry) -> bool {
        let is_present =
            |number, entry: &DiskEntry| self.inventory.found_at(&entry.path) == Some(number);
        // A replacement that reaches no member would start with a new identity.
        let awaits_member = entry.awaits_rebuild()
            && self.processes().all(|node| node.fitness() <= Some(Fitness::Waiting))
            && self
                .inventory
                .record
                .active()
                .any(|(it, entry)| entry.stage == Stage::Joined && is_present(it, entry));
        self.stopping.is_none()
            && entry.stage != Stage::Forgotten
            && is_present(number, entry)
            && self.visits.get(&entry.path).is_some_and(|visits| visits.generation > 0)
            && !awaits_member
    }

    fn spawn(&self, number: u16, entry: DiskEntry) -> std::io::Result<NodeProcess> {
        let record = &self.inventory.record;
        let has_cluster = record.disks.values().any(|disk| disk.stage != Stage::New);
        let assignment = DiskAssignment {
            server: record.name.clone(),
            node: record.node_name(number),
            number,
            path: entry.path.clone(),
            siblings: record.active().map(|(it, _)| it).filter(|it| *it != number).collect(),
            host: self.peering.host(),
            seeds: self.peering.added_seeds(entry.stage),
            expect: if has_cluster { 0 } else { self.peering.expect },
            settings: record.settings.clone(),
        };
        let options = NodeOptions {
            source: self.options.source.clone().for_disk(assignment),
            rebuild: self.options.rebuild || entry.awaits_rebuild(),
            upgrade_hold: self.options.upgrade_hold,
        };
        let start = Start { options, stage: entry.stage, ports: self.ports.inherited.clone() };
        let nodes = record.active().count();
        NodeProcess::spawn(entry, start, nodes, &*self.tasks, self.events.clone(), self.write_log)
    }

    fn state_of(&self, number: u16, entry: &DiskEntry) -> (ServerDiskState, String) {
        match (self.inventory.absence(number, entry), self.slots.get(&number)) {
            _ if self.is_hung(&entry.path) => {
                (ServerDiskState::Hung, "the disk does not respond".to_owned())
            }
            // The first visit of the directory is still in progress.
            (Some((ServerDiskState::Hung, _)), _) | (None, None) => Slot::default().state(),
            (Some(absence), _) => absence,
            (None, Some(slot)) => slot.state(),
        }
    }

    fn update_report(&mut self) {
        let (inventory, text) = (&self.inventory, |path: &Path| path.display().to_string());
        let used = inventory.record.active().map(|(number, entry)| {
            let (state, reason) = self.state_of(number, entry);
            ServerDisk {
                path: text(&entry.path),
                node: inventory.record.node_name(number),
                state,
                reason,
                restarts: self.slots.get(&number).map_or(0, |slot| slot.restarts),
                shares_device_with: inventory.shares_device_with(&entry.path).map(text),
            }
        });
        let unused = inventory.paths().into_iter().filter(|it| inventory.expected_at(it).is_none());
        let unused = unused.map(|path| ServerDisk {
            path: text(&path),
            node: String::new(),
            state: ServerDiskState::Unused,
            reason: format!("{}; 'quorate disk add' adds an empty disk", inventory.describe(&path)),
            restarts: 0,
            shares_device_with: None,
        });
        let disks: Vec<ServerDisk> = used.chain(unused).collect();
        for disk in disks.iter().filter(|_| self.stopping.is_none()) {
            log_change(self.report.disks.iter().find(|it| it.path == disk.path), disk);
        }
        self.report = ServerReport { name: inventory.record.name.clone(), disks };
    }

    fn update_readiness(&mut self) {
        let any = |state| self.report.disks.iter().any(|disk| disk.state == state);
        if self.ready.is_none() || !any(ServerDiskState::Ready) {
            return;
        }
        let has_straggler = any(ServerDiskState::Starting) || any(ServerDiskState::Unready);
        self.partly_ready += TICK;
        if (!has_straggler || self.partly_ready >= STRAGGLER_WAIT)
            && self.is_record_stored()
            && let Some(ready) = self.ready.take()
        {
            let _receiver_may_be_gone = ready.send(());
        }
    }

    /// Divides the sockets among the fittest nodes. If no node is ready, they explain why.
    fn assign_sockets(&mut self) {
        // The node that begins its drain last must not get every client.
        let ceiling = if self.stopping.is_some() { Fitness::Unready } else { Fitness::Ready };
        let rank = |node: &NodeProcess| {
            let limit = if self.is_hung(&node.disk.path) { Fitness::Hung } else { ceiling };
            node.fitness().map(|fitness| fitness.min(limit))
        };
        let best = self.processes().map(rank).max().flatten();
        let fittest = self.processes().filter(|node| rank(node) == best && !node.is_killed);
        let fittest: Vec<u32> = fittest.map(NodeProcess::pid).collect();
        if fittest.is_empty() && self.has_run_a_node {
            self.ports.reject_queued();
        }
        self.admin = self.admin.filter(|pid| fittest.contains(pid)).or(fittest.first().copied());
        let (admin, report, has_started) = (self.admin, self.report.clone(), self.ready.is_none());
        for node in self.processes_mut() {
            let share =
                fittest.iter().position(|it| *it == node.pid()).map(|it| (it, fittest.len()));
            let duties = Duties { share, has_admin_port: admin == Some(node.pid()) };
            node.show(View { report: report.clone(), has_started, duties });
        }
    }
}

impl Slot {
    fn fail(&mut self, cause: String) {
        (self.delay, self.error) = (RESTART_BACKOFF.delay(self.failures), Some(cause));
        self.failures = self.failures.saturating_add(1);
        self.restarts = self.restarts.saturating_add(1);
    }

    fn forget_failures(&mut self) {
        (self.delay, self.error, self.failures) = (Duration::ZERO, None, 0);
    }

    fn state(&self) -> (ServerDiskState, String) {
        if let Some(error) = &self.error {
            return (ServerDiskState::Failed, error.clone());
        }
        let starting = (ServerDiskState::Starting, "the node is starting".to_owned());
        let Some(node) = &self.process else { return starting };
        let state = match node.fitness() {
            None if node.is_killed && node.silence < VISIT_TIME_MAX => return starting,
            None => {
                return (ServerDiskState::Hung, format!("process {} does not respond", node.pid()));
            }
            Some(Fitness::Starting) => return starting,
            Some(Fitness::Waiting) => ServerDiskState::Waiting,
            Some(Fitness::Hung) => ServerDiskState::Hung,
            Some(Fitness::Failed) => ServerDiskState::Failed,
            Some(Fitness::Unready) => ServerDiskState::Unready,
            Some(Fitness::Changing | Fitness::Ready) => ServerDiskState::Ready,
        };
        (state, node.condition.reason.clone())
    }
}

fn log_change(before: Option<&ServerDisk>, now: &ServerDisk) {
    let (disk, reason) = (now.path.as_str(), now.reason.as_str());
    if let Some(other) = now.shares_device_with.as_deref().filter(|_| before.is_none()) {
        log::warn!(disk, other, "found two disks on one device, which will fail together");
    }
    match now.state {
        _ if before.is_some_and(|before| before.state == now.state) => {}
        ServerDiskState::Starting | ServerDiskState::Waiting | ServerDiskState::Unready => {}
        ServerDiskState::Ready => log::info!(disk, "disk became ready"),
        state => log::warn!(disk, state = state.name(), reason, "found a disk out of service"),
    }
}

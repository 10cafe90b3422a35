//! The supervisor's handling of messages from its nodes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::sync::mpsc;

use quorate_admin::admin_api::{AdminError, ErrorKind, ServerDiskChange, ServerDiskState};
use quorate_base::env::log;
use quorate_base::types::{SortedMap, SortedSet, with_causes};
use quorate_node::server_metrics::{self, DiskPage};
use quorate_node::supervision::{Fitness, MetricsPage, SupervisorCall};

use super::directory::{self, Contents, Inspection};
use super::event_loop::{Event, EventLoop, TICK};
use super::label::{DiskEntry, Label, Stage};
use super::protocol::{ToNode, ToSupervisor};

/// The time for which a scrape waits for the pages of the nodes.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
const SCRAPES_MAX: usize = 4;

/// A call that awaits its reply.
pub(super) struct Caller {
    outbox: mpsc::Sender<ToNode>,
    call: u64,
}

impl Caller {
    fn reply(self, result: Result<String, AdminError>) {
        drop(self.outbox.try_send(ToNode::Reply { call: self.call, result }));
    }
}

struct Scrape {
    caller: Caller,
    page: MetricsPage,
    age: Duration,
    expected: usize,
    texts: SortedMap<PathBuf, String>,
}

/// The calls that are in progress.
#[derive(Default)]
pub(super) struct PendingCalls {
    scrapes: SortedMap<u64, Scrape>,
    last_scrape: u64,
    /// The directories that are being labelled, with their disk numbers.
    claims: SortedMap<PathBuf, u16>,
    /// The callers whose change has not reached all disks yet.
    storing: Vec<Caller>,
    /// The stopping nodes that wait for the others.
    idle: Vec<Caller>,
}

fn conflict(path: &Path, cause: &str) -> AdminError {
    AdminError::new(ErrorKind::Conflict, format!("cannot use '{}': {cause}", path.display()))
}

impl EventLoop {
    pub(super) fn handle_message(&mut self, pid: u32, message: ToSupervisor) {
        let Some(node) = self.processes_mut().find(|node| node.pid() == pid) else { return };
        node.silence = Duration::ZERO;
        match message {
            ToSupervisor::Heartbeat(condition) => node.condition = condition,
            ToSupervisor::Page { scrape, text } => {
                let path = node.disk.path.clone();
                if let Some(scrape) = self.calls.scrapes.get_mut(&scrape) {
                    scrape.texts.insert(path, text);
                }
                self.finish_scrapes();
            }
            ToSupervisor::Call { call, request } => {
                node.is_idle |= matches!(request, SupervisorCall::AwaitOtherNodes);
                let caller = Caller { outbox: node.outbox.clone(), call };
                self.handle_call(caller, request);
            }
        }
    }

    fn handle_call(&mut self, caller: Caller, request: SupervisorCall) {
        match request {
            SupervisorCall::Metrics(page) => self.start_scrape(caller, page),
            SupervisorCall::ChangeDisk(change) => match self.change_disk(&change) {
                Ok(Some((number, entry))) => self.claim(number, entry, Some(caller)),
                Ok(None) => self.calls.storing.push(caller),
                Err(error) => caller.reply(Err(error)),
            },
            SupervisorCall::StoreSettings(settings) => {
                self.inventory.record.update(|record| record.settings = settings);
                self.calls.storing.push(caller);
            }
            SupervisorCall::AwaitOtherNodes => {
                if self.stopping.is_some() {
                    // The drain is over, so new clients must be refused instead of queued.
                    self.ports.close();
                }
                self.calls.idle.push(caller);
            }
        }
    }

    /// Replies to the calls that are complete. The nodes must have received the current report.
    pub(super) fn advance_calls(&mut self) {
        self.calls.scrapes.values_mut().for_each(|scrape| scrape.age += TICK);
        self.finish_scrapes();
        if self.is_record_stored() {
            self.calls.storing.drain(..).for_each(|caller| caller.reply(Ok(String::new())));
        }
        let is_busy =
            self.processes().any(|it| !it.is_idle && it.fitness() > Some(Fitness::Starting));
        if self.stopping.is_none() || !is_busy {
            self.calls.idle.drain(..).for_each(|caller| caller.reply(Ok(String::new())));
        }
    }

    fn start_scrape(&mut self, caller: Caller, page: MetricsPage) {
        if self.calls.scrapes.len() >= SCRAPES_MAX {
            let busy = AdminError::new(ErrorKind::Unavailable, "too many scrapes are in progress");
            return caller.reply(Err(busy));
        }
        self.calls.last_scrape += 1;
        let (scrape, mut expected) = (self.calls.last_scrape, 0);
        for node in self.processes().filter(|it| it.fitness() > Some(Fitness::Starting)) {
            expected += usize::from(node.outbox.try_send(ToNode::Scrape { scrape, page }).is_ok());
        }
        let started =
            Scrape { caller, page, age: Duration::ZERO, expected, texts: SortedMap::new() };
        self.calls.scrapes.insert(scrape, started);
    }

    fn finish_scrapes(&mut self) {
        for (id, mut scrape) in std::mem::take(&mut self.calls.scrapes) {
            if scrape.texts.len() < scrape.expected && scrape.age < SCRAPE_TIMEOUT {
                self.calls.scrapes.insert(id, scrape);
                continue;
            }
            let paths: SortedSet<_> =
                self.inventory.record.active().map(|(_, it)| &it.path).collect();
            let page = |path: &PathBuf| DiskPage {
                disk: path.display().to_string(),
                text: scrape.texts.remove(path),
            };
            let pages: Vec<DiskPage> = paths.into_iter().map(page).collect();
            let text = match scrape.page {
                MetricsPage::Node => server_metrics::server_page(&pages),
                MetricsPage::Buckets => server_metrics::merge(&pages),
            };
            scrape.caller.reply(Ok(text));
        }
    }

    /// Applies `change`, or returns the disk that must be labelled for it.
    fn change_disk(
        &mut self,
        change: &ServerDiskChange,
    ) -> Result<Option<(u16, DiskEntry)>, AdminError> {
        let (ServerDiskChange::Replace(text)
        | ServerDiskChange::Add(text)
        | ServerDiskChange::Forget(text)) = change;
        let path: PathBuf = Path::new(text).components().collect();
        if !path.is_absolute() || path.iter().any(|part| part == "..") {
            let message = format!("'{text}' must be an absolute path without '..'");
            return Err(AdminError::new(ErrorKind::Invalid, message));
        }
        if self.calls.claims.contains_key(&path) {
            return Err(conflict(&path, "an earlier command is still waiting for this disk"));
        }
        let (expected, record) = (self.inventory.expected_at(&path), &mut self.inventory.record);
        match (change, expected) {
            (ServerDiskChange::Add(_), Some(_)) => Ok(None),
            (ServerDiskChange::Add(_), None) => {
                if record.active().any(|(_, disk)| path.starts_with(&disk.path)) {
                    return Err(conflict(&path, "it is inside another disk of this server"));
                }
                let last = record.disks.keys().chain(self.calls.claims.values()).max();
                Ok(Some((last.map_or(1, |it| it.saturating_add(1)), DiskEntry::new(path))))
            }
            (ServerDiskChange::Replace(_), Some(number)) => {
                Ok(record.disks.get(&number).map(|old| (number, old.replacement())))
            }
            (ServerDiskChange::Forget(_), Some(_)) if record.active().count() == 1 => {
                let message = format!("'{text}' is the last disk; stop the server instead");
                Err(AdminError::new(ErrorKind::Conflict, message))
            }
            (ServerDiskChange::Forget(_), Some(number)) => {
                record.update_disk(number, |entry| entry.stage = Stage::Forgotten);
                Ok(None)
            }
            (ServerDiskChange::Forget(_), None)
                if record.disks.values().any(|it| it.path == path) =>
            {
                Ok(None)
            }
            (_, None) => {
                let message = format!("'{text}' is not a disk of the server {}", record.name);
                Err(AdminError::new(ErrorKind::Invalid, message).next("quorate disk list"))
            }
        }
    }

    /// Replaces the disks that are empty at startup, as `--rebuild` requests.
    pub(super) fn replace_empty_disks(&mut self) {
        let record = self.inventory.record.clone();
        for (number, entry) in record.active() {
            if let Some((ServerDiskState::Empty, _)) = self.inventory.absence(number, entry) {
                self.claim(number, entry.replacement(), None);
            }
        }
    }

    /// Labels a new disk. The record changes only after the label has been written.
    fn claim(&mut self, number: u16, entry: DiskEntry, caller: Option<Caller>) {
        let (path, mut label) = (entry.path.clone(), Box::new(self.inventory.record.label(number)));
        label.server.disks.insert(number, entry);
        self.calls.claims.insert(path.clone(), number);
        self.in_background(move || {
            let result = directory::claim(&path, &label).map(|()| label);
            Event::Claimed { path, result, caller }
        });
    }

    pub(super) fn finish_claim(
        &mut self,
        path: &Path,
        result: anyhow::Result<Box<Label>>,
        caller: Option<Caller>,
    ) {
        self.calls.claims.remove(path);
        match (result.map_err(|error| with_causes(error.as_ref())), caller) {
            (Ok(label), caller) => {
                log::info!(disk = %path.display(), "labelled a new disk");
                self.forget_failures(label.disk);
                // A visit of the previous disk may never end.
                self.visits.remove(path);
                let (contents, label) = (Contents::Empty, Some(*label));
                let found = Inspection { contents, label, ..Inspection::default() };
                self.inventory.observe(path.to_owned(), found);
                self.calls.storing.extend(caller);
            }
            (Err(error), Some(caller)) => caller.reply(Err(conflict(path, &error))),
            (Err(error), None) => {
                log::error!(disk = %path.display(), %error, "failed to replace an empty disk");
            }
        }
    }
}

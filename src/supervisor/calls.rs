//! The event loop's handling of the calls of its nodes.

use std::path::{Path, PathBuf};

use tokio::sync::oneshot;

use quorate_admin::admin_api::{AdminError, ErrorKind, ServerDiskChange, ServerDiskState};
use quorate_base::env::{NodeSlot, log, metrics};
use quorate_base::types::{SortedMap, with_causes};
use quorate_node::drive_of;
use quorate_node::server_metrics::{self, DiskPage};
use quorate_node::supervision::{Fitness, MetricsPage, SupervisorCall};

use super::directory::{Contents, Inspection};
use super::event_loop::{Event, EventLoop};
use super::hosted_node::HostedNode;
use super::label::{DiskEntry, Label, Stage};

/// A call that awaits its reply.
pub(super) struct Caller(pub(super) oneshot::Sender<Result<String, AdminError>>);

impl Caller {
    fn reply(self, result: Result<String, AdminError>) {
        drop(self.0.send(result));
    }
}

/// The calls that are in progress.
#[derive(Default)]
pub(super) struct PendingCalls {
    /// The directories that are being labelled, with their disk numbers.
    claims: SortedMap<PathBuf, u16>,
    /// The callers whose change has not reached all disks yet.
    storing: Vec<Caller>,
}

impl PendingCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.storing.is_empty()
    }
}

fn conflict(path: &Path, cause: &str) -> AdminError {
    let drive = drive_of(path).display();
    AdminError::new(ErrorKind::Conflict, format!("cannot use '{drive}': {cause}"))
}

impl EventLoop {
    pub(super) fn handle_call(&mut self, caller: Caller, request: SupervisorCall) {
        match request {
            SupervisorCall::Metrics(page) => caller.reply(Ok(self.scrape(page))),
            SupervisorCall::ChangeDisk(change) => match self.change_disk(&change) {
                Ok(Some((number, entry))) => self.claim(number, entry, Some(caller)),
                Ok(None) => self.calls.storing.push(caller),
                Err(error) => caller.reply(Err(error)),
            },
            SupervisorCall::StoreSettings(settings) => {
                self.inventory.record.update(|record| record.settings = settings);
                self.calls.storing.push(caller);
            }
            SupervisorCall::AcceptSystemClock => {
                // Each node stores the time in its next round, so a hung disk delays nothing.
                for gateway in self.nodes().filter_map(HostedNode::gateway) {
                    gateway.node().coordinator.context().time().accept_system_clock();
                    gateway.activity().note();
                }
                caller.reply(Ok(String::new()));
            }
        }
    }

    /// Replies to the calls that are complete. The report must be current.
    pub(super) fn advance_calls(&mut self) {
        if self.is_record_stored() {
            self.calls.storing.drain(..).for_each(|caller| caller.reply(Ok(String::new())));
        }
    }

    /// Returns `page` with the series of all nodes that have started.
    fn scrape(&self, page: MetricsPage) -> String {
        let render = match page {
            MetricsPage::Node => metrics::exposition,
            MetricsPage::Buckets => metrics::tenant::exposition,
        };
        let of_disk = |(number, entry): (u16, &DiskEntry)| {
            let node = self.slots.get(&number).and_then(|slot| slot.node.as_ref());
            let has_started = node.is_some_and(|node| node.condition.fitness > Fitness::Starting);
            let text = has_started.then(|| self.machine.slot_of(number).enter(render));
            DiskPage { disk: drive_of(&entry.path).display().to_string(), text }
        };
        let pages: Vec<DiskPage> = self.inventory.record.active().map(of_disk).collect();
        match page {
            MetricsPage::Node => {
                server_metrics::server_page(pages, NodeSlot::PROCESS.enter(render))
            }
            MetricsPage::Buckets => server_metrics::merge(&pages),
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
        let path = self.inventory.directory_of(path);
        if self.calls.claims.contains_key(&path) {
            return Err(conflict(&path, "an earlier command is still waiting for this disk"));
        }
        let (expected, record) = (self.inventory.expected_at(&path), &mut self.inventory.record);
        match (change, expected) {
            (ServerDiskChange::Add(_), Some(_)) => Ok(None),
            (ServerDiskChange::Add(_), None) => {
                if record.active().any(|(_, disk)| path.starts_with(drive_of(&disk.path))) {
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
    pub fn replace_empty_disks(&mut self) {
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
        let machine = std::sync::Arc::clone(&self.machine);
        self.in_background(move || {
            let result = machine.claim(&path, &label).map(|()| label);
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
                log::info!(disk = %drive_of(path).display(), "labelled a new disk");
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
                log::error!(disk = %drive_of(path).display(), %error, "failed to replace an empty disk");
            }
        }
    }
}

//! One run of a disk's node inside the server process, from its start to the release of its disk.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::{DiskWait, Monotonic, TaskScope, Tasks, log};
use quorate_base::types::with_causes;
use quorate_node::server::Gateway;
use quorate_node::supervision::{NodeCondition, Progress};

use super::label::{DiskEntry, ServerRecord};
use super::link::{Link, NodeReport, ServerView};
use super::machine::{Machine, NodeLaunch};
use super::node_log;

/// The name of the task that starts and stops a node.
const MAIN_TASK: &str = "node";
/// The age of a pending commit at which a node may be missing a new bucket or a revocation. Such a
/// change is acknowledged without the node only after a replica's timeout, which is several times this.
const LAGGING_AFTER: Duration = Duration::from_secs(1);

/// The part of a node's life that the event loop controls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The node starts or serves.
    Running,
    /// The node receives no requests, and finishes those that it has.
    Retiring,
    /// The node's tasks are cancelled, and the last references to its stores are disappearing.
    Ended,
    /// A blocking thread closes the stores.
    Closing,
}

/// A node that has not released its disk yet.
pub(super) struct HostedNode {
    /// The disk on which the node was started.
    pub(super) disk: DiskEntry,
    /// The directory that the node has opened. It differs after a remount that no visit has seen.
    pub(super) inode: Option<(u64, u64)>,
    pub(super) link: Arc<Link>,
    pub(super) started: Monotonic,
    /// The wait for the disk's first write.
    pub(super) first_write: DiskWait,
    pub(super) phase: Phase,
    /// The time for which a successor has waited for the end of the current phase.
    pub(super) awaited: Duration,
    /// The node's report and condition at the latest tick.
    pub(super) report: NodeReport,
    pub(super) condition: NodeCondition,
    /// The time for which the same commit has been the oldest pending one.
    commit_wait: Duration,
    scope: Arc<TaskScope>,
}

impl HostedNode {
    pub(super) fn start(
        machine: Arc<dyn Machine>,
        server: Arc<ServerView>,
        tasks: Arc<dyn Tasks>,
        record: &ServerRecord,
        (number, disk): (u16, DiskEntry),
        now: Monotonic,
    ) -> Self {
        let (scope, link) = (TaskScope::new(tasks, machine.slot_of(number)), Link::new(server));
        scope
            .slot()
            .enter(|| node_log::set_disk(quorate_node::drive_of(&disk.path).display().to_string()));
        let first_write = scope.disk_wait();
        let launch = NodeLaunch {
            record: record.clone(),
            number,
            disk: disk.clone(),
            tasks: Arc::clone(&scope) as _,
            supervisor: Arc::clone(&link) as _,
            first_write: first_write.clone(),
        };
        let own_link = Arc::clone(&link);
        let run = async move {
            let exit = machine.run_node(launch).await.map_err(|it| with_causes(it.as_ref()));
            if let Err(error) = &exit {
                log::error!(%error, "the node stopped");
            }
            own_link.update(|report| report.exit = Some(exit));
        };
        scope.spawn(MAIN_TASK, Box::pin(run)).detach();
        Self {
            disk,
            inode: None,
            link,
            started: now,
            first_write,
            phase: Phase::Running,
            awaited: Duration::ZERO,
            report: NodeReport::default(),
            condition: NodeCondition::default(),
            commit_wait: Duration::ZERO,
            scope,
        }
    }

    /// Reads the node's report and condition, and ends the node if its main task has ended.
    pub(super) fn refresh(&mut self, elapsed: Duration) {
        let pending = self.condition.pending_commit;
        self.report = self.link.report.lock().clone();
        self.condition = self.gateway().map(|it| it.condition()).unwrap_or_default();
        let is_stuck = pending.is_some() && pending == self.condition.pending_commit;
        self.commit_wait = if is_stuck { self.commit_wait + elapsed } else { Duration::ZERO };
        if self.report.exit.is_some() || self.scope.panicked() == Some(MAIN_TASK) {
            self.end();
        }
    }

    /// Returns whether the node's disk is too slow to keep its copy of the registry current.
    pub(super) fn is_lagging(&self) -> bool {
        self.commit_wait >= LAGGING_AFTER
    }

    /// Returns the cause for which the node has failed, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        let panic = |task| format!("the task '{task}' panicked; the log has the details");
        self.report.exit.clone().and_then(Result::err).or_else(|| self.scope.panicked().map(panic))
    }

    /// Returns the node's gateway if it may receive requests.
    pub(super) fn gateway(&self) -> Option<Arc<Gateway>> {
        let is_offered =
            self.phase == Phase::Running && self.report.progress != Progress::Withdrawn;
        self.report.gateway.upgrade().filter(|_| is_offered)
    }

    /// Returns whether the node takes part in the shutdown of the server, and has not reached `step`.
    pub(super) fn is_before(&self, step: Progress) -> bool {
        self.phase == Phase::Running && self.report.progress < step
    }

    /// Makes the node give up its disk, and end after its last request.
    pub(super) fn retire(&mut self, reason: &str) {
        if self.report.progress < Progress::Serving {
            return self.end();
        }
        if self.phase == Phase::Running {
            self.link.orders.send_modify(|orders| orders.lost_disk = Some(reason.to_owned()));
            self.enter(Phase::Retiring);
        }
    }

    /// Cancels the node's tasks, like a crash. Acknowledged writes are already durable.
    pub(super) fn end(&mut self) {
        if self.phase < Phase::Ended {
            self.scope.cancel();
            self.enter(Phase::Ended);
        }
    }

    /// Returns whether a request still refers to the node.
    pub(super) fn has_requests(&self) -> bool {
        self.report.gateway.strong_count() > 0
    }

    /// Returns the work that closes the stores of an ended node, once nothing else can reach them.
    pub(super) fn closing_work(&mut self) -> Option<impl FnOnce() + Send + use<>> {
        let is_unused = |storage: &Arc<dyn Send + Sync>| Arc::strong_count(storage) == 1;
        if self.phase != Phase::Ended
            || !self.scope.is_empty()
            || !self.link.storage.lock().iter().all(is_unused)
        {
            return None;
        }
        self.enter(Phase::Closing);
        let (storage, slot) = (std::mem::take(&mut *self.link.storage.lock()), self.scope.slot());
        // The directory was opened first, and its lock must be released last.
        Some(move || slot.enter(|| storage.into_iter().rev().for_each(drop)))
    }

    fn enter(&mut self, phase: Phase) {
        (self.phase, self.awaited) = (phase, Duration::ZERO);
    }
}

impl Drop for HostedNode {
    fn drop(&mut self) {
        self.scope.cancel();
    }
}

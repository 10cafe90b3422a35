//! The process of one disk's node, and the forwarding of its log.

use std::io::{self, BufRead, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc;

use quorate_base::env::{Tasks, log};
use quorate_node::supervision::{Fitness, NodeCondition};

use super::event_loop::Event;
use super::label::DiskEntry;
use super::protocol::{Start, ToNode, View, connect};

/// The running executable, even after an upgrade has replaced its file.
const OWN_EXECUTABLE: &str = "/proc/self/exe";
/// The variable that sets the number of worker threads of each Tokio runtime.
const THREADS_VARIABLE: &str = "TOKIO_WORKER_THREADS";
/// The time without a heartbeat after which a node receives no connections.
const SILENCE_MAX: Duration = Duration::from_secs(3);
const CAUSE_BYTES_MAX: usize = 2_048;
/// The start of the line on stderr with which a node reports why it exits.
pub const ERROR_PREFIX: &str = "error: ";

/// A function that adds one complete line to the server's log, and never blocks.
pub type LogWriter = fn(&str);

/// A running node.
pub(super) struct NodeProcess {
    child: Child,
    pub(super) outbox: mpsc::Sender<ToNode>,
    /// The thread that forwards the log, and returns the node's last error.
    log: Option<JoinHandle<String>>,
    /// The disk on which the node was started.
    pub(super) disk: DiskEntry,
    pub(super) condition: NodeCondition,
    pub(super) silence: Duration,
    pub(super) uptime: Duration,
    pub(super) is_killed: bool,
    /// Whether the node is stopping and has finished its requests.
    pub(super) is_idle: bool,
    view: View,
}

impl NodeProcess {
    /// Starts one of a server's `nodes`. Call this on the main thread, because the node is killed
    /// when the calling thread ends.
    pub(super) fn spawn(
        disk: DiskEntry,
        start: Start,
        nodes: usize,
        tasks: &dyn Tasks,
        events: mpsc::Sender<Event>,
        write_log: LogWriter,
    ) -> io::Result<Self> {
        let ((ours, theirs), (log_reader, log_writer)) = (UnixStream::pair()?, io::pipe()?);
        let (outbox, mut inbox) = connect(ours, tasks)?;
        drop(outbox.try_send(ToNode::Start(Box::new(start))));
        let label = disk.path.display().to_string();
        let thread = std::thread::Builder::new().name("node log".to_owned());
        let log =
            thread.spawn(move || forward_log(BufReader::new(log_reader), &label, write_log))?;
        let name = std::env::args_os().next().unwrap_or_default();
        let has_proc = Path::new(OWN_EXECUTABLE).exists();
        let child = Command::new(if has_proc { OWN_EXECUTABLE.into() } else { name.clone() })
            .arg0(name)
            .args(["server", "--supervised-disk"])
            .arg(&disk.path)
            .env(THREADS_VARIABLE, worker_threads(nodes).to_string())
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stderr(log_writer)
            // Ctrl-C must reach a node only once, because a second signal ends its drain.
            .process_group(0)
            .spawn()?;
        let pid = child.id();
        let receive = async move {
            while let Some(message) = inbox.next().await {
                drop(events.send(Event::Message { pid, message }).await);
            }
        };
        tasks.spawn("node messages", Box::pin(receive)).detach();
        Ok(Self {
            child,
            outbox,
            log: Some(log),
            disk,
            condition: NodeCondition::default(),
            silence: Duration::ZERO,
            uptime: Duration::ZERO,
            is_killed: false,
            is_idle: false,
            view: View::default(),
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the node's fitness, or `None` if it does not respond.
    pub(super) fn fitness(&self) -> Option<Fitness> {
        (!self.is_killed && self.silence < SILENCE_MAX).then_some(self.condition.fitness)
    }

    pub(super) fn signal(&mut self, signal: Signal) {
        self.is_killed |= signal == Signal::KILL;
        // The ID cannot have been reused, because the process has not been reaped.
        let _may_have_exited = kill_process(Pid::from_child(&self.child), signal);
    }

    /// Sends `view` unless the node has it. If the queue is full, the next call tries again.
    pub(super) fn show(&mut self, view: View) {
        if view != self.view && self.outbox.try_send(ToNode::View(view.clone())).is_ok() {
            self.view = view;
        }
    }

    /// Reaps the process if it has ended, and returns the cause.
    pub(super) fn exit_cause(&mut self) -> Option<String> {
        if !self.log.as_ref()?.is_finished() {
            return None;
        }
        let status = self.child.try_wait().ok()??;
        let error = self.log.take()?.join().ok().filter(|error| !error.is_empty());
        Some(error.unwrap_or_else(|| format!("the node ended with {status}")))
    }
}

/// Returns twice a node's share of the cores, because connections are not spread evenly.
fn worker_threads(nodes: usize) -> usize {
    let configured = std::env::var(THREADS_VARIABLE).ok().and_then(|it| it.parse::<usize>().ok());
    let cores =
        configured.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    cores.saturating_mul(2).div_ceil(nodes.max(2))
}

pub(super) fn forward_log(stderr: impl BufRead, disk: &str, write_log: LogWriter) -> String {
    let mut cause = String::new();
    for line in stderr.split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line);
        if let Some(labelled) = labelled(&line, disk) {
            write_log(&labelled);
            continue;
        }
        log::error!(disk, "{line}");
        match line.strip_prefix(ERROR_PREFIX) {
            Some(error) => error.clone_into(&mut cause),
            None if (1..CAUSE_BYTES_MAX).contains(&cause.len()) => cause.push_str(&line),
            None => {}
        }
    }
    cause
}

/// Adds the disk to a line of the log. Returns `None` for other output, such as a panic.
pub(super) fn labelled(line: &str, disk: &str) -> Option<String> {
    if let Some(fields) = line.strip_prefix('{').filter(|it| it.ends_with('}')) {
        return Some(format!("{{\"disk\":{},{fields}\n", serde_json::Value::from(disk)));
    }
    let (time, rest) = line.split_once(' ').filter(|(time, _)| time.ends_with('Z'))?;
    Some(format!("{time} [{}] {rest}\n", disk.escape_debug()))
}

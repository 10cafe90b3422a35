//! The supervisor, which holds the HTTP ports, passes on signals and restarts the server process.
//!
//! Waiting times are counted in checks, so that a pause of the whole machine is not taken for a fault.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use tokio::signal::unix::{Signal, SignalKind, signal};

use quorate_base::env::{Clock, OsClock, TaskHandle, Tasks, TokioTasks, log};
use quorate_base::types::{ExponentialBackoff, with_causes};
use quorate_macros::boxed;
use quorate_node::StopSignals;

use super::channel::{Channel, Outcome, ToServer, ToSupervisor};
use super::ports::Ports;
use super::predecessor::is_killed;
use super::server::Start;
use crate::event_loop::Command;

/// The running executable, even after an upgrade has replaced its file.
const OWN_EXECUTABLE: &str = "/proc/self/exe";
/// The interval at which the supervisor looks for a killed process that cannot exit.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The time without a heartbeat after which the server process is killed.
const FROZEN_AFTER: Duration = Duration::from_secs(60);
const FROZEN_WHILE_STOPPING: Duration = Duration::from_secs(16);
/// The time for which the supervisor waits for an ending process, before and after it kills it.
const EXIT_TIME: Duration = Duration::from_secs(2);
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);
const RESTART_BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(30));
/// The uptime after which the restart delay begins again at its minimum.
const STABLE_AFTER: Duration = Duration::from_secs(60);

struct Supervisor {
    clock: OsClock,
    tasks: Arc<dyn Tasks>,
    ports: Ports,
    stop: StopSignals,
    hangups: Signal,
    is_stopping: bool,
    has_listened: bool,
    /// The ended processes that a hung disk has kept from being reaped.
    unreaped: Vec<Child>,
}

/// The server process, as its supervisor sees it.
struct Process {
    child: Child,
    channel: Arc<Channel>,
    /// The tasks that pass connections to the process, once it has asked for them.
    forwarders: Option<Vec<TaskHandle>>,
    silence: Duration,
}

/// Runs this command again as the server process, until the server has stopped or failed. Call this
/// on the main thread, because the server process is killed when the calling thread ends.
///
/// # Errors
/// Returns an error if no server process can be started.
#[boxed]
pub async fn supervise() -> anyhow::Result<Outcome> {
    let mut supervisor = Supervisor {
        clock: OsClock::new(),
        tasks: Arc::new(TokioTasks::current()),
        ports: Ports::default(),
        stop: StopSignals::watch()?,
        hangups: signal(SignalKind::hangup()).context("cannot install the SIGHUP handler")?,
        is_stopping: false,
        has_listened: false,
        unreaped: Vec::new(),
    };
    let (mut start, mut failures) = (Start::First, 0);
    loop {
        let started = supervisor.clock.monotonic();
        let mut process = Process::spawn(start).context("cannot start the server process")?;
        let outcome = supervisor.watch(&mut process).await;
        let cause = supervisor.reap(process, outcome).await;
        match outcome {
            Some(outcome @ (Outcome::Stopped | Outcome::Failed)) => return Ok(outcome),
            _ if supervisor.is_stopping => return Ok(Outcome::Stopped),
            None if !supervisor.has_listened => {
                bail!("the server process {cause} while it started")
            }
            None => log::error!(%cause, "restarted the server process"),
            Some(Outcome::Restart) => {}
        }
        if supervisor.clock.monotonic().since(started) >= STABLE_AFTER {
            failures = 0;
        }
        tokio::select! {
            biased;
            () = supervisor.stop.received() => return Ok(Outcome::Stopped),
            () = supervisor.clock.sleep(RESTART_BACKOFF.delay(failures)) => {}
        }
        (start, failures) = (Start::Again, failures.saturating_add(1));
    }
}

impl Process {
    fn spawn(start: Start) -> std::io::Result<Self> {
        let ((channel, theirs), mut arguments) = (Channel::pair()?, std::env::args_os());
        let name = arguments.next().unwrap_or_default();
        let has_proc = Path::new(OWN_EXECUTABLE).exists();
        let child =
            std::process::Command::new(if has_proc { OWN_EXECUTABLE.into() } else { name.clone() })
                .arg0(name)
                .args(arguments)
                .env(Start::VARIABLE, start.name())
                .stdin(Stdio::from(theirs))
                .spawn()?;
        Ok(Self { child, channel: Arc::new(channel), forwarders: None, silence: Duration::ZERO })
    }
}

impl Supervisor {
    /// Serves `process` until it announces its end, which this returns, or until it is dead or frozen.
    async fn watch(&mut self, process: &mut Process) -> Option<Outcome> {
        let mut check = self.clock.sleep(CHECK_INTERVAL);
        loop {
            tokio::select! {
                biased;
                () = self.stop.received() => {
                    let was_stopping = std::mem::replace(&mut self.is_stopping, true);
                    // A process that has no ports yet has written nothing, and may wait for a disk.
                    process.forwarders.as_ref()?;
                    let command = if was_stopping { Command::StopNow } else { Command::Stop };
                    self.send(process, ToServer::Command(command));
                }
                Some(()) = self.hangups.recv() => self.send(process, ToServer::Command(Command::Reload)),
                message = process.channel.receive() => match message? {
                    (ToSupervisor::Exiting(outcome), _) => return Some(outcome),
                    (message, _) => self.handle(process, message),
                },
                () = &mut check => {
                    check = self.clock.sleep(CHECK_INTERVAL);
                    process.silence += CHECK_INTERVAL;
                    self.unreaped.retain_mut(|child| matches!(child.try_wait(), Ok(None)));
                    let limit = if self.is_stopping { FROZEN_WHILE_STOPPING } else { FROZEN_AFTER };
                    if process.silence >= limit || is_killed(process.child.id()) {
                        return None;
                    }
                }
            }
        }
    }

    fn handle(&mut self, process: &mut Process, message: ToSupervisor) {
        process.silence = Duration::ZERO;
        match message {
            ToSupervisor::Listen(requested) => {
                let bound = self.ports.listen(requested).map_err(|it| with_causes(it.as_ref()));
                self.send(process, ToServer::Listening(bound));
                process.forwarders = Some(self.ports.forward(&process.channel, &*self.tasks));
                self.has_listened = true;
            }
            ToSupervisor::Refuse => {
                (process.forwarders, self.ports) = (Some(Vec::new()), Ports::default());
            }
            ToSupervisor::Queue => process.forwarders = Some(Vec::new()),
            ToSupervisor::Heartbeat | ToSupervisor::Exiting(_) => {}
        }
    }

    /// Sends `message` without waiting for a process that does not read.
    fn send(&self, process: &Process, message: ToServer) {
        let channel = Arc::clone(&process.channel);
        let send = async move { drop(channel.send(&message, None).await) };
        self.tasks.spawn("supervisor message", Box::pin(send)).detach();
    }

    /// Waits briefly for `process` to exit, kills it otherwise, and describes its end.
    async fn reap(&mut self, process: Process, outcome: Option<Outcome>) -> String {
        let Process { mut child, forwarders, channel: _open_until_the_end, .. } = process;
        drop(forwarders);
        let kill_at = self.clock.monotonic() + outcome.map_or(Duration::ZERO, |_| EXIT_TIME);
        while self.clock.monotonic() < kill_at + EXIT_TIME {
            if let Ok(Some(status)) = child.try_wait() {
                return format!("ended with {status}");
            }
            if self.clock.monotonic() >= kill_at {
                drop(child.kill());
            }
            self.clock.sleep(EXIT_POLL_INTERVAL).await;
        }
        log::warn!(
            pid = child.id(),
            "left a killed process behind, because a disk does not respond"
        );
        self.unreaped.push(child);
        "was killed".to_owned()
    }
}

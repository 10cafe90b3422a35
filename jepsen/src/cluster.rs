//! Process control for a test cluster: starts, kills, pauses and resumes real `quorate server`
//! processes.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use quorate_base::env::{Clock, OsClock};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

use crate::client::Client;
use crate::node_location::{NodeLocation, REGION, TOKEN, Tuning};
use crate::run_directory::RunDirectory;
use quorate_network::client::Credentials;

/// Maximum time for a node to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

struct Node {
    location: NodeLocation,
    child: Option<Child>,
}

/// The machines of a test cluster.
#[derive(Clone, Debug)]
pub struct Machines {
    /// The addresses and directories of each machine.
    pub places: Vec<NodeLocation>,
    /// Number of initial members, which are the first machines in `places`. The other machines run
    /// as spares and are not members yet.
    pub founders: usize,
    /// The configuration profile of all nodes.
    pub tuning: Tuning,
}

/// A running cluster in a temporary directory. Dropping the cluster kills its processes. The
/// directory is also removed unless [`Cluster::keep_folder`] was called.
pub struct Cluster {
    binary: PathBuf,
    clock: Arc<OsClock>,
    nodes: Vec<Node>,
    members: Vec<usize>,
    tuning: Tuning,
    directory: Arc<RunDirectory>,
}

#[derive(Deserialize)]
struct CreatedKey {
    access_key_id: String,
    secret_access_key: String,
}

impl Cluster {
    /// Starts `count` nodes on loopback without initializing a cluster.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written or a process cannot be started.
    pub fn start(binary: &Path, count: usize, clock: Arc<OsClock>) -> anyhow::Result<Self> {
        let directory = RunDirectory::make()?;
        let locations = NodeLocation::on_loopback(directory.path(), count)?;
        let machines = Machines { places: locations, founders: count, tuning: Tuning::Usual };
        Self::start_at(binary, directory, machines, clock)
    }

    /// Starts a node on the machine of each initial member without initializing a cluster.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written or a process cannot be started.
    pub fn start_at(
        binary: &Path,
        directory: Arc<RunDirectory>,
        Machines { places: locations, founders: initial_members, tuning }: Machines,
        clock: Arc<OsClock>,
    ) -> anyhow::Result<Self> {
        ensure!(binary.is_file(), "server binary not found at {}", binary.display());
        let binary =
            binary.canonicalize().context("cannot resolve the path of the server binary")?;
        // Cluster initialization waits for every configured peer, so list only the initial members.
        for (number, location) in (1..=initial_members).zip(&locations) {
            location.furnish(number, &locations[..initial_members.min(locations.len())], tuning)?;
        }
        let nodes = locations.into_iter().map(|location| Node { location, child: None }).collect();
        let members: Vec<usize> = (1..=initial_members).collect();
        let own = members.clone();
        let mut cluster = Self { binary, clock, nodes, members: own, tuning, directory };
        for number in members {
            cluster.start_node(number)?;
        }
        Ok(cluster)
    }

    /// Initializes the cluster, starts the spare nodes, and creates an access key.
    ///
    /// # Errors
    /// Returns an error if a node does not start or a command fails. The error includes the
    /// command's stderr.
    pub async fn form(&mut self, probe: &Client) -> anyhow::Result<Credentials> {
        let initial_members = self.members.clone();
        for number in &initial_members {
            self.wait_live(probe, *number).await?;
        }
        let expect = initial_members.len().to_string();
        self.command(&["cluster", "init", "--expect", &expect])?;
        for number in &initial_members {
            self.wait_ready(probe, *number).await?;
        }
        let locations = self.places();
        for (number, location) in (1..).zip(&locations) {
            location.furnish(number, &locations, self.tuning)?;
        }
        // Spares start only now, because they would otherwise be counted as initial members.
        for number in initial_members.len() + 1..=self.nodes.len() {
            self.start_node(number)?;
            self.wait_live(probe, number).await?;
        }
        let created = self.command(&["key", "create", "jepsen", "-o", "json"])?;
        let created: CreatedKey = serde_json::from_str(&created)
            .with_context(|| format!("cannot parse the output of key create: {created}"))?;
        Ok(Credentials {
            access_key_id: created.access_key_id,
            secret_access_key: created.secret_access_key,
            region: REGION.to_owned(),
        })
    }

    /// Takes over the processes of another cluster, so that faults can reach them. They receive the
    /// next node numbers and do not become members.
    pub(crate) fn adopt(&mut self, mut other: Self) {
        self.nodes.append(&mut other.nodes);
    }

    /// Starts a process with the binary and the tuning of this cluster, as node 1 of a separate set
    /// of processes.
    pub(crate) fn start_outsider(&self, location: NodeLocation) -> anyhow::Result<Self> {
        let machines = Machines { places: vec![location], founders: 1, tuning: self.tuning };
        Self::start_at(&self.binary, Arc::clone(&self.directory), machines, Arc::clone(&self.clock))
    }

    /// Returns the node numbers of the last known members.
    #[must_use]
    pub fn members(&self) -> &[usize] {
        &self.members
    }

    /// Records the current members.
    pub fn note_members(&mut self, members: Vec<usize>) {
        self.members = members;
    }

    /// Returns the locations of the members, in node order.
    #[must_use]
    pub fn members_places(&self) -> Vec<NodeLocation> {
        let locations = (1..).zip(&self.nodes).filter(|(number, _)| self.members.contains(number));
        locations.map(|(_, node)| node.location.clone()).collect()
    }

    /// Runs a CLI command against the first member and returns its stdout.
    ///
    /// # Errors
    /// Returns an error with the command's stderr if the command fails.
    pub fn command(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let locations = self.members_places();
        let first = locations.first().context("the cluster has no members")?;
        let output = Command::new(&self.binary)
            .args(arguments)
            .env("QUORATE_ADMIN_URL", format!("http://{}", first.admin))
            .env("QUORATE_ADMIN_TOKEN", TOKEN)
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("cannot run {}", self.binary.display()))?;
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr);
            bail!("quorate {} failed ({}): {}", arguments.join(" "), output.status, stderr.trim());
        }
        String::from_utf8(output.stdout).context("the command's output is not valid UTF-8")
    }

    /// Returns the S3 endpoints of all nodes, in node order.
    #[must_use]
    pub fn endpoints(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.location.s3).collect()
    }

    /// Returns the locations of all nodes, in node order.
    #[must_use]
    pub fn places(&self) -> Vec<NodeLocation> {
        self.nodes.iter().map(|node| node.location.clone()).collect()
    }

    /// Starts node `number` (1-based) unless it is already running.
    ///
    /// # Errors
    /// Returns an error if the node does not exist or the process cannot be started.
    pub fn start_node(&mut self, number: usize) -> anyhow::Result<()> {
        let log =
            File::options().create(true).append(true).open(self.node(number)?.location.log())?;
        self.start_with_output(number, log.into(), &[])
    }

    /// Starts a node like [`Cluster::start_node`], with `log` as its stdout and stderr, and with
    /// additional environment variables.
    pub(crate) fn start_with_output(
        &mut self,
        number: usize,
        log: OwnedFd,
        variables: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let binary = self.binary.clone();
        let node = self.node(number)?;
        if node.child.is_some() {
            return Ok(());
        }
        let (program, launcher) = match node.location.launcher.split_first() {
            Some((program, rest)) => (PathBuf::from(program), rest),
            None => (binary.clone(), &[][..]),
        };
        let mut command = Command::new(&program);
        if program != binary {
            command.args(launcher).arg(&binary);
        }
        let child = command
            .args(["server", "--config"])
            .arg(node.location.config())
            .envs(node.location.variables.iter().cloned())
            .envs(variables.iter().copied())
            // An empty data directory means that a fault wiped it, so allow a rebuild.
            .env("QUORATE_REBUILD", "1")
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start node {number}"))?;
        node.child = Some(child);
        Ok(())
    }

    /// Sends SIGKILL to node `number` and waits for it to exit. Returns whether the signal ended
    /// the process.
    ///
    /// # Errors
    /// Returns an error if the node does not exist.
    pub fn kill(&mut self, number: usize) -> anyhow::Result<bool> {
        let node = self.node(number)?;
        let Some(mut child) = node.child.take() else { return Ok(false) };
        child.kill().with_context(|| format!("cannot kill node {number}"))?;
        let status = child.wait()?;
        Ok(status.signal() == Some(Signal::KILL.as_raw()))
    }

    /// Kills all nodes as close to simultaneously as possible. Returns the number of processes that
    /// the signal ended.
    ///
    /// # Errors
    /// Returns an error if a node cannot be killed.
    pub fn kill_all(&mut self) -> anyhow::Result<usize> {
        let all: Vec<usize> = (1..=self.nodes.len()).collect();
        self.kill_several(&all)
    }

    /// Kills the running nodes among `numbers`. Sends all signals before waiting for any process,
    /// and returns the number of processes that the signal ended.
    ///
    /// # Errors
    /// Returns an error if a node cannot be killed.
    pub fn kill_several(&mut self, numbers: &[usize]) -> anyhow::Result<usize> {
        for number in numbers {
            if self.node(*number)?.child.is_some() {
                self.signal(*number, Signal::KILL)?;
            }
        }
        let mut killed = 0;
        for number in numbers {
            killed += usize::from(self.kill(*number)?);
        }
        Ok(killed)
    }

    /// Suspends node `number` with SIGSTOP until [`Cluster::resume`] is called.
    ///
    /// # Errors
    /// Returns an error if the node is not running.
    pub fn pause(&mut self, number: usize) -> anyhow::Result<()> {
        self.signal(number, Signal::STOP)
    }

    /// Resumes a paused node with SIGCONT.
    ///
    /// # Errors
    /// Returns an error if the node is not running.
    pub fn resume(&mut self, number: usize) -> anyhow::Result<()> {
        self.signal(number, Signal::CONT)
    }

    /// Returns whether the kernel reports node `number` as stopped.
    ///
    /// # Errors
    /// Returns an error if the node does not exist.
    pub fn is_stopped(&mut self, number: usize) -> anyhow::Result<bool> {
        let node = self.node(number)?;
        let Some(child) = &node.child else { return Ok(false) };
        Ok(process_state(child.id()) == Some('T'))
    }

    /// Returns whether the process of a node has ended. The process is not reaped.
    pub(crate) fn has_exited(&self, number: usize) -> bool {
        self.thread_files(number, "stat").iter().all(|stat| stat.contains(") Z "))
    }

    /// Returns the contents of the file `name` in `/proc` for each thread of a node.
    pub(crate) fn thread_files(&self, number: usize, name: &str) -> Vec<String> {
        let child = self.nodes.get(number.wrapping_sub(1)).and_then(|node| node.child.as_ref());
        let threads =
            child.and_then(|child| fs::read_dir(format!("/proc/{}/task", child.id())).ok());
        let threads = threads.into_iter().flatten().flatten();
        threads.filter_map(|thread| fs::read_to_string(thread.path().join(name)).ok()).collect()
    }

    fn signal(&mut self, number: usize, signal: Signal) -> anyhow::Result<()> {
        let node = self.node(number)?;
        let child = node.child.as_ref().with_context(|| format!("node {number} is not running"))?;
        // The child has not been reaped, so its process ID cannot have been reused.
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        let pid = pid.with_context(|| format!("node {number} has no process id"))?;
        kill_process(pid, signal).with_context(|| format!("cannot send a signal to node {number}"))
    }

    /// Waits until node `number` passes its readiness check.
    ///
    /// # Errors
    /// Returns an error with the tail of the node's log if the node exits or is not ready within a
    /// minute.
    pub async fn wait_ready(&mut self, probe: &Client, number: usize) -> anyhow::Result<()> {
        self.wait_for(probe, number, "/health/ready").await
    }

    /// Waits until node `number` has opened all its ports. The node does not have to be a member.
    ///
    /// # Errors
    /// Returns the same errors as [`Cluster::wait_ready`].
    pub async fn wait_live(&mut self, probe: &Client, number: usize) -> anyhow::Result<()> {
        // The liveness check already succeeds while the node is starting.
        self.wait_for(probe, number, "/metrics").await
    }

    async fn wait_for(&mut self, probe: &Client, number: usize, path: &str) -> anyhow::Result<()> {
        let began = self.clock.monotonic();
        let admin = self.node(number)?.location.admin;
        while !probe.probe(admin, path).await {
            let ended = match &mut self.node(number)?.child {
                Some(child) => child.try_wait()?,
                None => bail!("node {number} was not started"),
            };
            if let Some(status) = ended {
                bail!("node {number} exited with {status}:\n{}", self.log_tail(number)?);
            }
            if self.clock.monotonic().since(began) > START_TIMEOUT {
                let log = self.log_tail(number)?;
                bail!("node {number} did not pass {path} within {START_TIMEOUT:?}:\n{log}");
            }
            self.clock.sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Returns one message for each node that exited unexpectedly.
    pub fn unexpected_exits(&mut self) -> Vec<String> {
        self.take_fallen().into_iter().map(|(_, message)| message).collect()
    }

    /// Returns the nodes that exited unexpectedly since the last call, each with a message. These
    /// nodes can then be restarted.
    pub fn take_fallen(&mut self) -> Vec<(usize, String)> {
        let mut unexpected_exits = Vec::new();
        for (number, node) in (1..).zip(&mut self.nodes) {
            if let Some(Ok(Some(status))) = node.child.as_mut().map(Child::try_wait) {
                unexpected_exits
                    .push((number, format!("node {number} exited unexpectedly with {status}")));
                node.child = None;
            }
        }
        unexpected_exits
    }

    /// Preserves the run directory for inspection and returns its path.
    pub fn keep_folder(&self) -> PathBuf {
        self.directory.keep();
        self.directory.path().to_owned()
    }

    fn log_tail(&mut self, number: usize) -> anyhow::Result<String> {
        let text = fs::read_to_string(self.node(number)?.location.log()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(20).collect();
        Ok(lines.into_iter().rev().collect::<Vec<_>>().join("\n"))
    }

    fn node(&mut self, number: usize) -> anyhow::Result<&mut Node> {
        let index = number.checked_sub(1);
        let node = index.and_then(|index| self.nodes.get_mut(index));
        node.with_context(|| format!("node {number} does not exist"))
    }
}

/// Returns the state letter of a process from `/proc`, or `None` if the process does not exist.
fn process_state(id: u32) -> Option<char> {
    let text = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    text.rsplit_once(") ")?.1.chars().next()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().filter_map(|node| node.child.as_mut()) {
            // Errors are ignored because the process may have exited already.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;
    use std::process::Command;
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_base::env::OsClock;

    use super::{Client, Cluster, process_state};

    /// Creates a fake server binary that runs the shell command `line`.
    fn fake_server(directory: &tempfile::TempDir, line: &str) -> PathBuf {
        let path = directory.path().join("fake-server");
        // A child process writes the file. If this process did, a concurrent fork by another test
        // could inherit the open file, and executing it would fail with ETXTBSY.
        let write = r#"printf '#!/bin/sh\n%s\n' "$0" >"$1" && chmod +x "$1""#;
        assert!(
            Command::new("sh").args(["-c", write, line]).arg(&path).status().unwrap().success()
        );
        path
    }

    fn ids(cluster: &Cluster) -> Vec<u32> {
        cluster
            .nodes
            .iter()
            .filter_map(|node| node.child.as_ref())
            .map(|child| child.id())
            .collect()
    }

    #[test]
    fn nodes_are_paused_and_killed_by_process_id() {
        let directory = tempfile::tempdir().unwrap();
        let binary = fake_server(&directory, "exec sleep 600");
        let mut cluster = Cluster::start(&binary, 3, Arc::new(OsClock::new())).unwrap();
        let all = ids(&cluster);

        cluster.pause(1).unwrap();
        // The kernel stops the process asynchronously, shortly after the signal is sent.
        let paused = (0..1_000_000).any(|_| cluster.is_stopped(1).unwrap());
        cluster.resume(1).unwrap();
        let killed = cluster.kill(2).unwrap();

        assert!(paused && killed);
        assert!(!cluster.is_stopped(2).unwrap() && !cluster.kill(2).unwrap());
        assert_eq!(process_state(all[1]), None);
        assert!(cluster.pause(2).is_err());
        assert!(cluster.unexpected_exits().is_empty());
        cluster.start_node(2).unwrap();
        assert_eq!(ids(&cluster).len(), 3);
        let last = ids(&cluster);
        drop(cluster);
        assert!(last.iter().all(|id| process_state(*id).is_none()));
    }

    #[tokio::test]
    async fn startup_failure_includes_the_log_tail() {
        let directory = tempfile::tempdir().unwrap();
        let binary = fake_server(&directory, "echo the disk is missing >&2; exit 3");
        let clock = Arc::new(OsClock::new());
        let mut cluster = Cluster::start(&binary, 1, Arc::clone(&clock)).unwrap();
        let probe = Client::nobody(clock, Duration::from_secs(1)).unwrap();

        let error = cluster.form(&probe).await.err().unwrap();

        assert!(error.to_string().contains("the disk is missing"), "{error}");
    }
}

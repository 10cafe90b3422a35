//! The `quorate disk` commands of a server that runs one node for each disk. Replacing a disk is a
//! rebuild, adding one is a join, and retiring one is a removal.
//!
//! Each command can be repeated after an interruption, and none erases a disk.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::bail;

use quorate_admin::admin_api::{
    AdminError, ErrorKind, RebuildState, ServerDisk, ServerDiskChange, ServerDiskState,
    ServerReport, endpoints,
};
use quorate_base::env::{Clock, OsClock};
use quorate_cluster::membership::Liveness;
use quorate_macros::boxed;
use quorate_node::drive_of;
use quorate_topology::{DangerPolicy, StagedChange};

use super::OutputFormat;
use super::client::AdminClient;
use super::node::{ConfirmationArgs, change_members, commit_changes};
use super::report::{Exit, Report};
use super::transfers::WaitArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum time for a disk's node to start, or to take over the admin port from a failed node.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time that a server takes to notice that a disk is gone.
const DETECTION_TIME: Duration = Duration::from_secs(3);
/// Time for which an obstacle must last before it ends a wait, because members restart.
const OBSTACLE_GRACE: Duration = Duration::from_secs(10);
/// Maximum time that a replacement waits for the verification of the other disks.
const VERIFICATION_TIMEOUT: Duration = Duration::from_secs(600);
/// Minimum interval between lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The server that receives the commands.
pub(super) struct Server<'a> {
    admin: &'a AdminClient,
    output: OutputFormat,
    report: ServerReport,
}

/// A disk that `quorate disk replace` names.
struct Replacement {
    disk: ServerDisk,
    /// The state of the disk's node before the command, or `None` if its rebuild has already begun.
    before: Option<RebuildState>,
}

/// Prints what the replacement of the disks at `paths` may lose, and fails unless `policy` accepts it.
fn reject_dangers(all: &[Replacement], policy: DangerPolicy, paths: &str) -> anyhow::Result<()> {
    let states = all.iter().filter_map(|it| it.before.as_ref());
    let dangers: BTreeSet<String> =
        states.flat_map(|it| &it.dangers).map(ToString::to_string).collect();
    for danger in &dangers {
        drop(writeln!(std::io::stderr(), "DANGER: {danger}"));
    }
    if policy == DangerPolicy::Refused && !dangers.is_empty() {
        let message = format!("nothing was changed, because replacing {paths} may lose data");
        let next = "mount every old disk that is still readable, and start the servers that are \
                    down; if the data is destroyed, repeat this command with --force";
        return Err(AdminError::new(ErrorKind::Dangerous, message).next(next).into());
    }
    Ok(())
}

fn kind_of(error: &anyhow::Error) -> Option<ErrorKind> {
    error.downcast_ref::<AdminError>().map(|error| error.code)
}

fn absolute(path: &str) -> anyhow::Result<String> {
    Ok(drive_of(std::path::absolute(path)?.components().as_path()).display().to_string())
}

/// Repeats an idempotent request that gets no response, because the node that serves the admin port
/// may be the one whose disk is being changed.
async fn retry<T, F>(limit: Duration, request: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let clock = OsClock::new();
    let deadline = clock.monotonic() + limit;
    let is_transient =
        |error: &anyhow::Error| kind_of(error).is_none_or(|it| it == ErrorKind::Unavailable);
    loop {
        match Box::pin(request()).await {
            Err(error) if is_transient(&error) && clock.monotonic() < deadline => {}
            result => return result,
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

async fn server_report(admin: &AdminClient) -> anyhow::Result<ServerReport> {
    retry(DETECTION_TIME, || admin.call_verbatim(endpoints::SERVER, [], &())).await
}

impl<'a> Server<'a> {
    /// Returns the server behind `admin`, or `None` if an ordinary node responds.
    pub(super) async fn find(
        admin: &'a AdminClient,
        output: OutputFormat,
    ) -> anyhow::Result<Option<Self>> {
        match server_report(admin).await {
            Ok(report) => Ok(Some(Self { admin, output, report })),
            Err(error) if kind_of(&error) == Some(ErrorKind::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Finds a disk by its directory or by the name of its node.
    fn disk(&self, name: &str) -> anyhow::Result<ServerDisk> {
        let (path, server) = (absolute(name)?, &self.report.name);
        let mut disks = self.report.disks.iter().filter(|disk| !disk.node.is_empty());
        let found =
            disks.find(|it| drive_of(Path::new(&it.path)) == Path::new(&path) || it.node == name);
        found.cloned().ok_or_else(|| {
            let next = "check the path with 'quorate disk list', and run this command on the \
                        server that has the disk";
            let message = format!("server {server} uses no disk at {path}");
            AdminError::new(ErrorKind::NotFound, message).next(next).into()
        })
    }

    async fn change(&self, change: ServerDiskChange) -> anyhow::Result<ServerReport> {
        self.admin.call_verbatim(endpoints::CHANGE_SERVER_DISK, [], &change).await
    }

    fn finish(&self, text: String, exit: Exit) -> anyhow::Result<Report> {
        Ok(Report::formatted(self.output, &self.report, |_| text)?.exit(exit))
    }

    async fn rebuild_state(&self, disk: &ServerDisk) -> anyhow::Result<RebuildState> {
        retry(START_TIMEOUT, || self.admin.call(endpoints::REBUILD_STATE, [&disk.node], &())).await
    }

    /// Returns a disk once the server has had the time to notice that the disk was just exchanged.
    async fn inspected_disk(&mut self, name: &str) -> anyhow::Result<ServerDisk> {
        let clock = OsClock::new();
        let deadline = clock.monotonic() + DETECTION_TIME;
        while self.disk(name)?.state != ServerDiskState::Empty && clock.monotonic() < deadline {
            clock.sleep(POLL_INTERVAL).await;
            self.report = server_report(self.admin).await?;
        }
        self.disk(name)
    }

    /// Runs `quorate disk replace`. The dangers of all disks are checked before any is changed.
    #[boxed('a)]
    pub(super) async fn replace(
        mut self,
        patterns: &[String],
        policy: DangerPolicy,
        wait: &WaitArgs,
    ) -> anyhow::Result<Report> {
        let (mut replacements, mut paths) = (Vec::new(), Vec::new());
        for name in self.disk_names(patterns)? {
            let replacement = self.check_replacement(&name).await?;
            if !paths.contains(&replacement.disk.path) {
                paths.push(replacement.disk.path.clone());
                replacements.push(replacement);
            }
        }
        let (verb, paths) = (if paths.len() == 1 { "is" } else { "are" }, paths.join(", "));
        let (clock, mut unfinished) = (OsClock::new(), None);
        if wait.wait && policy == DangerPolicy::Refused {
            let limit = wait.timeout.unwrap_or(VERIFICATION_TIMEOUT).min(VERIFICATION_TIMEOUT);
            self.await_verification(&mut replacements, limit).await?;
        }
        reject_dangers(&replacements, policy, &paths)?;
        for Replacement { disk, .. } in replacements.iter().filter(|it| it.before.is_some()) {
            // The server rejects a directory that is not empty.
            self.report = self.change(ServerDiskChange::Replace(disk.path.clone())).await?;
        }
        if !wait.wait {
            let text = format!(
                "{paths} {verb} being rebuilt from the other disks.\nNext: quorate status\n"
            );
            return self.finish(text, Exit::Ok);
        }
        for Replacement { disk, before } in &replacements {
            let left = wait.timeout.map(|limit| limit.saturating_sub(clock.monotonic().0));
            let former_boot = before.as_ref().and_then(|state| state.boot);
            if unfinished.is_none() {
                unfinished = self.wait_for_redundancy(disk, former_boot, left).await?;
            }
        }
        self.report = server_report(self.admin).await?;
        match unfinished {
            None => self.finish(format!("{paths} {verb} rebuilt, and redundancy is restored.\n"), Exit::Ok),
            Some(reason) => self.finish(
                format!("{paths} {verb} replaced, but redundancy is not restored: {reason}\nNext: quorate status\n"),
                Exit::Warn,
            ),
        }
    }

    /// Assesses the replacements again for as long as repair may still disprove their dangers.
    async fn await_verification(
        &self,
        replacements: &mut [Replacement],
        limit: Duration,
    ) -> anyhow::Result<()> {
        let (clock, mut is_announced) = (OsClock::new(), false);
        let is_open = |state: &RebuildState| state.is_provisional && !state.dangers.is_empty();
        for Replacement { disk, before } in replacements {
            while before.as_ref().is_some_and(is_open) {
                if !std::mem::replace(&mut is_announced, true) {
                    drop(writeln!(
                        std::io::stderr(),
                        "Waiting: the other disks are being verified"
                    ));
                }
                *before = Some(self.rebuild_state(disk).await?);
                if clock.monotonic().0 >= limit {
                    break;
                }
                clock.sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Expands the ranges in `patterns`, unless a disk has such a name.
    fn disk_names(&self, patterns: &[String]) -> anyhow::Result<Vec<String>> {
        let names = patterns.iter().map(|pattern| match self.disk(pattern) {
            Ok(_) => Ok(vec![pattern.clone()]),
            Err(_) => quorate_supervisor::expand(pattern),
        });
        Ok(names.collect::<anyhow::Result<Vec<_>>>()?.concat())
    }

    async fn check_replacement(&mut self, name: &str) -> anyhow::Result<Replacement> {
        let disk = self.inspected_disk(name).await?;
        let (before, path) = (self.rebuild_state(&disk).await?, &disk.path);
        let before = match disk.state {
            // The command was repeated, and only waits again.
            ServerDiskState::Ready | ServerDiskState::Unready if before.is_in_progress => None,
            ServerDiskState::Ready => bail!(
                "cannot replace {path}: the disk is healthy\n\
                 Next: to exchange it without reducing redundancy, run 'quorate disk add' for the \
                 new disk, and then 'quorate disk retire {path} --wait'"
            ),
            _ => Some(before),
        };
        Ok(Replacement { disk, before })
    }

    /// Waits until redundancy is restored. Returns the reason if it stops waiting earlier.
    async fn wait_for_redundancy(
        &self,
        disk: &ServerDisk,
        former_boot: Option<u32>,
        timeout: Option<Duration>,
    ) -> anyhow::Result<Option<String>> {
        let clock = OsClock::new();
        let started = clock.monotonic();
        let (mut unblocked_at, mut up_at, mut shown) = (started, started, (started, String::new()));
        loop {
            let (state, now) = (self.rebuild_state(disk).await?, clock.monotonic());
            // Gossip still shows the process of the old disk as healthy for a moment.
            let is_up = state.boot > former_boot;
            up_at = if is_up { now } else { up_at };
            unblocked_at = if state.obstacle.is_none() { now } else { unblocked_at };
            let starting = (!is_up).then(|| format!("node {} is not running", disk.node));
            let Some(reason) = starting.or(state.obstacle).or(state.waits_for) else {
                return Ok(None);
            };
            if (is_up && now.since(unblocked_at) >= OBSTACLE_GRACE)
                || now.since(up_at) >= START_TIMEOUT
                || timeout.is_some_and(|limit| now.since(started) >= limit)
            {
                return Ok(Some(reason));
            }
            if reason != shown.1 && now.since(shown.0) >= PROGRESS_INTERVAL {
                drop(writeln!(std::io::stderr(), "Waiting: {reason}"));
                shown = (now, reason);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Runs `quorate disk add`.
    #[boxed('a)]
    pub(super) async fn add(
        mut self,
        path: &str,
        flags: &ConfirmationArgs,
    ) -> anyhow::Result<Report> {
        self.report = self.change(ServerDiskChange::Add(absolute(path)?)).await?;
        let ServerDisk { node, path, .. } = self.disk(path)?;
        let clock = OsClock::new();
        let deadline = clock.monotonic() + START_TIMEOUT;
        loop {
            let nodes = self.admin.get(endpoints::STATUS).await?.nodes;
            match nodes.iter().find(|it| it.name == node) {
                Some(it) if it.member.is_member() => {
                    bail!("{path} is already a disk of this cluster\nNext: quorate disk list")
                }
                Some(it) if it.liveness == Liveness::Up => break,
                _ if clock.monotonic() < deadline => clock.sleep(POLL_INTERVAL).await,
                _ => bail!("the node of {path} did not start\nNext: check the server's log"),
            }
        }
        let changes = vec![StagedChange::Add { node }];
        change_members(self.admin, changes, flags, self.output).await
    }

    /// Runs `quorate disk retire`. The server releases the disk only once it is no longer a member.
    #[boxed('a)]
    pub(super) async fn retire(
        mut self,
        name: &str,
        flags: &ConfirmationArgs,
    ) -> anyhow::Result<Report> {
        let ServerDisk { node, path, state, .. } = self.disk(name)?;
        let members = self.admin.get(endpoints::LAYOUT).await?.members;
        if let Some(member) = members.iter().find(|it| it.name == node) {
            // A second removal stops the plan from waiting for a disk that failed while leaving.
            if !member.leaves || state != ServerDiskState::Ready {
                let changes = vec![StagedChange::Remove { node: node.clone() }];
                commit_changes(self.admin, changes, flags).await?;
            }
            if flags.wait_args.wait {
                flags.wait_args.wait_for_rebalance(self.admin).await?;
            }
        }
        let next = format!("Next: quorate disk retire {path} --wait\n");
        if self.admin.get(endpoints::LAYOUT).await?.members.iter().any(|it| it.name == node) {
            let exit = if flags.wait_args.wait { Exit::Warn } else { Exit::Ok };
            return self
                .finish(format!("{path} is still in use while its data moves.\n{next}"), exit);
        }
        if let Some(risk) = self.lasting_risk().await? {
            return self.finish(
                format!("{path} is not a member, but keep it: {risk}\n{next}"),
                Exit::Warn,
            );
        }
        let forget = || self.change(ServerDiskChange::Forget(path.clone()));
        let report = retry(DETECTION_TIME, forget).await?;
        self.report = report;
        self.finish(format!("{path} is retired, and you can unmount it.\n"), Exit::Ok)
    }

    /// Describes the data that lacks redundancy, unless repair restores it within moments.
    async fn lasting_risk(&self) -> anyhow::Result<Option<String>> {
        let clock = OsClock::new();
        let deadline = clock.monotonic() + OBSTACLE_GRACE;
        loop {
            let status = self.admin.get(endpoints::STATUS).await?;
            let risk = status.data_at_risk().map(|finding| finding.summary.clone());
            if risk.is_none() || clock.monotonic() >= deadline {
                return Ok(risk);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }
}

//! System calls that block: hung disks, slow disks and a full stderr pipe.

use std::io::{self, PipeReader, Read};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::Trial;
use super::status::ROUNDS_MIN;

/// The delay of each fsync on a slow disk.
const FSYNC_DELAY: Duration = Duration::from_millis(500);

/// The kernel functions in which a thread waits for a FUSE daemon, and for space in a pipe.
const DISK_WAITS: [&str; 2] = ["request_wait_answer", "fuse_"];
const PIPE_WAITS: [&str; 2] = ["pipe_write", "pipe_wait"];

/// Length in bytes of a body that is stored with its metadata and needs no data disk.
const INLINE_BYTES: usize = 100;

/// Number of probes in one round through a node whose log is blocked.
const LOGGED_PROBES: usize = 10;

impl Trial<'_> {
    pub(super) async fn hang_metadata_disk(&self) -> anyhow::Result<u64> {
        let _hang = self.testbed.disk_proxies().first().context("no disk can hang")?.hang()?;
        self.require_report(self.victim).await;
        if self.may_stop_peer().await? {
            self.violation("a second replica is OK to stop although the first cannot write");
        }
        Ok(self.blocked_threads(&DISK_WAITS))
    }

    pub(super) async fn hang_data_disk(&self) -> anyhow::Result<u64> {
        let _hang = self.testbed.disk_proxies().last().context("no disk can hang")?.hang()?;
        self.require_report(self.victim).await;
        let probed = self.probe(self.victim, INLINE_BYTES).await;
        self.require(probed.context("one hung data disk stopped the whole node"));
        Ok(self.blocked_threads(&DISK_WAITS))
    }

    pub(super) async fn slow_down_disks(&self) -> anyhow::Result<u64> {
        let proxies = self.testbed.disk_proxies().iter();
        let delays: Vec<_> =
            proxies.map(|proxy| proxy.delay_fsyncs(FSYNC_DELAY)).collect::<Result<_, _>>()?;
        self.require_report(self.victim).await;
        delays.iter().map(|delay| delay.count()).sum()
    }

    /// Restarts the node with a pipe for its log, and stops reading from the pipe once the node is
    /// ready. The node logs every request, and must keep serving them.
    pub(super) async fn fill_stderr(&mut self) -> anyhow::Result<u64> {
        let (reader, writer) = io::pipe()?;
        let second_writer = writer.try_clone()?;
        self.kill_victim()?;
        let verbose = [("QUORATE_LOG__FILTER", "info,quorate=debug")];
        self.testbed.cluster_mut().start_with_output(self.victim, writer.into(), &verbose)?;
        self.eventually(async || {
            drain(&reader)?;
            self.probe(self.victim, INLINE_BYTES).await
        })
        .await?;
        // The log alone would need minutes to fill the pipe on a busy machine.
        let mut filler = Command::new("cat").arg("/dev/zero").stdout(second_writer).spawn()?;
        let mut blocked_rounds = 0;
        let outcome = self.eventually(async || {
            blocked_rounds += u32::from(self.blocked_threads(&PIPE_WAITS) > 0);
            self.probe_gateways().await;
            for _ in 0..LOGGED_PROBES {
                if let Err(error) = self.probe(self.victim, INLINE_BYTES).await {
                    return Ok(Err(error.context("a full log pipe stopped the node")));
                }
            }
            ensure!(blocked_rounds >= ROUNDS_MIN, "the log has not filled the pipe");
            Ok(Ok(()))
        });
        self.require(outcome.await.flatten());
        let blocked = self.blocked_threads(&PIPE_WAITS);
        filler.kill()?;
        filler.wait()?;
        self.kill_victim()?;
        self.start(self.victim).await?;
        Ok(blocked)
    }

    /// Returns the number of the faulty node's threads that wait in one of these kernel functions.
    fn blocked_threads(&self, functions: &[&str]) -> u64 {
        let waits = self.testbed.cluster().thread_files(self.victim, "wchan");
        waits.iter().filter(|wait| functions.iter().any(|name| wait.contains(name))).count() as u64
    }
}

/// Discards the current contents of a pipe without waiting for more.
fn drain(reader: &PipeReader) -> io::Result<()> {
    let available = rustix::io::ioctl_fionread(reader)?;
    io::copy(&mut reader.take(available), &mut io::sink()).map(drop)
}

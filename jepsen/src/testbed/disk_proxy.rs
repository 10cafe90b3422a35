//! A FUSE proxy in front of a directory, which can hang or delay a node's file system calls.
//!
//! A stopped FUSE daemon blocks every call, including `fstatfs`, which a frozen file system would
//! still serve. The blocked calls fail when the daemon dies with the sandbox, so a crash of the
//! runner leaves no unkillable process behind.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use super::command::{exists, path_str, run};

/// A `bindfs` mount of a directory over itself. Dropping the proxy unmounts it.
pub(crate) struct DiskProxy {
    directory: PathBuf,
    daemon: Child,
}

/// A hang of a disk, which ends on drop.
pub(crate) struct Hang<'a>(&'a DiskProxy);

/// A delay of the fsyncs of a disk, which ends on drop.
pub(crate) struct FsyncDelay {
    tracer: Child,
    trace: NamedTempFile,
}

impl DiskProxy {
    /// Returns whether this machine can hang and delay disks.
    pub(crate) fn is_available() -> bool {
        exists("bindfs") && exists("strace") && Path::new("/dev/fuse").exists()
    }

    /// Mounts a proxy over `directory`.
    pub(crate) fn mount(directory: PathBuf) -> anyhow::Result<Self> {
        let daemon = Command::new("bindfs")
            .args(["-f", "--multithreaded"])
            .args([&directory, &directory])
            .stdin(Stdio::null())
            .spawn()
            .context("cannot run bindfs")?;
        let mut proxy = Self { directory, daemon };
        let path = path_str(&proxy.directory)?;
        while run("mountpoint", &["-q", path]).is_err() {
            ensure!(proxy.daemon.try_wait()?.is_none(), "bindfs cannot mount {path}");
        }
        Ok(proxy)
    }

    /// Blocks all calls to the file system.
    pub(crate) fn hang(&self) -> anyhow::Result<Hang<'_>> {
        kill_process(Pid::from_child(&self.daemon), Signal::STOP).context("cannot stop bindfs")?;
        Ok(Hang(self))
    }

    /// Delays every fsync. Only the daemon is traced, so the node itself runs at full speed.
    pub(crate) fn delay_fsyncs(&self, delay: Duration) -> anyhow::Result<FsyncDelay> {
        let trace = NamedTempFile::new()?;
        let tracer = Command::new("strace")
            .args(["-f", "-qq", "-e", "trace=fsync,fdatasync", "-e"])
            .arg(format!("inject=fsync,fdatasync:delay_enter={}", delay.as_micros()))
            .args(["-p", &self.daemon.id().to_string(), "-o", path_str(trace.path())?])
            .stdin(Stdio::null())
            .spawn()
            .context("cannot run strace")?;
        Ok(FsyncDelay { tracer, trace })
    }
}

impl FsyncDelay {
    /// Returns the number of fsyncs that were delayed so far.
    pub(crate) fn count(&self) -> anyhow::Result<u64> {
        Ok(std::fs::read_to_string(self.trace.path())?.matches("(DELAYED)").count() as u64)
    }
}

// The destructors ignore errors, because the processes and mounts disappear with the sandbox.

impl Drop for Hang<'_> {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0.daemon), Signal::CONT);
    }
}

impl Drop for FsyncDelay {
    fn drop(&mut self) {
        drop(self.tracer.kill());
        drop(self.tracer.wait());
    }
}

impl Drop for DiskProxy {
    fn drop(&mut self) {
        drop(path_str(&self.directory).and_then(|path| run("umount", &[path])));
        drop(self.daemon.kill());
        drop(self.daemon.wait());
    }
}

//! The resources that this process has used, from `/proc`. Unlike wall time, these figures change
//! little when other programs share the machine.

use std::fs::read_to_string;

use anyhow::Context;

/// Counters for all threads, which include RocksDB's flushes and compactions.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) cpu_seconds: f64,
    /// The number of read system calls, whether the page cache or the disk served them.
    pub(crate) reads: f64,
    pub(crate) bytes_read: f64,
    pub(crate) bytes_written: f64,
}

impl Usage {
    pub(crate) fn now() -> anyhow::Result<Self> {
        let stat = read_to_string("/proc/self/stat")?;
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        // The user and system times, in ticks of 10 ms.
        let ticks: Result<f64, _> = fields.skip(11).take(2).map(str::parse::<f64>).sum();
        Ok(Self {
            cpu_seconds: ticks? / 100.0,
            reads: field("/proc/self/io", "syscr:")?,
            bytes_read: field("/proc/self/io", "rchar:")?,
            bytes_written: field("/proc/self/io", "wchar:")?,
        })
    }

    pub(crate) fn since(self, start: Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - start.cpu_seconds,
            reads: self.reads - start.reads,
            bytes_read: self.bytes_read - start.bytes_read,
            bytes_written: self.bytes_written - start.bytes_written,
        }
    }
}

pub(crate) fn resident_mib() -> anyhow::Result<f64> {
    Ok(field("/proc/self/status", "VmRSS:")? / 1024.0)
}

/// Returns whether a thread of RocksDB is running, or waiting for a core or for the disk.
pub(crate) fn is_compacting() -> anyhow::Result<bool> {
    let threads = std::fs::read_dir("/proc/self/task")?.flatten();
    let mut states = threads.filter_map(|thread| read_to_string(thread.path().join("stat")).ok());
    Ok(states.any(|stat| stat.contains("(rocksdb:") && !stat.contains(") S ")))
}

fn field(path: &str, name: &str) -> anyhow::Result<f64> {
    let text = read_to_string(path)?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next());
    Ok(value.with_context(|| format!("{path} has no field {name}"))?.parse()?)
}

//! CPU time and memory usage of processes, read from `/proc` (see proc(5)).

use anyhow::{Context, bail};

use quorate_base::types::ByteCount;

/// Clock ticks per second in `/proc/PID/stat` (`USER_HZ`). The value is 100 on every Linux
/// architecture that Quorate supports, regardless of the kernel's tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Resource usage of one or more processes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Usage {
    /// User plus system CPU time, in seconds.
    pub(super) cpu_seconds: f64,
    /// Sum of the processes' peak resident set sizes.
    pub(super) rss_max: ByteCount,
}

impl Usage {
    /// Returns the combined usage of the processes `pids` since they started.
    pub(super) fn for_pids(pids: &[u32]) -> anyhow::Result<Self> {
        let each = pids.iter().map(|pid| read(&pid.to_string()));
        each.sum::<anyhow::Result<Self>>()
    }

    /// Returns the usage of the current process.
    pub(super) fn for_current_process() -> anyhow::Result<Self> {
        read("self")
    }

    /// Returns the CPU time used since `earlier`, together with the current peak memory.
    pub(super) fn since(self, earlier: &Self) -> Self {
        Self { cpu_seconds: self.cpu_seconds - earlier.cpu_seconds, rss_max: self.rss_max }
    }
}

impl std::iter::Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(each: I) -> Self {
        each.fold(Self::default(), |sum, one| Self {
            cpu_seconds: sum.cpu_seconds + one.cpu_seconds,
            rss_max: ByteCount(sum.rss_max.0 + one.rss_max.0),
        })
    }
}

fn read(process: &str) -> anyhow::Result<Usage> {
    let file = |name: &str| {
        let path = format!("/proc/{process}/{name}");
        std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {path}; check that the process is running"))
    };
    let (stat, status) = (file("stat")?, file("status")?);
    match (cpu_ticks(&stat), rss_max(&status)) {
        (Some(ticks), Some(rss_max)) => {
            Ok(Usage { cpu_seconds: ticks as f64 / TICKS_PER_SECOND, rss_max })
        }
        _ => bail!("cannot parse /proc/{process}: the format differs from proc(5)"),
    }
}

/// Returns the sum of fields 14 and 15 (user and system ticks). Fields are located from the last
/// closing parenthesis, because a process name can contain any character.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(user + system)
}

fn rss_max(status: &str) -> Option<ByteCount> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
    Some(ByteCount::kib(kib))
}

#[cfg(test)]
mod tests {
    use super::{Usage, cpu_ticks, rss_max};
    use quorate_base::types::ByteCount;

    #[test]
    fn process_name_may_contain_parentheses() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 1 0 0 0 31 11 0 0 20 0 1 0 5 0 0";

        assert_eq!(cpu_ticks(stat), Some(42));
    }

    #[test]
    fn peak_rss_is_parsed() {
        assert_eq!(rss_max("VmPeak:\t9 kB\nVmHWM:\t  2048 kB\n"), Some(ByteCount::mib(2)));
    }

    #[test]
    fn this_process_uses_memory() {
        assert!(Usage::for_current_process().unwrap().rss_max > ByteCount::kib(100));
    }
}

//! The default memory budget, which follows the memory of the machine or of the cgroup.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::system::sysinfo;

use quorate_base::types::ByteCount;

/// The budget is the available memory divided by this number. The rest is for the page cache, which
/// holds object data, and for other nodes and programs on the machine.
const MEMORY_DIVISOR: u64 = 4;
/// The size up to which the budget is half of the available memory instead.
const SMALL_BUDGET: ByteCount = ByteCount::gib(1);
/// The budget is a multiple of this size, because equal machines report slightly different totals.
const BUDGET_STEP: ByteCount = ByteCount::mib(32);

/// The file that lists the cgroups of this process.
const CGROUPS_FILE: &str = "/proc/self/cgroup";

/// Returns the budget to use if `limits.memory` is not set.
#[must_use]
pub(crate) fn default_budget() -> ByteCount {
    let (machine, groups) = (machine_bytes(), fs::read_to_string(CGROUPS_FILE).unwrap_or_default());
    let limits = limit_files(&groups).into_iter().filter_map(|file| fs::read_to_string(file).ok());
    limits.map(|limit| budget(machine, Some(&limit))).fold(budget(machine, None), Ord::min)
}

/// Returns the memory limit files of the cgroups in `groups` and of all their ancestors. Each file
/// holds a byte count or `max`. Above `memory.high`, the kernel throttles the process.
/// A container sees its own cgroup as the root, while the cgroup of a
/// systemd service is nested below the root.
fn limit_files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let (root, names, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..], group),
            [_, "memory", group] => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..], group)
            }
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            files.extend(names.iter().map(|name| Path::new(root).join(group).join(name)));
        }
    }
    files
}

fn machine_bytes() -> u64 {
    let machine = sysinfo();
    machine.totalram.saturating_mul(u64::from(machine.mem_unit))
}

fn budget(machine: u64, group: Option<&str>) -> ByteCount {
    let group = group.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    let available = machine.min(group);
    let bytes = (available / MEMORY_DIVISOR).max(SMALL_BUDGET.0.min(available / 2));
    ByteCount(bytes - bytes % BUDGET_STEP.0)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{budget, limit_files};
    use quorate_base::types::ByteCount;

    #[test]
    fn limit_files_cover_services_and_containers() {
        let files = limit_files("4:memory:/docker/1\n1:cpu:/x\n0::/system.slice/quorate.service\n");

        for file in [
            "system.slice/quorate.service/memory.max",
            "system.slice/quorate.service/memory.high",
            "memory/memory.limit_in_bytes",
        ] {
            assert!(files.contains(&Path::new("/sys/fs/cgroup").join(file)), "{files:?}");
        }
        assert_eq!(files.len(), 9);
    }

    #[test]
    fn budget_is_a_fraction_of_available_memory() {
        let gib = |count: u64| count << 30;

        assert_eq!(budget(gib(16) + 4_096, None), ByteCount::gib(4));
        assert_eq!(budget(gib(16), Some("max\n")), ByteCount::gib(4));
        assert_eq!(budget(gib(16), Some("536870912\n")), ByteCount::mib(256));
        assert_eq!(budget(gib(3), None), ByteCount::gib(1));
        assert_eq!(budget(gib(256), None), ByteCount::gib(64));
    }
}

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
/// The file in which LXCFS shows the limit of a container, whose cgroup may be hidden from it.
const MEMORY_FILE: &str = "/proc/meminfo";

/// Returns the budget to use if `limits.memory` is not set.
#[must_use]
pub(crate) fn default_budget() -> ByteCount {
    let read = |file: &Path| fs::read_to_string(file).unwrap_or_default();
    let mut files = limit_files(&read(Path::new(CGROUPS_FILE)));
    files.push(MEMORY_FILE.into());
    budget(files.iter().filter_map(|file| limit_in(&read(file))).fold(machine_bytes(), Ord::min))
}

/// Returns the limit in bytes that the text of a file from [`limit_files`] or [`MEMORY_FILE`] states.
fn limit_in(text: &str) -> Option<u64> {
    text.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [bytes] | ["hierarchical_memory_limit", bytes] => bytes.parse().ok(),
        ["MemTotal:", kib, "kB"] => kib.parse::<u64>().ok()?.checked_mul(1024),
        _ => None,
    })
}

/// Returns the memory limit files of the cgroups in `groups` and of all their ancestors.
/// Above `memory.high`, the kernel throttles the process. A container sees its own cgroup as the root,
/// and in version 1, `memory.stat` has the lowest limit of the hidden ancestors.
fn limit_files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let (root, names, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("", ["memory.max", "memory.high"], group),
            [_, controllers, group] if controllers.split(',').any(|it| it == "memory") => {
                (controllers, ["memory.limit_in_bytes", "memory.stat"], group)
            }
            _ => continue,
        };
        let root = Path::new("/sys/fs/cgroup").join(root);
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            files.extend(names.iter().map(|name| root.join(group).join(name)));
        }
    }
    files
}

fn machine_bytes() -> u64 {
    let machine = sysinfo();
    machine.totalram.saturating_mul(u64::from(machine.mem_unit))
}

fn budget(available: u64) -> ByteCount {
    let bytes = (available / MEMORY_DIVISOR).max(SMALL_BUDGET.0.min(available / 2));
    ByteCount(bytes - bytes % BUDGET_STEP.0)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{budget, limit_files, limit_in};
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
        assert_eq!(files.len(), 12);
    }

    #[test]
    fn budget_is_a_fraction_of_available_memory() {
        let gib = |count: u64| count << 30;

        assert_eq!(budget(gib(16) + 4_096), ByteCount::gib(4));
        assert_eq!(budget(512 << 20), ByteCount::mib(256));
        assert_eq!(budget(gib(3)), ByteCount::gib(1));
        assert_eq!(budget(gib(256)), ByteCount::gib(64));
    }

    #[test]
    fn every_kind_of_file_yields_its_limit() {
        for text in [
            "536870912\n",
            "cache 4096\nhierarchical_memory_limit 536870912\nhierarchical_memsw_limit 9\n",
            "MemTotal:         524288 kB\nMemFree:          400000 kB\n",
        ] {
            assert_eq!(limit_in(text), Some(512 << 20), "{text}");
        }
        assert_eq!(limit_in("max\n"), None);
    }
}

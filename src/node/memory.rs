//! The default size of the RocksDB block cache.
//!
//! The cache holds rows and their indexes. While a bucket's rows fit into the cache, the cost of a
//! read does not depend on the size of the bucket. Otherwise each read also accesses the page cache
//! or the disk.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::system::sysinfo;

use crate::types::ByteCount;

/// The cache gets the available memory divided by this number. The share is small because several
/// nodes and other programs may run on one machine.
const PART_OF_MEMORY: u64 = 32;
const LEAST: ByteCount = ByteCount::mib(64);
const MOST: ByteCount = ByteCount::mib(1024);

/// The file that lists the cgroups of this process.
const GROUPS: &str = "/proc/self/cgroup";

/// Returns the block cache size to use if `store.block_cache` is not set: 1/32 of the machine's
/// memory or of the cgroup limit, clamped to the range from 64 MiB to 1 GiB.
#[must_use]
pub(super) fn usual_block_cache() -> ByteCount {
    let (machine, groups) = (machine_bytes(), fs::read_to_string(GROUPS).unwrap_or_default());
    let limits = limits_of(&groups).into_iter().filter_map(|file| fs::read_to_string(file).ok());
    limits.map(|limit| part_of(machine, Some(&limit))).fold(part_of(machine, None), Ord::min)
}

/// Returns the memory limit files of the cgroups in `groups` and of all their ancestors. Each file
/// holds a byte count or `max`. A container sees its own cgroup as the root, while the cgroup of a
/// systemd service is nested below the root.
fn limits_of(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let (root, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        files.extend(groups.map(|group| Path::new(root).join(group).join(file)));
    }
    files
}

fn machine_bytes() -> u64 {
    let machine = sysinfo();
    machine.totalram.saturating_mul(u64::from(machine.mem_unit))
}

fn part_of(machine: u64, group: Option<&str>) -> ByteCount {
    let group = group.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    ByteCount(machine.min(group) / PART_OF_MEMORY).clamp(LEAST, MOST)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{limits_of, part_of};
    use crate::types::ByteCount;

    #[test]
    fn the_limits_of_services_and_of_containers_are_looked_at() {
        let files = limits_of("4:memory:/docker/1\n1:cpu:/x\n0::/system.slice/quorate.service\n");

        for file in ["system.slice/quorate.service/memory.max", "memory/memory.limit_in_bytes"] {
            assert!(files.contains(&Path::new("/sys/fs/cgroup").join(file)), "{files:?}");
        }
        assert_eq!(files.len(), 6);
    }

    #[test]
    fn the_cache_is_a_part_of_what_may_be_used() {
        let gib = |count: u64| count << 30;

        assert_eq!(part_of(gib(16), None), ByteCount::mib(512));
        assert_eq!(part_of(gib(16), Some("max\n")), ByteCount::mib(512));
        assert_eq!(part_of(gib(16), Some("4294967296\n")), ByteCount::mib(128));
        assert_eq!(part_of(gib(1), None), ByteCount::mib(64));
        assert_eq!(part_of(gib(900), None), ByteCount::mib(1024));
    }
}

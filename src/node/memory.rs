//! The default size of the RocksDB block cache.
//!
//! The cache holds rows and their indexes. While a bucket's rows fit into the cache, the cost of a
//! read does not depend on the size of the bucket. Otherwise each read also accesses the page cache
//! or the disk.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::system::sysinfo;

use quorate_base::types::ByteCount;

/// The cache gets the available memory divided by this number. The share is small because several
/// nodes and other programs may run on one machine.
const MEMORY_DIVISOR: u64 = 32;
const CACHE_MIN: ByteCount = ByteCount::mib(64);
const CACHE_MAX: ByteCount = ByteCount::mib(1024);

/// The file that lists the cgroups of this process.
const CGROUPS_FILE: &str = "/proc/self/cgroup";

/// Returns the block cache size to use if `store.block_cache` is not set: 1/32 of the machine's
/// memory or of the cgroup limit, clamped to the range from 64 MiB to 1 GiB.
#[must_use]
pub(super) fn default_block_cache() -> ByteCount {
    let (machine, groups) = (machine_bytes(), fs::read_to_string(CGROUPS_FILE).unwrap_or_default());
    let limits = limit_files(&groups).into_iter().filter_map(|file| fs::read_to_string(file).ok());
    limits.map(|limit| cache_size(machine, Some(&limit))).fold(cache_size(machine, None), Ord::min)
}

/// Returns the memory limit files of the cgroups in `groups` and of all their ancestors. Each file
/// holds a byte count or `max`. A container sees its own cgroup as the root, while the cgroup of a
/// systemd service is nested below the root.
fn limit_files(groups: &str) -> Vec<PathBuf> {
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

fn cache_size(machine: u64, group: Option<&str>) -> ByteCount {
    let group = group.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    ByteCount(machine.min(group) / MEMORY_DIVISOR).clamp(CACHE_MIN, CACHE_MAX)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{cache_size, limit_files};
    use quorate_base::types::ByteCount;

    #[test]
    fn limit_files_cover_services_and_containers() {
        let files = limit_files("4:memory:/docker/1\n1:cpu:/x\n0::/system.slice/quorate.service\n");

        for file in ["system.slice/quorate.service/memory.max", "memory/memory.limit_in_bytes"] {
            assert!(files.contains(&Path::new("/sys/fs/cgroup").join(file)), "{files:?}");
        }
        assert_eq!(files.len(), 6);
    }

    #[test]
    fn cache_size_is_a_fraction_of_available_memory() {
        let gib = |count: u64| count << 30;

        assert_eq!(cache_size(gib(16), None), ByteCount::mib(512));
        assert_eq!(cache_size(gib(16), Some("max\n")), ByteCount::mib(512));
        assert_eq!(cache_size(gib(16), Some("4294967296\n")), ByteCount::mib(128));
        assert_eq!(cache_size(gib(1), None), ByteCount::mib(64));
        assert_eq!(cache_size(gib(900), None), ByteCount::mib(1024));
    }
}

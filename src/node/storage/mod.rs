//! The capacity, free space and media of this node's disks.

pub(crate) mod disk_size;
pub(crate) mod disk_watcher;
pub(crate) mod disks;
pub(crate) mod full_disk_detector;
pub(crate) mod media;
pub(crate) mod reserve;
pub(crate) mod sizes;

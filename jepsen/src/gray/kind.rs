//! The kinds of gray failure, their requirements, and the findings that must report them.

use std::fmt;

/// A failure in which a machine keeps running but misbehaves, or in which a zone is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GrayFault {
    /// The clock steps forward by years and then back by days.
    ClockStep,
    /// The node starts with a clock that is wrong by hours to years.
    ClockAtBoot,
    /// The clock steps forward by hours while the node is cut off from its peers.
    ClockInIsolation,
    /// All disks revert to a recent snapshot while another replica is down.
    Rollback,
    /// One data disk is replaced by an earlier copy of itself.
    StaleDisk,
    /// Segment files are deleted.
    MissingSegments,
    /// Segment files lose most of their contents.
    TruncatedSegments,
    /// A copy of the node starts at another address while the original runs.
    Clone,
    /// No call to the file system of the metadata returns.
    HungMetadataDisk,
    /// No call to the file system of one data disk returns.
    HungDataDisk,
    /// Every fsync of the node is delayed.
    SlowDisk,
    /// The node logs to a full pipe.
    FullStderr,
    /// The links of the node have little bandwidth.
    SlowLink,
    /// TCP between the node and its peers is dropped while UDP passes.
    BlockedTcp,
    /// The node is cut off from exactly one peer.
    PartialPartition,
    /// All nodes in the largest of three zones are killed.
    ZoneLoss,
}

/// All kinds, with their names and the quantities that confirm them.
const KINDS: [(GrayFault, &str, &str); 16] = [
    (GrayFault::ClockStep, "clock-step", OFFSET),
    (GrayFault::ClockAtBoot, "clock-at-boot", OFFSET),
    (GrayFault::ClockInIsolation, "clock-in-isolation", OFFSET),
    (GrayFault::Rollback, "rollback", BODIES),
    (GrayFault::StaleDisk, "stale-disk", BODIES),
    (GrayFault::MissingSegments, "missing-segments", BODIES),
    (GrayFault::TruncatedSegments, "truncated-segments", BODIES),
    (GrayFault::Clone, "clone", "datagrams from members to the clone"),
    (GrayFault::HungMetadataDisk, "hung-metadata-disk", BLOCKED),
    (GrayFault::HungDataDisk, "hung-data-disk", BLOCKED),
    (GrayFault::SlowDisk, "slow-disk", "fsyncs delayed"),
    (GrayFault::FullStderr, "full-stderr", "threads blocked on the pipe"),
    (GrayFault::SlowLink, "slow-link", "packets queued or dropped"),
    (GrayFault::BlockedTcp, "blocked-tcp", "packets dropped"),
    (GrayFault::PartialPartition, "partial-partition", "packets dropped"),
    (GrayFault::ZoneLoss, "zone-loss", "processes killed"),
];

const OFFSET: &str = "clock offsets confirmed by a peer";
const BODIES: &str = "bodies removed from the disks";
const BLOCKED: &str = "threads blocked on the disk";

impl GrayFault {
    /// Returns all kinds.
    pub(crate) fn all() -> Vec<Self> {
        KINDS.iter().map(|(kind, ..)| *kind).collect()
    }

    /// Returns the kind with this name.
    pub(crate) fn named(text: &str) -> Option<Self> {
        KINDS.iter().find(|(_, name, _)| *name == text).map(|(kind, ..)| *kind)
    }

    /// Returns the name of the quantity that confirms the fault.
    pub(super) fn quantity(self) -> &'static str {
        KINDS.iter().find(|(kind, ..)| *kind == self).map_or("", |(.., quantity)| quantity)
    }

    /// Returns whether the fault needs libfaketime.
    pub(crate) const fn sets_clock(self) -> bool {
        matches!(self, Self::ClockStep | Self::ClockAtBoot | Self::ClockInIsolation)
    }

    /// Returns whether the fault needs a proxy between the node and its disks.
    pub(crate) const fn stalls_disk(self) -> bool {
        matches!(self, Self::HungMetadataDisk | Self::HungDataDisk | Self::SlowDisk)
    }

    /// Returns whether the fault destroys stored data.
    pub(crate) const fn destroys(self) -> bool {
        matches!(
            self,
            Self::Rollback | Self::StaleDisk | Self::MissingSegments | Self::TruncatedSegments
        )
    }

    /// Returns the health codes of which one must name the faulty node while the fault lasts. The
    /// list is empty for faults that are harmless or that the cluster ends by itself.
    pub(super) const fn codes(self) -> &'static [&'static str] {
        match self {
            Self::ClockStep | Self::ClockAtBoot | Self::ClockInIsolation => &["CLOCK_SKEW"],
            Self::HungMetadataDisk | Self::HungDataDisk => &["DISK_HUNG"],
            Self::SlowDisk => &["DISK_SYNC_SLOW"],
            Self::SlowLink => &["LINK_SLOW", "LINK_LOSSY"],
            Self::BlockedTcp => &["LINK_TCP_BLOCKED"],
            Self::PartialPartition => &["LINK_BROKEN"],
            Self::Rollback | Self::ZoneLoss => &["NODE_DOWN"],
            Self::StaleDisk
            | Self::MissingSegments
            | Self::TruncatedSegments
            | Self::Clone
            | Self::FullStderr => &[],
        }
    }
}

impl fmt::Display for GrayFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(KINDS.iter().find(|(kind, ..)| kind == self).map_or("", |(_, name, _)| name))
    }
}

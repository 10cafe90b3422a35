//! The reasons for which self-healing leaves a member as it is, and their messages.

use std::time::Duration;

use quorate_base::types::{Code, NodeId, Zone};

/// The reason why a member that is down is not marked out, or why a member that has returned is not
/// taken back in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// The configuration key with this name is zero.
    Disabled(&'static str),
    /// The member is in maintenance for this much longer.
    Maintenance(Duration),
    /// Most storage nodes of this zone are down.
    ZoneOutage(Zone),
    /// This many storage nodes are down, which suggests a network partition.
    ManyDown(usize),
    /// Fewer storage nodes would remain than this replication factor needs.
    NoSpareNode(usize),
    /// Fewer than three servers would remain.
    NoSpareServer,
    /// Fewer storage nodes would remain than this code needs.
    CodeTooWide(Code),
    /// A partition has too few live replicas to copy from at this replication factor.
    TooFewReplicas(usize),
    /// A partition has too few live fragments of this code to decode from.
    TooFewFragments(Code),
    OperatorPlan,
    StagedChanges,
    RepairPaused,
    /// Fewer than a majority of the metadata voters agree.
    NoMajority,
    /// This metadata voter can still reach the member.
    Reachable(NodeId),
    /// A majority of the metadata voters will agree after this time.
    Waiting(Duration),
    /// An automatic plan is running and does not depend on the member.
    AutomaticPlan,
    /// The plan would have this danger, so an operator would have to force it.
    Danger(String),
    /// This node would gain data, but has too little free space or has not reported its free space.
    DiskSpace(NodeId),
    /// The member has returned, but it is being rebuilt or its disk is not healthy.
    NotReady,
    /// The member has returned after it was written off, and still holds rows.
    WrittenOff,
}

impl Hold {
    /// Returns the stable name that the admin API reports.
    pub(super) const fn code(&self) -> &'static str {
        match self {
            Self::Disabled(_) => "disabled",
            Self::Maintenance(_) => "maintenance",
            Self::ZoneOutage(_) => "zone_outage",
            Self::ManyDown(_) | Self::Reachable(_) => "network_partition",
            Self::NoSpareNode(_) | Self::NoSpareServer | Self::CodeTooWide(_) => "no_spare_node",
            Self::TooFewReplicas(_) | Self::TooFewFragments(_) => "too_few_sources",
            Self::OperatorPlan | Self::StagedChanges => "operator_plan",
            Self::RepairPaused => "repair_paused",
            Self::NoMajority => "no_majority",
            Self::Waiting(_) | Self::AutomaticPlan => "waiting",
            Self::Danger(_) => "unsafe_placement",
            Self::DiskSpace(_) => "disk_space",
            Self::NotReady | Self::WrittenOff => "not_ready",
        }
    }

    /// Returns whether the hold was requested by an operator or ends by itself.
    pub(super) const fn is_expected(&self) -> bool {
        matches!(
            self,
            Self::Disabled(_) | Self::Maintenance(_) | Self::Waiting(_) | Self::AutomaticPlan
        )
    }

    /// Returns whether the hold was found by computing a placement, which is expensive.
    pub(super) const fn needs_placement(&self) -> bool {
        matches!(self, Self::Danger(_) | Self::DiskSpace(_))
    }

    /// Returns a clause that explains why `action`, such as "marked out", has not happened.
    pub(super) fn explain(&self, action: &str, name: &dyn Fn(NodeId) -> String) -> String {
        let cause = match self {
            Self::Waiting(left) => {
                return format!("it will be {action} after another {}", rounded_up(*left));
            }
            Self::AutomaticPlan => return format!("it will be {action} after the running plan"),
            Self::Disabled(key) => format!("{key} is 0s"),
            Self::Maintenance(left) => format!("it is in maintenance for {}", rounded_up(*left)),
            Self::ZoneOutage(zone) => {
                format!("most nodes of zone {zone} are down, which suspends self-healing")
            }
            Self::ManyDown(count) => {
                format!("{count} nodes are down at once, which may be a network partition")
            }
            Self::NoSpareNode(n) => {
                format!("there is no spare node: replication factor {n} needs {n} other nodes")
            }
            Self::NoSpareServer => "its server is down, and there is no spare server".to_owned(),
            Self::CodeTooWide(code) => format!(
                "there is no spare node: erasure code {code} needs {} other nodes",
                code.fragments()
            ),
            Self::TooFewReplicas(n) => {
                format!("some partitions with {n} replicas have too few working ones to copy from")
            }
            Self::TooFewFragments(code) => {
                format!("some of its partitions have too few {code} fragments to decode from")
            }
            Self::OperatorPlan => "an operator's plan is running".to_owned(),
            Self::StagedChanges => "an operator has staged changes".to_owned(),
            Self::RepairPaused => "repair is paused".to_owned(),
            Self::NoMajority => "no majority of the metadata voters agrees".to_owned(),
            Self::Reachable(voter) => {
                format!("{} can still reach it, which suggests a network partition", name(*voter))
            }
            Self::Danger(danger) => danger.clone(),
            Self::DiskSpace(node) => {
                format!("{} does not report enough free space for its share", name(*node))
            }
            Self::WrittenOff => "it was written off and is still emptying its disks".to_owned(),
            Self::NotReady => "it is being rebuilt or its disk is not healthy".to_owned(),
        };
        format!("it is not {action} because {cause}")
    }

    /// Returns the step with which an operator can lift the hold, apart from starting nodes.
    pub(super) const fn remedy(&self) -> Option<&'static str> {
        Some(match self {
            Self::NoSpareNode(_) | Self::CodeTooWide(_) | Self::Danger(_) => {
                "replace it with a new node: quorate node replace NAME NEW"
            }
            Self::NoSpareServer => "replace the server: quorate node replace SERVER NEW",
            Self::DiskSpace(_) => "free disk space, or run: quorate node replace NAME NEW",
            Self::OperatorPlan => "check the running plan: quorate transfers",
            Self::StagedChanges => "run 'quorate layout commit' or 'quorate layout clear'",
            Self::RepairPaused => "run: quorate repair resume",
            Self::ManyDown(_) | Self::Reachable(_) | Self::ZoneOutage(_) => {
                "check the network between the nodes"
            }
            _ => return None,
        })
    }
}

/// Formats a remaining time in seconds, minutes or hours.
pub(super) fn rounded_up(time: Duration) -> String {
    match time.as_millis().div_ceil(1_000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3_600)),
    }
}

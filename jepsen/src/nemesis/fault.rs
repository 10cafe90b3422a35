//! The fault kinds and their parameters.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use anyhow::bail;
use serde_json::{Value, json};

use crate::testbed::LinkQuality;

/// A kind of fault, from which a schedule generates concrete faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A network partition into two halves.
    Halves,
    /// A ring topology in which each node reaches a different majority.
    Ring,
    /// A network partition into two halves that share one node.
    Bridge,
    /// An asymmetric network partition that drops packets in one direction.
    OneWay,
    /// One node is rapidly disconnected and reconnected.
    Flap,
    /// Links lose, duplicate, reorder and corrupt packets.
    Loss,
    /// Links add latency and jitter.
    Delay,
    /// Links drop every TCP packet and pass UDP.
    TcpBlackhole,
    /// SIGKILL of one node.
    Kill,
    /// SIGKILL of several nodes.
    KillSeveral,
    /// SIGKILL of all nodes.
    KillAll,
    /// SIGSTOP of one or two nodes.
    Pause,
    /// A power failure on one node, which loses its unsynced data.
    Power,
    /// A power failure on all nodes.
    PowerAll,
    /// One node's clock jumps or drifts.
    Clock,
    /// Bits are flipped in one node's segment files while the node is down.
    BitFlips,
    /// One node's segment files are truncated while the node is down.
    Truncate,
    /// One node's disk is full.
    FullDisk,
    /// One node's data directory is deleted while the node is down.
    Wipe,
    /// A spare node is added to the cluster.
    Add,
    /// A live member is removed.
    Remove,
    /// A spare node replaces a live member.
    Replace,
    /// A member is killed permanently and removed. A spare node replaces it if one is available.
    Lose,
    /// A layout plan is cancelled while it is in progress.
    Cancel,
    /// A member is killed, stays down until the cluster marks it out, and is restarted.
    Out,
    /// The nodes split the bucket's index into ranges as it grows.
    Split,
    /// The operator doubles the ring.
    Double,
}

/// All kinds, with their names.
const NAMES: [(Kind, &str); 27] = [
    (Kind::Halves, "halves"),
    (Kind::Ring, "ring"),
    (Kind::Bridge, "bridge"),
    (Kind::OneWay, "one-way"),
    (Kind::Flap, "flap"),
    (Kind::Loss, "loss"),
    (Kind::Delay, "delay"),
    (Kind::TcpBlackhole, "tcp-blackhole"),
    (Kind::Kill, "kill"),
    (Kind::KillSeveral, "kill-several"),
    (Kind::KillAll, "kill-all"),
    (Kind::Pause, "pause"),
    (Kind::Power, "power"),
    (Kind::PowerAll, "power-all"),
    (Kind::Clock, "clock"),
    (Kind::BitFlips, "bit-flips"),
    (Kind::Truncate, "truncate"),
    (Kind::FullDisk, "full-disk"),
    (Kind::Wipe, "wipe"),
    (Kind::Add, "add"),
    (Kind::Remove, "remove"),
    (Kind::Replace, "replace"),
    (Kind::Lose, "lose"),
    (Kind::Cancel, "cancel"),
    (Kind::Out, "out"),
    (Kind::Split, "split"),
    (Kind::Double, "double"),
];

impl Kind {
    /// Returns all fault kinds.
    #[must_use]
    pub fn all() -> Vec<Self> {
        NAMES.iter().map(|(kind, _)| *kind).collect()
    }

    /// Returns whether the fault destroys stored data on one node.
    #[must_use]
    pub const fn destroys(self) -> bool {
        matches!(self, Self::BitFlips | Self::Truncate | Self::Wipe | Self::Lose)
    }

    /// Returns whether the fault changes the cluster membership.
    #[must_use]
    pub const fn changes_members(self) -> bool {
        matches!(self, Self::Add | Self::Remove | Self::Replace | Self::Lose | Self::Cancel)
    }

    /// Returns whether the fault adds partitions, by a range split or a ring doubling.
    #[must_use]
    pub const fn adds_partitions(self) -> bool {
        matches!(self, Self::Split | Self::Double)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = NAMES.iter().find(|(kind, _)| kind == self).map(|(_, name)| *name);
        f.write_str(name.unwrap_or_default())
    }
}

impl FromStr for Kind {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        match NAMES.iter().find(|(_, name)| *name == text) {
            Some((kind, _)) => Ok(*kind),
            None => {
                let known: Vec<&str> = NAMES.iter().map(|(_, name)| *name).collect();
                bail!("unknown fault '{text}'; use one of {}", known.join(", "))
            }
        }
    }
}

/// A concrete fault with its parameters.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    /// All packets on these directed links are dropped.
    Cut {
        /// The shape of the network partition.
        kind: Kind,
        /// The links as (source, destination) pairs.
        links: Vec<(usize, usize)>,
    },
    /// A node is alternately disconnected and connected for equal periods.
    Flap {
        /// The affected node.
        node: usize,
        /// The duration of each disconnected or connected period.
        period: Duration,
    },
    /// These directed links are degraded.
    Links {
        /// The kind of degradation.
        kind: Kind,
        /// The links as (source, destination) pairs.
        links: Vec<(usize, usize)>,
        /// The fault rates and delays of the links.
        quality: LinkQuality,
    },
    /// Nodes are killed, and are restarted when the fault ends.
    Kill {
        /// The affected nodes.
        nodes: Vec<usize>,
    },
    /// Nodes are suspended with SIGSTOP.
    Pause {
        /// The affected nodes.
        nodes: Vec<usize>,
    },
    /// Nodes lose power until the fault ends.
    Power {
        /// The affected nodes.
        nodes: Vec<usize>,
    },
    /// A node's clock jumps or drifts.
    Clock {
        /// The affected node.
        node: usize,
        /// The initial offset in milliseconds.
        offset_ms: i64,
        /// The clock rate as a percentage of real time.
        rate_percent: u32,
    },
    /// A node is killed, bits in its segment files are flipped, and the node is restarted
    /// immediately.
    BitFlips {
        /// The affected node.
        node: usize,
        /// The number of bits to flip.
        flips: u32,
        /// The seed that selects the bits.
        seed: u64,
    },
    /// A node is killed, its segment files are truncated, and the node is restarted immediately.
    Truncate {
        /// The affected node.
        node: usize,
        /// The seed that selects the lengths.
        seed: u64,
    },
    /// A node's disk has no free space.
    FullDisk {
        /// The affected node.
        node: usize,
    },
    /// A node is killed and its data directory is deleted. The node is restarted when the fault
    /// ends.
    Wipe {
        /// The affected node.
        node: usize,
    },
    /// A node is killed for long enough to be marked out, and is restarted when the fault ends.
    Out {
        /// The affected node.
        node: usize,
    },
    /// The nodes split index shards and ranges that exceed a small split size.
    Split,
    /// An operator doubles the ring as soon as the cluster accepts the plan.
    Double,
    /// An operator changes the membership. The nodes are chosen from the layout at that time.
    Members {
        /// The kind of membership change.
        kind: Kind,
        /// The member that is killed permanently, if any.
        lost: Option<usize>,
        /// The seed that selects the other nodes.
        seed: u64,
    },
}

impl Fault {
    /// Returns the name used in histories.
    #[must_use]
    pub fn name(&self) -> String {
        let kind = match self {
            Self::Cut { kind, .. } | Self::Links { kind, .. } | Self::Members { kind, .. } => *kind,
            Self::Flap { .. } => Kind::Flap,
            Self::Kill { .. } => Kind::Kill,
            Self::Pause { .. } => Kind::Pause,
            Self::Power { .. } => Kind::Power,
            Self::Clock { .. } => Kind::Clock,
            Self::BitFlips { .. } => Kind::BitFlips,
            Self::Truncate { .. } => Kind::Truncate,
            Self::FullDisk { .. } => Kind::FullDisk,
            Self::Wipe { .. } => Kind::Wipe,
            Self::Out { .. } => Kind::Out,
            Self::Split => Kind::Split,
            Self::Double => Kind::Double,
        };
        kind.to_string()
    }

    /// Returns the affected node if the fault targets exactly one node.
    #[must_use]
    pub fn node(&self) -> Option<usize> {
        match self {
            Self::Flap { node, .. }
            | Self::Clock { node, .. }
            | Self::BitFlips { node, .. }
            | Self::Truncate { node, .. }
            | Self::FullDisk { node }
            | Self::Out { node }
            | Self::Wipe { node } => Some(*node),
            Self::Kill { nodes } | Self::Pause { nodes } | Self::Power { nodes } => {
                nodes.first().copied().filter(|_| nodes.len() == 1)
            }
            Self::Members { lost, .. } => *lost,
            Self::Cut { .. } | Self::Links { .. } | Self::Split | Self::Double => None,
        }
    }

    /// Returns the fault's parameters as JSON.
    #[must_use]
    pub fn detail(&self) -> Value {
        match self {
            Self::Cut { links, .. } => json!({ "links": links }),
            Self::Flap { period, .. } => json!({ "period_ms": millis(*period) }),
            Self::Links { links, quality, .. } => json!({
                "links": links,
                "loss_thousandths": quality.loss,
                "drops_tcp": quality.drops_tcp,
                "duplicates_thousandths": quality.duplicates,
                "reorder_thousandths": quality.reorder,
                "damage_thousandths": quality.damage,
                "delay_ms": millis(quality.delay),
                "jitter_ms": millis(quality.jitter),
            }),
            Self::Kill { nodes } | Self::Pause { nodes } | Self::Power { nodes } => {
                json!({ "nodes": nodes })
            }
            Self::Clock { offset_ms, rate_percent, .. } => {
                json!({ "offset_ms": offset_ms, "rate_percent": rate_percent })
            }
            Self::BitFlips { flips, .. } => json!({ "flips": flips }),
            Self::Truncate { .. }
            | Self::FullDisk { .. }
            | Self::Wipe { .. }
            | Self::Out { .. }
            | Self::Split
            | Self::Double
            | Self::Members { .. } => json!({}),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name())?;
        if let Some(node) = self.node() {
            write!(f, " n{node}")?;
        }
        match self.detail() {
            Value::Object(fields) if fields.is_empty() => Ok(()),
            detail => write!(f, " {detail}"),
        }
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::Kind;

    #[test]
    fn kind_names_round_trip() {
        for kind in Kind::all() {
            assert_eq!(kind.to_string().parse::<Kind>().unwrap(), kind);
        }
        let error = "earthquake".parse::<Kind>().err().unwrap();
        assert!(error.to_string().contains("halves, ring"), "{error}");
    }
}

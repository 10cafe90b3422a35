//! Availability of an extent, computed from what its replicas report. The module performs no I/O.

use serde::{Deserialize, Serialize};

use quorate_base::types::{Code, SortedSet};

/// How well stored data can be served. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// Every replica or fragment is reachable.
    Complete,
    /// The data is readable, but a replica or fragment is missing or unreachable.
    Degraded,
    /// The data cannot be read now. Nodes or disks that are down may hold enough of it.
    Unreadable,
    /// The data cannot be read, even if every node that is down returns.
    Lost,
}

/// The state of one extent on one node. Fragment 0 is a full replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LocalState {
    /// The node has no usable bytes.
    #[serde(rename = "a")]
    Absent,
    /// The node has this fragment and knows of no corruption in it.
    #[serde(rename = "i")]
    Intact(u8),
    /// A chunk of this fragment is corrupt, and no attempt to repair it has failed yet. The other
    /// chunks are still served.
    #[serde(rename = "r")]
    Repairing(u8),
    /// The node, or the disk that stores the extent, is unreachable.
    #[serde(rename = "u")]
    Unknown,
}

/// The availability of one extent, with the counts behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExtentHealth {
    /// The overall availability.
    pub availability: Availability,
    /// Intact replicas, or distinct intact fragments, on reachable nodes.
    pub available: usize,
    /// Number of replicas or fragments that should exist.
    pub wanted: usize,
    /// Whether some replicas or fragments would still be missing if every node that is down
    /// returned.
    pub has_missing_bytes: bool,
}

impl ExtentHealth {
    /// Computes the health of an extent with `replicas` assigned nodes from the `states` of all
    /// nodes that may store it.
    pub(super) fn of(code: Option<Code>, replicas: usize, states: &[LocalState]) -> Self {
        let (needed, wanted) = code.map_or((1, replicas), |code| (code.data(), code.fragments()));
        // A fragment that is stored on two nodes counts only once.
        let count = |fragment_of: fn(&LocalState) -> Option<u8>| {
            let fragments = states.iter().filter_map(fragment_of);
            match code {
                Some(_) => fragments.filter(|it| *it > 0).collect::<SortedSet<u8>>().len(),
                None => fragments.count(),
            }
        };
        let available = count(|state| match state {
            LocalState::Intact(fragment) => Some(*fragment),
            _ => None,
        });
        let readable = count(|state| match state {
            LocalState::Intact(fragment) | LocalState::Repairing(fragment) => Some(*fragment),
            _ => None,
        });
        let unknown = states.iter().filter(|state| **state == LocalState::Unknown).count();
        let availability = if available >= wanted {
            Availability::Complete
        } else if readable >= needed {
            Availability::Degraded
        } else if readable + unknown >= needed {
            Availability::Unreadable
        } else {
            Availability::Lost
        };
        Self { availability, available, wanted, has_missing_bytes: available + unknown < wanted }
    }
}

#[cfg(test)]
mod tests {
    use super::Availability::{Complete, Degraded, Lost, Unreadable};
    use super::LocalState::{Absent, Intact, Repairing, Unknown};
    use super::{Availability, ExtentHealth, LocalState};

    fn coded(states: &[LocalState]) -> ExtentHealth {
        ExtentHealth::of("2+2".parse().ok(), states.len(), states)
    }

    fn replicated(states: &[LocalState]) -> Availability {
        ExtentHealth::of(None, 3, states).availability
    }

    #[test]
    fn one_reachable_replica_is_enough_to_read() {
        assert_eq!(replicated(&[Intact(0), Intact(0), Intact(0)]), Complete);
        assert_eq!(replicated(&[Intact(0), Unknown, Absent]), Degraded);
        assert_eq!(replicated(&[Repairing(0), Repairing(0), Repairing(0)]), Degraded);
    }

    #[test]
    fn data_is_lost_only_if_unreachable_nodes_cannot_make_up_for_it() {
        assert_eq!(replicated(&[Absent, Absent, Unknown]), Unreadable);
        assert_eq!(replicated(&[Absent, Absent, Absent]), Lost);
        assert_eq!(coded(&[Intact(1), Unknown, Absent, Absent]).availability, Unreadable);
        assert_eq!(coded(&[Unknown, Absent, Absent, Absent]).availability, Lost);
    }

    #[test]
    fn duplicate_fragments_count_once() {
        assert_eq!(coded(&[Intact(1), Intact(1), Absent, Absent]).availability, Lost);
        let health = coded(&[Intact(1), Intact(2), Intact(3), Intact(3)]);
        assert_eq!((health.availability, health.available), (Degraded, 3));
    }

    #[test]
    fn a_code_that_is_wider_than_the_cluster_is_degraded_with_every_node_up() {
        let health = coded(&[Intact(1), Intact(2), Intact(3)]);

        assert_eq!((health.availability, health.wanted), (Degraded, 4));
        assert!(health.has_missing_bytes);
        assert!(!coded(&[Intact(1), Intact(2), Intact(3), Unknown]).has_missing_bytes);
    }
}

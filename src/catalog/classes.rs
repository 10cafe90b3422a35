//! Storage class configuration, which maps each class to replication or to an erasure code.
//!
//! Each node may configure the mapping and publishes its settings through gossip. A setting applies
//! only if all live members agree on it, so the result does not depend on which node receives a
//! request. A disputed class is treated as unconfigured.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::directory::settings::StorageClass;
use crate::membership::{Gossip, Liveness, PeerState, facts};
use crate::ring::{FragmentPlacement, Layout, LayoutVersion};
use crate::types::{Code, ParseCodeError};

/// The redundancy scheme of stored objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keeping {
    /// Replication with the bucket's replication factor.
    Copies,
    /// Erasure coding with this code.
    Coded(Code),
}

impl fmt::Display for Keeping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copies => f.write_str("copies"),
            Self::Coded(code) => code.fmt(f),
        }
    }
}

impl FromStr for Keeping {
    type Err = ParseCodeError;

    fn from_str(text: &str) -> Result<Self, ParseCodeError> {
        match text {
            "copies" => Ok(Self::Copies),
            code => code.parse().map(Self::Coded),
        }
    }
}

/// One node's storage class settings. They are gossiped as text, for example
/// `GLACIER=10+4 STANDARD_IA=copies`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassSettings(pub BTreeMap<StorageClass, Keeping>);

impl fmt::Display for ClassSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let said = self.0.iter().map(|(class, keeping)| format!("{class}={keeping}"));
        f.write_str(&said.collect::<Vec<_>>().join(" "))
    }
}

impl ClassSettings {
    /// Parses the settings that a peer gossips. Entries that this release cannot parse are skipped,
    /// so they count as a disagreement.
    fn told(peer: &PeerState) -> Self {
        let text = peer.facts.get(facts::CLASSES).map_or("", String::as_str);
        let said = text.split_whitespace().filter_map(|one| one.split_once('='));
        let said = said.filter_map(|(class, keeping)| class.parse().ok().zip(keeping.parse().ok()));
        Self(said.collect())
    }
}

/// The settings on which all members agree, and the classes on which they disagree.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Agreement {
    pub(super) said: ClassSettings,
    pub(super) disputed: BTreeSet<StorageClass>,
}

impl Agreement {
    fn of(members: &[ClassSettings]) -> Self {
        let mut agreement = Self::default();
        let named: BTreeSet<StorageClass> =
            members.iter().flat_map(|member| member.0.keys().copied()).collect();
        for class in named {
            let mut said = members.iter().map(|member| member.0.get(&class));
            let first = said.next().flatten();
            match first.filter(|first| said.all(|other| other == Some(first))) {
                Some(keeping) => drop(agreement.said.0.insert(class, *keeping)),
                None => drop(agreement.disputed.insert(class)),
            }
        }
        agreement
    }
}

/// The fragment placements of one layout version and of its target layout.
pub(super) struct Placements {
    version: LayoutVersion,
    pub(super) current: FragmentPlacement,
    pub(super) target: FragmentPlacement,
}

/// This node's view of the members' storage class settings.
pub struct Classes {
    gossip: Arc<dyn Gossip>,
    /// The cached agreement, and the gossip change counter at which it was computed.
    agreement: Mutex<(Option<u64>, Arc<Agreement>)>,
    placements: Mutex<Option<Arc<Placements>>>,
}

impl Classes {
    /// Creates a view that reads the settings from `gossip`.
    #[must_use]
    pub fn new(gossip: Arc<dyn Gossip>) -> Self {
        Self { gossip, agreement: Mutex::default(), placements: Mutex::default() }
    }

    /// Returns the placements of `layout`. They are computed once per layout version.
    pub(super) fn placements(&self, layout: &Layout) -> Arc<Placements> {
        let (version, mut cached) = (layout.version(), self.placements.lock());
        if let Some(placements) = cached.as_ref().filter(|cached| cached.version == version) {
            return Arc::clone(placements);
        }
        let current = layout.fragment_placement();
        let goal = layout.course().goal.as_ref();
        let target = goal.map_or_else(|| current.clone(), |goal| goal.fragment_placement());
        Arc::clone(cached.insert(Arc::new(Placements { version, current, target })))
    }

    /// Publishes a gossip fact of the re-encoding job.
    pub(super) fn publish(&self, fact: &str, value: String) {
        self.gossip.publish(fact, value);
    }

    pub(super) fn agreement(&self, layout: &Layout) -> Arc<Agreement> {
        let changes = *self.gossip.changes().borrow();
        let mut known = self.agreement.lock();
        if known.0 != Some(changes) {
            let speaks = |peer: &&PeerState| {
                let is_up = peer.liveness == Liveness::Up && peer.facts.contains_key(facts::ZONE);
                is_up && layout.member(peer.node).is_some()
            };
            let peers = self.gossip.peers();
            let members: Vec<_> = peers.iter().filter(speaks).map(ClassSettings::told).collect();
            *known = (Some(changes), Arc::new(Agreement::of(&members)));
        }
        Arc::clone(&known.1)
    }
}

/// A storage class misconfiguration that an operator should correct.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClassFault {
    /// The members configure the class differently.
    #[error(
        "the nodes configure storage class {0} differently, so the class is treated as \
         unconfigured"
    )]
    Disputed(StorageClass),
    /// The cluster has too few nodes for the class's erasure code.
    #[error(
        "storage class {class} is configured as {code}, which needs {} storage nodes, in {} \
         zones to survive the loss of a zone; storage nodes available: {nodes}",
        code.fragments(),
        code.fragments().div_ceil(code.parity())
    )]
    TooWide {
        /// The storage class.
        class: StorageClass,
        /// The configured code.
        code: Code,
        /// The number of storage nodes.
        nodes: usize,
    },
    /// The class's code does not survive the loss of a zone, although three replicas would.
    #[error(
        "storage class {class} is configured as {code}, which does not survive the loss of a zone: one zone \
         holds {zone_load} fragments and only {} may be lost",
        code.parity()
    )]
    ZoneUnsafe {
        /// The storage class.
        class: StorageClass,
        /// The configured code.
        code: Code,
        /// The maximum number of fragments in one zone.
        zone_load: usize,
        /// A setting that survives the loss of a zone in this layout.
        safe: Keeping,
    },
}

impl ClassFault {
    /// Returns the action that the operator should take.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Disputed(_) => {
                "set the same [classes] in the configuration of all nodes and restart them"
                    .to_owned()
            }
            Self::TooWide { .. } => {
                "set a narrower code in [classes] on all nodes and restart them, or add nodes"
                    .to_owned()
            }
            Self::ZoneUnsafe { class, safe, .. } => format!(
                "set code = \"{safe}\" in [classes.{class}] on all nodes and restart them one at a time; \
                 stored objects are then re-encoded in the background"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Agreement, ClassFault, ClassSettings, Keeping};
    use crate::directory::settings::StorageClass;

    fn says(settings: &[(StorageClass, &str)]) -> ClassSettings {
        let keeping = |text: &str| text.parse::<Keeping>().unwrap();
        ClassSettings(settings.iter().map(|(class, text)| (*class, keeping(text))).collect())
    }

    #[test]
    fn what_members_say_differently_counts_as_not_said() {
        use StorageClass::{Glacier, StandardIa};
        let one = says(&[(StandardIa, "4+2"), (Glacier, "10+4")]);
        let other = says(&[(StandardIa, "4+2"), (Glacier, "copies")]);

        let agreement = Agreement::of(&[one.clone(), other, one.clone()]);

        assert_eq!(agreement.said, says(&[(StandardIa, "4+2")]));
        assert_eq!(agreement.disputed, [Glacier].into());
        let silent = Agreement::of(&[one, ClassSettings::default()]);
        assert_eq!(silent.disputed.len(), 2, "a member without settings disagrees");
    }

    #[test]
    fn a_class_that_cannot_be_carried_says_what_it_needs() {
        let code = "10+4".parse().unwrap();
        let fault = ClassFault::TooWide { class: StorageClass::Glacier, code, nodes: 6 };

        assert!(fault.to_string().contains("needs 14 storage nodes, in 4 zones"), "{fault}");
    }
}

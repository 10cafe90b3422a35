//! Storage class configuration, which maps each class to replication or to an erasure code.
//!
//! Each node may configure the mapping and publishes its own settings through gossip. A setting
//! applies only if all live members agree on it, so the result does not depend on which node
//! receives a request. A class on which the members disagree is treated as unconfigured.

pub(crate) mod encoding_policy;
pub(crate) mod media;
pub(crate) mod pack_state;
pub(crate) mod reencode_backlog;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use quorate_base::ring::{FragmentPlacement, Layout, LayoutVersion};
use quorate_base::types::{Code, ParseCodeError};
use quorate_cluster::membership::{Gossip, Liveness, PeerState, facts};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

use crate::classes::media::{ClassMedia, MediaAgreement};

/// The redundancy scheme of stored objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RedundancyScheme {
    /// Replication with the bucket's replication factor.
    Copies,
    /// Erasure coding with this code.
    Coded(Code),
}

impl fmt::Display for RedundancyScheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copies => f.write_str("copies"),
            Self::Coded(code) => code.fmt(f),
        }
    }
}

impl FromStr for RedundancyScheme {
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
pub struct ClassSettings(pub BTreeMap<StorageClass, RedundancyScheme>);

impl fmt::Display for ClassSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|(class, scheme)| format!("{class}={scheme}"));
        f.write_str(&entries.collect::<Vec<_>>().join(" "))
    }
}

impl ClassSettings {
    /// Parses the settings that a peer gossips. Entries that this release cannot parse are skipped,
    /// so they count as a disagreement.
    fn from_peer(peer: &PeerState) -> Self {
        let text = peer.facts.get(facts::CLASSES).map_or("", String::as_str);
        let entries = text.split_whitespace().filter_map(|one| one.split_once('='));
        let entries =
            entries.filter_map(|(class, scheme)| class.parse().ok().zip(scheme.parse().ok()));
        Self(entries.collect())
    }
}

/// The classes whose code follows the layout. They are gossiped as text, for example
/// `STANDARD=auto`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AutomaticClasses(pub BTreeSet<StorageClass>);

impl fmt::Display for AutomaticClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|class| format!("{class}=auto"));
        f.write_str(&entries.collect::<Vec<_>>().join(" "))
    }
}

impl AutomaticClasses {
    /// The gossip key of a node's settings.
    pub const FACT: &'static str = quorate_cluster::membership::facts::AUTOMATIC_CLASSES;

    fn from_peer(peer: &PeerState) -> Self {
        let entries = peer.facts.get(Self::FACT).map_or("", String::as_str).split_whitespace();
        Self(
            entries
                .filter_map(|it| it.strip_suffix("=auto")?.parse::<StorageClass>().ok())
                .collect(),
        )
    }
}

/// The settings on which all members agree, and the classes on which they disagree.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Agreement {
    pub(super) agreed: ClassSettings,
    pub(super) automatic: BTreeSet<StorageClass>,
    pub(super) disputed: BTreeSet<StorageClass>,
    pub(super) media: MediaAgreement,
}

impl Agreement {
    fn of(members: &[ClassSettings]) -> Self {
        let mut agreement = Self::default();
        let configured: BTreeSet<StorageClass> =
            members.iter().flat_map(|member| member.0.keys().copied()).collect();
        for class in configured {
            let mut schemes = members.iter().map(|member| member.0.get(&class));
            let first = schemes.next().flatten();
            match first.filter(|first| schemes.all(|other| other == Some(first))) {
                Some(scheme) => drop(agreement.agreed.0.insert(class, *scheme)),
                None => drop(agreement.disputed.insert(class)),
            }
        }
        agreement
    }

    /// Returns the code of `class` at replication factor `replicas`, once no plan is running.
    pub fn code(
        &self,
        class: StorageClass,
        placement: &FragmentPlacement,
        replicas: usize,
    ) -> Option<Code> {
        match self.agreed.0.get(&class) {
            _ if self.automatic.contains(&class) => placement.automatic_code(replicas),
            Some(RedundancyScheme::Copies) => None,
            Some(RedundancyScheme::Coded(code)) if placement.fits(*code) => Some(*code),
            _ => encoding_policy::default_code(class, &[placement], replicas),
        }
    }

    fn with_automatic(mut self, members: &[AutomaticClasses]) -> Self {
        for class in StorageClass::ALL {
            match members.iter().filter(|member| member.0.contains(&class)).count() {
                0 => {}
                count if count == members.len() => drop(self.automatic.insert(class)),
                _ => drop(self.disputed.insert(class)),
            }
        }
        self
    }
}

/// The fragment placements of one layout version and of its target layout.
pub struct Placements {
    version: LayoutVersion,
    /// The placement of the active layout.
    pub current: FragmentPlacement,
    /// The placement once the running plan has finished.
    pub target: FragmentPlacement,
    /// Whether the layout gives all data the protection of its code.
    pub(crate) is_uniform: bool,
}

impl Placements {
    /// Returns the automatic code for new objects of `bucket`. Until a plan has made the code of its
    /// target safe, the bucket continues with an earlier code, or else with replication.
    pub(super) fn automatic_code(&self, bucket: &BucketRecord) -> Option<Code> {
        let replicas = usize::from(bucket.n);
        let chosen = self.target.automatic_code(replicas)?;
        let earlier = bucket.settings.codes.iter().rev().copied();
        std::iter::once(chosen).chain(earlier).find(|code| {
            code.parity() + 1 >= replicas
                && self.current.is_zone_safe(*code)
                && self.target.is_zone_safe(*code)
        })
    }
}

/// This node's view of the members' storage class settings.
pub struct StorageClasses {
    gossip: Arc<dyn Gossip>,
    /// The counter of gossip changes. It is kept, because a new receiver may count from zero.
    changes: watch::Receiver<u64>,
    /// The cached agreement, and the gossip change counter at which it was computed.
    agreement: Mutex<(Option<u64>, Arc<Agreement>)>,
    placements: Mutex<Option<Arc<Placements>>>,
}

impl StorageClasses {
    /// Creates a view that reads the settings from `gossip`.
    #[must_use]
    pub fn new(gossip: Arc<dyn Gossip>) -> Self {
        let changes = gossip.changes();
        Self { gossip, changes, agreement: Mutex::default(), placements: Mutex::default() }
    }

    /// Returns the placements of `layout`. They are computed once per layout version.
    pub fn placements(&self, layout: &Layout) -> Arc<Placements> {
        let (version, mut cached) = (layout.version(), self.placements.lock());
        if let Some(placements) = cached.as_ref().filter(|cached| cached.version == version) {
            return Arc::clone(placements);
        }
        let current = layout.fragment_placement();
        let target_layout = layout.rebalance().goal.as_ref();
        let target = target_layout
            .map_or_else(|| current.clone(), |target_layout| target_layout.fragment_placement());
        let is_uniform = layout.server_replicas().is_some();
        Arc::clone(cached.insert(Arc::new(Placements { version, current, target, is_uniform })))
    }

    /// Returns the gossip state of all known nodes.
    pub fn peers(&self) -> Vec<PeerState> {
        self.gossip.peers()
    }

    /// Publishes a gossip fact of the re-encoding job.
    pub fn publish(&self, fact: &str, value: String) {
        self.gossip.publish(fact, value);
    }

    /// Returns the settings on which the live members of `layout` agree.
    pub fn agreement(&self, layout: &Layout) -> Arc<Agreement> {
        let changes = *self.changes.borrow();
        let mut cached = self.agreement.lock();
        if cached.0 != Some(changes) {
            *cached = (Some(changes), Arc::new(self.agreement_in(layout)));
        }
        Arc::clone(&cached.1)
    }

    /// Compares the settings of the live members of `layout`, which need not be the active layout.
    pub(super) fn agreement_in(&self, layout: &Layout) -> Agreement {
        let is_voting = |peer: &&PeerState| {
            let is_up = peer.liveness == Liveness::Up && peer.facts.contains_key(facts::ZONE);
            is_up && layout.member(peer.node).is_some()
        };
        let peers = self.gossip.peers();
        let members: Vec<_> =
            peers.iter().filter(is_voting).map(ClassSettings::from_peer).collect();
        let media: Vec<_> = peers.iter().filter(is_voting).map(ClassMedia::from_peer).collect();
        let automatic: Vec<_> =
            peers.iter().filter(is_voting).map(AutomaticClasses::from_peer).collect();
        let agreement = Agreement { media: MediaAgreement::of(&media), ..Agreement::of(&members) };
        agreement.with_automatic(&automatic)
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
        "storage class {class} is configured as {code}, which needs {} storage nodes (in {} zones, \
         to survive the loss of a zone); storage nodes available: {nodes}",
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
        "storage class {class} is configured as {code}, which does not survive the loss of a zone or \
         server: one of them holds {zone_load} fragments and only {} may be lost",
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
        safe: RedundancyScheme,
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
    use super::{Agreement, AutomaticClasses, ClassFault, ClassSettings, RedundancyScheme};
    use quorate_registry::settings::StorageClass;

    fn settings_of(settings: &[(StorageClass, &str)]) -> ClassSettings {
        let scheme = |text: &str| text.parse::<RedundancyScheme>().unwrap();
        ClassSettings(settings.iter().map(|(class, text)| (*class, scheme(text))).collect())
    }

    #[test]
    fn disputed_class_is_treated_as_unconfigured() {
        use StorageClass::{Glacier, StandardIa};
        let one = settings_of(&[(StandardIa, "4+2"), (Glacier, "10+4")]);
        let other = settings_of(&[(StandardIa, "4+2"), (Glacier, "copies")]);

        let agreement = Agreement::of(&[one.clone(), other, one.clone()]);

        assert_eq!(agreement.agreed, settings_of(&[(StandardIa, "4+2")]));
        assert_eq!(agreement.disputed, [Glacier].into());
        let with_unconfigured = Agreement::of(&[one, ClassSettings::default()]);
        assert_eq!(with_unconfigured.disputed.len(), 2, "a member without settings disagrees");
    }

    #[test]
    fn automatic_code_needs_every_member() {
        let automatic = AutomaticClasses([StorageClass::Standard].into());
        let with = |other| Agreement::default().with_automatic(&[automatic.clone(), other]);

        assert_eq!(with(automatic.clone()).automatic, automatic.0);
        let mixed = with(AutomaticClasses::default());
        assert!(mixed.automatic.is_empty() && mixed.disputed == automatic.0);
    }

    #[test]
    fn too_wide_error_reports_required_nodes_and_zones() {
        let code = "10+4".parse().unwrap();
        let fault = ClassFault::TooWide { class: StorageClass::Glacier, code, nodes: 6 };

        assert!(fault.to_string().contains("needs 14 storage nodes (in 4 zones"), "{fault}");
    }
}

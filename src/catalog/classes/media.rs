//! The assignment of storage classes to media. This module performs no I/O.
//!
//! Each node gossips its settings under a key of their own. A class
//! uses fast disks only if all live members assign it to them. While the members disagree, new
//! objects go to regular disks and stored objects stay where they are.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_base::types::Medium;
use quorate_cluster::membership::PeerState;
use quorate_registry::settings::StorageClass;

/// The media of storage classes. They are gossiped as text, for example `STANDARD=fast`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassMedia(pub BTreeMap<StorageClass, Medium>);

impl fmt::Display for ClassMedia {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|(class, medium)| format!("{class}={medium}"));
        f.write_str(&entries.collect::<Vec<_>>().join(" "))
    }
}

impl ClassMedia {
    /// The gossip key of a node's settings.
    pub const FACT: &'static str = "class_media";

    /// Returns the medium of `class`, which is regular by default.
    #[must_use]
    pub(crate) fn of(&self, class: StorageClass) -> Medium {
        self.0.get(&class).copied().unwrap_or_default()
    }

    pub(crate) fn from_peer(peer: &PeerState) -> Self {
        Self::parse(peer.facts.get(Self::FACT).map_or("", String::as_str))
    }

    fn parse(text: &str) -> Self {
        let entries = text.split_whitespace().filter_map(|entry| {
            let (class, medium) = entry.split_once('=')?;
            class.parse().ok().zip(Medium::named(medium))
        });
        Self(entries.collect())
    }
}

/// The result of comparing the members' settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MediaAgreement {
    /// The medium of each undisputed class. It is empty unless every member assigns some class, so
    /// that a cluster without media has no objects to check.
    pub(crate) agreed: ClassMedia,
    pub(crate) disputed: BTreeSet<StorageClass>,
}

impl MediaAgreement {
    pub(crate) fn of(members: &[ClassMedia]) -> Self {
        let mut agreement = Self::default();
        let Some(first) = members.first() else { return agreement };
        let is_configured = members.iter().all(|member| !member.0.is_empty());
        for class in StorageClass::ALL {
            if members.iter().any(|member| member.of(class) != first.of(class)) {
                agreement.disputed.insert(class);
            } else if is_configured {
                agreement.agreed.0.insert(class, first.of(class));
            }
        }
        agreement
    }
}

#[cfg(test)]
mod tests {
    use super::{ClassMedia, MediaAgreement, Medium};
    use quorate_registry::settings::StorageClass::{Glacier, Standard};

    #[test]
    fn a_disputed_class_has_no_medium_to_be_rewritten_to() {
        let of = |members: [&str; 2]| MediaAgreement::of(&members.map(ClassMedia::parse));

        assert_eq!(of(["", ""]), MediaAgreement::default());
        let same = of(["STANDARD=fast", "STANDARD=fast GLACIER=regular"]);
        assert!(same.disputed.is_empty());
        assert_eq!(same.agreed.0[&Standard], Medium::Fast);
        assert_eq!(same.agreed.0[&Glacier], Medium::Regular);
        for other in ["", "STANDARD=regular"] {
            let different = of(["STANDARD=fast", other]);
            assert_eq!(Vec::from_iter(different.disputed), [Standard]);
            assert!(!different.agreed.0.contains_key(&Standard));
        }
    }
}

//! The encoding policy, which defines the form that a bucket's extents should have and classifies
//! extents that differ from that form. A *form* is either replication or a specific erasure code.
//! This module performs no I/O.

use std::collections::BTreeSet;

use quorate_base::ring::{FragmentPlacement, Layout};
use quorate_base::types::wide_extent;
use quorate_base::types::{Code, Medium, SortedMap};
use quorate_blob::{CHUNK_BYTES, ExtentRef};
use quorate_registry::settings::StorageClass;

use super::media::ClassMedia;
use crate::classes::{ClassSettings, RedundancyScheme};

/// The default codes of cold classes, in order of preference.
const DEFAULT_CODES: [(u8, u8); 4] = [(10, 4), (8, 4), (6, 3), (4, 2)];

/// Returns the default code of `class` for replication factor `n`. This is the widest code that
/// meets two requirements: it survives the loss of a zone in all `placements`, and it tolerates as
/// many node failures as replication would. A single replica needs less space than any code, so `n`
/// = 1 has no default code.
pub(crate) fn default_code(
    class: StorageClass,
    placements: &[&FragmentPlacement],
    n: usize,
) -> Option<Code> {
    if !class.is_cold() || n <= 1 {
        return None;
    }
    let is_safe = |code: Code| placements.iter().all(|placement| placement.is_zone_safe(code));
    let mut codes = DEFAULT_CODES.into_iter().filter_map(|(data, parity)| Code::new(data, parity));
    codes.find(|code| code.parity() + 1 >= n && is_safe(*code))
}

/// Returns the code for the manifest that lists `extents`: among their codes that `fits` accepts, the
/// one that survives the most failures. Losing the manifest would lose all the extents.
pub fn manifest_code(extents: &[ExtentRef], fits: impl Fn(Code) -> bool) -> Option<Code> {
    let codes = extents.iter().filter_map(|extent| extent.code).filter(|code| fits(*code));
    codes.max_by_key(|code| (code.parity(), std::cmp::Reverse(code.data())))
}

/// The way in which a stored extent differs from its storage class. Later variants are more urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    /// The extent would not survive the loss of a zone, and is not rewritten until the
    /// configuration is corrected, or until a member that is out is removed.
    UnsafeAsConfigured,
    /// The extent is safe, but its class now uses a different form or medium.
    Outdated,
    /// The extent survives the loss of fewer disks than the servers promise.
    Underprotected,
    /// The extent would not survive the loss of a zone.
    ZoneUnsafe,
    /// The extent has more fragments than the target layout has storage nodes.
    TooWide,
}

/// The properties of an extent that decide whether it is re-encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExtentForm {
    /// The erasure code, or `None` for replication.
    pub code: Option<Code>,
    /// The number of chunks, capped at the maximum number of data fragments of any code.
    pub(crate) chunks: u64,
    pub(crate) medium: Medium,
    /// The number of replicas of a wide extent, and otherwise zero.
    pub(crate) wide_replicas: u8,
}

impl ExtentForm {
    /// Returns the form of `extent`.
    pub fn of(extent: &ExtentRef) -> Self {
        let chunks = extent.length.div_ceil(CHUNK_BYTES as u64).min(u64::from(Code::DATA_MAX));
        let wide_replicas = extent.code.map_or(wide_extent::replicas(extent.id.as_bytes()), |_| 0);
        Self { code: extent.code, chunks, medium: Medium::of(extent.id), wide_replicas }
    }

    /// The form of a row that has no extent of its own.
    pub(crate) const NONE: Self =
        Self { code: None, chunks: 0, medium: Medium::Regular, wide_replicas: 0 };

    /// Returns the number of replicas of an extent without a code, at replication factor `n`.
    pub fn replicas(self, n: usize) -> usize {
        n.max(self.wide_replicas.into())
    }

    /// Returns the form of a small body, which is replicated in every class.
    pub fn small(extent: &ExtentRef) -> Self {
        Self { code: None, chunks: 0, ..Self::of(extent) }
    }

    /// Returns the form of one of a body's `count` extents. In a body with several extents, a short
    /// extent counts as long, because losing it would lose the whole object.
    pub fn in_body(extent: &ExtentRef, count: usize) -> Self {
        match count {
            0 | 1 => Self::of(extent),
            _ => Self { chunks: u64::from(Code::DATA_MAX), ..Self::of(extent) },
        }
    }
}

/// The set of a class's stored extents that are re-encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReencodeScope {
    /// Every extent whose form differs from the rule.
    Exact,
    /// Only extents that are replicated or use an unsuitable code. Other extents are left alone, so
    /// that a growing cluster does not rewrite all data for a slightly wider default code.
    Suitable,
    /// Only extents that are replicated, or whose code is clearly worse than the automatic code.
    Automatic,
    /// Only extents that are too wide. This applies if the members disagree on the configuration,
    /// or if it specifies a zone-unsafe code.
    TooWideOnly,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClassRule {
    /// The code of re-encoded extents, or `None` for replication.
    code: Option<Code>,
    scope: ReencodeScope,
}

/// The form that the extents of one bucket should have in the target layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodingPolicy {
    placement: FragmentPlacement,
    replicas: usize,
    rules: SortedMap<StorageClass, ClassRule>,
    media: ClassMedia,
    /// The number of storage nodes in each zone or server once the members that are out have
    /// returned. It is empty if no member is out.
    restored_zones: Vec<usize>,
    /// The number of disks whose loss every extent on servers must survive.
    disks_survived: usize,
}

impl EncodingPolicy {
    /// Creates the policy of a bucket with replication factor `replicas`.
    pub(crate) fn new(
        placement: &FragmentPlacement,
        replicas: usize,
        configured: &ClassSettings,
        is_disputed: impl Fn(StorageClass) -> bool,
    ) -> Self {
        let rule = |class: StorageClass| {
            let default = default_code(class, &[placement], replicas);
            let (code, scope) = match configured.0.get(&class).copied() {
                _ if is_disputed(class) => (default, ReencodeScope::TooWideOnly),
                Some(RedundancyScheme::Copies) => (None, ReencodeScope::Exact),
                Some(RedundancyScheme::Coded(code)) if placement.is_zone_safe(code) => {
                    (Some(code), ReencodeScope::Exact)
                }
                Some(RedundancyScheme::Coded(code)) if placement.fits(code) => {
                    (default, ReencodeScope::TooWideOnly)
                }
                _ if class.is_cold() => (default, ReencodeScope::Suitable),
                _ => (None, ReencodeScope::Exact),
            };
            (class, ClassRule { code, scope })
        };
        let rules = StorageClass::ALL.into_iter().map(rule).collect();
        Self {
            placement: placement.clone(),
            replicas,
            rules,
            media: ClassMedia::default(),
            restored_zones: Vec::new(),
            disks_survived: 0,
        }
    }

    /// Gives `classes` the automatic code.
    pub(crate) fn with_automatic(mut self, classes: &BTreeSet<StorageClass>) -> Self {
        for class in classes {
            let code = self.placement.automatic_code(self.replicas);
            self.rules.insert(*class, ClassRule { code, scope: ReencodeScope::Automatic });
        }
        self
    }

    /// Also requires the extents of each class in `media` to be on its medium.
    pub(crate) fn with_media(self, media: &ClassMedia) -> Self {
        Self { media: media.clone(), ..self }
    }

    /// Also requires every extent to survive the loss of this many disks.
    pub(crate) fn with_disks_survived(self, disks_survived: usize) -> Self {
        Self { disks_survived, ..self }
    }

    /// Returns whether replicated extents need more replicas than the bucket's replication factor.
    pub const fn needs_wide_extents(&self) -> bool {
        self.disks_survived >= self.replicas
    }

    /// Returns whether an extent survives too few disks, although its class does not ask for that.
    fn is_underprotected(&self, class: StorageClass, form: ExtentForm) -> bool {
        let Some(code) = form.code else {
            return form.replicas(self.replicas) <= self.disks_survived;
        };
        code.parity() < self.disks_survived.min(self.code(class).map_or(usize::MAX, Code::parity))
    }

    /// Keeps the codes that are zone-unsafe only while members of `layout` are out. Otherwise, one
    /// failed node would cause all their objects to be rewritten, possibly to twice their size.
    pub(crate) fn with_out_members(self, layout: &Layout) -> Self {
        if layout.rebalance().healing.out.is_empty() {
            return self;
        }
        let members = layout.target().members().iter();
        let restored =
            members.filter(|it| it.capacity.owns() || layout.rebalance().is_out(it.node));
        Self { restored_zones: layout.target().fragment_level().loads(restored), ..self }
    }

    /// Returns whether members are out, and `code` survives the loss of a zone once they return.
    fn is_safe_once_restored(&self, code: Code) -> bool {
        let slots = self.restored_zones.iter().map(|nodes| code.parity().min(*nodes));
        slots.sum::<usize>() >= code.fragments()
    }

    /// Returns the medium to which the extents of `class` are moved, or `None` if they stay.
    pub fn medium(&self, class: StorageClass) -> Option<Medium> {
        self.media.0.get(&class).copied()
    }

    /// Returns the code to which long extents of `class` are re-encoded.
    pub fn code(&self, class: StorageClass) -> Option<Code> {
        self.rules.get(&class).and_then(|rule| rule.code)
    }

    /// Returns the maximum number of fragments of any class's code, or `None` if all classes use
    /// replication.
    pub fn widest(&self) -> Option<usize> {
        self.rules.values().filter_map(|rule| rule.code).map(Code::fragments).max()
    }

    /// Returns whether the target layout has a node for each fragment of `code`.
    pub const fn fits(&self, code: Code) -> bool {
        self.placement.fits(code)
    }

    /// Returns the code to which an extent is re-encoded. An extent shorter than one stripe is
    /// replicated.
    pub fn destination(&self, class: StorageClass, form: ExtentForm) -> Option<Code> {
        self.code(class).filter(|code| form.chunks >= code.data() as u64)
    }

    /// Returns how an extent of the manifest that lists `extents` differs from [`manifest_code`].
    pub fn classify_manifest(
        &self,
        manifest: &ExtentRef,
        extents: &[ExtentRef],
    ) -> Option<Mismatch> {
        let wanted = manifest_code(extents, |it| self.fits(it));
        let replicas = ExtentForm::of(manifest).replicas(self.replicas);
        let survived = manifest.code.map_or(replicas.saturating_sub(1), Code::parity);
        match manifest.code {
            Some(code) if !self.fits(code) => Some(Mismatch::TooWide),
            code if code == wanted => None,
            _ if survived < self.disks_survived.min(wanted.map_or(0, Code::parity)) => {
                Some(Mismatch::Underprotected)
            }
            _ => Some(Mismatch::Outdated),
        }
    }

    fn classify_long(&self, class: StorageClass, code: Code) -> Option<Mismatch> {
        let form = ExtentForm {
            code: Some(code),
            chunks: u64::from(Code::DATA_MAX),
            medium: self.media.of(class),
            wide_replicas: 0,
        };
        self.classify(class, form)
    }

    /// Returns whether a long extent with `code` matches `class`.
    pub fn accepts(&self, class: StorageClass, code: Code) -> bool {
        self.classify_long(class, code).is_none()
    }

    /// Returns whether some class does not count `code` as too weak.
    pub fn tolerates(&self, code: Code) -> bool {
        let mut classes = StorageClass::ALL.into_iter();
        classes.any(|it| self.classify_long(it, code) < Some(Mismatch::Underprotected))
    }

    /// Returns whether a safe extent in `code` is rewritten for the automatic code of `class`. The
    /// automatic code is temporary while members are out, and a short extent would become replicas.
    pub fn upgrades(&self, class: StorageClass, code: Code, chunks: u64) -> bool {
        self.rules.get(&class).is_some_and(|rule| rule.scope == ReencodeScope::Automatic)
            && self.restored_zones.is_empty()
            && self.code(class).is_none_or(|chosen| chunks >= chosen.data() as u64)
            && self.placement.is_worth_reencoding(code, self.replicas)
    }

    /// Returns how an extent differs from `class`, or `None` if it does not need re-encoding.
    pub fn classify(&self, class: StorageClass, form: ExtentForm) -> Option<Mismatch> {
        let scope = self.rules.get(&class)?.scope;
        let is_unsafe = form.code.is_some_and(|code| !self.placement.is_zone_safe(code));
        match (form.code, scope) {
            (Some(code), _) if !self.fits(code) => Some(Mismatch::TooWide),
            (None, _) if self.is_underprotected(class, form) => Some(Mismatch::Underprotected),
            (_, ReencodeScope::TooWideOnly) => is_unsafe.then_some(Mismatch::UnsafeAsConfigured),
            (Some(code), _) if is_unsafe && self.is_safe_once_restored(code) => {
                Some(Mismatch::UnsafeAsConfigured)
            }
            _ if is_unsafe => Some(Mismatch::ZoneUnsafe),
            _ if self.is_underprotected(class, form) => Some(Mismatch::Underprotected),
            _ if self.medium(class).is_some_and(|it| it != form.medium) => Some(Mismatch::Outdated),
            (Some(code), ReencodeScope::Suitable) if code.parity() + 1 >= self.replicas => None,
            (Some(code), ReencodeScope::Automatic) => {
                self.upgrades(class, code, form.chunks).then_some(Mismatch::Outdated)
            }
            // The only part of a multipart upload is erasure-coded even if it is short.
            (Some(code), _) if Some(code) == self.code(class) => None,
            _ => (form.code != self.destination(class, form)).then_some(Mismatch::Outdated),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClassSettings, EncodingPolicy, ExtentForm, Mismatch, default_code};
    use quorate_base::ring::{Capacity, FragmentPlacement, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, NodeId, Zone};
    use quorate_registry::settings::StorageClass::{Standard, StandardIa};

    /// Returns the placement of an initial layout whose zones have these numbers of nodes.
    fn placement(zone_sizes: &[usize]) -> FragmentPlacement {
        let zones = zone_sizes.iter().enumerate().flat_map(|(zone, size)| vec![zone; *size]);
        let member = |(number, zone): (u8, usize)| Member {
            node: NodeId::from_bytes([number; 16]),
            zone: Zone::new(format!("zone-{zone}")),
            capacity: Capacity(100),
            tags: Vec::new(),
        };
        let members = (1..).zip(zones).map(member).collect();
        let layout =
            Layout::first(ClusterId::from_bytes([7; 16]), PartitionCount::DEFAULT, members);
        layout.unwrap().fragment_placement()
    }

    fn policy(zone_sizes: &[usize], configured: Option<&str>) -> EncodingPolicy {
        let configured = configured.map(|text| (StandardIa, text.parse().unwrap()));
        let configured = ClassSettings(configured.into_iter().collect());
        EncodingPolicy::new(&placement(zone_sizes), 3, &configured, |_| false)
    }

    fn long(code: &str) -> ExtentForm {
        ExtentForm { code: code.parse().ok(), chunks: 16, ..ExtentForm::NONE }
    }

    #[test]
    fn the_default_code_survives_a_zone_wherever_three_replicas_would() {
        let cases: [(&[usize], Option<&str>); 11] = [
            (&[2, 2, 1], None),
            (&[2, 2, 2], Some("4+2")),
            (&[3, 2, 1], None),
            (&[3, 3, 2], Some("4+2")),
            (&[3, 3, 3], Some("6+3")),
            (&[5, 5, 4], Some("8+4")),
            (&[5, 5, 5], Some("8+4")),
            (&[4, 4, 3, 3], Some("10+4")),
            (&[7, 7], None),
            (&[6], Some("4+2")),
            (&[14], Some("10+4")),
        ];
        for (zones, expected) in cases {
            let code = default_code(StandardIa, &[&placement(zones)], 3);
            assert_eq!(code.map(|code| code.to_string()).as_deref(), expected, "{zones:?}");
        }
    }

    #[test]
    fn the_default_code_suits_the_bucket_and_both_layouts_of_a_plan() {
        let (six, nine) = (placement(&[2, 2, 2]), placement(&[3, 3, 3]));

        assert_eq!(default_code(StandardIa, &[&nine, &six], 3), "4+2".parse().ok());
        assert_eq!(default_code(StandardIa, &[&six, &placement(&[3, 2, 1])], 3), None);
        assert_eq!(default_code(Standard, &[&six], 3), None);
        assert_eq!(
            default_code(StandardIa, &[&six], 4),
            None,
            "four replicas tolerate more failures"
        );
        assert_eq!(default_code(StandardIa, &[&six], 1), None, "one replica takes less space");
    }

    #[test]
    fn a_suitable_code_is_replaced_only_by_a_configured_one() {
        let (default, configured) = (policy(&[3, 3, 3], None), policy(&[3, 3, 3], Some("6+3")));

        assert_eq!(default.classify(StandardIa, long("4+2")), None);
        assert_eq!(default.classify(StandardIa, long("copies")), Some(Mismatch::Outdated));
        assert_eq!(
            default.classify(StandardIa, ExtentForm { code: None, chunks: 5, ..ExtentForm::NONE }),
            None
        );
        assert_eq!(default.classify(StandardIa, long("7+2")), Some(Mismatch::ZoneUnsafe));
        assert_eq!(default.classify(StandardIa, long("8+4")), Some(Mismatch::TooWide));
        assert_eq!(default.classify(Standard, long("4+2")), Some(Mismatch::Outdated));
        assert_eq!(configured.classify(StandardIa, long("4+2")), Some(Mismatch::Outdated));
    }

    #[test]
    fn an_automatic_code_replaces_only_clearly_worse_codes() {
        let automatic = |nodes| policy(&[nodes], None).with_automatic(&[Standard].into());
        let (five, twelve) = (automatic(5), automatic(12));

        assert_eq!(five.classify(Standard, long("2+2")), None);
        assert_eq!(five.classify(Standard, long("copies")), Some(Mismatch::Outdated));
        assert_eq!(twelve.classify(Standard, long("8+4")), None);
        assert_eq!(twelve.classify(Standard, long("4+2")), Some(Mismatch::Outdated));
        assert_eq!(twelve.classify(Standard, long("4+4")), Some(Mismatch::Outdated));
        assert_eq!(twelve.classify(Standard, ExtentForm { chunks: 5, ..long("2+2") }), None);
        let with_out_member = EncodingPolicy { restored_zones: vec![13], ..twelve };
        assert_eq!(with_out_member.classify(Standard, long("4+2")), None);
    }

    #[test]
    fn stored_objects_are_never_converted_to_a_zone_unsafe_code() {
        let policy = policy(&[3, 2, 1], Some("4+2"));

        assert_eq!(policy.classify(StandardIa, long("copies")), None);
        assert_eq!(policy.classify(StandardIa, long("4+2")), Some(Mismatch::UnsafeAsConfigured));
        assert_eq!(policy.classify(StandardIa, long("6+3")), Some(Mismatch::TooWide));
        assert_eq!(policy.destination(StandardIa, long("6+3")), None);
    }
}

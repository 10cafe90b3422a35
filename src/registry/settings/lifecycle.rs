//! Lifecycle rules, which determine when versions and uploads expire or change storage class (S3
//! user guide, "Managing the lifecycle of objects"). This module performs no I/O.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;

use super::class::StorageClass;
use super::is_default;
use super::tags::Tags;

/// Length of a lifecycle day. Tests use shorter days.
pub const DAY: Duration = Duration::from_secs(24 * 3_600);

/// One lifecycle rule (the `Rule` element).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleRule {
    /// ID chosen by the bucket owner.
    pub id: String,
    /// Whether the rule is enabled.
    pub enabled: bool,
    /// Filter that selects the objects to which the rule applies.
    pub filter: LifecycleFilter,
    /// Expiration of current versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration: Option<Expiration>,
    /// Whether the rule's `Expiration` explicitly keeps delete markers. That is also the default,
    /// but clients expect to read back the configuration that they set.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_markers: bool,
    /// Expiration of noncurrent versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub noncurrent: Option<NoncurrentExpiration>,
    /// Number of days after which an incomplete multipart upload is aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort_uploads: Option<u32>,
    /// Transitions of current versions to other storage classes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub transitions: Vec<Transition>,
    /// Transitions of noncurrent versions to other storage classes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub noncurrent_transitions: Vec<NoncurrentTransition>,
}

/// Exemption of small objects from transitions. The exemption does not apply to rules with their
/// own size filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SmallObjectRule {
    /// Objects below 128 KiB do not transition to any class.
    #[default]
    AllClasses,
    /// Objects below 128 KiB transition only to `GLACIER` and `DEEP_ARCHIVE`.
    ByClass,
}

/// Size in bytes below which an object counts as small.
const SMALL_OBJECT_BYTES: u64 = 128 * 1024;

/// Transition of a current version to another storage class (`Transition`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    /// Time at which the transition is due.
    pub after: TransitionTime,
    /// Target storage class.
    pub class: StorageClass,
}

/// Time at which a [`Transition`] is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransitionTime {
    /// This many days after the version was written.
    Days(u32),
    /// The action is due at this time. For a version written after this time, it is due
    /// immediately.
    Date(UnixMillis),
}

/// Transition of a noncurrent version to another storage class (`NoncurrentVersionTransition`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentTransition {
    /// Time at which the transition is due, and the number of newest noncurrent versions that are
    /// exempt from it.
    pub after: NoncurrentExpiration,
    /// Target storage class.
    pub class: StorageClass,
}

/// Time at which a current version expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiration {
    /// This many days after the version was written.
    Days(u32),
    /// The action is due at this time. For a version written after this time, it is due
    /// immediately.
    Date(UnixMillis),
    /// Applies only to a delete marker, which expires once no other version of its key remains.
    DeleteMarker,
}

/// Time at which a noncurrent version expires or transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentExpiration {
    /// Number of days after the version became noncurrent.
    pub days: u32,
    /// Number of newest noncurrent versions that are exempt regardless of their age.
    #[serde(default)]
    pub kept: Option<u32>,
}

impl NoncurrentExpiration {
    /// Returns whether the action is due for a version that became noncurrent at `since` and has
    /// `newer` noncurrent versions after it.
    fn is_expired(self, (since, newer): (UnixMillis, u32), now: UnixMillis, day: Duration) -> bool {
        newer >= self.kept.unwrap_or(0) && due_after(since, self.days, day) <= now
    }
}

/// Filter of a rule. An object must match all criteria.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LifecycleFilter {
    /// Required key prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Tags that the object must have.
    #[serde(skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    /// Exclusive lower bound on the object size, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub larger_than: Option<u64>,
    /// Exclusive upper bound on the object size, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smaller_than: Option<u64>,
    /// Whether the rule used the legacy top-level `Prefix` element instead of a `Filter`.
    pub is_bare: bool,
    /// Whether the filter was specified as an `And` element, possibly with only one criterion.
    #[serde(skip_serializing_if = "is_default")]
    pub is_and: bool,
}

/// Position of a version in the history of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionPosition {
    /// The current version.
    Current,
    /// A delete marker that is the only remaining version.
    LoneMarker,
    /// A noncurrent version.
    Noncurrent {
        /// Time at which the next version was written.
        since: UnixMillis,
        /// Number of newer noncurrent versions.
        newer: u32,
    },
}

/// Properties of a version that lifecycle rules evaluate.
#[derive(Clone, Copy, Debug)]
pub struct LifecycleSubject<'a> {
    /// Object key.
    pub key: &'a str,
    /// Size in bytes and tags, or `None` for a delete marker.
    pub object: Option<(u64, &'a Tags)>,
    /// Time at which the version was written.
    pub written: UnixMillis,
    /// Position in the history of the key.
    pub rank: VersionPosition,
}

/// Returns the time `days` days after `start`, rounded up to the next midnight UTC as AWS does. The
/// shorter days that tests use are not rounded.
#[must_use]
pub fn due_after(start: UnixMillis, days: u32, day: Duration) -> UnixMillis {
    let day = u64::try_from(day.as_millis()).unwrap_or(u64::MAX).max(1);
    let end = start.0.saturating_add(day.saturating_mul(u64::from(days)));
    let is_real = u128::from(day) == DAY.as_millis();
    UnixMillis(if is_real { end.div_ceil(day).saturating_mul(day) } else { end })
}

impl LifecycleFilter {
    fn matches(&self, key: &str, object: Option<(u64, &Tags)>) -> bool {
        if !key.starts_with(self.prefix.as_deref().unwrap_or_default()) {
            return false;
        }
        match object {
            Some((size, tags)) => {
                self.larger_than.is_none_or(|min_size| size > min_size)
                    && self.smaller_than.is_none_or(|max_size| size < max_size)
                    && self.tags.iter().all(|(key, value)| tags.get(key) == Some(value))
            }
            // Delete markers have neither tags nor a size.
            None => {
                self.tags.is_empty() && self.larger_than.is_none() && self.smaller_than.is_none()
            }
        }
    }
}

impl LifecycleRule {
    /// Returns whether the rule has any storage class transitions.
    #[must_use]
    pub fn moves(&self) -> bool {
        !self.transitions.is_empty() || !self.noncurrent_transitions.is_empty()
    }

    /// Returns the time at which this rule expires a current version.
    fn expires(&self, subject: &LifecycleSubject<'_>, day: Duration) -> Option<UnixMillis> {
        let applies = self.enabled && self.filter.matches(subject.key, subject.object);
        match self.expiration.filter(|_| applies)? {
            Expiration::Days(days) => Some(due_after(subject.written, days, day)),
            Expiration::Date(date) => Some(date),
            Expiration::DeleteMarker => None,
        }
    }

    fn is_expired(&self, subject: &LifecycleSubject<'_>, now: UnixMillis, day: Duration) -> bool {
        if !self.enabled || !self.filter.matches(subject.key, subject.object) {
            return false;
        }
        match subject.rank {
            // A delete marker that hides older versions does not expire.
            VersionPosition::Current => {
                subject.object.is_some() && self.expires(subject, day).is_some_and(|end| end <= now)
            }
            VersionPosition::LoneMarker => {
                self.expiration == Some(Expiration::DeleteMarker)
                    || self.expires(subject, day).is_some_and(|end| end <= now)
            }
            VersionPosition::Noncurrent { since, newer } => {
                self.noncurrent.is_some_and(|rule| rule.is_expired((since, newer), now, day))
            }
        }
    }

    /// Returns the target classes of this rule's transitions that are due for a version.
    fn classes_due(
        &self,
        subject: &LifecycleSubject<'_>,
        small: SmallObjectRule,
        (now, day): (UnixMillis, Duration),
    ) -> impl Iterator<Item = StorageClass> {
        let applies = self.enabled && self.filter.matches(subject.key, subject.object);
        let has_size_filter =
            self.filter.larger_than.is_some() || self.filter.smaller_than.is_some();
        let is_small =
            !has_size_filter && subject.object.is_some_and(|(size, _)| size < SMALL_OBJECT_BYTES);
        let is_eligible = move |class: &StorageClass| {
            let is_archive = matches!(class, StorageClass::Glacier | StorageClass::DeepArchive);
            applies && (!is_small || (small == SmallObjectRule::ByClass && is_archive))
        };
        let (written, rank) = (subject.written, subject.rank);
        let current = self.transitions.iter().filter(move |rule| {
            let end = match rule.after {
                TransitionTime::Days(days) => due_after(written, days, day),
                TransitionTime::Date(date) => date,
            };
            rank == VersionPosition::Current && end <= now
        });
        let noncurrent = self.noncurrent_transitions.iter().filter(move |rule| match rank {
            VersionPosition::Noncurrent { since, newer } => {
                rule.after.is_expired((since, newer), now, day)
            }
            VersionPosition::Current | VersionPosition::LoneMarker => false,
        });
        current.map(|rule| rule.class).chain(noncurrent.map(|rule| rule.class)).filter(is_eligible)
    }
}

/// Returns the storage class to which an object in `class` must transition now, or `None` if no
/// transition is due. If several transitions are due, the coldest class wins. An object never moves
/// to a warmer class (S3 user guide, "Transitioning objects").
#[must_use]
pub fn class_due(
    (rules, small): (&[LifecycleRule], SmallObjectRule),
    (subject, class): (&LifecycleSubject<'_>, StorageClass),
    now: UnixMillis,
    day: Duration,
) -> Option<StorageClass> {
    subject.object?;
    let due = rules.iter().flat_map(|rule| rule.classes_due(subject, small, (now, day)));
    due.max().filter(|due| *due > class)
}

/// Returns whether any rule has expired a version.
#[must_use]
pub fn is_expired(
    rules: &[LifecycleRule],
    subject: &LifecycleSubject<'_>,
    now: UnixMillis,
    day: Duration,
) -> bool {
    rules.iter().any(|rule| rule.is_expired(subject, now, day))
}

/// Returns the earliest time at which a multipart upload is aborted, and the ID of the responsible
/// rule. The time is reported in `x-amz-abort-date`.
#[must_use]
pub fn upload_expiry<'a>(
    rules: &'a [LifecycleRule],
    (key, started): (&str, UnixMillis),
    day: Duration,
) -> Option<(UnixMillis, &'a str)> {
    let applies = |rule: &&LifecycleRule| {
        let prefix = rule.filter.prefix.as_deref().unwrap_or_default();
        rule.enabled && key.starts_with(prefix)
    };
    let end = |rule: &'a LifecycleRule| {
        Some((due_after(started, rule.abort_uploads?, day), rule.id.as_str()))
    };
    rules.iter().filter(applies).filter_map(end).min()
}

/// Returns the earliest time at which a current object expires, and the ID of the responsible rule.
/// Both are reported in `x-amz-expiration`.
#[must_use]
pub fn expiry<'a>(
    rules: &'a [LifecycleRule],
    subject: &LifecycleSubject<'_>,
) -> Option<(UnixMillis, &'a str)> {
    let ends =
        rules.iter().filter_map(|rule| Some((rule.expires(subject, DAY)?, rule.id.as_str())));
    ends.min()
}

/// Returns the longest key prefix that all enabled rules share.
#[must_use]
pub fn common_prefix(rules: &[LifecycleRule]) -> &str {
    let enabled = rules.iter().filter(|rule| rule.enabled);
    let prefixes = enabled.map(|rule| rule.filter.prefix.as_deref().unwrap_or_default());
    prefixes.reduce(shared_prefix).unwrap_or_default()
}

fn shared_prefix<'a>(one: &'a str, other: &str) -> &'a str {
    let same = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    let length = same.map(|(c, _)| c.len_utf8()).sum();
    one.get(..length).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{
        DAY, Expiration, LifecycleFilter, LifecycleRule, LifecycleSubject, NoncurrentExpiration,
        NoncurrentTransition, SMALL_OBJECT_BYTES, SmallObjectRule, StorageClass, Tags, Transition,
        TransitionTime, VersionPosition, class_due, common_prefix, due_after, expiry, is_expired,
        upload_expiry,
    };
    use quorate_base::env::UnixMillis;
    use std::time::Duration;

    const SHORT_DAY: Duration = Duration::from_secs(10);

    fn rule(prefix: &str) -> LifecycleRule {
        let filter = LifecycleFilter { prefix: Some(prefix.into()), ..LifecycleFilter::default() };
        LifecycleRule { id: prefix.into(), enabled: true, filter, ..LifecycleRule::default() }
    }

    fn seconds(seconds: u64) -> UnixMillis {
        UnixMillis(seconds * 1_000)
    }

    #[test]
    fn only_real_days_are_rounded_to_midnight() {
        let noon = seconds(12 * 3_600);

        assert_eq!(due_after(noon, 1, DAY), seconds(2 * 86_400));
        assert_eq!(due_after(seconds(0), 1, DAY), seconds(86_400));
        assert_eq!(due_after(noon, 3, SHORT_DAY), seconds(12 * 3_600 + 30));
    }

    #[test]
    fn expiration_depends_on_version_position() {
        let tags = Tags::default();
        let days = LifecycleRule { expiration: Some(Expiration::Days(2)), ..rule("a/") };
        let marker = LifecycleRule { expiration: Some(Expiration::DeleteMarker), ..rule("a/") };
        let noncurrent = Some(NoncurrentExpiration { days: 1, kept: Some(2) });
        let old = LifecycleRule { noncurrent, ..rule("a/") };
        let since = seconds(100);
        for (rule, rank, is_marker, now, expected) in [
            (&days, VersionPosition::Current, false, 119, false),
            (&days, VersionPosition::Current, false, 120, true),
            (&days, VersionPosition::Current, true, 500, false),
            (&days, VersionPosition::LoneMarker, true, 119, false),
            (&days, VersionPosition::LoneMarker, true, 120, true),
            (&marker, VersionPosition::LoneMarker, true, 100, true),
            (&marker, VersionPosition::Current, false, 500, false),
            (&old, VersionPosition::Noncurrent { since, newer: 2 }, false, 110, true),
            (&old, VersionPosition::Noncurrent { since, newer: 2 }, false, 109, false),
            (&old, VersionPosition::Noncurrent { since, newer: 1 }, false, 500, false),
            (&old, VersionPosition::Current, false, 500, false),
        ] {
            let object = (!is_marker).then_some((5, &tags));
            let subject = LifecycleSubject { key: "a/b", object, written: seconds(100), rank };
            let rules = [rule.clone()];
            assert_eq!(
                is_expired(&rules, &subject, seconds(now), SHORT_DAY),
                expected,
                "{rank:?} at {now}"
            );
            let elsewhere = LifecycleSubject { key: "b", ..subject };
            assert!(!is_expired(&rules, &elsewhere, seconds(now), SHORT_DAY));
        }
    }

    #[test]
    fn coldest_due_class_wins_and_small_objects_are_exempt() {
        use StorageClass::{DeepArchive, Glacier, Standard, StandardIa};
        let to = |days, class| Transition { after: TransitionTime::Days(days), class };
        let after = NoncurrentExpiration { days: 1, kept: Some(1) };
        let noncurrent_transitions = vec![NoncurrentTransition { after, class: Glacier }];
        let transitions = vec![to(1, StandardIa), to(2, DeepArchive)];
        let moves = LifecycleRule { transitions, noncurrent_transitions, ..rule("a") };
        let filter = LifecycleFilter { larger_than: Some(1), ..LifecycleFilter::default() };
        let has_size_filter = LifecycleRule { filter, ..moves.clone() };
        let tags = Tags::default();
        let due = |rule: &LifecycleRule, size, rank, class, now| {
            let subject = LifecycleSubject {
                key: "a",
                object: Some((size, &tags)),
                written: seconds(0),
                rank,
            };
            let rules = std::slice::from_ref(rule);
            let of = |small| class_due((rules, small), (&subject, class), seconds(now), SHORT_DAY);
            (of(SmallObjectRule::AllClasses), of(SmallObjectRule::ByClass))
        };
        let both = |class| (class, class);
        let old = |newer| VersionPosition::Noncurrent { since: seconds(0), newer };

        assert_eq!(
            due(&moves, SMALL_OBJECT_BYTES, VersionPosition::Current, Standard, 9),
            both(None)
        );
        assert_eq!(
            due(&moves, SMALL_OBJECT_BYTES, VersionPosition::Current, Standard, 10),
            both(Some(StandardIa))
        );
        assert_eq!(
            due(&moves, SMALL_OBJECT_BYTES, VersionPosition::Current, Standard, 20),
            both(Some(DeepArchive))
        );
        assert_eq!(
            due(&moves, SMALL_OBJECT_BYTES, VersionPosition::Current, Glacier, 10),
            both(None),
            "an object never moves to a warmer class"
        );
        assert_eq!(due(&moves, 5, VersionPosition::Current, Standard, 10), both(None));
        assert_eq!(
            due(&moves, 5, VersionPosition::Current, Standard, 20),
            (None, Some(DeepArchive))
        );
        assert_eq!(
            due(&has_size_filter, 5, VersionPosition::Current, Standard, 10),
            both(Some(StandardIa))
        );
        assert_eq!(due(&moves, SMALL_OBJECT_BYTES, old(1), Standard, 10), both(Some(Glacier)));
        assert_eq!(due(&moves, SMALL_OBJECT_BYTES, old(0), Standard, 10), both(None));
    }

    #[test]
    fn filter_requires_all_criteria() {
        let required = Tags::new([("a".into(), "1".into())], 10).unwrap();
        let more = Tags::new([("a".into(), "1".into()), ("b".into(), "2".into())], 10).unwrap();
        let filter = LifecycleFilter {
            tags: required.clone(),
            larger_than: Some(10),
            smaller_than: Some(20),
            ..LifecycleFilter::default()
        };

        assert!(filter.matches("k", Some((15, &more))));
        assert!(!filter.matches("k", Some((15, &Tags::default()))));
        assert!(!filter.matches("k", Some((10, &required))));
        assert!(!filter.matches("k", Some((20, &required))));
        assert!(!filter.matches("k", None));
    }

    #[test]
    fn earliest_expiry_is_reported_for_objects_and_uploads() {
        let later = LifecycleRule { expiration: Some(Expiration::Days(9)), ..rule("a") };
        let sooner = LifecycleRule { expiration: Some(Expiration::Days(1)), ..rule("a/") };
        let off = LifecycleRule { enabled: false, ..sooner.clone() };
        let uploads = LifecycleRule { abort_uploads: Some(2), ..rule("a/") };
        let tags = Tags::default();
        let rank = VersionPosition::Current;
        let subject =
            LifecycleSubject { key: "a/b", object: Some((5, &tags)), written: seconds(1), rank };

        let rules = [later.clone(), sooner, uploads.clone()];
        assert_eq!(expiry(&rules, &subject), Some((seconds(2 * 86_400), "a/")));
        assert_eq!(expiry(std::slice::from_ref(&off), &subject), None);
        let end = upload_expiry(&rules, ("a/b", seconds(0)), SHORT_DAY);
        assert_eq!(end, Some((seconds(20), "a/")));
        assert_eq!(upload_expiry(&rules, ("b", seconds(0)), SHORT_DAY), None);
        let end = upload_expiry(&rules, ("a/b", seconds(1)), DAY);
        assert_eq!(end, Some((seconds(3 * 86_400), "a/")));
        assert_eq!(common_prefix(&rules), "a");
        assert_eq!(common_prefix(&[off, uploads]), "a/");
        assert_eq!(common_prefix(&[later, rule("ü")]), "");
    }
}

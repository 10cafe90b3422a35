//! The rules of a bucket's notification configuration, and the event names that they can select.

use serde::{Deserialize, Serialize};

use super::event_kind::EventKind;
use super::filter_spelling::{FilterSpelling, StoredRule};

/// The kinds of change that cause an event, each with MinIO's name if that differs.
const CHANGES: [(EventKind, Option<&str>); 14] = [
    (EventKind::Put, None),
    (EventKind::Post, None),
    (EventKind::Copy, None),
    (EventKind::Complete, None),
    (EventKind::Delete, None),
    (EventKind::DeleteMarker, None),
    (EventKind::Expire, None),
    (EventKind::ExpireMarker, None),
    (EventKind::Transition, Some("s3:ObjectTransition:Complete")),
    (EventKind::PutTagging, Some("s3:ObjectCreated:PutTagging")),
    (EventKind::DeleteTagging, Some("s3:ObjectCreated:DeleteTagging")),
    (EventKind::PutAcl, None),
    (EventKind::PutRetention, Some("s3:ObjectCreated:PutRetention")),
    (EventKind::PutLegalHold, Some("s3:ObjectCreated:PutLegalHold")),
];

/// MinIO's events for reads.
const READS: [&str; 5] = [
    "s3:ObjectAccessed:Get",
    "s3:ObjectAccessed:Head",
    "s3:ObjectAccessed:Attributes",
    "s3:ObjectAccessed:GetRetention",
    "s3:ObjectAccessed:GetLegalHold",
];

/// Events about things that cannot happen in Quorate, such as the restoration of an archived
/// object. A rule that selects them misses nothing.
const IMPOSSIBLE: [&str; 7] = [
    "s3:IntelligentTiering",
    "s3:LifecycleDelMarkerExpiration:Delete",
    "s3:ObjectRestore:Completed",
    "s3:ObjectRestore:Delete",
    "s3:ObjectRestore:Post",
    "s3:ObjectTransition:Failed",
    "s3:ReducedRedundancyLostObject",
];

/// The prefixes of the events that Amazon S3 or MinIO would send and Quorate does not.
const UNSUPPORTED: [&str; 4] =
    ["s3:Replication:", "s3:Scanner:", "s3:BucketCreated:", "s3:BucketRemoved:"];

/// Whether a rule may select an event name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventSupport {
    /// The rule receives all such events.
    Supported,
    /// The name is valid in Amazon S3 or MinIO, but Quorate does not send the event to targets.
    Unsupported,
    /// The name is not an event name.
    Unknown,
}

impl EventSupport {
    /// Classifies an event name, whose last segment may be `*`.
    #[must_use]
    pub fn of(pattern: &str) -> Self {
        let changes = CHANGES.into_iter().flat_map(|(kind, alias)| [kind.name(), alias]).flatten();
        if changes.chain(READS).chain(IMPOSSIBLE).any(|name| selects(pattern, name)) {
            Self::Supported
        } else if UNSUPPORTED.iter().any(|prefix| pattern.starts_with(prefix)) {
            Self::Unsupported
        } else {
            Self::Unknown
        }
    }
}

/// Returns whether `pattern` is `name`, or `name` with `*` as its third segment.
fn selects(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix(":*").filter(|group| group.contains(':')) {
        Some(group) => name.rsplit_once(':').is_some_and(|(own, _)| own == group),
        None => pattern == name,
    }
}

/// The element in which a configuration lists a rule. It does not affect delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DestinationKind {
    /// `QueueConfiguration`.
    #[default]
    Queue,
    /// `TopicConfiguration`.
    Topic,
    /// `CloudFunctionConfiguration`.
    Lambda,
}

/// One rule of a notification configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRule", into = "StoredRule")]
pub struct NotificationRule {
    /// The rule's ID, which events report as `configurationId`.
    pub id: String,
    /// The ARN of the target, as the bucket owner wrote it.
    pub arn: String,
    /// The selected event names, such as `s3:ObjectCreated:*`.
    pub events: Vec<String>,
    /// The prefix that keys must have.
    pub prefix: String,
    /// The suffix that keys must have.
    pub suffix: String,
    /// The element in which the bucket owner listed the rule.
    pub kind: DestinationKind,
    /// The index of the rule in the configuration, which spans all targets. It is below 100.
    pub position: u16,
    /// The way in which the bucket owner wrote the prefix and the suffix.
    pub spelling: FilterSpelling,
}

impl NotificationRule {
    /// Returns whether the rule's filter accepts `key`.
    #[must_use]
    pub fn matches_key(&self, key: &str) -> bool {
        key.starts_with(&self.prefix) && key.ends_with(&self.suffix)
    }

    /// Returns whether the rule selects a change of this kind to `key`.
    #[must_use]
    pub fn matches(&self, kind: EventKind, key: &str) -> bool {
        self.matches_key(key) && self.selected_name(kind).is_some()
    }

    /// Returns whether the rule selects the event with this name for `key`.
    #[must_use]
    pub fn matches_name(&self, name: &str, key: &str) -> bool {
        self.matches_key(key) && self.selects_name(name)
    }

    /// Returns whether the rule selects any kind of read of `key`.
    #[must_use]
    pub fn may_select_reads(&self, key: &str) -> bool {
        self.matches_key(key) && self.events.iter().any(|it| it.starts_with("s3:ObjectAccessed:"))
    }

    fn selects_name(&self, name: &str) -> bool {
        self.events.iter().any(|pattern| selects(pattern, name))
    }

    /// Returns the name by which the rule selects a kind of change: that of Amazon S3, or MinIO's.
    #[must_use]
    pub fn selected_name(&self, kind: EventKind) -> Option<&'static str> {
        if self.events.iter().any(|pattern| kind.is_selected_by(pattern)) {
            return kind.name();
        }
        let alias = CHANGES.into_iter().find(|change| change.0 == kind)?.1?;
        // As in Amazon S3, this wildcard selects only new objects.
        let mut patterns = self.events.iter().filter(|pattern| *pattern != "s3:ObjectCreated:*");
        patterns.any(|pattern| selects(pattern, alias)).then_some(alias)
    }

    /// Returns whether both rules select some event of some key.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let both = |test: &dyn Fn(&Self) -> bool| test(self) && test(other);
        let shares_event = READS.iter().any(|name| both(&|rule| rule.selects_name(name)))
            || CHANGES.iter().any(|(kind, _)| both(&|rule| rule.selected_name(*kind).is_some()));
        shares_event
            && (self.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&self.prefix))
            && (self.suffix.ends_with(&other.suffix) || other.suffix.ends_with(&self.suffix))
    }
}

#[cfg(test)]
mod tests {
    use super::{EventKind, EventSupport, NotificationRule};

    fn rule(event: &str, prefix: &str, suffix: &str) -> NotificationRule {
        let (prefix, suffix) = (prefix.to_owned(), suffix.to_owned());
        NotificationRule { events: vec![event.to_owned()], prefix, suffix, ..<_>::default() }
    }

    #[test]
    fn minio_names_select_the_same_changes() {
        let selected = |event, kind| rule(event, "", "").selected_name(kind);
        let tagging = "s3:ObjectCreated:PutTagging";
        assert_eq!(selected(tagging, EventKind::PutTagging), Some(tagging));
        assert_eq!(selected("s3:ObjectCreated:*", EventKind::PutTagging), None);
        assert!(selected("s3:ObjectTransition:*", EventKind::Transition).is_some());
    }

    #[test]
    fn only_the_last_of_three_segments_may_be_a_wildcard() {
        assert_eq!(EventSupport::of("s3:LifecycleExpiration:*"), EventSupport::Supported);
        for name in ["*", "s3:*", "s3:ObjectCreated:P*", "s3:ObjectCreated", ""] {
            assert_eq!(EventSupport::of(name), EventSupport::Unknown, "{name}");
        }
    }

    #[test]
    fn rules_overlap_if_event_prefix_and_suffix_all_do() {
        let base = rule("s3:ObjectCreated:*", "a/", ".jpg");
        assert!(base.overlaps(&rule("s3:ObjectCreated:Put", "a/b", "")));
        assert!(!base.overlaps(&rule("s3:ObjectRemoved:*", "a/", ".jpg")));
        assert!(!base.overlaps(&rule("s3:ObjectCreated:*", "b/", ".jpg")));
        assert!(!base.overlaps(&rule("s3:ObjectCreated:*", "", ".png")));
    }
}

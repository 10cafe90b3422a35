//! The rules of a bucket's notification configuration.

use serde::{Deserialize, Serialize};

use super::event_kind::EventKind;

/// One rule of a notification configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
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
        self.matches_key(key) && self.events.iter().any(|name| kind.is_selected_by(name))
    }
}

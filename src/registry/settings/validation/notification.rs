//! The validation of notification rules.

use super::{Checked, InvalidSetting, argument};
use crate::settings::{EventSupport, NotificationRule};

/// The maximum number of rules of a bucket, as in Amazon S3.
const RULES_MAX: usize = 100;
const ID_BYTES_MAX: usize = 255;
const FILTER_BYTES_MAX: usize = 1024;

impl NotificationRule {
    /// Checks the rule as its author wrote it, and that the `earlier` rules of its bucket have other
    /// IDs.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate(&self, earlier: &[Self]) -> Result<(), InvalidSetting> {
        if self.events.is_empty() {
            let reason = "a rule needs 'events', such as [\"s3:ObjectCreated:*\"]";
            return Err(InvalidSetting::OutsideSchema(reason));
        }
        self.events.iter().try_for_each(|event| check_event(event))?;
        for (name, value) in [("prefix", &self.prefix), ("suffix", &self.suffix)] {
            if value.len() > FILTER_BYTES_MAX {
                let message = format!("A filter value has at most {FILTER_BYTES_MAX} bytes.");
                return Err(argument("FilterRule.Name", name, message));
            }
        }
        if self.id.len() > ID_BYTES_MAX {
            let message = format!("The ID must not be longer than {ID_BYTES_MAX} bytes.");
            return Err(argument("Id", &self.id, message));
        }
        if earlier.iter().any(|other| other.id == self.id) {
            let message = "Same ID used for multiple configurations. IDs must be unique.";
            return Err(argument("Id", &self.id, message));
        }
        Ok(())
    }

    /// Checks the number of a bucket's rules.
    ///
    /// # Errors
    /// Returns an error if there are too many.
    pub fn check_count(count: usize) -> Result<(), InvalidSetting> {
        match count {
            0..=RULES_MAX => Ok(()),
            _ => Err(InvalidSetting::OutOfRange(format!(
                "A bucket can have at most {RULES_MAX} notification rules."
            ))),
        }
    }

    /// Returns the error for a rule that [overlaps](Self::overlaps) another rule of its target.
    /// `mc event add --ignore-existing` recognizes the error by its second sentence.
    #[must_use]
    pub fn overlap_error(&self) -> InvalidSetting {
        let message = "Configuration is ambiguously defined. An object key name filtering rule \
                       defined with overlapping prefixes, overlapping suffixes, or overlapping \
                       combinations of prefixes and suffixes for the same event types. Two rules for \
                       the same target must not select the same event type for the same key.";
        argument("Id", &self.id, message)
    }
}

fn check_event(name: &str) -> Checked<()> {
    match EventSupport::of(name) {
        EventSupport::Supported => Ok(()),
        EventSupport::Unsupported => Err(InvalidSetting::Unsupported(format!(
            "The event {name} is not supported. Remove it from the rule."
        ))),
        EventSupport::Unknown => {
            Err(argument("Event", name, "The event is not supported for notifications."))
        }
    }
}

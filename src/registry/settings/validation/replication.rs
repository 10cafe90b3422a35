//! The validation of replication rules.

use quorate_base::types::KEY_BYTES_MAX;

use super::{InvalidSetting, argument, rejected};
use crate::settings::ReplicationRule;

/// The maximum number of rules, as in Amazon S3.
const RULES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 255;

impl ReplicationRule {
    /// Returns an ID, an ARN or a similar name without surrounding whitespace, or `None` if it is
    /// blank. `field` is the name of its element in the S3 API.
    ///
    /// # Errors
    /// Returns an error if the name is too long or has a control character.
    pub fn checked_name(field: &str, text: Option<&str>) -> Result<Option<String>, InvalidSetting> {
        match text.map(str::trim).filter(|text| !text.is_empty()) {
            Some(text) if text.len() > NAME_BYTES_MAX || text.contains(char::is_control) => {
                Err(rejected(format!(
                    "{field} must be at most {NAME_BYTES_MAX} bytes of printable text."
                )))
            }
            text => Ok(text.map(str::to_owned)),
        }
    }

    /// Checks the rule, and that it may follow the `earlier` rules of its bucket.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate(&self, earlier: &[Self]) -> Result<(), InvalidSetting> {
        if earlier.len() >= RULES_MAX {
            return Err(rejected(format!("A configuration can have at most {RULES_MAX} rules.")));
        }
        if self.prefix.len() > KEY_BYTES_MAX {
            return Err(rejected(format!("A prefix must not exceed {KEY_BYTES_MAX} bytes.")));
        }
        if self.delete_markers && !self.tags.is_empty() {
            return Err(rejected(format!(
                "The rule '{}' cannot replicate delete markers, because it filters by tags and delete \
                 markers have none.",
                self.id
            )));
        }
        if self.form.kms_objects == Some(false) {
            let message = "Objects encrypted with SSE-KMS are always replicated, so \
                           SseKmsEncryptedObjects cannot be Disabled. Nothing was changed.";
            return Err(InvalidSetting::Unsupported(message.to_owned()));
        }
        if earlier.iter().any(|other| other.id == self.id) {
            return Err(argument("ID", &self.id, "Rule IDs must be unique."));
        }
        Ok(())
    }

    /// Checks that priorities decide between all `rules` of one target that can match the same object.
    ///
    /// # Errors
    /// Returns an error that names the first two rules with a tie.
    pub fn check_priorities(rules: &[Self]) -> Result<(), InvalidSetting> {
        for (index, rule) in rules.iter().enumerate() {
            if let Some(other) = rules[..index].iter().find(|other| rule.is_tied_with(other)) {
                return Err(rejected(format!(
                    "The rules '{}' and '{}' overlap and have the same destination, so they need \
                     different priorities.",
                    other.id, rule.id
                )));
            }
        }
        Ok(())
    }

    fn is_tied_with(&self, other: &Self) -> bool {
        let is_distinct = |(name, value)| other.tags.get(name).is_some_and(|it| it != value);
        other.priority == self.priority
            && (other.prefix.starts_with(&self.prefix) || self.prefix.starts_with(&other.prefix))
            && !self.tags.iter().any(is_distinct)
    }
}

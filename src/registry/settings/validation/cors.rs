//! The validation of CORS rules.

use super::{InvalidSetting, rejected};
use crate::settings::CorsRule;

const RULES_MAX: usize = 100;
const ID_CHARS_MAX: usize = 255;
const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];

impl CorsRule {
    /// Checks the methods, the wildcards and the ID.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        if let Some(method) = self.methods.iter().find(|it| !METHODS.contains(&it.as_str())) {
            return Err(rejected(format!(
                "Found unsupported HTTP method in CORS config. Unsupported method is {method}"
            )));
        }
        for (name, patterns) in [("AllowedOrigin", &self.origins), ("AllowedHeader", &self.headers)]
        {
            if let Some(text) = patterns.iter().find(|it| it.matches('*').count() > 1) {
                return Err(rejected(format!(
                    "{name} \"{text}\" can not have more than one wildcard."
                )));
            }
        }
        if let Some(text) = self.exposed.iter().find(|it| it.contains('*')) {
            return Err(rejected(format!(
                "ExposeHeader \"{text}\" contains wildcard. We currently do not support wildcard for \
                 ExposeHeader."
            )));
        }
        if self.origins.is_empty() || self.methods.is_empty() {
            return Err(InvalidSetting::OutsideSchema("a CORS rule needs 'origins' and 'methods'"));
        }
        if self.id.as_ref().is_some_and(|id| id.chars().count() > ID_CHARS_MAX) {
            return Err(InvalidSetting::OutsideSchema("an ID has at most 255 characters"));
        }
        Ok(())
    }

    /// Checks the number of a bucket's rules.
    ///
    /// # Errors
    /// Returns an error if there is none, or if there are too many.
    pub fn check_count(count: usize) -> Result<(), InvalidSetting> {
        match count {
            0 => Err(InvalidSetting::OutsideSchema("a CORS configuration needs a rule")),
            1..=RULES_MAX => Ok(()),
            _ => Err(rejected(format!(
                "The number of CORS rules should not exceed allowed limit of {RULES_MAX} rules."
            ))),
        }
    }
}

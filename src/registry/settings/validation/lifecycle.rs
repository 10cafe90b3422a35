//! The validation of lifecycle rules. A number of days may be negative, because S3 has an error
//! for that case.

use quorate_base::env::UnixMillis;
use quorate_base::types::SortedSet;
use quorate_network::signature::dates;

use super::{Checked, InvalidSetting, argument, malformed, rejected};
use crate::settings::StorageClass;
use crate::settings::lifecycle::{
    DAY, Expiration, LifecycleRule, NoncurrentExpiration, NoncurrentTransition, Transition,
    TransitionTime,
};

/// The maximum number of rules. This limit and the next two are those of Amazon S3.
const RULES_MAX: usize = 1_000;
const ID_CHARS_MAX: usize = 255;
const NEWER_VERSIONS_MAX: u32 = 100;

impl Expiration {
    /// Returns the expiration that its single criterion selects, or `None` if the only criterion is
    /// that delete markers stay.
    ///
    /// # Errors
    /// Returns an error unless there is one criterion, which is a positive number or a midnight.
    pub fn new(
        days: Option<i64>,
        date: Option<&str>,
        delete_markers: Option<bool>,
    ) -> Result<Option<Self>, InvalidSetting> {
        Ok(match (days, date, delete_markers) {
            (Some(_), None, None | Some(false)) => {
                Some(Self::Days(positive_days("Expiration", "Days", days)?))
            }
            (None, Some(date), None | Some(false)) => Some(Self::Date(midnight(date)?)),
            (None, None, Some(expires)) => expires.then_some(Self::DeleteMarker),
            _ => {
                return Err(malformed(
                    "Expiration needs exactly one of Days, Date and ExpiredObjectDeleteMarker; use a \
                     separate rule for each",
                ));
            }
        })
    }
}

impl Transition {
    /// Returns a transition to the class with this name. Without a time, it is due at once.
    ///
    /// # Errors
    /// Returns an error if the time or the class is invalid.
    pub fn new(days: Option<i64>, date: Option<&str>, class: &str) -> Result<Self, InvalidSetting> {
        let after = match (days, date) {
            (_, None) => TransitionTime::Days(days_or_zero("Transition", "Days", days)?),
            (None, Some(date)) => TransitionTime::Date(midnight(date)?),
            _ => return Err(malformed("specify either Days or Date in a Transition")),
        };
        Ok(Self { after, class: target_class("Transition", class)? })
    }
}

impl NoncurrentExpiration {
    /// Returns the expiration of the noncurrent versions beyond the `kept` newest ones.
    ///
    /// # Errors
    /// Returns an error if a number is out of range, or if neither one limits the expiration.
    pub fn new(days: Option<i64>, kept: Option<i64>) -> Result<Self, InvalidSetting> {
        let action = "NoncurrentVersionExpiration";
        let after = noncurrent_time(action, days, kept)?;
        // Without either limit, the rule would delete every noncurrent version at once.
        if kept.is_none() {
            positive_days(action, "NoncurrentDays", days)?;
        }
        Ok(after)
    }
}

impl NoncurrentTransition {
    /// Returns a transition of the noncurrent versions beyond the `kept` newest ones.
    ///
    /// # Errors
    /// Returns an error if a number or the class is invalid.
    pub fn new(days: Option<i64>, kept: Option<i64>, class: &str) -> Result<Self, InvalidSetting> {
        let action = "NoncurrentVersionTransition";
        Ok(Self {
            after: noncurrent_time(action, days, kept)?,
            class: target_class(action, class)?,
        })
    }
}

impl LifecycleRule {
    /// Makes the rule abort incomplete uploads.
    ///
    /// # Errors
    /// Returns an error unless `days` is a positive number.
    pub fn abort_uploads_after(&mut self, days: Option<i64>) -> Result<(), InvalidSetting> {
        let days = positive_days("AbortIncompleteMultipartUpload", "DaysAfterInitiation", days)?;
        self.abort_uploads = Some(days);
        Ok(())
    }

    /// Checks the ID, and that the actions suit each other and the filter.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        if self.id.chars().count() > ID_CHARS_MAX {
            return Err(argument(
                "ID",
                &self.id,
                "ID length should not exceed allowed limit of 255",
            ));
        }
        let expires = self.expiration.is_some() || self.keeps_markers;
        if !expires && self.noncurrent.is_none() && self.abort_uploads.is_none() && !self.moves() {
            return Err(rejected("At least one action needs to be specified in a rule."));
        }
        check_transitions(self)?;
        let filter = &self.filter;
        let by_object = !filter.tags.is_empty()
            || filter.larger_than.is_some()
            || filter.smaller_than.is_some();
        let action = match self.expiration {
            _ if !by_object => return Ok(()),
            _ if self.abort_uploads.is_some() => "AbortIncompleteMultipartUpload",
            Some(Expiration::DeleteMarker) => "ExpiredObjectDeleteMarker",
            _ => return Ok(()),
        };
        Err(rejected(format!(
            "{action} cannot be specified with Tags or object sizes. Move it to a rule that filters \
             only by prefix."
        )))
    }

    /// Checks the number of a bucket's rules, and that their IDs differ unless they are empty.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn validate_all(rules: &[Self]) -> Result<(), InvalidSetting> {
        if !(1..=RULES_MAX).contains(&rules.len()) {
            return Err(malformed(format!("specify between 1 and {RULES_MAX} Rule elements")));
        }
        let mut ids = SortedSet::new();
        if rules.iter().any(|rule| !rule.id.is_empty() && !ids.insert(rule.id.as_str())) {
            let message =
                "Rule ID must be unique. Found same ID for more than one rule.".to_owned();
            return Err(InvalidSetting::Argument { name: "ID", value: None, message });
        }
        Ok(())
    }
}

/// Checks that transitions have distinct storage classes, do not mix days with dates, and precede
/// the expiration.
fn check_transitions(rule: &LifecycleRule) -> Checked<()> {
    let prefix = rule.filter.prefix.as_deref().unwrap_or_default();
    let current = rule.transitions.iter().map(|it| it.class);
    let noncurrent = rule.noncurrent_transitions.iter().map(|it| it.class);
    let actions: [(_, Vec<StorageClass>); 2] =
        [("Transition", current.collect()), ("NoncurrentVersionTransition", noncurrent.collect())];
    for (action, classes) in actions {
        if classes.iter().collect::<SortedSet<_>>().len() < classes.len() {
            let message = format!(
                "'StorageClass' must be different for '{action}' actions in same 'Rule' with prefix \
                 '{prefix}'"
            );
            return Err(rejected(message));
        }
    }
    for transition in &rule.transitions {
        let is_mixed = match (transition.after, rule.expiration) {
            (TransitionTime::Days(_), Some(Expiration::Date(_)))
            | (TransitionTime::Date(_), Some(Expiration::Days(_))) => true,
            (TransitionTime::Days(transition_time), Some(Expiration::Days(expiry)))
                if expiry <= transition_time =>
            {
                let message = format!(
                    "'Days' in the Expiration action for prefix '{prefix}' must be greater than 'Days' in the \
                     Transition action"
                );
                return Err(InvalidSetting::OutOfRange(message));
            }
            _ => false,
        };
        let first = rule.transitions.first().map(|first| first.after);
        let is_days = |time| matches!(time, TransitionTime::Days(_));
        if is_mixed || first.map(is_days) != Some(is_days(transition.after)) {
            let message = format!(
                "Found mixed 'Date' and 'Days' based Expiration and Transition actions in lifecycle rule \
                 for prefix '{prefix}'"
            );
            return Err(rejected(message));
        }
    }
    if let Some(expiry) = rule.noncurrent
        && expiry.days > 0
        && rule
            .noncurrent_transitions
            .iter()
            .any(|transition_time| expiry.days <= transition_time.after.days)
    {
        let message = format!(
            "'NoncurrentDays' in the NoncurrentVersionExpiration action for prefix '{prefix}' must be \
             greater than 'NoncurrentDays' in the NoncurrentVersionTransition action"
        );
        return Err(InvalidSetting::OutOfRange(message));
    }
    Ok(())
}

fn positive_days(action: &str, name: &'static str, days: Option<i64>) -> Checked<u32> {
    let days = days.ok_or_else(|| malformed(format!("{action} needs {name}")))?;
    u32::try_from(days).ok().filter(|days| *days > 0).ok_or_else(|| {
        argument(name, days, format!("'{name}' for {action} action must be a positive integer"))
    })
}

fn days_or_zero(action: &str, name: &'static str, days: Option<i64>) -> Checked<u32> {
    let days = days.unwrap_or(0);
    u32::try_from(days).map_err(|_| {
        argument(name, days, format!("'{name}' in {action} action must be nonnegative"))
    })
}

fn noncurrent_time(
    action: &str,
    days: Option<i64>,
    kept: Option<i64>,
) -> Checked<NoncurrentExpiration> {
    let days = days_or_zero(action, "NoncurrentDays", days)?;
    let kept = kept.map(|count| {
        let message = "'NewerNoncurrentVersions' must be between 1 and 100";
        let kept = u32::try_from(count).ok().filter(|it| (1..=NEWER_VERSIONS_MAX).contains(it));
        kept.ok_or_else(|| argument("NewerNoncurrentVersions", count, message))
    });
    Ok(NoncurrentExpiration { days, kept: kept.transpose()? })
}

fn midnight(text: &str) -> Checked<UnixMillis> {
    let seconds = dates::parse_iso(text.trim()).and_then(|date| u64::try_from(date).ok());
    let seconds =
        seconds.ok_or_else(|| malformed("Date must have the form 2030-01-31T00:00:00Z"))?;
    let time = UnixMillis(seconds.saturating_mul(1_000));
    match seconds % DAY.as_secs() {
        0 => Ok(time),
        _ => Err(argument("Date", dates::iso_seconds(time), "'Date' must be at midnight GMT")),
    }
}

/// Returns the class of a transition, which cannot be `STANDARD` or `REDUCED_REDUNDANCY`.
fn target_class(action: &str, name: &str) -> Checked<StorageClass> {
    let targets =
        || StorageClass::ALL.into_iter().filter(|it| *it > StorageClass::ReducedRedundancy);
    targets().find(|class| class.name() == name.trim()).ok_or_else(|| {
        let names: Vec<_> = targets().map(|class| class.name().to_owned()).collect();
        malformed(format!(
            "StorageClass in {action} must be one of {}; remote tiers are not supported",
            names.join(", ")
        ))
    })
}

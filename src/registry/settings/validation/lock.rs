//! The validation of a bucket's default retention.

use super::InvalidSetting;
use crate::RetentionPeriod;

/// The longest periods, as in Amazon S3.
const DAYS_MAX: u32 = 36_500;
const YEARS_MAX: u32 = 100;

impl RetentionPeriod {
    /// Returns the period of either `days` or `years`.
    ///
    /// # Errors
    /// Returns an error unless exactly one number is given and is in range.
    pub fn new(days: Option<i64>, years: Option<i64>) -> Result<Self, InvalidSetting> {
        let within = |count: i64, max: u32| {
            let count = u32::try_from(count).ok().filter(|count| (1..=max).contains(count));
            count.ok_or(InvalidSetting::RetentionPeriod)
        };
        match (days, years) {
            (Some(days), None) => within(days, DAYS_MAX).map(Self::Days),
            (None, Some(years)) => within(years, YEARS_MAX).map(Self::Years),
            _ => Err(InvalidSetting::OutsideSchema("set either 'days' or 'years'")),
        }
    }
}

//! S3 Object Lock: retention periods, legal holds, and the rules for changing them (S3 user guide,
//! "Locking objects with Object Lock"). This module performs no I/O.
//!
//! A lock is part of its version's record. Deletions and lock changes are checked in the Paxos
//! round that updates that record, so no interleaving of requests can bypass a lock.

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_network::signature::dates::parse_iso_millis;
use quorate_registry::{LockRule, Retention, RetentionMode};

use crate::error::CatalogError;

/// The status of a legal hold, which prevents the deletion of a version until the hold is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LegalHold {
    /// The hold is active.
    #[serde(rename = "1")]
    On,
    /// The hold was removed.
    #[serde(rename = "0")]
    Off,
}

/// The locks that protect a version from deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectLock {
    /// The retention mode and the time until which it applies.
    #[serde(rename = "r", default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// The legal hold, which has no expiry.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<LegalHold>,
}

/// Whether a request bypasses governance-mode retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Bypass {
    /// The request bypasses no retention.
    #[default]
    Nothing,
    /// The request bypasses governance mode and has permission to do so.
    Governance,
}

impl ObjectLock {
    /// Returns the lock in the headers of an S3 response, or `None` if it is malformed.
    #[must_use]
    pub fn of_headers(headers: &[(String, String)]) -> Option<Self> {
        let value = |name: &str| headers.iter().find(|it| it.0 == name).map(|it| it.1.as_str());
        let until = || parse_iso_millis(value("x-amz-object-lock-retain-until-date")?);
        let retention = match value("x-amz-object-lock-mode") {
            None => None,
            Some("GOVERNANCE") => {
                Some(Retention { mode: RetentionMode::Governance, until: until()? })
            }
            Some("COMPLIANCE") => {
                Some(Retention { mode: RetentionMode::Compliance, until: until()? })
            }
            Some(_) => return None,
        };
        let hold = match value("x-amz-object-lock-legal-hold") {
            None => None,
            Some("ON") => Some(LegalHold::On),
            Some("OFF") => Some(LegalHold::Off),
            Some(_) => return None,
        };
        Some(Self { retention, hold })
    }

    /// Applies the bucket's default retention to a version that is written at `now` without its own
    /// retention.
    #[must_use]
    pub fn under(self, rule: &LockRule, now: UnixMillis) -> Self {
        Self { retention: self.retention.or_else(|| rule.retention(now)), ..self }
    }

    /// Returns whether the version has neither a retention nor a legal hold status.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Checks that the version may be deleted at `now`.
    ///
    /// # Errors
    /// Returns [`CatalogError::Locked`] if a retention or a legal hold protects the version.
    pub fn check_deletion(&self, bypass: Bypass, now: UnixMillis) -> Result<(), CatalogError> {
        let retained = self.retention.is_some_and(|retention| is_enforced(&retention, bypass, now));
        if retained || self.hold == Some(LegalHold::On) {
            Err(CatalogError::Locked)
        } else {
            Ok(())
        }
    }

    /// Returns this lock with a new retention, if the change is allowed at `now`.
    ///
    /// # Errors
    /// Returns [`CatalogError::Locked`] if an active retention would be shortened, removed or
    /// switched to another mode.
    pub fn retained(
        self,
        retention: Option<Retention>,
        bypass: Bypass,
        now: UnixMillis,
    ) -> Result<Self, CatalogError> {
        if let Some(before) = self.retention.filter(|before| is_enforced(before, bypass, now)) {
            let is_longer =
                |after: Retention| after.mode == before.mode && after.until >= before.until;
            if !retention.is_some_and(is_longer) {
                return Err(CatalogError::Locked);
            }
        }
        Ok(Self { retention, ..self })
    }

    /// Returns whether `later` gives all the protection that this lock gives at `now`.
    #[must_use]
    pub fn is_kept_by(&self, later: &Self, now: UnixMillis) -> bool {
        let is_kept = |own: Retention| {
            later.retention.is_some_and(|it| {
                it.until >= own.until && [own.mode, RetentionMode::Compliance].contains(&it.mode)
            })
        };
        (self.hold != Some(LegalHold::On) || later.hold == self.hold)
            && self.retention.filter(|it| now < it.until).is_none_or(is_kept)
    }
}

/// Returns whether a retention is active at `now` and is not bypassed.
fn is_enforced(retention: &Retention, bypass: Bypass, now: UnixMillis) -> bool {
    let is_bypassed = retention.mode == RetentionMode::Governance && bypass == Bypass::Governance;
    now < retention.until && !is_bypassed
}

#[cfg(test)]
mod tests {
    use super::{Bypass, LegalHold, ObjectLock};
    use quorate_base::env::UnixMillis;
    use quorate_registry::{LockRule, Retention, RetentionMode, RetentionPeriod};

    const NOW: UnixMillis = UnixMillis(1_000);

    fn until(mode: RetentionMode, until: u64) -> Option<Retention> {
        Some(Retention { mode, until: UnixMillis(until) })
    }

    #[test]
    fn deletion_requires_that_no_lock_applies() {
        use RetentionMode::{Compliance, Governance};

        for (retention, hold, plain, bypassing) in [
            (None, None, true, true),
            (None, Some(LegalHold::Off), true, true),
            (None, Some(LegalHold::On), false, false),
            (until(Governance, 1_001), None, false, true),
            (until(Compliance, 1_001), None, false, false),
            (until(Compliance, 1_000), None, true, true),
            (until(Governance, 1_001), Some(LegalHold::On), false, false),
        ] {
            let lock = ObjectLock { retention, hold };
            let is_allowed = |bypass| lock.check_deletion(bypass, NOW).is_ok();
            assert_eq!(
                (is_allowed(Bypass::Nothing), is_allowed(Bypass::Governance)),
                (plain, bypassing),
                "{lock:?}"
            );
        }
    }

    #[test]
    fn active_retention_can_only_be_extended() {
        use RetentionMode::{Compliance, Governance};

        for (before, after, plain, bypassing) in [
            (None, until(Compliance, 2_000), true, true),
            (until(Governance, 2_000), until(Governance, 3_000), true, true),
            (until(Governance, 2_000), until(Governance, 1_500), false, true),
            (until(Governance, 2_000), until(Compliance, 2_000), false, true),
            (until(Governance, 2_000), None, false, true),
            (until(Compliance, 2_000), until(Compliance, 2_000), true, true),
            (until(Compliance, 2_000), until(Governance, 3_000), false, false),
            (until(Compliance, 2_000), None, false, false),
            (until(Compliance, 900), None, true, true),
        ] {
            let lock = ObjectLock { retention: before, hold: Some(LegalHold::On) };
            let is_allowed = |bypass| match lock.retained(after, bypass, NOW) {
                Ok(changed) => {
                    assert_eq!(changed, ObjectLock { retention: after, ..lock });
                    true
                }
                Err(_) => false,
            };
            let found = (is_allowed(Bypass::Nothing), is_allowed(Bypass::Governance));
            assert_eq!(found, (plain, bypassing), "{before:?} to {after:?}");
        }
    }

    #[test]
    fn default_retention_applies_only_without_explicit_retention() {
        let rule =
            LockRule { default: Some((RetentionMode::Governance, RetentionPeriod::Years(1))) };
        let held = ObjectLock { retention: None, hold: Some(LegalHold::On) };
        let own = ObjectLock { retention: until(RetentionMode::Compliance, 5), hold: None };

        let applied = held.under(&rule, NOW);

        assert_eq!(applied.retention, until(RetentionMode::Governance, 31_536_001_000));
        assert_eq!(applied.hold, held.hold);
        assert_eq!(own.under(&rule, NOW), own);
        assert_eq!(held.under(&LockRule::default(), NOW), held);
    }
}

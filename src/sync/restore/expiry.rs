//! The effect that the paused lifecycle rules of a restored bucket would have. This module performs no I/O.

use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_catalog::Succession;
use quorate_registry::settings::Tags;
use quorate_registry::settings::lifecycle::{
    DAY, LifecycleRule, LifecycleSubject, VersionPosition, is_expired,
};

/// The number of keys that a preview names.
const EXAMPLES_MAX: usize = 5;

/// The objects that the paused rules of a bucket would remove. Locks are not considered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The number of current objects.
    pub current: u64,
    /// The number of noncurrent versions.
    pub noncurrent: u64,
    /// Their size, in bytes.
    pub bytes: u64,
    /// The first five keys.
    pub examples: Vec<String>,
}

/// The evaluation of rules over versions in the order of a listing.
pub struct ExpiryPreview {
    rules: Vec<LifecycleRule>,
    now: UnixMillis,
    succession: Succession,
}

impl ExpiryPreview {
    /// Starts to evaluate `rules` at `now`.
    #[must_use]
    pub fn new(rules: &[LifecycleRule], now: UnixMillis) -> Self {
        Self { rules: rules.to_vec(), now, succession: Succession::default() }
    }

    /// Adds the next version to `expiry` if a rule removes it. A delete marker has no size and tags.
    pub fn add(
        &mut self,
        expiry: &mut Expiry,
        (key, written, is_latest): (&str, UnixMillis, bool),
        object: Option<(u64, &Tags)>,
    ) {
        let rank = if is_latest {
            self.succession = Succession::default();
            self.succession.pass_current(written);
            VersionPosition::Current
        } else {
            self.succession.pass_noncurrent(written, None)
        };
        let Some((size, _)) = object else { return };
        if is_expired(&self.rules, &LifecycleSubject { key, object, written, rank }, self.now, DAY)
        {
            *(if is_latest { &mut expiry.current } else { &mut expiry.noncurrent }) += 1;
            expiry.bytes += size;
            let is_new = expiry.examples.len() < EXAMPLES_MAX
                && expiry.examples.last().is_none_or(|it| it != key);
            expiry.examples.extend(is_new.then(|| key.to_owned()));
        }
    }
}

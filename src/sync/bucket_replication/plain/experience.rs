//! The behavior that a node has observed at one plain destination. A change of the target resets it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::Monotonic;
use quorate_base::types::{ExponentialBackoff, Key};

/// The number of rejected uploads of a key that cause no pause.
const PROMPT_RETRIES: u32 = 2;

/// The pauses after further rejections. Each attempt can transfer the whole object.
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(2), Duration::from_secs(300));

/// The maximum number of keys whose rejections are remembered.
const PAUSES_MAX: usize = 4096;

struct Pause {
    rejections: u32,
    until: Monotonic,
    reason: String,
}

/// The observations about one destination.
#[derive(Default)]
pub(in crate::bucket_replication) struct Experience {
    /// Whether the destination has returned the tags that an upload carried.
    pub(super) stores_tags: AtomicBool,
    /// Whether the destination has encrypted a replica when it was asked to.
    pub(super) encrypts: AtomicBool,
    /// Whether the destination has rejected parts of different sizes, as Cloudflare R2 does.
    pub(super) needs_equal_parts: AtomicBool,
    pauses: Mutex<BTreeMap<Key, Pause>>,
}

impl Experience {
    /// Records that the destination honors requests for encryption, as every Quorate cluster does.
    pub(in crate::bucket_replication) fn trust_encryption(&self) {
        self.encrypts.store(true, Ordering::Relaxed);
    }

    /// Returns the latest rejection of `key`, if it is too recent for another upload.
    pub(super) fn recent_rejection(&self, key: &Key, now: Monotonic) -> Option<String> {
        self.pauses.lock().get(key).filter(|it| now < it.until).map(|it| it.reason.clone())
    }

    /// Records a rejected upload that will be retried.
    pub(super) fn record_rejection(&self, key: &Key, reason: String, now: Monotonic) {
        let mut pauses = self.pauses.lock();
        let earlier = pauses.remove(key).map_or(0, |pause| pause.rejections);
        let delay =
            earlier.checked_sub(PROMPT_RETRIES).map_or(Duration::ZERO, |it| BACKOFF.delay(it));
        if pauses.len() >= PAUSES_MAX {
            pauses.pop_first();
        }
        let rejections = earlier.saturating_add(1);
        pauses.insert(key.clone(), Pause { rejections, until: now + delay, reason });
    }

    /// Forgets the rejections of a key whose delivery has ended.
    pub(super) fn forget(&self, key: &Key) {
        self.pauses.lock().remove(key);
    }
}

//! Retries for requests that failed without effect during a reassignment. Such a request reached a
//! replica in a different partition epoch, or a joining replica that does not count toward quorums
//! yet.
//!
//! Replicas change one at a time, and nodes learn of each change at slightly different times. For a
//! short period, too few replicas may respond in the same epoch, so a retry soon succeeds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::replication::copy::message::{ReplicaReply, ReplicaStanding};
use crate::ring::Epoch;

use super::Stamps;

/// The delay before the first retry. It doubles with each retry, for a total of 2.5 s.
const PAUSE: Duration = Duration::from_millis(10);
const TRIES_MAX: u32 = 8;

/// The number of responses that came from a different partition epoch or from a replica that does
/// not count yet.
#[derive(Default)]
pub(super) struct Strays(AtomicU64);

/// The retry state of one request.
pub(in crate::replication) struct Anew {
    seen: u64,
    tries: u32,
}

impl Stamps {
    /// Records a response that indicates a reassignment in progress.
    pub(super) fn heed(&self, reply: &ReplicaReply) {
        match reply {
            ReplicaReply::StaleLayout { version } => self.note_stray(Epoch(*version)),
            ReplicaReply::Rebuilding
            | ReplicaReply::Written { standing: ReplicaStanding::Rebuilding, .. }
                if self.layout.current().is_some_and(|it| !it.course().shifts.is_empty()) =>
            {
                self.strays.0.fetch_add(1, Ordering::Relaxed);
            }
            _ => {}
        }
    }

    /// Records that a peer uses partition epoch `epoch` instead of the requested one.
    pub(super) fn note_stray(&self, epoch: Epoch) {
        self.strays.0.fetch_add(1, Ordering::Relaxed);
        self.layout.hear(epoch.version());
    }

    /// Returns the retry state for a new request.
    pub(in crate::replication) fn watch_owners(&self) -> Anew {
        Anew { seen: self.strays.0.load(Ordering::Relaxed), tries: 0 }
    }

    /// Returns whether a request that had no effect should be retried, and sleeps for the backoff
    /// if so. A retry is worthwhile if any response since the last attempt indicated a
    /// reassignment.
    pub(in crate::replication) async fn may_begin_anew(&self, anew: &mut Anew) -> bool {
        let strays = self.strays.0.load(Ordering::Relaxed);
        if strays == anew.seen || anew.tries >= TRIES_MAX {
            return false;
        }
        self.site.clock.sleep(PAUSE * (1 << anew.tries)).await;
        *anew = Anew { seen: strays, tries: anew.tries + 1 };
        true
    }
}

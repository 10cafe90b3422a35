//! The choice of the previous replicas that a joining replica merges. Any large enough set of them
//! will do, so one source that hangs must not delay the join (I17).
//!
//! Sources are merged one after another, so that a healthy join contacts no more of them than it needs.
//!
//! # Failure handling
//! - *A source is slow or hung.* The next source is merged concurrently. If the slow source is not
//!   needed in the end, the following joins try it last.
//! - *Another source fails meanwhile,* for example because it has not adopted the epoch yet. It is
//!   tried again while the slow source is awaited.
//! - *A merge is no longer needed.* It finishes in the background like any other exchange. Cancelling it
//!   could separate a commit from the update of the caches that depend on it.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};

use quorate_macros::boxed;

use crate::tables::replica::error::ReplicationError;
use quorate_base::env::{FutureSet, deadline_in, log, timeout_at};
use quorate_base::types::{NodeId, SortSmall};

use super::service::{REQUEST_TIMEOUT, Repair};

/// The time without a finished merge after which one more source is tried. It is well below the time
/// for which a request is retried during a reassignment.
pub(super) const HEDGE_DELAY: Duration = Duration::from_millis(500);

/// A function that merges one source, and returns whether that source counts.
type Merge<'a> = dyn Fn(NodeId) -> BoxFuture<'static, Result<bool, ReplicationError>> + Sync + 'a;

impl Repair {
    /// Returns whether a merge that is no longer needed may still deliver rows.
    #[must_use]
    pub fn has_late_merges(&self) -> bool {
        Arc::strong_count(&self.late_merges) > 1
    }

    /// Merges `sources` until the merged ones are enough or none is left, and returns the merged ones.
    ///
    /// # Errors
    /// Returns an error if local storage fails.
    #[boxed]
    pub async fn merge_sources(
        &self,
        mut sources: Vec<NodeId>,
        merge: &Merge<'_>,
        is_enough: &(dyn Fn(&BTreeSet<NodeId>) -> bool + Sync),
    ) -> Result<BTreeSet<NodeId>, ReplicationError> {
        // Try nodes that appear to be down last, because their requests are slow to fail.
        sources.sort_small_by_key(|it| (!self.is_up(*it), self.coordinator.is_lagging(*it)));
        let (clock, mut untried) = (&*self.context().clock, VecDeque::from(sources));
        let retry_until = deadline_in(clock, REQUEST_TIMEOUT);
        let (mut merges, mut running) = (FutureSet::new(), Vec::new());
        let (mut merged, mut failed, mut failure) = (BTreeSet::new(), Vec::new(), None);
        while failure.is_none() && !is_enough(&merged) {
            if let Some(source) = untried.pop_front() {
                running.push(source);
                merges.push(merge(source).map(move |result| (source, result)));
            }
            let next = timeout_at(clock, deadline_in(clock, HEDGE_DELAY), merges.next()).await;
            let Some(next) = next else {
                if clock.monotonic() < retry_until {
                    untried.extend(failed.drain(..).filter(|source| self.is_up(*source)));
                }
                continue;
            };
            let Some((source, result)) = next else { break };
            running.retain(|other| *other != source);
            match result {
                Ok(true) => drop(merged.insert(source)),
                Ok(false) => failed.push(source),
                Err(error @ ReplicationError::Store(_)) => failure = Some(error),
                Err(error) => {
                    log::debug!(%source, %error, "failed to merge a previous replica");
                    failed.push(source);
                }
            }
        }
        if !running.is_empty() {
            running.into_iter().for_each(|source| self.coordinator.record_slow_transfer(source));
            let token = Arc::clone(&self.late_merges);
            let late = async move {
                while merges.next().await.is_some() {}
                drop(token);
            };
            self.context().tasks.spawn("late merges", late.boxed()).detach();
        }
        failure.map_or(Ok(merged), Err)
    }
}

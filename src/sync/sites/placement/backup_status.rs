//! The status of replication targets across sites. A target has caught up only if every other site
//! confirms that this site has all of its writes (I14).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use quorate_base::env::{deadline_in, timeout_at};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::Purpose;

use super::Placements;
use super::lag::{Reports, senders};
use crate::bucket_replication::{
    ReplicationCondition, ReplicationReport, Replicator, ReplicatorError,
};

/// The time after which a site counts as silent.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The number of buckets that are examined concurrently.
const CONCURRENT_BUCKETS: usize = 32;

/// The writes of a bucket that have not reached this site.
#[derive(Default)]
struct Unreceived {
    pending: u64,
    /// The reason that their number is unknown.
    error: Option<String>,
}

impl Placements {
    /// Works like [`Replicator::report`], and adds the writes that have not reached this site.
    ///
    /// # Errors
    /// Returns the errors of [`Replicator::report`].
    #[boxed]
    pub async fn replication_report(
        &self,
        replicator: &Replicator,
        name: Option<&str>,
    ) -> Result<ReplicationReport, ReplicatorError> {
        let mut buckets = self.catalog.registry().subscribed_buckets();
        buckets.retain(|it| {
            name.is_none_or(|name| it.name.as_str() == name)
                && it.settings.subscriptions.of(Purpose::Replication).next().is_some()
        });
        let (reports, mut unreceived) = (self.reports().await, BTreeMap::new());
        for batch in buckets.chunks(CONCURRENT_BUCKETS) {
            let queries: Vec<_> =
                batch.iter().map(|it| Box::pin(self.unreceived(it, &reports))).collect();
            let results = join_all(queries).await;
            unreceived.extend(batch.iter().map(|it| it.name.to_string()).zip(results));
        }
        // Writes move towards this site, so its own backlog must be read last.
        let mut report = replicator.report(name).await?;
        for state in &mut report.replications {
            let Some(Unreceived { pending, error }) = unreceived.get(&state.bucket) else {
                continue;
            };
            state.pending += pending;
            if error.is_some() {
                state.add_finding(ReplicationCondition::Unknown, error.clone());
            } else if *pending > 0 {
                state.add_finding(ReplicationCondition::Replicating, None);
            }
        }
        Ok(report)
    }

    /// Returns the message for a bucket whose replicas this site cannot judge, because it lacks a copy.
    #[must_use]
    pub fn describe_missing_copy(&self, name: &str) -> Option<String> {
        let (local, (_, placement)) = (self.sites.local()?, self.placed(name).ok()?);
        (!placement.has_usable_copy(&local) && placement.home != local).then(|| {
            format!("this site has no usable copy of '{name}'; ask site '{}'", placement.home)
        })
    }

    async fn unreceived(&self, bucket: &BucketRecord, reports: &Reports) -> Unreceived {
        let (name, mut unreceived) = (bucket.name.as_str(), Unreceived::default());
        let (Some(local), Ok((_, placement))) = (self.sites.local(), self.placed(name)) else {
            return unreceived;
        };
        unreceived.error = self.describe_missing_copy(name);
        if unreceived.error.is_some() {
            return unreceived;
        }
        let mut sites: Vec<&str> = senders(&placement, &local).collect();
        sites.extend(placement.dropping.iter().map(String::as_str).filter(|it| *it != local));
        let deadline = deadline_in(self.clock(), TIMEOUT);
        for site in sites {
            let report = reports.current(site);
            // A report can be a second old, so only an inspection proves that nothing is pending.
            let state = match report {
                Some(_) => {
                    timeout_at(self.clock(), deadline, Box::pin(self.inspect(site, name))).await
                }
                None => None,
            };
            match report.zip(state) {
                Some((report, Ok(state))) if state.undelivered.contains_key(&local) => {
                    unreceived.pending += report.backlog(name, &local).pending.max(1);
                }
                Some((_, Ok(_))) => {}
                _ => {
                    let risk = "may have writes that this site has not received";
                    unreceived.error = Some(format!("site '{site}' {risk}"));
                }
            }
        }
        unreceived
    }
}

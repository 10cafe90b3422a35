//! The comparison of a bucket's copies with its home, on request and in the background.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use super::lag::HomeView;
use crate::bucket_replication::exact::{
    CompareOptions, DataOptions, DataReport, DifferenceKind, OLDER_RELEASE, compare,
};
use quorate_base::env::UnixMillis;
use quorate_delivery::CheckDepth;
use quorate_registry::settings::{Placement, PlacementChange, Purpose};

use super::evidence::CheckQuery;
use super::jobs::{Phase, Progress};
use super::queries::COMPARE;
use super::{PlacementError, Placements};

/// The number of differences that a comparison lists.
const LISTED_MAX: usize = 100;
/// The maximum number of concurrent comparisons on one node.
pub(super) const COMPARISONS_MAX: usize = 16;
/// The time limit for one comparison, which scans the whole bucket.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(12 * 3600);

/// A request to compare a bucket's copies. Repeat it until the response has `finished` set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VerifyCopiesRequest {
    /// Whether each site sends the versions that the other site lacks, stores differently or cannot
    /// read.
    #[serde(default)]
    pub repair: bool,
    /// Whether both sides read all of their data, instead of only the indexes of their disks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deep: bool,
}

/// A version on which a copy and the home disagree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferingKey {
    /// The object key.
    pub key: String,
    /// The version ID, if the bucket is versioned.
    pub version_id: Option<String>,
    /// `missing` if only the home has the version, `extra` if only the copy has it, or `different`.
    pub difference: String,
}

/// The result of comparing one copy with the home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyComparison {
    /// The site of the copy.
    pub site: String,
    /// The start of the comparison, in Unix milliseconds. If no key differs, the sites agree on all
    /// changes that were delivered by this time.
    pub started_unix_ms: u64,
    /// The number of the home's objects, versions and delete markers.
    pub versions: u64,
    /// The number of versions that were skipped because a change of them is on its way.
    pub pending: u64,
    /// The number of keys that differ, plus the number of damaged versions.
    pub differing_keys: u64,
    /// The number of versions that were queued for a repair.
    pub queued: u64,
    /// The first 100 differences.
    pub differences: Vec<DifferingKey>,
    /// The check of the data; `null` if a site reports that it cannot check data.
    #[serde(default)]
    pub data: Option<DataReport>,
}

/// The progress or result of comparing a bucket's copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopiesReport {
    /// The bucket name.
    pub bucket: String,
    /// Whether all comparisons have finished.
    pub finished: bool,
    /// The current step, or an empty string if the comparisons have finished.
    pub phase: String,
    /// The results, once the comparisons have finished.
    pub copies: Vec<CopyComparison>,
    /// The reason for each copy that was not compared.
    #[serde(default)]
    pub unverified: Vec<String>,
}

/// The sites that send their version of a key that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repair {
    Nothing,
    FromHome,
    BothWays,
}

/// A request that a site compare its data of a bucket with that of a peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CompareQuery {
    bucket: String,
    peer: String,
    repair: bool,
}

/// Returns the reason why the copy at `site` cannot be compared with the home, if any.
fn obstacle_to_comparison(placement: &Placement, site: &str) -> Option<&'static str> {
    // The removal of such a copy waits for a repair of the home.
    let differs = placement.verified.get(site).is_some_and(|it| it.differences > 0);
    [
        (placement.failed.contains_key(site), "has not delivered its writes since its failover"),
        (placement.filling.contains(site), "is still receiving the existing objects"),
        (placement.leaving.contains(site) && !differs, "is removing its copy"),
    ]
    .into_iter()
    .find_map(|(applies, obstacle)| applies.then_some(obstacle))
}

impl Placements {
    /// Starts or continues the comparison of a bucket's copies, and waits a few seconds for it.
    ///
    /// # Errors
    /// Returns an error if the bucket has no complete copy, or a site is unreachable.
    #[boxed]
    pub async fn verify_copies(
        self: &Arc<Self>,
        name: &str,
        request: VerifyCopiesRequest,
    ) -> Result<CopiesReport, PlacementError> {
        let repair = if request.repair { Repair::BothWays } else { Repair::Nothing };
        let depth = if request.deep { CheckDepth::Bytes } else { CheckDepth::Index };
        let (this, bucket) = (Arc::clone(self), name.to_owned());
        let start =
            |phase| async move { this.verify_all(&bucket, repair, depth, &phase).await }.boxed();
        let (context, job) = (self.catalog.coordinator().context(), format!("{name} {request:?}"));
        Ok(match self.verifications.run(context, job, start).await? {
            Progress::Running(phase) => {
                CopiesReport { bucket: name.to_owned(), phase, ..<_>::default() }
            }
            Progress::Finished(report) => report,
        })
    }

    async fn verify_all(
        &self,
        name: &str,
        repair: Repair,
        depth: CheckDepth,
        phase: &Phase,
    ) -> Result<CopiesReport, PlacementError> {
        let placement = self.placed(name)?.1;
        let mut report = CopiesReport { bucket: name.to_owned(), finished: true, ..<_>::default() };
        let mut failure = None;
        for site in &placement.copies {
            if let Some(obstacle) = obstacle_to_comparison(&placement, site) {
                report.unverified.push(format!("site '{site}' {obstacle}"));
                continue;
            }
            phase.set(format!("comparing sites '{}' and '{site}'", placement.home));
            match Box::pin(self.verify_copy(name, site, repair, depth)).await {
                Ok(comparison) => report.copies.push(comparison),
                // The remaining copies may still be able to heal the home.
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)?;
        if report.copies.is_empty() {
            report.unverified.push("see 'quorate site buckets'".to_owned());
            return Err(PlacementError::Refused(format!(
                "cannot verify bucket '{name}', because it has no complete copy; {}",
                report.unverified.join("; ")
            )));
        }
        Ok(report)
    }

    /// Compares one copy with the home, and records the result in the placement.
    pub(super) async fn verify_copy(
        &self,
        name: &str,
        site: &str,
        repair: Repair,
        depth: CheckDepth,
    ) -> Result<CopyComparison, PlacementError> {
        self.require_one_home(name, site).await?;
        let (home, earlier) = (self.placed(name)?.1.home, self.last_checked(name, site));
        let mut result = self.compare_at(&home, name, site, repair).await?;
        if repair == Repair::BothWays && result.differing_keys > 0 {
            result.queued += self.compare_at(site, name, &home, repair).await?.queued;
        }
        let options = DataOptions { depth, heals: repair != Repair::Nothing, ..DataOptions::HEAL };
        let query = CheckQuery { bucket: name.to_owned(), peer: site.to_owned(), options };
        result.data = self.check_data_at(&home, &query).await?;
        match &result.data {
            Some(data) => result.differing_keys += data.damaged,
            None if depth == CheckDepth::Bytes => {
                return Err(PlacementError::Refused(OLDER_RELEASE.to_owned()));
            }
            None => {}
        }
        let (checked, differences) =
            (UnixMillis(result.started_unix_ms).max(earlier), result.differing_keys);
        let change = PlacementChange::Verified { site: site.to_owned(), checked, differences };
        self.change(name, &change, &[]).await?;
        Ok(result)
    }

    /// Returns the time of the recorded comparison, which a site with a faster clock may have made.
    /// The placement ignores a result with an earlier time.
    pub(super) fn last_checked(&self, name: &str, site: &str) -> UnixMillis {
        let recorded = self.placed(name).ok().and_then(|(_, it)| it.verified.get(site).copied());
        recorded.map_or(UnixMillis(0), |it| it.checked)
    }

    /// Fails if the home, `copy` or another responding site of the bucket assumes another home or
    /// term. Equal objects mean nothing while two sites accept writes as the home.
    async fn require_one_home(&self, name: &str, copy: &str) -> Result<(), PlacementError> {
        let ((bucket, placement), local) = (self.placed(name)?, self.local()?);
        let ours = HomeView::of(&bucket, &placement);
        let failure = |site: &str, problem: &str| {
            PlacementError::unavailable(format!(
                "cannot verify bucket '{name}', because site '{site}' {problem}; check 'quorate \
                 site list' and retry"
            ))
        };
        for site in placement.sites() {
            if site == local {
                continue;
            }
            let is_compared = site == copy || site == placement.home;
            if !self.poll_site(site).await {
                if is_compared {
                    return Err(failure(site, "does not respond"));
                }
                continue;
            }
            let report = self.monitor.report(site);
            let deliveries = report.as_ref().and_then(|it| it.deliveries.get(name));
            let agrees = deliveries.map_or(!is_compared, |it| it.view == ours);
            if !agrees {
                return Err(failure(site, "has another placement of the bucket"));
            }
        }
        Ok(())
    }

    /// Lets `site` compare a bucket with `peer`, and waits for the result.
    pub(super) async fn compare_at(
        &self,
        site: &str,
        name: &str,
        peer: &str,
        repair: Repair,
    ) -> Result<CopyComparison, PlacementError> {
        let query = CompareQuery {
            bucket: name.to_owned(),
            peer: peer.to_owned(),
            repair: repair != Repair::Nothing,
        };
        self.query((site, COMPARE), &query, COMPARE_TIMEOUT).await
    }

    pub(super) async fn compare_locally(
        &self,
        query: CompareQuery,
    ) -> Result<CopyComparison, PlacementError> {
        let CompareQuery { bucket: name, peer: site, repair, .. } = query;
        let failure = |cause: &dyn std::fmt::Display| {
            PlacementError::unavailable(format!(
                "cannot compare '{name}' with site '{site}': {cause}"
            ))
        };
        let _permit = self.comparisons.try_acquire().map_err(|_| failure(&"the node is busy"))?;
        let (bucket, _) = self.placed(&name)?;
        let subscription = bucket.settings.subscriptions.find(Purpose::Site, &site);
        let subscription = subscription.ok_or_else(|| failure(&"the site has no copy"))?;
        // A restored copy has versions that clients have deleted since.
        let repair = repair && self.sites.stale_until(&bucket).is_none();
        let options =
            CompareOptions { repair, listed_max: LISTED_MAX, ..CompareOptions::default() };
        let peer = self.peer(&bucket, &site);
        let result = compare(&self.catalog, &bucket, subscription, &peer, &options).await;
        let result = result.map_err(|error| failure(&error))?;
        let differences = result.differences.iter().map(|it| DifferingKey {
            key: it.key.as_str().to_owned(),
            version_id: it.version.map(|version| version.to_string()),
            difference: match it.kind {
                DifferenceKind::Missing => "missing",
                DifferenceKind::Extra => "extra",
                DifferenceKind::Different => "different",
            }
            .to_owned(),
        });
        Ok(CopyComparison {
            site,
            started_unix_ms: result.started.0,
            versions: result.local_versions,
            pending: result.pending,
            differing_keys: result.differing_keys,
            queued: result.queued,
            differences: differences.collect(),
            data: None,
        })
    }
}

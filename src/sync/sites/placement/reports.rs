//! The reports on placements, and the operator's change of a bucket's copies and mode.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use quorate_base::types::counted;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::settings::{Placement, PlacementChange, PlacementMode};
use quorate_registry::{BucketRecord, Versioning};

use super::lag::{Reports, senders};
use super::{PlacementError, Placements};

/// The lag in milliseconds from which a copy is behind.
const BEHIND_MS: u64 = 15_000;

/// The stage of a bucket's copy, from its creation to its removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyState {
    /// The copy is receiving the existing objects.
    Filling,
    /// The copy has been filled. Its `condition` shows whether it is intact and up to date.
    Ready,
    /// The site was the home until a failover, and has not delivered its last writes yet.
    Failed,
    /// The copy is being removed.
    Removing,
}

/// The verdict on a bucket's copy. Later releases may add values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyCondition {
    /// The copy is filled, no problem is known, and all sites confirm a lag below 15 seconds.
    Ready,
    /// The lag is 15 seconds or more, a delivery fails, or a third site is silent.
    Behind,
    /// The latest comparison with the home found differences.
    Differs,
    /// The site has lost the data of some versions.
    Damaged,
    /// The copy is receiving the existing objects.
    Filling,
    /// The site was the home until a failover, and has not delivered its last writes yet.
    Failed,
    /// The copy is being removed.
    Removing,
    /// The home or the copy does not report its backlog or its lag.
    #[default]
    Unknown,
    /// A value of a later release.
    #[serde(other)]
    Other,
}

/// A bucket's copy at one site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStatus {
    /// The name of the site.
    pub site: String,
    /// The stage of the copy.
    pub state: CopyState,
    /// The verdict on the copy.
    #[serde(default)]
    pub condition: CopyCondition,
    /// The changes that the home has not delivered yet; `null` if the home does not report them.
    pub pending: Option<u64>,
    /// The changes that this copy has not delivered to the home yet; `null` if it does not report them.
    pub pending_to_home: Option<u64>,
    /// The age in milliseconds beyond which every acknowledged write has been delivered, in both
    /// directions. It grows while a site of the bucket is silent, and is `null` if it is unknown.
    pub lag_ms: Option<u64>,
    /// The error of the latest delivery, the site that is silent, or the damage of the copy.
    pub error: Option<String>,
    /// The time as of which a comparison last found that the copy agrees with the home, in Unix
    /// milliseconds.
    pub agreed_unix_ms: Option<u64>,
    /// The number of keys that differed in the latest comparison.
    pub differences: u64,
    /// The number of versions whose data the site is known to have lost.
    #[serde(default)]
    pub damaged: u64,
}

impl CopyStatus {
    fn judge(&self) -> CopyCondition {
        let is_reported = self.pending.and(self.pending_to_home).and(self.lag_ms).is_some();
        let is_behind = self.error.is_some() || self.lag_ms >= Some(BEHIND_MS);
        match self.state {
            CopyState::Filling => CopyCondition::Filling,
            CopyState::Failed => CopyCondition::Failed,
            CopyState::Removing => CopyCondition::Removing,
            CopyState::Ready if self.damaged > 0 => CopyCondition::Damaged,
            CopyState::Ready if !is_reported => CopyCondition::Unknown,
            CopyState::Ready if self.differences > 0 => CopyCondition::Differs,
            CopyState::Ready if is_behind => CopyCondition::Behind,
            CopyState::Ready => CopyCondition::Ready,
        }
    }
}

/// A pause of a bucket's writes for a planned switch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreezeStatus {
    /// The site that is to become the home.
    pub to: String,
    /// The start of the pause, in Unix milliseconds.
    pub since_unix_ms: u64,
    /// The time at which the pause ends at the latest, in Unix milliseconds.
    pub until_unix_ms: u64,
}

/// The sites of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketPlacement {
    /// The bucket name.
    pub bucket: String,
    /// The site that serves the bucket.
    pub home: String,
    /// The URLs of the home's S3 port.
    pub home_urls: Vec<String>,
    /// The number of the home's term, which grows with every change of the home.
    pub term: u64,
    /// The sites that accept writes.
    pub mode: PlacementMode,
    /// Whether the copies serve reads in the mode `follow`.
    pub stale_reads: bool,
    /// The pause of a switch that is in progress.
    pub frozen: Option<FreezeStatus>,
    /// The copies at other sites.
    pub copies: Vec<CopyStatus>,
}

/// A change to a bucket's copies or mode. Absent fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetPlacementRequest {
    /// The sites other than the home that are to have a copy. Other copies are deleted.
    pub copies: Option<Vec<String>>,
    /// The sites that accept writes.
    pub mode: Option<PlacementMode>,
    /// Whether the copies serve reads in the mode `follow`.
    pub stale_reads: Option<bool>,
}

fn copy_status(
    bucket: &BucketRecord,
    placement: &Placement,
    site: &str,
    reports: &Reports,
) -> CopyStatus {
    let backlog = |from: &str, to: &str| {
        let report = reports.current(from).filter(|it| it.is_complete)?;
        Some(report.backlog(bucket.name.as_str(), to))
    };
    let (sent, received) = (backlog(&placement.home, site), backlog(site, &placement.home));
    let silent = std::iter::once(site)
        .chain(senders(placement, site))
        .find(|it| reports.current(it).is_none());
    let silence = silent.map(|site| format!("site '{site}' does not report its state"));
    let verification = placement.verified.get(site);
    let state = match placement.can_take_over(site) {
        _ if placement.failed.contains_key(site) => CopyState::Failed,
        true => CopyState::Ready,
        false if placement.filling.contains(site) => CopyState::Filling,
        false => CopyState::Removing,
    };
    let damaged = reports.current(site).and_then(|it| it.damaged.get(bucket.name.as_str()));
    let damaged = damaged.copied().unwrap_or(0);
    // Programs that do not know the condition rely on the error.
    let damage = (damaged > 0)
        .then(|| format!("site '{site}' has lost the data of {}", counted(damaged, "version")));
    let status = CopyStatus {
        site: site.to_owned(),
        state,
        condition: CopyCondition::Unknown,
        pending: sent.as_ref().map(|it| it.pending),
        pending_to_home: received.as_ref().map(|it| it.pending),
        lag_ms: reports.lag_ms(bucket, site),
        error: sent.into_iter().chain(received).find_map(|it| it.error).or(silence).or(damage),
        agreed_unix_ms: verification.and_then(|it| it.agreed).map(|time| time.0),
        differences: verification.map_or(0, |it| it.differences),
        damaged,
    };
    CopyStatus { condition: status.judge(), ..status }
}

impl Placements {
    /// Returns the placements of all buckets. The list is empty if the cluster is not a site.
    pub async fn list_placements(&self) -> Vec<BucketPlacement> {
        let (buckets, reports) = (self.catalog.registry().buckets(), self.reports().await);
        buckets.iter().filter_map(|it| self.describe(it.name.as_str(), &reports).ok()).collect()
    }

    /// Returns the placement of one bucket.
    ///
    /// # Errors
    /// Returns an error if the bucket does not exist or the cluster is not a site.
    pub async fn show_placement(&self, name: &str) -> Result<BucketPlacement, PlacementError> {
        self.describe(name, &self.reports().await)
    }

    fn describe(&self, name: &str, reports: &Reports) -> Result<BucketPlacement, PlacementError> {
        let (bucket, placement) = self.placed(name)?;
        let copies = placement.copies.union(&placement.dropping);
        Ok(BucketPlacement {
            bucket: name.to_owned(),
            home_urls: self.site_urls(&placement.home),
            copies: copies.map(|site| copy_status(&bucket, &placement, site, reports)).collect(),
            term: placement.term,
            mode: placement.mode,
            stale_reads: placement.stale_reads,
            frozen: placement.frozen.map(|it| FreezeStatus {
                to: it.to,
                since_unix_ms: it.since.0,
                until_unix_ms: it.until.0,
            }),
            home: placement.home,
        })
    }

    /// Changes a bucket's copies or mode. Copies are filled and removed in the background.
    ///
    /// # Errors
    /// Returns [`PlacementError::Refused`] if the bucket cannot have the requested placement, and
    /// [`PlacementError::Unavailable`] if the copies would change while the home is unavailable.
    #[boxed]
    pub async fn configure_placement(
        &self,
        name: &str,
        request: SetPlacementRequest,
    ) -> Result<BucketPlacement, PlacementError> {
        let (bucket, placement) = self.placed(name)?;
        let SetPlacementRequest { copies, mode, stale_reads } = request;
        let copies: Option<BTreeSet<String>> = copies.map(Vec::into_iter).map(Iterator::collect);
        copies.iter().flatten().try_for_each(|site| self.require_site(site))?;
        if mode == Some(PlacementMode::Active) && bucket.versioning == Versioning::Suspended {
            return Err(PlacementError::Refused(format!(
                "bucket '{name}' cannot be active-active while its versioning is suspended; enable \
                 versioning first"
            )));
        }
        if copies.as_ref().is_some_and(|copies| !copies.is_subset(&placement.copies)) {
            self.check_copyable(&bucket, &placement.home).await?;
        }
        // A copy may be all that remains of a bucket whose home does not respond.
        if copies.as_ref().is_some_and(|copies| !placement.copies.is_subset(copies)) {
            self.inspect(&placement.home, name).await.map_err(|error| {
                PlacementError::unavailable(format!(
                    "cannot remove a copy of bucket '{name}', because its home '{}' is \
                     unavailable ({error}); restore that site, or run 'quorate site failover'",
                    placement.home
                ))
            })?;
        }
        self.change(name, &PlacementChange::Configure { copies, mode, stale_reads }, &[]).await?;
        self.show_placement(name).await
    }

    /// Checks that all data of a bucket can be replicated to another site.
    pub(super) async fn check_copyable(
        &self,
        bucket: &BucketRecord,
        home: &str,
    ) -> Result<(), PlacementError> {
        let name = bucket.name.as_str();
        if bucket.level != Level::Strong {
            return Err(PlacementError::Refused(format!(
                "cannot copy bucket '{name}' to another site, because its level is '{}'; run \
                 'quorate bucket set {name} --level strong' first",
                bucket.level
            )));
        }
        self.inspect(home, name).await?.check_copyable(name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{CopyCondition, CopyStatus};

    #[test]
    fn filled_copy_is_ready_only_without_any_problem() {
        for (field, value, expected) in [
            ("lag_ms", json!(14_999), CopyCondition::Ready),
            ("lag_ms", json!(15_000), CopyCondition::Behind),
            ("error", json!("timeout"), CopyCondition::Behind),
            ("pending_to_home", json!(null), CopyCondition::Unknown),
            ("differences", json!(1), CopyCondition::Differs),
            ("damaged", json!(1), CopyCondition::Damaged),
        ] {
            let mut copy = json!({
                "site": "west", "state": "ready", "pending": 0, "pending_to_home": 0, "lag_ms": 0,
                "differences": 0,
            });
            copy[field] = value;

            let copy: CopyStatus = serde_json::from_value(copy).unwrap();

            assert_eq!(copy.judge(), expected, "{copy:?}");
        }
    }
}

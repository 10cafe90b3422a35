//! The evidence that the site that keeps a bucket can read it, without which no copy is given up (I18).
//!
//! A move, the removal of a copy and the recovery from a restore all end with a copy that is
//! *leaving*. That copy deletes nothing until [`Placements::prove_redundant`] has succeeded.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};

use crate::bucket_replication::exact::{
    DataOptions, DataReport, DataSide, OLDER_RELEASE, check_data, count_unreplicated,
};
use crate::sites::{SiteError, Sites};
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::counted;
use quorate_catalog::CatalogError;
use quorate_delivery::{ChangeDelivery, CheckDepth, DataCursor, DataQuery, DigestScope};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{PlacementChange, Purpose, Subscription};

use super::queries::{CHECK_DATA, FIND_DAMAGE, QUERY_TIMEOUT};
use super::verify::Repair;
use super::{PlacementError, Placements, SwitchKind};

/// The time limit for a check that another site runs, which may read the whole bucket.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30 * 24 * 3600);
/// The time for which a home searches its buckets before a site is removed.
const SEARCH_TIME: Duration = Duration::from_secs(5);
/// The options that heal the remote site.
const HEAL_PEER: DataOptions =
    DataOptions { only: Some(DataSide::Destination), ..DataOptions::HEAL };

/// A request that a site check its data of a bucket and that of a peer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct CheckQuery {
    pub(super) bucket: String,
    pub(super) peer: String,
    pub(super) options: DataOptions,
}

/// The response to a [`CheckQuery`]. It has no report if a site reports that it cannot check data.
type CheckResult = Result<Option<DataReport>, PlacementError>;

fn subscription_of<'a>(
    bucket: &'a BucketRecord,
    site: &str,
) -> Result<&'a Subscription, PlacementError> {
    let missing = || PlacementError::unavailable(format!("site '{site}' has no copy"));
    bucket.settings.subscriptions.find(Purpose::Site, site).ok_or_else(missing)
}

/// Describes the versions that `site` cannot read although the other site may have their data.
fn describe_unhealed(site: &str, report: &DataReport) -> Option<String> {
    let (count, error) = (counted(report.damaged, "version"), report.error.as_ref()?);
    Some(format!("site '{site}' cannot read {count}, and healing failed: {error}"))
}

impl Placements {
    /// Lets `site` run a check, and waits for as long as that site responds.
    pub(super) async fn check_data_at(&self, site: &str, query: &CheckQuery) -> CheckResult {
        let clock = self.clock();
        let mut call =
            pin!(self.sites.call::<_, CheckResult>(site, CHECK_DATA, query, CHECK_TIMEOUT));
        loop {
            match timeout_at(clock, deadline_in(clock, QUERY_TIMEOUT), &mut call).await {
                Some(result) => return result?,
                None if self.monitor.is_down(site, clock.monotonic()) => {
                    let reason = format!("site '{site}' stopped responding while it checked data");
                    return Err(PlacementError::unavailable(reason));
                }
                None => {}
            }
        }
    }

    pub(super) async fn check_data_locally(
        &self,
        CheckQuery { bucket: name, peer: site, options }: CheckQuery,
    ) -> CheckResult {
        let failure = |cause: &dyn std::fmt::Display| {
            let reason = format!("cannot check the data of '{name}' with site '{site}': {cause}");
            PlacementError::unavailable(reason)
        };
        let _permit = self.comparisons.try_acquire().map_err(|_| failure(&"the node is busy"))?;
        let (bucket, _) = self.placed(&name)?;
        let (subscription, peer) = (subscription_of(&bucket, &site)?, self.peer(&bucket, &site));
        let checked = check_data(&self.catalog, &bucket, subscription, &peer, options);
        checked.boxed().await.map_err(|error| failure(&error))
    }

    /// Heals the known damage of the next home. Returns the reason why it must not take over, if any.
    pub(super) async fn heal_next_home(
        &self,
        name: &str,
        to: &str,
        kind: SwitchKind,
    ) -> Result<Option<String>, PlacementError> {
        let home = self.placed(name)?.1.home;
        if home == to {
            return Ok(None);
        }
        let query = CheckQuery { bucket: name.to_owned(), peer: to.to_owned(), options: HEAL_PEER };
        let report = self.check_data_at(&home, &query).await?;
        let has_differed =
            self.placed(name)?.1.verified.get(to).is_some_and(|it| it.differences > 0);
        if has_differed {
            // The former home inherits the recorded result, which may count damage that is now healed.
            // A failure only leaves that result in place.
            drop(self.verify_copy(name, to, Repair::Nothing, CheckDepth::Index).boxed().await);
        }
        Ok(match report {
            Some(report) => describe_unhealed(to, &report),
            None => (kind == SwitchKind::Move).then(|| OLDER_RELEASE.to_owned()),
        })
    }

    /// Succeeds only if the home has every version of this site, and has read all of their data.
    pub(super) async fn prove_redundant(&self, name: &str) -> Result<(), PlacementError> {
        // A lasting obstacle must not make the home read the whole bucket at every attempt.
        self.examine_home(name, &[CheckDepth::Index]).boxed().await?;
        // The last pass finds a disk that failed while the data was being read.
        self.examine_home(name, &[CheckDepth::Bytes, CheckDepth::Index]).boxed().await
    }

    /// Checks the home's data at each depth, and then its versions.
    async fn examine_home(&self, name: &str, depths: &[CheckDepth]) -> Result<(), PlacementError> {
        let (bucket, placement) = self.placed(name)?;
        let home = &placement.home;
        for &depth in depths {
            if self.heal_home(name, home, depth).await? > 0 {
                let reason = format!("site '{home}' was healed, and must read its data again");
                return Err(PlacementError::unavailable(reason));
            }
        }
        // A restored copy has versions that clients have deleted since.
        if self.sites.stale_until(&bucket).is_some() {
            return Ok(());
        }
        let (bucket, _) = self.placed(name)?;
        let (subscription, peer) = (subscription_of(&bucket, home)?, self.peer(&bucket, home));
        let count = count_unreplicated(&self.catalog, &bucket, subscription, &peer).boxed().await;
        match count.map_err(|error| PlacementError::unavailable(error.to_string()))? {
            0 => Ok(()),
            count => {
                let reason = format!(
                    "site '{home}' lacks {}; run 'quorate site verify {name} --repair'",
                    counted(count, "version")
                );
                Err(self.keep_copy(name, count, reason).await)
            }
        }
    }

    /// Returns the number of versions that were healed, whose new data the home has not read yet.
    async fn heal_home(
        &self,
        name: &str,
        home: &str,
        depth: CheckDepth,
    ) -> Result<u64, PlacementError> {
        let options = DataOptions { depth, skips_absent: true, ..HEAL_PEER };
        let query = CheckQuery { bucket: name.to_owned(), peer: home.to_owned(), options };
        let report = self.check_data_locally(query).await?;
        let report = report.ok_or_else(|| PlacementError::unavailable(OLDER_RELEASE))?;
        if report.damaged == 0 {
            return Ok(report.healed);
        }
        // Even a copy that cannot heal a version may have parts of it, or have it on an unmounted disk.
        let reason = describe_unhealed(home, &report).unwrap_or_else(|| {
            format!(
                "neither site '{home}' nor this site can read {}; bring missing disks back, or \
                 delete the versions that 'quorate site verify {name} --deep' lists",
                counted(report.damaged, "version")
            )
        });
        Err(self.keep_copy(name, report.damaged, reason).await)
    }

    /// Records the differences that keep this site's copy, so that every site reports them.
    async fn keep_copy(&self, name: &str, differences: u64, reason: String) -> PlacementError {
        let site = self.sites.local().unwrap_or_default();
        let checked = self.now().max(self.last_checked(name, &site));
        let change = PlacementChange::Verified { site, checked, differences };
        self.change(name, &change, &[]).await.err().unwrap_or(PlacementError::Refused(reason))
    }

    /// Returns one of the buckets that has lost data here. The buckets that are too large for a
    /// short search are judged by object health.
    pub(super) async fn find_damage(
        &self,
        names: Vec<String>,
    ) -> Result<Option<String>, PlacementError> {
        let deadline = deadline_in(self.clock(), SEARCH_TIME);
        let losses = self.catalog.registry().losses().map_err(CatalogError::from)?;
        for name in names {
            let (bucket, _) = self.placed(&name)?;
            let mut is_damaged = losses.unacknowledged().any(|(it, _)| it.bucket == bucket.id);
            let mut next = Some(DataCursor::default());
            while !is_damaged
                && self.clock().monotonic() < deadline
                && let Some(cursor) = next.take()
            {
                let scope = DigestScope { prefix: String::new(), rules: None };
                let query = DataQuery { scope, depth: CheckDepth::Index, cursor };
                let page =
                    self.catalog.exact_replication().find_damaged_bodies(&bucket, &query).await?;
                (is_damaged, next) = (!page.damaged.is_empty(), page.next);
            }
            if is_damaged || (next.is_some() && self.catalog.damaged_versions(bucket.id) > 0) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }
}

impl Sites {
    /// Fails unless the homes of the buckets that `site` has copies of confirm that they are intact.
    pub(in crate::sites) async fn require_intact_homes(&self, site: &str) -> Result<(), SiteError> {
        let mut by_home: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for bucket in self.registry().buckets() {
            let placement = bucket.settings.placement.as_deref();
            if let Some(placement) = placement.filter(|it| it.copies.contains(site)) {
                by_home.entry(placement.home.clone()).or_default().push(bucket.name.to_string());
            }
        }
        for (home, names) in by_home {
            let reply: Result<Result<Option<String>, PlacementError>, SiteError> =
                self.call(&home, FIND_DAMAGE, &names, QUERY_TIMEOUT).await;
            let problem = match reply.unwrap_or_else(|error| Err(error.into())) {
                Ok(None) => continue,
                Ok(Some(name)) => format!("has lost data of bucket '{name}'"),
                Err(error) => format!("has not confirmed that it can read them ({error})"),
            };
            return Err(SiteError::Refused(format!(
                "cannot remove site '{site}', because it has copies of buckets whose home '{home}' \
                 {problem}; run 'quorate site verify --repair', or accept the loss with \
                 --abandon-buckets"
            )));
        }
        Ok(())
    }
}

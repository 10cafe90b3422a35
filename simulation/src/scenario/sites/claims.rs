//! The checks of what the status commands claim (I14).

use std::time::Duration;

use anyhow::{Context, ensure};

use quorate_network::client::HttpResponse;
use quorate_sync::bucket_replication::ReplicationReport;
use quorate_sync::sites::{BucketPlacement, CopyState, FailoverReport};

use super::features::Feature;
use super::ledger::Action;
use super::operator::placement_at;
use super::{BUCKET, Run, SECOND_BUCKET};
use crate::sites::Site;

/// Returns the report of `quorate replication status`.
async fn backup_status(site: &Site) -> anyhow::Result<ReplicationReport> {
    let replicator = site.services()?.replicator().cloned().context("no replicator")?;
    site.command(|node| async move {
        node.placements().replication_status(&replicator, Some(BUCKET)).await
    })
    .await
}

impl Run {
    /// Checks the data, the freshness and the replication status of a GET that started at `started`.
    pub(super) fn check_read(
        &self,
        site: &Site,
        (key, started): (&str, Duration),
        response: &HttpResponse,
    ) -> anyhow::Result<()> {
        let ledger = self.ledger.borrow();
        let put = &ledger.writes[ledger.identify(key, &response.body)?];
        let server = response.header("x-quorate-served-by").unwrap_or(site.name.to_owned());
        let newer = ledger.of(key).find(|it| {
            it.replaces() && it.site == server && it.time.end < started && it.supersedes(put)
        });
        // The deletion of a version makes an older one current again.
        let is_reverted = ledger.of(key).any(|it| it.action == Action::DeleteVersion);
        ensure!(newer.is_none() || is_reverted, "I2: {server} returned {put:?} after {newer:?}");
        let is_completed =
            response.header("x-amz-replication-status").as_deref() == Some("COMPLETED");
        let is_unsent = ledger.backup_down_since.is_some_and(|since| since < put.time.start);
        ensure!(!(is_completed && is_unsent), "I14: {server} reports COMPLETED for {put:?}");
        Ok(())
    }

    /// Checks that `quorate site verify` finds no difference between sites that are in sync.
    pub(super) async fn check_verification(&self) -> anyhow::Result<()> {
        let home = self.home()?;
        if placement_at(&home, BUCKET)?.copies.is_empty() {
            return Ok(());
        }
        let report = home
            .command(|node| async move { node.placements().verify(BUCKET, <_>::default()).await })
            .await?;
        ensure!(
            report.finished && report.copies.iter().all(|it| it.differing_keys == 0),
            "I14: in sync, but {report:?}"
        );
        Ok(())
    }

    /// Checks the lag that `site` reports, until the round ends.
    pub(super) async fn watch_lag(&self, site: &Site) {
        while self.is_writing.get() {
            let asked = self.now();
            if let Ok(shown) =
                site.command(|node| async move { node.placements().show(BUCKET).await }).await
            {
                self.judge(
                    self.check_lag(&shown, asked)
                        .with_context(|| format!("I14: false lag at {}", site.name)),
                );
            }
            self.judge(Box::pin(self.check_backup_claim(site)).await);
            self.deployment.time.sleep(Duration::from_secs(2)).await;
        }
    }

    /// Checks that `site` does not report a backup as caught up while a write cannot have reached it.
    async fn check_backup_claim(&self, site: &Site) -> anyhow::Result<()> {
        let asked = self.now();
        if !self.features.has(Feature::Backup) || self.ledger.borrow().backup_down_since.is_none() {
            return Ok(());
        }
        let has_caught_up = Box::pin(backup_status(site))
            .await
            .is_ok_and(|it| it.replications.iter().any(|it| it.caught_up));
        let ledger = self.ledger.borrow();
        let unsent = ledger.writes.iter().find(|put| {
            put.is_put()
                && put.is_acknowledged()
                && put.time.end < asked
                && ledger.backup_down_since.is_some_and(|since| since < put.time.start)
                && !self.features.expires(&put.key)
                && !ledger
                    .of(&put.key)
                    .any(|it| matches!(it.action, Action::Delete | Action::DeleteVersion))
        });
        ensure!(
            !has_caught_up || unsent.is_none(),
            "I14: caught up at {}, but the backup lacks {unsent:?}",
            site.name
        );
        Ok(())
    }

    fn check_lag(&self, shown: &BucketPlacement, asked: Duration) -> anyhow::Result<()> {
        for copy in shown.copies.iter().filter(|copy| copy.state == CopyState::Ready) {
            let Some(lag) = copy.lag_ms.map(Duration::from_millis) else { continue };
            self.check_delivered((&shown.home, &copy.site), asked.saturating_sub(lag))?;
        }
        Ok(())
    }

    /// Checks the time up to which a failover reports that no write is at risk.
    pub(super) fn check_failover_plan(&self, plan: &FailoverReport) -> anyhow::Result<()> {
        for bucket in plan.buckets.iter().filter(|it| it.bucket == BUCKET) {
            let Some(until) = bucket.replicated_until_unix_ms else { continue };
            let age = Duration::from_millis(self.deployment.clock.wall().0.saturating_sub(until));
            self.check_delivered((&plan.site, &bucket.to), self.now().saturating_sub(age))
                .context("I14: false failover plan")?;
        }
        Ok(())
    }

    /// Checks the claim that `to` has every write that `from` acknowledged before `until`.
    fn check_delivered(&self, (from, to): (&str, &str), until: Duration) -> anyhow::Result<()> {
        let ledger = self.ledger.borrow();
        let mut claimed = ledger.writes.iter().filter(|it| {
            it.is_put() && it.is_acknowledged() && it.site == from && it.time.end < until
        });
        let missing = claimed.find(|write| ledger.is_hidden_from(write, to, self.now()));
        ensure!(
            missing.is_none(),
            "{to} is said to be complete up to {until:?}, but lacks {missing:?}"
        );
        Ok(())
    }

    /// Checks that the sites agree on the placements and report that they have nothing to deliver.
    pub(super) async fn check_quiet(&self) -> anyhow::Result<()> {
        let sites = self.sites();
        for (site, name) in sites.iter().flat_map(|site| [(site, BUCKET), (site, SECOND_BUCKET)]) {
            let (own, first) = (placement_at(site, name)?, placement_at(&sites[0], name)?);
            ensure!(own == first, "{name} has {first:?}, but {own:?} at {}", site.name);
            let is_stable = own.frozen.is_none()
                && own.dropping.is_empty()
                && own.copies.iter().all(|it| own.has_usable_copy(it));
            let node = site.node()?;
            let bucket = node.registry().bucket(name).context("the bucket is missing")?;
            for subscription in bucket.settings.subscriptions.iter() {
                let is_drained = node.catalog.is_drained(&bucket, subscription.id).await?;
                ensure!(is_drained, "{} has {:?}", site.name, node.catalog.target_backlogs());
            }
            ensure!(is_stable, "{name} has {own:?}");
        }
        for site in &sites {
            let report = Box::pin(backup_status(site)).await?;
            let is_stored = placement_at(site, BUCKET)?.is_stored_at(site.name);
            ensure!(
                !is_stored || report.replications.iter().all(|it| it.caught_up),
                "{} reports {report:?}",
                site.name
            );
        }
        Ok(())
    }
}

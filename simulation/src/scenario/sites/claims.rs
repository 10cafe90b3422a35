//! The checks of what the status commands claim (I14).

use std::time::Duration;

use anyhow::{Context, ensure};

use quorate_base::types::Key;
use quorate_catalog::CatalogError;
use quorate_delivery::ChangeDelivery;
use quorate_network::client::HttpResponse;
use quorate_sync::bucket_replication::ReplicationReport;
use quorate_sync::sites::{BucketPlacement, CopyState, FailoverReport};

use super::audit::read_data;
use super::features::Feature;
use super::ledger::{Action, Write};
use super::operator::placement_at;
use super::responses::Observation;
use super::{BUCKET, Run, SECOND_BUCKET};
use crate::sites::Site;

/// Returns the report of `quorate replication status`.
async fn backup_status(site: &Site) -> anyhow::Result<ReplicationReport> {
    let replicator = site.services()?.replicator().cloned().context("no replicator")?;
    site.command(|node| async move {
        node.placements().replication_report(&replicator, Some(BUCKET)).await
    })
    .await
}

impl Run {
    /// Checks the data, the freshness and the replication status of a successful GET.
    pub(super) async fn check_read(
        &self,
        seen: Observation<'_>,
        response: &HttpResponse,
    ) -> anyhow::Result<()> {
        let id = self.ledger.borrow().identify(seen.key, &response.body)?;
        let (put, server) = (self.ledger.borrow().writes[id].clone(), seen.server);
        let newer = self.replacement_of(&put, seen);
        ensure!(newer.is_none(), "I2: {server} returned {put:?} after {newer:?}");
        if response.header("x-amz-replication-status").as_deref() != Some("COMPLETED") {
            return Ok(());
        }
        let is_unsent =
            self.ledger.borrow().backup_down_since.is_some_and(|since| since < put.time.start);
        ensure!(!is_unsent, "I14: {server} reports COMPLETED for {put:?}");
        let stored = self.check_stored(self.backup(), &put).await;
        stored.with_context(|| format!("I14: {server} reports COMPLETED"))
    }

    /// Returns whether every cluster that has received `put` must have it as its current object.
    fn is_final(&self, put: &Write) -> bool {
        let ledger = self.ledger.borrow();
        put.is_put()
            && put.is_acknowledged()
            && !put.is_entry()
            && !self.features.expires(&put.key)
            && !ledger.may_be_undone(put)
            && ledger.of(&put.key).all(|it| !it.replaces() || it.id == put.id || put.supersedes(it))
            && self.is_of_latest_term(put)
    }

    /// Reads the key of `put` at a cluster that is said to have received it.
    async fn check_stored(&self, site: &Site, put: &Write) -> anyhow::Result<()> {
        let (reader, key) = (site.clone(), Key::new(put.key.clone())?);
        let read = site.command(|_| async move { read_data(&reader, BUCKET, (&key, None)).await });
        let stored = match read.await {
            Ok(data) => Some(self.ledger.borrow().identify(&put.key, &data)?),
            Err(error) => match error.downcast_ref() {
                Some(CatalogError::NoSuchKey | CatalogError::DeleteMarker { .. }) => None,
                // A destination that is down neither confirms nor refutes the claim.
                _ => return Ok(()),
            },
        };
        self.count("claims");
        ensure!(
            stored == Some(put.id) || !self.is_final(put),
            "{} has {stored:?} instead of {put:?}",
            site.name
        );
        Ok(())
    }

    /// Checks that `quorate site verify` finds no difference between sites that are in sync.
    pub(super) async fn check_verification(&self) -> anyhow::Result<()> {
        let home = self.home()?;
        if placement_at(&home, BUCKET)?.copies.is_empty() {
            return Ok(());
        }
        let report = home
            .command(
                |node| async move { node.placements().verify_copies(BUCKET, <_>::default()).await },
            )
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
            if let Ok(shown) = site
                .command(|node| async move { node.placements().show_placement(BUCKET).await })
                .await
            {
                self.judge(
                    Box::pin(self.check_lag(&shown, asked))
                        .await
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

    async fn check_lag(&self, shown: &BucketPlacement, asked: Duration) -> anyhow::Result<()> {
        for copy in shown.copies.iter().filter(|copy| copy.state == CopyState::Ready) {
            let Some(lag) = copy.lag_ms.map(Duration::from_millis) else { continue };
            let until = asked.saturating_sub(lag);
            self.check_delivered((&shown.home, &copy.site), until)?;
            let is_claimed =
                |it: &&Write| it.site == shown.home && it.time.end < until && self.is_final(it);
            let latest = self.ledger.borrow().writes.iter().rfind(is_claimed).cloned();
            let site = self.sites().into_iter().find(|site| site.name == copy.site);
            if let Some((site, put)) = site.zip(latest) {
                self.check_stored(&site, &put).await?;
            }
        }
        Ok(())
    }

    /// Checks the time up to which a failover reports that no write is at risk.
    pub(super) fn check_failover_plan(&self, plan: &FailoverReport) -> anyhow::Result<()> {
        for bucket in plan.buckets.iter().filter(|it| it.bucket == BUCKET) {
            let Some(until) = bucket.replicated_until_unix_ms else { continue };
            let age = Duration::from_millis(self.deployment.clock.wall().0.saturating_sub(until));
            let until = self.now().saturating_sub(age);
            self.ledger.borrow_mut().replicated_until.insert(plan.site.clone(), until);
            self.check_delivered((&plan.site, &bucket.to), until)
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
                let is_drained =
                    node.catalog.outboxes().is_drained(&bucket, subscription.id).await?;
                ensure!(
                    is_drained,
                    "{} has {:?}",
                    site.name,
                    node.catalog.outboxes().target_backlogs()
                );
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

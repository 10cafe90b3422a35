//! The operator, who causes one incident in each round and reacts to it, not always wisely.

use std::time::Duration;

use anyhow::Context;

use quorate_registry::KeyName;
use quorate_registry::settings::{Placement, PlacementMode};
use quorate_sync::sites::{
    FailoverRequest, Removal, SetPlacementRequest, SwitchKind, SwitchRequest,
};

use super::features::Feature;
use super::ledger::{Isolation, Outcome};
use super::{BUCKET, Run, SECOND_BUCKET, SETTLE_TIMEOUT};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::{Site, WEBHOOK};

/// The main event of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Incident {
    /// The other sites cannot connect to one site, which can still connect to them.
    OneWayCut,
    /// One site is isolated, and the operator waits.
    Partition,
    /// The home is isolated and may crash, and another site takes over.
    Failover,
    Switch,
    Move,
    /// A site returns to a cold copy from the start of the round.
    Restore,
    /// The home is destroyed. This happens only in the last regular round.
    Loss,
    /// The principal dies, and a site that has missed its last changes takes over.
    StaleFailover,
    /// An empty cluster becomes a site.
    Addition,
    /// A running site is removed and then emptied.
    Removal,
    SiteDiskLoss,
    BackupDiskLoss,
}

impl Incident {
    /// Returns whether the incident belongs to the additional round that ends some runs.
    pub(super) const fn is_final(self) -> bool {
        matches!(
            self,
            Self::StaleFailover
                | Self::Addition
                | Self::Removal
                | Self::SiteDiskLoss
                | Self::BackupDiskLoss
        )
    }

    pub(super) fn draw(seed: Seed, remaining_rounds: u64) -> Self {
        match seed.of("incident").between(0, 9) {
            _ if remaining_rounds == 0 && seed.of("loss").happens(250) => Self::Loss,
            0 => Self::OneWayCut,
            1 => Self::Partition,
            2 => Self::Switch,
            3 => Self::Move,
            4 => Self::Restore,
            _ => Self::Failover,
        }
    }
}

/// Returns the placement of `bucket` as `site` knows it.
pub(super) fn placement_at(site: &Site, bucket: &str) -> anyhow::Result<Placement> {
    let bucket = site.node()?.registry().bucket(bucket).context("the bucket is missing")?;
    Ok(bucket.settings.placement.as_deref().cloned().unwrap_or_else(|| Placement::at(site.name)))
}

async fn set_placement(
    site: &Site,
    bucket: &'static str,
    request: SetPlacementRequest,
) -> anyhow::Result<()> {
    site.command(|node| async move { node.placements().configure_placement(bucket, request).await })
        .await
        .map(drop)
}

impl Run {
    /// Gives both buckets a copy at every site.
    pub(super) async fn place_copies(&self) -> anyhow::Result<()> {
        let sites = self.sites();
        for bucket in [BUCKET, SECOND_BUCKET] {
            let placement = placement_at(&sites[0], bucket)?;
            if sites.iter().all(|site| placement.is_stored_at(site.name)) {
                continue;
            }
            let copies =
                sites.iter().map(|site| site.name.to_owned()).filter(|it| *it != placement.home);
            let mode = self.features.has(Feature::Active).then_some(PlacementMode::Active);
            set_placement(
                &sites[0],
                bucket,
                SetPlacementRequest { copies: Some(copies.collect()), mode, stale_reads: None },
            )
            .await?;
        }
        Ok(())
    }

    /// Plays an incident while the clients write. `home` is the home at the start of the round.
    pub(super) async fn operate(&self, incident: Incident, home: &Site, seed: Seed) {
        self.pause(seed.of("before"), 2_000..5_000).await;
        if self.features.has(Feature::Encryption) && seed.of("rotation").happens(300) {
            let rotated = home.command(|node| async move {
                node.registry().default_key().await?;
                node.registry().rotate_key(&KeyName::default_key()).await
            });
            self.report("rotations", rotated.await.map(drop));
        }
        if self.features.has(Feature::RuleChanges) {
            self.report(
                "rule changes",
                Box::pin(self.write_rules(home, seed.between(2, 999))).await,
            );
        }
        self.ledger.borrow_mut().calm_since = None;
        let sites = self.sites();
        let others: Vec<&Site> = sites.iter().filter(|site| site.name != home.name).collect();
        if !others.is_empty() {
            let other = pick(seed.of("other"), &others);
            let victim = pick(seed.of("victim"), &[home, home, other]);
            match incident {
                Incident::OneWayCut => {
                    sites.iter().for_each(|it| self.deployment.internet.cut(it.name, victim.name))
                }
                Incident::Partition => {
                    self.isolate(victim);
                    Box::pin(self.delete_audited_conflicts(other, seed)).await;
                }
                Incident::Failover | Incident::Loss => {
                    Box::pin(self.split_brain(home, other, seed)).await
                }
                Incident::Switch => {
                    self.report("switches", switch(victim, other, SwitchKind::Switch).await)
                }
                Incident::Move => {
                    self.report("moves", switch(victim, other, SwitchKind::Move).await)
                }
                Incident::StaleFailover => {
                    self.judge(Box::pin(self.fail_over_at_stale_site(seed)).await)
                }
                Incident::SiteDiskLoss => Box::pin(self.rely_on_damaged_site(home, seed)).await,
                Incident::Restore
                | Incident::Addition
                | Incident::Removal
                | Incident::BackupDiskLoss => {}
            }
        }
        if incident == Incident::Addition {
            self.judge(Box::pin(self.add_site(seed)).await);
        }
        if incident.is_final() {
            return self.pause(seed.of("after"), 1_000..4_000).await;
        }
        self.pause(seed.of("after"), 5_000..12_000).await;
        if incident != Incident::Loss && seed.of("early").happens(500) {
            self.reconnect();
            self.pause(seed.of("healed"), 1_000..4_000).await;
        }
    }

    /// Deletes the conflicts of earlier rounds. The current round must not cause any.
    async fn delete_audited_conflicts(&self, at: &Site, seed: Seed) {
        if self.ledger.borrow().saved.is_empty() {
            return;
        }
        drop(self.call((at, seed.0), "DELETE_CONFLICTS -").await);
    }

    pub(super) fn disturb_targets(&self, seed: Seed) {
        let internet = &self.deployment.internet;
        for target in ["backup", WEBHOOK].into_iter().filter(|it| seed.of(it).happens(400)) {
            self.note(&format!("{target} is down"));
            if target != WEBHOOK {
                self.ledger.borrow_mut().backup_down_since = Some(self.now());
            }
            self.sites().iter().for_each(|site| internet.cut(site.name, target));
        }
    }

    /// Records the result of a command, which only a random fault may cause to fail.
    fn report(&self, command: &'static str, result: anyhow::Result<()>) {
        match result {
            Ok(()) => {
                self.count(command);
                self.note(&format!("{command}: done"));
            }
            Err(error) if self.ledger.borrow().has_random_faults => {
                self.note(&format!("{command}: {error:#}"))
            }
            Err(error) => {
                self.judge(Err(error.context(format!("I8: one of the {command} failed"))))
            }
        }
    }

    /// Works like [`Run::report`] for an isolated site, which can change a placement only if it is
    /// the principal or replaces it.
    fn report_isolated(&self, command: &'static str, result: anyhow::Result<()>) {
        match result {
            Err(error) if format!("{error:#}").contains("principal") => {
                self.note(&format!("{command}: {error:#}"));
            }
            result => self.report(command, result),
        }
    }

    pub(super) fn cut_off(&self, site: &Site) {
        self.note(&format!("{} is isolated", site.name));
        for other in self.sites() {
            self.deployment.internet.cut(site.name, other.name);
            self.deployment.internet.cut(other.name, site.name);
        }
    }

    /// Works like [`Run::cut_off`], and tells the model that no other site can relay a message.
    pub(super) fn isolate(&self, site: &Site) {
        self.cut_off(site);
        self.ledger
            .borrow_mut()
            .isolations
            .push(Isolation { site: site.name, time: self.now()..Duration::MAX });
    }

    /// Ends all faults between the clusters.
    pub(super) fn reconnect(&self) {
        self.note("the network is healed");
        self.deployment.internet.heal();
        self.ledger.borrow_mut().backup_down_since = None;
        for isolation in &mut self.ledger.borrow_mut().isolations {
            isolation.time.end = isolation.time.end.min(self.now());
        }
    }

    /// Fails the home over while it may still be running and may have an operator of its own.
    async fn split_brain(&self, home: &Site, survivor: &Site, seed: Seed) {
        self.isolate(home);
        self.pause(seed.of("alone"), 1_000..5_000).await;
        match seed.of("home").between(0, 6) {
            0 | 1 => {
                self.note("the home crashes");
                home.kill();
            }
            2 => {
                let none = SetPlacementRequest { copies: Some(Vec::new()), ..<_>::default() };
                self.report_isolated("dropped copies", set_placement(home, BUCKET, none).await);
            }
            3 => {
                self.report_isolated("mutual failovers", self.fail_over(survivor.name, home).await)
            }
            _ => {}
        }
        self.report("failovers", self.fail_over(home.name, survivor).await);
    }

    pub(super) async fn fail_over(&self, failed: &'static str, at: &Site) -> anyhow::Result<()> {
        self.note(&format!("{} fails {failed} over", at.name));
        self.commands.record_failover(failed, at.name);
        let request = FailoverRequest { site: failed.to_owned(), force: true, ..<_>::default() };
        loop {
            let request = request.clone();
            let report = at
                .command(|node| async move { node.placements().fail_over(request).await })
                .await?;
            self.judge(self.check_failover_plan(&report));
            if report.finished {
                return Ok(());
            }
        }
    }

    /// Destroys a site, together with the writes that it has accepted since `since` and that no
    /// failover has reported as replicated.
    pub(super) fn destroy(&self, site: &Site, since: Duration) {
        site.kill();
        let mut ledger = self.ledger.borrow_mut();
        (ledger.lost_site, ledger.lost_at) = (Some(site.name), self.now());
        let since = ledger.replicated_until.get(site.name).map_or(since, |until| since.max(*until));
        let at_risk =
            ledger.writes.iter_mut().filter(|it| it.site == site.name && it.time.end >= since);
        at_risk.filter(|it| it.is_acknowledged()).for_each(|it| it.outcome = Outcome::Unknown);
    }

    /// Follows the runbook for a site that does not return.
    pub(super) async fn give_up(&self, lost: &'static str) -> anyhow::Result<()> {
        let survivor = &self.sites()[0];
        let remove = async || {
            // A removal with an unknown outcome may have taken effect.
            if survivor.node()?.sites().list().is_some_and(|it| it.site(lost).is_none()) {
                return Ok(());
            }
            self.fail_over(lost, survivor).await?;
            survivor
                .command(
                    |node| async move { node.sites().remove(lost, Removal::AbandonBuckets).await },
                )
                .await
        };
        self.count("losses");
        self.deployment
            .eventually(SETTLE_TIMEOUT, remove)
            .await
            .context("cannot remove the lost site")
    }
}

async fn switch(at: &Site, to: &Site, kind: SwitchKind) -> anyhow::Result<()> {
    let request = SwitchRequest {
        to: to.name.to_owned(),
        timeout_seconds: Some(10),
        abort_uploads: true,
        compare_first: false,
    };
    at.command(|node| async move {
        while !node.placements().switch_home(BUCKET, kind, request.clone()).await?.finished {}
        anyhow::Ok(())
    })
    .await
}

//! The incidents that change the site list: a failover at a stale site, an addition and a removal.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::join;
use http::Method;
use serde_json::json;

use quorate_network::client::s3::S3Request;

use super::audit::list_versions;
use super::operator::placement_at;
use super::{BUCKET, Run, SECOND_BUCKET, SETTLE_TIMEOUT};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::Site;

impl Run {
    /// Lets one of three sites miss some commands, and then replaces the principal with that site.
    pub(super) async fn fail_over_at_stale_site(&self, seed: Seed) -> anyhow::Result<()> {
        let mut others = self.sites();
        let name = others[0].node()?.sites().principal().context("no principal")?;
        let index = others.iter().position(|it| it.name == name).context("no such site")?;
        let principal = others.remove(index);
        let stale = &others[pick(seed.of("stale"), &[0, 1])];
        self.isolate(stale);
        self.pause(seed.of("missed"), 6_000..9_000).await;
        self.commands.is_suspended.set(true);
        principal.kill();
        self.reconnect();
        self.isolate(&principal);
        self.pause(seed.of("noticed"), 0..3_000).await;
        let fail_over = async || self.fail_over(principal.name, stale).await;
        self.deployment.eventually(SETTLE_TIMEOUT, fail_over).await.context("I8: no failover")?;
        self.count("stale failovers");
        // The return of the principal could hide a loss.
        self.check_surviving_settings(&others).await
    }

    /// Repeats a request until it succeeds, sometimes while `victim` is cut off for a few seconds.
    async fn demand_despite_partition(
        &self,
        (at, request): (&Site, &str),
        victim: &Site,
        seed: Seed,
    ) -> anyhow::Result<()> {
        let partition = async {
            if seed.of("partition").happens(500) {
                self.cut_off(victim);
                self.pause(seed.of("partition"), 2_000..7_000).await;
                self.reconnect();
            }
        };
        join(partition, Box::pin(self.demand(at, request))).await.1.map(drop)
    }

    /// Adds an empty cluster at any site, and gives it copies.
    pub(super) async fn add_site(&self, seed: Seed) -> anyhow::Result<()> {
        let (sites, new) = (self.sites(), self.added_site());
        let at: &Site = pick(seed.of("adding site"), &Vec::from_iter(&sites));
        new.boot().await?;
        let invitation = self.demand(new, "INVITE_SITE -").await?["invitation"].clone();
        let request =
            json!({"site": new.address(), "local": at.address(), "invitation": invitation});
        let request = format!("ADD_SITE - {request}");
        let victim: &Site = pick(seed.of("victim"), &Vec::from_iter(&sites));
        self.demand_despite_partition((at, request.as_str()), victim, seed).await?;
        self.ledger.borrow_mut().has_added_site = true;
        self.count("added sites");
        self.deployment.eventually(SETTLE_TIMEOUT, async || self.place_copies().await).await
    }

    /// Removes the last site while it runs, and then empties its bucket. That must affect neither
    /// the other sites nor their targets.
    pub(super) async fn play_removal(&self, seed: Seed) -> anyhow::Result<()> {
        let sites = self.sites();
        let (first, removed) = (&sites[0], &sites[sites.len() - 1]);
        self.demand(first, "DELETE_CONFLICTS -").await?;
        self.demand(first, &format!("PROMOTE_SITE {} {{}}", first.name)).await?;
        let options = json!({"to": first.name, "abort_uploads": true});
        for bucket in first.node()?.registry().buckets() {
            let request = match bucket.name.as_str() {
                name if placement_at(first, name)?.home != removed.name => continue,
                name if name.starts_with("quorate-conflicts") => format!("DELETE_BUCKET {name}"),
                name @ (BUCKET | SECOND_BUCKET) => format!("SWITCH_BUCKET {name} {options}"),
                name => format!("MOVE_BUCKET {name} {options}"),
            };
            self.demand(first, &request).await?;
        }
        let request = format!("REMOVE_SITE {}?force=true", removed.name);
        self.demand_despite_partition((first, request.as_str()), removed, seed).await?;
        let has_left = async || {
            ensure!(removed.node()?.sites().list().is_none(), "I8: the removed site stays a site");
            Ok(())
        };
        self.deployment.eventually(SETTLE_TIMEOUT, has_left).await?;
        // The site has deleted the bucket if it was empty, and locks reject some of the deletions.
        for listed in list_versions(removed, BUCKET).await.unwrap_or_default() {
            let delete = || S3Request::new(Method::DELETE, listed.head.key.as_str());
            for request in [delete(), delete().query("versionId", &listed.id.to_string())] {
                removed.client(0).s3(BUCKET, request).await?;
            }
        }
        self.deployment.time.sleep(Duration::from_secs(3)).await;
        removed.kill();
        self.ledger.borrow_mut().removed_site = Some(removed.name);
        self.count("removed sites");
        Box::pin(self.audit()).await
    }
}

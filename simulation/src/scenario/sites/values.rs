//! The key-value clients, which use the site whose machines fail.

use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures_util::future::join;
use http::{Method, StatusCode};

use super::Run;
use crate::entropy::Seed;
use crate::sites::Site;

/// The buckets with siblings and with registers.
pub(super) const SIBLINGS: &str = "carts";
pub(super) const REGISTERS: &str = "settings";
/// The first TTL of a set, which a later update extends beyond the run.
const SHORT_TTL: Duration = Duration::from_secs(3);
const LONG_TTL: Duration = Duration::from_secs(3_600);
/// The time within which a waiting read must notice a change or fail.
const NOTICE_TIME: Duration = Duration::from_secs(2);

impl Run {
    /// Creates sets, extends their TTLs, and reads them from single replicas.
    pub(super) async fn renew_sets(&self, site: &Site, seed: Seed) {
        for seed in (0..u64::MAX).map(|number| seed.with(number)) {
            if !self.is_writing.get() {
                return;
            }
            let (path, started) = (format!("{SIBLINGS}/{:x}", seed.0), self.now());
            // Returns the gateway's time at the start of a successful update.
            let add = async |member: &str, ttl: Duration| {
                let (client, seconds) = (site.client(seed.0), ttl.as_secs().to_string());
                let (headers, body) =
                    ([("x-quorate-ttl", seconds.as_str())], format!(r#"{{"add":["{member}"]}}"#));
                let response = client.kv((Method::POST, &path), &headers, &body).await.ok()?;
                let set: serde_json::Value = serde_json::from_slice(&response.body).ok()?;
                let expires = set["expires"].as_u64().filter(|_| response.status.is_success())?;
                Some(Duration::from_millis(expires).saturating_sub(ttl))
            };
            let created = add("milk", SHORT_TTL).await;
            self.pause(seed, 500..2_000).await;
            let sent = self.now();
            // Keys expire by cluster time, which a gateway may correct between the two updates.
            if let Some(created) = created
                && let Some(renewed) = add("tea", LONG_TTL).await
                && renewed + self.now() < created + SHORT_TTL + sent
                && self.now() < started + SHORT_TTL
            {
                self.renewed_sets.borrow_mut().push(path);
                self.count("renewals");
            }
        }
    }

    /// Reads the recently renewed sets through one member, at the level `eventual`.
    pub(super) async fn read_sets(&self, site: &Site, member: u64) {
        while self.is_writing.get() {
            let recent: Vec<String> =
                self.renewed_sets.borrow().iter().rev().take(3).cloned().collect();
            for path in recent {
                let level = [("x-quorate-level", "eventual")];
                drop(site.client(member).kv((Method::GET, &path), &level, "").await);
            }
            self.deployment.time.sleep(Duration::from_secs(1)).await;
        }
    }

    /// Checks that the sets of this round have both members.
    pub(super) async fn audit_sets(&self, site: &Site) -> anyhow::Result<()> {
        let paths = self.renewed_sets.borrow().clone();
        for path in paths {
            let response =
                site.client(0).kv((Method::GET, &path), &[("x-quorate-level", "all")], "").await?;
            let set = String::from_utf8_lossy(&response.body);
            ensure!(set.contains(r#"["milk","tea"]"#), "I13: the renewed set {path} is {set}");
        }
        Ok(())
    }

    /// Waits for changes of a register through one member, and changes it through another.
    pub(super) async fn await_changes(&self, site: &Site, seed: Seed) {
        for seed in (0..u64::MAX).map(|number| seed.with(number)) {
            self.pause(seed, 100..500).await;
            if !self.is_writing.get() {
                return;
            }
            // A request may fail, as long as it makes no false claim.
            drop(self.await_change(site, seed).await);
        }
    }

    async fn await_change(&self, site: &Site, seed: Seed) -> anyhow::Result<()> {
        let path = format!("{REGISTERS}/{:x}", seed.0);
        let (reader, writer) = (site.client(seed.0 / 2), site.client(seed.0 / 2 + 1));
        let tag =
            writer.kv((Method::PUT, &path), &[], "old").await?.header("etag").context("no tag")?;
        let wait = async {
            let response = reader
                .kv((Method::GET, &format!("{path}?wait=6")), &[("if-none-match", &tag)], "")
                .await;
            response.map(|it| (it.status, self.now()))
        };
        let change = async {
            self.pause(seed.of("change"), 1_000..3_500).await;
            writer.kv((Method::PUT, &path), &[], "new").await.map(|it| (it.status, self.now()))
        };
        let (waited, changed) = join(wait, change).await;
        let ((answer, answered), (status, changed)) = (waited?, changed?);
        self.count("waits");
        if answer == StatusCode::NOT_MODIFIED
            && status.is_success()
            && changed + NOTICE_TIME < answered
        {
            self.judge(Err(anyhow!("I14: 304 at {answered:?}, but {path} changed at {changed:?}")));
        }
        Ok(())
    }
}

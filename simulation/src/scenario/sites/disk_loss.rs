//! The loss of a data disk in every machine of a site or of the backup cluster (I18). The cluster
//! keeps its records, and only another cluster has the bytes.

use std::time::Duration;

use anyhow::{Context, ensure};
use http::Method;
use serde_json::json;

use quorate_catalog::ListedVersion;
use quorate_network::client::s3::S3Request;

use super::audit::{list_versions, read_data};
use super::features::Feature;
use super::operator::{Incident, placement_at};
use super::{BUCKET, Run};
use crate::entropy::Seed;
use crate::faults::{Fault, FaultTarget, Kind, pick};
use crate::scenario::health::is_not_critical;
use crate::sites::Site;

/// The time within which connected clusters must have restored the bytes.
const HEALING_TIMEOUT: Duration = Duration::from_secs(240);
/// The time within which the home must report damage that another cluster knows. It ends before
/// the background healing starts, which would hide a false status.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time that the operator gives a repair before the next check.
const REPAIR_PAUSE: Duration = Duration::from_secs(3);
const RELEASE: &str = "<LegalHold><Status>OFF</Status></LegalHold>";

/// Returns the number of the clients' versions that the health of `site` counts as unreadable.
fn known_damage(site: &Site) -> anyhow::Result<u64> {
    let node = site.node()?;
    let bucket = node.registry().bucket(BUCKET).context("the bucket is missing")?;
    Ok(node.catalog.damaged_versions(bucket.id))
}

impl Run {
    fn damaged_cluster(&self) -> Option<&Site> {
        let name = self.ledger.borrow().damaged_cluster?;
        self.deployment.clusters.iter().find(|site| site.name == name)
    }

    /// Returns whether the damaged cluster is a plain backup, which only an operator repairs.
    fn has_damaged_plain_backup(&self) -> bool {
        self.features.has(Feature::PlainBackup)
            && self.ledger.borrow().damaged_cluster == Some(self.backup().name)
    }

    /// Destroys the disks while all clusters are in sync, so that no write may be lost.
    pub(super) async fn lose_disks(&self, incident: Incident, seed: Seed) -> anyhow::Result<()> {
        let sites = self.sites();
        let site: &Site = match incident {
            Incident::SiteDiskLoss => pick(seed.of("damaged"), &Vec::from_iter(&sites)),
            Incident::BackupDiskLoss => self.backup(),
            _ => return Ok(()),
        };
        if sites.len() > 1 {
            // A conflict bucket has no copy, and the last audit has read it.
            self.demand(&sites[0], "DELETE_CONFLICTS -").await?;
        }
        self.note(&format!("{} loses its disks", site.name));
        self.count("disk losses");
        self.ledger.borrow_mut().damaged_cluster = Some(site.name);
        for node in site.cluster.members() {
            if site.cluster.disk_in_bay(node, 0).is_some() {
                site.cluster.strike(Fault::at(Kind::BayLost, node));
                continue;
            }
            site.cluster.crash(node);
            for (disk, name) in site.cluster.segment_files(node) {
                disk.lose(&name);
            }
        }
        site.start();
        Ok(())
    }

    /// Makes the damaged site the home, or tries to give up the good copies, which may be refused.
    pub(super) async fn rely_on_damaged_site(&self, home: &Site, seed: Seed) {
        let Some(site) = self.damaged_cluster().filter(|_| seed.of("unwise").happens(600)) else {
            return;
        };
        let request = match site.name == home.name {
            true => format!("SET_PLACEMENT {BUCKET} {}", json!({"copies": []})),
            false if seed.of("failover").happens(300) => {
                format!("FAIL_OVER - {}", json!({"site": home.name, "force": true}))
            }
            false => {
                let request =
                    json!({"to": site.name, "abort_uploads": true, "timeout_seconds": 10});
                format!("MOVE_BUCKET {BUCKET} {request}")
            }
        };
        drop(self.call((site, seed.0), &request).await);
    }

    /// Replaces the disks, and waits until the damaged cluster can read every version again.
    pub(super) async fn await_healing(&self, seed: Seed) -> anyhow::Result<()> {
        let Some(site) = self.damaged_cluster() else { return Ok(()) };
        // A wait for the background workers is cheap only with few nodes.
        let is_unaided = self.plan.nodes == 1
            && seed.of("unaided").happens(300)
            && !self.has_damaged_plain_backup();
        let attempt = async || {
            for node in site.cluster.members() {
                site.cluster.relieve(Fault::at(Kind::BayLost, node));
            }
            let is_reported = async || self.check_damage_report(site).await;
            self.judge(self.deployment.eventually(REPORT_TIMEOUT, is_reported).await);
            if !is_unaided {
                self.request_repairs(seed).await?;
            }
            self.deployment.time.sleep(REPAIR_PAUSE).await;
            if site.name == self.backup().name {
                self.delete_unrecoverable_versions().await?;
            }
            self.contents_at(site, BUCKET).await.map(drop)
        };
        let healed = self.deployment.eventually(HEALING_TIMEOUT, attempt).await;
        healed.with_context(|| format!("I18: {} is not healed (unaided: {is_unaided})", site.name))
    }

    /// Checks that the home does not call a cluster ready or caught up that knows of lost data.
    async fn check_damage_report(&self, site: &Site) -> anyhow::Result<()> {
        let home = self.home()?;
        if home.name == site.name || known_damage(site)? == 0 {
            return Ok(());
        }
        let (request, list, name) = match site.name == self.backup().name {
            true => ("BUCKET_REPLICATION", "replications", "target"),
            false => ("GET_PLACEMENT", "copies", "site"),
        };
        let report = self.call_ok(&home, &format!("{request} {BUCKET}")).await?;
        let state = report[list].as_array().into_iter().flatten().find(|it| it[name] == site.name);
        let is_admitted =
            state.is_some_and(|it| it["condition"] != "ready" && it["caught_up"] != true);
        ensure!(is_admitted, "I14: {} has lost data, but the home reports {report}", site.name);
        self.count("damage reports");
        Ok(())
    }

    async fn request_repairs(&self, seed: Seed) -> anyhow::Result<()> {
        let home = self.home()?;
        let is_plain = self.has_damaged_plain_backup();
        let options = json!({"repair": true, "deep": !is_plain && seed.of("deep").happens(500)});
        if !placement_at(&home, BUCKET)?.copies.is_empty() {
            self.call((&home, 0), &format!("VERIFY_COPIES {BUCKET} {options}")).await?;
        }
        if is_plain || self.features.has_exact_backup() {
            self.call((&home, 0), &format!("VERIFY_REPLICATION {BUCKET} {options}")).await?;
        }
        Ok(())
    }

    /// Deletes the unreadable versions that only the backup had retained.
    async fn delete_unrecoverable_versions(&self) -> anyhow::Result<()> {
        let backup = self.backup();
        let stored = list_versions(backup, BUCKET).await?;
        let source = list_versions(&self.home()?, BUCKET).await?;
        for listed in stored.iter().filter(|it| !it.is_marker) {
            let (key, id) = (&listed.head.key, listed.id);
            let is_origin = |it: &ListedVersion| match self.has_damaged_plain_backup() {
                true => it.is_latest && !it.is_marker,
                false => it.id == id,
            };
            if source.iter().any(|it| it.head.key == *key && is_origin(it))
                || read_data(backup, BUCKET, (key, Some(id))).await.is_ok()
            {
                continue;
            }
            self.note(&format!("the version {id} of {key:?} is deleted from the backup"));
            self.ledger.borrow_mut().forfeited_keys.insert(key.as_str().to_owned());
            let request = |method: Method| {
                S3Request::new(method, key.as_str()).query("versionId", &id.to_string())
            };
            // A deletion at the source takes an undelivered release with it.
            if listed.head.lock.hold.is_some() {
                let release = request(Method::PUT).query("legal-hold", "").bytes(RELEASE);
                backup.client(0).s3_ok(BUCKET, release).await?;
            }
            backup.client(0).s3_ok(BUCKET, request(Method::DELETE)).await?;
        }
        Ok(())
    }

    /// Judges the health of a site. Imports, access logs and gray rounds use buckets without a copy,
    /// so a damaged site that has them needs to report only the clients' bucket as intact.
    pub(super) async fn check_health(&self, site: &Site) -> anyhow::Result<()> {
        let has_sole_copies = self.features.has(Feature::Import)
            || self.commands.has_changed("logging")
            || site.cluster.members().len() > 1;
        let is_damaged = self.ledger.borrow().damaged_cluster == Some(site.name);
        if !(is_damaged && has_sole_copies) {
            return Box::pin(is_not_critical(&site.cluster)).await;
        }
        let is_intact = async || {
            let count = known_damage(site)?;
            ensure!(count == 0, "I11: every version is readable, but {count} count as lost");
            Ok(())
        };
        self.deployment.eventually(HEALING_TIMEOUT, is_intact).await
    }
}

//! The end of every run with a backup: all sites are destroyed, and the operator restores the bucket
//! into a new cluster as `docs/operations/backup-and-restore.md` describes.

use anyhow::{Context, ensure};
use serde_json::json;

use super::audit::{Contents, current_of, versions_of};
use super::features::{DAY, Feature};
use super::ledger::Action;
use super::model::Version;
use super::{BUCKET, Run, SETTLE_TIMEOUT, entries};
use crate::entropy::Seed;
use crate::sites::{ACCESS_KEY, SECRET_KEY, Site};

/// The bucket that imports a plain backup.
const IMPORTED: &str = "restored";
const OVERWRITTEN_KEYS: usize = 2;
const RULE: &str = "<ReplicationConfiguration><Role></Role><Rule><Status>Enabled</Status>\
    <Priority>1</Priority><Filter></Filter>\
    <Destination><Bucket>arn:aws:s3:::peer</Bucket></Destination>\
    <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
    <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
    </Rule></ReplicationConfiguration>";
const NONCURRENT_EXPIRY: &str = "<LifecycleConfiguration><Rule><Status>Enabled</Status>\
    <Filter></Filter><NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>\
    </NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";

/// The versions that a restore must return.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    All,
    Current,
}

impl Run {
    pub(super) async fn restore_backup(&self, seed: Seed) -> anyhow::Result<()> {
        let (home, new) = (self.home()?, self.replacement());
        if self.features.keeps_versions() {
            Box::pin(self.undo_overwrites(&home, seed.of("overwrites"))).await?;
        }
        let mut values = Vec::new();
        for key in self.entry_keys().into_iter().filter(|key| !self.has_lost_write(key)) {
            let read = async || entries::read(&home, &key).await;
            let value = self.deployment.eventually(SETTLE_TIMEOUT, read).await?;
            values.push((key, value));
        }
        let file = self.demand(&home, "EXPORT_CLUSTER - {}").await?;
        self.note("all sites are destroyed");
        self.sites().iter().for_each(Site::kill);
        let scope = self.age_backup(seed).await?;
        new.boot().await?;
        self.demand(new, &format!("IMPORT_CLUSTER - {}", json!({"file": file}))).await?;
        let bucket = match self.features.has(Feature::PlainBackup) {
            true => Box::pin(self.import_backup()).await.map(|()| IMPORTED)?,
            false => Box::pin(self.replicate_backup()).await.map(|()| BUCKET)?,
        };
        self.backup().kill();
        // A lifecycle rule can delete a version between the listing and the read.
        let read = async || self.contents_at(new, bucket).await;
        let restored = self.deployment.eventually(DAY * 2, read).await?;
        for key in self.keys().iter().filter(|key| !self.has_lost_write(key)) {
            self.judge(self.check_restored(key, &restored, scope));
        }
        for (key, value) in values {
            let found = entries::read(new, &key).await?;
            ensure!(found == value, "I2: {key} was {value:?}, but is restored as {found:?}");
        }
        self.count("restored backups");
        self.check_surviving_settings(std::slice::from_ref(new)).await
    }

    /// Takes the last step of the runbook for a lost site, if a verification has found that site's
    /// last writes in the backup. An unconditional repair could hide a missed delivery.
    pub(super) async fn repair_backup_after_loss(&self) -> anyhow::Result<()> {
        let repair = format!("VERIFY_REPLICATION {BUCKET} {}", json!({"repair": true}));
        let attempt = async || {
            for site in &self.sites() {
                let report = self.call_ok(site, &format!("BUCKET_REPLICATION {BUCKET}")).await?;
                if report["replications"][0]["condition"] == "differs" {
                    self.call((&self.home()?, 0), &repair).await?;
                    self.deployment.time.sleep(DAY).await;
                    self.call((site, 0), &format!("VERIFY_REPLICATION {BUCKET} {{}}")).await?;
                }
            }
            self.check_quiet().await
        };
        let repaired = self.deployment.eventually(SETTLE_TIMEOUT, attempt).await;
        repaired.context("I3: the sites do not settle despite a repair of the backup")
    }

    /// Overwrites some objects, and deletes the new versions once the backup has them. The clients
    /// do that too, but usually write the key again before the restore.
    async fn undo_overwrites(&self, home: &Site, seed: Seed) -> anyhow::Result<()> {
        let (first, mut keys) = (self.ledger.borrow().writes.len(), self.keys());
        keys.retain(|key| current_of(&self.ledger.borrow().audited, key).is_some());
        for key in keys.into_iter().take(OVERWRITTEN_KEYS) {
            let seed = seed.of(&key);
            self.write(home, seed, Action::Put(2), (key, None)).await;
        }
        self.settle().await?;
        let puts = self.ledger.borrow().writes[first..].to_vec();
        for put in puts.into_iter().filter(|put| put.version.is_some()) {
            self.write(home, seed, Action::DeleteVersion, (put.key, put.version)).await;
        }
        Box::pin(self.audit()).await
    }

    /// Sometimes lets the backup expire its noncurrent versions, as the manual suggests.
    async fn age_backup(&self, seed: Seed) -> anyhow::Result<Scope> {
        if self.features.has(Feature::PlainBackup) {
            return Ok(Scope::Current);
        }
        if !self.features.keeps_versions() || !seed.of("aged backup").happens(400) {
            return Ok(Scope::All);
        }
        let rule =
            format!("PutBucketLifecycleConfiguration {BUCKET}?lifecycle {NONCURRENT_EXPIRY}");
        self.demand(self.backup(), &rule).await?;
        self.deployment.time.sleep(DAY * 4).await;
        Ok(Scope::Current)
    }

    async fn add_peer(&self, at: &Site, peer: &Site) -> anyhow::Result<()> {
        let target = json!({
            "name": "peer", "url": peer.address().endpoints[0], "bucket": BUCKET,
            "allow": [BUCKET, IMPORTED], "access_key_id": ACCESS_KEY, "secret_access_key": SECRET_KEY,
        });
        self.demand(at, &format!("ADD_TARGET - {target}")).await.map(drop)
    }

    async fn import_backup(&self) -> anyhow::Result<()> {
        let (new, request) = (self.replacement(), json!({"from": "peer"}));
        self.add_peer(new, self.backup()).await?;
        self.demand(new, &format!("START_IMPORT {IMPORTED} {request}")).await?;
        self.finish_import(new, IMPORTED).await
    }

    async fn replicate_backup(&self) -> anyhow::Result<()> {
        let backup = self.backup();
        self.add_peer(backup, self.replacement()).await?;
        self.demand(backup, &format!("PutBucketReplication {BUCKET}?replication {RULE}")).await?;
        let has_caught_up = async || {
            let report = self.call_ok(backup, &format!("BUCKET_REPLICATION {BUCKET}")).await?;
            let state = &report["replications"][0];
            ensure!(state["mode"] == "exact" && state["caught_up"] == true, "{report}");
            Ok(())
        };
        let caught_up = self.deployment.eventually(SETTLE_TIMEOUT, has_caught_up).await;
        caught_up.context("I8: the new cluster does not catch up")?;
        self.call_ok(backup, &format!("VERIFY_REPLICATION {BUCKET} {{}}")).await?;
        let report = self.demand(backup, &format!("REPLICATION_VERIFICATION {BUCKET}")).await?;
        ensure!(report["in_sync"] == true, "I14: caught up, but {report}");
        self.demand(backup, &format!("DeleteBucketReplication {BUCKET}?replication")).await?;
        self.demand(backup, "REMOVE_TARGET peer").await.map(drop)
    }

    /// Compares a restored key with the versions that the model accepted in the last audit.
    fn check_restored(&self, key: &str, restored: &Contents, scope: Scope) -> anyhow::Result<()> {
        let ledger = self.ledger.borrow();
        let (ours, theirs) = (versions_of(&ledger.audited, key), versions_of(restored, key));
        let is_undone = ledger.of(key).any(|it| it.action == Action::DeleteVersion);
        let [expected, found] =
            [&ledger.audited, restored].map(|it| current_of(it, key).map(|it| it.checksum));
        let is_current = match expected {
            Some(_) if self.features.expires(key) && found.is_none() => {
                ours[0].data.is_some_and(|id| self.features.is_due(&ledger.writes[id], self.now()))
            }
            // A backup outlives expiry, and the deletions of versions that its rule excludes.
            None if self.features.expires(key) => true,
            None if is_undone && !self.features.replicates_version_deletions() => true,
            _ => expected == found,
        };
        let is_restored = |version: &Version| {
            theirs.iter().any(|it| {
                (&it.id, it.checksum) == (&version.id, version.checksum)
                    && (it.is_retained || !version.is_retained)
                    && (it.is_held || !version.is_held)
                    && (it.tag == version.tag || is_undone)
            })
        };
        let is_complete = scope == Scope::Current
            || self.features.expires(key)
            || ours.iter().filter(|it| it.data.is_some()).all(is_restored);
        ensure!(is_current && is_complete, "I2: {key} was {ours:?}, but is restored as {theirs:?}");
        Ok(())
    }
}

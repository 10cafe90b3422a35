//! The creation of the buckets, rules and targets that a run's features need.

use anyhow::{Context, ensure};
use http::Method;

use quorate_network::client::s3::S3Request;
use quorate_registry::identities::Secret;
use quorate_registry::{CompressionMode, RemoteBucket, Target, Versioning};

use super::features::{EXPIRING, EXPIRY_DAYS, Feature, NONCURRENT_DAYS};
use super::imports::{INCOMING, start_import};
use super::ledger::{Action, Outcome, data_of};
use super::values::{REGISTERS, SIBLINGS};
use super::{BUCKET, Run, SECOND_BUCKET};
use crate::sites::{ACCESS_KEY, REGION, SECRET_KEY, Site, WEBHOOK};

/// The bucket of the backup cluster from which objects are imported.
pub(super) const ORIGIN: &str = "origin";
pub(super) const ORIGIN_KEYS: [&str; 3] = ["key0", "key1", "key2"];

async fn create_bucket(site: &Site, bucket: &str) -> anyhow::Result<()> {
    site.client(0).s3_ok(bucket, S3Request::bucket(Method::PUT)).await.map(drop)
}

/// Sets the subresource `name` of [`BUCKET`] to the document `<{root}Configuration>`.
async fn configure(site: &Site, (name, root): (&str, &str), xml: &str) -> anyhow::Result<()> {
    let xml = format!("<{root}Configuration>{xml}</{root}Configuration>");
    let request = S3Request::bucket(Method::PUT).query(name, "").bytes(xml);
    site.client(0)
        .s3_ok(BUCKET, request)
        .await
        .map(drop)
        .with_context(|| format!("cannot set {name}"))
}

async fn add_target(site: &Site, target: Target) -> anyhow::Result<String> {
    Ok(site.command(|node| async move { node.registry().add_target(target).await }).await?.arn())
}

/// Returns the target for a bucket of the backup cluster.
fn s3_target(name: &str, bucket: &str) -> anyhow::Result<Target> {
    let s3 = RemoteBucket {
        bucket: bucket.to_owned(),
        region: REGION.to_owned(),
        access_key_id: ACCESS_KEY.to_owned(),
        secret_access_key: Secret(SECRET_KEY.to_owned()),
    };
    Ok(Target { s3: Some(s3), ..Target::new(name, "https://backup-1".parse()?).open_to_all() })
}

impl Run {
    pub(super) async fn set_up(&self) -> anyhow::Result<()> {
        self.deployment.join(self.features.sites).await?;
        let sites = self.sites();
        let home = &sites[0];
        self.create_main_bucket(home).await?;
        if self.features.has(Feature::Compression) {
            home.set_compression(BUCKET, CompressionMode::All).await?;
        }
        create_bucket(&sites[sites.len() - 1], SECOND_BUCKET).await?;
        if self.features.has(Feature::Import) {
            self.import(home).await.context("cannot import")?;
        }
        self.set_versioning(home).await?;
        self.set_rules(home).await?;
        for (bucket, mode) in [(SIBLINGS, "siblings"), (REGISTERS, "strong")] {
            let created =
                home.client(0).kv((Method::PUT, &format!("{bucket}?kv={mode}")), &[], "").await?;
            ensure!(created.status.is_success(), "cannot create {bucket}: {:?}", created.body);
        }
        for site in sites.iter().filter(|_| self.features.has(Feature::TakenNames)) {
            create_bucket(home, &format!("quorate-conflicts-{}", site.name)).await?;
        }
        Ok(())
    }

    async fn create_main_bucket(&self, site: &Site) -> anyhow::Result<()> {
        let mode = if self.features.has(Feature::Registers) { "strong" } else { "siblings" };
        site.client(0)
            .s3_ok(BUCKET, S3Request::bucket(Method::PUT).header("x-quorate-kv", mode))
            .await
            .map(drop)
    }

    async fn set_versioning(&self, site: &Site) -> anyhow::Result<()> {
        let versioning = self.features.versioning;
        if versioning != Versioning::Never {
            configure(
                site,
                ("versioning", "Versioning"),
                &format!("<Status>{versioning:?}</Status>"),
            )
            .await?;
        }
        if self.features.has(Feature::Locks) {
            configure(
                site,
                ("object-lock", "ObjectLock"),
                "<ObjectLockEnabled>Enabled</ObjectLockEnabled>",
            )
            .await?;
        }
        Ok(())
    }

    async fn set_rules(&self, home: &Site) -> anyhow::Result<()> {
        if self.features.has(Feature::Events) {
            let arn = add_target(
                home,
                Target::new("hook", format!("https://{WEBHOOK}/").parse()?).open_to_all(),
            )
            .await?;
            let rule = format!(
                "<QueueConfiguration><Queue>{arn}</Queue><Event>s3:ObjectCreated:*</Event>\
                 <Event>s3:ObjectRemoved:*</Event></QueueConfiguration>"
            );
            configure(home, ("notification", "Notification"), &rule).await?;
        }
        if self.features.has(Feature::Backup) {
            self.add_backup(home).await?;
        }
        self.write_rules(home, 1).await
    }

    async fn add_backup(&self, home: &Site) -> anyhow::Result<()> {
        self.create_main_bucket(self.backup()).await?;
        if !self.features.has(Feature::PlainBackup) {
            self.set_versioning(self.backup()).await?;
        }
        let arn = add_target(home, s3_target("backup", BUCKET)?).await?;
        self.ledger.borrow_mut().backup_arn = Some(arn);
        Ok(())
    }

    /// Sets the lifecycle and replication rules. All editions treat the clients' keys alike.
    pub(super) async fn write_rules(&self, home: &Site, edition: u64) -> anyhow::Result<()> {
        let mut rules = self.transition_rule();
        if self.features.has(Feature::Lifecycle) {
            rules += &format!(
                "<Rule><Status>Enabled</Status><Filter><Prefix>{EXPIRING}</Prefix></Filter>\
                 <Expiration><Days>{EXPIRY_DAYS}</Days></Expiration><NoncurrentVersionExpiration>\
                 <NoncurrentDays>{NONCURRENT_DAYS}</NoncurrentDays>\
                 </NoncurrentVersionExpiration></Rule>"
            );
        }
        if edition > 1 {
            rules += &format!(
                "<Rule><Status>Enabled</Status><Filter><Prefix>{edition}/</Prefix></Filter>\
                 <Expiration><Days>1</Days></Expiration></Rule>"
            );
        }
        if !rules.is_empty() {
            configure(home, ("lifecycle", "Lifecycle"), &rules).await?;
        }
        let Some(arn) = self.ledger.borrow().backup_arn.clone() else { return Ok(()) };
        let deletions =
            if self.features.replicates_version_deletions() { "Enabled" } else { "Disabled" };
        let rule = format!(
            "<Role></Role><Rule><Status>Enabled</Status><Priority>{edition}</Priority>\
             <Filter></Filter>\
             <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
             <DeleteReplication><Status>{deletions}</Status></DeleteReplication>\
             <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
             <Destination><Bucket>{arn}</Bucket></Destination></Rule>"
        );
        configure(home, ("replication", "Replication"), &rule).await
    }

    /// Imports the first objects. A bucket cannot get a copy until its import has finished.
    async fn import(&self, home: &Site) -> anyhow::Result<()> {
        create_bucket(self.backup(), ORIGIN).await?;
        for key in ORIGIN_KEYS {
            let id =
                self.begin(home, Action::Put(100), (key.to_owned(), Some("null".to_owned()))).id;
            self.backup()
                .client(0)
                .s3_ok(ORIGIN, S3Request::new(Method::PUT, key).bytes(data_of(id, 100)))
                .await?;
            let write = &mut self.ledger.borrow_mut().writes[id];
            (write.outcome, write.terms, write.time.end) =
                (Outcome::Acknowledged, 0..=0, self.now());
        }
        add_target(home, s3_target(ORIGIN, ORIGIN)?).await?;
        create_bucket(home, INCOMING).await?;
        start_import(home, BUCKET).await?;
        self.finish_import(home, BUCKET).await
    }
}

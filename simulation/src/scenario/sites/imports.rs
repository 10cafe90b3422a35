//! An import that runs during an incident. It has its own bucket, because a bucket with copies
//! cannot import.

use std::time::Duration;

use anyhow::{Context, ensure};
use http::Method;

use quorate_network::client::s3::S3Request;
use quorate_sync::bucket_import::ImportOptions;

use super::setup::{ORIGIN, ORIGIN_KEYS};
use super::{Run, SETTLE_TIMEOUT};
use crate::entropy::Seed;
use crate::sites::Site;

/// The bucket of the first site that imports during the first round.
pub(super) const INCOMING: &str = "incoming";
/// The time after which the operator repeats the request to finish, which restarts the comparison.
const COMPARISON_TIME: Duration = Duration::from_secs(5);

fn is_importing(site: &Site, bucket: &str) -> anyhow::Result<bool> {
    let bucket = site.node()?.registry().bucket(bucket).context("no bucket")?;
    Ok(!bucket.settings.subscriptions.is_empty())
}

pub(super) async fn start_import(site: &Site, bucket: &'static str) -> anyhow::Result<()> {
    let importer = site.services()?.importer().cloned().context("no importer")?;
    site.command(|node| async move {
        let bucket = node.registry().bucket(bucket).context("no bucket")?;
        importer.start(&bucket, ORIGIN, ImportOptions::default()).await?;
        anyhow::Ok(())
    })
    .await
}

impl Run {
    pub(super) async fn finish_import(&self, site: &Site, name: &str) -> anyhow::Result<()> {
        let finish = async || {
            let services = site.services()?;
            let bucket = services.node().registry().bucket(name).context("no bucket")?;
            let requested =
                services.importer().context("no importer")?.finish(&bucket, &[]).await.map(drop);
            let has_ended = async || {
                ensure!(!is_importing(site, name)?, "I8: still importing: {requested:?}");
                Ok(())
            };
            self.deployment.eventually(COMPARISON_TIME, has_ended).await
        };
        self.deployment.eventually(SETTLE_TIMEOUT, finish).await
    }

    /// Starts the import at a random time of the round.
    pub(super) async fn import_during_round(&self, site: &Site, seed: Seed) {
        self.pause(seed.of("import"), 0..6_000).await;
        let started = start_import(site, INCOMING).await;
        // The audit repeats a start that has failed, and then requires it to succeed.
        self.note(&format!("the import starts: {:?}", started.map_err(|it| it.to_string())));
    }

    /// Finishes the import, and compares its bucket with the origin.
    pub(super) async fn audit_import(&self, site: &Site) -> anyhow::Result<()> {
        let start = async || match is_importing(site, INCOMING)? {
            true => Ok(()),
            false => start_import(site, INCOMING).await,
        };
        self.deployment.eventually(SETTLE_TIMEOUT, start).await.context("I8: cannot import")?;
        self.finish_import(site, INCOMING).await?;
        for key in ORIGIN_KEYS {
            let read = site.client(0).s3_ok(INCOMING, S3Request::new(Method::GET, key)).await;
            let read =
                read.with_context(|| format!("I14: the import has finished without {key}"))?;
            self.ledger.borrow().identify(key, &read.body)?;
        }
        self.count("imports");
        Ok(())
    }
}

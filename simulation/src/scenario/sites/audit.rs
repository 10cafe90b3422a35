//! The audit that ends each round. It reads what every cluster stores, because requests to the
//! frontends would be forwarded to the home.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::TryStreamExt;
use http::{Method, StatusCode};

use quorate_base::types::Key;
use quorate_catalog::{LegalHold, ListVersions, ListedVersion, VersionEntry, VersionId};
use quorate_network::client::s3::S3Request;
use quorate_sync::sites::{ConflictAction, ConflictKind};

use super::features::Feature;
use super::ledger::{Action, Write, WriteId};
use super::model::{KeyModel, Version};
use super::operator::placement_at;
use super::{BUCKET, Run, SETTLE_TIMEOUT};
use crate::entropy::fnv1a;
use crate::sites::Site;

/// The versions of each key: the current one, and then the others, newest first.
pub(super) type Contents = BTreeMap<String, Vec<Version>>;

/// The time for which sites with empty backlogs may differ, because lifecycle rules keep running.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn versions_of<'a>(contents: &'a Contents, key: &str) -> &'a [Version] {
    contents.get(key).map_or(&[], Vec::as_slice)
}

pub(super) fn current_of<'a>(contents: &'a Contents, key: &str) -> Option<&'a Version> {
    versions_of(contents, key).first().filter(|version| version.data.is_some())
}

pub(super) async fn read_data(
    site: &Site,
    bucket: &str,
    (key, version): (&Key, Option<VersionId>),
) -> anyhow::Result<Vec<u8>> {
    let node = site.node()?;
    let bucket = node.registry().bucket(bucket).context("the bucket is missing")?;
    let mut reader = node.catalog.get_object(&bucket, key, version).await?;
    node.catalog.open_key(&bucket, key, &mut reader.head.encryption, None).await?;
    Ok(reader.read(0..reader.head.size).try_collect::<Vec<_>>().await?.concat())
}

pub(super) async fn list_versions(site: &Site, bucket: &str) -> anyhow::Result<Vec<ListedVersion>> {
    let (node, mut versions) = (site.node()?, Vec::new());
    let bucket = node.registry().bucket(bucket).context("the bucket is missing")?;
    let mut request = ListVersions { max: 1_000, ..ListVersions::default() };
    loop {
        let page = node.catalog.list_versions(&bucket, &request).await?;
        for entry in page.entries {
            let VersionEntry::Version(listed) = entry else { continue };
            versions.push(*listed);
        }
        let Some(next) = page.next else { return Ok(versions) };
        (request.after_key, request.after_version) = next;
    }
}

impl Run {
    /// Waits until the sites report that they are in sync.
    pub(super) async fn settle(&self) -> anyhow::Result<()> {
        // A change can move to a site that was already examined, so one pass proves nothing.
        let is_quiet = async || {
            self.check_quiet().await?;
            self.deployment.time.sleep(Duration::from_millis(500)).await;
            self.check_quiet().await
        };
        self.deployment
            .eventually(SETTLE_TIMEOUT, is_quiet)
            .await
            .context("I3: the sites do not settle")
    }

    pub(super) async fn audit(&self) -> anyhow::Result<()> {
        self.settle().await?;
        self.note("the audit starts");
        let contents = self.await_agreement().await?;
        let now = self.now();
        self.ledger.borrow_mut().audits.push(now);
        self.deployment.eventually(SETTLE_TIMEOUT, async || self.collect_conflicts().await).await?;
        for key in &self.keys() {
            let (ledger, versions) = (&self.ledger.borrow(), versions_of(&contents, key));
            self.judge(KeyModel { ledger, features: &self.features, key, versions, now }.check());
        }
        if self.features.has(Feature::Backup) {
            let backup = self.contents_at(self.backup(), BUCKET).await?;
            self.judge(self.check_backup(&contents, &backup));
        }
        if self.features.has(Feature::Events) {
            self.judge(self.check_events(&contents));
        }
        self.deployment
            .eventually(COMPARISON_TIMEOUT, async || self.check_verification().await)
            .await?;
        self.deployment.eventually(COMPARISON_TIMEOUT, async || self.audit_entries().await).await?;
        self.ledger.borrow_mut().audited = contents;
        Box::pin(self.audit_settings()).await?;
        self.check_revoked_keys().await
    }

    pub(super) fn keys(&self) -> BTreeSet<String> {
        self.ledger
            .borrow()
            .writes
            .iter()
            .filter(|it| !it.is_entry())
            .map(|write| write.key.clone())
            .collect()
    }

    /// Returns the contents on which the sites agree. Lifecycle rules can cause one short difference
    /// after another, so the comparison starts again for as long as it ends with a new one.
    async fn await_agreement(&self) -> anyhow::Result<Contents> {
        let deadline = self.now() + SETTLE_TIMEOUT;
        loop {
            let first = OnceCell::new();
            let compare = async || {
                let contents = self.agreed_contents().await;
                contents.inspect_err(|error| drop(first.set(error.to_string())))
            };
            match self.deployment.eventually(COMPARISON_TIMEOUT, compare).await {
                Err(last) if first.get() != Some(&last.to_string()) && self.now() < deadline => {}
                result => return result,
            }
        }
    }

    async fn agreed_contents(&self) -> anyhow::Result<Contents> {
        let home = self.home()?;
        let (placement, contents) =
            (placement_at(&home, BUCKET)?, self.contents_at(&home, BUCKET).await?);
        for site in self.sites().iter().filter(|site| placement.copies.contains(site.name)) {
            let copy = self.contents_at(site, BUCKET).await?;
            for key in contents.keys().chain(copy.keys()) {
                let (ours, theirs) = (versions_of(&contents, key), versions_of(&copy, key));
                ensure!(
                    ours == theirs,
                    "I14: in sync, but {key} is {ours:?} at {} and {theirs:?} at {}",
                    home.name,
                    site.name
                );
            }
        }
        Ok(contents)
    }

    pub(super) async fn contents_at(&self, site: &Site, bucket: &str) -> anyhow::Result<Contents> {
        let mut contents = Contents::new();
        for listed in list_versions(site, bucket).await? {
            let (head, mut data, mut checksum) = (listed.head, None, 0);
            if !listed.is_marker {
                let bytes = read_data(site, bucket, (&head.key, Some(listed.id))).await;
                let bytes = bytes.with_context(|| {
                    format!("I2: {} cannot read {:?} {}", site.name, head.key, listed.id)
                })?;
                data = Some(self.ledger.borrow().identify(head.key.as_str(), &bytes)?);
                checksum = fnv1a(&bytes);
            }
            let versions = contents.entry(head.key.as_str().to_owned()).or_default();
            let version = Version {
                id: listed.id.to_string(),
                data,
                checksum,
                etag: head.etag,
                tag: head.settings.tags.get("write").and_then(|id| id.parse().ok()),
                is_retained: head.lock.retention.is_some(),
                is_held: head.lock.hold == Some(LegalHold::On),
            };
            // A backup can retain a deleted version that is newer than the current one.
            versions.insert(if listed.is_latest { 0 } else { versions.len() }, version);
        }
        Ok(contents)
    }

    /// Reads the writes that `quorate site conflicts` lists.
    async fn collect_conflicts(&self) -> anyhow::Result<()> {
        if self.features.sites == 1 {
            return Ok(());
        }
        let sites = self.sites();
        let report = sites[0]
            .command(|node| async move { node.placements().conflicts(ConflictAction::List).await })
            .await?;
        ensure!(report.unreachable.is_empty(), "{:?} cannot list conflicts", report.unreachable);
        for conflict in
            report.conflicts.iter().filter(|it| it.kind == ConflictKind::Put && it.bucket == BUCKET)
        {
            let site =
                sites.iter().find(|site| site.name == conflict.site).context("no such site")?;
            let data = read_data(
                site,
                &conflict.saved_bucket,
                (&Key::new(conflict.saved_key.clone())?, None),
            )
            .await?;
            let id = self.ledger.borrow().identify(&conflict.key, &data)?;
            if self.ledger.borrow_mut().saved.insert(id) {
                self.count("conflicts");
            }
        }
        Ok(())
    }

    /// Returns whether the destroyed site may have sent a change of `key` only to the targets.
    pub(super) fn has_lost_write(&self, key: &str) -> bool {
        let ledger = self.ledger.borrow();
        let isolated = ledger.isolations.last().map(|it| it.time.start).unwrap_or_default();
        let at_risk = isolated.saturating_sub(Duration::from_secs(u64::from(self.plan.nodes) * 2));
        ledger.lost_site.is_some()
            && ledger.of(key).any(|it| !it.is_acknowledged() && it.time.end >= at_risk)
    }

    /// Checks the backup of which all sites have reported that it has caught up.
    fn check_backup(&self, contents: &Contents, backup: &Contents) -> anyhow::Result<()> {
        let is_plain = self.features.has(Feature::PlainBackup);
        for key in self.keys().iter().filter(|key| !self.has_lost_write(key)) {
            // Expiry is not replicated, and neither are the deletions that a rule excludes.
            let retains =
                self.features.expires(key) || !self.features.replicates_version_deletions();
            let objects = |contents| -> Vec<(Option<WriteId>, Option<WriteId>)> {
                let versions =
                    versions_of(contents, key).iter().take(if is_plain { 1 } else { usize::MAX });
                versions.filter(|it| it.data.is_some()).map(|it| (it.data, it.tag)).collect()
            };
            let (ours, theirs) = (objects(contents), objects(backup));
            let is_kept = {
                let ledger = self.ledger.borrow();
                ledger.of(key).any(|it| it.is_put() && it.is_acknowledged())
                    && !ledger.forfeited_keys.contains(key)
                    && !ledger
                        .of(key)
                        .any(|it| matches!(it.action, Action::Delete | Action::DeleteVersion))
            };
            ensure!(
                !(is_kept && theirs.is_empty()),
                "I2: no client deleted {key}, but it has no backup"
            );
            let is_undone =
                self.ledger.borrow().of(key).any(|it| it.action == Action::DeleteVersion);
            let is_complete = match retains {
                true => {
                    (is_plain && is_undone)
                        || ours.iter().all(|it| {
                            theirs.iter().any(|other| other == it || (is_undone && other.0 == it.0))
                        })
                }
                false => ours == theirs,
            };
            ensure!(
                is_complete,
                "I14: caught up, but {key} is {ours:?} and its backup is {theirs:?}"
            );
        }
        Ok(())
    }

    /// Checks that every PUT has an event, and that the greatest sequencer describes the final state.
    fn check_events(&self, contents: &Contents) -> anyhow::Result<()> {
        let mut events: BTreeMap<String, BTreeSet<(String, Option<String>)>> = BTreeMap::new();
        for body in self.deployment.internet.webhook_bodies() {
            let event: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            let field =
                |name: &str| event["Records"][0]["s3"]["object"][name].as_str().map(str::to_owned);
            if let (Some(key), Some(sequencer)) = (field("key"), field("sequencer")) {
                events
                    .entry(key.replace("%2F", "/"))
                    .or_default()
                    .insert((sequencer, field("eTag").filter(|it| !it.is_empty())));
            }
        }
        let ledger = self.ledger.borrow();
        for put in ledger
            .writes
            .iter()
            .filter(|it| it.is_put() && it.is_acknowledged() && it.etag.is_some() && !it.is_entry())
        {
            let sequencers = |write: &Write| -> Vec<&String> {
                let all = events.get(&write.key).into_iter().flatten();
                all.filter(|it| it.1.is_some() && it.1 == write.etag).map(|it| &it.0).collect()
            };
            let Some(last) = sequencers(put).pop() else {
                // The undelivered events of a destroyed site are lost.
                let is_recent = !ledger.has_audit_in(put.time.end..ledger.lost_at);
                ensure!(
                    ledger.lost_site == Some(put.site) && is_recent,
                    "I2: {put:?} has no event"
                );
                continue;
            };
            let mut earlier =
                ledger.of(&put.key).filter(|it| it.site == put.site && put.supersedes(it));
            let misplaced =
                earlier.find(|it| sequencers(it).first().is_some_and(|first| *first >= last));
            ensure!(
                misplaced.is_none(),
                "I3: the event of {put:?} is ordered before {misplaced:?}"
            );
        }
        if !self.features.versioning.is_never() || ledger.lost_site.is_some() {
            return Ok(());
        }
        for (key, events) in events.iter().filter(|(key, _)| !self.features.expires(key)) {
            let (last, current) =
                (events.last().and_then(|it| it.1.as_ref()), current_of(contents, key));
            ensure!(
                last == current.map(|it| &it.etag),
                "I3: {key} is {current:?}, but its events are {events:?}"
            );
        }
        Ok(())
    }

    async fn check_revoked_keys(&self) -> anyhow::Result<()> {
        let keys = self.ledger.borrow().revoked_keys.clone();
        for (site, key) in
            self.sites().iter().flat_map(|site| keys.iter().map(move |key| (site, key)))
        {
            // A valid key would learn that the bucket does not exist.
            let response =
                site.client(0).with_key(key).s3("missing", S3Request::bucket(Method::GET)).await?;
            ensure!(
                response.status == StatusCode::FORBIDDEN,
                "I4: the revoked key {key} is not rejected at {}",
                site.name
            );
        }
        Ok(())
    }
}

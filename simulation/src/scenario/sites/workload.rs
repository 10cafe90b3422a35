//! The S3 clients. Each site has one, which keeps writing to it whatever the operators do.

use std::time::Duration;

use anyhow::Context;
use http::{Method, StatusCode};

use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;

use super::features::{EXPIRING, Feature};
use super::ledger::{Action, Outcome, Write, data_of};
use super::responses::Attempt;
use super::{BUCKET, Run};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::{Client, Site};

/// The numbers of lines of an inline body, of a small extent and of a streamed extent.
const SIZES: [usize; 4] = [2, 2, 200, 700];
/// The number of versions that the changes of metadata concentrate on, so that sites collide.
const CONTESTED_VERSIONS: usize = 5;
/// The time for which a request with an unknown outcome may still take effect.
const LATE_EFFECT: Duration = Duration::from_secs(60);
const RETENTION: &str = "<Retention><Mode>COMPLIANCE</Mode>\
    <RetainUntilDate>2090-01-01T00:00:00Z</RetainUntilDate></Retention>";

/// The requests with which a client stores an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PutStyle {
    Plain,
    Append,
    Multipart,
    IfAbsent,
}

impl Run {
    /// Sends requests to `site` until the round ends.
    pub(super) async fn run_client(&self, site: &Site, seed: Seed) {
        for seed in (0..u64::MAX).map(|number| seed.with(number)) {
            self.pause(seed, 100..1_200).await;
            if !self.is_writing.get() {
                return;
            }
            if self.features.has(Feature::Entries) && seed.of("entry").happens(400) {
                let (action, key) = self.draw_entry_write(seed);
                self.write(site, seed, action, (key, None)).await;
            }
            let prefix = pick(seed.of("prefix"), &["", EXPIRING]);
            let key = format!("{prefix}key{}", seed.of("key").between(0, self.plan.keys.into()));
            match self.draw_action(seed) {
                None => {
                    let attempt = || Attempt { site, member: seed.0, started: self.now() };
                    self.judge(Box::pin(self.read(attempt(), &key)).await);
                    self.judge(Box::pin(self.list(attempt())).await);
                }
                Some(action @ (Action::Put(_) | Action::Delete)) => {
                    self.write(site, seed, action, (key, None)).await
                }
                Some(action) => {
                    if let Some(version) = self.draw_version(seed) {
                        self.write(site, seed, action, version).await;
                    }
                }
            }
        }
    }

    /// Returns the next write, or `None` for a read.
    fn draw_action(&self, seed: Seed) -> Option<Action> {
        let mut actions = vec![None, Some(Action::Delete)];
        actions.extend(SIZES.map(|lines| Some(Action::Put(lines))));
        let optional: [(bool, &[Action]); 3] = [
            (self.features.keeps_versions(), &[Action::DeleteVersion]),
            (self.features.has(Feature::Tags), &[Action::Tag, Action::Tag]),
            (self.features.has(Feature::Locks), &[Action::Retain, Action::Hold, Action::Release]),
        ];
        actions.extend(optional.iter().filter(|it| it.0).flat_map(|it| it.1).copied().map(Some));
        pick(seed.of("action"), &actions)
    }

    /// Returns a recent version that all sites may know.
    fn draw_version(&self, seed: Seed) -> Option<(String, Option<String>)> {
        let (ledger, now) = (self.ledger.borrow(), self.now());
        let is_shared = |write: &&Write| {
            !self.sites().iter().any(|it| ledger.is_hidden_from(write, it.name, now))
        };
        let puts = ledger
            .writes
            .iter()
            .rev()
            .filter(|it| it.is_put() && it.is_acknowledged() && !it.is_entry());
        let recent: Vec<&Write> = puts.filter(is_shared).take(CONTESTED_VERSIONS).collect();
        let put = (!recent.is_empty()).then(|| pick(seed.of("version"), &recent))?;
        Some((put.key.clone(), put.version.clone()))
    }

    /// Adds a write with an unknown outcome to the ledger.
    pub(super) fn begin(
        &self,
        site: &Site,
        action: Action,
        (key, version): (String, Option<String>),
    ) -> Write {
        let writes = &mut self.ledger.borrow_mut().writes;
        let write = Write {
            id: writes.len(),
            key,
            action,
            version,
            etag: None,
            site: site.name,
            terms: 0..=u64::MAX,
            time: self.now()..Duration::MAX,
            outcome: Outcome::Unknown,
        };
        writes.push(write.clone());
        write
    }

    pub(super) async fn write(
        &self,
        site: &Site,
        seed: Seed,
        action: Action,
        subject: (String, Option<String>),
    ) {
        if site.node().is_err() {
            return;
        }
        let (sites, mut write) = (self.sites(), self.begin(site, action, subject));
        let terms: Vec<_> = sites.iter().map(|site| terms_at(site).min().unwrap_or(0)).collect();
        let response = Box::pin(self.send(&site.client(seed.0), seed, &write)).await;
        write.time.end = self.now();
        match &response {
            Ok(response) if response.status.is_success() => {
                let server = response.header("x-quorate-served-by").unwrap_or(site.name.to_owned());
                for (site, before) in sites.iter().zip(terms).filter(|(it, _)| it.name == server) {
                    (write.site, write.terms) =
                        (site.name, before..=terms_at(site).max().unwrap_or(u64::MAX));
                }
                write.version = write.version.or(response.header("x-amz-version-id"));
                write.etag = response.header("etag").map(|etag| etag.replace('"', ""));
                write.outcome = Outcome::Acknowledged;
                self.count("acknowledged");
            }
            Ok(response)
                if response.status.is_client_error()
                    || response.header("x-quorate-outcome").as_deref() == Some("none") =>
            {
                write.outcome = Outcome::Rejected;
                self.count("rejected");
            }
            _ => {
                write.time.end += LATE_EFFECT;
                self.count("unknown");
            }
        }
        self.note(&format!("{write:?}"));
        self.ledger.borrow_mut().writes[write.id] = write.clone();
        let attempt = Attempt { site, member: seed.0, started: write.time.start };
        let style = if write.is_entry() || !write.is_put() {
            PutStyle::Plain
        } else {
            self.draw_style(seed)
        };
        let request = format!("write {} ({style:?} {action:?})", write.id);
        if let Some(answer) = self.answer((attempt, &request), &response) {
            self.judge(self.check_write(attempt, (&write, style), answer));
        }
    }

    fn uses(&self, feature: Feature, seed: Seed) -> bool {
        self.features.has(feature) && seed.of(&format!("{feature:?}")).happens(300)
    }

    fn draw_style(&self, seed: Seed) -> PutStyle {
        if self.uses(Feature::Appends, seed) {
            PutStyle::Append
        } else if self.uses(Feature::Multipart, seed) {
            PutStyle::Multipart
        } else if seed.of("condition").happens(200) {
            PutStyle::IfAbsent
        } else {
            PutStyle::Plain
        }
    }

    async fn send(
        &self,
        client: &Client,
        seed: Seed,
        write: &Write,
    ) -> anyhow::Result<HttpResponse> {
        let request = |method| {
            S3Request::new(method, &write.key).optional_query("versionId", write.version.as_deref())
        };
        let set = |name, xml: String| request(Method::PUT).query(name, "").bytes(xml);
        let hold =
            |status| set("legal-hold", format!("<LegalHold><Status>{status}</Status></LegalHold>"));
        if write.is_entry() {
            return super::entries::send(client, write).await;
        }
        let request = match write.action {
            Action::Put(lines) => {
                return self.put(client, seed, &write.key, data_of(write.id, lines)).await;
            }
            Action::Delete | Action::DeleteVersion => request(Method::DELETE),
            Action::Tag => {
                let tag = format!("<Tag><Key>write</Key><Value>{}</Value></Tag>", write.id);
                set("tagging", format!("<Tagging><TagSet>{tag}</TagSet></Tagging>"))
            }
            Action::Retain => set("retention", RETENTION.to_owned()),
            Action::Hold => hold("ON"),
            Action::Release => hold("OFF"),
            Action::Add => anyhow::bail!("an object is not a counter or a set"),
        };
        client.s3(BUCKET, request).await
    }

    async fn put(
        &self,
        client: &Client,
        seed: Seed,
        key: &str,
        data: String,
    ) -> anyhow::Result<HttpResponse> {
        let create = |method| match self.uses(Feature::Encryption, seed) {
            true => S3Request::new(method, key).header("x-amz-server-side-encryption", "AES256"),
            false => S3Request::new(method, key),
        };
        let request = match self.draw_style(seed) {
            PutStyle::Plain => create(Method::PUT),
            PutStyle::IfAbsent => create(Method::PUT).header("if-none-match", "*"),
            PutStyle::Multipart => {
                return upload(client, (BUCKET, key), create(Method::POST), data).await;
            }
            PutStyle::Append => {
                let current = client.s3(BUCKET, S3Request::new(Method::GET, key)).await?;
                match current.status {
                    StatusCode::OK => S3Request::new(Method::PUT, key)
                        .header("x-amz-write-offset-bytes", current.body.len().to_string()),
                    StatusCode::NOT_FOUND => create(Method::PUT),
                    _ => return Ok(current),
                }
            }
        };
        client.s3(BUCKET, request.bytes(data)).await
    }
}

/// Uploads `data` as one part, and returns the first unsuccessful response or else the last one.
pub(in crate::scenario) async fn upload(
    client: &Client,
    (bucket, key): (&str, &str),
    create: S3Request,
    data: String,
) -> anyhow::Result<HttpResponse> {
    let created = client.s3(bucket, create.query("uploads", "")).await?;
    if !created.status.is_success() {
        return Ok(created);
    }
    let upload = created.elements("UploadId").pop().context("no upload ID")?;
    let request = |method| S3Request::new(method, key).query("uploadId", &upload);
    let stored =
        client.s3(bucket, request(Method::PUT).query("partNumber", "1").bytes(data)).await?;
    if !stored.status.is_success() {
        return Ok(stored);
    }
    let etag = stored.header("etag").context("no ETag")?;
    let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
    let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
    let completed = client.s3(bucket, request(Method::POST).bytes(parts)).await?;
    // A slow completion reports its error in a response with the status 200.
    let is_late_error = completed.status.is_success() && !completed.elements("Code").is_empty();
    anyhow::ensure!(!is_late_error, "the completion failed: {:?}", completed.body);
    Ok(completed)
}

/// Returns the bucket's term at each running member of `site`.
pub(super) fn terms_at(site: &Site) -> impl Iterator<Item = u64> {
    site.cluster.members().into_iter().filter_map(|node| {
        let bucket = site.cluster.node(node)?.registry().bucket(BUCKET)?;
        Some(bucket.settings.placement.as_ref().map_or(0, |placement| placement.term))
    })
}

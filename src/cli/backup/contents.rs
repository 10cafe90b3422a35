//! The contents of a copy at one time: its versions, its entries, and their comparison with a bucket.

use std::collections::VecDeque;

use anyhow::{Context as _, bail, ensure};
use serde::Serialize;

use quorate_admin::admin_api::{ErrorKind, endpoints};
use quorate_base::types::Cut;
use quorate_macros::boxed;
use quorate_network::client::s3::{ArchiveArea, ListQuery, RemoteVersion, S3Client};
use quorate_sync::archive::ManifestBucket;

use crate::kv::history::History;
use crate::kv::source::{RecordSource, Scan};

use super::cluster::unless;
use super::store::Store;

/// The versions that a listing returns.
#[derive(Clone, Copy)]
pub(super) enum Selection {
    /// All versions and delete markers.
    All,
    /// The versions of an exact copy in one state.
    Past(Cut),
    /// The current objects, without their version IDs.
    Current,
}

/// The size of one state of a copy.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Survey {
    pub(super) versions: u64,
    pub(super) bytes: u64,
    /// The number of changes that are dated before the time, but arrived too late.
    #[serde(skip)]
    pub(super) late: u64,
    /// The last of those arrivals, in Unix time.
    #[serde(skip)]
    pub(super) last_arrival: u64,
}

/// A listing that holds one page. It is sorted by key, and from new to old within a key.
pub(super) struct Versions {
    pub(super) client: S3Client,
    selection: Selection,
    page: VecDeque<RemoteVersion>,
    /// The start of the next page. A listing of objects has its token in the first field.
    after: Option<(String, String)>,
    has_ended: bool,
    /// The totals of the pages that have been read.
    survey: Survey,
}

impl Versions {
    pub(super) fn new(client: S3Client, selection: Selection) -> Self {
        let (page, after, has_ended, survey) = Default::default();
        Self { client, selection, page, after, has_ended, survey }
    }

    #[boxed]
    async fn read_page(&mut self) -> anyhow::Result<()> {
        if matches!(self.selection, Selection::Current) {
            let continuation = self.after.as_ref().map(|it| it.0.as_str());
            let page =
                self.client.list_objects(ListQuery { continuation, ..<_>::default() }).await?;
            let (version_id, is_latest, is_delete_marker) = (String::new(), true, false);
            let current = |object| RemoteVersion {
                object,
                version_id: version_id.clone(),
                is_latest,
                is_delete_marker,
            };
            self.page.extend(page.objects.into_iter().map(current));
            self.after = page.next.map(|token| (token, String::new()));
            return Ok(());
        }
        let page = self.client.list_lifetimes("", self.after.as_ref()).await?;
        for listed in page.versions {
            let cut = if let Selection::Past(cut) = self.selection { Some(cut) } else { None };
            if let Some(arrival) = cut.and_then(|it| it.late_arrival(listed.lifetime)) {
                self.survey.late += 1;
                self.survey.last_arrival = self.survey.last_arrival.max(arrival);
            }
            self.page.extend(
                cut.is_none_or(|it| it.includes(listed.lifetime)).then_some(listed.version),
            );
        }
        self.after = page.next;
        Ok(())
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Option<RemoteVersion>> {
        while self.page.is_empty() && !self.has_ended {
            let read = self.read_page().await;
            read.with_context(|| format!("cannot list bucket {}", self.client.bucket()))?;
            self.has_ended = self.after.is_none();
            self.survey.versions += self.page.len() as u64;
            self.survey.bytes += self.page.iter().map(|it| it.object.size).sum::<u64>();
        }
        Ok(self.page.pop_front())
    }

    #[boxed]
    pub(super) async fn survey(mut self) -> anyhow::Result<Survey> {
        while self.next().await?.is_some() {}
        Ok(self.survey)
    }

    /// Checks that `restored` has these versions, and returns their number. It may have other noncurrent
    /// versions, because the backup may have expired them since.
    #[boxed]
    pub(super) async fn compare(mut self, mut restored: Self) -> anyhow::Result<u64> {
        let identity = |it: &RemoteVersion| {
            (it.object.key.clone(), it.version_id.clone(), it.object.size, it.object.etag.clone())
        };
        let mut expected = self.next().await?;
        while let Some(found) = restored.next().await? {
            match &expected {
                Some(version) if identity(version) == identity(&found) => {
                    expected = self.next().await?
                }
                Some(version) if version.object.key <= found.object.key && found.is_latest => break,
                _ if found.is_latest => bail!("{:?} did not exist at that time", found.object.key),
                _ => {}
            }
        }
        match expected {
            Some(version) => {
                bail!("{:?} is missing or differs from the backup", version.object.key)
            }
            None => Ok(self.survey.versions),
        }
    }
}

/// One state of a copy.
#[derive(Clone, Copy)]
pub(super) struct Contents<'a> {
    pub(super) backup: &'a Store,
    pub(super) bucket: &'a ManifestBucket,
    pub(super) cut: Cut,
}

impl<'a> Contents<'a> {
    /// Returns whether the copy has existed since that time. A replaced one would appear to be empty.
    #[boxed('a)]
    pub(super) async fn exists(self) -> anyhow::Result<bool> {
        let (copy, time) = (&self.bucket.copy, self.cut.time);
        if let Some(cluster) = self.backup.cluster.as_ref().filter(|_| self.bucket.is_exact) {
            let found = cluster.admin.json(endpoints::GET_BUCKET.operation, &[copy]).await;
            let created =
                unless(ErrorKind::NotFound, found)?.and_then(|it| it["created_unix_ms"].as_u64());
            return Ok(created.is_some_and(|it| it / 1_000 <= time));
        }
        ensure!(!self.bucket.is_exact, "the file of --backup needs all variables of 'quorate env'");
        // An archive of version 0.4.0 got this object first.
        let metadata = self.backup.s3(copy)?.archived(ArchiveArea::Metadata, Some(time));
        Ok(metadata.head_object("start", None).await?.is_some())
    }

    pub(super) fn versions(self) -> anyhow::Result<Versions> {
        let client = self.backup.s3(&self.bucket.copy)?;
        Ok(match self.bucket.is_exact {
            true => Versions::new(client, Selection::Past(self.cut)),
            false => Versions::new(
                client.archived(ArchiveArea::Objects, Some(self.cut.time)),
                Selection::Current,
            ),
        })
    }

    /// Returns the earlier states of the entries of an exact copy that have changed since.
    pub(super) async fn history(self) -> anyhow::Result<History> {
        let Store { addresses, owner, .. } = self.backup;
        History::after(
            self.cut.time,
            &self.bucket.copy,
            &addresses.s3_url,
            &addresses.signing(owner),
        )
        .await
    }

    pub(super) async fn entries(self) -> anyhow::Result<RecordSource> {
        let (Store { addresses, owner, .. }, copy) = (self.backup, &self.bucket.copy);
        if !self.bucket.is_exact {
            let client = self.backup.s3(copy)?.archived(ArchiveArea::Entries, Some(self.cut.time));
            return Ok(RecordSource::archive(client));
        }
        let mut scan = Scan::new(&addresses.kv(owner), copy)?;
        scan.history = Some(self.history().await?);
        Ok(RecordSource::Scan(Box::new(scan)))
    }
}

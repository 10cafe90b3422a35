//! The backfill of key-value entries, and the record of whether a subscription has all of them.
//!
//! Each subscription that stores a copy has one registry document. A missing document starts a
//! backfill, so a bucket that was replicated by an earlier release is completed after the upgrade.
//!
//! # Invariants
//! 1. The dispatcher discards an entry only after the document says that entries were left out.
//! 2. Only the start of a new backfill clears that statement.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::codec::Crc32c;
use quorate_base::env::deadline_in;
use quorate_base::env::mutation::has_bug;
use quorate_catalog::{Catalog, CatalogError, ENTRY_COVERAGE_PREFIX};
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, RegistryError};

use super::backfill::common_prefix;
use super::exact::EntryObstacle;
use super::metrics::{BACKFILL_QUEUED, ENTRIES_SKIPPED};

/// The time after which a backfill stores its position.
const STEP_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Document {
    /// The subscription's `covers_since` when the backfill started. A resync changes it.
    requested_unix_ms: u64,
    /// The checksum of the prefixes that the backfill covers, or `None` before it has started.
    prefixes: Option<u32>,
    /// The start of the next page, or `None` if every entry has been queued.
    next: Option<Vec<u8>>,
    left_out: Option<EntryObstacle>,
}

/// The access to the document of one subscription.
#[derive(Clone, Copy)]
pub(super) struct EntryCoverage<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) bucket: &'a BucketRecord,
    pub(super) subscription: &'a Subscription,
}

impl EntryCoverage<'_> {
    pub(super) fn document_name(self) -> String {
        format!("{ENTRY_COVERAGE_PREFIX}{}:{}", self.bucket.id, self.subscription.id)
    }

    fn prefixes(self) -> Option<u32> {
        let rules = self
            .subscription
            .replication_rules()
            .iter()
            .filter(|it| it.enabled && it.tags.is_empty());
        let bytes: Vec<u8> = rules.flat_map(|rule| rule.prefix.bytes().chain([0xff])).collect();
        Some(Crc32c::of(&bytes).0)
    }

    /// Returns the document, unless a resync or a change of the rules has outdated it.
    fn current(self) -> Option<Document> {
        let stored = self.catalog.registry().document::<Document>(&self.document_name()).ok()??;
        let is_current = stored.prefixes == self.prefixes()
            && [0, stored.requested_unix_ms].contains(&self.subscription.covers_since.0);
        is_current.then(|| Document::clone(&stored))
    }

    /// Returns whether the backfill has nothing left to do.
    pub(super) fn is_finished(self) -> bool {
        self.current().is_some_and(|it| it.next.is_none() || it.left_out.is_some())
            || has_bug("entries-not-backfilled")
    }

    /// Returns the reason for which an entry was discarded since the last backfill started.
    pub(super) fn left_out(self) -> Option<EntryObstacle> {
        self.current()?.left_out
    }

    /// Records that an entry is about to be discarded.
    pub(super) async fn leave_out(self, obstacle: EntryObstacle) -> Result<(), RegistryError> {
        if self.left_out() != Some(obstacle) {
            self.edit(|document| document.left_out = Some(obstacle)).await?;
        }
        ENTRIES_SKIPPED.with_label_values(&[&self.subscription.target]).inc();
        Ok(())
    }

    /// Queues existing entries for about a second.
    pub(super) async fn advance(self) -> Result<(), CatalogError> {
        let Self { catalog, bucket, subscription } = self;
        let mut own = match self.current() {
            Some(document) => document,
            None => self.restart().await?,
        };
        let (clock, start) = (&*catalog.coordinator().context().clock, own.next.clone());
        let deadline = deadline_in(clock, STEP_TIME);
        while let Some(from) = own.next.take_if(|_| clock.monotonic() < deadline) {
            let range = (common_prefix(subscription), Bytes::from(from));
            let (count, next) =
                Box::pin(catalog.kv().queue_entries(bucket, subscription, range)).await?;
            BACKFILL_QUEUED.inc_by(count);
            own.next = next.map(Vec::from);
        }
        let save = self.edit(|it| {
            if (it.requested_unix_ms, it.prefixes, &it.next)
                == (own.requested_unix_ms, own.prefixes, &start)
            {
                it.next.clone_from(&own.next);
            }
        });
        Ok(save.await?)
    }

    async fn restart(self) -> Result<Document, RegistryError> {
        // After the fence, every write is either found by the scan or queued by its writer.
        Box::pin(self.catalog.registry().change_settings_fenced(self.bucket, |_| Ok(()))).await?;
        let requested_unix_ms = self.subscription.covers_since.0;
        let new = Document {
            requested_unix_ms,
            prefixes: self.prefixes(),
            next: Some(Vec::new()),
            left_out: None,
        };
        self.edit(|document| document.clone_from(&new)).await?;
        Ok(new)
    }

    async fn edit(self, edit: impl Fn(&mut Document) + Send + Sync) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<Document>| {
            edit(stored.get_or_insert_default());
            Ok(())
        };
        Box::pin(self.catalog.registry().change_document(&self.document_name(), change)).await
    }
}

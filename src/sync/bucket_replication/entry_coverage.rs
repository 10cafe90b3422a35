//! The backfill of key-value entries, and the record of whether a subscription has all of them.
//!
//! Each subscription that stores a copy has one registry document. A missing document starts a
//! backfill, so a bucket that was replicated by an earlier release is completed after the upgrade.
//!
//! # Invariants
//! 1. The dispatcher discards an entry only after the document says that entries were left out.
//! 2. Only the start of a new backfill clears that statement.
//! 3. No deletion is discarded once the target may store entries, because no backfill repeats it.
//! 4. A page of keys with siblings is *confirmed* if it was read from all replicas while no hint
//!    existed. Other pages can lack a write at a sloppy level, so they are scanned again.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::codec::Crc32c;
use quorate_base::env::deadline_in;
use quorate_catalog::{Catalog, CatalogError};
use quorate_cluster::tables::Level;
use quorate_registry::settings::{KvMode, Subscription};
use quorate_registry::{BucketRecord, RegistryError};
use quorate_values::{ENTRY_COVERAGE_PREFIX, Values};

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
    /// The start of the first page that was queued but is not confirmed.
    #[serde(default)]
    unconfirmed: Option<Vec<u8>>,
    /// Whether the fence was repeated for the nodes that were down at the start.
    #[serde(default)]
    is_fenced_again: bool,
    left_out: Option<EntryObstacle>,
    /// Whether the target may store entries. A new backfill keeps this field.
    #[serde(default)]
    has_sent: bool,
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
    }

    /// Returns whether some pages must be scanned again.
    pub(super) fn needs_confirmation(self) -> bool {
        self.current().is_some_and(|it| it.unconfirmed.is_some() && it.left_out.is_none())
    }

    /// Returns whether the target may store entries.
    pub(super) fn has_sent(self) -> bool {
        let stored = self.catalog.registry().document::<Document>(&self.document_name());
        stored.ok().is_none_or(|stored| stored.is_some_and(|it| it.has_sent))
    }

    /// Records that the target may store entries.
    pub(super) async fn start_sending(self) -> Result<(), RegistryError> {
        self.edit(|document| document.has_sent = true).await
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
        let start = match self.current() {
            Some(document) => document,
            None => self.restart().await?,
        };
        let (clock, mut own) = (&*self.catalog.coordinator().context().clock, start.clone());
        let deadline = deadline_in(clock, STEP_TIME);
        while let Some(from) = own.next.take_if(|_| clock.monotonic() < deadline) {
            if self.bucket.settings.kv == KvMode::Siblings && own.unconfirmed.is_none() {
                if self.catalog.kv().are_all_hints_delivered().await
                    && let Ok(next) = self.queue_page(&from, Level::All).await
                {
                    own.next = next;
                    continue;
                }
                own.unconfirmed = Some(from.clone());
            }
            own.next = self.queue_page(&from, Level::Strict).await?;
        }
        Ok(self.save_progress(&start, &own).await?)
    }

    /// Scans unconfirmed pages for about a second. Returns false if that must wait for a node.
    pub(super) async fn confirm(self) -> Result<bool, CatalogError> {
        let Some(start) = self.current() else { return Ok(false) };
        if !self.catalog.kv().are_all_hints_delivered().await {
            return Ok(false);
        }
        let (clock, mut own) = (&*self.catalog.coordinator().context().clock, start.clone());
        if own.is_fenced_again {
            let deadline = deadline_in(clock, STEP_TIME);
            while let Some(from) = own.unconfirmed.take_if(|_| clock.monotonic() < deadline) {
                own.unconfirmed = self.queue_page(&from, Level::All).await?;
            }
        } else {
            self.fence().await?;
            own.is_fenced_again = true;
        }
        self.save_progress(&start, &own).await?;
        Ok(true)
    }

    /// Queues one page, and returns the start of the next one.
    async fn queue_page(self, from: &[u8], level: Level) -> Result<Option<Vec<u8>>, CatalogError> {
        let Self { catalog, bucket, subscription } = self;
        let range = (common_prefix(subscription), Bytes::copy_from_slice(from));
        let (count, next) = catalog.kv().queue_entries(bucket, subscription, range, level).await?;
        BACKFILL_QUEUED.inc_by(count);
        Ok(next.map(Vec::from))
    }

    /// Stores the positions of `own`, unless the backfill has moved or restarted since `start`.
    async fn save_progress(self, start: &Document, own: &Document) -> Result<(), RegistryError> {
        let save = self.edit(|it| {
            if (it.requested_unix_ms, it.prefixes, &it.next, &it.unconfirmed)
                == (start.requested_unix_ms, start.prefixes, &start.next, &start.unconfirmed)
            {
                *it = Document { left_out: it.left_out, has_sent: it.has_sent, ..own.clone() };
            }
        });
        save.await
    }

    /// Ensures that every write is either found by a later scan or queued by its writer.
    async fn fence(self) -> Result<(), RegistryError> {
        self.catalog.registry().change_settings_fenced(self.bucket, |_| Ok(())).await.map(drop)
    }

    async fn restart(self) -> Result<Document, RegistryError> {
        self.fence().await?;
        let requested_unix_ms = self.subscription.covers_since.0;
        let new = Document {
            requested_unix_ms,
            prefixes: self.prefixes(),
            next: Some(Vec::new()),
            ..Document::default()
        };
        self.edit(|it| *it = Document { has_sent: it.has_sent, ..new.clone() }).await?;
        Ok(new)
    }

    async fn edit(self, edit: impl Fn(&mut Document) + Send + Sync) -> Result<(), RegistryError> {
        let change = |stored: &mut Option<Document>| {
            edit(stored.get_or_insert_default());
            Ok(())
        };
        self.catalog.registry().change_document(&self.document_name(), change).await
    }
}

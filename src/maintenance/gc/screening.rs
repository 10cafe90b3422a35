//! The reference check of a whole batch of keys, in two requests to each replica. It settles the
//! common case, which is a key without uploads, versions or a manifest. The other keys are checked
//! one by one in [`key_references`](super::key_references).
//!
//! # Invariants
//! 1. Every replica has reported a key's uploads before any replica reads its object record, because
//!    a completion moves references from the upload to the record.
//! 2. A missing response settles nothing.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::handles::GarbageCollector;
use quorate_base::codec::decode_format;
use quorate_base::consensus::majority;
use quorate_base::env::mutation::has_bug;
use quorate_base::types::{ExtentId, SortedSet};
use quorate_catalog::stored::{ObjectRow, object_row_of, uploads_of_key};
use quorate_cluster::tables::{RowKey, TableId};

use super::collector::DueEntries;
use super::key_references::KeyReferences;

/// The result of screening one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Screening {
    /// Any row may reference the due extents.
    Unknown,
    /// Only the object record or a version may reference the due extents.
    NoUploads,
    /// No row references a due extent or a manifest.
    Unreferenced,
}

/// The results for a batch.
pub(super) struct Screened {
    pub(super) keys: Vec<Screening>,
    /// Whether a replica failed or was slow.
    pub(super) is_delayed_by_peer: bool,
}

impl GarbageCollector {
    /// Screens the keys whose due entries are all extents.
    pub(super) async fn screen(&self, due: &[DueEntries]) -> Screened {
        let mut screened =
            Screened { keys: vec![Screening::Unknown; due.len()], is_delayed_by_peer: false };
        if !has_bug("free-unasked") {
            self.screen_uploads(due, &mut screened).await;
            self.screen_records(due, &mut screened).await;
        }
        screened
    }

    async fn screen_uploads(&self, due: &[DueEntries], screened: &mut Screened) {
        let mut prefixes = Vec::new();
        for key in due {
            for sort in uploads_of_key(&key.object.sort) {
                let routing = key.object.routing.clone();
                prefixes.push((RowKey { table: TableId::Uploads, routing, sort }, key.n));
            }
        }
        let mut batch = self.catalog.coordinator().batch(prefixes);
        let are_empty = batch.confirm_empty().await;
        screened.is_delayed_by_peer |= batch.is_delayed_by_peer;
        for ((key, are_empty), screening) in
            due.iter().zip(are_empty.chunks(2)).zip(&mut screened.keys)
        {
            let has_no_uploads = !are_empty.contains(&false);
            // Processing another kind of entry changes the rows of the key.
            if has_no_uploads && key.extents().count() == key.rows.len() {
                *screening = Screening::NoUploads;
            }
        }
    }

    async fn screen_records(&self, due: &[DueEntries], screened: &mut Screened) {
        let is_simple = |index: &usize| {
            screened.keys[*index] == Screening::NoUploads
                && !self.may_be_unlinked(&due[*index].object)
        };
        let keys: Vec<usize> = (0..due.len()).filter(is_simple).collect();
        let rows = keys.iter().map(|&it| (object_row_of(&due[it].object), due[it].n)).collect();
        let mut batch = self.catalog.coordinator().batch(rows);
        let records = batch.read_all().await;
        screened.is_delayed_by_peer |= batch.is_delayed_by_peer;
        for (index, records) in keys.into_iter().zip(records) {
            let is_unreferenced = all_references(&records).is_some_and(|referenced| {
                !due[index].extents().any(|it| referenced.contains(&it.extent.id))
            });
            // Versioning may have been enabled during the read.
            if is_unreferenced && !self.may_be_unlinked(&due[index].object) {
                screened.keys[index] = Screening::Unreferenced;
            }
        }
    }
}

/// Returns the extents that any replica's object record references. Returns `None` if no record is
/// on a majority, or if a record leads to further references.
fn all_references(records: &[Option<Bytes>]) -> Option<BTreeSet<ExtentId>> {
    let distinct: SortedSet<&Option<Bytes>> = records.iter().collect();
    let agreeing = distinct.iter().map(|one| records.iter().filter(|it| it == one).count());
    agreeing.max().filter(|count| *count >= majority(records.len()))?;
    let mut references = KeyReferences::default();
    for record in distinct.into_iter().flatten() {
        let row =
            decode_format::<ObjectRow>(record).ok().filter(|it| it.version_state.is_none())?;
        references.add_optional(row.object.as_ref().map(|live| &live.body));
    }
    references.manifests.is_empty().then_some(references.direct)
}

//! An object moves to another storage class: its bytes are stored anew as the class wants them, then its record names
//! these. All else stays: ETag, dates, versions, locks, tags.
//!
//! The bytes are moved as they are stored, so no key is needed for encrypted ones. Extents go a few at a time, each
//! group with a change of the record of its own: what is done is not done again, however large the object is.
//!
//! # What can go wrong, and what answers it
//! - *The object is written anew or deleted meanwhile.* The record that is changed must name the very bytes that were
//!   read; the new ones belong to nothing then, and are collected as those of any put that broke off.
//! - *This node dies in the middle.* The same; the next look goes on behind the last group.
//! - *Somebody reads the object.* The bytes that lost their name are kept for the read grace, as after a put.
//! - *An owner has not got its part of the new bytes yet.* The old ones keep their name until all have it.
//! - *Owners are away, so that the code cannot be had now.* The object stays in its class until the next look.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;

use crate::blob::{CHUNK_BYTES, ExtentRef, NewBytes, Share};
use crate::catalog::error::CatalogError;
use crate::catalog::head::NewHead;
use crate::catalog::rows::{BodyPlace, LiveObject, ObjectRow, VersionId};
use crate::catalog::service::Catalog;
use crate::catalog::versions::ListedVersion;
use crate::causality::HybridTime;
use crate::directory::BucketRecord;
use crate::directory::settings::StorageClass;
use crate::env::{UnixMillis, deadline_in, probe};
use crate::replication::{Outcome, Want};
use crate::types::{Code, Key};

/// So long extents are stored anew before the object names them: owners refuse what was begun much earlier.
const GROUP_MAX: Duration = Duration::from_secs(60);

/// How long the owners of a new extent may take until the last has its part.
const PROOF_MAX: Duration = Duration::from_secs(30);
const PROOF_AGAIN: Duration = Duration::from_millis(250);

/// The version that moves.
#[derive(Clone, Copy)]
pub(in crate::catalog) struct Subject<'a> {
    pub(in crate::catalog) bucket: &'a BucketRecord,
    pub(in crate::catalog) key: &'a Key,
    pub(in crate::catalog) version: Option<VersionId>,
}

/// Whether an extent is to be stored anew, for a class of that code. Short ones stay copies.
fn is_to_move(extent: &ExtentRef, code: Option<Code>) -> bool {
    let is_long = |code: Code| extent.length.div_ceil(CHUNK_BYTES as u64) >= code.data() as u64;
    extent.code != code && code.is_none_or(is_long)
}

fn not_now(reason: &str) -> CatalogError {
    let reason = format!("the object cannot be stored in the form of its class yet: {reason}");
    CatalogError::Unavailable { outcome: Outcome::None, reason }
}

impl Catalog {
    /// Moves a version to another storage class, if it is still what was listed.
    ///
    /// # Errors
    /// [`CatalogError::ConditionFailed`] if it was written anew since, [`CatalogError::Class`] if there are too
    /// few nodes for the class, those of [`Catalog::head_object`]; unavailable if its bytes cannot be had, or not be
    /// stored in that way now.
    pub(in crate::catalog) async fn move_to_class(
        &self,
        bucket: &BucketRecord,
        listed: &ListedVersion,
        class: StorageClass,
    ) -> Result<(), CatalogError> {
        let code = self.code_of(class, bucket)?;
        let key = &listed.head.key;
        let version = bucket.is_versioned().then_some(listed.id);
        let subject = Subject { bucket, key, version };
        loop {
            let found = self.find_version(bucket, key, subject.version, Want::Record).await?;
            if found.object.class == class {
                return Ok(());
            }
            // Its time was judged by what was listed.
            let head = found.head(key);
            if (head.modified, &head.etag) != (listed.head.modified, &listed.head.etag) {
                return Err(CatalogError::ConditionFailed);
            }
            // Before the first byte is stored: owners refuse records of bytes that may be collected.
            let begun = self.coordinator.site().beginning();
            let bytes = self.new_bytes_of(class, bucket, key, begun)?;
            let mut extents = match &found.object.body {
                // They lie with their record, whatever the class.
                BodyPlace::Inline { .. } | BodyPlace::Attached(_) => Vec::new(),
                place => self.extents_of(bucket, place).await?,
            };
            let moved = self.store_group_anew(&bytes, &mut extents, code).await?;
            let is_last = !extents.iter().any(|extent| is_to_move(extent, code));
            let body = match moved {
                true => self.place(bytes, extents).await?,
                false => found.object.body.clone(),
            };
            probe::crash_point("bytes stored in another class, record not changed");
            let before = found.object.body;
            let change = move |live: &LiveObject| {
                if live.body != before {
                    return Err(CatalogError::ConditionFailed);
                }
                let class = if is_last { class } else { live.class };
                Ok(LiveObject { body: body.clone(), class, ..live.clone() })
            };
            self.rename_bytes(subject, change, begun).await?;
            if is_last {
                probe::sometimes("an object moves to another storage class");
                return Ok(());
            }
        }
    }

    /// Stores those of these extents anew that are to have that code, as many as the time allows. Returns whether any
    /// was.
    async fn store_group_anew(
        &self,
        bytes: &NewBytes,
        extents: &mut [ExtentRef],
        code: Option<Code>,
    ) -> Result<bool, CatalogError> {
        let clock = Arc::clone(&self.coordinator.site().clock);
        let until = deadline_in(&*clock, GROUP_MAX);
        let mut moved = false;
        for extent in extents {
            if !is_to_move(extent, code) {
                continue;
            }
            if moved && clock.monotonic() >= until {
                break;
            }
            let copy = self.copy_extent(bytes.clone(), *extent).await?;
            if copy.code != code {
                self.blobs.discard(vec![copy], bytes);
                return Err(not_now("too many of its nodes are down"));
            }
            *extent = copy;
            moved = true;
        }
        Ok(moved)
    }

    /// Copies one extent and waits until all its nodes have their part of the copy. The copy is stored as replicas if
    /// the code of `bytes` cannot be written now.
    pub(in crate::catalog) async fn copy_extent(
        &self,
        bytes: NewBytes,
        extent: ExtentRef,
    ) -> Result<ExtentRef, CatalogError> {
        let bytes = self.with_code_in_use(bytes).await;
        let n = bytes.n;
        let mut writer = self.blobs.writer(bytes.clone());
        let mut old = self.blobs.read(&[extent], n, 0..extent.length);
        while let Some(piece) = old.next().await {
            writer.push(piece?).await?;
            let pause = u64::from(self.coordinator.replica().pause_millis());
            self.coordinator.site().clock.sleep(Duration::from_millis(pause)).await;
        }
        let new = match writer.finish().await?[..] {
            [new] if new.length == extent.length => new,
            _ => return Err(not_now("it was cut otherwise")),
        };
        let stored = self.await_all_shares(new, n).await;
        if stored.is_err() {
            self.blobs.discard(vec![new], &bytes);
        }
        stored.map(|()| new)
    }

    /// Waits until every node of `extent` has its part, except nodes that the operator has given up.
    async fn await_all_shares(&self, extent: ExtentRef, n: usize) -> Result<(), CatalogError> {
        let clock = &self.coordinator.site().clock;
        let until = deadline_in(&**clock, PROOF_MAX);
        let routing = Bytes::copy_from_slice(extent.id.as_bytes());
        loop {
            let shares = self.blobs.shares(extent, &routing, n).await?;
            let layout = self.coordinator.layout()?;
            let is_there = |share: &Share| matches!(share, Share::Copy | Share::Fragment(_));
            let lost = &layout.course().lost;
            if shares.iter().all(|(node, share)| is_there(share) || lost.contains(node)) {
                return Ok(());
            }
            if clock.monotonic() >= until {
                return Err(not_now("an owner has no part of it yet"));
            }
            clock.sleep(PROOF_AGAIN).await;
        }
    }

    /// Changes the record of a version that names its bytes. Everything that clients see of it but its class stays.
    pub(in crate::catalog) async fn rename_bytes(
        &self,
        Subject { bucket, key, version }: Subject<'_>,
        change: impl Fn(&LiveObject) -> Result<LiveObject, CatalogError> + Send + Sync + 'static,
        begun: HybridTime,
    ) -> Result<(), CatalogError> {
        if bucket.is_versioned() {
            let changed = self.change_version(bucket, key, version, Arc::new(change), begun).await;
            return changed.map(drop);
        }
        let make = move |standing: Option<&ObjectRow>, inline: &Bytes| {
            let row = standing.ok_or(CatalogError::NoSuchKey)?;
            let mut live = change(row.object.as_ref().ok_or(CatalogError::NoSuchKey)?)?;
            live.settings.written.get_or_insert(UnixMillis(row.written().millis()));
            live.first = Some(row.first_write());
            Ok(NewHead { object: Some(live), inline: inline.clone(), ..NewHead::default() })
        };
        self.change_in_place(bucket, key, Arc::new(make), begun).await.map(drop)
    }
}

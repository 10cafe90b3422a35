//! Completing a multipart upload: one object made of its parts.
//!
//! # What can go wrong, and what answers it
//! - *The gateway dies between the two steps.* What is to be made was written down first: a
//!   repeated completion, an abort, or the collector makes it.
//! - *A completion is repeated after a later write of the key.* The head that stands tells: it was
//!   not there when the completion began, or is stamped above its beginning. The object counts as
//!   made and overwritten, and the later write stays.
//! - *What stood before has other tags or headers since.* It is still what stood before: heads are told
//!   apart by the write that brought their bytes.
//! - *The bucket is sloppy, and one owner has not heard.* Whether a completion found half done went
//!   further is asked of the owners themselves, a majority of them.
//! - *Two nodes finish one completion in a strong bucket.* The round that writes the head sees what
//!   stands: the object itself, or what stood before the completion began, and only that is replaced.
//! - *Something else stands by then.* Whoever began the completion replaces that too, unless the upload
//!   was marked meanwhile. Who found it begun cannot tell whether the object was made and overwritten:
//!   it makes none, closes the upload, and says that the outcome is unknown, then and ever after.
//! - *The object was made and deleted, and that is purged by then.* Nothing stands, as if it had never
//!   been made. Who found the completion begun writes it as of that beginning: the owners closed that
//!   time before they purged anything of it, and refuse.
//! - *Something newer stands on one owner alone.* Reads bring it to the others; until it is there, who
//!   found the completion begun makes nothing.
//! - *Another completion, or an abort, closes the upload while the parts are put together.* Their
//!   bytes are kept for the read grace; whoever takes longer reads them again, and what stands
//!   after the first step is what is made.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;

use crate::catalog::error::CatalogError;
use crate::catalog::head::{NewHead, PutReceipt};
use crate::catalog::keys::upload_row;
use crate::catalog::objects::new_bytes;
use crate::catalog::records::{NewObject, ObjectHead, UploadSummary};
use crate::catalog::rows::{LiveObject, ObjectRow, UploadKind, UploadRow, UploadState};
use crate::catalog::versions::started;
use crate::causality::{HybridTime, Stamp};
use crate::directory::BucketRecord;
use crate::env::mutation::{Mutation, is_planted};
use crate::env::{UnixMillis, probe};
use crate::replication::{HeldBy, Level, Order, Outcome, Record, Served};
use crate::types::{Key, UploadId};

use super::assembly::{Completion, same_parts};
use super::handle::Uploads;
use super::standing::StandingHead;
use super::whole_checksum::same_checksum;

/// Attempts to put parts together before their bytes could be taken back.
const ASSEMBLIES_MAX: usize = 3;

/// Whether a completion was begun by this request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    /// It was.
    First,
    /// It was found begun.
    Again,
}

/// An upload as it was started.
#[derive(Clone, Debug)]
pub(super) struct Started {
    pub(super) initiated: UnixMillis,
    pub(super) object: NewObject,
}

impl Started {
    /// The upload in that state.
    pub(super) fn come_to(self, state: UploadState) -> UploadKind {
        UploadKind::Upload { initiated: self.initiated, object: self.object, state }
    }
}

/// A completion whose first step is durable.
struct Begun {
    upload: UploadId,
    attempt: Attempt,
    started: Started,
    /// The object that is to be made.
    live: LiveObject,
    /// The write that had brought what stood under the key before.
    base: Option<Order>,
    /// When the first step was taken.
    stamp: Stamp,
}

impl Uploads<'_> {
    /// Makes an object of parts, if what stands under the key is as the client demands; repeated, it returns the
    /// same.
    ///
    /// # Errors
    /// [`CatalogError::InvalidPart`], [`CatalogError::InvalidPartOrder`],
    /// [`CatalogError::PartTooSmall`], [`CatalogError::NoSuchUpload`], or unavailable;
    /// [`CatalogError::ChecksumMismatch`], or [`CatalogError::Refused`] if the checksum cannot be verified.
    /// If the condition does not hold, those of [`Catalog::put_object`]: the upload then stays open.
    pub async fn complete(
        self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        asked: Completion,
    ) -> Result<PutReceipt, CatalogError> {
        let (row, served) = self.read_upload(bucket, key, upload).await?;
        let UploadKind::Upload { initiated, object, state } = row.kind else {
            return Err(CatalogError::NoSuchUpload);
        };
        if state == UploadState::Open && object.late_generation().is_some() {
            let open =
                UploadSummary { key: key.clone(), upload, initiated, object: object.clone() };
            Box::pin(self.encrypt_plaintext_parts(bucket, open, &asked.parts)).await?;
        }
        let started = Started { initiated, object };
        match state {
            UploadState::Aborted => Err(CatalogError::NoSuchUpload),
            UploadState::Completed { overtaken: true, .. } => Err(nobody_can_tell(upload)),
            UploadState::Completed { head, modified, .. } => {
                same_parts(&head, &asked.parts)?;
                same_checksum(&head.all_checksums(), asked.checksum.as_ref())?;
                let version = self.catalog.version_made_of(bucket, key, &head).await?;
                Ok(PutReceipt { head: ObjectHead { version, ..head.head(key, modified) }, served })
            }
            UploadState::Completing { head, .. } => {
                probe::sometimes("a completion is taken up again");
                same_parts(&head, &asked.parts)?;
                same_checksum(&head.all_checksums(), asked.checksum.as_ref())?;
                let made = Box::pin(self.go_on(bucket, key, upload, None)).await;
                made.map_err(CatalogError::after_a_durable_step)
            }
            UploadState::Open if !asked.condition.is_always() => {
                let notes = row.conditional.len();
                Box::pin(self.complete_at_once(bucket, key, upload, started, notes, asked)).await
            }
            UploadState::Open => {
                let row = self.begin_completion(bucket, key, upload, started, &asked).await?;
                let made = Box::pin(self.go_on(bucket, key, upload, Some(row))).await;
                made.map_err(CatalogError::after_a_durable_step)
            }
        }
    }

    /// The answer to a completion whose object was made before. If that cannot be read, the outcome is
    /// unknown to the client, and never that nothing was done.
    pub(super) async fn made_before(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        live: &LiveObject,
    ) -> Result<PutReceipt, CatalogError> {
        let unknown = CatalogError::after_a_durable_step;
        let standing = self.standing_head(bucket, key).await.map_err(unknown)?;
        let own = standing.filter(|head| head.upload == live.upload);
        // If it was overwritten or deleted since, nobody knows when it was made.
        let now = self.catalog.coordinator.site().clock.wall();
        let modified = own.map_or(now, |head| head.modified);
        let served = Served { level: bucket.level, degraded: false };
        let version = self.catalog.version_made_of(bucket, key, live).await.map_err(unknown)?;
        Ok(PutReceipt { head: ObjectHead { version, ..live.head(key, modified) }, served })
    }

    /// Marks an upload whose object is there.
    pub(super) async fn mark_completed(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        started: Started,
        live: LiveObject,
        receipt: &PutReceipt,
    ) -> Result<(), CatalogError> {
        let (head, modified) = (Box::new(live), receipt.head.modified);
        let kind = started.come_to(UploadState::Completed { head, modified, overtaken: false });
        let (row, begun) = (upload_row(bucket, key, upload), self.catalog.coordinator.site().now());
        self.write_upload(bucket, &row, kind, begun).await.map(drop)
    }

    /// The first step: writes down what is to be made.
    async fn begin_completion(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        started: Started,
        asked: &Completion,
    ) -> Result<UploadRow, CatalogError> {
        let clock = &self.catalog.coordinator.site().clock;
        // The shortest read grace is several times that.
        let in_time = self.catalog.coordinator.patience().answer;
        for _ in 0..ASSEMBLIES_MAX {
            let read = clock.monotonic();
            // Before a list of its extents is stored.
            let begun = self.catalog.coordinator.site().beginning();
            let (live, extents) =
                self.assemble(bucket, key, upload, &started.object, asked).await?;
            let bytes = new_bytes(bucket, key, begun);
            let live = LiveObject { body: self.catalog.place(bytes, extents).await?, ..live };
            let base = self.standing_head_at_quorum(bucket, key).await?.map(|head| head.order);
            if clock.monotonic().since(read) > in_time {
                continue;
            }
            let state = UploadState::Completing { head: Box::new(live), base, aborted: false };
            let (row, kind) = (upload_row(bucket, key, upload), started.come_to(state));
            let (written, _) = self.write_upload(bucket, &row, kind, begun).await?;
            probe::crash_point("completion written down, object not made");
            return Ok(written);
        }
        let reason = "the parts could not be put together in time".to_owned();
        Err(CatalogError::SlowDown { reason })
    }

    /// Goes on with a completion that was begun: by this request, which then hands over the row that it has
    /// `written`, or by another.
    pub(in crate::catalog) async fn go_on(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        upload: UploadId,
        written: Option<UploadRow>,
    ) -> Result<PutReceipt, CatalogError> {
        let attempt = if written.is_some() { Attempt::First } else { Attempt::Again };
        let asked = match attempt {
            Attempt::First => Cow::Borrowed(bucket),
            Attempt::Again => by_its_owners(bucket),
        };
        let (found, served) = self.read_upload(&asked, key, upload).await?;
        // Others may have gone on, or begun too: all make what the rows merge to.
        let row = match written {
            Some(written) => written.merge(found),
            None => found,
        };
        let stamp = row.version.stamp;
        let UploadKind::Upload { initiated, object, state } = row.kind else {
            return Err(CatalogError::NoSuchUpload);
        };
        match state {
            UploadState::Completing { head: live, base, aborted } => {
                let live = *live;
                let started = Started { initiated, object };
                let begun = Begun { upload, attempt, started, live, base, stamp };
                match aborted {
                    true => self.close_aborted(bucket, key, &asked, begun).await,
                    false => self.make_object(bucket, key, &asked, begun).await,
                }
            }
            UploadState::Completed { overtaken: true, .. } => Err(nobody_can_tell(upload)),
            UploadState::Completed { head, modified, .. } => {
                Ok(PutReceipt { head: head.head(key, modified), served })
            }
            UploadState::Open | UploadState::Aborted => Err(CatalogError::NoSuchUpload),
        }
    }

    /// Closes an upload that was given up while its completion was on its way. The client was told that it is
    /// given up, so no object is made any more; one that was made in time stays.
    async fn close_aborted(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        asked: &BucketRecord,
        begun: Begun,
    ) -> Result<PutReceipt, CatalogError> {
        probe::sometimes("a completion finds that it was given up");
        let standing = self.standing_head(asked, key).await?;
        let is_made = standing.is_some_and(|head| head.upload == Some(begun.upload))
            || self.catalog.version_made_of(bucket, key, &begun.live).await?.is_some();
        if !is_made {
            self.mark_overtaken(bucket, key, &begun).await?;
            return Err(nobody_can_tell(begun.upload));
        }
        let receipt = self.made_before(bucket, key, &begun.live).await?;
        let Begun { upload, started, live, .. } = begun;
        self.mark_completed(bucket, key, upload, started, live, &receipt).await?;
        Ok(receipt)
    }

    /// The second step: makes the object, unless that was done already, and marks the upload.
    /// The head is read as of the bucket `asked`.
    async fn make_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        asked: &BucketRecord,
        begun: Begun,
    ) -> Result<PutReceipt, CatalogError> {
        let served = Served { level: bucket.level, degraded: false };
        let receipt = match self.standing_head(asked, key).await? {
            _ if bucket.level == Level::Strong => self.make_in_round(bucket, key, &begun).await?,
            Some(head)
                if is_made(bucket, &head, &begun) && !is_planted(Mutation::CompleteAgain) =>
            {
                let modified = if head.upload == Some(begun.upload) {
                    head.modified
                } else {
                    // It was made, and then overwritten or deleted by a later request.
                    self.catalog.coordinator.site().clock.wall()
                };
                PutReceipt { head: begun.live.head(key, modified), served }
            }
            Some(head) if is_unclear(bucket, &head, &begun) => {
                let reason = "what stands there is not on enough owners yet".to_owned();
                return Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason });
            }
            head => {
                let since = match head {
                    Some(_) => self.catalog.coordinator.site().now(),
                    None => self.since_where_nothing_stands(&begun),
                };
                let new = NewHead { object: Some(begun.live.clone()), ..NewHead::default() };
                let made = self.catalog.write_head_blindly(bucket, key, &new, since).await;
                self.unless_too_late(bucket, key, &begun, made).await?
            }
        };
        probe::crash_point("object made, upload not marked");
        let Begun { upload, started, live, .. } = begun;
        // Nobody is told that it is made before: another request for the same may be on its way, and would make
        // it once more above what is written from then on.
        self.mark_completed(bucket, key, upload, started, live, &receipt)
            .await
            .map_err(CatalogError::after_a_durable_step)?;
        Ok(receipt)
    }

    /// Makes the object unless it was made.
    async fn make_in_round(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        begun: &Begun,
    ) -> Result<PutReceipt, CatalogError> {
        let mut base = begun.base;
        let site = self.catalog.coordinator.site();
        let until = self.catalog.patience_ends();
        loop {
            match self.replace_base(bucket, key, begun, base).await {
                Err(CatalogError::Superseded) => {
                    return self.made_before(bucket, key, &begun.live).await;
                }
                // Not this time.
                Err(CatalogError::Overtaken) if site.clock.monotonic() < until => {
                    probe::sometimes("a completion is overtaken by another write");
                    self.catalog.pause_after_overtaking().await;
                    continue;
                }
                Err(CatalogError::ConditionFailed) if site.clock.monotonic() < until => {}
                // No condition of the client's.
                Err(CatalogError::ConditionFailed) => {
                    let reason = "the key was written again and again meanwhile".to_owned();
                    return Err(CatalogError::Unavailable { outcome: Outcome::Unknown, reason });
                }
                made => {
                    let made = self.unless_too_late(bucket, key, begun, made).await;
                    // The object is written down already: others may make it yet.
                    return made.map_err(CatalogError::after_a_durable_step);
                }
            }
            probe::sometimes("a completion finds something else than stood when it began");
            if begun.attempt == Attempt::Again {
                if self.catalog.version_made_of(bucket, key, &begun.live).await?.is_some() {
                    return self.made_before(bucket, key, &begun.live).await;
                }
                self.mark_overtaken(bucket, key, begun).await?;
                return Err(nobody_can_tell(begun.upload));
            }
            // Before the upload is read: what is written after somebody else was told that the object is
            // made must not be taken for what it replaces.
            let standing = self.standing_head(bucket, key).await?.map(|head| head.order);
            let (row, served) = self.read_upload(bucket, key, begun.upload).await?;
            // Somebody else went on with it, and made the object: who could not tell made none.
            if let UploadKind::Upload {
                state: UploadState::Completed { head, modified, overtaken: false },
                ..
            } = row.kind
            {
                return Ok(PutReceipt { head: head.head(key, modified), served });
            }
            base = standing;
        }
    }

    /// Makes the object if `base` stands.
    async fn replace_base(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        begun: &Begun,
        base: Option<Order>,
    ) -> Result<PutReceipt, CatalogError> {
        let live = begun.live.clone();
        // Where every write stays, the object may be made whatever stands. But who found its completion
        // begun does not know what became of it, nor whether versions were kept then.
        let needs_base = !bucket.is_versioned() || begun.attempt == Attempt::Again;
        let new = NewHead { object: Some(begun.live.clone()), ..NewHead::default() };
        let make = move |standing: Option<&ObjectRow>, _: &Bytes| {
            let stands = standing.map(ObjectRow::first_write);
            match is_planted(Mutation::CompleteAgain) {
                true => Ok(new.clone()),
                false if is_made_as(standing, &live) => Err(CatalogError::Superseded),
                false if stands != base && needs_base => Err(CatalogError::ConditionFailed),
                false => Ok(new.clone()),
            }
        };
        let since = match base {
            None if needs_base => self.since_where_nothing_stands(begun),
            // No version may seem older than the parts that it is made of, whatever this node's clock says. What
            // is to be made was written down after them, and stamped by an owner with the right time.
            _ => {
                let now = self.catalog.coordinator.site().now();
                now.max(started(begun.upload)).max(begun.stamp.time)
            }
        };
        self.catalog.change_head(bucket, key, Arc::new(make), since).await
    }

    /// When the writing of an object began, where nothing stands. Who found its completion begun cannot
    /// tell whether it was made, and purged since: the owners can, if they are told of that beginning.
    fn since_where_nothing_stands(&self, begun: &Begun) -> HybridTime {
        match begun.attempt {
            Attempt::First => self.catalog.coordinator.site().now(),
            Attempt::Again => begun.stamp.time,
        }
    }

    /// Closes the upload if the owners refused its object because the completion began too long ago.
    async fn unless_too_late(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        begun: &Begun,
        made: Result<PutReceipt, CatalogError>,
    ) -> Result<PutReceipt, CatalogError> {
        if begun.attempt == Attempt::Again && matches!(made, Err(CatalogError::TooSlow { .. })) {
            self.mark_overtaken(bucket, key, begun).await?;
            return Err(nobody_can_tell(begun.upload));
        }
        made
    }

    /// Closes an upload of which nobody can tell whether its object was made and overwritten.
    async fn mark_overtaken(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        begun: &Begun,
    ) -> Result<(), CatalogError> {
        let head = Box::new(begun.live.clone());
        let modified = self.catalog.coordinator.site().clock.wall();
        let state = UploadState::Completed { head, modified, overtaken: true };
        let (row, kind) =
            (upload_row(bucket, key, begun.upload), begun.started.clone().come_to(state));
        self.write_upload(bucket, &row, kind, self.catalog.coordinator.site().now()).await.map(drop)
    }
}

/// The bucket as it is asked what stands: of a majority of the owners themselves.
fn by_its_owners(bucket: &BucketRecord) -> Cow<'_, BucketRecord> {
    match bucket.level.is_sloppy() {
        true => Cow::Owned(BucketRecord { level: Level::Strict, ..bucket.clone() }),
        false => Cow::Borrowed(bucket),
    }
}

/// The answer to a completion that was found begun, when what stood before it is gone: its object may have
/// been made and overwritten, or deleted.
pub(super) fn nobody_can_tell(upload: UploadId) -> CatalogError {
    let reason = format!(
        "none can tell any more whether the object of upload {upload} was made before its key was written \
         again: look at the key, and upload the object again if it is missed"
    );
    CatalogError::Unavailable { outcome: Outcome::Unknown, reason }
}

/// Whether what stands was made by that completion, or by a repetition of it.
pub(in crate::catalog) fn is_made_as(standing: Option<&ObjectRow>, live: &LiveObject) -> bool {
    let object = standing.and_then(|row| row.object.as_ref());
    object.is_some_and(|object| object.is_made_as(live))
}

/// Whether an object was made by a completion already, going by what stands under its key.
fn is_made(bucket: &BucketRecord, head: &StandingHead, begun: &Begun) -> bool {
    if bucket.level.is_sloppy() {
        // The head before may have been read from an owner that had not heard of the object.
        let is_later = Some(head.order) != begun.base && head.stamp > begun.stamp;
        return head.upload == Some(begun.upload) || is_later;
    }
    // A head on one owner alone is no proof: it could go with that owner. A write that is older than what stood
    // has replaced nothing: the other is gone.
    let is_later = Some(head.order) > begun.base;
    (head.upload == Some(begun.upload) || is_later) && head.held_by == HeldBy::Quorum
}

/// Whether a completion that was found begun may have made its object, going by what stands on too few
/// owners to stay: neither can it be told that it was made, nor may it be made again.
fn is_unclear(bucket: &BucketRecord, head: &StandingHead, begun: &Begun) -> bool {
    let is_other = Some(head.order) != begun.base && head.upload != Some(begun.upload);
    let is_settled = bucket.level.is_sloppy() || head.held_by == HeldBy::Quorum;
    begun.attempt == Attempt::Again && is_other && !is_settled
}

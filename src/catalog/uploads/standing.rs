//! The head under the key of an upload, as a completion has to know it.

use crate::catalog::error::CatalogError;
use crate::causality::Stamp;
use crate::directory::BucketRecord;
use crate::env::UnixMillis;
use crate::replication::{HeldBy, Order};
use crate::types::{Key, UploadId};

use super::handle::Uploads;

/// How often a completion looks again until owners agree about what stands.
const LOOKS_MAX: usize = 10;

/// The head that stands under a key, or a tombstone.
pub(super) struct StandingHead {
    /// The write that brought its bytes, whatever was set on them since.
    pub(super) order: Order,
    /// When that was.
    pub(super) stamp: Stamp,
    pub(super) modified: UnixMillis,
    /// The upload that it was completed from, if it was.
    pub(super) upload: Option<UploadId>,
    pub(super) held_by: HeldBy,
}

impl Uploads<'_> {
    /// Reads what stands under a key, tombstones included.
    pub(super) async fn standing_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<StandingHead>, CatalogError> {
        let read = self.catalog.read_head(bucket, key).await?;
        Ok(read.row.map(|record| {
            let order = record.first_write();
            StandingHead {
                order,
                stamp: order.1,
                modified: UnixMillis(record.written().millis()),
                upload: record.object.as_ref().and_then(|object| object.upload),
                held_by: read.held_by,
            }
        }))
    }

    /// Reads what stands under a key, on a quorum of its owners if they agree soon. A head on one of them
    /// alone could go with it, and something else would seem to have been made since.
    pub(super) async fn standing_head_at_quorum(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<StandingHead>, CatalogError> {
        let mut standing = self.standing_head(bucket, key).await?;
        for _ in 0..LOOKS_MAX {
            let is_settled = |head: &StandingHead| head.held_by == HeldBy::Quorum;
            if bucket.level.is_sloppy() || standing.as_ref().is_none_or(is_settled) {
                break;
            }
            // The read that found them differ brings it to the others.
            self.catalog.pause_after_overtaking().await;
            standing = self.standing_head(bucket, key).await?;
        }
        Ok(standing)
    }
}

//! Support for storing an extent again in another form: as replicas, or with another erasure code.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};

use crate::types::{ByteCount, Code};

use super::extent::{ExtentRef, NewBytes, extent_row};
use super::fetch_pace::FetchPace;
use super::service::{BlobError, Blobs};

impl Blobs {
    /// Whether `code` still has a node for each fragment when the plan in progress, if any, has ended.
    pub(super) fn fits_target(&self, code: Code) -> bool {
        let layout = self.coordinator.layout();
        layout.is_ok_and(|layout| code.fragments() <= layout.target().storage_nodes())
    }

    /// Stores the bytes of `extent` as replicas, in a new extent.
    pub(super) async fn copy_to_replicas(
        &self,
        bytes: &NewBytes,
        extent: ExtentRef,
    ) -> Result<ExtentRef, BlobError> {
        let mut writer = self.writer(NewBytes { code: None, ..bytes.clone() });
        let mut pieces = self.read(&[extent], bytes.n, 0..extent.length);
        while let Some(piece) = pieces.next().await {
            writer.push(piece?).await?;
        }
        writer.finish_replicas(extent.length).await
    }

    /// Frees, in the background, extents that were written for `bytes` and that no record has ever named.
    pub(crate) fn discard(&self, extents: Vec<ExtentRef>, bytes: &NewBytes) {
        if extents.is_empty() {
            return;
        }
        let (blobs, bytes) = (self.clone(), bytes.clone());
        let work = async move {
            for extent in extents {
                let row = extent_row(Bytes::copy_from_slice(extent.id.as_bytes()), extent.id);
                if let Err(error) = blobs.free(&row, extent, (&bytes.object, bytes.n)).await {
                    // It is found as an orphan, once the purge floor rises.
                    tracing::debug!(extent = %extent.id, %error, "an unnamed extent stays");
                }
            }
        };
        self.coordinator.site().tasks.spawn("given up extents", work.boxed()).detach();
    }

    /// How long background work should rest after copying `bytes` in the time that it `took`. The limits are those
    /// of repair.
    #[must_use]
    pub fn rest_after_copy(&self, bytes: ByteCount, took: Duration) -> Duration {
        let has_clients = !self.coordinator.peers().are_idle();
        FetchPace { limit: self.settings.fetch_rate, has_clients }.rest_after(bytes, took)
    }
}

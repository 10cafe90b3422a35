//! The compression setting of a bucket.
//!
//! The setting is a [document](super::documents). A change needs no fence: each record describes its
//! own body.

use serde::{Deserialize, Serialize};

use quorate_macros::boxed;

use super::documents::document_in;
use super::entries::Entry;
use super::error::RegistryError;
use super::records::BucketName;
use super::service::Registry;

/// The new objects of a bucket that are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CompressionMode {
    /// No object is compressed.
    #[default]
    Off,
    /// Objects without server-side encryption are compressed.
    On,
    /// SSE-S3 and SSE-KMS objects are also compressed, so their stored length depends on their content.
    All,
}

impl CompressionMode {
    /// Returns the mode that `entries` set for `bucket`, if any.
    #[must_use]
    pub fn in_entries(entries: &[Entry], bucket: &str) -> Option<Self> {
        document_in(entries, &document_name(bucket))
    }
}

fn document_name(bucket: &str) -> String {
    format!("compression/{bucket}")
}

impl Registry {
    /// Returns the compression mode of a bucket. An unreadable setting turns compression off.
    #[must_use]
    pub fn compression_of(&self, bucket: &BucketName) -> CompressionMode {
        let stored = self.document::<CompressionMode>(&document_name(bucket.as_str()));
        stored.ok().flatten().map(|mode| *mode).unwrap_or_default()
    }

    /// Sets the compression mode of a bucket at all sites.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn set_compression(
        &self,
        bucket: &BucketName,
        mode: CompressionMode,
    ) -> Result<(), RegistryError> {
        let (name, wanted) =
            (document_name(bucket.as_str()), (mode != CompressionMode::Off).then_some(mode));
        if wanted.is_none() {
            // The deletion of a document that this replica has missed would do nothing.
            Box::pin(self.refresh_document(&name)).await?;
        }
        let change = |stored: &mut Option<CompressionMode>| {
            *stored = wanted;
            Ok(())
        };
        self.change_document(&name, change).await
    }

    /// Removes the setting of a deleted bucket, so that no new bucket with that name inherits it.
    pub(super) async fn forget_compression(
        &self,
        bucket: &BucketName,
    ) -> Result<(), RegistryError> {
        if self.compression_of(bucket) == CompressionMode::Off
            || self.bucket(bucket.as_str()).is_some()
        {
            return Ok(());
        }
        self.set_compression(bucket, CompressionMode::Off).await
    }
}

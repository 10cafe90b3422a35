//! The write permission of the local site, for the writes that do not pass through the change
//! recorder.

use crate::registry::BucketRecord;
use crate::registry::settings::ChangeSource;

use super::error::CatalogError;

/// Rejects a client's write if the bucket is frozen or another site accepts its writes.
pub(super) fn check_client_write(bucket: &BucketRecord) -> Result<(), CatalogError> {
    match bucket.settings.write_refusal(&ChangeSource::Client) {
        Some(reason) => Err(CatalogError::SlowDown { reason }),
        None => Ok(()),
    }
}

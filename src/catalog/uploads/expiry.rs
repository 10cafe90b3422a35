//! The time at which an unfinished upload is aborted.

use std::time::Duration;

use crate::origin::history::is_migrating;
use crate::service::Catalog;
use quorate_base::env::UnixMillis;
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::{DAY, upload_expiry};

/// Returns the time at which an upload is aborted, and the ID of the responsible rule. The node's
/// default applies only if no rule of the bucket selects the upload.
pub fn abort_time<'a>(
    bucket: &'a BucketRecord,
    (key, started): (&str, UnixMillis),
    day: Duration,
    default_expiry: Option<Duration>,
) -> Option<(UnixMillis, &'a str)> {
    upload_expiry(&bucket.settings.lifecycle, (key, started), day).or_else(|| {
        let age = default_expiry.filter(|_| bucket.level == Level::Strong)?;
        let end = started.0.checked_add(u64::try_from(age.as_millis()).ok()?)?;
        Some((UnixMillis(end), "s3.abort_uploads_after"))
    })
}

impl Catalog {
    /// Aborts the uploads that reach `age` and that no lifecycle rule selects. Zero means never.
    pub fn abort_uploads_after(&self, age: Duration) {
        if !age.is_zero() {
            self.jobs.upload_expiry.get_or_init(|| age);
        }
    }

    /// Returns when, and by which rule, the upload with this key and start time is aborted.
    #[must_use]
    pub fn upload_abort_time<'a>(
        &self,
        bucket: &'a BucketRecord,
        upload: (&str, UnixMillis),
    ) -> Option<(UnixMillis, &'a str)> {
        abort_time(bucket, upload, DAY, self.default_upload_expiry())
    }

    /// Returns the age at which an upload that no rule selects is aborted.
    pub fn default_upload_expiry(&self) -> Option<Duration> {
        self.jobs.upload_expiry.get().copied()
    }

    /// Returns whether the bucket is strong, and has an enabled rule or the default for uploads. A
    /// migration suspends both, because its source may have withdrawn a rule or locked a version since.
    pub fn has_lifecycle_rules(&self, bucket: &BucketRecord) -> bool {
        let has_own = bucket.settings.lifecycle.iter().any(|rule| rule.enabled);
        bucket.level == Level::Strong
            && !is_migrating(bucket)
            && (has_own || self.default_upload_expiry().is_some())
    }
}

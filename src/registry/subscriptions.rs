//! Changes to the bucket settings that every write must obey, such as subscriptions.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::UnixMillis;
use quorate_cluster::tables::{Level, Outcome};
use quorate_macros::boxed;

use super::error::RegistryError;
use super::records::{BucketRecord, Versioning};
use super::rows::BucketRow;
use super::service::Registry;
use super::settings::{BucketSettings, Subscriptions};

/// The number of attempts for a change that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 12;

impl Registry {
    /// Returns whether any bucket has subscriptions.
    #[must_use]
    pub fn has_subscriptions(&self) -> bool {
        self.cache.has_subscriptions()
    }

    /// Applies `edit` to a bucket's settings, and starts a new bucket epoch if that affects writes.
    /// When this returns, no write of an earlier epoch can be acknowledged. `edit` is called again if
    /// another node changed the bucket first.
    ///
    /// # Errors
    /// Returns the error of `edit`, or [`RegistryError::Refused`] if the bucket would have
    /// subscriptions without being `strong`. Returns [`RegistryError::Unavailable`] if too many
    /// members are down.
    pub async fn change_settings_fenced(
        &self,
        bucket: &BucketRecord,
        edit: impl Fn(&mut BucketSettings) -> Result<(), RegistryError> + Send + Sync,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.change_settings_given_versioning(bucket, &|settings, _| edit(settings)).await
    }

    /// Works like [`Registry::change_settings_fenced`]. `edit` also receives the versioning state of
    /// the row that it changes, which can be newer than `bucket`.
    #[boxed]
    pub(super) async fn change_settings_given_versioning(
        &self,
        bucket: &BucketRecord,
        edit: &(dyn Fn(&mut BucketSettings, Versioning) -> Result<(), RegistryError> + Sync),
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let context = self.coordinator.context();
        let change = |row: BucketRow| {
            let mut settings = BucketSettings::clone(&row.settings);
            edit(&mut settings, row.versioning)?;
            if let Some(site) = self.site_name() {
                settings.apply_placement(&site);
            }
            // An unchanged row is written again, because an earlier attempt may have reached too
            // few members.
            let epoch =
                row.epoch.saturating_add(u64::from(affects_writes(&row.settings, &settings)));
            settings.subscriptions.assign_ids(epoch, context.clock.wall());
            check_subscriptions(&settings.subscriptions, row.level)?;
            Ok(BucketRow { epoch, settings: Arc::new(settings), ..row })
        };
        for attempt in 1..=ATTEMPTS_MAX {
            match self.apply_fenced(&bucket.name, bucket.id, Box::new(&change)).await {
                Ok(()) => return self.bucket_by_id(bucket.id).ok_or(RegistryError::NoSuchBucket),
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {
                    let pause = Duration::from_millis(context.entropy.below(10 * attempt));
                    context.clock.sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        }
        let reason = "the change repeatedly conflicted with other changes to the bucket".to_owned();
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }
}

/// Returns whether writes must obey a change of the settings. The end of a backfill concerns only
/// readers, and it must not fail the writes that are in flight at that moment.
fn affects_writes(before: &BucketSettings, after: &BucketSettings) -> bool {
    let mut before = before.clone();
    for finished in after.subscriptions.iter().filter(|it| it.covers_since.0 == 0) {
        if let Some(subscription) = before.subscriptions.get_mut(finished.id) {
            subscription.covers_since = UnixMillis(0);
        }
    }
    before != *after
}

/// Checks that a bucket with this level may have these subscriptions. Other levels merge concurrent
/// writes, and would drop the pending changes of the losing write.
pub(super) fn check_subscriptions(
    subscriptions: &Subscriptions,
    level: Level,
) -> Result<(), RegistryError> {
    let reason = match subscriptions.iter().count() {
        0 => return Ok(()),
        _ if level != Level::Strong => format!(
            "notifications, replication, imports and site copies require the consistency level \
             'strong', not '{level}'"
        ),
        count if count > Subscriptions::MAX => {
            format!("a bucket can use at most {} targets, not {count}", Subscriptions::MAX)
        }
        _ => return Ok(()),
    };
    Err(RegistryError::Refused { reason })
}

//! The operator's commands: starting, finishing and cancelling an import.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde::{Deserialize, Serialize};

use quorate_base::env::{deadline_in, log, timeout_at};
use quorate_catalog::{ImportState, import_of};
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_network::client::s3::{ListQuery, S3Request};
use quorate_registry::settings::{BucketSettings, Purpose, SubscriptionRules};
use quorate_registry::{BucketRecord, RegistryError};

use super::error::{ImportError, LossKind};
use super::importer::{Importer, running_import};
use super::progress::{HIDDEN_KEYS, ImportOptions, ImportPhase, ImportStatus, Progress};

/// Time for which a cancellation searches for objects that have not been copied.
const LOSS_SEARCH: Duration = Duration::from_secs(8);
/// Time for which the start of an import examines the origin's order. The scan continues that check.
const ORDER_CHECK: Duration = Duration::from_secs(5);
/// Maximum number of keys that a loss report names.
const LOSS_KEYS_MAX: usize = 10;

/// The objects that would disappear from a bucket if its import ended now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportLoss {
    /// The number of objects that were not copied, or that are newer in the origin.
    pub objects: u64,
    /// The size of those objects, in bytes.
    pub bytes: u64,
    /// The first ten of their keys.
    pub keys: Vec<String>,
    /// Whether the whole origin was examined. Otherwise the numbers are lower bounds.
    pub complete: bool,
    /// The error that stopped the examination, if any.
    pub error: Option<String>,
}

/// The result of a request to cancel an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelReport {
    /// Whether the import has ended. It continues if objects could be lost and `force` is not set.
    pub cancelled: bool,
    /// The objects that were, or would be, left behind in the origin.
    pub loss: ImportLoss,
}

pub(super) fn check_bucket(bucket: &BucketRecord) -> Result<(), ImportError> {
    let name = &bucket.name;
    let problem = if bucket.level != Level::Strong {
        format!("its level is not 'strong'; run 'quorate bucket set {name} --level strong'")
    } else if !bucket.settings.is_writable_home() {
        "another site is its home; run the command there".to_owned()
    } else {
        return Ok(());
    };
    Err(ImportError::Invalid(format!("cannot import into the bucket '{name}': {problem}")))
}

impl Importer {
    /// Checks that the origin which `target` names can be listed. Returns whether it has object lock,
    /// or `None` if it hides its locks, and the warnings about an import from it.
    ///
    /// # Errors
    /// Returns an error if the target is not a readable S3 bucket.
    #[boxed]
    pub async fn check_origin(
        &self,
        target: &str,
    ) -> Result<(Option<bool>, Vec<String>), ImportError> {
        let origin = self.connect(&*self.target(target)?)?;
        let first =
            origin.0.list_objects(ListQuery { max_keys: Some(1), ..ListQuery::default() }).await?;
        let request = S3Request::bucket(Method::GET).query("versioning", "");
        let versioning = origin.0.document(request, "VersioningConfiguration").await;
        let is_versioned = versioning.is_ok_and(|(_, it)| it.text_of("Status").is_some());
        let warning = "the origin is versioned; only current objects are imported, without their \
                       version IDs";
        let hides_keys = origin.hides_keys().await == Ok(true);
        let has_lock = origin.has_object_lock(&first).await?;
        let warnings = [(is_versioned, warning), (hides_keys, HIDDEN_KEYS)];
        Ok((has_lock, warnings.into_iter().filter(|it| it.0).map(|it| it.1.to_owned()).collect()))
    }

    /// Starts to import from `target` into `bucket`. If that import is running, only its options
    /// change. When this returns, every member that is up serves the origin's objects.
    ///
    /// # Errors
    /// Returns an error if the bucket or the target is unsuitable, if the bucket is being imported
    /// from another target, or if too many members are down.
    #[boxed]
    pub async fn start(
        &self,
        bucket: &BucketRecord,
        target: &str,
        options: ImportOptions,
    ) -> Result<ImportStatus, ImportError> {
        check_bucket(bucket)?;
        let conflict = |other: &str| {
            format!("the bucket '{}' is already being imported from '{other}'", bucket.name)
        };
        let running = import_of(bucket);
        if let Some(other) = running.filter(|import| import.target != target) {
            return Err(ImportError::Conflict(conflict(&other.target)));
        }
        let (origin, clock) = (self.connect_for(bucket, target)?, &**self.clock());
        let probe = origin.0.head_bucket().await;
        if probe.is_err_and(|error| error.status() == Some(409)) {
            let reason = format!("the target '{target}' is the bucket '{}' itself", bucket.name);
            return Err(ImportError::Invalid(reason));
        }
        let check = Box::pin(origin.appears_unsorted());
        let is_unsorted = running.is_none()
            && timeout_at(clock, deadline_in(clock, ORDER_CHECK), check).await == Some(Ok(true));
        let (generation, started_unix_ms) = (self.new_generation(), self.clock().wall().0);
        let reset = |progress: &mut Progress| {
            if running.is_none() {
                let target = target.to_owned();
                *progress =
                    Progress { target, started_unix_ms, is_unsorted, ..Progress::default() };
            }
            (progress.options, progress.generation) = (options, generation);
            Ok(())
        };
        self.change_progress(bucket.id, reset).await?;
        let subscribe = |settings: &mut BucketSettings| {
            let subscriptions = &mut settings.subscriptions;
            if let Some(other) = subscriptions.of(Purpose::Import).find(|it| it.target != target) {
                return Err(RegistryError::Refused { reason: conflict(&other.target) });
            }
            subscriptions
                .replace(Purpose::Import, vec![(target.into(), SubscriptionRules::Import)]);
            Ok(())
        };
        let bucket = self.registry().change_settings_fenced(bucket, subscribe).await?;
        self.current_status(&bucket)
    }

    /// Starts a new comparison, and lets the import end if that comparison is clean. An import that
    /// is still in its first pass continues that pass. The `accepted` losses of the keys that have failed
    /// no longer prevent the end.
    ///
    /// # Errors
    /// Returns an error if the bucket's import was cancelled or the registry is unavailable.
    #[boxed]
    pub async fn finish(
        &self,
        bucket: &BucketRecord,
        accepted: &[LossKind],
    ) -> Result<ImportStatus, ImportError> {
        if let Some(status) = self.status(bucket).filter(|it| it.state == ImportPhase::Finished) {
            return Ok(status);
        }
        if running_import(bucket)?.target == quorate_catalog::MIGRATION_TARGET {
            let reason = format!(
                "the bucket '{}' belongs to a migration; run 'quorate migrate finish'",
                bucket.name
            );
            return Err(ImportError::Invalid(reason));
        }
        let generation = self.new_generation();
        let restart = |progress: &mut Progress| {
            progress.options.manual_finish = false;
            progress.compare_again(generation, accepted);
            Ok(())
        };
        self.change_progress(bucket.id, restart).await?;
        self.current_status(bucket)
    }

    /// Returns the objects that ending the import now would leave behind. The search is limited to
    /// a few seconds.
    ///
    /// # Errors
    /// Returns an error if the bucket is not being imported.
    #[boxed]
    pub async fn loss(&self, bucket: &BucketRecord) -> Result<ImportLoss, ImportError> {
        running_import(bucket)?;
        let (mut loss, clock) = (ImportLoss::default(), &**self.clock());
        let search = Box::pin(self.search_loss(bucket, &mut loss));
        let result = timeout_at(clock, deadline_in(clock, LOSS_SEARCH), search).await;
        loss.error = result.and_then(Result::err).map(|error| error.to_string());
        Ok(loss)
    }

    async fn search_loss(
        &self,
        bucket: &BucketRecord,
        loss: &mut ImportLoss,
    ) -> Result<(), ImportError> {
        // The search is as thorough as a comparison, which follows the first pass.
        let mut position = Progress { passes: 1, ..Progress::default() };
        loop {
            let page = self.examine_page(bucket, &position).await?;
            for it in page.keys.iter().filter(|it| it.state != ImportState::Settled) {
                loss.objects += 1;
                loss.bytes = loss.bytes.saturating_add(it.history.size());
                if loss.keys.len() < LOSS_KEYS_MAX {
                    loss.keys.push(String::from_utf8_lossy(&it.key).into_owned());
                }
            }
            let Some(next) = page.next else { break };
            (position.cursor, position.after) = (next, page.last_key);
        }
        if let Some(origin) = self.source_bucket(bucket).await?.remote()
            && origin.hides_keys().await?
        {
            return Err(ImportError::Conflict(HIDDEN_KEYS.to_owned()));
        }
        loss.complete = true;
        Ok(())
    }

    /// Ends the import without a comparison. Objects that were not copied stay only in the origin.
    ///
    /// # Errors
    /// Returns an error if the bucket is not being imported or too many members are down.
    #[boxed]
    pub async fn cancel(&self, bucket: &BucketRecord) -> Result<(), ImportError> {
        self.end(bucket, ImportPhase::Cancelled).await
    }

    /// Ends the import with `outcome`, unless its scan has decided on another one.
    pub(super) async fn end(
        &self,
        bucket: &BucketRecord,
        outcome: ImportPhase,
    ) -> Result<(), ImportError> {
        running_import(bucket)?;
        let (generation, now) = (self.new_generation(), self.clock().wall());
        let end = |progress: &mut Progress| {
            progress.generation = generation;
            progress.outcome.get_or_insert((outcome, now));
            Ok(())
        };
        self.change_progress(bucket.id, end).await?;
        self.unsubscribe(bucket).await
    }

    /// Removes the subscription that `bucket` has, but not that of a later import.
    pub(super) async fn unsubscribe(&self, bucket: &BucketRecord) -> Result<(), ImportError> {
        let id = running_import(bucket)?.id;
        if let Err(error) = self.catalog.uploads().abort_import_uploads(bucket).await {
            log::warn!(bucket = %bucket.name, %error, "failed to abort the uploads of an import");
        }
        let remove = |settings: &mut BucketSettings| {
            if settings.subscriptions.get(id).is_some() {
                settings.subscriptions.replace(Purpose::Import, Vec::new());
            }
            Ok(())
        };
        self.registry().change_settings_fenced(bucket, remove).await?;
        log::info!(bucket = %bucket.name, "import ended");
        Ok(())
    }

    pub(super) fn new_generation(&self) -> u64 {
        // The document is JSON, whose readers may not represent larger integers.
        self.catalog.coordinator().context().entropy.next_u64() >> 12
    }

    fn current_status(&self, bucket: &BucketRecord) -> Result<ImportStatus, ImportError> {
        let current: Option<Arc<BucketRecord>> = self.registry().bucket_by_id(bucket.id);
        current.and_then(|bucket| self.status(&bucket)).ok_or_else(|| {
            ImportError::Conflict(format!(
                "the bucket '{}' changed; retry the command",
                bucket.name
            ))
        })
    }
}

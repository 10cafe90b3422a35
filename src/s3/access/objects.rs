//! Authorized object access. Each method checks the permit against the stored object before it
//! returns or modifies the object.

use std::sync::Arc;

use crate::catalog::{
    Catalog, CatalogError, ObjectLock, ObjectReader, ObjectRecord, ObjectSettings,
    ObjectSettingsChange, PutReceipt, VersionId, WriteCondition,
};
use crate::registry::settings::Tags;
use crate::replication::ServiceLevel;
use crate::s3::error::{Code, S3Error};
use crate::s3::request::conditions;
use crate::types::Key;

use super::authorize::{Access, Permit};

impl Access {
    /// Checks that the caller may learn what the condition of a write or delete reveals about the
    /// object. Permission to overwrite or delete an object does not imply permission to read it.
    ///
    /// # Errors
    /// Returns `AccessDenied` or a catalog error.
    pub(crate) async fn check_condition(
        &self,
        catalog: &Catalog,
        key: &Key,
        condition: &WriteCondition,
        version: Option<VersionId>,
    ) -> Result<(), S3Error> {
        if !conditions::tells(condition) {
            return Ok(());
        }
        let permit = self.to_read(key.as_str(), version)?;
        if permit.may_know_any() {
            return Ok(());
        }
        let found = catalog.head_object(permit.bucket_to_search(), key, permit.version()).await;
        match found.map_err(S3Error::from) {
            Ok((head, _)) => permit.judge(&head.settings),
            // A missing object needs no protection. The operation reports it itself, as it does for
            // a retried request.
            Err(error) if matches!(error.status().as_u16(), 404 | 405) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Permit {
    /// Reads an object record and checks the permit against it.
    ///
    /// # Errors
    /// Returns `AccessDenied`, `NoSuchKey` or a catalog error.
    pub(crate) async fn head(
        &self,
        catalog: &Catalog,
        key: &Key,
    ) -> Result<(ObjectRecord, ServiceLevel), S3Error> {
        let found = catalog.head_object(self.bucket_to_search(), key, self.version()).await;
        let (head, served) = found.map_err(|error| self.or_absent(error))?;
        self.judge(&head.settings)?;
        Ok((head, served))
    }

    /// Opens an object for reading and checks the permit against its record.
    ///
    /// # Errors
    /// Returns the same errors as [`Permit::head`].
    pub(crate) async fn open(&self, catalog: &Catalog, key: &Key) -> Result<ObjectReader, S3Error> {
        let found = catalog.get_object(self.bucket_to_search(), key, self.version()).await;
        let reader = found.map_err(|error| self.or_absent(error))?;
        self.judge(&reader.head.settings)?;
        Ok(reader)
    }

    /// Applies `change` to the settings of an object, if the current settings allow the caller to
    /// do so.
    ///
    /// # Errors
    /// Returns the same errors as [`Permit::head`], or the error from `change`.
    pub(crate) async fn change(
        &self,
        catalog: &Catalog,
        key: &Key,
        change: impl Fn(&ObjectSettings) -> Result<ObjectSettings, S3Error> + Send + Sync + 'static,
    ) -> Result<PutReceipt, S3Error> {
        let (bucket, change) = (self.bucket_to_search(), self.judged(change));
        let changed = catalog.change_object_settings(bucket, key, self.version(), change).await;
        changed.map_err(|error| self.or_absent(error))
    }

    /// Replaces the headers of an object and applies `change` to its settings. The caller must be
    /// allowed to read the object's data, because the resulting owner can read it. Returns `None`
    /// if the bucket configuration has changed, in which case the data must be copied, possibly
    /// into a new version.
    ///
    /// # Errors
    /// Returns the same errors as [`Permit::change`].
    pub(crate) async fn replace_headers(
        &self,
        catalog: &Catalog,
        key: &Key,
        headers: Vec<(String, String)>,
        change: impl Fn(&ObjectSettings) -> Result<ObjectSettings, S3Error> + Send + Sync + 'static,
    ) -> Result<Option<PutReceipt>, S3Error> {
        let change = self.judged(change);
        let replaced = catalog.replace_headers(self.bucket_to_search(), key, headers, change).await;
        match replaced {
            Ok(receipt) => Ok(Some(receipt)),
            Err(CatalogError::BucketChanging) => Ok(None),
            Err(error) => Err(self.or_absent(error)),
        }
    }

    /// Wraps `change` so that it first checks the permit against the current settings.
    fn judged(
        &self,
        change: impl Fn(&ObjectSettings) -> Result<ObjectSettings, S3Error> + Send + Sync + 'static,
    ) -> ObjectSettingsChange {
        let permit = self.clone();
        Arc::new(move |settings| {
            let changed = permit.judge(settings).and_then(|()| change(settings));
            changed.map_err(|refusal| CatalogError::Body(refusal.rejected()))
        })
    }

    /// Replaces the tags of an object.
    ///
    /// # Errors
    /// Returns the same errors as [`Permit::change`].
    pub(crate) async fn tag(
        &self,
        catalog: &Catalog,
        key: &Key,
        tags: Tags,
    ) -> Result<PutReceipt, S3Error> {
        let change =
            move |old: &ObjectSettings| Ok(ObjectSettings { tags: tags.clone(), ..old.clone() });
        self.change(catalog, key, change).await
    }

    /// Applies `change` to the retention and legal hold of an object.
    ///
    /// # Errors
    /// Returns the same errors as [`Permit::change`].
    pub(crate) async fn lock(
        &self,
        catalog: &Catalog,
        key: &Key,
        change: impl Fn(ObjectLock) -> Result<ObjectLock, CatalogError> + Send + Sync + 'static,
    ) -> Result<PutReceipt, S3Error> {
        let permit = self.clone();
        let change = Arc::new(move |settings: &ObjectSettings, lock| {
            let refused = |refusal: S3Error| CatalogError::Body(refusal.rejected());
            permit.judge(settings).map_err(refused).and_then(|()| change(lock))
        });
        let changed =
            catalog.change_lock(self.bucket_to_search(), key, self.version(), change).await;
        changed.map_err(|error| self.or_absent(error))
    }

    fn or_absent(&self, error: CatalogError) -> S3Error {
        match error {
            CatalogError::NoSuchKey => self.absent(),
            // A caller that may not list the bucket must not learn about versions or delete markers
            // either.
            CatalogError::NoSuchVersion | CatalogError::DeleteMarker { .. } => {
                let absent = self.absent();
                if absent.code == Code::NoSuchKey { error.into() } else { absent }
            }
            error => error.into(),
        }
    }
}

//! Objects that are found, judged, and only then shown or changed.

use std::sync::Arc;

use crate::catalog::{
    Catalog, CatalogError, ObjectHead, ObjectLock, ObjectReader, ObjectSettings,
    ObjectSettingsChange, PutReceipt, VersionId, WriteCondition,
};
use crate::directory::settings::Tags;
use crate::replication::Served;
use crate::s3::error::{Code, S3Error};
use crate::s3::request::conditions;
use crate::types::Key;

use super::authorize::{Access, Permit};

impl Access {
    /// Checks that the caller may know what the condition of its write or deletion tells: who may
    /// replace or delete an object may not read it for that.
    ///
    /// # Errors
    /// AccessDenied, and the catalogue's.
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
            // Where nothing stands the request itself says so, as it does when it is repeated.
            Err(error) if matches!(error.status().as_u16(), 404 | 405) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl Permit {
    /// Reads an object's head, if the caller may do with the object what the request asks for.
    ///
    /// # Errors
    /// AccessDenied, NoSuchKey, and the catalogue's.
    pub(crate) async fn head(
        &self,
        catalog: &Catalog,
        key: &Key,
    ) -> Result<(ObjectHead, Served), S3Error> {
        let found = catalog.head_object(self.bucket_to_search(), key, self.version()).await;
        let (head, served) = found.map_err(|error| self.or_absent(error))?;
        self.judge(&head.settings)?;
        Ok((head, served))
    }

    /// Reads an object's head and prepares reading its bytes, if the caller may.
    ///
    /// # Errors
    /// As [`Permit::head`].
    pub(crate) async fn open(&self, catalog: &Catalog, key: &Key) -> Result<ObjectReader, S3Error> {
        let found = catalog.get_object(self.bucket_to_search(), key, self.version()).await;
        let reader = found.map_err(|error| self.or_absent(error))?;
        self.judge(&reader.head.settings)?;
        Ok(reader)
    }

    /// Changes what is set on an object, if the caller may by what is set on it until then.
    ///
    /// # Errors
    /// As [`Permit::head`], and whatever `change` refuses.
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

    /// Gives an object other headers, and the settings that `change` makes of those that stand, if the
    /// caller may read its bytes: whoever owns the object afterwards can. `None` if the bucket was changed
    /// and the bytes must be copied, perhaps into a new version.
    ///
    /// # Errors
    /// As [`Permit::change`].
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

    /// The change, made only of what the caller may change.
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

    /// Gives an object other tags.
    ///
    /// # Errors
    /// As [`Permit::change`].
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

    /// Changes what keeps an object from being deleted.
    ///
    /// # Errors
    /// As [`Permit::change`].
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
            // Who may not list the bucket is told nothing of what was there, either.
            CatalogError::NoSuchVersion | CatalogError::DeleteMarker { .. } => {
                let absent = self.absent();
                if absent.code == Code::NoSuchKey { error.into() } else { absent }
            }
            error => error.into(),
        }
    }
}

//! The encryption of the copies that an import makes.

use quorate_base::types::Key;
use quorate_network::client::s3::KMS_KEY_METADATA;
use quorate_registry::BucketRecord;
use quorate_registry::settings::DefaultKey;

use super::OriginObject;
use crate::encryption::kms_attributes::{KmsAttributes, is_managed_key_id, key_name_of_id};
use crate::encryption::{Encryption, NewEncryption};
use crate::error::CatalogError;
use crate::service::Catalog;

impl OriginObject {
    /// Returns the ID of the KMS key that the copy must have, if any.
    pub(crate) fn kms_key_id(&self) -> Option<&String> {
        self.headers.iter().find(|it| it.0 == KMS_KEY_METADATA).map(|it| &it.1)
    }
}

impl Catalog {
    /// Creates the encryption that the bucket's default requires. Like any other copy of an
    /// encrypted object, the copy of an object that the origin encrypts is encrypted.
    pub(crate) async fn import_encryption(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        object: &OriginObject,
    ) -> Result<Option<Box<Encryption>>, CatalogError> {
        let rule = bucket.settings.encryption.as_ref();
        let archived = object.kms_key_id().map(|id| DefaultKey::Named(Some(id.clone())));
        let key_id = match archived.as_ref().or(rule.map(|rule| &rule.under)) {
            Some(DefaultKey::Named(key_id)) => key_id,
            None if !object.is_encrypted && !self.registry.encrypts_all() => return Ok(None),
            None | Some(DefaultKey::Cluster) => {
                let encryption = self.new_encryption(bucket, key, &NewEncryption::Cluster).await?;
                return Ok(Some(Box::new(encryption)));
            }
        };
        let invalid = || CatalogError::Refused {
            reason: "the KMS key ID of the bucket's default encryption is invalid".to_owned(),
        };
        let named = key_id.as_deref().filter(|id| !is_managed_key_id(id));
        let name = named.map(|id| key_name_of_id(id).ok_or_else(invalid)).transpose()?;
        let encryption = self.new_encryption(bucket, key, &NewEncryption::Named(name)).await?;
        let bucket_key = rule.is_some_and(|rule| rule.bucket_key).then_some(true);
        let attributes = KmsAttributes { key_id: key_id.clone(), bucket_key, context: None };
        Ok(Some(Box::new(encryption.with_kms_attributes(attributes)?)))
    }
}

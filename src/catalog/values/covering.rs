//! Values on their way into rows and out of them: encrypted if the cluster encrypts everything. They are small, so each
//! is wrapped as keys of objects are.

use bytes::Bytes;

use crate::catalog::encryption_error::EncryptionError;
use crate::catalog::error::CatalogError;
use crate::catalog::object_keys::{cluster_key, refuse_old_members};
use crate::cipher::{CannotDecrypt, Salt};
use crate::codec::Crc32c;
use crate::directory::{BucketRecord, KeyName, NamedKey};
use crate::types::Key;

use super::handle::KvStore;
use super::kv_row::KvValue;

/// What a value is wrapped for: never what an object's key is.
fn subject(bucket: &BucketRecord, key: &Key) -> Vec<u8> {
    [&bucket.id.as_bytes()[..], b"\0value\0", key.as_bytes()].concat()
}

impl KvStore<'_> {
    /// A value as it is stored.
    pub(super) async fn covered_value(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        value: Bytes,
    ) -> Result<KvValue, CatalogError> {
        if !self.directory.encrypts_all() {
            return Ok(KvValue::new(value));
        }
        refuse_old_members(self.coordinator)?;
        let NamedKey { generation, secret, .. } = self.directory.usual_key().await?;
        let salt = Salt::new(self.coordinator.site().entropy.next_id());
        let wrapped = secret.wrap(&value, &subject(bucket, key), salt)?;
        Ok(KvValue::encrypted(wrapped.into(), generation))
    }

    /// The plaintext of a stored value, and its checksum.
    ///
    /// # Errors
    /// [`CatalogError::Encryption`] if the value cannot be decrypted. Such a value is never reported as absent.
    pub(super) fn uncovered_value(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        value: &KvValue,
    ) -> Result<(Crc32c, Bytes), CatalogError> {
        let abridged =
            || CatalogError::Internal { reason: "a value was read without its bytes".into() };
        let bytes = value.bytes.as_ref().ok_or_else(abridged)?;
        let Some(generation) = value.generation else { return Ok((value.crc, bytes.clone())) };
        let secret = cluster_key(self.directory, &KeyName::usual(), generation)?;
        let text = secret.unwrap(bytes, &subject(bucket, key));
        let text = Bytes::from(text.map_err(|CannotDecrypt| EncryptionError::OtherKey)?);
        Ok((Crc32c::of(&text), text))
    }

    /// Encrypts a stored value under the current generation. Returns whether it was under an earlier one.
    pub(in crate::catalog) fn rewrap_value(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        value: &mut KvValue,
    ) -> Result<bool, CatalogError> {
        let (Some(old), Some(bytes)) = (value.generation, &value.bytes) else { return Ok(false) };
        let newest = self.directory.newest_key(&KeyName::usual());
        let Some(newest) = newest.filter(|newest| newest.generation > old) else {
            return cluster_key(self.directory, &KeyName::usual(), old).map(|_| false);
        };
        let (_, text) = self.uncovered_value(bucket, key, value)?;
        let wrapped = newest.secret.wrap(&text, &subject(bucket, key), Salt::of_wrapped(bytes)?)?;
        *value = KvValue::encrypted(wrapped.into(), newest.generation);
        Ok(true)
    }
}

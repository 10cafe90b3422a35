//! Encryption of key-value data at rest. Values are encrypted if their bucket has a default encryption,
//! or if the cluster encrypts all data. They are small, so each value is wrapped directly, in the same way as an
//! object's data key.

use bytes::Bytes;

use super::handle::{KeyInBucket, KvStore};
use quorate_base::cipher::{CannotDecrypt, Salt, WrappingKey};
use quorate_base::codec::Crc32c;
use quorate_base::types::{BucketId, Key};
use quorate_catalog::keys::cluster_key;
use quorate_catalog::stored::KvValue;
use quorate_catalog::{CatalogError, EncryptionError, is_managed_key_id, key_name_of_id};
use quorate_registry::settings::DefaultKey;
use quorate_registry::{BucketRecord, KeyName, NamedKey};

/// Returns the associated data for a value's encryption. It never equals the associated data of an
/// object's data key.
fn associated_data(bucket: BucketId, key: &Key) -> Vec<u8> {
    [&bucket.as_bytes()[..], b"\0value\0", key.as_bytes()].concat()
}

/// A lookup of the cluster's default key by its generation.
pub(crate) type KeyLookup<'a> = &'a dyn Fn(u32) -> Result<WrappingKey, CatalogError>;

pub(crate) fn decrypt(
    (bucket, key): (BucketId, &Key),
    value: &KvValue,
    keys: KeyLookup<'_>,
) -> Result<(Crc32c, Bytes), CatalogError> {
    let missing_data =
        || CatalogError::Internal { reason: "the value was read without its data".into() };
    let bytes = value.bytes.as_ref().ok_or_else(missing_data)?;
    let Some(generation) = value.generation else { return Ok((value.crc, bytes.clone())) };
    let secret = keys(generation)?;
    let plaintext = secret.unwrap(bytes, &associated_data(bucket, key));
    let plaintext = Bytes::from(plaintext.map_err(|CannotDecrypt| EncryptionError::OtherKey)?);
    Ok((Crc32c::of(&plaintext), plaintext))
}

/// Checks that the default encryption of `bucket` allows the key `default`, which encrypts all values.
///
/// # Errors
/// Returns [`CatalogError::Refused`] if it names another key, whose removal would not affect them.
pub fn check_entry_key(bucket: &BucketRecord) -> Result<(), CatalogError> {
    match bucket.settings.encryption.as_ref().map(|rule| &rule.under) {
        Some(DefaultKey::Named(Some(id)))
            if !is_managed_key_id(id) && key_name_of_id(id) != Some(KeyName::default_key()) =>
        {
            let reason = format!(
                "cannot store the value, because the bucket requires the encryption key '{id}' and \
                 key-value entries can only use the key 'default'; use another bucket, or change \
                 the default encryption to AES256"
            );
            Err(CatalogError::Refused { reason })
        }
        _ => Ok(()),
    }
}

impl KvStore<'_> {
    /// Returns the key for new values of `bucket`, or `None` if they are not encrypted.
    pub(crate) async fn encryption_key(
        self,
        bucket: &BucketRecord,
    ) -> Result<Option<NamedKey>, CatalogError> {
        if bucket.settings.encryption.is_none() && !self.registry.encrypts_all() {
            return Ok(None);
        }
        Ok(Some(self.registry.default_key().await?))
    }

    /// Converts a value to its stored form. Every call uses a new salt.
    pub(crate) fn encrypt_value(
        &self,
        (bucket, key): KeyInBucket<'_>,
        encryption_key: Option<&NamedKey>,
        value: Bytes,
    ) -> Result<KvValue, CatalogError> {
        let Some(NamedKey { generation, secret, .. }) = encryption_key else {
            return Ok(KvValue::new(value));
        };
        let salt = Salt::new(self.coordinator.context().entropy.next_id());
        let wrapped = secret.wrap(&value, &associated_data(bucket.id, key), salt)?;
        Ok(KvValue::encrypted(wrapped.into(), *generation))
    }

    /// Returns the checksum and the plaintext of a stored value.
    ///
    /// # Errors
    /// Returns [`CatalogError::Encryption`] if the value cannot be decrypted. Such a value is never
    /// reported as absent.
    pub(crate) fn decrypt_value(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        value: &KvValue,
    ) -> Result<(Crc32c, Bytes), CatalogError> {
        decrypt((bucket.id, key), value, &|it| {
            cluster_key(self.registry, &KeyName::default_key(), it)
        })
    }

    /// Re-encrypts a stored value under the current key generation. Returns whether the value used
    /// an earlier generation.
    pub fn rewrap_value(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        value: &mut KvValue,
    ) -> Result<bool, CatalogError> {
        let (Some(old), Some(bytes)) = (value.generation, &value.bytes) else { return Ok(false) };
        let newest = self.registry.newest_key(&KeyName::default_key());
        let Some(newest) = newest.filter(|newest| newest.generation > old) else {
            return cluster_key(self.registry, &KeyName::default_key(), old).map(|_| false);
        };
        let (_, plaintext) = self.decrypt_value(bucket, key, value)?;
        let wrapped = newest.secret.wrap(
            &plaintext,
            &associated_data(bucket.id, key),
            Salt::of_wrapped(bytes)?,
        )?;
        let attributes = value.attributes.take();
        *value = KvValue { attributes, ..KvValue::encrypted(wrapped.into(), newest.generation) };
        Ok(true)
    }
}

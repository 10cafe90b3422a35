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
use quorate_catalog::{CatalogError, EncryptionError, key_name_of_id};
use quorate_cluster::membership::Feature;
use quorate_registry::settings::DefaultKey;
use quorate_registry::{BucketRecord, KeyName, NamedKey};

/// Returns the associated data for a value's encryption. It never equals the associated data of an
/// object's data key.
fn associated_data(bucket: BucketId, key: &Key) -> Vec<u8> {
    [&bucket.as_bytes()[..], b"\0value\0", key.as_bytes()].concat()
}

/// A lookup of a cluster key by its name and generation.
pub(crate) type KeyLookup<'a> = &'a dyn Fn(&KeyName, u32) -> Result<WrappingKey, CatalogError>;

pub(crate) fn decrypt(
    (bucket, key): (BucketId, &Key),
    value: &KvValue,
    keys: KeyLookup<'_>,
) -> Result<(Crc32c, Bytes), CatalogError> {
    let missing_data =
        || CatalogError::Internal { reason: "the value was read without its data".into() };
    let bytes = value.bytes.as_ref().ok_or_else(missing_data)?;
    let Some((name, generation)) = value.master_key() else {
        return Ok((value.crc, bytes.clone()));
    };
    let secret = keys(&name, generation)?;
    let plaintext = secret.unwrap(bytes, &associated_data(bucket, key));
    let plaintext = Bytes::from(plaintext.map_err(|CannotDecrypt| EncryptionError::OtherKey)?);
    Ok((Crc32c::of(&plaintext), plaintext))
}

/// Returns the key that the default encryption of `bucket` names, unless that is the key `default`.
fn required_key(bucket: &BucketRecord) -> Option<KeyName> {
    let DefaultKey::Named(Some(id)) = &bucket.settings.encryption.as_ref()?.under else {
        return None;
    };
    key_name_of_id(id).filter(|name| *name != KeyName::default_key())
}

impl KvStore<'_> {
    /// Checks that new values of `bucket` can be encrypted with the key that it requires.
    ///
    /// # Errors
    /// Returns [`CatalogError::Refused`] if that key is not a cluster key.
    pub fn check_encryption_key(self, bucket: &BucketRecord) -> Result<(), CatalogError> {
        let foreign = required_key(bucket).filter(|name| self.registry.newest_key(name).is_none());
        let Some(name) = foreign else { return Ok(()) };
        let reason = format!(
            "cannot store the value, because the bucket's encryption key '{name}' is not a cluster \
             key, and key-value entries cannot use keys in Vault; use another bucket, or change the \
             default encryption"
        );
        Err(CatalogError::Refused { reason })
    }

    /// Returns the key for new values of `bucket`, or `None` if they are not encrypted.
    pub(crate) async fn encryption_key(
        self,
        bucket: &BucketRecord,
    ) -> Result<Option<NamedKey>, CatalogError> {
        if bucket.settings.encryption.is_none() && !self.registry.encrypts_all() {
            return Ok(None);
        }
        // The previous release decrypts every value with the key `default`.
        let name =
            required_key(bucket).filter(|_| self.coordinator.supports(Feature::SafeDefaults));
        if let Some(key) = name.and_then(|name| self.registry.newest_key(&name)) {
            return Ok(Some(key));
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
        let Some(NamedKey { name, generation, secret, .. }) = encryption_key else {
            return Ok(KvValue::new(value));
        };
        let salt = Salt::new(self.coordinator.context().entropy.next_id());
        let wrapped = secret.wrap(&value, &associated_data(bucket.id, key), salt)?;
        let key_name = (*name != KeyName::default_key()).then(|| Box::new(name.clone()));
        Ok(KvValue { key_name, ..KvValue::encrypted(wrapped.into(), *generation) })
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
        decrypt((bucket.id, key), value, &|name, generation| {
            cluster_key(self.registry, name, generation)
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
        let (Some((name, old)), Some(bytes)) = (value.master_key(), &value.bytes) else {
            return Ok(false);
        };
        let newest = self.registry.newest_key(&name);
        let Some(newest) = newest.filter(|newest| newest.generation > old) else {
            return cluster_key(self.registry, &name, old).map(|_| false);
        };
        let (_, plaintext) = self.decrypt_value(bucket, key, value)?;
        let wrapped = newest.secret.wrap(
            &plaintext,
            &associated_data(bucket.id, key),
            Salt::of_wrapped(bytes)?,
        )?;
        let (key_name, attributes) = (value.key_name.take(), value.attributes.take());
        *value = KvValue {
            key_name,
            attributes,
            ..KvValue::encrypted(wrapped.into(), newest.generation)
        };
        Ok(true)
    }
}

//! SSE-KMS attributes of an object: the key ID as the client sent it, the bucket key flag and the
//! encryption context.
//!
//! # Invariants
//! 1. No attribute is needed to decrypt the object.
//! 2. A stored context has a MAC under the object's data key. A context that was altered or moved
//!    to another object is therefore detected whenever the key is unwrapped. Rewrapping does not
//!    change the data key, so the MAC stays valid.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::cipher::ObjectKey;
use quorate_registry::KeyName;

use crate::error::CatalogError;

/// The alias of the key that AWS manages for S3. Quorate maps it to the cluster's default key.
pub const MANAGED_ALIAS: &str = "alias/aws/s3";

/// Returns the resource part of an ARN: `key/NAME` or `alias/NAME` in AWS, or the bare name in
/// MinIO's `arn:aws:kms:NAME`.
fn arn_resource(arn: &str) -> Option<&str> {
    match arn.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "kms", _, _, resource] | ["arn", _, "kms", resource] => Some(resource),
        _ => None,
    }
}

/// Returns whether a key ID names the key that AWS manages for S3.
pub fn is_managed_key_id(id: &str) -> bool {
    arn_resource(id).unwrap_or(id) == MANAGED_ALIAS
}

/// Returns the key name in a key ID, alias or ARN, or `None` if the name is invalid.
pub fn key_name_of_id(id: &str) -> Option<KeyName> {
    if is_managed_key_id(id) {
        return Some(KeyName::default_key());
    }
    let resource = arn_resource(id).unwrap_or(id);
    let name = resource.strip_prefix("alias/").or_else(|| resource.strip_prefix("key/"));
    name.unwrap_or(resource).parse().ok()
}

/// The attributes of an SSE-KMS object that responses report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KmsAttributes {
    /// The key ID, exactly as the request or the bucket's encryption rule specified it.
    #[serde(rename = "i", skip_serializing_if = "Option::is_none")]
    pub key_id: Option<String>,
    /// The value of `BucketKeyEnabled`, if the request or the bucket's encryption rule set it.
    #[serde(rename = "b", skip_serializing_if = "Option::is_none")]
    pub bucket_key: Option<bool>,
    /// The encryption context as it was sent: a JSON object in Base64.
    #[serde(rename = "c", skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
}

/// [`KmsAttributes`] in their stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundAttributes {
    #[serde(rename = "a")]
    pub(crate) attributes: KmsAttributes,
    #[serde(rename = "m", default, skip_serializing_if = "Option::is_none")]
    context_mac: Option<Bytes>,
    /// The key and the attributes of a replica's original, if the replica uses another key.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub(crate) original: Option<(KeyName, KmsAttributes)>,
}

fn context_mac(attributes: &KmsAttributes, key: &ObjectKey) -> Result<Option<Bytes>, CatalogError> {
    let Some(context) = &attributes.context else { return Ok(None) };
    Ok(Some(Bytes::copy_from_slice(&key.context_mac(context.as_bytes())?)))
}

impl BoundAttributes {
    /// Binds the attributes to the object that has this key.
    pub(crate) fn bind(attributes: KmsAttributes, key: &ObjectKey) -> Result<Self, CatalogError> {
        Ok(Self { context_mac: context_mac(&attributes, key)?, attributes, original: None })
    }

    /// Checks that the context is the one that was bound to this key.
    pub(crate) fn verify(&self, key: &ObjectKey) -> Result<(), CatalogError> {
        if context_mac(&self.attributes, key)? == self.context_mac {
            return Ok(());
        }
        let reason = "the object's stored encryption context does not match its key; the object's \
                      metadata was altered, so restore the object from a backup";
        Err(CatalogError::Internal { reason: reason.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::{BoundAttributes, KmsAttributes, ObjectKey};

    #[test]
    fn a_context_verifies_only_unchanged_and_with_its_own_object_key() {
        let key = ObjectKey::new([1; 32]);
        let attributes = KmsAttributes { context: Some("e30=".into()), ..KmsAttributes::default() };
        let bound = BoundAttributes::bind(attributes, &key).unwrap();

        assert!(bound.verify(&key).is_ok());
        assert!(bound.verify(&ObjectKey::new([2; 32])).is_err());
        for context in [None, Some("eyJhIjoiYiJ9".to_owned())] {
            let mut altered = bound.clone();
            altered.attributes.context = context;
            assert!(altered.verify(&key).is_err());
        }
    }
}

//! Storage of a replica's data, which the receiver encrypts with its own keys.

use bytes::Bytes;
use quorate_base::compression::Compression;

use quorate_base::causality::HybridTime;
use quorate_base::types::{Key, UploadId};
use quorate_catalog::operations::SmallBodies;
use quorate_catalog::stored::BodyLocation;
use quorate_catalog::{
    BodySource, CatalogError, Encryption, EncryptionError, KmsAttributes, NewEncryption,
    is_managed_key_id, key_name_of_id,
};
use quorate_registry::KeyName;
use quorate_registry::settings::{DefaultKey, Purpose, StorageClass, Subscription};

use super::admission::ReplicaSender;
use super::change::{ReplicaChange, ReplicaError, SourceEncryption, SourceObject};
use super::receiver::ReplicaReceiver;

/// The data that accompanies a change.
pub enum ReplicaData<'a> {
    /// The data was not sent.
    Withheld,
    /// The data is the body of the request.
    Attached(&'a mut dyn BodySource),
    /// The data is in the chunks of this upload.
    Staged(UploadId),
}

impl ReplicaData<'_> {
    pub(super) const fn staging_upload(&self) -> Option<UploadId> {
        match self {
            Self::Staged(upload) => Some(*upload),
            Self::Withheld | Self::Attached(_) => None,
        }
    }
}

/// The stored data of a replica, which no record references yet.
#[derive(Clone, Debug)]
pub(super) struct ReceivedBody {
    pub(super) location: BodyLocation,
    pub(super) inline: Bytes,
    pub(super) class: StorageClass,
    pub(super) encryption: Option<Box<Encryption>>,
    pub(super) compression: Compression,
}

impl ReceivedBody {
    /// Rejects the data of an SSE-C object if it has shrunk, which real ciphertext never does.
    pub(super) fn require_ciphertext(&self) -> Result<(), ReplicaError> {
        let error = ReplicaError::Invalid("its data is not encrypted");
        self.compression.is_empty().then_some(()).ok_or(error)
    }
}

impl ReplicaReceiver<'_> {
    /// Stores or assembles the data of an object. Returns `None` if the data was withheld.
    pub(super) async fn receive_body(
        &self,
        change: &ReplicaChange,
        data: ReplicaData<'_>,
        started_at: HybridTime,
    ) -> Result<Option<ReceivedBody>, ReplicaError> {
        let Some(object) = change.object() else { return Ok(None) };
        let mut body = match data {
            ReplicaData::Withheld => return Ok(None),
            ReplicaData::Attached(source) => {
                Box::pin(self.store_attached((&change.key, object), source, started_at)).await?
            }
            ReplicaData::Staged(upload) => {
                let (key, identity, length) =
                    (&change.key, change.data_identity(), change.data_length());
                Box::pin(self.assemble_chunks(key, &identity, length, upload, started_at)).await?
            }
        };
        if let SourceEncryption::Customer(encryption) = &object.encryption {
            body.require_ciphertext()?;
            body.encryption = Some(encryption.clone());
        }
        self.catalog.check_master_key_exists(body.encryption.as_deref())?;
        Ok(Some(body))
    }

    async fn store_attached(
        &self,
        (key, object): (&Key, &SourceObject),
        source: &mut dyn BodySource,
        started_at: HybridTime,
    ) -> Result<ReceivedBody, CatalogError> {
        let (catalog, bucket, class) = (&self.catalog, self.bucket, self.class_for(object));
        let params = catalog.extent_write_params_for_class(class, bucket, key, started_at)?;
        let original = self.encryption_for(key, object).await?;
        let mut stored = catalog
            .store_body(bucket, params, source, original.clone(), SmallBodies::Store)
            .await?;
        if let (Some(encryption), Some(original)) = (&mut stored.encryption, original) {
            Box::pin(catalog.follow_rotation(bucket, key, encryption, *original)).await;
            if !object.parts.is_empty() {
                encryption.sizes = vec![stored.size];
            }
        }
        let (location, inline, encryption) =
            (stored.body_location, stored.inline, stored.encryption);
        Ok(ReceivedBody { location, inline, class, encryption, compression: stored.compression })
    }

    /// Returns the class of the original, unless this cluster has too few nodes for it.
    pub(super) fn class_for(&self, object: &SourceObject) -> StorageClass {
        match self.catalog.code_of(object.class, self.bucket) {
            Ok(_) => object.class,
            Err(_) => self.bucket.settings.class,
        }
    }

    /// Creates the data key of a replica. A replica that cannot use the KMS key of its original
    /// remembers that key.
    pub(super) async fn encryption_for(
        &self,
        key: &Key,
        object: &SourceObject,
    ) -> Result<Option<Box<Encryption>>, CatalogError> {
        let is_site = matches!(self.sender, ReplicaSender::Site(_));
        let keeps_original =
            is_site || (self.is_being_restored() && object.encryption != SourceEncryption::Plain);
        let rule = self.bucket.settings.encryption.as_ref().filter(|_| !keeps_original);
        let none = KmsAttributes::default;
        let (requested, attributes) = match (&object.encryption, rule.map(|rule| &rule.under)) {
            (SourceEncryption::Customer(_), _) => return Ok(None),
            (_, Some(DefaultKey::Named(id))) => {
                let attributes = KmsAttributes { key_id: id.clone(), ..none() };
                let id = id.as_deref().filter(|id| !is_managed_key_id(id));
                (NewEncryption::Named(id.and_then(key_name_of_id)), attributes)
            }
            (SourceEncryption::Named(name, attributes), None) => {
                if let Some(encryption) = self.with_same_key(key, name).await? {
                    return Ok(Some(Box::new(encryption.with_kms_attributes(attributes.clone())?)));
                }
                // Each cluster has its own keys. An object must not stay behind for lack of one.
                (NewEncryption::Named(None), KmsAttributes { key_id: None, ..attributes.clone() })
            }
            (SourceEncryption::Plain, None) if !self.catalog.registry().encrypts_all() => {
                return Ok(None);
            }
            _ => (NewEncryption::Cluster, none()),
        };
        let encryption = self.catalog.new_encryption(self.bucket, key, &requested).await?;
        let encryption = encryption.with_kms_attributes(attributes)?;
        Ok(Some(Box::new(match &object.encryption {
            SourceEncryption::Named(name, attributes) => {
                encryption.with_original_key(name, attributes)
            }
            _ => encryption,
        })))
    }

    /// Creates a data key under the key `name`, or returns `None` if this cluster has no such key.
    /// Only sites and restores use Vault, whose policy may deny the names of an unrelated cluster.
    async fn with_same_key(
        &self,
        key: &Key,
        name: &KeyName,
    ) -> Result<Option<Encryption>, CatalogError> {
        let may_use_vault =
            matches!(self.sender, ReplicaSender::Site(_)) || self.is_being_restored();
        let named = Some(name.clone()).filter(|name| *name != KeyName::default_key());
        if named.is_some() && !may_use_vault && self.catalog.registry().newest_key(name).is_none() {
            return Ok(None);
        }
        match self.catalog.new_encryption(self.bucket, key, &NewEncryption::Named(named)).await {
            Err(CatalogError::Encryption(EncryptionError::NoSuchKey { .. })) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns whether the bucket has only disabled replication rules, as after the import of an
    /// export. The replicas that it receives are then its own objects, which keep their encryption.
    pub(super) fn is_being_restored(&self) -> bool {
        let subscriptions = self.bucket.settings.subscriptions.of(Purpose::Replication);
        let mut rules = subscriptions.flat_map(Subscription::replication_rules).peekable();
        rules.peek().is_some() && rules.all(|rule| !rule.enabled)
    }
}

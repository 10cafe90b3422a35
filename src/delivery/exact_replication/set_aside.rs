//! The copy of a conflicting SSE-C write. The cluster cannot decrypt such an object, so it stores the
//! ciphertext as a replica under another name.

use quorate_base::types::Key;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::EventKind;

use super::admission::{ReplicaRights, ReplicaSender};
use super::change::{ReplicaChange, ReplicaError, SourceEncryption, SourceState};
use super::data::ReplicaData;
use crate::handles::ExactReplication;
use quorate_catalog::{BodySource, ObjectLock, VersionName};

impl<'a> ExactReplication<'a> {
    /// Stores the SSE-C object of `change` as `key` in the bucket `store`, without its locks.
    ///
    /// # Errors
    /// Returns an error if the object does not use SSE-C, or if too few replicas respond.
    #[boxed('a)]
    pub async fn save_ciphertext(
        self,
        (store, key): (&BucketRecord, Key),
        mut change: ReplicaChange,
        ciphertext: &mut dyn BodySource,
    ) -> Result<(), ReplicaError> {
        let SourceState::Object(object) = &mut change.state else {
            return Err(ReplicaError::Invalid("it was deleted"));
        };
        let SourceEncryption::Customer(encryption) = &mut object.encryption else {
            return Err(ReplicaError::Invalid("it does not use SSE-C"));
        };
        encryption.bound_key.get_or_insert_with(|| Box::new(change.key.clone()));
        object.lock = ObjectLock::default();
        let rights =
            ReplicaRights { key: Some(key.clone()), may_tag: true, ..ReplicaRights::default() };
        let change = ReplicaChange {
            key,
            is_versioned: store.is_versioned(),
            kind: EventKind::Put,
            name: VersionName::FIRST,
            is_null: true,
            origin: None,
            null_term: None,
            withdrawal: None,
            ..change
        };
        let (sender, now) =
            (ReplicaSender::Bucket(rights), self.catalog.coordinator().context().now());
        let receiver = self.replica_receiver(store, &sender)?;
        receiver.apply_change(change, now, ReplicaData::Attached(ciphertext)).await.map(drop)
    }
}

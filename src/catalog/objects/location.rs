//! The location report, which shows operators the partition and the replicas of a key.

use crate::error::CatalogError;
use crate::model::row_keys::object_row;
use crate::rows::ObjectRow;
use crate::service::Catalog;
use quorate_base::causality::Stamp;
use quorate_base::codec::decode_format;
use quorate_base::ring::{Partition, Token};
use quorate_base::types::{Key, NodeId};
use quorate_cluster::tables::ReplicaSet;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

/// The record that one replica holds for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaContents {
    /// An object, written at this HLC timestamp.
    Object(Stamp),
    /// A tombstone, written at this HLC timestamp.
    Deleted(Stamp),
    /// No record.
    Nothing,
    /// The replica could not be read, for this reason.
    Unknown(String),
}

/// The position of a key on the ring and the state of its replicas.
#[derive(Clone, Debug)]
pub struct KeyLocation {
    /// The ring token of the key's index shard.
    pub token: Token,
    /// The partition that contains the token.
    pub partition: Partition,
    /// The version of the layout that was used.
    pub layout_version: u64,
    /// The replicas in preference order, each with the record that it holds.
    pub owners: Vec<(NodeId, ReplicaContents)>,
    /// The fallback nodes, which follow the replicas in the preference list.
    pub fallbacks: Vec<NodeId>,
}

impl Catalog {
    /// Locates `key` and queries each of its replicas.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] before `cluster init`.
    #[boxed]
    pub async fn locate(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<KeyLocation, CatalogError> {
        let row = object_row(bucket, key);
        let layout = self.coordinator.layout()?;
        let partition = row.partition(&layout);
        let n = usize::from(bucket.n);
        let replicas = self
            .coordinator
            .holdings(&row, n)
            .await?
            .into_iter()
            .map(|(replica, record_result)| {
                let contents = match record_result {
                    Err(reason) => ReplicaContents::Unknown(reason),
                    Ok(None) => ReplicaContents::Nothing,
                    Ok(Some(record)) => match decode_format::<ObjectRow>(&record) {
                        Err(error) => ReplicaContents::Unknown(error.to_string()),
                        Ok(row) if row.object.is_some() => {
                            ReplicaContents::Object(row.version.stamp)
                        }
                        Ok(row) => ReplicaContents::Deleted(row.version.stamp),
                    },
                };
                (replica, contents)
            })
            .collect();
        Ok(KeyLocation {
            token: Token::of(&row.routing),
            partition,
            layout_version: layout.version().0,
            owners: replicas,
            fallbacks: ReplicaSet::of(&layout, partition).fallbacks(n).to_vec(),
        })
    }
}

//! The placement report, which shows operators how and where an object's data is stored.

use bytes::Bytes;

use crate::error::CatalogError;
use crate::model::row_keys::object_row;
use crate::rows::BodyLocation;
use crate::service::Catalog;
use quorate_base::types::{Key, NodeId};
use quorate_blob::{ExtentRef, Share};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

/// An extent of an object and the data that each of its replicas holds.
#[derive(Clone, Debug)]
pub struct ExtentPlacement {
    /// The extent's ID, length and code.
    pub extent: ExtentRef,
    /// The replicas in preference order, each with the data that it holds.
    pub owners: Vec<(NodeId, Share)>,
}

/// The placement of an object's data.
#[derive(Clone, Debug)]
pub struct BodyPlacement {
    /// The object's size, in bytes.
    pub size: u64,
    /// The number of replicas of the object record. It also applies to inline data and to extents
    /// that are not erasure-coded.
    pub copies: u8,
    /// The total number of extents, which is zero for an inline object.
    pub extents_count: usize,
    /// The first extents, at most 64.
    pub extents: Vec<ExtentPlacement>,
    /// The offset of a packed body in its pack.
    pub pack_offset: Option<u64>,
}

/// The maximum number of extents whose replicas are queried.
const EXTENTS_MAX: usize = 64;

impl Catalog {
    /// Returns a bucket's actual number of replicas: its replication factor, or fewer in a smaller
    /// cluster.
    #[must_use]
    pub fn replicas_of(&self, bucket: &BucketRecord) -> u8 {
        let nodes = self.coordinator.layout().map_or(usize::MAX, |layout| layout.slots());
        bucket.n.min(u8::try_from(nodes).unwrap_or(u8::MAX))
    }

    /// Returns the placement of the data of the current version of `key`.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`] if the key does not exist, or an error if the record or
    /// its manifest cannot be read.
    #[boxed]
    pub async fn body_placement(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<BodyPlacement, CatalogError> {
        let object = self.find_version(bucket, key, None, ReadDetail::Record).await?.object;
        let all = self.extents_of(bucket, &object.body).await?;
        let is_attached = matches!(object.body, BodyLocation::Attached(_));
        let mut extents = Vec::new();
        for extent in all.iter().take(EXTENTS_MAX) {
            let routing = match is_attached {
                true => object_row(bucket, key).routing,
                false => Bytes::copy_from_slice(extent.id.as_bytes()),
            };
            let replicas =
                self.blobs.prober().shares(*extent, &routing, usize::from(bucket.n)).await?;
            extents.push(ExtentPlacement { extent: *extent, owners: replicas });
        }
        let (size, copies, extents_count) = (object.size, self.replicas_of(bucket), all.len());
        let pack_offset = match object.body {
            BodyLocation::Packed(packed) => Some(packed.offset),
            _ => None,
        };
        Ok(BodyPlacement { size, copies, extents_count, extents, pack_offset })
    }
}

//! How an object's bytes are kept, for operators.

use bytes::Bytes;

use crate::blob::{ExtentRef, Share};
use crate::catalog::error::CatalogError;
use crate::catalog::keys::object_row;
use crate::catalog::rows::BodyPlace;
use crate::catalog::service::Catalog;
use crate::directory::BucketRecord;
use crate::replication::Want;
use crate::types::{Key, NodeId};

/// An extent of an object, and what each of its owners has of it.
#[derive(Clone, Debug)]
pub struct KeptExtent {
    /// The extent.
    pub extent: ExtentRef,
    /// Its owners, in preference order.
    pub owners: Vec<(NodeId, Share)>,
}

/// How an object's bytes are kept.
#[derive(Clone, Debug)]
pub struct KeptBody {
    /// Its bytes.
    pub size: u64,
    /// How many copies its head has: so often bytes are kept that lie beside it, or have no code.
    pub copies: u8,
    /// How many extents it has; none if its bytes lie beside the head.
    pub extents_count: usize,
    /// The first of them.
    pub extents: Vec<KeptExtent>,
}

/// Extents whose owners are asked.
const EXTENTS_MAX: usize = 64;

impl Catalog {
    /// The number of replicas that a bucket really has: its replication factor, or fewer in a smaller cluster.
    #[must_use]
    pub fn replicas_of(&self, bucket: &BucketRecord) -> u8 {
        let nodes = self.coordinator.layout().map_or(usize::MAX, |layout| layout.storage_nodes());
        bucket.n.min(u8::try_from(nodes).unwrap_or(u8::MAX))
    }

    /// How the bytes of the current version of `key` are kept.
    ///
    /// # Errors
    /// [`CatalogError::NoSuchKey`], or if the head or a list of extents cannot be read.
    pub async fn kept_body(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<KeptBody, CatalogError> {
        let object = self.find_version(bucket, key, None, Want::Record).await?.object;
        let all = self.extents_of(bucket, &object.body).await?;
        let is_attached = matches!(object.body, BodyPlace::Attached(_));
        let mut extents = Vec::new();
        for extent in all.iter().take(EXTENTS_MAX) {
            let routing = match is_attached {
                true => object_row(bucket, key).routing,
                false => Bytes::copy_from_slice(extent.id.as_bytes()),
            };
            let owners = self.blobs.shares(*extent, &routing, usize::from(bucket.n)).await?;
            extents.push(KeptExtent { extent: *extent, owners });
        }
        let (size, copies, extents_count) = (object.size, self.replicas_of(bucket), all.len());
        Ok(KeptBody { size, copies, extents_count, extents })
    }
}

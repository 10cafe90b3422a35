//! A client's download from the source, which continues from the copy once the source's files are removed.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};

use quorate_base::types::Key;
use quorate_catalog::{Catalog, CatalogError, OriginObject, OriginReader, VersionId};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::source::Data;

type Body = BoxStream<'static, Result<Bytes, CatalogError>>;

/// A version that a client reads from the source.
pub(super) struct Download {
    pub(super) catalog: Catalog,
    pub(super) bucket: BucketRecord,
    pub(super) key: Key,
    pub(super) id: VersionId,
    pub(super) object: OriginObject,
    pub(super) data: Data,
}

impl Download {
    pub(super) fn into_reader(self) -> OriginReader {
        let download = Arc::new(self);
        Arc::new(move |range: Range<u64>| {
            let body = download.data.read(&download.key, &download.object, range.clone());
            let step = |(mut body, mut left, mut fallback): (
                Body,
                Range<u64>,
                Option<Arc<Self>>,
            )| async move {
                let mut next = body.try_next().await;
                if let Some(download) = fallback.take_if(|_| next.is_err())
                    && let Some(rest) = download.read_copy(left.clone()).await
                {
                    body = rest;
                    next = body.try_next().await;
                }
                let Some(piece) = next? else { return Ok(None) };
                left.start += piece.len() as u64;
                Ok(Some((piece, (body, left, fallback))))
            };
            stream::try_unfold((body, range, Some(Arc::clone(&download))), step).boxed()
        })
    }

    /// Streams a range of the version's copy, if the bucket has that.
    #[boxed]
    async fn read_copy(&self, range: Range<u64>) -> Option<Body> {
        let Self { catalog, bucket, key, id, object, .. } = self;
        if catalog.origin_if_vacant(bucket, key).await.ok()?.is_some() {
            return None;
        }
        let mut reader = catalog.get_object(bucket, key, Some(*id)).await.ok()?;
        catalog.open_key(bucket, key, &mut reader.head.encryption, None).await.ok()?;
        let is_same = (reader.head.size, &reader.head.etag) == (object.size, &object.etag);
        is_same.then(|| reader.read(range))
    }
}

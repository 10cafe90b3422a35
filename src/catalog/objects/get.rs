//! The GET and HEAD paths. A GET reads the object record first and then streams the data.

use std::ops::Range;

use bytes::Bytes;
use futures_util::future::try_join_all;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt, once, unfold};

use crate::changes::delivery_state::DeliveryState;
use crate::error::CatalogError;
use crate::model::records::ObjectRecord;
use crate::origin::OriginReader;
use crate::rows::{BodyLocation, PackedBody, StoredObject, VersionId};
use crate::service::Catalog;
use crate::versions::FoundVersion;
use quorate_base::cipher::{Body, Decryptor, ObjectKey};
use quorate_base::codec::decode_message;
use quorate_base::compression::{Compression, RangeRead};
use quorate_base::types::Key;
use quorate_blob::{Blobs, ExtentRef};
use quorate_cluster::tables::{ReadDetail, ServiceLevel};
use quorate_registry::{BucketRecord, routing_of};

/// A stream of an object's bytes. Each piece has been verified against its checksum.
pub type ByteStream = BoxStream<'static, Result<Bytes, CatalogError>>;

/// An object whose record has been read and whose data can be streamed.
pub struct ObjectReader {
    /// The object's metadata.
    pub head: ObjectRecord,
    /// The consistency level that the read achieved.
    pub served: ServiceLevel,
    /// The pending and failed changes of the key.
    pub delivery: DeliveryState,
    /// See [`StoredObject::imported`].
    pub imported: Option<u32>,
    data: StoredData,
    /// The source of the data, if the object is still in the origin of an import.
    origin: Option<OriginReader>,
}

/// The stored bytes of an object or of a part.
#[derive(Clone)]
pub(crate) struct StoredData {
    blobs: Blobs,
    n: usize,
    routing: Bytes,
    location: BodyLocation,
    inline: Bytes,
    compression: Compression,
}

/// The data key and the bodies of an encrypted object.
type Cipher = Option<(ObjectKey, Vec<Body>)>;

impl Catalog {
    /// Reads the metadata of the given version, or of the current version, and returns a reader for
    /// its data.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`] only if a quorum confirms that the key is missing.
    /// Returns [`CatalogError::NoSuchVersion`] for a missing version and
    /// [`CatalogError::DeleteMarker`] for a delete marker.
    #[cfg_attr(not(test), quorate_macros::boxed)]
    pub async fn get_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<ObjectReader, CatalogError> {
        let found = self.find_version(bucket, key, version, ReadDetail::RecordAndBytes).await?;
        let record = found.to_record(key);
        let FoundVersion { object, inline, served, delivery, origin, .. } = found;
        Ok(ObjectReader {
            served,
            delivery,
            origin,
            ..self.reader_of(bucket, record, object, inline)?
        })
    }

    /// Returns a reader for the data of an object whose record has been read.
    pub fn reader_of(
        &self,
        bucket: &BucketRecord,
        head: ObjectRecord,
        object: StoredObject,
        inline: Bytes,
    ) -> Result<ObjectReader, CatalogError> {
        if let BodyLocation::Inline { crc, .. } = object.body
            && !crc.matches(&inline)
        {
            return Err(CatalogError::BytesUnavailable {
                reason: "the inline data does not match the checksum in the object record".into(),
            });
        }
        let data = self.stored_data(bucket, &head.key, object.body, object.compression);
        Ok(ObjectReader {
            head,
            served: ServiceLevel { level: bucket.level, degraded: false },
            delivery: DeliveryState::default(),
            imported: object.imported,
            data: StoredData { inline, ..data },
            origin: None,
        })
    }

    pub(crate) fn stored_data(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        location: BodyLocation,
        compression: Compression,
    ) -> StoredData {
        let (blobs, n, routing) = (self.blobs.clone(), bucket.n.into(), routing_of(bucket, key));
        StoredData { blobs, n, routing, location, inline: Bytes::new(), compression }
    }

    /// Reads the metadata of the given version, or of the current version.
    ///
    /// # Errors
    /// Returns the same errors as [`Catalog::get_object`].
    pub async fn head_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<(ObjectRecord, ServiceLevel), CatalogError> {
        let found = self.find_version(bucket, key, version, ReadDetail::Record).await?;
        Ok((found.to_record(key), found.served))
    }

    /// Works like [`Catalog::head_object`], and also returns the delivery state of the version.
    ///
    /// # Errors
    /// Returns the same errors as [`Catalog::get_object`].
    pub async fn head_with_delivery(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<(ObjectRecord, ServiceLevel, DeliveryState), CatalogError> {
        let found = self.find_version(bucket, key, version, ReadDetail::Record).await?;
        Ok((found.to_record(key), found.served, found.delivery))
    }
}

impl ObjectReader {
    /// Streams the bytes in `range`, clamped to the object's size. Extents are immutable, so the
    /// bytes match the record that was read even if the key is overwritten.
    #[must_use]
    pub fn read(&self, range: Range<u64>) -> ByteStream {
        let range = range.start.min(self.head.size)..range.end.min(self.head.size);
        if range.is_empty() {
            return Box::pin(futures_util::stream::empty());
        }
        if let Some(read_from_origin) = &self.origin {
            return read_from_origin(range);
        }
        let cipher = self.head.encryption.as_ref().map(|encryption| {
            let sizes = encryption.body_sizes(self.head.size, &self.head.parts);
            encryption.bodies(self.data.compression.stored_sizes(sizes))
        });
        cipher.transpose().map_or_else(failed, |it| self.data.read(it, self.head.size, range))
    }
}

impl StoredData {
    /// Streams a non-empty `range` of the `size` bytes that the client wrote.
    pub(crate) fn read(&self, cipher: Cipher, size: u64, range: Range<u64>) -> ByteStream {
        if self.compression.is_empty() {
            return self.read_decrypted(cipher, range);
        }
        Box::pin(once(self.clone().read_decompressed(cipher, size, range)).try_flatten())
    }

    async fn read_decompressed(
        mut self,
        cipher: Cipher,
        size: u64,
        range: Range<u64>,
    ) -> Result<ByteStream, CatalogError> {
        if let BodyLocation::Manifest(list) = &self.location {
            self.location = BodyLocation::Extents(load_manifest(&self.blobs, list, self.n).await?);
        }
        let (read, mut lookups) =
            (RangeRead::new(&self.compression, size, range.clone())?, Vec::new());
        for entries in read.table_ranges() {
            lookups.push(concatenated(self.read_decrypted(cipher.clone(), entries)));
        }
        let tables = try_join_all(lookups).await?.concat();
        let (mut decompressor, frames) = read.into_decompressor(&tables)?;
        let frames = self.read_decrypted(cipher, frames);
        Ok(decoded(frames, range, move |piece| Ok(decompressor.push(piece)?)))
    }

    /// Streams `range` of the data as it was before encryption.
    fn read_decrypted(&self, cipher: Cipher, range: Range<u64>) -> ByteStream {
        let Some((key, bodies)) = cipher else { return self.read_stored(range) };
        match Decryptor::new(key, bodies, range.clone()) {
            Ok((mut decryptor, blocks)) => {
                decoded(self.read_stored(blocks), range, move |piece| Ok(decryptor.push(piece)?))
            }
            Err(error) => failed(error.into()),
        }
    }

    /// Streams the stored bytes in `range` without decrypting them.
    fn read_stored(&self, range: Range<u64>) -> ByteStream {
        match &self.location {
            BodyLocation::Inline { .. } => {
                Box::pin(once(std::future::ready(self.inline_range(range))))
            }
            BodyLocation::Attached(extent) => Box::pin(
                self.blobs
                    .reader()
                    .read_attached(*extent, self.routing.clone(), self.n, range)
                    .map_err(CatalogError::from),
            ),
            BodyLocation::Extents(extents) => Box::pin(
                self.blobs.reader().read(extents, self.n, range).map_err(CatalogError::from),
            ),
            BodyLocation::Packed(packed) => self.read_packed(packed, range),
            BodyLocation::Manifest(manifest) => {
                let (blobs, manifest, n) = (self.blobs.clone(), manifest.clone(), self.n);
                let opened = async move {
                    let extents = load_manifest(&blobs, &manifest, n).await?;
                    Ok::<_, CatalogError>(
                        blobs.reader().read(&extents, n, range).map_err(CatalogError::from),
                    )
                };
                Box::pin(once(opened).try_flatten())
            }
        }
    }

    /// Streams `range` of a packed body. It never reads beyond the body, where the data of other
    /// objects begins.
    fn read_packed(&self, packed: &PackedBody, range: Range<u64>) -> ByteStream {
        let PackedBody { pack, offset, length } = *packed;
        if range.end > length || offset.saturating_add(length) > pack.length {
            let reason = "the packed data is shorter than the object record specifies".into();
            return failed(CatalogError::BytesUnavailable { reason });
        }
        let range = offset + range.start..offset + range.end;
        Box::pin(self.blobs.reader().read(&[pack], self.n, range).map_err(CatalogError::from))
    }

    fn inline_range(&self, range: Range<u64>) -> Result<Bytes, CatalogError> {
        let fits = || -> Option<Bytes> {
            let (start, end) =
                (usize::try_from(range.start).ok()?, usize::try_from(range.end).ok()?);
            (end <= self.inline.len()).then(|| self.inline.slice(start..end))
        };
        fits().ok_or_else(|| CatalogError::BytesUnavailable {
            reason: "the inline data is shorter than the object record specifies".into(),
        })
    }
}

fn failed(error: CatalogError) -> ByteStream {
    Box::pin(once(std::future::ready(Err(error))))
}

async fn concatenated(mut stream: ByteStream) -> Result<Vec<u8>, CatalogError> {
    let mut bytes = Vec::new();
    while let Some(piece) = stream.next().await {
        bytes.extend_from_slice(&piece?);
    }
    Ok(bytes)
}

/// Returns the stream of the bytes in `range`, which `decode` produces as it consumes `stored`.
fn decoded(
    stored: ByteStream,
    range: Range<u64>,
    decode: impl FnMut(&mut Bytes) -> Result<Option<Bytes>, CatalogError> + Send + 'static,
) -> ByteStream {
    let state = (decode, stored, Bytes::new(), range.end - range.start);
    Box::pin(unfold(Some(state), |state| async {
        let (mut decode, mut stored, mut piece, left) = state?;
        loop {
            if piece.is_empty() {
                piece = match stored.next().await {
                    Some(Ok(piece)) => piece,
                    Some(Err(error)) => return Some((Err(error), None)),
                    None => {
                        let reason =
                            "the stored data is shorter than the object record specifies".into();
                        return Some((Err(CatalogError::BytesUnavailable { reason }), None));
                    }
                };
            }
            match decode(&mut piece) {
                Ok(Some(data)) if !data.is_empty() => {
                    let left = u64::saturating_sub(left, data.len() as u64);
                    return Some((Ok(data), (left > 0).then_some((decode, stored, piece, left))));
                }
                Ok(_) => {}
                Err(error) => return Some((Err(error), None)),
            }
        }
    }))
}

/// Reads a manifest, which lists the extents of a large body.
pub async fn load_manifest(
    blobs: &Blobs,
    manifest: &[ExtentRef],
    n: usize,
) -> Result<Vec<ExtentRef>, CatalogError> {
    let length = manifest.iter().map(|extent| extent.length).sum();
    let stream = blobs.reader().read(manifest, n, 0..length).map_err(CatalogError::from).boxed();
    decode_manifest(&concatenated(stream).await?)
}

/// Decodes a manifest.
pub(crate) fn decode_manifest(bytes: &[u8]) -> Result<Vec<ExtentRef>, CatalogError> {
    Ok(decode_message(bytes)?)
}

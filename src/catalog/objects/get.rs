//! The GET and HEAD paths. A GET reads the object record first and then streams the data.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt, once, unfold};

use crate::delivery_state::DeliveryState;
use crate::encryption::Encryption;
use crate::error::CatalogError;
use crate::origin::OriginReader;
use crate::records::ObjectRecord;
use crate::rows::{BodyLocation, PackedBody, StoredObject, VersionId};
use crate::service::Catalog;
use crate::versions::FoundVersion;
use quorate_base::cipher::Decryptor;
use quorate_base::codec::decode_message;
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
    blobs: Blobs,
    n: usize,
    routing: Bytes,
    location: BodyLocation,
    inline: Bytes,
    /// The source of the data, if the object is still in the origin of an import.
    origin: Option<OriginReader>,
}

impl Catalog {
    /// Reads the metadata of the given version, or of the current version, and returns a reader for
    /// its data.
    ///
    /// # Errors
    /// Returns [`CatalogError::NoSuchKey`] only if a quorum confirms that the key is missing.
    /// Returns [`CatalogError::NoSuchVersion`] for a missing version and
    /// [`CatalogError::DeleteMarker`] for a delete marker.
    pub async fn get_object(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        version: Option<VersionId>,
    ) -> Result<ObjectReader, CatalogError> {
        let found = self.find_version(bucket, key, version, ReadDetail::RecordAndBytes).await?;
        let record = found.to_record(key);
        let FoundVersion {
            object: StoredObject { body: location, .. },
            inline,
            served,
            delivery,
            origin,
            ..
        } = found;
        Ok(ObjectReader {
            served,
            delivery,
            origin,
            ..self.reader_of(bucket, record, location, inline)?
        })
    }

    /// Returns a reader for the data of an object whose record has been read.
    pub(crate) fn reader_of(
        &self,
        bucket: &BucketRecord,
        head: ObjectRecord,
        location: BodyLocation,
        inline: Bytes,
    ) -> Result<ObjectReader, CatalogError> {
        if let BodyLocation::Inline { crc, .. } = location
            && !crc.matches(&inline)
        {
            return Err(CatalogError::BytesUnavailable {
                reason: "the inline data does not match the checksum in the object record".into(),
            });
        }
        Ok(ObjectReader {
            routing: routing_of(bucket, &head.key),
            head,
            served: ServiceLevel { level: bucket.level, degraded: false },
            delivery: DeliveryState::default(),
            blobs: self.blobs.clone(),
            n: usize::from(bucket.n),
            location,
            inline,
            origin: None,
        })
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
        match &self.head.encryption {
            None => self.read_stored(range),
            Some(encryption) => self
                .read_encrypted(encryption, range)
                .unwrap_or_else(|error| Box::pin(once(std::future::ready(Err(error))))),
        }
    }

    /// Reads and decrypts the blocks that contain `range`. The data key must already be unwrapped.
    fn read_encrypted(
        &self,
        encryption: &Encryption,
        range: Range<u64>,
    ) -> Result<ByteStream, CatalogError> {
        let sizes = encryption.body_sizes(self.head.size, &self.head.parts);
        let (key, bodies) = encryption.bodies(sizes)?;
        let (decryptor, stored) = Decryptor::new(key, bodies, range)?;
        Ok(decrypted(decryptor, self.read_stored(stored)))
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
            return Box::pin(once(std::future::ready(Err(CatalogError::BytesUnavailable {
                reason,
            }))));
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

/// Returns a stream that decrypts the blocks from `stored`.
fn decrypted(decryptor: Decryptor, stored: ByteStream) -> ByteStream {
    let state = (decryptor, stored, Bytes::new());
    Box::pin(unfold(Some(state), |state| async {
        let (mut decryptor, mut stored, mut piece) = state?;
        loop {
            if decryptor.is_done() {
                return None;
            }
            if piece.is_empty() {
                piece = match stored.next().await {
                    Some(Ok(piece)) => piece,
                    Some(Err(error)) => return Some((Err(error), None)),
                    None => {
                        let reason =
                            "the encrypted data is shorter than the object record specifies".into();
                        return Some((Err(CatalogError::BytesUnavailable { reason }), None));
                    }
                };
            }
            match decryptor.push(&mut piece) {
                Ok(Some(plaintext)) if !plaintext.is_empty() => {
                    return Some((Ok(plaintext), Some((decryptor, stored, piece))));
                }
                Ok(_) => {}
                Err(error) => return Some((Err(error.into()), None)),
            }
        }
    }))
}

/// Reads a manifest, which lists the extents of a large body.
pub(crate) async fn load_manifest(
    blobs: &Blobs,
    manifest: &[ExtentRef],
    n: usize,
) -> Result<Vec<ExtentRef>, CatalogError> {
    let length = manifest.iter().map(|extent| extent.length).sum();
    let mut bytes = BytesMut::new();
    let mut stream = blobs.reader().read(manifest, n, 0..length);
    while let Some(piece) = stream.next().await {
        bytes.extend_from_slice(&piece?);
    }
    decode_manifest(&bytes)
}

/// Decodes a manifest.
pub(crate) fn decode_manifest(bytes: &[u8]) -> Result<Vec<ExtentRef>, CatalogError> {
    Ok(decode_message(bytes)?)
}

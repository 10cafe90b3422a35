//! Storage of request bodies. A body is read to its end and stored inline or as extents,
//! depending on its size, before any record references it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::body::{BodySource, VerifiedBody};
use crate::classes::encoding_policy::manifest_code;
use crate::encryption::{BodyKey, Encryption, MasterKeyRef};
use crate::error::CatalogError;
use crate::model::row_keys::{object_name, object_row};
use crate::rows::BodyLocation;
use crate::service::Catalog;
use quorate_base::causality::HybridTime;
use quorate_base::cipher::Encryptor;
use quorate_base::codec::object_checksum::Checksum;
use quorate_base::codec::{Crc32c, encode_message};
use quorate_base::compression::{Compression, Compressor, compress_body};
use quorate_base::ring::Layout;
use quorate_base::types::{Key, Medium, boxed_future, invariant};
use quorate_blob::{BlobWriteParams, BlobWriter, CHUNK_BYTES, ExtentRef};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;

use super::compression::count_compression;
use super::get::load_manifest;

/// The maximum number of extents listed directly in an object record. A longer list is stored as a
/// manifest.
const EXTENTS_IN_RECORD_MAX: usize = 64;

/// The largest body of an erasure-coded class that is stored inline if its record has more replicas
/// than the replication factor. Each of those replicas would store the body.
const WIDE_INLINE_BYTES_MAX: usize = 4 << 10;

/// A stored body that no record references yet.
pub struct StoredBody {
    /// The location of the data.
    pub body_location: BodyLocation,
    /// The data that is stored with the record.
    pub inline: Bytes,
    /// The plaintext size in bytes, which may differ from the stored size.
    pub size: u64,
    /// The entity tag.
    pub etag: String,
    /// The checksums of the five original algorithms.
    pub checksums: Vec<Checksum>,
    /// The encryption metadata, or `None` for a plaintext body.
    pub encryption: Option<Box<Encryption>>,
    /// The compression of the data.
    pub compression: Compression,
}

/// The treatment of a body that fits in one message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SmallBodies {
    /// The body is stored inline or as one extent, depending on its size.
    Store,
    /// The body is returned as inline data regardless of its size, and the caller appends it. Such
    /// a body is not compressed, even if it is streamed.
    Buffer,
}

/// The encryption state for a new body, or `None` for a plaintext body.
#[derive(Default)]
struct BodyCipher(Option<(Box<Encryption>, BodyKey)>);

impl BodyCipher {
    fn whole(&self, plaintext: Bytes) -> Result<Bytes, CatalogError> {
        match &self.0 {
            Some((_, key)) => key.encrypt_whole(&plaintext),
            None => Ok(plaintext),
        }
    }

    fn stored(
        self,
        (location, inline): (BodyLocation, Bytes),
        size: u64,
        compression: Compression,
        verified: VerifiedBody,
    ) -> Result<StoredBody, CatalogError> {
        let etag = match &self.0 {
            Some((_, key)) => key.etag(&verified.md5.digest())?,
            None => hex::encode(verified.md5.digest()),
        };
        let with_salt = |(encryption, key): (Box<Encryption>, BodyKey)| {
            Box::new(encryption.with_salts(vec![key.salt]))
        };
        let encryption = self.0.map(with_salt);
        Ok(StoredBody {
            body_location: location,
            inline,
            size,
            etag,
            checksums: verified.checksums,
            encryption,
            compression,
        })
    }
}

/// The optional steps between a streamed body and its extents.
struct BodySteps {
    compresses: bool,
    encryption: Option<Box<Encryption>>,
}

async fn encrypt_into(
    writer: &mut BlobWriter,
    encryptor: Option<&mut Encryptor>,
    mut piece: Bytes,
) -> Result<(), CatalogError> {
    let Some(encryptor) = encryptor else { return Ok(writer.push(piece).await?) };
    while !piece.is_empty() {
        if let Some(block) = encryptor.push(&mut piece)? {
            writer.push(block).await?;
        }
    }
    Ok(())
}

impl Catalog {
    /// Returns the write parameters for new extents of the object `key`.
    pub fn extent_write_params(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        started_at: HybridTime,
    ) -> BlobWriteParams {
        BlobWriteParams {
            object: object_name(&object_row(bucket, key)),
            begun: started_at,
            n: usize::from(bucket.n),
            level: bucket.level,
            code: None,
            medium: Medium::Regular,
            disks_survived: self.disks_survived(bucket.n.into()),
        }
    }

    /// Returns the parameters of [`Self::extent_write_params`] with the code and medium of `class`.
    ///
    /// # Errors
    /// Returns [`CatalogError::Class`] if the cluster has too few nodes for the class.
    pub fn extent_write_params_for_class(
        &self,
        class: StorageClass,
        bucket: &BucketRecord,
        key: &Key,
        started_at: HybridTime,
    ) -> Result<BlobWriteParams, CatalogError> {
        let code = self.code_of(class, bucket)?;
        let medium = self.medium_of(class);
        Ok(BlobWriteParams { code, medium, ..self.extent_write_params(bucket, key, started_at) })
    }

    fn body_cipher(&self, encryption: Option<Box<Encryption>>) -> Result<BodyCipher, CatalogError> {
        let entropy = &*self.coordinator.context().entropy;
        let with_key = |encryption: Box<Encryption>| {
            let key = encryption.new_body(entropy)?;
            Ok::<_, CatalogError>((encryption, key))
        };
        encryption.map(with_key).transpose().map(BodyCipher)
    }

    /// Reads a body to its end and stores it inline or as extents, depending on its size.
    pub async fn store_body(
        &self,
        bucket: &BucketRecord,
        params: BlobWriteParams,
        body: &mut dyn BodySource,
        encryption: Option<Box<Encryption>>,
        small_bodies: SmallBodies,
    ) -> Result<StoredBody, CatalogError> {
        let clock = &*self.coordinator.context().clock;
        let _body_permit = self.bodies.acquire(clock, body.length()).await?;
        let attached_max = self.limits.attached_max.as_usize();
        let declared_length =
            body.length().and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
        let steps = move |encryption: Option<Box<Encryption>>| BodySteps {
            compresses: small_bodies == SmallBodies::Store
                && self.compresses(bucket, encryption.as_deref()),
            encryption,
        };
        if declared_length > attached_max {
            return boxed_future(|| self.stream_body(params, Vec::new(), body, steps(encryption)))
                .await;
        }
        let mut buffer = BodyBuffer::default();
        while let Some(piece) = body.next().await? {
            if buffer.len() + piece.len() > attached_max {
                let buffered = vec![buffer.whole(), piece];
                return boxed_future(|| {
                    self.stream_body(params, buffered, body, steps(encryption))
                })
                .await;
            }
            buffer.push(piece, declared_length);
        }
        let verified = body.verify()?;
        let (size, mut data, mut compression) =
            (buffer.len(), buffer.whole(), Compression::default());
        let is_inline = small_bodies == SmallBodies::Buffer || self.is_inlined(size, &params);
        if !is_inline && self.compresses(bucket, encryption.as_deref()) {
            (data, compression) = compress_body(data);
            count_compression(size as u64, &compression);
        }
        let body_cipher = self.body_cipher(encryption)?;
        data = body_cipher.whole(data)?;
        if is_inline {
            let length = u32::try_from(data.len()).map_err(|_| CatalogError::Internal {
                reason: "the inline body is too long".into(),
            })?;
            let location = BodyLocation::Inline { crc: Crc32c::of(&data), length };
            return body_cipher.stored((location, data), size as u64, compression, verified);
        }
        let _turn = self.bodies.wait_to_send(clock, size).await?;
        let extent = self.blobs.put_small(params, data).await?;
        let location = BodyLocation::Extents(vec![extent]);
        body_cipher.stored((location, Bytes::new()), size as u64, compression, verified)
    }

    /// Returns whether a body of `size` bytes is stored with its object record.
    pub(super) fn is_inlined(&self, size: usize, params: &BlobWriteParams) -> bool {
        let is_widened = |layout: Arc<Layout>| {
            let shard = layout.ranges_of_shard(&params.object.routing);
            shard.is_some_and(|shard| usize::from(shard.wanted_replicas) > params.n)
        };
        size <= self.limits.inline_max.as_usize()
            && (size <= WIDE_INLINE_BYTES_MAX
                || params.code.is_none()
                || !self.coordinator.layout().is_ok_and(is_widened))
    }

    /// Stores the body of a part. A short part is erasure-coded like the rest of its object.
    pub(crate) async fn stream_part(
        &self,
        bucket: &BucketRecord,
        params: BlobWriteParams,
        body: &mut dyn BodySource,
        encryption: Option<Box<Encryption>>,
    ) -> Result<StoredBody, CatalogError> {
        let params = self.with_registered_code(params).await;
        let writer = self.blobs.writer(params.clone()).coding_short_extents();
        let steps =
            BodySteps { compresses: self.compresses(bucket, encryption.as_deref()), encryption };
        self.stream_into((writer, params), Vec::new(), body, steps).await
    }

    /// Stores a body that is too long to buffer, sending its chunks to the replicas as they arrive.
    /// `buffered` holds the pieces that were already read from `body`.
    async fn stream_body(
        &self,
        params: BlobWriteParams,
        buffered: Vec<Bytes>,
        body: &mut dyn BodySource,
        steps: BodySteps,
    ) -> Result<StoredBody, CatalogError> {
        let params = self.with_registered_code(params).await;
        let writer = self.blobs.writer(params.clone());
        self.stream_into((writer, params), buffered, body, steps).await
    }

    async fn stream_into(
        &self,
        (mut writer, params): (BlobWriter, BlobWriteParams),
        buffered: Vec<Bytes>,
        body: &mut dyn BodySource,
        BodySteps { compresses, encryption }: BodySteps,
    ) -> Result<StoredBody, CatalogError> {
        let is_sse_c = encryption.as_ref().is_some_and(|it| it.kept_by == MasterKeyRef::Client);
        invariant!(!(compresses && is_sse_c), "an SSE-C body is compressed");
        let body_cipher = self.body_cipher(encryption)?;
        let mut encryptor = body_cipher.0.as_ref().map(|(_, key)| key.encryptor()).transpose()?;
        let mut compressor = compresses.then(Compressor::default);
        if (compresses || encryptor.is_none()) && buffered.is_empty() {
            body.prefer_chunks_of(CHUNK_BYTES);
            body.prefer_stripes_of(params.code.map_or(1, |code| code.data()));
        }
        let (mut size, mut buffered) = (0u64, buffered.into_iter());
        loop {
            let next = match buffered.next() {
                Some(piece) => Some(piece),
                None => body.next().await?,
            };
            let Some(mut piece) = next else { break };
            size += piece.len() as u64;
            let Some(compressor) = &mut compressor else {
                encrypt_into(&mut writer, encryptor.as_mut(), piece).await?;
                continue;
            };
            while !piece.is_empty() {
                if let Some(frame) = compressor.push(&mut piece) {
                    encrypt_into(&mut writer, encryptor.as_mut(), frame).await?;
                }
            }
        }
        // Verify before the last extent is sealed, so that a rejected body is never stored
        // completely.
        let verified = body.verify()?;
        let (rest, compression) = compressor.map(Compressor::finish).unwrap_or_default();
        if compresses {
            count_compression(size, &compression);
            encrypt_into(&mut writer, encryptor.as_mut(), rest).await?;
            // A body that shrinks below one stripe must still survive as many failures as its code.
            let chunks = size.div_ceil(CHUNK_BYTES as u64);
            if params.code.is_some_and(|code| chunks >= code.data() as u64) {
                writer = writer.coding_short_extents();
            }
        }
        if let Some(encryptor) = encryptor {
            writer.push(encryptor.finish()?).await?;
        }
        let extents = writer.finish().await?;
        let location = self.body_location(params, extents).await?;
        body_cipher.stored((location, Bytes::new()), size, compression, verified)
    }

    /// Returns a body that lists `extents` directly, or stores a manifest if there are too many.
    pub async fn body_location(
        &self,
        params: BlobWriteParams,
        extents: Vec<ExtentRef>,
    ) -> Result<BodyLocation, CatalogError> {
        if extents.len() <= EXTENTS_IN_RECORD_MAX {
            return Ok(BodyLocation::Extents(extents));
        }
        let nodes = self.coordinator.layout()?.target().slots();
        let code = manifest_code(&extents, |code| code.fragments() <= nodes);
        // A manifest is on fast disks only if all its extents are.
        let medium = extents.iter().map(|extent| Medium::of(extent.id)).max().unwrap_or_default();
        let mut writer =
            self.blobs.writer(BlobWriteParams { code, medium, ..params }).coding_short_extents();
        writer.push(encode_message(&extents)?.into()).await?;
        Ok(BodyLocation::Manifest(writer.finish().await?))
    }

    /// Returns the extents of a body, loading its manifest if it has one. The extent of a packed
    /// body is the whole pack.
    pub async fn extents_of(
        &self,
        bucket: &BucketRecord,
        location: &BodyLocation,
    ) -> Result<Vec<ExtentRef>, CatalogError> {
        match location {
            BodyLocation::Extents(extents) => Ok(extents.clone()),
            BodyLocation::Attached(extent) => Ok(vec![*extent]),
            BodyLocation::Packed(packed) => Ok(vec![packed.pack]),
            BodyLocation::Inline { .. } => Ok(Vec::new()),
            BodyLocation::Manifest(list) => {
                load_manifest(&self.blobs, list, usize::from(bucket.n)).await
            }
        }
    }
}

/// A buffer for a small body. A single piece is not copied. With several pieces, each is copied on
/// arrival, while it is still in the CPU cache.
#[derive(Default)]
struct BodyBuffer {
    single_piece: Bytes,
    copied: BytesMut,
}

impl BodyBuffer {
    fn len(&self) -> usize {
        self.single_piece.len() + self.copied.len()
    }

    /// Appends `piece`. `declared_length` is the length that the client declared.
    fn push(&mut self, piece: Bytes, declared_length: usize) {
        if self.len() == 0 {
            self.single_piece = piece;
            return;
        }
        if self.copied.is_empty() {
            self.copied.reserve(declared_length.max(self.single_piece.len() + piece.len()));
            self.copied.extend_from_slice(&std::mem::take(&mut self.single_piece));
        }
        self.copied.extend_from_slice(&piece);
    }

    fn whole(self) -> Bytes {
        if self.copied.is_empty() { self.single_piece } else { self.copied.freeze() }
    }
}

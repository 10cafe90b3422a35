//! Storage of request bodies. A body is read to its end and stored inline, attached or as extents,
//! depending on its size, before any record references it.

use bytes::{Bytes, BytesMut};

use crate::blob::{ExtentRef, NewBytes};
use crate::catalog::body::{BodySource, VerifiedBody, is_small_body};
use crate::catalog::checksum::Checksum;
use crate::catalog::encryption::{BodyKey, Encryption};
use crate::catalog::error::CatalogError;
use crate::catalog::keys::{object_name, object_row};
use crate::catalog::rows::BodyPlace;
use crate::catalog::service::Catalog;
use crate::causality::HybridTime;
use crate::codec::{Crc32c, encode_message};
use crate::directory::BucketRecord;
use crate::directory::settings::StorageClass;
use crate::types::Key;

use super::get::load_manifest;

/// The maximum number of extents listed directly in an object record. A longer list is stored as a
/// manifest.
const EXTENTS_IN_HEAD_MAX: usize = 64;

/// A stored body that no record references yet.
pub(in crate::catalog) struct StoredBody {
    pub(in crate::catalog) place: BodyPlace,
    pub(in crate::catalog) inline: Bytes,
    /// The plaintext size in bytes, which may differ from the stored size.
    pub(in crate::catalog) size: u64,
    pub(in crate::catalog) etag: String,
    pub(in crate::catalog) checksums: Vec<Checksum>,
    /// The encryption metadata, or `None` for a plaintext body.
    pub(in crate::catalog) encryption: Option<Box<Encryption>>,
}

/// The encryption state for a new body, or `None` for a plaintext body.
#[derive(Default)]
struct Cover(Option<(Box<Encryption>, BodyKey)>);

impl Cover {
    fn whole(&self, text: Bytes) -> Result<Bytes, CatalogError> {
        match &self.0 {
            Some((_, key)) => key.encrypt_whole(&text),
            None => Ok(text),
        }
    }

    fn stored(
        self,
        (place, inline): (BodyPlace, Bytes),
        size: u64,
        verified: VerifiedBody,
    ) -> Result<StoredBody, CatalogError> {
        let etag = match &self.0 {
            Some((_, key)) => key.etag(&verified.md5.digest())?,
            None => hex::encode(verified.md5.digest()),
        };
        let kept = |(encryption, key): (Box<Encryption>, BodyKey)| {
            Box::new(encryption.of_bodies(vec![key.salt]))
        };
        let encryption = self.0.map(kept);
        Ok(StoredBody { place, inline, size, etag, checksums: verified.checksums, encryption })
    }
}

/// Returns the write parameters for new extents of the object `key`.
pub(in crate::catalog) fn new_bytes(
    bucket: &BucketRecord,
    key: &Key,
    begun: HybridTime,
) -> NewBytes {
    let object = object_name(&object_row(bucket, key));
    NewBytes { object, begun, n: usize::from(bucket.n), level: bucket.level, code: None }
}

impl Catalog {
    /// Returns the parameters of [`new_bytes`] with the erasure code of `class`.
    ///
    /// # Errors
    /// Returns [`CatalogError::Class`] if the cluster has too few nodes for the class.
    pub(in crate::catalog) fn new_bytes_of(
        &self,
        class: StorageClass,
        bucket: &BucketRecord,
        key: &Key,
        begun: HybridTime,
    ) -> Result<NewBytes, CatalogError> {
        let code = self.code_of(class, bucket)?;
        Ok(NewBytes { code, ..new_bytes(bucket, key, begun) })
    }

    fn cover(&self, encryption: Option<Box<Encryption>>) -> Result<Cover, CatalogError> {
        let entropy = &*self.coordinator.site().entropy;
        let with_key = |encryption: Box<Encryption>| {
            let key = encryption.new_body(entropy)?;
            Ok::<_, CatalogError>((encryption, key))
        };
        encryption.map(with_key).transpose().map(Cover)
    }

    /// Reads a body to its end and stores it inline, attached or as extents, depending on its size.
    pub(super) async fn store_body(
        &self,
        bytes: NewBytes,
        body: &mut dyn BodySource,
        encryption: Option<Box<Encryption>>,
    ) -> Result<StoredBody, CatalogError> {
        let _one_of_many =
            (!is_small_body(body.length())).then(|| self.bodies.try_acquire()).transpose()?;
        let attached_max = self.limits.attached_max.as_usize();
        let announced = body.length().and_then(|length| usize::try_from(length).ok()).unwrap_or(0);
        if announced > attached_max {
            return self.stream_body(bytes, Vec::new(), body, encryption).await;
        }
        let mut gathered = Gathered::default();
        while let Some(piece) = body.next().await? {
            if gathered.len() + piece.len() > attached_max {
                let begun = vec![gathered.whole(), piece];
                return self.stream_body(bytes, begun, body, encryption).await;
            }
            gathered.push(piece, announced);
        }
        let verified = body.verify()?;
        let (size, cover) = (gathered.len(), self.cover(encryption)?);
        let whole = cover.whole(gathered.whole())?;
        if size <= self.limits.inline_max.as_usize() {
            let length = u32::try_from(whole.len()).map_err(|_| CatalogError::Internal {
                reason: "the inline body is too long".into(),
            })?;
            let place = BodyPlace::Inline { crc: Crc32c::of(&whole), length };
            return cover.stored((place, whole), size as u64, verified);
        }
        let extent = self.blobs.put_attached(bytes, whole).await?;
        cover.stored((BodyPlace::Attached(extent), Bytes::new()), size as u64, verified)
    }

    /// Stores a body that is too long to buffer, sending its chunks to the replicas as they arrive.
    pub(in crate::catalog) async fn stream_body(
        &self,
        bytes: NewBytes,
        begun: Vec<Bytes>,
        body: &mut dyn BodySource,
        encryption: Option<Box<Encryption>>,
    ) -> Result<StoredBody, CatalogError> {
        let cover = self.cover(encryption)?;
        let mut encryptor = cover.0.as_ref().map(|(_, key)| key.encryptor()).transpose()?;
        let bytes = self.with_code_in_use(bytes).await;
        let mut writer = self.blobs.writer(bytes.clone());
        let (mut size, mut begun) = (0u64, begun.into_iter());
        loop {
            let next = match begun.next() {
                Some(piece) => Some(piece),
                None => body.next().await?,
            };
            let Some(mut piece) = next else { break };
            size += piece.len() as u64;
            let Some(encryptor) = &mut encryptor else {
                writer.push(piece).await?;
                continue;
            };
            while !piece.is_empty() {
                if let Some(block) = encryptor.push(&mut piece)? {
                    writer.push(block).await?;
                }
            }
        }
        // Verify before the last extent is sealed, so that a rejected body is never stored
        // completely.
        let verified = body.verify()?;
        if let Some(encryptor) = encryptor {
            writer.push(encryptor.finish()?).await?;
        }
        let extents = writer.finish().await?;
        let place = self.place(bytes, extents).await?;
        cover.stored((place, Bytes::new()), size, verified)
    }

    /// Returns a body that lists `extents` directly, or stores a manifest if there are too many.
    pub(in crate::catalog) async fn place(
        &self,
        bytes: NewBytes,
        extents: Vec<ExtentRef>,
    ) -> Result<BodyPlace, CatalogError> {
        if extents.len() <= EXTENTS_IN_HEAD_MAX {
            return Ok(BodyPlace::Extents(extents));
        }
        // Losing the manifest loses the whole object, so it is always replicated and never
        // erasure-coded.
        let mut writer = self.blobs.writer(NewBytes { code: None, ..bytes });
        writer.push(encode_message(&extents)?.into()).await?;
        Ok(BodyPlace::Manifest(writer.finish().await?))
    }

    /// Returns the extents of a body, loading its manifest if it has one.
    pub(in crate::catalog) async fn extents_of(
        &self,
        bucket: &BucketRecord,
        place: &BodyPlace,
    ) -> Result<Vec<ExtentRef>, CatalogError> {
        match place {
            BodyPlace::Extents(extents) => Ok(extents.clone()),
            BodyPlace::Attached(extent) => Ok(vec![*extent]),
            BodyPlace::Inline { .. } => Ok(Vec::new()),
            BodyPlace::Manifest(list) => {
                load_manifest(&self.blobs, list, usize::from(bucket.n)).await
            }
        }
    }
}

/// A buffer for a small body. A single piece is not copied. With several pieces, each is copied on
/// arrival, while it is still in the CPU cache.
#[derive(Default)]
struct Gathered {
    only: Bytes,
    copied: BytesMut,
}

impl Gathered {
    fn len(&self) -> usize {
        self.only.len() + self.copied.len()
    }

    /// Appends `piece`. `announced` is the length that the client declared.
    fn push(&mut self, piece: Bytes, announced: usize) {
        if self.len() == 0 {
            self.only = piece;
            return;
        }
        if self.copied.is_empty() {
            self.copied.reserve(announced.max(self.only.len() + piece.len()));
            self.copied.extend_from_slice(&std::mem::take(&mut self.only));
        }
        self.copied.extend_from_slice(&piece);
    }

    fn whole(self) -> Bytes {
        if self.copied.is_empty() { self.only } else { self.copied.freeze() }
    }
}

//! The path from stored chunks to the bytes of an object: read, decrypt, decompress and hash.

use std::ops::Range;

use bytes::Bytes;

use quorate_base::cipher::Decryptor;
use quorate_base::codec::{Md5, decode_message};
use quorate_base::compression::Decompressor;
use quorate_blob::{CHUNK_BYTES, ExtentRef};
use quorate_catalog::ObjectRecord;
use quorate_catalog::stored::{BodyLocation, StoredObject};
use quorate_store::StoreError;

use super::index::{Index, Mark};

/// The reason why a body was not read to its end. Only a loss lets the run continue.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("{0}")]
    Lost(String),
    #[error("cannot use the temporary index")]
    Index(#[from] StoreError),
    #[error("cannot write to the destination")]
    Output(#[from] std::io::Error),
}

fn lost(reason: impl ToString) -> BodyError {
    BodyError::Lost(reason.to_string())
}

/// The receiver of consecutive pieces of a body.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Bytes) -> Result<(), BodyError>;

impl Index {
    /// Reads a byte range of an extent.
    pub(super) fn read_range(
        &self,
        extent: ExtentRef,
        mut range: Range<u64>,
        sink: Sink<'_>,
    ) -> Result<(), BodyError> {
        while !range.is_empty() {
            let number = u32::try_from(range.start / CHUNK_BYTES as u64).map_err(lost)?;
            let skipped = (range.start % CHUNK_BYTES as u64) as usize;
            let Some(chunk) = self.chunk(extent, number)?.filter(|it| it.len() > skipped) else {
                let lack = if extent.code.is_some() {
                    "too few intact fragments"
                } else {
                    "no intact replica"
                };
                return Err(lost(format!(
                    "chunk {number} of extent {} has {lack} in these directories",
                    extent.id
                )));
            };
            let mut piece = chunk.slice(skipped..);
            piece.truncate(usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
            range.start += piece.len() as u64;
            sink(piece)?;
        }
        Ok(())
    }

    /// Reads a byte range of an extent into memory.
    pub(super) fn load(&self, extent: ExtentRef, range: Range<u64>) -> Result<Vec<u8>, BodyError> {
        let mut bytes = Vec::new();
        self.read_range(extent, range, &mut |piece| {
            bytes.extend_from_slice(&piece);
            Ok(())
        })?;
        Ok(bytes)
    }

    fn read_extents(&self, extents: &[ExtentRef], sink: Sink<'_>) -> Result<(), BodyError> {
        for extent in extents {
            self.set(Mark::Referenced(extent.id, 0))?;
            self.read_range(*extent, 0..extent.length, sink)?;
        }
        Ok(())
    }

    fn read_stored(
        &self,
        body: &BodyLocation,
        inline: &Bytes,
        sink: Sink<'_>,
    ) -> Result<(), BodyError> {
        match body {
            BodyLocation::Inline { crc, .. } if crc.matches(inline) => sink(inline.clone()),
            BodyLocation::Inline { .. } => Err(lost("the inline body is corrupt or missing")),
            BodyLocation::Attached(extent) => self.read_extents(&[*extent], sink),
            BodyLocation::Extents(extents) => self.read_extents(extents, sink),
            BodyLocation::Packed(body) => {
                self.set(Mark::Referenced(body.pack.id, body.offset))?;
                self.read_range(
                    body.pack,
                    body.offset..body.offset.saturating_add(body.length),
                    sink,
                )
            }
            BodyLocation::Manifest(extents) => {
                let mut manifest = Vec::new();
                for extent in extents {
                    self.set(Mark::Referenced(extent.id, 0))?;
                    manifest.extend(self.load(*extent, 0..extent.length)?);
                }
                self.read_extents(&decode_message::<Vec<ExtentRef>>(&manifest).map_err(lost)?, sink)
            }
        }
    }

    /// Reads the bytes of a non-empty object. `head` has its metadata, with the unwrapped data key.
    pub(super) fn read_object(
        &self,
        object: &StoredObject,
        head: &ObjectRecord,
        inline: &Bytes,
        sink: Sink<'_>,
    ) -> Result<(), BodyError> {
        let mut decompressor = Decompressor::whole(&object.compression, head.size).map_err(lost)?;
        let mut decompress = |mut piece: Bytes| -> Result<(), BodyError> {
            while !piece.is_empty() && !decompressor.is_done() {
                decompressor.push(&mut piece).map_err(lost)?.map_or(Ok(()), &mut *sink)?;
            }
            Ok(())
        };
        let Some(encryption) = &head.encryption else {
            return self.read_stored(&object.body, inline, &mut decompress);
        };
        let sizes = object.compression.stored_sizes(encryption.body_sizes(head.size, &head.parts));
        let (key, bodies) = encryption.bodies(sizes).map_err(lost)?;
        let whole = 0..object.compression.stored_size(head.size);
        let (mut decryptor, stored) = Decryptor::new(key, bodies, whole).map_err(lost)?;
        // Empty parts at the start have ciphertext that the decryptor does not expect.
        let mut unwanted = usize::try_from(stored.start).map_err(lost)?;
        self.read_stored(&object.body, inline, &mut |mut piece| {
            unwanted -= piece.split_to(unwanted.min(piece.len())).len();
            while !piece.is_empty() && !decryptor.is_done() {
                decryptor.push(&mut piece).map_err(lost)?.map_or(Ok(()), &mut decompress)?;
            }
            Ok(())
        })
    }
}

/// The computation of an ETag from the bytes of an object.
pub(super) struct EtagHasher {
    /// The number of bytes that each remaining part still needs, with the last part first.
    remaining: Vec<u64>,
    part: Md5,
    digests: Vec<u8>,
}

impl EtagHasher {
    /// Returns a hasher, unless the object was appended to, or its cipher authenticates it anyway.
    pub(super) fn of(head: &ObjectRecord) -> Option<Self> {
        let mut remaining: Vec<u64> = head.parts.iter().rev().map(|part| part.size).collect();
        remaining.extend(head.parts.is_empty().then_some(head.size));
        let is_digest =
            head.encryption.is_none() && head.etag.contains('-') != head.parts.is_empty();
        is_digest.then(|| Self { remaining, part: Md5::default(), digests: Vec::new() })
    }

    pub(super) fn update(&mut self, mut bytes: &[u8]) {
        while let Some(needed) = self.remaining.pop() {
            let Some((own, rest)) =
                bytes.split_at_checked(usize::try_from(needed).unwrap_or(usize::MAX))
            else {
                self.part.update(bytes);
                self.remaining.push(needed - bytes.len() as u64);
                return;
            };
            self.part.update(own);
            self.digests.extend(std::mem::take(&mut self.part).finish());
            bytes = rest;
        }
    }

    pub(super) fn matches(&self, etag: &str) -> bool {
        match etag.split_once('-') {
            Some((digest, _)) => digest.eq_ignore_ascii_case(&hex::encode(Md5::of(&self.digests))),
            None => etag.eq_ignore_ascii_case(&hex::encode(&self.digests)),
        }
    }
}

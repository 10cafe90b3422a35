//! The write path for erasure-coded extents: the stripe encoder and the write quorums.

use bytes::Bytes;

use crate::error::BlobError;
use crate::extent::{BlobWriteParams, ErasureCoding};
use crate::lane::Piece;
use quorate_base::codec::Crc32c;
use quorate_base::types::Code;
use quorate_cluster::tables::Level;

use super::reed_solomon::encode_parity;

/// Returns the number of fragments that must be synced before a write is acknowledged.
pub fn fragment_write_quorum(code: Code, level: Level) -> usize {
    match (code.parity(), level) {
        (1, _) | (_, Level::All) => code.fragments(),
        _ => code.fragments() - 1,
    }
}

/// Returns the number of fragments that must be durable for the extent to stay erasure-coded.
/// `zone_load` is the largest number of fragments in any one zone.
///
/// A replicated write survives the loss of a zone once two replicas have acknowledged it. If one
/// zone holds as many fragments as the code has parity fragments, all fragments must be durable to
/// give the same guarantee.
pub(crate) fn zone_safe_fragment_count(
    code: Code,
    params: &BlobWriteParams,
    zone_load: usize,
) -> usize {
    match zone_load == code.parity() && params.level.writes(params.n) > 1 {
        true => code.fragments(),
        false => fragment_write_quorum(code, params.level),
    }
}

/// The encoder for an extent that is being written. It buffers the current stripe.
pub(crate) struct StripeEncoder {
    pub(crate) code: Code,
    stripe: Vec<Bytes>,
    checksums: Vec<Crc32c>,
    stripes: u32,
}

/// A piece with the number of the fragment that it belongs to.
pub(crate) type FragmentPiece = (u8, Piece);

fn fragment_piece(fragment: usize, number: u32, crc: Crc32c, payload: Bytes) -> FragmentPiece {
    (u8::try_from(fragment).unwrap_or(u8::MAX), Piece::Chunk { number, crc, payload })
}

impl StripeEncoder {
    pub(crate) const fn new(code: Code) -> Self {
        Self { code, stripe: Vec::new(), checksums: Vec::new(), stripes: 0 }
    }

    /// Returns whether `chunks` is enough to start the extent. With an erasure code, that requires
    /// a full stripe, and smaller data is replicated.
    pub(crate) fn has_enough_chunks(params: &BlobWriteParams, chunks: usize) -> bool {
        params.code.is_none_or(|code| chunks >= code.data())
    }

    /// Adds the next data chunk, and returns it with its fragment number.
    pub(crate) fn push_chunk(&mut self, crc: Crc32c, chunk: Bytes) -> FragmentPiece {
        self.checksums.push(crc);
        self.stripe.push(chunk.clone());
        fragment_piece(self.stripe.len(), self.stripes, crc, chunk)
    }

    /// Returns whether the stripe has all its data chunks, so that its parity can be sent.
    pub(crate) fn is_full(&self) -> bool {
        self.stripe.len() == self.code.data()
    }

    /// Ends the current stripe and returns its parity chunks.
    pub(crate) fn end_stripe(&mut self) -> Result<Vec<FragmentPiece>, BlobError> {
        let (code, data) = (self.code, std::mem::take(&mut self.stripe));
        if data.is_empty() {
            return Ok(Vec::new());
        }
        let number = self.stripes;
        self.stripes += 1;
        let parity = encode_parity(code, &data);
        let parity = parity.map_err(|error| BlobError::Uncoded { reason: error.to_string() })?;
        let numbered = (code.data() + 1..).zip(parity);
        let piece = |(fragment, chunk): (usize, Bytes)| {
            fragment_piece(fragment, number, Crc32c::of(&chunk), chunk)
        };
        Ok(numbered.map(piece).collect())
    }

    /// Returns the coding parameters that every seal stores.
    pub(crate) fn parameters(&self) -> ErasureCoding {
        ErasureCoding::new(self.code, &self.checksums)
    }
}

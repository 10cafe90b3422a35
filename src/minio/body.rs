//! The data of an object: its parts are decoded, decrypted and decompressed, in that order.

use std::ops::Range;
use std::sync::Arc;

use crate::attributes::Decoding;
use crate::dare::{self, Decrypted};
use crate::error::{DriveError, damaged};
use crate::kms::derive;
use crate::quorum::Version;
use crate::s2::Decompressed;
use crate::shards::Stripes;

/// A stream of bytes in pieces of bounded size.
pub(crate) trait Pieces: Send {
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DriveError>;
}

/// The input of a decoder, which asks for exact lengths.
pub(crate) struct Input {
    pieces: Box<dyn Pieces>,
    buffer: Vec<u8>,
    consumed: usize,
}

impl Input {
    pub(crate) fn new(pieces: impl Pieces + 'static) -> Self {
        Self { pieces: Box::new(pieces), buffer: Vec::new(), consumed: 0 }
    }

    /// Returns whether the stream has ended.
    pub(crate) fn is_empty(&mut self) -> Result<bool, DriveError> {
        while self.consumed == self.buffer.len() {
            let Some(piece) = self.pieces.next_piece()? else { return Ok(true) };
            (self.buffer, self.consumed) = (piece, 0);
        }
        Ok(false)
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<Vec<u8>, DriveError> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            if self.is_empty()? {
                return Err(damaged("the stored data ends too early"));
            }
            let end = self.buffer.len().min(self.consumed + length - bytes.len());
            bytes.extend_from_slice(&self.buffer[self.consumed..end]);
            self.consumed = end;
        }
        Ok(bytes)
    }
}

impl Pieces for Option<Vec<u8>> {
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DriveError> {
        Ok(self.take())
    }
}

/// The part that is being read.
struct OpenPart {
    pieces: Box<dyn Pieces>,
    /// The position of its next piece in the object.
    position: u64,
    /// The position at which the part ends.
    end: u64,
}

struct Body {
    version: Arc<Version>,
    decoding: Decoding,
    /// The bytes that have not been returned yet.
    range: Range<u64>,
    part: Option<OpenPart>,
}

impl Body {
    /// Opens the part that contains the next byte, as close to that byte as its format allows.
    fn open_part(&self) -> Result<OpenPart, DriveError> {
        let Decoding { sizes, key, has_part_keys, is_compressed } = &self.decoding;
        let (layout, mut start) = (self.version.layout()?, 0);
        for (part, size) in layout.parts.iter().zip(sizes) {
            if start + size <= self.range.start {
                start += size;
                continue;
            }
            let wanted = if *is_compressed { 0 } else { self.range.start - start };
            let stripes = |position| Stripes::open(&self.version, layout, part, position);
            let (pieces, offset): (Box<dyn Pieces>, u64) = match key {
                None if *is_compressed => (Box::new(Decompressed::new(stripes(0))), 0),
                None => (Box::new(stripes(wanted)), wanted),
                Some(key) => {
                    let key = if *has_part_keys {
                        derive(key, &[&part.number.to_le_bytes()])
                    } else {
                        *key
                    };
                    let number = wanted / dare::PAYLOAD_BYTES;
                    let decrypted =
                        Decrypted::new(stripes(number * dare::PACKAGE_BYTES), key, number);
                    match is_compressed {
                        true => (Box::new(Decompressed::new(decrypted)), 0),
                        false => (Box::new(decrypted), number * dare::PAYLOAD_BYTES),
                    }
                }
            };
            return Ok(OpenPart { pieces, position: start + offset, end: start + size });
        }
        Err(damaged("the range is outside the object"))
    }

    fn next_piece(&mut self) -> Result<Option<Vec<u8>>, DriveError> {
        while !self.range.is_empty() {
            let open = self.part.take().filter(|part| part.position < part.end);
            let mut part = open.map_or_else(|| self.open_part(), Ok)?;
            let wrong_size = || damaged("a part does not have its recorded size");
            let mut piece = part.pieces.next_piece()?.ok_or_else(wrong_size)?;
            let start = part.position;
            part.position += piece.len() as u64;
            if part.position > part.end {
                return Err(wrong_size());
            }
            self.part = Some(part);
            piece.truncate((self.range.end - start).min(piece.len() as u64) as usize);
            piece.drain(..(self.range.start - start).min(piece.len() as u64) as usize);
            self.range.start += piece.len() as u64;
            if !piece.is_empty() {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }
}

impl Version {
    /// Iterates over the bytes in `range`. The iteration ends after an error.
    ///
    /// # Errors
    /// Returns an error if the version is not an object that can be read.
    pub fn read(
        self: &Arc<Self>,
        range: Range<u64>,
    ) -> Result<impl Iterator<Item = Result<Vec<u8>, DriveError>> + Send + use<>, DriveError> {
        let decoding = self.decoding()?;
        let mut body = Body { version: Arc::clone(self), decoding, range, part: None };
        Ok(std::iter::from_fn(move || {
            body.next_piece().inspect_err(|_| body.range = 0..0).transpose()
        }))
    }
}

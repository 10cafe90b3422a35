//! The framing of requests and responses.
//!
//! A request body consists of the length of the message (four bytes, big-endian), the message, the
//! data, and the CRC-32C of the data. The [`RequestToken`] travels outside the body, where the
//! request's signature covers it, and contains the SHA-256 of the message. A response body consists
//! of a fixed prefix and a message.

use std::fmt;
use std::str::FromStr;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use ring::digest::{SHA256, digest};

use quorate_base::codec::{EncodeError, decode_message, encode_message};
use quorate_catalog::{
    BodyError, BodyMd5, BodySource, ByteStream, ChecksumAlgorithm, ChecksumHasher, VerifiedBody,
};
use quorate_macros::boxed;

use super::messages::{Request, Response};

/// The maximum size of a request message in bytes. An object with 10,000 parts needs a quarter.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The size of the message length and of the data checksum, in bytes.
const FIELD_BYTES: usize = 4;

/// The start of every response, which no other S3 server sends.
const RESPONSE_PREFIX: &[u8] = b"quorate-exact-1\n";

/// The class of a request, which determines the permission that the sender needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// The request detects the protocol and obtains a ticket.
    Hello,
    /// The request stores an object or changes its metadata.
    Object,
    /// The request deletes an object or a version, or adds a delete marker.
    Delete,
    /// The request reads digests for a comparison.
    Compare,
}

impl RequestKind {
    const ALL: [Self; 4] = [Self::Hello, Self::Object, Self::Delete, Self::Compare];

    /// Returns whether requests of this kind change a key.
    #[must_use]
    pub const fn is_write(self) -> bool {
        matches!(self, Self::Object | Self::Delete)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Hello => "hello",
            Self::Object => "object",
            Self::Delete => "delete",
            Self::Compare => "compare",
        }
    }
}

/// The kind and the digest of a request. Its text form consists of letters, digits and a hyphen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestToken {
    /// The class of the request. The receiver rejects a message of another class.
    pub kind: RequestKind,
    digest: [u8; 32],
}

impl RequestToken {
    fn of(kind: RequestKind, message: &[u8]) -> Self {
        let mut token = Self { kind, digest: [0; 32] };
        token.digest.copy_from_slice(digest(&SHA256, message).as_ref());
        token
    }
}

impl fmt::Display for RequestToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.kind.name(), hex::encode(self.digest))
    }
}

impl FromStr for RequestToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (name, digits) = text.split_once('-')?;
            let kind = RequestKind::ALL.into_iter().find(|kind| kind.name() == name)?;
            Some(Self { kind, digest: hex::decode(digits).ok()?.try_into().ok()? })
        };
        parse().ok_or("the replication token must be a request kind and a SHA-256 digest")
    }
}

/// The data of a request, with its length in bytes.
pub(super) type Data = (ByteStream, u64);

/// Returns the token, the body and the body's length for a request.
pub(super) fn encode_request(
    request: &Request,
    data: Option<Data>,
) -> Result<(RequestToken, ByteStream, u64), EncodeError> {
    let message = encode_message(request)?;
    let token = RequestToken::of(request.kind(), &message);
    let prefix = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let head = Bytes::from([&prefix[..], &message].concat());
    let (data, data_length) = data.unwrap_or_else(|| (stream::empty().boxed(), 0));
    let length = (head.len() + FIELD_BYTES) as u64 + data_length;
    let state = Some((data, ChecksumHasher::new(ChecksumAlgorithm::Crc32c)));
    let checksummed = stream::unfold(state, |state| async {
        let (mut data, mut hasher) = state?;
        Some(match data.next().await {
            Some(Ok(piece)) => {
                hasher.update(&piece);
                (Ok(piece), Some((data, hasher)))
            }
            Some(Err(error)) => (Err(error), None),
            None => (Ok(Bytes::from(hasher.finish())), None),
        })
    });
    Ok((token, stream::iter([Ok(head)]).chain(checksummed).boxed(), length))
}

/// Returns the body of a response.
pub(super) fn encode_response(response: &Response) -> Result<Bytes, EncodeError> {
    Ok([RESPONSE_PREFIX, &encode_message(response)?].concat().into())
}

/// Returns whether `body` claims to be a response of this protocol.
pub(super) fn is_response(body: &[u8]) -> bool {
    body.starts_with(RESPONSE_PREFIX)
}

/// Decodes the body of a response.
pub(super) fn decode_response(body: &[u8]) -> Option<Response> {
    decode_message(body.strip_prefix(RESPONSE_PREFIX)?).ok()
}

fn broken(reason: &str) -> BodyError {
    BodyError::Broken { reason: reason.to_owned() }
}

/// A request body that is being read. After the message, it serves as the source of the data.
pub(super) struct FrameReader {
    body: ByteStream,
    buffered: Bytes,
    /// The length of the data, and the number of its bytes that have not been read.
    length: u64,
    remaining: u64,
    /// The checksum of the data that was read. It is `None` once the trailer has been read.
    hasher: Option<ChecksumHasher>,
    is_verified: bool,
}

impl FrameReader {
    pub(super) fn new(body: ByteStream) -> Self {
        let hasher = Some(ChecksumHasher::new(ChecksumAlgorithm::Crc32c));
        let body = body.fuse().boxed();
        Self { body, buffered: Bytes::new(), length: 0, remaining: 0, hasher, is_verified: false }
    }

    /// Reads the message, and checks it against its token.
    pub(super) async fn read_message(&mut self, token: RequestToken) -> Result<Request, BodyError> {
        let prefix = self.read_exact(FIELD_BYTES).await?;
        let length = prefix.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        if length > MESSAGE_BYTES_MAX {
            return Err(broken("the replication message exceeds 1 MiB"));
        }
        let message = self.read_exact(length).await?;
        let request: Request = decode_message(&message).map_err(|_| {
            broken("the replication message is not valid, or comes from a newer release")
        })?;
        match RequestToken::of(request.kind(), &message) == token {
            true => Ok(request),
            false => Err(broken("the replication message does not match its token")),
        }
    }

    /// Sets the length of the data that follows the message.
    pub(super) const fn expect_data(&mut self, length: u64) {
        (self.length, self.remaining) = (length, length);
    }

    /// Reads the rest of the body without checking it, up to `max` bytes. A sender may not see a
    /// response before it has written its whole request.
    pub(super) async fn discard(&mut self, max: u64) {
        let mut discarded = 0;
        while discarded <= max
            && let Some(Ok(piece)) = self.body.next().await
        {
            discarded += piece.len() as u64;
        }
    }

    /// Returns up to `max` bytes, or `None` at the end of the body.
    async fn read_some(&mut self, max: u64) -> Result<Option<Bytes>, BodyError> {
        while self.buffered.is_empty() {
            let Some(piece) = self.body.next().await else { return Ok(None) };
            self.buffered = piece.map_err(|error| broken(&error.to_string()))?;
        }
        let count = usize::try_from(max).unwrap_or(usize::MAX).min(self.buffered.len());
        Ok(Some(self.buffered.split_to(count)))
    }

    async fn read_exact(&mut self, length: usize) -> Result<Bytes, BodyError> {
        let mut bytes = BytesMut::new();
        while bytes.len() < length {
            let piece = self.read_some((length - bytes.len()) as u64).await?;
            bytes.extend_from_slice(&piece.ok_or_else(|| broken("the request is truncated"))?);
        }
        Ok(bytes.freeze())
    }
}

#[boxed]
impl BodySource for FrameReader {
    fn length(&self) -> Option<u64> {
        Some(self.length)
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        if self.remaining > 0 {
            let piece = self.read_some(self.remaining).await?;
            let piece = piece.ok_or_else(|| broken("the data is truncated"))?;
            self.remaining -= piece.len() as u64;
            self.hasher.iter_mut().for_each(|hasher| hasher.update(&piece));
            return Ok(Some(piece));
        }
        if let Some(hasher) = self.hasher.take() {
            let trailer = self.read_exact(FIELD_BYTES).await?;
            self.is_verified = trailer == hasher.finish() && self.read_some(1).await?.is_none();
        }
        Ok(None)
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        // A replica takes its ETag and its checksums from the message.
        let verified = VerifiedBody { md5: BodyMd5::Known([0; 16]), checksums: Vec::new() };
        match self.is_verified {
            true => Ok(verified),
            false => Err(broken("the data does not match its length or its checksum")),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, TryStreamExt};

    use quorate_base::types::{Key, UploadId};

    use super::*;

    const DATA: &[u8] = b"the data of one chunk";

    fn encoded() -> (RequestToken, Vec<u8>) {
        let (key, upload) = (Key::new("key").unwrap(), UploadId::from_bytes([7; 16]));
        let request = Request::Chunk { key, upload, number: 1, length: DATA.len() as u64 };
        let data = (stream::iter([Ok(Bytes::from_static(DATA))]).boxed(), DATA.len() as u64);
        let (token, body, length) = encode_request(&request, Some(data)).unwrap();
        let body = body.try_collect::<Vec<Bytes>>().now_or_never().unwrap().unwrap().concat();
        assert_eq!(body.len() as u64, length);
        (token, body)
    }

    /// Decodes a body that arrives in pieces of `piece_bytes`, and returns its data.
    fn decode(token: RequestToken, body: &[u8], piece_bytes: usize) -> Result<Vec<u8>, BodyError> {
        let pieces: Vec<_> = body.chunks(piece_bytes).map(Bytes::copy_from_slice).collect();
        let mut reader = FrameReader::new(stream::iter(pieces).map(Ok).boxed());
        let read = async {
            if let Request::Chunk { length, .. } = reader.read_message(token).await? {
                reader.expect_data(length);
            }
            let mut data = Vec::new();
            while let Some(piece) = reader.next().await? {
                data.extend_from_slice(&piece);
            }
            reader.verify().map(|_| data)
        };
        read.now_or_never().unwrap()
    }

    #[test]
    fn request_is_decoded_however_it_is_split() {
        let (token, body) = encoded();

        assert_eq!(token.to_string().parse(), Ok(token));
        for piece_bytes in 1..=body.len() {
            assert_eq!(decode(token, &body, piece_bytes).unwrap(), DATA);
        }
    }

    #[test]
    fn every_truncation_extension_and_flipped_bit_is_rejected() {
        let (token, body) = encoded();

        assert!(decode(token, &[&body[..], b"x"].concat(), 5).is_err());
        assert!(decode(RequestToken { kind: RequestKind::Delete, ..token }, &body, 5).is_err());
        for at in 0..body.len() {
            assert!(decode(token, &body[..at], 5).is_err(), "truncated at {at}");
            for bit in 0..8 {
                let mut changed = body.clone();
                changed[at] ^= 1 << bit;
                assert!(decode(token, &changed, 5).is_err(), "bit {bit} of byte {at}");
            }
        }
    }
}

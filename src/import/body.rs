//! The body of an object that is being copied from the origin, and its verification.

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::BodyExt as _;

use crate::catalog::{BodyError, BodyMd5, BodySource, ChecksumHasher, OriginObject, VerifiedBody};
use crate::client::outbound::OutboundBody;
use crate::codec::Md5;

/// The relation between an object's ETag and its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EtagKind {
    /// The ETag is the MD5 of the data, or of the digests of the parts.
    Digest,
    /// The ETag cannot be computed from the data.
    Opaque,
}

/// A body that ends after each part, and checks the whole object when its last part is verified.
pub(super) struct OriginBody {
    body: OutboundBody,
    /// Received bytes that have not been returned yet.
    buffered: Bytes,
    /// The sizes of the current and the later parts, last part first.
    parts: Vec<u64>,
    part_count: usize,
    /// The number of bytes of the current part that were returned.
    position: u64,
    md5: Md5,
    md5_of_parts: Md5,
    expected_etag: Option<String>,
    checksums: Vec<(ChecksumHasher, String)>,
}

fn mismatch(problem: String) -> BodyError {
    BodyError::Rejected(problem.into())
}

impl OriginBody {
    pub(super) fn new(body: OutboundBody, object: &OriginObject, etag: EtagKind) -> Self {
        let mut parts =
            if object.parts.is_empty() { vec![object.size] } else { object.parts.clone() };
        parts.reverse();
        let checksums = object.checksums.iter();
        Self {
            body,
            buffered: Bytes::new(),
            part_count: parts.len(),
            parts,
            position: 0,
            md5: Md5::default(),
            md5_of_parts: Md5::default(),
            expected_etag: (etag == EtagKind::Digest).then(|| object.etag.to_ascii_lowercase()),
            checksums: checksums
                .map(|it| (ChecksumHasher::new(it.algorithm), it.value.clone()))
                .collect(),
        }
    }

    fn verify_object(&mut self, last_md5: [u8; 16]) -> Result<(), BodyError> {
        let actual = match self.part_count {
            1 => hex::encode(last_md5),
            count => {
                format!("{}-{count}", hex::encode(std::mem::take(&mut self.md5_of_parts).finish()))
            }
        };
        if let Some(expected) = self.expected_etag.as_ref().filter(|expected| **expected != actual)
        {
            return Err(mismatch(format!("the data has the ETag {actual}, not {expected}")));
        }
        for (hasher, expected) in self.checksums.drain(..) {
            let actual = STANDARD.encode(hasher.finish());
            if actual != expected {
                return Err(mismatch(format!(
                    "the data has the checksum {actual}, not {expected}"
                )));
            }
        }
        Ok(())
    }
}

#[async_trait]
impl BodySource for OriginBody {
    fn length(&self) -> Option<u64> {
        self.parts.last().copied()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let remaining = self.parts.last().map_or(0, |size| size - self.position);
        if remaining == 0 {
            return Ok(None);
        }
        while self.buffered.is_empty() {
            let frame = self.body.frame().await.ok_or("the response is too short".to_owned());
            let frame = frame.and_then(|frame| frame.map_err(|error| error.to_string()));
            let frame = frame.map_err(|reason| BodyError::Broken { reason })?;
            self.buffered = frame.into_data().unwrap_or_default();
        }
        let length = self.buffered.len().min(usize::try_from(remaining).unwrap_or(usize::MAX));
        let piece = self.buffered.split_to(length);
        self.position += piece.len() as u64;
        self.md5.update(&piece);
        self.checksums.iter_mut().for_each(|(hasher, _)| hasher.update(&piece));
        Ok(Some(piece))
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        if self.parts.pop() != Some(std::mem::take(&mut self.position)) {
            return Err(mismatch("the data is incomplete".to_owned()));
        }
        let md5 = std::mem::take(&mut self.md5).finish();
        self.md5_of_parts.update(&md5);
        if self.parts.is_empty() {
            self.verify_object(md5)?;
        }
        Ok(VerifiedBody { md5: BodyMd5::Known(md5), checksums: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::catalog::{Checksum, ChecksumAlgorithm, ChecksumKind};
    use crate::client::outbound::full_body;
    use crate::env::UnixMillis;

    /// Returns the parts of `data`, or `None` if it does not match `object`.
    fn read(data: &'static str, object: &OriginObject, etag: EtagKind) -> Option<Vec<Vec<u8>>> {
        let mut body = OriginBody::new(full_body(data), object, etag);
        let read_part = |_| {
            let mut part = Vec::new();
            while let Some(piece) = body.next().now_or_never()?.ok()? {
                part.extend_from_slice(&piece);
            }
            body.verify().ok().map(|_| part)
        };
        (0..object.parts.len().max(1)).map(read_part).collect()
    }

    #[test]
    fn wrong_or_missing_data_is_rejected() {
        let object = OriginObject::listed(5, hex::encode(Md5::of(b"hello")), UnixMillis(0));
        assert_eq!(read("hello", &object, EtagKind::Digest), Some(vec![b"hello".to_vec()]));
        assert_eq!(read("jello", &object, EtagKind::Digest), None);
        assert_eq!(read("hell", &object, EtagKind::Opaque), None);
        let (algorithm, kind) = (ChecksumAlgorithm::Crc32, ChecksumKind::FullObject);
        let checksums = vec![Checksum { algorithm, kind, value: "NhCmhg==".to_owned() }];
        let object = OriginObject { checksums, ..object };
        assert!(read("hello", &object, EtagKind::Opaque).is_some());
        assert_eq!(read("jello", &object, EtagKind::Opaque), None);
    }

    #[test]
    fn a_multipart_etag_is_verified_part_by_part() {
        let digest = Md5::of(&[Md5::of(b"hel"), Md5::of(b"lo")].concat());
        let listed = OriginObject::listed(5, format!("{}-2", hex::encode(digest)), UnixMillis(0));
        let object = OriginObject { parts: vec![3, 2], ..listed };
        let parts = vec![b"hel".to_vec(), b"lo".to_vec()];
        assert_eq!(read("hello", &object, EtagKind::Digest), Some(parts));
        assert_eq!(read("jello", &object, EtagKind::Digest), None);
    }
}

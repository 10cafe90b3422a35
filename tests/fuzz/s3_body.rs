//! Fuzz target for request bodies in the `aws-chunked` encoding.

use bytes::Bytes;

use super::chunked::{Decoder, Step, TrailerPolicy};
use super::digests;
use quorate_catalog::ChecksumAlgorithm;
use quorate_fuzz::Target;
use quorate_network::signature::{ChunkVerifier, SigningKey};

/// Returns whether `text` is a valid checksum for each algorithm, and whether it is an algorithm
/// name.
pub(in crate::s3) fn widths(text: &str) -> Vec<bool> {
    let all = [ChecksumAlgorithm::Crc32, ChecksumAlgorithm::Crc64Nvme, ChecksumAlgorithm::Sha256];
    let named = digests::parse(text).is_some();
    let read = all.iter().map(|algorithm| digests::decode_checksum(*algorithm, text).is_some());
    read.chain([named]).collect()
}

const BODIES: [&str; 4] = [
    "5;chunk-signature=00\r\nhello\r\n0;chunk-signature=11\r\n\r\n",
    "a\r\n0123456789\r\n0\r\nx-amz-checksum-crc32: AAAAAA==\r\nx-amz-trailer-signature: 22\r\n\r\n",
    "0\r\n\r\n",
    "3\nabc\n0\n\n",
];

const DICTIONARY: [&str; 14] = [
    "\r\n",
    "\n",
    "0\r\n",
    ";chunk-signature=",
    "ffffffffffffffff",
    "fffffffffffffffff",
    "7fffffffffffffff",
    "-1",
    "+5",
    "0x5",
    "x-amz-trailer-signature: ",
    "x-amz-checksum-sha256: ",
    ":",
    "é",
];

fn decoder(signed: Option<()>, trailing: TrailerPolicy) -> Decoder {
    let signer = signed.map(|()| {
        let key = SigningKey::derive("secret", "20130524", "us-east-1");
        let scope = "20130524/us-east-1/s3/aws4_request";
        Box::new(ChunkVerifier::new(key, "20130524T000000Z", scope, "00"))
    });
    Decoder::new(signer, trailing)
}

/// Decodes a body that arrives in pieces of `size` bytes. The result must not depend on the size.
fn decode(input: &[u8], size: usize, mut decoder: Decoder) -> Result<Vec<u8>, String> {
    let mut body = Vec::new();
    for piece in input.chunks(size) {
        let mut piece = Bytes::copy_from_slice(piece);
        loop {
            match decoder.step(&mut piece) {
                Ok(Step::Data(data)) => body.extend_from_slice(&data),
                Ok(Step::NeedInput) => break,
                Ok(Step::Done) => return Ok(body),
                Err(error) => return Err(error.code.text().to_owned()),
            }
        }
        assert!(piece.is_empty(), "the decoder must consume its input before requesting more");
    }
    decoder.end().map_err(|error| error.code.text().to_owned())?;
    assert!(decoder.trailers().len() <= 16);
    Ok(body)
}

/// Fuzzes bodies with and without signatures and trailers.
pub(in crate::s3) fn framed_bodies() {
    Target::text("framed bodies", BODIES.map(str::to_owned), DICTIONARY).run(|input| {
        let mut outcome = String::new();
        for trailing in [TrailerPolicy::Expected, TrailerPolicy::Forbidden] {
            let one_shot = decode(input, input.len().max(1), decoder(None, trailing));
            let bytewise = decode(input, 1, decoder(None, trailing));
            // Do not compare the errors, because an invalid body may fail at a different point for
            // each piece size.
            assert_eq!(one_shot.as_ref().ok(), bytewise.as_ref().ok());
            outcome += &one_shot.map_or_else(|code| code, |body| (body.len() > 5).to_string());
        }
        let signed = decode(input, 7, decoder(Some(()), TrailerPolicy::Expected));
        assert!(signed.is_err(), "an unsigned body must be rejected");
        outcome
    });
}

//! The length and checksums that a client declares for its body. They are parsed from the headers
//! before the body is polled.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::digests;
use crate::auth::Payload;
use crate::catalog::ChecksumAlgorithm;
use crate::s3::error::{Code, S3Error};
use crate::s3::request::Request;

/// The kind of body that an operation expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Object data. The client must declare its length or use chunked transfer encoding.
    Bytes,
    /// A document, whose size is always bounded.
    Document,
    /// The document of CompleteMultipartUpload. Checksum headers describe the assembled object, not
    /// the document.
    Completion,
}

/// The conditions that a request body must satisfy.
#[derive(Debug, Default)]
pub(crate) struct Promise {
    /// The length in bytes, excluding chunk framing.
    pub(crate) length: Option<u64>,
    /// The MD5 from `Content-MD5`.
    pub(crate) md5: Option<[u8; 16]>,
    /// The decoded checksum from an `x-amz-checksum-*` header.
    pub(crate) sum: Option<(ChecksumAlgorithm, Vec<u8>)>,
    /// The algorithm of the checksum that will arrive in a trailer.
    pub(crate) trailer: Option<ChecksumAlgorithm>,
    /// The checksums to compute and store, including any that the client declared.
    pub(crate) compute: Vec<ChecksumAlgorithm>,
    /// The range of lengths that the policy of a browser form allows.
    pub(crate) sizes: Option<RangeInclusive<u64>>,
}

impl Promise {
    /// Parses the expectations from the headers of `request`.
    ///
    /// # Errors
    /// Returns `MissingContentLength`, `InvalidDigest` for a malformed `Content-MD5`, or
    /// `InvalidRequest` for malformed or conflicting checksums.
    pub(crate) fn of(
        request: &Request,
        payload: &Payload,
        content: Content,
    ) -> Result<Self, S3Error> {
        let chunked = matches!(payload, Payload::Chunked { .. });
        let declared = decoded_length(request, payload)?;
        let endless = content != Content::Bytes || self::endless(request);
        if declared.is_none() && (chunked || !endless) {
            return Err(Code::MissingContentLength.into());
        }
        let sum = match content {
            Content::Bytes | Content::Document => header_sum(request)?,
            Content::Completion => None,
        };
        let trailer = announced(request, payload)?;
        if sum.is_some() && trailer.is_some() {
            return Err(several_sums());
        }
        let (length, md5) = (declared, content_md5(request)?);
        let promised = sum.as_ref().map(|(algorithm, _)| *algorithm).or(trailer);
        let compute = promised.into_iter().collect();
        let promise = Self { length, md5, sum, trailer, compute, sizes: None };
        promise.check_named(request, content)?;
        Ok(promise)
    }

    /// Rejects a request if the checksum named by `x-amz-sdk-checksum-algorithm` is missing or uses
    /// another algorithm. If the checksum was lost in transit, the client must not take a success
    /// response as verification.
    fn check_named(&self, request: &Request, content: Content) -> Result<(), S3Error> {
        let Some(text) = request.header("x-amz-sdk-checksum-algorithm") else { return Ok(()) };
        let refuse = |message: &'static str| Err(S3Error::with(Code::InvalidRequest, message));
        let named = digests::parse(text);
        if named.is_none() || self.compute.iter().any(|promised| Some(*promised) != named) {
            return refuse("Value for x-amz-sdk-checksum-algorithm header is invalid.");
        }
        // The JavaScript SDK sends an MD5 checksum in `Content-MD5`.
        let is_older = named == Some(ChecksumAlgorithm::Md5) && self.md5.is_some();
        let is_due = match content {
            Content::Bytes => true,
            // Most document requests have an empty body, which needs no checksum.
            Content::Document => self.length.is_some_and(|length| length > 0),
            Content::Completion => false,
        };
        if is_due && self.compute.is_empty() && !is_older {
            return refuse(
                "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* or \
                 x-amz-trailer headers were found.",
            );
        }
        Ok(())
    }

    /// Returns whether the client supplied a checksum, not counting the signature's payload hash.
    pub(crate) fn has_checksum(&self) -> bool {
        self.md5.is_some() || self.sum.is_some() || self.trailer.is_some()
    }
}

/// Returns whether the request uses chunked transfer encoding, which marks the end of the body.
fn endless(request: &Request) -> bool {
    let coding = request.header("transfer-encoding");
    coding.is_some_and(|coding| coding.eq_ignore_ascii_case("chunked"))
}

fn decoded_length(request: &Request, payload: &Payload) -> Result<Option<u64>, S3Error> {
    let name = match payload {
        Payload::Chunked { .. } => "x-amz-decoded-content-length",
        Payload::Signed(_) | Payload::Unsigned => "content-length",
    };
    let Some(text) = request.headers.get(name) else { return Ok(None) };
    let text = text.to_str().unwrap_or_default();
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let length = text.parse().ok().filter(|_| plain);
    let wrong = || S3Error::argument(name, text, format!("{name} must be a number of bytes"));
    length.map(Some).ok_or_else(wrong)
}

fn content_md5(request: &Request) -> Result<Option<[u8; 16]>, S3Error> {
    let Some(value) = request.headers.get("content-md5") else { return Ok(None) };
    let raw = STANDARD.decode(value.as_bytes()).unwrap_or_default();
    let md5 = <[u8; 16]>::try_from(raw).map_err(|_| S3Error::new(Code::InvalidDigest))?;
    Ok(Some(md5))
}

fn several_sums() -> S3Error {
    let message = "Expecting a single x-amz-checksum- header. Multiple checksum Types are not \
                   allowed.";
    S3Error::with(Code::InvalidRequest, message)
}

/// Returns the checksum in the request headers. At most one is allowed.
fn header_sum(request: &Request) -> Result<Option<(ChecksumAlgorithm, Vec<u8>)>, S3Error> {
    let mut found = None;
    for algorithm in ChecksumAlgorithm::ALL {
        let name = digests::header_name(algorithm);
        for value in request.headers.get_all(name) {
            let raw = digests::decode_sum(algorithm, value.to_str().unwrap_or_default());
            let wrong = || {
                let message = format!("Value for {name} header is invalid.");
                S3Error::with(Code::InvalidRequest, message)
            };
            if found.replace((algorithm, raw.ok_or_else(wrong)?)).is_some() {
                return Err(several_sums());
            }
        }
    }
    Ok(found)
}

/// Returns the checksum algorithm that `x-amz-trailer` declares.
fn announced(request: &Request, payload: &Payload) -> Result<Option<ChecksumAlgorithm>, S3Error> {
    let Some(value) = request.headers.get("x-amz-trailer") else { return Ok(None) };
    let name = value.to_str().unwrap_or_default().trim();
    if !matches!(payload, Payload::Chunked { trailers: true, .. }) {
        return Err(S3Error::with(
            Code::InvalidRequest,
            "x-amz-trailer requires an x-amz-content-sha256 value of the form STREAMING-…-TRAILER.",
        ));
    }
    let known =
        |algorithm: &ChecksumAlgorithm| digests::header_name(*algorithm).eq_ignore_ascii_case(name);
    let wrong = "The value specified in the x-amz-trailer header is not supported";
    let found = ChecksumAlgorithm::ALL.into_iter().find(known);
    found.map(Some).ok_or_else(|| S3Error::with(Code::InvalidRequest, wrong))
}

#[cfg(test)]
mod tests {
    use super::{Content, Promise};
    use crate::auth::Payload;
    use crate::s3::request::Request;

    /// Returns the number of checksums to compute for a three-byte body with these headers, or the
    /// start of the error message.
    fn promised(headers: &[(&str, &str)], content: Content) -> Result<usize, String> {
        let mut request = http::Request::put("/b/k").header("content-length", "3");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = Request::parse(request.body(()).unwrap().into_parts().0, &[]).unwrap();
        let trailers = request.headers.contains_key("x-amz-trailer");
        let payload = match trailers {
            true => Payload::Chunked { signer: None, trailers },
            false => Payload::Unsigned,
        };
        let promise = Promise::of(&request, &payload, content);
        promise.map(|promise| promise.compute.len()).map_err(|error| error.message[..10].to_owned())
    }

    #[test]
    fn a_checksum_that_is_named_must_come() {
        const NAMED: &str = "x-amz-sdk-checksum-algorithm";
        let (crc32, md5) = (("x-amz-checksum-crc32", "AAAAAA=="), "AAAAAAAAAAAAAAAAAAAAAA==");
        let trailer =
            [("x-amz-trailer", "x-amz-checksum-sha512"), ("x-amz-decoded-content-length", "3")];
        let cases = [
            (vec![], Ok(0)),
            (vec![(NAMED, "crc32"), crc32], Ok(1)),
            (vec![(NAMED, "SHA512"), trailer[0], trailer[1]], Ok(1)),
            (vec![(NAMED, "MD5"), ("x-amz-checksum-md5", md5)], Ok(1)),
            (vec![(NAMED, "MD5"), ("content-md5", md5)], Ok(0)),
            (vec![(NAMED, "CRC32")], Err("x-amz-sdk-")),
            (vec![(NAMED, "CRC32"), ("content-md5", md5)], Err("x-amz-sdk-")),
            (vec![(NAMED, "SHA1"), crc32], Err("Value for ")),
            (vec![(NAMED, "CRC31")], Err("Value for ")),
        ];

        for (headers, expected) in cases {
            let expected = expected.map_err(str::to_owned);
            assert_eq!(promised(&headers, Content::Bytes), expected, "{headers:?}");
            assert_eq!(promised(&headers, Content::Document), expected, "{headers:?}");
        }
        assert_eq!(promised(&[(NAMED, "CRC32")], Content::Completion), Ok(0));
    }
}

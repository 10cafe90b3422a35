//! The S3 checksum algorithms: their names in the API, and their streaming computation.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use crate::s3::metrics;
use quorate_base::codec::SharedMd5;
use quorate_base::env::{is_bulk, is_bulk_thread};
use quorate_catalog::{
    BodyMd5, Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind, VerifiedBody,
};

/// The names of an algorithm in the API.
struct AlgorithmNames {
    name: &'static str,
    header: &'static str,
    element: &'static str,
}

macro_rules! spelled {
    ($upper:literal, $lower:literal) => {
        AlgorithmNames {
            name: $upper,
            header: concat!("x-amz-checksum-", $lower),
            element: concat!("Checksum", $upper),
        }
    };
}

const fn api_names(algorithm: ChecksumAlgorithm) -> AlgorithmNames {
    match algorithm {
        ChecksumAlgorithm::Crc32 => spelled!("CRC32", "crc32"),
        ChecksumAlgorithm::Crc32c => spelled!("CRC32C", "crc32c"),
        ChecksumAlgorithm::Crc64Nvme => spelled!("CRC64NVME", "crc64nvme"),
        ChecksumAlgorithm::Sha1 => spelled!("SHA1", "sha1"),
        ChecksumAlgorithm::Sha256 => spelled!("SHA256", "sha256"),
        ChecksumAlgorithm::Sha512 => spelled!("SHA512", "sha512"),
        ChecksumAlgorithm::XxHash64 => spelled!("XXHASH64", "xxhash64"),
        ChecksumAlgorithm::XxHash3 => spelled!("XXHASH3", "xxhash3"),
        ChecksumAlgorithm::XxHash128 => spelled!("XXHASH128", "xxhash128"),
        ChecksumAlgorithm::Md5 => spelled!("MD5", "md5"),
    }
}

/// Returns the name of the algorithm in documents and header values, such as `CRC32`.
pub(crate) const fn name(algorithm: ChecksumAlgorithm) -> &'static str {
    api_names(algorithm).name
}

/// Returns the name of the header or trailer that carries the checksum.
pub(crate) const fn header_name(algorithm: ChecksumAlgorithm) -> &'static str {
    api_names(algorithm).header
}

/// Returns the name of the XML element that carries the checksum.
pub(crate) const fn element_name(algorithm: ChecksumAlgorithm) -> &'static str {
    api_names(algorithm).element
}

/// Parses an algorithm name, ignoring case.
pub(crate) fn parse(text: &str) -> Option<ChecksumAlgorithm> {
    let mut all = ChecksumAlgorithm::ALL.into_iter();
    all.find(|algorithm| name(*algorithm).eq_ignore_ascii_case(text))
}

/// Decodes a Base64 checksum. Returns `None` if it is invalid or has the wrong length.
pub(crate) fn decode_checksum(algorithm: ChecksumAlgorithm, text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok().filter(|raw| raw.len() == algorithm.width())
}

/// The running digests of one body: the MD5 for the ETag, and any requested checksums.
pub(crate) struct Digests {
    md5: SharedMd5,
    /// The requested checksums other than MD5, which is always computed.
    sums: Vec<(ChecksumAlgorithm, ChecksumHasher)>,
    is_md5_requested: bool,
}

impl Digests {
    /// Creates digests that compute MD5 and each distinct algorithm in `algorithms`.
    pub(crate) fn new(algorithms: impl IntoIterator<Item = ChecksumAlgorithm>) -> Self {
        let mut digests =
            Self { md5: SharedMd5::default(), sums: Vec::new(), is_md5_requested: false };
        for algorithm in algorithms {
            if algorithm == ChecksumAlgorithm::Md5 {
                digests.is_md5_requested = true;
            } else if digests.sums.iter().all(|(other, _)| *other != algorithm) {
                digests.sums.push((algorithm, ChecksumHasher::new(algorithm)));
            }
        }
        digests
    }

    /// Selects the MD5 implementation for a body of `bytes` bytes, or of unknown length. Call this
    /// before adding data.
    pub(crate) fn for_length(self, bytes: Option<u64>) -> Self {
        if is_bulk(bytes) { Self { md5: SharedMd5::of_bulk(), ..self } } else { self }
    }

    /// Lets the other runnable uploads buffer their data first, if adding `bytes` would otherwise
    /// leave MD5 lanes empty. The simulation, whose runs share the lanes, has no bulk threads.
    pub(crate) async fn wait_for_turn(&self, bytes: usize) {
        if is_bulk_thread() && self.md5.would_leave_lanes_empty(bytes) {
            tokio::task::yield_now().await;
        }
    }

    /// Adds data to all digests.
    pub(crate) fn update(&mut self, bytes: &Bytes) {
        self.md5.update(bytes);
        for (_, sum) in &mut self.sums {
            sum.update(bytes);
        }
    }

    /// Returns the final digests.
    pub(crate) fn finish(self) -> VerifiedBody {
        if let Some(usage) = self.md5.take_lane_usage() {
            metrics::MD5_BYTES.inc_by(usage.bytes);
            metrics::MD5_PASS_BYTES.inc_by(usage.pass_bytes);
        }
        let checksum = |algorithm, raw: &[u8]| Checksum {
            algorithm,
            kind: ChecksumKind::FullObject,
            value: STANDARD.encode(raw),
        };
        let sums = self.sums.into_iter();
        let mut checksums: Vec<Checksum> =
            sums.map(|(algorithm, sum)| checksum(algorithm, &sum.finish())).collect();
        if self.is_md5_requested {
            checksums.push(checksum(ChecksumAlgorithm::Md5, &self.md5.digest()));
        }
        VerifiedBody { md5: BodyMd5::Shared(self.md5), checksums }
    }
}

#[cfg(test)]
mod tests {
    use super::{ChecksumAlgorithm, Digests, element_name, header_name, name, parse};

    /// The expected values come from AWS's own libraries (botocore with awscrt).
    #[test]
    fn checksums_match_the_aws_libraries() {
        let mut digests = Digests::new(ChecksumAlgorithm::ALL);
        digests.update(&"1234".into());
        digests.update(&"56789".into());

        let found = digests.finish();

        let values: Vec<&str> = found.checksums.iter().map(|sum| sum.value.as_str()).collect();
        assert_eq!(hex::encode(found.md5.digest()), "25f9e794323b453885f5181f1b624d0b");
        assert_eq!(
            values,
            [
                "y/Q5Jg==",
                "4waSgw==",
                "rosUhgp5mIg=",
                "98O8HYCOBHMq32eZZczDTKeuNEE=",
                "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
                "2eZ2LdHI6vbWGzxhkvxAjU1tXxF20MKRabwk5xw/J0rSf81YEbMT1oH35V7ALXPUmclUVba1u1A6z1dPuo/+hQ==",
                "jLhB20DmroM=",
                "ctyxi2ehff8=",
                "MxGUd+3l3NXpcWQnaB1YYA==",
                "JfnnlDI7RTiF9RgfG2JNCw=="
            ]
        );
    }

    #[test]
    fn header_and_element_names_derive_from_the_algorithm_name() {
        for algorithm in ChecksumAlgorithm::ALL {
            let name = name(algorithm);

            assert_eq!(header_name(algorithm), format!("x-amz-checksum-{}", name.to_lowercase()));
            assert_eq!(element_name(algorithm), format!("Checksum{name}"));
            assert_eq!(parse(&name.to_lowercase()), Some(algorithm));
        }
        assert_eq!(parse("SHA384"), None);
    }
}

//! The attributes that MinIO reports for an object, which it derives from the stored metadata.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode;

use quorate_base::codec::object_checksum::{Checksum, ChecksumAlgorithm, ChecksumKind};

use crate::dare;
use crate::error::{DriveError, damaged, unsupported};
use crate::kms::{Context, Key, StaticKey, derive};
use crate::quorum::Version;
use crate::xl_meta::{Contents, Layout, Part};

const INTERNAL: &str = "x-minio-internal-";
const SEAL_ALGORITHM: &str = "DAREv2-HMAC-SHA256";
/// The starts of the internal names that this module interprets, or that only MinIO's replication,
/// healing and caches need.
const KNOWN_INTERNAL: [&str; 17] = [
    "actual-",
    "archive-",
    "compression",
    "crc",
    "data-mov",
    "encrypted-multipart",
    "erasure-upgraded",
    "free-version",
    "healing",
    "inline-data",
    "objectlock-",
    "purgestatus",
    "replica",
    "server-side-encryption-",
    "tagging-timestamp",
    "tier-",
    "transition",
];
/// The starts of the other names that are not the client's headers, or that other attributes cover.
const NOT_HEADERS: [&str; 10] = [
    INTERNAL,
    "etag",
    "md5sum",
    "purgestatus",
    "x-amz-checksum-",
    "x-amz-meta-x-amz-unencrypted-content-",
    "x-amz-replication-status",
    "x-amz-server-side-encryption",
    "x-amz-tagging",
    "x-minio-multipart-checksum",
];
const COMPRESSIONS: [&[u8]; 2] = [b"klauspost/compress/s2", b"golang/snappy/LZ77"];
/// The flags of a stored checksum's type that name its algorithm.
const ALGORITHMS: [(u64, ChecksumAlgorithm); 5] = [
    (1 << 1, ChecksumAlgorithm::Sha256),
    (1 << 2, ChecksumAlgorithm::Sha1),
    (1 << 3, ChecksumAlgorithm::Crc32),
    (1 << 4, ChecksumAlgorithm::Crc32c),
    (1 << 8, ChecksumAlgorithm::Crc64Nvme),
];
const MULTIPART_FLAG: u64 = 1 << 6;
const FULL_OBJECT_FLAG: u64 = 1 << 9;

/// The server-side encryption of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// SSE-S3.
    Managed,
    /// SSE-KMS with the key of this name.
    Named(String),
}

/// The attributes of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attributes {
    /// The size, in bytes.
    pub size: u64,
    /// The ETag without quotes.
    pub etag: String,
    /// The headers that the client stored, including those of the object lock, by lower-case name.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The tags.
    pub tags: Vec<(String, String)>,
    /// The sizes of the parts of a multipart object.
    pub parts: Vec<u64>,
    /// The checksum that the client sent, if any.
    pub checksum: Option<Checksum>,
    /// The encryption, if any.
    pub encryption: Option<Encryption>,
    /// Whether MinIO has compressed the data.
    pub is_compressed: bool,
    /// The names of MinIO's internal metadata whose meaning is not known.
    pub unknown: Vec<String>,
}

/// The steps that turn the stored parts into the object.
pub(crate) struct Decoding {
    /// The size of each part after all steps.
    pub(crate) sizes: Vec<u64>,
    pub(crate) key: Option<Key>,
    pub(crate) has_part_keys: bool,
    pub(crate) is_compressed: bool,
}

fn varint(input: &mut &[u8]) -> Option<u64> {
    let length = input.iter().take(9).position(|byte| byte & 0x80 == 0)? + 1;
    let bytes = input.split_off(..length)?;
    Some(bytes.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

/// Parses a stored checksum: its type, its value, and for a multipart object the number of parts.
pub(crate) fn checksum_of(mut stored: &[u8]) -> Option<Checksum> {
    let flags = varint(&mut stored)?;
    let (_, algorithm) = ALGORITHMS.into_iter().find(|(flag, _)| flags & flag != 0)?;
    let value = STANDARD.encode(stored.split_off(..algorithm.width())?);
    let is_whole = flags & (MULTIPART_FLAG | FULL_OBJECT_FLAG) != MULTIPART_FLAG
        || algorithm == ChecksumAlgorithm::Crc64Nvme;
    let (kind, value) = match is_whole {
        true => (ChecksumKind::FullObject, value),
        false => (ChecksumKind::Composite, format!("{value}-{}", varint(&mut stored)?)),
    };
    Some(Checksum { algorithm, kind, value })
}

/// Parses tags in the form of a query string.
fn tags_of(stored: &[u8]) -> Vec<(String, String)> {
    let decode = |text: &str| {
        percent_decode(text.replace('+', " ").as_bytes()).decode_utf8_lossy().into_owned()
    };
    let text = String::from_utf8_lossy(stored);
    let pairs = text.split('&').filter(|it| !it.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

impl Version {
    fn internal(&self, name: &str) -> Option<&[u8]> {
        self.record.value(&format!("{INTERNAL}{name}"))
    }

    fn sse(&self, name: &str) -> Option<&[u8]> {
        self.internal(&format!("server-side-encryption-{name}"))
    }

    pub(crate) fn layout(&self) -> Result<&Layout, DriveError> {
        match &self.record.contents {
            _ if self.is_undecided => {
                Err(damaged("too few drives have it; mount the missing drives"))
            }
            Contents::Object(layout) => Ok(layout),
            Contents::DeleteMarker => Err(unsupported("it is a delete marker")),
            Contents::Legacy => Err(unsupported(
                "it has the format from before June 2020; copy it onto itself in MinIO, or migrate from the running server",
            )),
        }
    }

    fn encryption(&self) -> Option<Encryption> {
        let name =
            || String::from_utf8_lossy(self.sse("s3-kms-key-id").unwrap_or_default()).into_owned();
        let named = self.sse("kms-sealed-key").map(|_| Encryption::Named(name()));
        named.or_else(|| self.sse("s3-sealed-key").map(|_| Encryption::Managed))
    }

    /// Returns the key of an encrypted object. The KMS wraps a data key, which seals this key.
    fn object_key(&self) -> Result<Option<Key>, DriveError> {
        let (domain, field) = match self.encryption() {
            Some(Encryption::Managed) => ("SSE-S3", "s3-sealed-key"),
            Some(Encryption::Named(_)) => ("SSE-KMS", "kms-sealed-key"),
            None if self.sse("iv").is_none() => return Ok(None),
            None => {
                return Err(unsupported(
                    "it is encrypted with a client's key (SSE-C); copy it with that key",
                ));
            }
        };
        let malformed = || damaged("its encryption metadata is malformed");
        let binary =
            |name| STANDARD.decode(self.sse(name).unwrap_or_default()).map_err(|_| malformed());
        if self.sse("seal-algorithm") != Some(SEAL_ALGORITHM.as_bytes()) {
            return Err(unsupported("its key is sealed with an algorithm from 2018"));
        }
        // A copy with SSE-S3 inherits the context of an SSE-KMS original, but is not bound to it.
        let stored = if domain == "SSE-KMS" { binary("context")? } else { Vec::new() };
        let given = serde_json::from_slice::<serde_json::Map<_, _>>(&stored).unwrap_or_default();
        let text =
            |(name, value): (String, serde_json::Value)| Some((name, value.as_str()?.to_owned()));
        let mut context: Context = given.into_iter().filter_map(text).collect();
        let bucket = self.path.split('/').next().unwrap_or_default();
        context.entry(bucket.to_owned()).or_insert(self.path.clone());
        let name = String::from_utf8_lossy(self.sse("s3-kms-key-id").unwrap_or_default());
        let data_key = StaticKey::unwrap_with(
            self.kms.as_deref(),
            &name,
            &binary("s3-kms-sealed-key")?,
            &context,
        )?;
        let inputs = [
            &binary("iv")?[..],
            domain.as_bytes(),
            SEAL_ALGORITHM.as_bytes(),
            self.path.as_bytes(),
        ];
        let key = dare::decrypt(derive(&data_key, &inputs), &binary(field)?);
        key.and_then(|key| key.try_into().ok()).map(Some).ok_or_else(malformed)
    }

    /// Returns the size that the client uploaded for each part.
    fn sizes(&self, layout: &Layout) -> Option<Vec<u64>> {
        let whole =
            self.internal("actual-size").and_then(|it| std::str::from_utf8(it).ok()?.parse().ok());
        let whole =
            whole.filter(|size: &u64| layout.parts.len() == 1 && size.leading_zeros() >= 16);
        let size = |part: &Part| match (self.internal("compression"), self.sse("iv")) {
            (Some(_), _) => whole.or(part.size),
            (None, Some(_)) => Some(dare::plain_size(part.stored_size)),
            (None, None) => Some(part.stored_size),
        };
        layout.parts.iter().map(size).collect()
    }

    pub(crate) fn decoding(&self) -> Result<Decoding, DriveError> {
        let layout = self.layout()?;
        if self.internal("transition-status") == Some(b"complete") {
            return Err(unsupported(
                "its data is in a remote tier; migrate from the running server",
            ));
        }
        if self.internal("compression").is_some_and(|it| !COMPRESSIONS.contains(&it)) {
            return Err(unsupported("its compression is unknown; migrate from the running server"));
        }
        Ok(Decoding {
            sizes: self.sizes(layout).ok_or_else(|| damaged("its size is not recorded"))?,
            key: self.object_key()?,
            has_part_keys: self.internal("encrypted-multipart").is_some(),
            is_compressed: self.internal("compression").is_some(),
        })
    }

    /// Returns the size and the ETag that a listing shows, even if the data cannot be read.
    #[must_use]
    pub fn summary(&self) -> (u64, String) {
        let sizes = self.layout().ok().and_then(|layout| self.sizes(layout)).unwrap_or_default();
        let stored = self.record.value("etag").or_else(|| self.record.value("md5sum"));
        let stored = stored.unwrap_or_default();
        let sealed =
            hex::decode(stored).ok().filter(|it| it.len() > 16 && self.sse("iv").is_some());
        // Only SSE-S3 reveals the digest. Otherwise, clients see the end of the ciphertext.
        let etag = sealed.map(|sealed| {
            let key =
                (self.encryption() == Some(Encryption::Managed)).then(|| self.object_key().ok()?);
            let opened =
                key.flatten().and_then(|key| dare::decrypt(derive(&key, &[b"SSE-etag"]), &sealed));
            hex::encode(opened.as_deref().unwrap_or(&sealed[sealed.len() - 16..]))
        });
        (sizes.iter().sum(), etag.unwrap_or_else(|| String::from_utf8_lossy(stored).into_owned()))
    }

    /// Returns the attributes of an object.
    ///
    /// # Errors
    /// Returns an error if the version is not an object that can be read.
    pub fn attributes(&self) -> Result<Attributes, DriveError> {
        let Decoding { sizes, key, is_compressed, .. } = self.decoding()?;
        let (size, etag) = self.summary();
        let checksum = self.internal("crc").and_then(|stored| match key {
            Some(key) => checksum_of(&dare::decrypt(derive(&key, &[b"object-checksum"]), stored)?),
            None => checksum_of(stored),
        });
        let is_among = |starts: &[&str], name: &str| starts.iter().any(|it| name.starts_with(it));
        let headers = self.record.metadata.iter().filter(|it| !is_among(&NOT_HEADERS, it.0));
        let unknown = self.record.metadata.keys().filter(|name| {
            name.strip_prefix(INTERNAL).is_some_and(|it| !is_among(&KNOWN_INTERNAL, it))
        });
        Ok(Attributes {
            size,
            parts: if etag.contains('-') || sizes.len() > 1 { sizes } else { Vec::new() },
            etag,
            headers: headers.map(|(name, value)| (name.clone(), value.clone())).collect(),
            tags: tags_of(self.record.value("x-amz-tagging").unwrap_or_default()),
            checksum,
            encryption: self.encryption(),
            is_compressed,
            unknown: unknown.cloned().collect(),
        })
    }
}

//! The compression, encryption and authentication of *blobs*, of which all files consist. This module
//! performs no I/O.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use ring::hmac;
use serde::{Deserialize, Serialize};

use quorate_base::cipher::{Salt, WrappingKey};
use quorate_registry::ExportKey;

/// The maximum size of a blob's plaintext, in bytes. Only the record of a huge object comes near it.
pub(super) const PLAINTEXT_BYTES_MAX: usize = 1 << 30;
const RAW: u8 = 0;
const ZSTD: u8 = 1;

/// The truncated HMAC of a plaintext.
pub(crate) type Mac = [u8; 16];

/// The name of a file within its lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FileId {
    /// The sequence number of the commit for which the file was written.
    #[serde(rename = "s")]
    pub(crate) sequence: u64,
    #[serde(rename = "r")]
    pub(super) random: u64,
}

impl FileId {
    /// Parses the last part of a file's path.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (sequence, random) = path.rsplit('/').next()?.split_once('-')?;
        Some(Self {
            sequence: sequence.parse().ok()?,
            random: u64::from_str_radix(random, 16).ok()?,
        })
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:012}-{:016x}", self.sequence, self.random)
    }
}

/// The reference to a blob.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    /// The file that contains it.
    #[serde(rename = "f")]
    pub file: FileId,
    #[serde(rename = "o")]
    pub(super) offset: u32,
    /// The stored length, in bytes.
    #[serde(rename = "l")]
    pub(crate) length: u32,
    /// The length of the plaintext, in bytes.
    #[serde(rename = "z")]
    pub size: u32,
    #[serde(rename = "m", with = "serde_bytes")]
    pub(crate) mac: Mac,
}

impl Blob {
    /// Returns its place in the file.
    #[must_use]
    pub fn range(&self) -> Range<u64> {
        self.offset.into()..u64::from(self.offset) + u64::from(self.length)
    }
}

/// The keys of one lineage.
#[derive(Clone)]
pub struct ArchiveKey {
    cipher: WrappingKey,
    mac: hmac::Key,
}

impl ArchiveKey {
    /// Derives the keys from that of the passphrase.
    #[must_use]
    pub fn of(key: &ExportKey) -> Self {
        let mac = hmac::Key::new(hmac::HMAC_SHA256, &key.subkey("quorate archive mac 1"));
        Self { cipher: WrappingKey::new(key.subkey("quorate archive cipher 1")), mac }
    }

    pub(crate) fn mac(&self, plaintext: &[u8]) -> Mac {
        hmac::sign(&self.mac, plaintext).as_ref().first_chunk().copied().unwrap_or_default()
    }

    /// Compresses and encrypts a plaintext. `salt` must be random.
    pub(super) fn seal(&self, plaintext: &[u8], subject: &[u8], salt: [u8; 16]) -> Option<Vec<u8>> {
        (plaintext.len() <= PLAINTEXT_BYTES_MAX).then_some(())?;
        let tagged = match zstd::bulk::compress(plaintext, 1) {
            Ok(compressed) if compressed.len() < plaintext.len() => {
                [&[ZSTD], &compressed[..]].concat()
            }
            _ => [&[RAW], plaintext].concat(),
        };
        self.cipher.wrap(&tagged, subject, Salt::new(salt)).ok()
    }

    /// Reverses [`ArchiveKey::seal`] for a plaintext of at most `size_max` bytes.
    pub(super) fn open(&self, sealed: &[u8], subject: &[u8], size_max: usize) -> Option<Bytes> {
        let tagged = Bytes::from(self.cipher.unwrap(sealed, subject).ok()?);
        match tagged.split_first()? {
            (&RAW, _) => Some(tagged.slice(1..)),
            (&ZSTD, frame) => {
                let size =
                    usize::try_from(zstd::zstd_safe::get_frame_content_size(frame).ok()??).ok()?;
                (size <= size_max.min(PLAINTEXT_BYTES_MAX)).then_some(())?;
                zstd::bulk::decompress(frame, size).ok().map(Bytes::from)
            }
            _ => None,
        }
    }

    /// Returns the plaintext of a blob. The holder of the key can encrypt other bytes, but cannot give them
    /// the same digest.
    pub(super) fn open_blob(&self, blob: &Blob, sealed: &[u8]) -> Option<Bytes> {
        self.open(sealed, &blob.mac, blob.size as usize).filter(|it| self.mac(it) == blob.mac)
    }
}

#[cfg(test)]
mod tests {
    use super::{ArchiveKey, Blob, ExportKey, FileId};

    fn key(byte: &str) -> ArchiveKey {
        let json = serde_json::json!({"salt": "s", "key": byte.repeat(32)});
        ArchiveKey::of(&serde_json::from_value::<ExportKey>(json).unwrap())
    }

    #[test]
    fn a_blob_opens_only_with_its_own_key_and_bytes() {
        for plaintext in [&b"short"[..], &[7; 5_000]] {
            let (own, file) = (key("01"), FileId { sequence: 1, random: 2 });
            let mac = own.mac(plaintext);
            let sealed = own.seal(plaintext, &mac, [3; 16]).unwrap();
            let blob = Blob { file, offset: 0, length: 0, size: 5_000, mac };

            assert_eq!(own.open_blob(&blob, &sealed).unwrap(), plaintext);
            assert_eq!(key("02").open_blob(&blob, &sealed), None);
            assert_eq!(own.open_blob(&blob, &own.seal(b"forged", &mac, [4; 16]).unwrap()), None);
            for at in 0..sealed.len() {
                let mut damaged = sealed.clone();
                damaged[at] ^= 1;
                assert_eq!(
                    own.open_blob(&blob, &damaged).or(own.open_blob(&blob, &sealed[..at])),
                    None
                );
            }
            assert_eq!(FileId::parse(&format!("a/{file}")), Some(file));
        }
    }
}

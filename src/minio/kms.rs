//! MinIO's built-in KMS, whose one static key wraps the data keys.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use serde_json::Value;

use quorate_base::types::SortedMap;

use crate::error::{DriveError, unsupported};

/// A key of 256 bits.
pub(crate) type Key = [u8; 32];
/// The names and values to which a wrapped key is bound.
pub(crate) type Context = SortedMap<String, String>;

/// Returns the HMAC-SHA256 of the concatenated `inputs`.
pub(crate) fn derive(key: &Key, inputs: &[&[u8]]) -> Key {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &inputs.concat());
    std::array::from_fn(|index| tag.as_ref()[index])
}

/// The cipher. MinIO chooses ChaCha20-Poly1305 on a CPU without AES instructions.
#[derive(Clone, Copy)]
pub(crate) enum Cipher {
    Aes,
    ChaCha,
}

impl Cipher {
    pub(crate) fn open(
        self,
        key: &Key,
        nonce: &[u8],
        bound: &[u8],
        mut sealed: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let algorithm = match self {
            Self::Aes => &AES_256_GCM,
            Self::ChaCha => &CHACHA20_POLY1305,
        };
        let key = LessSafeKey::new(UnboundKey::new(algorithm, key).ok()?);
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let length = key.open_in_place(nonce, Aad::from(bound), &mut sealed).ok()?.len();
        sealed.truncate(length);
        Some(sealed)
    }
}

/// Computes HChaCha20 (draft-irtf-cfrg-xchacha, section 2.2), which `ring` does not offer.
pub(crate) fn hchacha20(key: &Key, input: &[u8; 16]) -> Key {
    let bytes = [&b"expand 32-byte k"[..], key, input].concat();
    let mut state: Vec<u32> = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect();
    // The rounds alternate between the columns and the diagonals.
    for (shift, column) in (0..20).flat_map(|round| (0..4).map(move |column| (round % 2, column))) {
        let [a, b, c, d] = [0, 1, 2, 3].map(|row| 4 * row + (column + row * shift) % 4);
        for (sum, term, mixed, bits) in [(a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)] {
            state[sum] = state[sum].wrapping_add(state[term]);
            state[mixed] = (state[mixed] ^ state[sum]).rotate_left(bits);
        }
    }
    let words = [&state[..4], &state[12..]].concat();
    std::array::from_fn(|index| words[index / 4].to_le_bytes()[index % 4])
}

/// Formats a context as the JSON that Go writes, which escapes HTML and line separators.
fn canonical(context: &Context) -> String {
    let quoted = |text: &str| {
        let mut json = String::from('"');
        for character in text.chars() {
            match character {
                '"' | '\\' | '\n' | '\r' | '\t' => json.extend(character.escape_default()),
                '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                    let _infallible = write!(json, "\\u{:04x}", u32::from(character));
                }
                _ => json.push(character),
            }
        }
        json + "\""
    };
    let pairs = context.iter().map(|(name, value)| format!("{}:{}", quoted(name), quoted(value)));
    format!("{{{}}}", pairs.collect::<Vec<_>>().join(","))
}

/// Decodes a Base64 field of a JSON object.
pub(crate) fn binary_field(object: &Value, name: &str) -> Option<Vec<u8>> {
    STANDARD.decode(object.get(name)?.as_str()?).ok()
}

/// The value of `MINIO_KMS_SECRET_KEY`.
pub(crate) struct StaticKey {
    name: String,
    key: Key,
}

impl StaticKey {
    pub(crate) fn parse(text: &str) -> Result<Self, DriveError> {
        let parsed = text.trim().split_once(':').and_then(|(name, key)| {
            Some(Self { name: name.to_owned(), key: STANDARD.decode(key).ok()?.try_into().ok()? })
        });
        parsed.ok_or_else(|| {
            unsupported("MINIO_KMS_SECRET_KEY must be a name, a colon and 32 bytes in Base64")
        })
    }

    /// Unwraps a data key with the key `name`.
    pub(crate) fn unwrap_with(
        key: Option<&Self>,
        name: &str,
        wrapped: &[u8],
        context: &Context,
    ) -> Result<Key, DriveError> {
        let problem = match key.filter(|key| key.name == name) {
            None => {
                "set MINIO_KMS_SECRET_KEY as it was for MinIO, or migrate from the running server if it uses KES"
            }
            Some(key) => match key.open(wrapped, canonical(context).as_bytes()) {
                Some(unwrapped) => return Ok(unwrapped),
                None => "MINIO_KMS_SECRET_KEY has another value than it had for MinIO",
            },
        };
        Err(DriveError::Unsupported(format!(
            "it is encrypted with the KMS key '{name}'; {problem}"
        )))
    }

    fn open(&self, wrapped: &[u8], context: &[u8]) -> Option<Key> {
        // Releases before May 2024 wrote JSON instead of the concatenated fields.
        let (cipher, joined) = match serde_json::from_slice::<Value>(wrapped) {
            Ok(json) => {
                let fields = ["bytes", "iv", "nonce"].map(|name| binary_field(&json, name));
                let cipher =
                    if json["aead"] == "ChaCha20Poly1305" { Cipher::ChaCha } else { Cipher::Aes };
                (cipher, fields.into_iter().collect::<Option<Vec<_>>>()?.concat())
            }
            Err(_) => (Cipher::Aes, wrapped.to_vec()),
        };
        let (rest, nonce) = joined.split_last_chunk::<12>()?;
        let (sealed, iv) = rest.split_last_chunk::<16>()?;
        let key = match cipher {
            Cipher::Aes => derive(&self.key, &[iv]),
            Cipher::ChaCha => hchacha20(&self.key, iv),
        };
        cipher.open(&key, nonce, context, sealed.to_vec())?.try_into().ok()
    }
}

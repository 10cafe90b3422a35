//! Storage format for encryption at rest. The module performs no I/O.
//!
//! Each object has its own random key ([`ObjectKey`]). An object consists of *bodies*: a multipart
//! object has one per part, and any other object has exactly one. Each body has a random salt and
//! is encrypted in blocks, each of which fills one stored chunk. The object key is stored
//! *wrapped*, that is, encrypted with a [`WrappingKey`] that the cluster or the client provides.
//!
//! # Invariants
//! 1. A key and nonce pair never encrypts two plaintexts. Every stored body and every wrapped value
//!    has its own key, derived from a 128-bit random salt. A part that is uploaded twice counts as
//!    two bodies.
//! 2. Decryption fails if a body is truncated or its blocks are reordered or repeated. To detect
//!    this, blocks are numbered and the last one is flagged (the STREAM construction of Hoang,
//!    Reyhanitabar, Rogaway and Vizár, CRYPTO 2015).
//! 3. These formats are stored on disk, so the test vectors must never change.
//! 4. Keys never appear in logs, because their `Debug` output is redacted.

mod decrypt;
mod encrypt;
mod keys;

pub use decrypt::{Body, Decryptor};
pub use encrypt::{Encryptor, encrypt_body, stored_length};
pub use keys::{CannotDecrypt, ObjectKey, SALT_BYTES, Salt, WRAPPING_BYTES, WrappingKey};

//! Request authentication: AWS Signature Versions 4 and 2, in headers, presigned
//! URLs and browser forms. The S3 and key-value frontends use this module to verify signatures, and
//! the clients in this crate use it to sign requests. It has no knowledge of buckets or operations.
//!
//! # Invariants
//! 1. A caller is authenticated only by a verified signature. The signature covers either the
//!    method, path, query, host and every `x-amz-*` header of the request, or the policy of the
//!    submitted form.
//! 2. Signatures are compared in constant time. Secrets and derived keys are never printed.
//! 3. The cache of derived keys is bounded, and only verified requests add entries to it.

mod address;
mod authenticated;
mod canonical;
mod credential_scope;
pub mod dates;
mod error;
mod header_v2;
mod host;
mod key_cache;
mod lookup;
pub mod percent;
mod presigned_v2;
mod request_parts;
mod service;
mod signed_policy;
mod signer;
mod signing_key;
mod unsigned;
mod verify;

pub use address::Address;
pub use authenticated::{Authenticated, Payload, SigningCredential};
pub use credential_scope::signed_region;
pub use error::{AuthCode, AuthError};
pub use host::{bucket_domain_splits, bucket_of_host, is_root_domain, normalize_host};
pub use lookup::{KeyLookup, session_token};
pub use presigned_v2::SIGNED_PARAMETERS;
pub use request_parts::{Query, RequestParts};
pub use signer::{Credentials, Signer};
pub use signing_key::ChunkVerifier;
pub use signing_key::SigningKey;
pub use unsigned::unsigned_payload;
pub use verify::Authenticator;

#[cfg(test)]
mod aws_examples_tests;

#[cfg(test)]
#[path = "../../../tests/fuzz/auth.rs"]
mod fuzz;

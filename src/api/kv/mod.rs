//! The key-value API. It stores opaque values under keys and retains concurrent values as siblings
//! (Dynamo §4.4, §6.3). `docs/openapi-kv.json` describes the API.
//!
//! # Invariants
//! 1. A request runs only if the caller is authenticated (`auth`) and has access to the bucket. The
//!    request body is not polled before those checks. A signature for an S3 object is not valid for
//!    this API.
//! 2. An unsupported parameter, condition or header is rejected, never ignored.
//! 3. A causal context covers only the values that the client read or wrote, so a write never
//!    supersedes a value that the client has not seen.
//! 4. Every response carries the request ID, and every error reports whether the operation may have
//!    taken effect.
//! 5. The memory of a request is bounded. A write holds one value, a read holds the values of one
//!    key, and a scan or a batch holds a few MiB. A waiting read holds no value.

mod access;
mod admission;
mod auth;
mod batch;
mod bucket;
mod call;
mod documents;
mod error;
mod frontend;
mod headers;
mod metrics;
mod openapi;
mod rate_limits;
mod request;
mod response;
mod restrictions;
mod route;
mod scan;
mod sites;
mod update;
mod value;
mod waiting;

pub use frontend::{KvConfig, KvFrontend};

#[cfg(test)]
#[path = "../../../tests/fuzz/kv.rs"]
mod fuzz;

#[cfg(test)]
#[path = "../../../tests/reference/kv_api.rs"]
mod reference;

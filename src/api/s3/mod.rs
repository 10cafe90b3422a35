//! The Amazon S3 frontend. It translates S3 requests into catalog calls and renders the results as
//! S3 responses.
//!
//! # Request path
//! 1. `frontend` receives the request. `request` parses and routes it, and `quorate_network::signature` verifies
//!    its signature.
//! 2. `operation` parses the parameters of the selected operation.
//! 3. `access` authorizes the operation, and `admission` and `rate_limits` apply the limits.
//! 4. The handler in `ops` reads the `body`, calls the catalog, and builds a `reply` or an `error`.
//!
//! `features` and `xml` contain the protocol code that several operations share. `form` implements
//! browser uploads, and `endpoints` serves the requests on the S3 port that are not S3 operations.
//! `access_log` delivers server access logs, and `audit_notes` describes requests to the audit log.
//! `website` serves static websites on a listener of its own.
//! In this module, a *document* is an XML or JSON body, as opposed to object data.
//!
//! # Invariants
//! 1. A request with an invalid signature is rejected, and a request without a signature is
//!    anonymous. Every operation on a bucket goes through `access::authorize`: handlers obtain
//!    buckets and objects only from its result.
//! 2. An unsupported header, condition or sub-resource is rejected, never ignored
//!    (`request::headers`, `request::router`). The only exceptions are the unknown headers that the
//!    operator lists (`request::ignored_headers`).
//! 3. A body is polled only after its request has been authenticated and authorized, so a client
//!    that waits for `100 Continue` is rejected before it sends the body. Only the fields of a
//!    browser form are read earlier, because they contain the signature. An object body is never
//!    buffered in full.
//! 4. Every response has a request ID header, and an error body contains the same ID.
//!
//! An object is stored without an S3 checksum unless the client supplies or requests one. Amazon S3
//! now adds a CRC64NVME by default, but Quorate adds none, because it already verifies every byte
//! with an internal CRC32C.

mod access;
mod access_log;
mod admission;
mod announce;
mod audit_notes;
mod authority;
mod body;
mod call;
mod endpoints;
mod error;
mod error_details;
mod features;
mod form;
mod frontend;
mod metrics;
mod operation;
mod ops;
mod rate_limits;
mod reply;
mod request;
mod sites;
mod website;
mod write_context;
mod xml;

use quorate_network::signature::{dates, percent};

pub use access_log::{AccessLog, AccessLogConfig};
pub use endpoints::health::Health;
pub use endpoints::welcome::ConsolePorts;
pub use frontend::{S3Config, S3Frontend};
pub use ops::stored_configuration::BucketConfiguration;
pub use request::ignored_headers::{IgnoredHeader, IgnoredHeaderError};
pub use website::WebsiteFrontend;

#[cfg(test)]
#[path = "../../../tests/fuzz/s3.rs"]
mod fuzz;

//! Browser uploads with HTML forms (S3 API reference, "POST Object").
//!
//! The form fields precede the file in the body. They include a signed policy, which restricts what
//! the form may upload. After the fields have been read, the form is converted to an equivalent
//! PutObject request, which is authorized like any other. The file is streamed as the body of that
//! request.
//!
//! # Invariants
//! 1. At most [`FIELDS_BYTES_MAX`] bytes are read before the signature is verified. The file is
//!    never buffered.
//! 2. Every field needs a condition in the signed policy, except the fields that the S3 API
//!    reference exempts.
//! 3. A form can only put an object.

mod fields;
mod file;
mod multipart;
mod policy;
mod response;

pub(crate) use fields::Form;
pub(crate) use multipart::Decoder;

use http::{Method, header};

use super::request::Request;

#[cfg(test)]
#[path = "../../../../tests/fuzz/s3_form.rs"]
pub(in crate::s3) mod fuzz;

/// Maximum size of the form data before the file, and also after it, as in AWS.
const FIELDS_BYTES_MAX: usize = 20 << 10;

/// Returns a decoder if `request` is a form upload: a multipart POST to a bucket, without a key, a
/// query or an `Authorization` header.
pub(crate) fn decoder(request: &Request) -> Option<Decoder> {
    let is_form_post = request.method == Method::POST
        && request.bucket.is_some()
        && request.key.is_none()
        && request.query.pairs.is_empty()
        && !request.headers.contains_key(header::AUTHORIZATION);
    request.header("content-type").filter(|_| is_form_post).and_then(Decoder::new)
}

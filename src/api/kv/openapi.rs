//! The endpoint that serves the OpenAPI document. `make reference` generates the document, and the
//! binary embeds the committed file.

use http::StatusCode;

use super::response::{self, KvResponse};

const DOCUMENT: &str = include_str!("../../../docs/openapi-kv.json");

/// Builds the response that contains the OpenAPI document.
pub(super) fn document() -> KvResponse {
    response::with_content_type(StatusCode::OK, "application/json", DOCUMENT)
}

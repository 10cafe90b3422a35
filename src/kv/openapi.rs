//! The endpoint that serves the OpenAPI document. `make reference` generates the document, and the
//! binary embeds the committed file.

use http::StatusCode;

use super::reply::{self, Reply};

const DOCUMENT: &str = include_str!("../../docs/openapi-kv.json");

/// Builds the response that contains the OpenAPI document.
pub(super) fn document() -> Reply {
    reply::typed(StatusCode::OK, "application/json", DOCUMENT)
}

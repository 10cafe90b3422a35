//! Error messages for users who are not operators. The details of a server error name nodes and
//! their addresses, which help only an operator, so other users receive a general explanation.

use axum::body::{Body, to_bytes};
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use quorate_network::client::elements;

/// Maximum size of an error document in bytes. A key-value error can include readable siblings.
const ERROR_BYTES_MAX: usize = 2 << 20;

/// The explanation of an outage.
pub(super) const UNAVAILABLE: &str = "the storage service is temporarily unavailable; try again \
    in a few minutes, and contact your administrator if the problem persists";

fn explanation(status: StatusCode, code: &str) -> &'static str {
    match (status, code) {
        (_, "SlowDown" | "slow_down") => {
            "the storage service is busy, or a rate limit was reached; try again shortly"
        }
        (StatusCode::INSUFFICIENT_STORAGE, _) => {
            "the storage service has no free space; contact your administrator"
        }
        (StatusCode::SERVICE_UNAVAILABLE, _) => UNAVAILABLE,
        _ => "the storage service failed to process the request; contact your administrator",
    }
}

/// Replaces the body of a server error with a console error that retains only the error code.
/// Other responses are returned unchanged.
pub(super) async fn without_cluster_details(response: Response) -> Response {
    let status = response.status();
    if !status.is_server_error() || status == StatusCode::NOT_IMPLEMENTED {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let document = to_bytes(body, ERROR_BYTES_MAX).await.unwrap_or_default();
    let code = match serde_json::from_slice::<Value>(&document) {
        Ok(error) => error["code"].as_str().map(str::to_owned),
        Err(_) => elements(&String::from_utf8_lossy(&document), "Code").pop(),
    };
    let code = code.unwrap_or_else(|| status.as_u16().to_string());
    let error = json!({ "code": code, "message": explanation(status, &code), "next": "" });
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Response::from_parts(parts, Body::from(error.to_string()))
}

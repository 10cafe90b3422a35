//! The error responses of the website endpoint, which are HTML pages.

use axum::body::Body;
use http::{HeaderValue, header};

use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use quorate_access::rate_limit::RATE_LIMIT_HEADER;

/// Returns the built-in page for an error. It needs no escaping, because all of its text is constant.
pub(super) fn error(code: Code) -> Reply {
    let status = S3Error::new(code).status();
    let page = format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head><title>{status}</title></head>\n<body>\n\
         <h1>{status}</h1>\n<ul>\n<li>Code: {}</li>\n<li>Message: {}</li>\n</ul>\n</body>\n</html>\n",
        code.text(),
        code.message()
    );
    let mut reply = reply::empty(status);
    reply::set(&mut reply, "content-type", "text/html; charset=utf-8");
    reply::set(&mut reply, "content-length", &page.len().to_string());
    if code == Code::MethodNotAllowed {
        reply::set(&mut reply, "allow", "GET, HEAD, OPTIONS");
    }
    *reply.body_mut() = Body::from(page);
    mark_as_error(&mut reply, code);
    reply
}

/// Returns the built-in page that corresponds to an error response of the S3 frontend.
pub(super) fn like(failed: &Reply, code: Code) -> Reply {
    let mut page = error(code);
    copy_common_headers(failed, &mut page);
    if let Some(limit) = failed.headers().get(RATE_LIMIT_HEADER) {
        page.headers_mut().insert(RATE_LIMIT_HEADER, limit.clone());
    }
    page
}

/// Turns the response for a bucket's error document into the response for an error.
pub(super) fn from_document(mut document: Reply, code: Code) -> Reply {
    *document.status_mut() = S3Error::new(code).status();
    // These headers describe the document's own URL, and must not make a cache retain the error.
    for name in ["accept-ranges", "cache-control", "etag", "expires", "last-modified"] {
        document.headers_mut().remove(name);
    }
    mark_as_error(&mut document, code);
    document
}

/// Copies the request IDs, the CORS headers and the retry delay to a response that replaces `from`.
pub(super) fn copy_common_headers(from: &Reply, to: &mut Reply) {
    for (name, value) in from.headers() {
        let is_common = name == header::VARY
            || name == header::RETRY_AFTER
            || name.as_str().starts_with("access-control-")
            || matches!(name.as_str(), "x-amz-request-id" | "x-amz-id-2");
        if is_common {
            to.headers_mut().insert(name.clone(), value.clone());
        }
    }
}

fn mark_as_error(reply: &mut Reply, code: Code) {
    reply.extensions_mut().insert(code);
    reply.headers_mut().insert("x-amz-error-code", HeaderValue::from_static(code.text()));
    reply::set(reply, "x-amz-error-message", code.message());
}

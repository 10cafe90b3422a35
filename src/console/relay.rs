//! Proxy from console sessions to the admin API and the S3 API. Bodies are streamed, never
//! buffered.

use std::future::Future;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};

use crate::auth::{Credentials, Signer, percent};
use crate::registry::Credential;

use super::front::Shared;
use super::refusal::Refusal;
use super::sessions::Holder;

/// Host header of proxied requests. Unlike the browser's host, it can never be configured as a
/// virtual-hosted bucket name.
pub(super) const HOST: &str = "localhost";
/// Path prefix under which presigned S3 requests are served as file downloads.
pub(super) const DOWNLOADS: &str = "/console/download";

/// Request headers that are forwarded, in addition to `x-amz-*` and `x-quorate-*`. `Origin` is
/// excluded so that a bucket's CORS rules cannot expose the console.
const PASSED: [&str; 9] = [
    "content-length",
    "content-md5",
    "content-type",
    "if-match",
    "if-none-match",
    "range",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-proto",
];

/// Object headers that browsers and proxies would act on, and the names that they are renamed to in
/// responses.
const DISARMED: [(&str, &str); 3] = [
    ("cache-control", "x-stored-cache-control"),
    ("content-encoding", "x-stored-content-encoding"),
    ("expires", "x-stored-expires"),
];

/// In-process handle to one of the node's HTTP APIs.
#[derive(Clone)]
pub struct Api(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl Api {
    /// Wraps `service` as an API handle.
    pub fn new<F>(service: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| service(request).boxed()))
    }

    /// Sends one request to the API.
    #[must_use]
    pub fn call(&self, request: Request) -> BoxFuture<'static, Response> {
        (self.0)(request)
    }
}

impl Shared {
    pub(super) fn signer(&self, credential: &Credential) -> Signer {
        Signer::new(Credentials {
            access_key_id: credential.access_key_id.clone(),
            secret_access_key: credential.secret_access_key.clone(),
            region: self.config.region.clone(),
        })
    }
}

/// Builds the request to forward. It strips `prefix` from the path and drops all headers that are
/// not on the allowlist.
fn onward(request: Request, prefix: &str) -> Result<Request, Refusal> {
    let (parts, body) = request.into_parts();
    let target = parts.uri.path_and_query().and_then(|it| it.as_str().strip_prefix(prefix));
    let uri = target.and_then(|target| target.parse::<Uri>().ok());
    let mut onward = Request::new(body);
    *onward.uri_mut() = uri.ok_or_else(|| Refusal::NoPath(parts.uri.path().to_owned()))?;
    *onward.method_mut() = parts.method;
    // Copy only this extension, because the next router would mistake this router's path parameters
    // for its own.
    if let Some(caller) = parts.extensions.get::<crate::http::Caller>() {
        onward.extensions_mut().insert(*caller);
    }
    let headers = onward.headers_mut();
    for (name, value) in parts.headers.iter().filter(|(name, _)| is_passed(name)) {
        headers.append(name, value.clone());
    }
    headers.insert(header::HOST, HeaderValue::from_static(HOST));
    Ok(onward)
}

fn is_passed(name: &HeaderName) -> bool {
    let name = name.as_str();
    PASSED.contains(&name) || name.starts_with("x-amz-") || name.starts_with("x-quorate-")
}

fn disarm(headers: &mut HeaderMap) {
    for (name, told_as) in DISARMED {
        if let Some(value) = headers.remove(name) {
            headers.insert(told_as, value);
        }
    }
}

pub(super) async fn to_admin(
    State(shared): State<Arc<Shared>>,
    holder: Holder,
    request: Request,
) -> Result<Response, Refusal> {
    if holder != Holder::Operator {
        return Err(Refusal::NoOperator);
    }
    let mut request = onward(request, "/console/admin")?;
    let bearer = HeaderValue::try_from(format!("Bearer {}", shared.config.admin_token));
    let bearer = bearer.map_err(|_| {
        Refusal::Invalid(
            "admin.token contains characters that are not valid in an HTTP header".to_owned(),
        )
    })?;
    request.headers_mut().insert(header::AUTHORIZATION, bearer);
    Ok(shared.config.admin.call(request).await)
}

pub(super) async fn to_s3(
    State(shared): State<Arc<Shared>>,
    holder: Holder,
    request: Request,
) -> Result<Response, Refusal> {
    let request = onward(request, "/console/s3")?;
    let undecodable =
        |_| Refusal::Invalid("invalid percent-encoding in the path or query".to_owned());
    let path = percent::decode(request.uri().path()).map_err(undecodable)?;
    let credential = shared.credential_for(&holder, path.split('/').nth(1).unwrap_or_default())?;
    let signed = shared.signer(&credential).sign(request, shared.config.clock.wall());
    let mut answer = shared.config.s3.call(signed.map_err(undecodable)?).await;
    disarm(answer.headers_mut());
    Ok(answer)
}

/// Serves a file download. Browsers cannot add the session header to a download, so the URL is
/// presigned and the S3 API verifies it.
pub(super) async fn download(
    State(shared): State<Arc<Shared>>,
    request: Request,
) -> Result<Response, Refusal> {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    if !parameters.any(|parameter| parameter.starts_with("X-Amz-Signature=")) {
        return Err(Refusal::NoSession);
    }
    let mut answer = shared.config.s3.call(onward(request, DOWNLOADS)?).await;
    if answer.status().is_success() {
        let headers = answer.headers_mut();
        disarm(headers);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    Ok(answer)
}

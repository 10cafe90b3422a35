//! Proxy from console sessions to the admin, S3 and key-value APIs. Bodies are streamed, never
//! buffered.

use std::future::Future;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};

use quorate_network::signature::{Credentials, Signer, percent};

use super::error::ConsoleError;
use super::frontend::ConsoleState;
use super::outage::without_cluster_details;
use super::sessions::{Principal, SessionKey};

/// Host header of proxied requests. The S3 API could read the browser's host as a virtual-hosted
/// bucket name, but it never reads this host that way.
pub(super) const HOST: &str = "localhost";
/// Path prefix under which presigned S3 requests are served as file downloads.
pub(super) const DOWNLOAD_PREFIX: &str = "/console/download";

/// Request headers that are forwarded, in addition to those of `is_forwarded`. `Origin` is
/// excluded so that a bucket's CORS rules cannot expose the console.
const FORWARDED_HEADERS: [&str; 8] = [
    "accept",
    "content-length",
    "content-md5",
    "content-type",
    "if-match",
    "if-none-match",
    "range",
    "user-agent",
];

/// Headers that S3 stores with a new object. A request passes them with the prefix `x-stored-`,
/// because browsers set some of them on their own.
const STORED_HEADERS: [&str; 5] =
    ["cache-control", "content-disposition", "content-encoding", "content-language", "expires"];

/// Object headers that browsers and proxies would act on. Responses carry each header under the
/// replacement name that is listed with it.
const RENAMED_HEADERS: [(&str, &str); 3] = [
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

impl ConsoleState {
    pub(super) fn signer(&self, credential: &SessionKey) -> Signer {
        Signer::new(Credentials {
            access_key_id: credential.access_key_id.clone(),
            secret_access_key: credential.secret_access_key.clone(),
            region: self.config.region.clone(),
        })
        .with_session_token(credential.session_token.clone())
    }
}

/// Builds the request to forward. It strips `prefix` from the path and drops all headers that are
/// not on the allowlist.
fn forwarded_request(request: Request, prefix: &str) -> Result<Request, ConsoleError> {
    let (parts, body) = request.into_parts();
    let target = parts.uri.path_and_query().and_then(|it| it.as_str().strip_prefix(prefix));
    let uri = target.and_then(|target| target.parse::<Uri>().ok());
    let mut forwarded = Request::new(body);
    *forwarded.uri_mut() =
        uri.ok_or_else(|| ConsoleError::PathNotFound(parts.uri.path().to_owned()))?;
    *forwarded.method_mut() = parts.method;
    // Copy only these extensions, because the next router would mistake this router's path parameters
    // for its own.
    if let Some(caller) = parts.extensions.get::<quorate_network::http::Caller>() {
        forwarded.extensions_mut().insert(*caller);
    }
    if let Some(version) = parts.extensions.get::<quorate_network::http::TlsVersion>() {
        forwarded.extensions_mut().insert(*version);
    }
    let headers = forwarded.headers_mut();
    for (name, value) in parts.headers.iter().filter(|(name, _)| is_forwarded(name)) {
        headers.append(name, value.clone());
    }
    for name in STORED_HEADERS {
        if let Some(value) = parts.headers.get(format!("x-stored-{name}")) {
            headers.insert(name, value.clone());
        }
    }
    headers.insert(header::HOST, HeaderValue::from_static(HOST));
    Ok(forwarded)
}

fn is_forwarded(name: &HeaderName) -> bool {
    let name = name.as_str();
    FORWARDED_HEADERS.contains(&name)
        || name.starts_with("x-amz-")
        || name.starts_with("x-minio-meta-")
        || name.starts_with("x-quorate-")
}

fn rename_stored_headers(headers: &mut HeaderMap) {
    for (name, new_name) in RENAMED_HEADERS {
        if let Some(value) = headers.remove(name) {
            headers.insert(new_name, value);
        }
    }
}

pub(super) async fn to_admin(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
    request: Request,
) -> Result<Response, ConsoleError> {
    if !principal.is_operator() {
        return Err(ConsoleError::OperatorRequired);
    }
    let mut request = forwarded_request(request, "/console/admin")?;
    let bearer = HeaderValue::try_from(format!("Bearer {}", state.config.admin_token));
    let bearer = bearer.map_err(|_| {
        ConsoleError::Invalid(
            "admin.token contains characters that are not valid in an HTTP header".to_owned(),
        )
    })?;
    request.headers_mut().insert(header::AUTHORIZATION, bearer);
    // The session has signed in, so wrong tokens from its address must not throttle it.
    request.extensions_mut().remove::<quorate_network::http::Caller>();
    Ok(state.config.admin.call(request).await)
}

pub(super) async fn to_s3(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
    request: Request,
) -> Result<Response, ConsoleError> {
    let request = forwarded_request(request, "/console/s3")?;
    send_signed(&state, &principal, (&state.config.s3, 1), request).await
}

/// Forwards `/console/kv/v1/...` to the key-value API.
pub(super) async fn to_kv(
    State(state): State<Arc<ConsoleState>>,
    principal: Principal,
    request: Request,
) -> Result<Response, ConsoleError> {
    send_signed(&state, &principal, (&state.config.kv, 3), forwarded_request(request, "/console")?)
        .await
}

/// Signs `request` for the session and sends it to `api`, whose paths name the bucket after
/// `slashes` slashes.
async fn send_signed(
    state: &ConsoleState,
    principal: &Principal,
    (api, slashes): (&Api, usize),
    request: Request,
) -> Result<Response, ConsoleError> {
    let undecodable =
        |_| ConsoleError::Invalid("invalid percent-encoding in the path or query".to_owned());
    let path = percent::decode(request.uri().path()).map_err(undecodable)?;
    let credential =
        state.credential_for(principal, path.split('/').nth(slashes).unwrap_or_default())?;
    let signed = state.signer(&credential).sign(request, state.config.clock.wall());
    let mut response = api.call(signed.map_err(undecodable)?).await;
    rename_stored_headers(response.headers_mut());
    Ok(match principal {
        Principal::Operator(_) | Principal::Administrator(_) => response,
        Principal::Key(_) => without_cluster_details(response).await,
    })
}

/// Serves a file download. Browsers cannot add the session header to a download, so the URL is
/// presigned and the S3 API verifies it.
pub(super) async fn download(
    State(state): State<Arc<ConsoleState>>,
    request: Request,
) -> Result<Response, ConsoleError> {
    let mut parameters = request.uri().query().unwrap_or_default().split('&');
    if !parameters.any(|parameter| parameter.starts_with("X-Amz-Signature=")) {
        return Err(ConsoleError::NoSession);
    }
    let mut response = state.config.s3.call(forwarded_request(request, DOWNLOAD_PREFIX)?).await;
    if response.status().is_success() {
        let headers = response.headers_mut();
        rename_stored_headers(headers);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(header::CONTENT_DISPOSITION, HeaderValue::from_static("attachment"));
    }
    Ok(without_cluster_details(response).await)
}

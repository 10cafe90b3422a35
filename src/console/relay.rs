//! A session's requests on their way to the admin API and to S3. Bodies pass through and are never held.

use std::future::Future;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, header};

use crate::auth::{Credentials, Signer, percent};
use crate::directory::Credential;

use super::front::Shared;
use super::refusal::Refusal;
use super::sessions::Holder;

/// The host that relayed requests name. No configuration makes it a bucket's, as the browser's host could be.
pub(super) const HOST: &str = "localhost";
/// Below this path what S3 finds signed is handed out as a file to save.
pub(super) const DOWNLOADS: &str = "/console/download";

/// Headers that are passed on, beside those of Amazon and ours. `Origin` is not, so that a bucket's CORS rules open
/// nothing of the console.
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

/// Headers of objects that browsers and proxies would act on, and the names under which the page is told of them.
const DISARMED: [(&str, &str); 3] = [
    ("cache-control", "x-stored-cache-control"),
    ("content-encoding", "x-stored-content-encoding"),
    ("expires", "x-stored-expires"),
];

/// An API of the node, as its own port serves it.
#[derive(Clone)]
pub struct Api(Arc<dyn Fn(Request) -> BoxFuture<'static, Response> + Send + Sync>);

impl Api {
    /// The API that `service` answers.
    pub fn new<F>(service: impl Fn(Request) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Response> + Send + 'static,
    {
        Self(Arc::new(move |request| service(request).boxed()))
    }

    /// Has it answer one request.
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

/// The request as an API is to see it: without the console's `prefix`, and with no header but those that are passed on.
fn onward(request: Request, prefix: &str) -> Result<Request, Refusal> {
    let (parts, body) = request.into_parts();
    let target = parts.uri.path_and_query().and_then(|it| it.as_str().strip_prefix(prefix));
    let uri = target.and_then(|target| target.parse::<Uri>().ok());
    let mut onward = Request::new(body);
    *onward.uri_mut() = uri.ok_or_else(|| Refusal::NoPath(parts.uri.path().to_owned()))?;
    *onward.method_mut() = parts.method;
    // What the router noted would be taken by the next one for parameters of its own paths.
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
    let bearer = bearer.map_err(|_| Refusal::Invalid("admin.token fits no header".to_owned()))?;
    request.headers_mut().insert(header::AUTHORIZATION, bearer);
    Ok(shared.config.admin.call(request).await)
}

pub(super) async fn to_s3(
    State(shared): State<Arc<Shared>>,
    holder: Holder,
    request: Request,
) -> Result<Response, Refusal> {
    let request = onward(request, "/console/s3")?;
    let undecodable = |_| Refusal::Invalid("the path or the query cannot be decoded".to_owned());
    let path = percent::decode(request.uri().path()).map_err(undecodable)?;
    let credential = shared.credential_for(&holder, path.split('/').nth(1).unwrap_or_default())?;
    let signed = shared.signer(&credential).sign(request, shared.config.clock.wall());
    let mut answer = shared.config.s3.call(signed.map_err(undecodable)?).await;
    disarm(answer.headers_mut());
    Ok(answer)
}

/// A browser that saves a file sends no header of the page's, so its address is presigned, and S3 checks that.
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

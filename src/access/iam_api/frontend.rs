//! The entry point of the IAM and STS frontend, which turns one HTTP request into one response.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};

use quorate_macros::boxed;

use crate::audit::{self, Api};
use crate::identity_providers::Federation;
use crate::rate_limit::{RateLimiter, Sender, SignInThrottle};
use quorate_base::env::log::{self, Instrument as _};
use quorate_base::env::{Clock, Entropy, deadline_in, timeout_at};
use quorate_network::http::Caller as Peer;
use quorate_network::http::admission::{Permit, PermitPool, SharedPools};
use quorate_network::signature::{Authenticator, RequestParts, bucket_of_host};
use quorate_registry::Registry;

use super::error::{Code, QueryError};
use super::operation::{Operation, Service};
use super::params::Params;
use super::xml::{self, Xml};
use super::{dispatch, metrics};

/// Maximum size of a request body, in bytes.
const BODY_BYTES_MAX: usize = 256 << 10;
/// Timeout for receiving a body. It is short because the sender is not authenticated yet.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum total size of the in-flight request bodies from one client address, in bytes.
const BUFFERED_BYTES_PER_ADDRESS_MAX: usize = 4 << 20;
/// Maximum total size of all in-flight request bodies, in bytes.
const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// The parameters that the audit log records. None of them is a secret.
const AUDITED_PARAMETERS: [&str; 9] = [
    "AccessKeyId",
    "GroupName",
    "PolicyArn",
    "PolicyName",
    "RoleName",
    "RoleSessionName",
    "Status",
    "UserName",
    "VersionId",
];

/// The settings and injected dependencies of the frontend.
#[derive(Clone)]
pub struct IamConfig {
    /// The root domains of virtual-hosted buckets. A request to a bucket's host is an S3 request.
    pub root_domains: Vec<String>,
    /// The clock for timeouts, creation dates and expiry.
    pub clock: Arc<dyn Clock>,
    /// The source of request IDs, entity IDs and secret keys.
    pub entropy: Arc<dyn Entropy>,
    /// The identity providers whose users can obtain temporary credentials.
    pub federation: Arc<Federation>,
    /// The limiter that divides the request slots among their senders.
    pub limiter: RateLimiter,
    /// The throttle on wrong passwords.
    pub sign_ins: Arc<SignInThrottle>,
    /// The pools of the process.
    pub pools: SharedPools,
}

/// The request handler of the IAM and STS APIs. Clones are cheap and share their state.
#[derive(Clone)]
pub struct IamFrontend {
    shared: Arc<FrontendState>,
}

/// The state that all requests share.
pub(super) struct FrontendState {
    registry: Registry,
    /// The signature verifier. It accepts any region, because IAM is a global service.
    pub(super) authenticator: Authenticator,
    /// The settings and injected dependencies.
    pub(super) config: IamConfig,
    buffers: Arc<Buffers>,
}

/// The memory of the request bodies, by client address.
struct Buffers(Arc<PermitPool<Option<IpAddr>>>);

impl FrontendState {
    /// Returns the registry, which stores the accounts.
    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }
}

/// A request whose body has been read, and whose sender is not authenticated yet.
pub(super) struct Received {
    /// The request line and the headers.
    pub(super) parts: RequestParts,
    /// The form body, which the signature covers.
    pub(super) body: Bytes,
    /// The parameters from the URL and from the body.
    pub(super) params: Params,
    /// The client's address and transport.
    pub(super) peer: Option<Peer>,
    _buffer: Permit<Option<IpAddr>>,
}

impl IamFrontend {
    /// Creates a frontend for the accounts in `registry`.
    pub fn new(registry: Registry, config: IamConfig) -> Self {
        let create =
            || Buffers(PermitPool::new(BUFFERED_BYTES_PER_ADDRESS_MAX, BUFFERED_BYTES_MAX));
        let buffers = config.pools.get_or_create(create);
        let authenticator = Authenticator::new(None);
        Self { shared: Arc::new(FrontendState { registry, authenticator, config, buffers }) }
    }

    /// Returns whether `request` uses the query protocol and is not addressed to a bucket.
    pub fn recognizes<B>(&self, request: &Request<B>) -> bool {
        if !uses_query_protocol(request) {
            return false;
        }
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let host = host.or_else(|| request.uri().host()).unwrap_or_default();
        let is_bucket = |name: &str| self.shared.registry().bucket(name).is_some();
        bucket_of_host(host, &self.shared.config.root_domains, is_bucket).is_none()
    }

    /// Handles one request, and converts any error into an error response.
    pub async fn handle(&self, request: Request<Body>) -> Response<Body> {
        let id = format!("{:016X}", self.shared.config.entropy.next_u64());
        let span = log::debug_span!("iam", request_id = %id);
        Box::pin(self.respond(request, id).instrument(span)).await
    }

    #[boxed]
    async fn respond(&self, request: Request<Body>, id: String) -> Response<Body> {
        let clock = &self.shared.config.clock;
        let started = clock.monotonic();
        let (operation, result) = self.serve(request).await;
        let name = operation.map_or("Refused", |operation| operation.name);
        let namespace = operation.map_or(Service::Sts, |operation| operation.service).namespace();
        let mut response = match result {
            Ok(result) => {
                let contents = xml::success(name, result, &id);
                xml::response(StatusCode::OK, &format!("{name}Response"), namespace, contents)
            }
            Err(error) => {
                audit::error(error.code.text());
                xml::response(error.code.status(), "ErrorResponse", namespace, error.to_xml(&id))
            }
        };
        if let Ok(id) = HeaderValue::from_str(&id) {
            response.headers_mut().insert("x-amzn-requestid", id);
        }
        metrics::record(name, response.status(), clock.monotonic().since(started));
        response
    }

    async fn serve(
        &self,
        request: Request<Body>,
    ) -> (Option<&'static Operation>, Result<Xml, QueryError>) {
        audit::note(|event| event.api = Api::Iam);
        let received = match self.receive(request).await {
            Ok(received) => received,
            Err(error) => return (None, Err(error)),
        };
        match Operation::find(&received.params) {
            Ok(operation) => {
                let api = if operation.service == Service::Sts { Api::Sts } else { Api::Iam };
                audit::operation(api, operation.name);
                for name in AUDITED_PARAMETERS {
                    received.params.get(name).into_iter().for_each(|it| audit::parameter(name, it));
                }
                (Some(operation), dispatch::run(&self.shared, operation, &received).await)
            }
            Err(error) => (None, Err(error)),
        }
    }

    /// Reads the body, within the limits on size, time and memory, and parses the parameters.
    async fn receive(&self, request: Request<Body>) -> Result<Received, QueryError> {
        let peer = request.extensions().get::<Peer>().copied();
        let (parts, body) = request.into_parts();
        let parts = RequestParts::parse(parts, |_| None)?;
        let too_large = || {
            let message = format!("The request body exceeds the limit of {BODY_BYTES_MAX} bytes.");
            QueryError::new(Code::RequestEntityTooLarge, message)
        };
        let declared = http_body::Body::size_hint(&body).exact();
        let length = declared.map_or(BODY_BYTES_MAX, |it| it.try_into().unwrap_or(usize::MAX));
        if length > BODY_BYTES_MAX {
            return Err(too_large());
        }
        let address = peer.and_then(|peer| peer.address).map(|address| address.ip());
        let busy = || {
            let message = "Too many IAM and STS requests are in flight. Retry the request.";
            QueryError::new(Code::Throttling, message)
        };
        let buffer = self.shared.buffers.0.try_acquire(address, length).map_err(|_| busy())?;
        let slot = self.shared.config.limiter.request_slot(Sender::unverified(peer));
        let _slot = slot.receiving(&body).map_err(|_| busy())?;
        let clock = &*self.shared.config.clock;
        let read = Limited::new(body, length).collect();
        let body = match timeout_at(clock, deadline_in(clock, BODY_TIMEOUT), read).await {
            Some(Ok(body)) => body.to_bytes(),
            Some(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
            Some(Err(_)) | None => {
                let message = "The request body did not arrive in time. Retry the request.";
                return Err(QueryError::new(Code::RequestTimeout, message));
            }
        };
        let params = Params::parse(&parts.query, &body)?;
        Ok(Received { parts, body, params, peer, _buffer: buffer })
    }
}

/// Returns whether `request` is for `/` and has a form body or an `Action` in its URL.
fn uses_query_protocol<B>(request: &Request<B>) -> bool {
    if request.uri().path() != "/" {
        return false;
    }
    let query = request.uri().query().unwrap_or_default();
    let has_action = query.split('&').any(|pair| pair.starts_with("Action="));
    let is_form = request.headers().get(header::CONTENT_TYPE).is_some_and(|content_type| {
        content_type.as_bytes().starts_with(b"application/x-www-form-urlencoded")
    });
    match *request.method() {
        Method::POST => has_action || is_form,
        Method::GET => has_action,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::uses_query_protocol;

    #[test]
    fn s3_requests_are_not_taken_for_query_requests() {
        let form = "application/x-www-form-urlencoded; charset=utf-8";
        let check = |method: &str, uri: &str, content_type: &str| {
            let request = http::Request::builder().method(method).uri(uri);
            uses_query_protocol(&request.header("content-type", content_type).body(()).unwrap())
        };

        assert!(check("POST", "/", form) && check("POST", "/?Action=AssumeRole", ""));
        assert!(check("GET", "/?Version=2011-06-15&Action=GetCallerIdentity", ""));
        assert!(!check("GET", "/", form) && !check("POST", "/", "multipart/form-data"));
        assert!(!check("POST", "/photos", form) && !check("PUT", "/?Action=CreateUser", form));
    }
}

//! The entry point of the MinIO admin API, which turns one HTTP request into one response.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use quorate_access::audit::{self, Api};
use quorate_access::rate_limit::{RateLimiter, Sender};
use quorate_base::env::{Clock, Entropy, Tasks, deadline_in, timeout_at};
use quorate_catalog::Catalog;
use quorate_macros::boxed;
use quorate_network::http::admission::PermitPool;
use quorate_network::http::{Caller as Peer, LongLived};
use quorate_network::signature::{
    Authenticated, Authenticator, Payload, RequestParts, bucket_of_host, dates,
};
use quorate_registry::identities::CallContext;
use quorate_registry::{OwnerId, Principal, Registry};

use super::call::Call;
use super::cipher_queue::CipherQueue;
use super::error::{ApiError, Code};
use super::info::{self, ClusterView};
use super::operation::{Handler, Operation, PATH_PREFIX};
use super::policies::Direction;
use super::{access_keys, buckets, groups, metrics, policies, trace, users};

/// Maximum size of a request body, in bytes.
const BODY_BYTES_MAX: usize = 256 << 10;
/// The time limit for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of in-flight requests of one account.
const ACCOUNT_REQUESTS_MAX: usize = 32;
/// Maximum number of in-flight requests. It bounds the memory for request bodies.
const REQUESTS_MAX: usize = 128;

/// The settings and injected dependencies of the frontend.
pub struct MinioAdminConfig {
    /// The root domains of virtual-hosted buckets. A request to a bucket's host is an S3 request.
    pub root_domains: Vec<String>,
    /// The source of the cluster's state.
    pub cluster: Arc<dyn ClusterView>,
    /// The clock for timeouts and expiry.
    pub clock: Arc<dyn Clock>,
    /// The source of request IDs, salts and nonces.
    pub entropy: Arc<dyn Entropy>,
    /// The executor for key derivations.
    pub tasks: Arc<dyn Tasks>,
    /// The limiter that divides the request slots among their senders.
    pub limiter: RateLimiter,
}

/// The request handler of the MinIO admin API.
pub struct MinioAdminFrontend {
    catalog: Catalog,
    config: MinioAdminConfig,
    /// The signature verifier. It accepts any region, because MinIO clients sign with an empty one.
    authenticator: Authenticator,
    limits: Arc<AdminLimits>,
}

/// The limits on the requests of a node or a server.
struct AdminLimits {
    requests: Arc<PermitPool<OwnerId>>,
    cipher: CipherQueue,
}

impl MinioAdminFrontend {
    /// Creates a frontend for the accounts in the registry of `catalog`.
    pub fn new(catalog: Catalog, config: MinioAdminConfig) -> Self {
        let limits = catalog.pools().get_or_create(|| AdminLimits {
            requests: PermitPool::new(ACCOUNT_REQUESTS_MAX, REQUESTS_MAX),
            cipher: CipherQueue::new(Arc::clone(&config.entropy)),
        });
        Self { catalog, config, authenticator: Authenticator::new(None), limits }
    }

    /// Returns whether `request` is for the admin API and not for an object.
    ///
    /// The paths of the API are also object paths of a bucket named `minio`. If that bucket exists,
    /// the empty region in the signature identifies an admin client. The owner of the bucket can
    /// therefore keep using it, but cannot intercept the admin requests of other accounts.
    pub fn recognizes<B>(&self, request: &Request<B>) -> bool {
        if !request.uri().path().starts_with(PATH_PREFIX) {
            return false;
        }
        let text = |name| request.headers().get::<header::HeaderName>(name)?.to_str().ok();
        let host = text(header::HOST).or_else(|| request.uri().host()).unwrap_or_default();
        let is_bucket = |name: &str| self.catalog.registry().bucket(name).is_some();
        let has_empty_region =
            text(header::AUTHORIZATION).is_some_and(|it| it.contains("//s3/aws4_request"));
        bucket_of_host(host, &self.config.root_domains, is_bucket).is_none()
            && (has_empty_region || !is_bucket("minio"))
    }

    /// Handles one request, and converts any error into an error response.
    #[boxed]
    pub async fn handle(&self, request: Request<Body>) -> Response<Body> {
        audit::note(|event| event.api = Api::MinioAdmin);
        let id = format!("{:016X}", self.config.entropy.next_u64());
        let peer = request.extensions().get::<Peer>().copied();
        let (parts, body) = request.into_parts();
        let routed = RequestParts::parse(parts, |_| None)
            .map_err(ApiError::from)
            .and_then(|parts| Ok((Operation::find(&parts)?, parts)));
        let (name, result) = match routed {
            Ok((operation, parts)) => {
                audit::operation(Api::MinioAdmin, operation.name);
                (operation.name, Box::pin(self.serve(operation, &parts, peer, body)).await)
            }
            Err(error) => ("refused", Err(error)),
        };
        let mut response = result.unwrap_or_else(|error| {
            let (code, status) = error.code.on_wire();
            audit::error(code);
            let document = json!({ "Code": code, "Message": error.message, "RequestId": id });
            response(status, "application/json", document.to_string().into_bytes())
        });
        if let Ok(id) = HeaderValue::from_str(&id) {
            response.headers_mut().insert("x-amz-request-id", id);
        }
        metrics::record(name, response.status());
        response
    }

    async fn serve(
        &self,
        operation: &'static Operation,
        parts: &RequestParts,
        peer: Option<Peer>,
        body: Body,
    ) -> Result<Response<Body>, ApiError> {
        let current = self.catalog.registry().confirm_current().await;
        current.map_err(|error| ApiError::new(Code::Unavailable, error.to_string()))?;
        let (principal, body_hash) = self.authenticate(parts)?;
        let mut call = Call {
            registry: self.catalog.registry(),
            principal: &principal,
            operation,
            context: CallContext::new(self.config.clock.wall(), peer).with_request(parts),
            query: &parts.query,
            body: Vec::new(),
        };
        call.admit()?;
        // The denial of an alternative action does not explain a later error.
        audit::note(|event| event.reason = None);
        let busy = || {
            ApiError::new(
                Code::SlowDown,
                "too many admin requests are in flight; retry the request",
            )
        };
        let permit = self.limits.requests.try_acquire(principal.account().clone(), 1);
        let slot = self.config.limiter.request_slot(Sender::new(Some(&principal), peer));
        let _permits = (permit.map_err(|_| busy())?, slot.count().map_err(|_| busy())?);
        call.body = self.read_body(body, body_hash).await?;
        if operation.handler == Handler::Trace {
            let mut response = response(StatusCode::OK, "text/event-stream", Vec::new());
            *response.body_mut() = Box::pin(trace::start(&call, &self.config)).await?;
            response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
            response.extensions_mut().insert(LongLived);
            return Ok(response);
        }
        let (encrypted, secret) = (operation.encrypted, principal.secret_access_key());
        let ticket = (encrypted.request() || encrypted.response())
            .then(|| self.limits.cipher.join(principal.account(), &self.config.tasks))
            .transpose()?;
        if let Some(ticket) = ticket.as_ref().filter(|_| encrypted.request()) {
            call.body = ticket.decrypt(secret, &call.body).await?;
        }
        let Some(document) = Box::pin(self.run(&call)).await? else {
            let is_key_change =
                matches!(operation.handler, Handler::UpdateKey | Handler::DeleteKey);
            let status = if is_key_change { StatusCode::NO_CONTENT } else { StatusCode::OK };
            return Ok(response(status, "application/json", Vec::new()));
        };
        let text = document.to_string().into_bytes();
        Ok(match ticket.as_ref().filter(|_| encrypted.response()) {
            Some(ticket) => {
                let message = ticket.encrypt(secret, &text).await?;
                response(StatusCode::OK, "application/octet-stream", message)
            }
            None => response(StatusCode::OK, "application/json", text),
        })
    }

    /// Returns the caller, and the hash of the body that the signature covers.
    fn authenticate(&self, parts: &RequestParts) -> Result<(Arc<Principal>, [u8; 32]), ApiError> {
        let registry = self.catalog.registry();
        if let Some(reason) = registry.unready() {
            return Err(ApiError::new(Code::Unavailable, reason));
        }
        let now = dates::seconds(self.config.clock.wall());
        let Authenticated { credential, payload } = self
            .authenticator
            .authenticate(parts, now, registry.principals())
            .inspect_err(audit::auth_error)?;
        audit::principal(&credential);
        let Payload::Signed(hash) = payload else {
            let message = "Access Denied: the signature must cover the SHA-256 of the request body";
            return Err(ApiError::new(Code::AccessDenied, message));
        };
        Ok((credential, hash))
    }

    async fn read_body(&self, body: Body, hash: [u8; 32]) -> Result<Vec<u8>, ApiError> {
        let clock = &*self.config.clock;
        let read = Limited::new(body, BODY_BYTES_MAX).collect();
        let body = match timeout_at(clock, deadline_in(clock, BODY_TIMEOUT), read).await {
            Some(Ok(body)) => body.to_bytes(),
            Some(Err(error)) if error.is::<LengthLimitError>() => {
                let message = format!("the request body exceeds {BODY_BYTES_MAX} bytes");
                return Err(ApiError::new(Code::BodyTooLarge, message));
            }
            Some(Err(_)) | None => {
                let message = "the request body did not arrive in time; retry the request";
                return Err(ApiError::new(Code::RequestTimeout, message));
            }
        };
        if digest(&SHA256, &body).as_ref() != hash.as_slice() {
            let message = "the request body does not match x-amz-content-sha256";
            return Err(ApiError::new(Code::InvalidBody, message));
        }
        Ok(body.into())
    }

    /// Runs the handler of the operation, and returns the response document if there is one.
    async fn run(&self, call: &Call<'_>) -> Result<Option<Value>, ApiError> {
        let now = self.config.clock.wall();
        let empty = |(): ()| -> Option<Value> { None };
        match call.operation.handler {
            Handler::AddUser => users::add(call).await.map(empty),
            Handler::ListUsers => users::list(call).map(Some),
            Handler::UserInfo => users::info(call).map(Some),
            Handler::SetUserStatus => users::set_status(call).await.map(empty),
            Handler::RemoveUser => users::remove(call).await.map(empty),
            Handler::UpdateGroupMembers => groups::update_members(call).await.map(empty),
            Handler::GroupInfo => groups::info(call).map(Some),
            Handler::ListGroups => groups::list(call).map(Some),
            Handler::SetGroupStatus => groups::set_status(call).await.map(empty),
            Handler::AddPolicy => policies::add(call).await.map(empty),
            Handler::PolicyInfo => policies::info(call).map(Some),
            Handler::ListPolicies => policies::list(call).map(Some),
            Handler::RemovePolicy => policies::remove(call).await.map(empty),
            Handler::AttachPolicies => policies::associate(call, Direction::Attach).await.map(Some),
            Handler::DetachPolicies => policies::associate(call, Direction::Detach).await.map(Some),
            Handler::SetPolicies => policies::replace(call).await.map(empty),
            Handler::PolicyEntities => policies::entities(call, now).map(Some),
            Handler::AddKey => access_keys::add(call, now).await.map(Some),
            Handler::UpdateKey => access_keys::update(call, now).await.map(empty),
            Handler::KeyInfo => access_keys::info(call).map(Some),
            Handler::ListKeys => access_keys::list(call).map(Some),
            Handler::ListKeysOfUsers => access_keys::list_of_users(call).map(Some),
            Handler::DeleteKey => access_keys::delete(call).await.map(empty),
            Handler::DataUsage => buckets::usage(call, &self.catalog, now).await.map(Some),
            Handler::GetQuota => buckets::quota(call).map(Some),
            Handler::SetQuota => buckets::set_quota(call).await.map(empty),
            // The response is a stream instead of a document.
            Handler::Trace => Ok(None),
            Handler::ClusterInfo => {
                if *call.principal.account() != Registry::root_account() {
                    let message = "Access Denied: only the account of the cluster's root credential \
                                   can inspect the cluster";
                    return Err(ApiError::new(Code::AccessDenied, message));
                }
                call.require("GetAccountSummary", "*")?;
                Ok(Some(info::describe(&*self.config.cluster, &self.catalog).await))
            }
        }
    }
}

fn response(status: StatusCode, content_type: &'static str, body: Vec<u8>) -> Response<Body> {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

//! Requests between sites, which use the S3 port: encrypted calls, and authenticated streams.
//!
//! # Failure handling
//! - *An endpoint is down, or its node is not ready.* The request goes to the next endpoint, provided
//!   that it certainly was not processed. Later requests try the failed endpoint last for a while.
//! - *The connection fails after a request was sent.* The error reports an unknown outcome.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use prometheus::IntCounterVec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use quorate_access::audit;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{PerNode, deadline_in, metrics, timeout_at};
use quorate_base::types::SortSmall;
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{
    BodyError, OutboundBody, StallTimeout, boxed_body, full_body, read_body,
};

use super::envelope::{Direction, Envelope, RequestHead, SITE_HEADER};
use super::error::SiteError;
use super::history::MARK_ROUTE;
use super::list::{Site, SiteKey};
use super::service::Sites;
use super::sync::STATUS_ROUTE;

/// The path before the route of a call. It is not a valid bucket name.
const CALL_PREFIX: &str = "/.quorate/site/v1/";
/// The prefix of the routes that are authenticated with an invitation instead of the site key.
const JOIN_PREFIX: &str = "join-";
/// The header that marks a request as rejected before it was processed.
pub(super) const REJECTED_HEADER: &str = "x-quorate-site-rejected";
/// The maximum size of a call or of its response, in bytes.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The time limit for receiving the body of a call.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which an endpoint is tried last after a failure.
const AVOIDANCE: Duration = Duration::from_secs(15);

static CALLS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_site_calls_total",
        "Control calls to other sites, by the site and by whether it responded (ok or failed).",
        &["site", "result"],
    )
});

/// The recipient of a request, and the identity under which it is sent.
#[derive(Clone, Copy)]
pub(super) struct Peer<'a> {
    pub(super) site: &'a Site,
    pub(super) sender: &'a str,
    pub(super) key: &'a SiteKey,
}

impl Peer<'_> {
    fn unreachable(self, outcome: Outcome, reason: String) -> SiteError {
        SiteError::Unreachable { site: self.site.name.clone(), reason, outcome }
    }

    fn transport_error(self, endpoint: &str, error: &TransportError) -> SiteError {
        let outcome = if error.is_unsent() { Outcome::None } else { Outcome::Unknown };
        self.unreachable(outcome, format!("{endpoint}: {error}"))
    }
}

fn is_unsent(error: &SiteError) -> bool {
    matches!(error, SiteError::Unreachable { outcome: Outcome::None, .. })
}

/// A request body that stays in `slot` until it is first read, so that the request can be sent to
/// another endpoint if the connection fails.
struct ReusableBody {
    slot: Arc<Mutex<Option<OutboundBody>>>,
    taken: Option<OutboundBody>,
}

impl ReusableBody {
    fn inspect<T>(&self, read: impl Fn(&OutboundBody) -> T) -> Option<T> {
        self.taken.as_ref().map(&read).or_else(|| self.slot.lock().as_ref().map(&read))
    }
}

impl Body for ReusableBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { slot, taken } = &mut *self;
        let body = taken.get_or_insert_with(|| slot.lock().take().unwrap_or_default());
        Pin::new(body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.inspect(Body::is_end_stream).unwrap_or(true)
    }

    fn size_hint(&self) -> SizeHint {
        self.inspect(Body::size_hint).unwrap_or_default()
    }
}

impl Sites {
    /// Returns the endpoints of a site in the order in which to try them.
    pub(super) fn endpoints<'a>(&self, site: &'a Site) -> Vec<&'a str> {
        let mut endpoints: Vec<&str> = site.endpoints.iter().map(String::as_str).collect();
        let first = self.state.turn.fetch_add(1, Ordering::Relaxed) % endpoints.len().max(1);
        endpoints.rotate_left(first);
        let (mut failed, now) = (self.state.failed_endpoints.lock(), self.clock().monotonic());
        failed.retain(|_, at| now.since(*at) < AVOIDANCE);
        endpoints.sort_small_by_key(|endpoint| failed.get(*endpoint).copied());
        endpoints
    }

    fn avoid(&self, endpoint: &str) {
        self.state.failed_endpoints.lock().insert(endpoint.to_owned(), self.clock().monotonic());
    }

    fn envelope(&self, peer: Peer<'_>) -> Envelope {
        let (from, to) = (peer.sender.to_owned(), peer.site.name.clone());
        Envelope { from, to, sent: self.clock().wall(), nonce: self.entropy().next_id() }
    }

    /// Fails unless this node may exchange objects and registry entries with `site`.
    pub(super) async fn require_exchange(&self, site: &str) -> Result<(), SiteError> {
        self.require_current()?;
        let own = self.membership()?;
        self.require_checked(&own, own.list.require(site)?).await
    }

    /// Signs a request and sends it to one endpoint.
    async fn send_to(
        &self,
        (peer, endpoint): (Peer<'_>, &str),
        envelope: &Envelope,
        mut request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, SiteError> {
        let unsent = |reason: String| peer.unreachable(Outcome::None, reason);
        let path = request.uri().path_and_query().map_or("/", |it| it.as_str());
        let uri = format!("{endpoint}{path}").parse::<Uri>();
        *request.uri_mut() = uri.map_err(|error| unsent(error.to_string()))?;
        let head = RequestHead {
            method: request.method(),
            uri: request.uri(),
            headers: request.headers(),
        };
        let signature = envelope.sign(peer.key, head)?;
        request.headers_mut().insert(SITE_HEADER, signature);
        let outbound = self.state.connector.outbound(peer.site.ca.as_deref());
        let outbound = outbound.map_err(|error| unsent(error.to_string()))?;
        outbound.send(request).await.map_err(|error| {
            self.avoid(endpoint);
            peer.transport_error(endpoint, &error)
        })
    }

    /// Streams a request to the S3 port of another site, which recognizes it with [`Sites::verify`].
    /// The scheme and authority of the URI are replaced, and a `Host` header is kept. The bodies are
    /// neither encrypted nor authenticated unless the endpoint uses HTTPS.
    ///
    /// # Errors
    /// Returns [`SiteError::Unreachable`] if no response headers arrive.
    #[boxed]
    pub async fn send(
        &self,
        site: &str,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, SiteError> {
        let membership = self.membership()?;
        let list = &membership.list;
        let peer = Peer { site: list.require(site)?, sender: &membership.local, key: &list.key };
        self.require_exchange(site).await?;
        let (parts, body) = request.into_parts();
        let slot = Arc::new(Mutex::new(Some(body)));
        let mut failure = peer.unreachable(Outcome::None, "it has no endpoint".to_owned());
        for endpoint in self.endpoints(peer.site) {
            let body = boxed_body(ReusableBody { slot: Arc::clone(&slot), taken: None });
            let request = Request::from_parts(parts.clone(), body);
            match self.send_to((peer, endpoint), &self.envelope(peer), request).await {
                Err(error) if is_unsent(&error) && slot.lock().is_some() => failure = error,
                Ok(response) if response.headers().contains_key(REJECTED_HEADER) => {
                    self.avoid(endpoint);
                    return Ok(response);
                }
                result => return result,
            }
        }
        Err(failure)
    }

    /// Returns the name of the site that sent a request with [`Sites::send`], or `None` if the request
    /// does not claim to come from a site.
    ///
    /// # Errors
    /// Returns [`SiteError::Unauthenticated`] if the claim is false.
    pub fn verify(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<Option<String>, SiteError> {
        if !headers.contains_key(SITE_HEADER) {
            return Ok(None);
        }
        let (envelope, _) = self.authenticate("", RequestHead { method, uri, headers })?;
        Ok(Some(envelope.from))
    }

    /// Returns the envelope of a request and its key. Only a status request may use a former key.
    fn authenticate(
        &self,
        route: &str,
        head: RequestHead<'_>,
    ) -> Result<(Envelope, SiteKey), SiteError> {
        let (now, rejected) = (self.clock().wall(), SiteError::Unauthenticated);
        if route.starts_with(JOIN_PREFIX) {
            let key = self.invitation_key()?;
            return Envelope::verify(&key, head, now).map(|envelope| (envelope, key));
        }
        let membership =
            self.membership().map_err(|_| rejected("this cluster is not a site".to_owned()))?;
        let verify = |key: &SiteKey| Envelope::verify(key, head, now).map(|it| (it, key.clone()));
        let (envelope, key) = verify(&membership.list.key).or_else(|error| {
            let former = if route == STATUS_ROUTE { self.former_keys() } else { Arc::default() };
            former.iter().find_map(|key| verify(key).ok()).ok_or(error)
        })?;
        let Envelope { from, to, .. } = &envelope;
        if *to != membership.local {
            return Err(rejected(format!("this is site '{}', not '{to}'", membership.local)));
        }
        // A new site and a removed site exchange site lists to find out which of them they are.
        if route != STATUS_ROUTE && membership.list.site(from).is_none() {
            return Err(rejected(format!("site '{from}' is not in the site list")));
        }
        Ok((envelope, key))
    }

    /// Calls a route of a site, which may be this site. Both messages are encrypted. `timeout` does
    /// not apply to a call to this site.
    ///
    /// # Errors
    /// Returns the error of the handler, or [`SiteError::Unreachable`].
    pub async fn call<Q: Serialize + Sync + ?Sized, R: DeserializeOwned>(
        &self,
        site: &str,
        route: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, SiteError> {
        let message = encode_message(&request)?;
        Ok(decode_message(&self.call_encoded(site, route, &message, timeout).await?)?)
    }

    /// Works like [`Sites::call`] for an encoded request, and returns the encoded response.
    #[boxed]
    async fn call_encoded(
        &self,
        site: &str,
        route: &str,
        message: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, SiteError> {
        let membership = self.membership()?;
        let (list, sender) = (&membership.list, &membership.local);
        if site == sender {
            return self.dispatch(route, sender.clone(), message).await;
        }
        let peer = Peer { site: list.require(site)?, sender, key: &list.key };
        // A restored site needs calls for its recovery, and starts no other work.
        if !self.registry().is_restored_site() {
            self.require_checked(&membership, peer.site).await?;
        }
        self.call_any_endpoint(peer, route, message, timeout).await
    }

    pub(super) async fn call_peer<Q: Serialize + Sync + ?Sized, R: DeserializeOwned>(
        &self,
        peer: Peer<'_>,
        route: &str,
        request: &Q,
        timeout: Duration,
    ) -> Result<R, SiteError> {
        let message = encode_message(&request)?;
        Ok(decode_message(&self.call_any_endpoint(peer, route, &message, timeout).await?)?)
    }

    /// Sends an encoded call to each endpoint in turn, until one may have processed it.
    #[boxed]
    async fn call_any_endpoint(
        &self,
        peer: Peer<'_>,
        route: &str,
        message: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, SiteError> {
        let deadline = deadline_in(self.clock(), timeout);
        let mut result = Err(peer.unreachable(Outcome::None, "it has no endpoint".to_owned()));
        let mut wrong_key = None;
        for endpoint in self.endpoints(peer.site) {
            let call = self.call_endpoint((peer, endpoint), route, message, timeout);
            result = timeout_at(self.clock(), deadline, call).await.unwrap_or_else(|| {
                Err(peer.transport_error(endpoint, &TransportError::TooLate(timeout)))
            });
            let Err(error) = &result else { break };
            self.avoid(endpoint);
            if !is_unsent(error) {
                break;
            }
            if error.is_wrong_key() {
                wrong_key = Some(error.clone());
            }
        }
        // The caller tries another key after this rejection, so a dead endpoint must not hide it. Only
        // a status exchange, which is idempotent, may drop an unknown outcome in its favor.
        let result = result.map_err(|last| {
            wrong_key.filter(|_| route == STATUS_ROUTE || is_unsent(&last)).unwrap_or(last)
        });
        let label = if result.is_ok() { "ok" } else { "failed" };
        CALLS.with_label_values(&[peer.site.name.as_str(), label]).inc();
        decode_message::<Result<ByteBuf, SiteError>>(&result?)?.map(ByteBuf::into_vec)
    }

    /// Sends a call to one endpoint, and returns the decrypted response.
    #[boxed]
    async fn call_endpoint(
        &self,
        (peer, endpoint): (Peer<'_>, &str),
        route: &str,
        message: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, SiteError> {
        let failed =
            |outcome, reason: &str| peer.unreachable(outcome, format!("{endpoint}: {reason}"));
        let (envelope, salt) = (self.envelope(peer), self.entropy().next_id());
        let sealed = envelope.seal(peer.key, Direction::Request, salt, message.to_vec());
        let request = Request::post(format!("{CALL_PREFIX}{route}"))
            .extension(StallTimeout(timeout))
            .body(full_body(sealed.unwrap_or_default()))
            .map_err(|error| failed(Outcome::None, &error.to_string()))?;
        let (head, body) = self.send_to((peer, endpoint), &envelope, request).await?.into_parts();
        if head.headers.contains_key(REJECTED_HEADER) {
            let text = read_body(body, 4096).await.unwrap_or_default();
            let text = String::from_utf8_lossy(&text).replace(char::is_control, " ");
            return Err(failed(Outcome::None, text.trim()));
        }
        if head.status != StatusCode::OK {
            let outcome =
                if head.status.is_server_error() { Outcome::Unknown } else { Outcome::None };
            let reason = format!(
                "the response has status {}; check that this is the S3 port of a Quorate cluster",
                head.status.as_u16()
            );
            return Err(failed(outcome, &reason));
        }
        let sealed = read_body(body, MESSAGE_BYTES_MAX).await;
        let sealed = sealed.map_err(|error| peer.transport_error(endpoint, &error))?;
        let opened = envelope.open(peer.key, Direction::Response, &sealed);
        opened.ok_or_else(|| failed(Outcome::Unknown, "the response is not from this site"))
    }

    /// Returns whether a request on the S3 port is a call, which [`Sites::serve`] handles. With
    /// virtual-hosted-style addressing, the path is a valid object key, but S3 has no POST to an object
    /// without a query.
    #[must_use]
    pub fn is_call<B>(request: &Request<B>) -> bool {
        let uri = request.uri();
        request.method() == Method::POST
            && uri.query().is_none()
            && uri.path().starts_with(CALL_PREFIX)
    }

    /// Handles a call from another site.
    #[boxed]
    pub async fn serve(&self, request: Request<OutboundBody>) -> Response<OutboundBody> {
        let (status, reason) = match self.registry().unready_locally() {
            Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, reason),
            None => match Box::pin(self.respond(request)).await {
                Ok(sealed) => return Response::new(full_body(sealed)),
                Err(error) => (StatusCode::FORBIDDEN, error.to_string()),
            },
        };
        let mut response = Response::new(full_body(reason + "\n"));
        *response.status_mut() = status;
        response.headers_mut().insert(REJECTED_HEADER, 1.into());
        response
    }

    /// Returns the encrypted response to a call. An error means that no handler ran.
    async fn respond(&self, request: Request<OutboundBody>) -> Result<Vec<u8>, SiteError> {
        let (parts, body) = request.into_parts();
        let route = parts.uri.path().strip_prefix(CALL_PREFIX).unwrap_or_default();
        let head = RequestHead { method: &parts.method, uri: &parts.uri, headers: &parts.headers };
        let (envelope, key) = self.authenticate(route, head)?;
        self.state.replays.lock().admit(&envelope, self.clock().wall())?;
        // The site at which a client made a change has the audit event.
        audit::omit();
        let deadline = deadline_in(self.clock(), RECEIVE_TIMEOUT);
        let sealed = timeout_at(self.clock(), deadline, read_body(body, MESSAGE_BYTES_MAX)).await;
        let message = sealed.and_then(|it| envelope.open(&key, Direction::Request, &it.ok()?));
        let invalid = || SiteError::Unauthenticated("the body is incomplete or altered".to_owned());
        let message = message.ok_or_else(invalid)?;
        if !matches!(route, STATUS_ROUTE | MARK_ROUTE) && !route.starts_with(JOIN_PREFIX) {
            self.require_exchange(&envelope.from).await?;
        }
        let is_replaced = route == STATUS_ROUTE && self.list().is_some_and(|it| it.key != key);
        let reply = match is_replaced {
            true => self.serve_former_key(&envelope.from, &key, &message),
            false => self.dispatch(route, envelope.from.clone(), &message).await,
        };
        let reply = encode_message(&reply.map(ByteBuf::from)).unwrap_or_default();
        let salt = self.entropy().next_id();
        Ok(envelope.seal(&key, Direction::Response, salt, reply).unwrap_or_default())
    }
}

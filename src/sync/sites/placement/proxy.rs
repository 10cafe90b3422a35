//! The proxy that forwards a client's request to another site, and the receiving end.
//!
//! The request travels to a fixed path, with its target and its hop-by-hop headers in an envelope
//! that the site signature covers. The receiver restores the request exactly, and then
//! authenticates and authorizes the client itself. The fixed path keeps a client from using the
//! proxy to obtain a site signature for any other request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, select};
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body::{Frame, SizeHint};
use prometheus::IntCounterVec;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use quorate_macros::boxed;

use crate::sites::SiteError;
use quorate_access::audit;
use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{PerNode, log, metrics};
use quorate_cluster::tables::Outcome;
use quorate_network::client::outbound::{StallTimeout, boxed_body};
use quorate_network::http::{Caller, TlsVersion, parse_tls_version, tls_version_number};

use super::replication::REPLICA_PATH;
use super::routing::RoutedRequest;
use super::{PlacementError, Placements};

const PROXY_PATH: &str = "/.quorate/data/proxy";
const ENVELOPE_HEADER: &str = "x-quorate-forwarded";
/// The prefix of the headers with which sites authenticate each other.
const SITE_HEADER_PREFIX: &str = "x-quorate-site";
/// The response header that names the site that served a forwarded request.
const SERVED_BY_HEADER: &str = "x-quorate-served-by";
/// The headers that apply to one connection. A client's signature may still cover them.
const HOP_BY_HOP_HEADERS: [&str; 7] = [
    "connection",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// The time for which a request body waits for the other site's `100 Continue`.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(20);
/// The time without progress after which a forwarded request fails. It exceeds the longest poll.
const STALL_TIMEOUT: Duration = Duration::from_secs(330);

static FORWARDED: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_site_forwarded_requests_total",
        "Client requests that this node forwarded to another site. The label 'result' is answered \
         or failed.",
        &["site", "result"],
    )
});

/// An API whose requests can be forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientApi {
    /// The S3 API.
    S3,
    /// The key-value API.
    Kv,
}

/// The details of a request that another site forwarded. They are an extension of the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Forwarded {
    /// The site that forwarded the request.
    #[serde(skip)]
    pub(super) sender: String,
    /// The bucket's term at that site.
    pub(super) term: u64,
    /// The number of times that the request has been forwarded.
    pub(super) hops: u8,
    /// The bucket that the host name addresses. Sites may have different root domains, so the first
    /// site decides this.
    pub host_bucket: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Envelope {
    api: ClientApi,
    forwarded: Forwarded,
    target: String,
    /// The headers that were removed from the request.
    headers: Vec<(String, Bytes)>,
    address: Option<String>,
    /// The address of the unlisted proxy that hides the client, for logs.
    #[serde(default)]
    relay: Option<String>,
    is_encrypted: bool,
    #[serde(default)]
    tls_version: Option<String>,
}

/// A request of another site to the data plane.
pub enum SiteRequest {
    /// A client's request, restored to its original form.
    Client(ClientApi, Request<Body>),
    /// A request that has been answered.
    Answered(Response<Body>),
}

fn is_site_header(name: &HeaderName) -> bool {
    name == ENVELOPE_HEADER || name.as_str().starts_with(SITE_HEADER_PREFIX)
}

/// Moves the target, the host and the hop-by-hop headers of `request` into an envelope.
fn wrap(request: &mut Request<Body>, api: ClientApi, forwarded: Forwarded) -> Option<()> {
    let uri = std::mem::replace(request.uri_mut(), Uri::from_static(PROXY_PATH));
    let caller = request.extensions().get::<Caller>().copied();
    let tls_version = request
        .extensions()
        .get::<TlsVersion>()
        .and_then(|it| tls_version_number(*it))
        .map(str::to_owned);
    request.extensions_mut().clear();
    let mut moved = Vec::new();
    let headers = request.headers_mut();
    // An HTTP/2 request has its host in the URI.
    if let Some(authority) = uri.authority().filter(|_| !headers.contains_key(header::HOST)) {
        headers.insert(header::HOST, HeaderValue::try_from(authority.as_str()).ok()?);
    }
    let is_moved = |name: &&HeaderName| {
        *name == header::HOST || HOP_BY_HOP_HEADERS.contains(&name.as_str()) || is_site_header(name)
    };
    let names: Vec<HeaderName> = headers.keys().filter(is_moved).cloned().collect();
    for name in names {
        let values = headers.get_all(&name).iter().map(HeaderValue::as_bytes);
        moved.extend(values.map(|value| (name.to_string(), Bytes::copy_from_slice(value))));
        headers.remove(name);
    }
    let envelope = Envelope {
        api,
        forwarded,
        target: uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
        headers: moved,
        address: caller.filter(|it| !it.is_relayed).and_then(|it| Some(it.address?.to_string())),
        relay: caller.filter(|it| it.is_relayed).and_then(|it| Some(it.address?.to_string())),
        is_encrypted: caller.is_some_and(|it| it.encrypted),
        tls_version,
    };
    let encoded = STANDARD.encode(encode_message(&envelope).ok()?);
    headers.insert(ENVELOPE_HEADER, HeaderValue::try_from(encoded).ok()?);
    Some(())
}

/// Reverts [`wrap`] for a request that `sender` has signed.
fn unwrap(request: &mut Request<Body>, sender: String) -> Option<ClientApi> {
    let headers = request.headers_mut();
    let envelope: Envelope =
        decode_message(&STANDARD.decode(headers.get(ENVELOPE_HEADER)?).ok()?).ok()?;
    let added: Vec<HeaderName> = headers.keys().filter(|it| is_site_header(it)).cloned().collect();
    for name in added.iter().map(HeaderName::as_str).chain(HOP_BY_HOP_HEADERS).chain(["host"]) {
        headers.remove(name);
    }
    for (name, value) in envelope.headers {
        headers.append(HeaderName::try_from(name).ok()?, HeaderValue::from_bytes(&value).ok()?);
    }
    *request.uri_mut() = envelope.target.parse().ok()?;
    let is_relayed = envelope.relay.is_some();
    let address = envelope.address.or(envelope.relay).and_then(|address| address.parse().ok());
    request.extensions_mut().insert(Caller {
        address,
        encrypted: envelope.is_encrypted,
        is_relayed,
    });
    request.extensions_mut().remove::<TlsVersion>();
    if let Some(version) = envelope.tls_version.as_deref().and_then(parse_tls_version) {
        request.extensions_mut().insert(version);
    }
    request.extensions_mut().insert(Arc::new(Forwarded { sender, ..envelope.forwarded }));
    Some(envelope.api)
}

/// A request body that is not read until its gate opens. The first read sends `100 Continue` to the
/// client, which must not happen before the other site has authorized the request.
struct GatedBody {
    body: Body,
    gate: Option<BoxFuture<'static, ()>>,
}

impl http_body::Body for GatedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(gate) = &mut self.gate {
            ready!(gate.as_mut().poll(context));
            self.gate = None;
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns a plain-text response to another site.
pub(super) fn rejection(status: StatusCode, reason: String) -> Response<Body> {
    let mut response = Response::new(Body::from(reason));
    *response.status_mut() = status;
    response
}

/// Returns whether a response is a [`rejection`] of this site, for example while the site key
/// changes. The frontends give each of their responses a request ID.
fn is_rejection<B>(response: &Response<B>) -> bool {
    let has = |name| response.headers().contains_key(name);
    response.status() == StatusCode::FORBIDDEN && !has("x-amz-request-id") && !has("x-request-id")
}

impl Placements {
    /// Forwards a client's request to `site`, and returns the response. Both bodies are streamed.
    ///
    /// # Errors
    /// Returns [`PlacementError::Unavailable`] if no response arrives.
    #[boxed]
    pub async fn forward(
        &self,
        site: &str,
        routed: &RoutedRequest,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, PlacementError> {
        // The serving site logs the operation, and its access log must be the only one.
        audit::note(|event| event.operation = Some("ForwardToSite".to_owned()));
        audit::resource(&routed.bucket);
        audit::parameter("site", site);
        let forwarded = Forwarded {
            sender: String::new(),
            term: self.placed(&routed.bucket)?.1.term,
            hops: routed.forwarded.as_ref().map_or(0, |it| it.hops).saturating_add(1),
            host_bucket: routed.is_virtual_hosted.then(|| routed.bucket.clone()),
        };
        let invalid = || PlacementError::Refused("the request cannot be forwarded".to_owned());
        wrap(&mut request, routed.api, forwarded).ok_or_else(invalid)?;
        request.extensions_mut().insert(StallTimeout(STALL_TIMEOUT));
        if request.headers().contains_key(header::EXPECT) {
            request = self.await_continue(request);
        }
        let is_safe = request.method().is_safe();
        let response = self.sites.send(site, request.map(boxed_body)).await;
        let result = if response.is_ok() { "answered" } else { "failed" };
        FORWARDED.with_label_values(&[site, result]).inc();
        let mut response = response.map_err(|error| {
            // The cause names internal addresses, which a client must not learn.
            log::debug!(site, %error, "failed to forward a request");
            let is_unsent = matches!(error, SiteError::Unreachable { outcome: Outcome::None, .. });
            let outcome = if is_safe || is_unsent { Outcome::None } else { Outcome::Unknown };
            let bucket = &routed.bucket;
            let reason =
                format!("bucket '{bucket}' is served by site '{site}', which did not respond");
            PlacementError::Unavailable { outcome, reason }
        })?;
        if is_rejection(&response) {
            let bucket = &routed.bucket;
            return Err(PlacementError::unavailable(format!(
                "bucket '{bucket}' is served by site '{site}', which is not ready; retry the request"
            )));
        }
        response.extensions_mut().clear();
        let headers = response.headers_mut();
        for name in HOP_BY_HOP_HEADERS {
            headers.remove(name);
        }
        if let Ok(site) = HeaderValue::try_from(site) {
            headers.entry(SERVED_BY_HEADER).or_insert(site);
        }
        Ok(response.map(Body::new))
    }

    /// Delays the body of `request` until the other site asks for it.
    fn await_continue(&self, mut request: Request<Body>) -> Request<Body> {
        let permission = Arc::new(Notify::new());
        let granted = Arc::clone(&permission);
        hyper::ext::on_informational(&mut request, move |_| granted.notify_one());
        let permitted = async move { permission.notified().await }.boxed();
        let gate = select(permitted, self.clock().sleep(CONTINUE_TIMEOUT)).map(drop).boxed();
        request.map(|body| Body::new(GatedBody { body, gate: Some(gate) }))
    }

    /// Returns whether `request` claims to come from the data plane of another site.
    #[must_use]
    pub fn recognizes(&self, request: &Request<Body>) -> bool {
        self.is_active()
            && matches!(request.uri().path(), PROXY_PATH | REPLICA_PATH)
            && request.headers().keys().any(is_site_header)
    }

    /// Authenticates a request that [`Placements::recognizes`], and answers or restores it.
    #[boxed]
    pub async fn accept(&self, mut request: Request<Body>) -> SiteRequest {
        let reject = |status, reason| SiteRequest::Answered(rejection(status, reason));
        let sender = match self.sites.verify(request.method(), request.uri(), request.headers()) {
            Ok(Some(sender)) => sender,
            Ok(None) => return reject(StatusCode::FORBIDDEN, "no site signed the request".into()),
            Err(error) => return reject(StatusCode::FORBIDDEN, error.to_string()),
        };
        if let Err(error) = self.sites.require_exchange(&sender).await {
            log::debug!(site = sender, %error, "rejected a request of another site");
            let reason = match self.sites.require_supported(&sender) {
                Ok(()) => "the site is not ready; retry the request".to_owned(),
                Err(refusal) => refusal.to_string(),
            };
            return reject(StatusCode::SERVICE_UNAVAILABLE, reason);
        }
        if request.uri().path() == REPLICA_PATH {
            audit::omit();
            return SiteRequest::Answered(Box::pin(self.receive_replica(sender, request)).await);
        }
        audit::parameter("from_site", &sender);
        match unwrap(&mut request, sender) {
            Some(api) => {
                audit::forwarded(&request);
                SiteRequest::Client(api, request)
            }
            None => reject(StatusCode::BAD_REQUEST, "the forwarded request is malformed".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{Body, Caller, ClientApi, Forwarded, PROXY_PATH, Request, unwrap, wrap};

    #[test]
    fn envelope_restores_the_request_and_hides_forged_site_headers() {
        let target = "/b/a%20b//c?partNumber=1&x=%2F";
        let mut request = Request::put(format!("https://b.example.org:9003{target}"))
            .header("transfer-encoding", "chunked")
            .header("x-quorate-forwarded", "forged")
            .header("x-quorate-site", "forged")
            .body(Body::empty())
            .unwrap();
        let address = Some("192.0.2.1:7".parse().unwrap());
        request.extensions_mut().insert(Caller { address, encrypted: true, is_relayed: true });
        let mut expected = request.headers().clone();
        expected.insert("host", "b.example.org:9003".parse().unwrap());
        let forwarded = Forwarded { sender: String::new(), term: 4, hops: 1, host_bucket: None };

        wrap(&mut request, ClientApi::Kv, forwarded).unwrap();
        assert_eq!((request.uri().path(), request.headers().len()), (PROXY_PATH, 1));
        assert_eq!(unwrap(&mut request, "a".to_owned()), Some(ClientApi::Kv));

        assert_eq!((request.uri().to_string().as_str(), request.headers()), (target, &expected));
        let caller = request.extensions().get::<Caller>().unwrap();
        assert_eq!((caller.address, caller.encrypted), (address, true));
        assert_eq!(request.extensions().get::<Arc<Forwarded>>().unwrap().term, 4);
    }
}

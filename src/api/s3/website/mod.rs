//! The website endpoint, which serves buckets as static websites on a listener of its own (S3 user
//! guide, "Website endpoints").
//!
//! # Invariants
//! 1. The endpoint reads objects only through anonymous requests to the [`S3Frontend`]. It forwards
//!    no signature and no query, so `authorize` treats a visitor like any other anonymous caller.
//! 2. Only the host selects the bucket, so each website is an origin of its own.
//! 3. An error page never contains text from the request or from the bucket.

mod locations;
mod pages;

use std::sync::Arc;

use axum::body::Body;
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, header};

use quorate_access::audit::{self, Api};
use quorate_access::rate_limit::is_throttled;
use quorate_macros::boxed;
use quorate_network::http::Caller as Peer;
use quorate_network::signature;
use quorate_registry::settings::{RoutingRule, Website, WebsiteDocuments, WebsiteProtocol};
use quorate_registry::{BucketRecord, Registry};

use super::access::authorize::WEBSITE_VIA;
use super::error::Code;
use super::frontend::S3Frontend;
use super::metrics;
use super::percent;
use super::reply::{self, Reply};
use super::request::headers::REDIRECT_LOCATION_HEADER;
use locations::RequestedUrl;

/// The request headers that policies, logs and CORS rules use.
const VISITOR_HEADERS: [&str; 5] = [
    "access-control-request-headers",
    "access-control-request-method",
    "origin",
    "referer",
    "user-agent",
];

/// The request headers that apply only to the requested object.
const SELECTING_HEADERS: [&str; 6] =
    ["if-match", "if-modified-since", "if-none-match", "if-range", "if-unmodified-since", "range"];

/// The request handler of the website listener. It is cheap to clone.
#[derive(Clone)]
pub struct WebsiteFrontend {
    s3: S3Frontend,
    registry: Registry,
    domains: Arc<[String]>,
}

/// A request for a page of one bucket.
struct Visit<'a> {
    s3: &'a S3Frontend,
    parts: &'a Parts,
    bucket: &'a str,
    url: RequestedUrl<'a>,
}

impl WebsiteFrontend {
    /// Creates a frontend that reads objects through `s3`. With `example.org` in `domains`, the host
    /// `docs.example.org` addresses the bucket `docs`.
    #[must_use]
    pub fn new(s3: S3Frontend, registry: Registry, domains: &[String]) -> Self {
        Self { s3, registry, domains: domains.into() }
    }

    /// Handles one request. This method never fails, because errors are returned as HTML pages.
    #[boxed]
    pub async fn handle(self, request: http::Request<Body>) -> Response<Body> {
        let (parts, _) = request.into_parts();
        let mut reply = self.respond(&parts).await.unwrap_or_else(pages::error);
        if parts.method == Method::HEAD {
            *reply.body_mut() = Body::empty();
        }
        // The requests to the S3 frontend have described themselves in the same audit event.
        let operation = match parts.method {
            Method::HEAD => "HeadObject",
            Method::OPTIONS => "Preflight",
            _ => "GetObject",
        };
        audit::operation(Api::Website, operation);
        audit::note(|event| event.error = error_code(&reply).map(|code| code.text().into()));
        let class = match is_throttled(&reply) {
            true => "throttled".to_owned(),
            false => format!("{}xx", reply.status().as_u16() / 100),
        };
        metrics::WEBSITE_REQUESTS.with_label_values(&[class.as_str()]).inc();
        self.s3.rate_limiter().delay_rejection(reply)
    }

    async fn respond(&self, parts: &Parts) -> Result<Reply, Code> {
        if !matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS) {
            return Err(Code::MethodNotAllowed);
        }
        // Before the registry is loaded, a lookup could wrongly report a bucket as missing.
        if self.registry.unready().is_some() {
            return Err(Code::ServiceUnavailable);
        }
        let host = match parts.headers.get(header::HOST) {
            Some(host) => host.to_str().map_err(|_| Code::InvalidUri)?,
            None => parts.uri.authority().map_or("", http::uri::Authority::as_str),
        };
        let is_sloppy = || self.bucket_of(host).is_some_and(|bucket| bucket.level.is_sloppy());
        let current = self.registry.confirm_current_unless(is_sloppy).await;
        current.map_err(|_| Code::ServiceUnavailable)?;
        let bucket = self.bucket_of(host).ok_or(Code::NoSuchBucket)?;
        let website = bucket.settings.website.as_ref().ok_or(Code::NoSuchWebsiteConfiguration)?;
        let path = percent::decode(parts.uri.path()).map_err(|_| Code::InvalidUri)?;
        let key = path.strip_prefix('/').ok_or(Code::InvalidUri)?;
        let protocol = match parts.extensions.get::<Peer>().is_some_and(|peer| peer.encrypted) {
            true => WebsiteProtocol::Https,
            false => WebsiteProtocol::Http,
        };
        let url = RequestedUrl { protocol, host, key, query: parts.uri.query() };
        let visit = Visit { s3: &self.s3, parts, bucket: bucket.name.as_str(), url };
        let reply = match website {
            _ if parts.method == Method::OPTIONS => {
                let reply = visit.request_object(Method::OPTIONS, key, &[]).await;
                error_code(&reply).map_or(reply, pages::error)
            }
            Website::RedirectAll { host, protocol } => {
                let rule = RoutingRule {
                    host: Some(host.clone()),
                    protocol: *protocol,
                    ..RoutingRule::default()
                };
                visit.redirect(&rule)
            }
            Website::Objects(documents) => visit.serve(documents).await,
        };
        audit::object(visit.bucket, key);
        Ok(reply)
    }

    /// Returns the bucket that `host` addresses, either as a subdomain of a website domain or with
    /// the bucket's whole name.
    fn bucket_of(&self, host: &str) -> Option<Arc<BucketRecord>> {
        let whole_name = || {
            let name = signature::normalize_host(host);
            (name.contains('.') && !signature::is_root_domain(host, &self.domains)).then_some(name)
        };
        let name = signature::bucket_of_host(host, &self.domains, |_| true).or_else(whole_name)?;
        self.registry.bucket(&name)
    }
}

impl Visit<'_> {
    async fn serve(&self, documents: &WebsiteDocuments) -> Reply {
        let (key, index) = (self.url.key, &documents.index_suffix);
        if let Some(rule) = documents.rule_for(key, None) {
            return self.redirect(rule);
        }
        let is_directory = key.is_empty() || key.ends_with('/');
        let object = if is_directory { format!("{key}{index}") } else { key.to_owned() };
        let method = &self.parts.method;
        let reply = self.request_object(method.clone(), &object, &SELECTING_HEADERS).await;
        let Some(code) = error_code(&reply) else { return with_object_redirect(reply) };
        let status = reply.status();
        let is_unavailable = matches!(status, StatusCode::FORBIDDEN | StatusCode::NOT_FOUND);
        if is_unavailable && !is_directory {
            let found = self.request_object(Method::HEAD, &format!("{key}/{index}"), &[]).await;
            match error_code(&found) {
                None => return redirect_to(StatusCode::FOUND, &self.url.with_trailing_slash()),
                // The index may exist, so a 404 response could be wrong.
                Some(code) if found.status().is_server_error() => return pages::like(&found, code),
                Some(_) => {}
            }
        }
        if let Some(rule) = documents.rule_for(key, Some(status.as_u16())) {
            return self.redirect(rule);
        }
        if let Some(error_key) = documents.error_key.as_ref().filter(|_| is_unavailable) {
            let page = self.request_object(method.clone(), error_key, &[]).await;
            if page.status() == StatusCode::OK {
                return with_object_redirect(pages::from_document(page, code));
            }
        }
        pages::like(&reply, code)
    }

    /// Sends an anonymous request for `key` to the S3 frontend. `headers` names the headers to
    /// forward in addition to [`VISITOR_HEADERS`].
    async fn request_object(&self, method: Method, key: &str, headers: &[&'static str]) -> Reply {
        let uri = format!("/{}/{}", self.bucket, percent::encode_path(key));
        let request = http::Request::builder().method(method).uri(uri).body(Body::empty());
        // The path is percent-encoded, so it is invalid only if it is too long.
        let Ok(mut request) = request else { return pages::error(Code::KeyTooLong) };
        *request.extensions_mut() = self.parts.extensions.clone();
        let forwarded = request.headers_mut();
        // The S3 frontend never reads this host as the name of a bucket.
        forwarded.insert(header::HOST, HeaderValue::from_static("localhost"));
        // A header, unlike an extension, also reaches the site that stores the bucket.
        forwarded.insert(header::VIA, HeaderValue::from_static(WEBSITE_VIA));
        for &name in VISITOR_HEADERS.iter().chain(headers) {
            for value in self.parts.headers.get_all(name) {
                forwarded.append(name, value.clone());
            }
        }
        self.s3.handle(request).await
    }

    fn redirect(&self, rule: &RoutingRule) -> Reply {
        let status = rule.redirect_status.and_then(|status| StatusCode::from_u16(status).ok());
        redirect_to(status.unwrap_or(StatusCode::MOVED_PERMANENTLY), &self.url.redirected(rule))
    }
}

/// Returns the S3 error code of a response, or `None` if the request succeeded.
fn error_code(reply: &Reply) -> Option<Code> {
    let is_error = reply.status().is_client_error() || reply.status().is_server_error();
    is_error.then(|| reply.extensions().get::<Code>().copied().unwrap_or(Code::InternalError))
}

fn redirect_to(status: StatusCode, location: &str) -> Reply {
    let mut redirect = reply::empty(status);
    reply::set(&mut redirect, "location", location);
    redirect
}

/// Replaces the response for an object that has a redirect location with that redirect.
fn with_object_redirect(object: Reply) -> Reply {
    let Some(location) = object.headers().get(REDIRECT_LOCATION_HEADER).cloned() else {
        return object;
    };
    let mut redirect = reply::empty(StatusCode::MOVED_PERMANENTLY);
    redirect.headers_mut().insert(header::LOCATION, location);
    pages::copy_common_headers(&object, &mut redirect);
    if let Some(caching) = object.headers().get(header::CACHE_CONTROL) {
        redirect.headers_mut().insert(header::CACHE_CONTROL, caching.clone());
    }
    redirect
}

//! Cross-origin resource sharing (CORS): preflight responses, and the CORS headers of all other
//! responses.
//!
//! CORS needs no signature and grants no access. It only lets a web page read the response that its
//! request would receive anyway.

use http::{HeaderName, Method, StatusCode};

use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_registry::settings::{CorsRequest, CorsRule};
use quorate_registry::{BucketRecord, DefaultCors, Registry};

/// The header that names the method of the actual request.
const REQUEST_METHOD_HEADER: &str = "access-control-request-method";
/// The header that lists the headers of the actual request.
const REQUEST_HEADERS_HEADER: &str = "access-control-request-headers";

/// The origin, method and headers of a cross-origin request or its preflight.
#[derive(Clone, Debug)]
pub(crate) struct CrossOriginRequest {
    origin: String,
    method: String,
    headers: Vec<String>,
}

impl CrossOriginRequest {
    /// Extracts the CORS attributes of `request`. Returns `None` if it has no `Origin` header.
    pub(crate) fn from_request(request: &Request) -> Option<Self> {
        let origin = request.header("origin")?.to_owned();
        let requested = request.header(REQUEST_HEADERS_HEADER).filter(|_| is_preflight(request));
        let headers = requested.unwrap_or_default().split(',').map(str::trim);
        Some(Self {
            origin,
            method: request
                .header(REQUEST_METHOD_HEADER)
                .unwrap_or(request.method.as_str())
                .to_owned(),
            headers: headers.filter(|name| !name.is_empty()).map(str::to_owned).collect(),
        })
    }

    /// Returns the first rule that allows the request.
    fn rule<'a>(&self, rules: &'a [CorsRule]) -> Option<&'a CorsRule> {
        let headers = self.headers.iter().map(String::as_str).collect();
        let query = CorsRequest { origin: &self.origin, method: &self.method, headers };
        rules.iter().find(|rule| rule.allows(&query))
    }

    fn write_headers(&self, rule: &CorsRule, reply: &mut Reply) {
        let exposed = match &rule.exposed[..] {
            // Browsers ignore the wildcard in the response to a request with credentials.
            [all] if all == "*" => {
                reply.headers().keys().map(HeaderName::as_str).collect::<Vec<_>>().join(", ")
            }
            names => names.join(", "),
        };
        let mut set = |name: &str, value: &str| reply::set(reply, name, value);
        if rule.is_for_all() {
            set("access-control-allow-origin", "*");
        } else {
            set("access-control-allow-origin", &self.origin);
            set("access-control-allow-credentials", "true");
        }
        set("access-control-allow-methods", &rule.methods.join(", "));
        if !self.headers.is_empty() {
            set("access-control-allow-headers", &self.headers.join(", ").to_ascii_lowercase());
        }
        if !exposed.is_empty() {
            set("access-control-expose-headers", &exposed);
        }
        if let Some(seconds) = rule.max_age {
            set("access-control-max-age", &seconds.to_string());
        }
    }
}

/// Returns the rules for a request. A bucket's own configuration replaces the default entirely, so
/// that its owner can allow fewer origins.
pub(crate) fn rules_of<'a>(
    bucket: Option<&'a BucketRecord>,
    default: Option<&'a DefaultCors>,
) -> &'a [CorsRule] {
    let own = bucket.map(|it| &it.settings.cors[..]).filter(|rules| !rules.is_empty());
    let name = bucket.map_or("", |it| it.name.as_str());
    own.or_else(|| default?.rule_of(name).map(std::slice::from_ref)).unwrap_or_default()
}

/// Adds the CORS headers that the bucket's rules allow to `reply`.
///
/// If the bucket has any rules, `Vary` is set even for same-origin requests (Fetch Standard, "CORS
/// protocol and HTTP caches"). Without `Vary`, a browser could cache the response for an `<img>`
/// element and later give it to a script. The cached response has no CORS headers, so the script
/// could not read it.
pub(crate) fn add_headers(
    rules: &[CorsRule],
    cors_request: Option<&CrossOriginRequest>,
    reply: &mut Reply,
) {
    if rules.is_empty() {
        return;
    }
    let vary = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
    reply::set(reply, "vary", vary);
    if let Some((cors_request, rule)) =
        cors_request.and_then(|cors_request| Some((cors_request, cors_request.rule(rules)?)))
    {
        cors_request.write_headers(rule, reply);
    }
}

/// Returns whether `request` is a CORS preflight request.
pub(crate) fn is_preflight(request: &Request) -> bool {
    request.method == Method::OPTIONS
}

/// Responds to a preflight request. [`add_headers`] adds the CORS headers afterwards, as it does
/// for every response.
///
/// # Errors
/// Returns `BadRequest` if the origin or method is missing, `NoSuchBucket`, or `AccessForbidden` if
/// no rule allows the request.
pub(crate) fn preflight(
    registry: &Registry,
    default: Option<&DefaultCors>,
    request: &Request,
) -> Result<Reply, S3Error> {
    let insufficient = |message| S3Error::with(Code::BadRequest, message);
    if !request.headers.contains_key("origin") {
        let message = "Insufficient information. Origin request header needed.";
        return Err(insufficient(message));
    }
    if !request.headers.contains_key(REQUEST_METHOD_HEADER) {
        return Err(insufficient("Invalid Access-Control-Request-Method: null"));
    }
    let cors_request = CrossOriginRequest::from_request(request).ok_or(Code::AccessForbidden)?;
    let bucket = request.bucket.as_deref().and_then(|name| registry.bucket(name));
    let rules = rules_of(bucket.as_deref(), default);
    let forbidden = |message: &'static str, resource: &str| {
        S3Error::with(Code::AccessForbidden, message)
            .detail("Method", &cors_request.method)
            .detail("ResourceType", resource)
    };
    match (rules, cors_request.rule(rules)) {
        (_, Some(_)) => Ok(reply::empty(StatusCode::OK)),
        _ if bucket.is_none() && request.bucket.is_some() => {
            Err(S3Error::new(Code::NoSuchBucket).for_request(request))
        }
        ([], None) => {
            let message = "CORSResponse: CORS is not enabled for this bucket. Add a CORS \
                           configuration to the bucket, or list the origin in s3.cors_origins.";
            Err(forbidden(message, "BUCKET"))
        }
        (_, None) => {
            let message = "CORSResponse: This CORS request is not allowed. This is usually \
                           because the evaluation of Origin, request method / \
                           Access-Control-Request-Method or Access-Control-Request-Headers are \
                           not whitelisted by the resource's CORS spec.";
            Err(forbidden(message, "OBJECT"))
        }
    }
}

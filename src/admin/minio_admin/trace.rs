//! The `trace` operation, which streams the requests of all nodes to `mc admin trace`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::stream;
use serde_json::{Value, json};

use quorate_access::audit::trace::{TraceFilter, TraceQuery, TracedRequest, printable};
use quorate_base::env::Clock;
use quorate_base::types::parse_duration;
use quorate_network::signature::dates;
use quorate_registry::{Principal, Registry};

use super::call::Call;
use super::error::{ApiError, Code};
use super::frontend::MinioAdminConfig;
use super::info::ClusterView;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The values of `type` for storage operations and for client requests.
const STORAGE_TYPE: u8 = 2;
const REQUEST_TYPE: u8 = 4;

/// The state of one response stream.
struct Subscription {
    cluster: Arc<dyn ClusterView>,
    clock: Arc<dyn Clock>,
    registry: Registry,
    principal: Principal,
    query: TraceQuery,
    /// The missing nodes of the previous poll, which are not reported again.
    missing_nodes: Vec<String>,
}

/// Returns whether the caller may see the requests of all accounts.
fn is_operator(principal: &Principal) -> bool {
    principal.is_unrestricted_root() && *principal.account() == Registry::root_account()
}

/// Starts a trace, and returns the endless response body.
pub(super) async fn start(call: &Call<'_>, config: &MinioAdminConfig) -> Result<Body, ApiError> {
    if !is_operator(call.principal) {
        let message = "Access Denied: only the cluster's root credential can trace requests";
        return Err(ApiError::new(Code::AccessDenied, message));
    }
    let is_set = |name: &str| call.query.get(name) == Some("true");
    let threshold = |name: &str| {
        let duration = parse_duration(call.query.get(name).unwrap_or("0"));
        duration
            .map(|it| u64::try_from(it.as_micros()).unwrap_or(u64::MAX))
            .map_err(|error| ApiError::invalid(format!("{name}: {error}")))
    };
    if !(is_set("s3") || is_set("all")) || threshold("threshold-ttfb")? > 0 {
        let message =
            "Quorate traces only calls of the type s3, and filters only by their total duration";
        return Err(ApiError::new(Code::NotImplemented, message));
    }
    let filter = TraceFilter {
        statuses: Vec::from_iter(is_set("err").then_some((400, 599))),
        min_duration_us: threshold("threshold")?,
        ..TraceFilter::default()
    };
    let query = TraceQuery { session: config.entropy.next_u64(), filter, ..TraceQuery::default() };
    config.cluster.trace(&query).await.map_err(|cause| ApiError::new(Code::SlowDown, cause))?;
    let subscription = Subscription {
        cluster: Arc::clone(&config.cluster),
        clock: Arc::clone(&config.clock),
        registry: call.registry.clone(),
        principal: call.principal.clone(),
        query,
        missing_nodes: Vec::new(),
    };
    Ok(Body::from_stream(stream::unfold(subscription, |mut subscription| async move {
        Some((Ok::<_, Infallible>(subscription.next_lines().await?), subscription))
    })))
}

impl Subscription {
    /// Returns the next records, or `None` if the key was revoked or the node is stopping.
    async fn next_lines(&mut self) -> Option<String> {
        self.clock.sleep(POLL_INTERVAL).await;
        self.registry.confirm_current().await.ok()?;
        let current = self.registry.principal(self.principal.access_key_id(), None).ok()?;
        if !is_operator(&current)
            || current.secret_access_key() != self.principal.secret_access_key()
        {
            return None;
        }
        let report = self.cluster.trace(&self.query).await.ok()?;
        let time = dates::iso(self.clock.wall());
        let notices = report.notices(&self.query, &self.missing_nodes).into_iter().map(|text| {
            json!({ "type": STORAGE_TYPE, "funcname": "quorate.Notice", "time": time, "path": printable(&text) })
        });
        let records = report.requests.iter().map(record).chain(notices);
        // The space keeps an idle connection open, and reveals a client that has disconnected.
        let lines =
            records.fold(" ".to_owned(), |lines, record| lines + &record.to_string() + "\n");
        self.missing_nodes = report.missing_nodes;
        Some(lines)
    }
}

/// Converts a request into a trace record. `mc` prints its strings unescaped.
fn record(request: &TracedRequest) -> Value {
    let text = |text: &Option<String>| printable(text.as_deref().unwrap_or_default());
    let path = format!("/{}", printable(request.target.trim_start_matches('/')));
    let nanos = request.duration_us.saturating_mul(1_000);
    // `mc admin trace --verbose` prints the headers of a request, but no custom fields.
    let details = [
        ("X-Amz-Request-Id", text(&request.request_id)),
        ("X-Quorate-Principal", text(&request.principal)),
        ("X-Quorate-Error", text(&request.error)),
        ("X-Quorate-Reason", text(&request.reason)),
        ("X-Quorate-Time", printable(&request.describe_waits())),
    ];
    let details = details.into_iter().filter(|(_, value)| !value.is_empty());
    let headers: Value = details.map(|(name, value)| (name, json!([value]))).collect();
    json!({
        "type": REQUEST_TYPE,
        "nodename": request.node,
        "funcname": printable(&format!("{}.{}", request.api, request.operation)),
        "time": request.time,
        "path": path,
        "dur": nanos,
        "http": {
            "request": {
                "time": request.time,
                "method": request.method,
                "path": path,
                "rawquery": text(&request.query),
                "headers": { "Host": [request.node] },
                "client": text(&request.source_ip),
            },
            "response": { "time": request.time, "headers": headers, "statuscode": request.status },
            "stats": {
                "inputbytes": request.bytes_received,
                "outputbytes": request.bytes_sent,
                "latency": nanos,
                "timetofirstbyte": request.first_byte_us.map(|it| it.saturating_mul(1_000)),
            },
        },
    })
}

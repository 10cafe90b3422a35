//! The requests and responses of tracing, which the admin API, MinIO's admin API and peers share.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One poll of a trace session. Each node collects requests from the first poll until 15 seconds
/// after the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TraceQuery {
    /// A random number that the client chooses for the session.
    pub session: u64,
    /// The requests to collect. A change restarts the session.
    #[serde(default)]
    pub filter: TraceFilter,
    /// The property by which requests are counted; `null` to return the requests themselves.
    pub by: Option<LoadGrouping>,
    /// The quantity by which the counts are ranked.
    #[serde(default)]
    pub sort: LoadOrder,
    /// Whether the session ends after this poll.
    #[serde(default)]
    pub end: bool,
}

/// The conditions that a traced request must all meet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TraceFilter {
    /// The bucket.
    pub bucket: Option<String>,
    /// The start of the key, or of the prefix of a listing.
    pub prefix: Option<String>,
    /// The ID of the access key that signed the request or obtained its session.
    pub access_key: Option<String>,
    /// Inclusive ranges of HTTP statuses, of which one must match. An empty list matches all.
    pub statuses: Vec<(u16, u16)>,
    /// The minimum duration, in microseconds.
    pub min_duration_us: u64,
}

/// The property by which requests are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoadGrouping {
    /// The bucket.
    Bucket,
    /// The bucket and the key.
    Key,
    /// The account, user or role.
    Principal,
    /// The client's IP address.
    Client,
}

/// The quantity by which counts are ranked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoadOrder {
    /// The number of requests.
    #[default]
    Requests,
    /// The bytes in both directions.
    Bytes,
    /// The sum of the durations.
    Time,
}

/// The requests that ended since the previous poll.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceReport {
    /// The time since the previous poll, in milliseconds; `null` if this poll started the session.
    pub elapsed_ms: Option<u64>,
    /// The requests in the order of their arrival, if `by` is not set.
    pub requests: Vec<TracedRequest>,
    /// The number of matching requests that did not fit into the buffers.
    pub dropped: u64,
    /// The 100 highest counts, if `by` is set. They are lower bounds if there were more names.
    pub top: Vec<LoadCounts>,
    /// The exact counts of all matching requests.
    pub total: LoadCounts,
    /// The disks on which an operation took at least 100 ms, regardless of the filter.
    pub slow_disks: Vec<TracedWait>,
    /// The nodes whose requests are missing, each in the form `name: cause`.
    pub missing_nodes: Vec<String>,
}

impl TraceReport {
    /// Describes the gaps and the slow disks of any poll but the first. `known` lists the missing nodes
    /// that were already reported.
    #[must_use]
    pub fn notices(&self, query: &TraceQuery, known: &[String]) -> Vec<String> {
        let missing = self.missing_nodes.iter().filter(|node| !known.contains(node));
        let mut notices: Vec<_> =
            missing.map(|node| format!("requests are missing from {node}")).collect();
        if self.elapsed_ms.is_none() {
            notices.push("requests are missing, because the trace was interrupted".to_owned());
        }
        if self.dropped > 0 {
            notices
                .push(format!("dropped {} of the requests; use a narrower filter", self.dropped));
        }
        if query.by.is_some() || query.filter.min_duration_us > 0 {
            notices.extend(self.slow_disks.iter().map(|disk| format!("slow disk: {disk}")));
        }
        notices
    }
}

/// The requests of one bucket, key, principal or client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadCounts {
    /// The name; `-` for requests that have none, and empty for a total.
    pub name: String,
    /// The number of requests.
    pub requests: u64,
    /// The number of requests that failed or were rejected.
    pub errors: u64,
    /// The bytes of request bodies.
    pub bytes_received: u64,
    /// The bytes of response bodies.
    pub bytes_sent: u64,
    /// The sum of the durations, in microseconds.
    pub duration_us: u64,
}

/// A finished request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedRequest {
    /// The arrival time in RFC 3339 format.
    pub time: String,
    /// The node that received the request.
    pub node: String,
    /// The API, as in the audit log.
    pub api: String,
    /// The operation, or the HTTP method if the operation is unknown.
    pub operation: String,
    /// The HTTP method.
    pub method: String,
    /// The bucket and key as `bucket/key`, or the path if the request has no bucket.
    pub target: String,
    /// The query string, without secrets.
    pub query: Option<String>,
    /// The HTTP status; `null` if the client disconnected first.
    pub status: Option<u16>,
    /// The error code of the request, or of the first failed key of a bulk deletion.
    pub error: Option<String>,
    /// The cause of the error, such as the policy and statement that denied the request.
    pub reason: Option<String>,
    /// The account's name, followed by the user or role; `null` if the caller is not authenticated.
    pub principal: Option<String>,
    /// The access key ID, if that key exists.
    pub access_key_id: Option<String>,
    /// The client's IP address.
    pub source_ip: Option<String>,
    /// The request ID that the client received.
    pub request_id: Option<String>,
    /// The bytes of the request body.
    pub bytes_received: u64,
    /// The bytes of the response body.
    pub bytes_sent: u64,
    /// The time until the response headers were ready, in microseconds.
    pub first_byte_us: Option<u64>,
    /// The time until the response ended, in microseconds.
    pub duration_us: u64,
    /// The eight longest waits, longest first and unfinished ones last. They can overlap.
    pub waits: Vec<TracedWait>,
}

impl TracedRequest {
    /// Lists the waits that lasted for at least 5% of the request.
    #[must_use]
    pub fn describe_waits(&self) -> String {
        let long = self.waits.iter().filter(|wait| wait.duration_us >= self.duration_us / 20);
        long.map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

/// The time for which a request waited for one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedWait {
    /// The resource: `client`, `rate_limit`, `disk_read`, `disk_write`, `metadata_read`,
    /// `metadata_write`, `peer_data`, `peer_metadata`, `peer_coordination` or `other`.
    pub kind: String,
    /// The peer, or the node of the disk.
    pub node: Option<String>,
    /// The directory of the disk.
    pub disk: Option<String>,
    /// The time in microseconds. For a slow disk, it is the time of the longest operation.
    pub duration_us: u64,
    /// Whether the request ended first, for example because other replicas formed a quorum.
    pub unfinished: bool,
}

impl fmt::Display for TracedWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} ms {}", self.duration_us as f64 / 1e3, self.kind.replace('_', " "))?;
        self.node.iter().try_for_each(|node| write!(f, " on {node}"))?;
        self.disk.iter().try_for_each(|disk| write!(f, ":{disk}"))?;
        f.write_str(if self.unfinished { " (unfinished)" } else { "" })
    }
}

/// Escapes the characters that terminals interpret, that are invisible, or that reorder text.
#[must_use]
pub fn printable(text: &str) -> String {
    text.escape_debug().to_string().replace("\\'", "'").replace("\\\"", "\"")
}

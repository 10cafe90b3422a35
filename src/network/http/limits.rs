//! Resource limits and timeouts of a listener.

use std::time::Duration;

/// Number of slots for waiting requests per request slot.
pub(super) const WAITING_PER_REQUEST: usize = 32;

/// The limits of one listener. A client that exceeds a limit receives an error response or is
/// disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of open connections, subject to the limit shared by all listeners. Further
    /// connections receive a 503 response and are closed.
    pub connections_max: usize,
    /// Maximum number of in-flight requests. Further requests receive a 503 response. A request
    /// counts until the last byte of its response has been written, unless the response is small. A
    /// small response counts against a separate limit as soon as it is ready.
    pub requests_max: usize,
    /// Maximum number of header fields in a request. Exceeding it results in a 431 response.
    pub header_count_max: usize,
    /// Maximum combined size of the request target and headers, in bytes. Exceeding it results in a
    /// 431 response.
    pub header_bytes_max: usize,
    /// Timeout for the TLS handshake and for the headers of the first request.
    pub header_timeout: Duration,
    /// Maximum time that a connection may be idle between requests. The timeout is long because
    /// clients and load balancers keep connections open for a minute or more. They report an error
    /// if a connection closes while they send a request. The timeout also covers the headers of
    /// every request after the first, because slow headers cost the server no more than an idle
    /// connection.
    pub idle_timeout: Duration,
    /// Maximum time that a client may leave a response unread before it is disconnected.
    pub write_stall_max: Duration,
    /// Maximum size of the read buffer of one connection, in bytes. Values below 8 KiB are raised
    /// to 8 KiB.
    pub buffer_bytes_max: usize,
    /// Maximum number of concurrent HTTP/2 streams on one connection.
    pub streams_max: u32,
}

impl Limits {
    /// Returns the maximum number of requests that wait for a change. Such a request is idle, so it
    /// does not count toward `requests_max`.
    #[must_use]
    pub const fn waiting_max(&self) -> usize {
        self.requests_max.saturating_mul(WAITING_PER_REQUEST)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 4096,
            requests_max: 512,
            header_count_max: crate::headers::HEADER_COUNT_MAX,
            // This is several times the size of a presigned URL with 2 KiB of user metadata.
            header_bytes_max: 32 << 10,
            header_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(180),
            write_stall_max: Duration::from_secs(60),
            buffer_bytes_max: 192 << 10,
            streams_max: 64,
        }
    }
}

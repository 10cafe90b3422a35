//! Base URL of an API.

use std::fmt;
use std::net::SocketAddr;

use http::Uri;

/// Scheme, host, port and optional base path of an API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    base: String,
    host: String,
}

impl Endpoint {
    /// Returns the endpoint at `url`, or `None` if `url` is not an absolute HTTP or HTTPS URL.
    #[must_use]
    pub fn of(url: &Uri) -> Option<Self> {
        let authority = url.authority()?;
        let host = match (url.scheme_str()?, url.port_u16()) {
            // Clients omit the scheme's default port from the Host header, and therefore from the
            // signature.
            ("http", Some(80)) | ("https", Some(443)) => authority.host().to_owned(),
            ("http" | "https", _) => authority.as_str().to_owned(),
            _ => return None,
        };
        Some(Self { base: url.to_string().trim_end_matches('/').to_owned(), host })
    }

    /// Returns whether the endpoint uses HTTPS.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.base.starts_with("https")
    }

    /// Returns the value of the `Host` header.
    pub(super) fn host(&self) -> &str {
        &self.host
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { base: format!("http://{address}"), host: address.to_string() }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.base)
    }
}

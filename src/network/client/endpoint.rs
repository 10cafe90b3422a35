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

    /// Returns the endpoint of the same kind in another region, if this one belongs to Amazon S3.
    /// A server chooses `region`, so it must have the form of a region and cannot name any host.
    pub(super) fn of_amazon_in(&self, region: &str) -> Option<Self> {
        let is_region = |text: &str| {
            let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
            text.chars().all(is_plain)
                && text.matches('-').count() >= 2
                && text.ends_with(|c: char| c.is_ascii_digit())
                && !text.starts_with("s3")
        };
        let (labels, country) = self.host.split_once(".amazonaws.com")?;
        let regional = labels.rsplit_once('.').filter(|it| is_region(it.1));
        let service = regional.map_or(labels, |it| it.0);
        let is_s3 = matches!(service.trim_end_matches(".dualstack"), "s3" | "s3-fips");
        (is_s3 && matches!(country, "" | ".cn") && is_region(region)).then(|| {
            let host = format!("{service}.{region}.amazonaws.com{country}");
            Self { base: self.base.replacen(&self.host, &host, 1), host }
        })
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

#[cfg(test)]
mod tests {
    use super::Endpoint;

    #[test]
    fn only_amazons_endpoints_move_to_another_region() {
        let moved = |host: &str, region: &str| {
            let endpoint = Endpoint::of(&format!("https://{host}").parse().unwrap()).unwrap();
            endpoint.of_amazon_in(region).map(|it| it.to_string())
        };

        for (host, expected) in [
            ("s3.amazonaws.com", "https://s3.eu-west-1.amazonaws.com"),
            (
                "s3.dualstack.us-east-2.amazonaws.com",
                "https://s3.dualstack.eu-west-1.amazonaws.com",
            ),
        ] {
            assert_eq!(moved(host, "eu-west-1").as_deref(), Some(expected));
        }
        for host in ["s3.example.org", "s3.amazonaws.com.example.org", "my.elb.amazonaws.com"] {
            assert_eq!(moved(host, "eu-west-1"), None);
        }
        for region in ["", "s3", "example.org/eu-west-1", "s3-eu-west-1"] {
            assert_eq!(moved("s3.amazonaws.com", region), None);
        }
    }
}

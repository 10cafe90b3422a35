//! The `[audit]` section of the configuration.

use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderValue, Uri};
use serde::Deserialize;

use quorate_base::types::{ByteCount, format_duration};
use quorate_network::client::Endpoint;

use super::check::Fault;
use super::values::{Secret, count, duration};

/// The `[audit]` section: the audit log and the delivery of S3 server access logs.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Audit {
    /// The file to which the audit log is appended.
    pub file: Option<PathBuf>,
    /// Size at which the file is rotated. Zero disables rotation.
    pub rotate_size: ByteCount,
    /// Number of rotated files to keep.
    #[serde(deserialize_with = "count")]
    pub rotate_keep: u32,
    /// The URL to which the audit log is posted. It is a secret because it may contain a token.
    pub webhook_url: Option<Secret>,
    /// The value of the `Authorization` header. If `webhook_authorization_file` is set, loading
    /// fills this field from that file.
    pub webhook_authorization: Option<Secret>,
    /// A file that holds the value of the `Authorization` header.
    pub webhook_authorization_file: Option<PathBuf>,
    /// A file with the CA certificates to trust instead of the system's certificates.
    pub webhook_ca_file: Option<PathBuf>,
    /// Maximum number of lines in one request to the webhook.
    #[serde(deserialize_with = "count")]
    pub webhook_batch_size: u32,
    /// Maximum size of the undelivered lines of each destination.
    pub queue_size: ByteCount,
    /// Time for which the node collects the records of one access log object.
    #[serde(deserialize_with = "duration::deserialize")]
    pub access_log_interval: Duration,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            file: None,
            rotate_size: ByteCount::mib(256),
            rotate_keep: 10,
            webhook_url: None,
            webhook_authorization: None,
            webhook_authorization_file: None,
            webhook_ca_file: None,
            webhook_batch_size: 1000,
            queue_size: ByteCount::mib(32),
            access_log_interval: Duration::from_secs(60),
        }
    }
}

impl Audit {
    /// Returns the scheme and host of the webhook, and its path and query. Returns `None` if the URL
    /// is not set or is invalid.
    pub(crate) fn webhook(&self) -> Option<(Endpoint, String)> {
        let url: Uri = self.webhook_url.as_ref()?.reveal().parse().ok()?;
        let authority = url.authority().filter(|it| !it.as_str().contains('@'))?;
        let has_valid_port = authority.as_str() == authority.host() || url.port_u16().is_some();
        let origin: Uri = format!("{}://{authority}", url.scheme_str()?).parse().ok()?;
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let endpoint = Endpoint::of(&origin).filter(|_| has_valid_port)?;
        Some((endpoint, format!("{}{query}", url.path())))
    }

    /// Returns the invalid values of this section.
    pub(super) fn faults(&self) -> Vec<Fault> {
        let authorization = self.webhook_authorization.as_ref().map(Secret::reveal);
        let has_webhook_options = authorization.is_some() || self.webhook_ca_file.is_some();
        let (second, hour) = (Duration::from_secs(1), Duration::from_secs(3600));
        let rules = [
            (
                "audit.rotate_size",
                self.rotate_size.0 == 0 || self.rotate_size >= ByteCount::kib(64),
                "must be at least 64KiB, or 0 to disable rotation",
            ),
            (
                "audit.rotate_keep",
                (1..=1000).contains(&self.rotate_keep),
                "must be between 1 and 1000",
            ),
            (
                "audit.webhook_url",
                self.webhook_url.is_none() || self.webhook().is_some(),
                "must be a URL such as https://logs.example.org/quorate; put a user name and \
                 password into audit.webhook_authorization instead of the URL",
            ),
            (
                "audit.webhook_url",
                self.webhook_url.is_some() || !has_webhook_options,
                "is missing, although audit.webhook_authorization or audit.webhook_ca_file is set",
            ),
            (
                "audit.webhook_authorization",
                authorization.is_none_or(|value| HeaderValue::from_str(value).is_ok()),
                "must not contain line breaks or other control characters",
            ),
            ("audit.webhook_batch_size", self.webhook_batch_size > 0, "must be at least 1"),
            (
                "audit.queue_size",
                (ByteCount::kib(64)..=ByteCount::gib(4)).contains(&self.queue_size),
                "must be between 64KiB and 4GiB",
            ),
            (
                "audit.access_log_interval",
                (second..=hour).contains(&self.access_log_interval),
                "must be between 1s and 1h",
            ),
        ];
        let broken = rules.into_iter().filter(|(_, holds, _)| !holds);
        broken.map(|(key, _, reason)| Fault { key, reason: reason.to_owned() }).collect()
    }

    /// Returns each key with its formatted value. Secrets are omitted, as is the path of the URL.
    pub(super) fn settings(&self) -> Vec<(&'static str, String)> {
        let file = |path: &Option<PathBuf>| {
            path.as_ref().map(|path| path.display().to_string()).unwrap_or_default()
        };
        let origin = self.webhook().map(|(endpoint, _)| format!("{endpoint} (path not shown)"));
        vec![
            ("audit.file", file(&self.file)),
            ("audit.rotate_size", self.rotate_size.to_string()),
            ("audit.rotate_keep", self.rotate_keep.to_string()),
            ("audit.webhook_url", origin.unwrap_or_default()),
            ("audit.webhook_authorization_file", file(&self.webhook_authorization_file)),
            ("audit.webhook_ca_file", file(&self.webhook_ca_file)),
            ("audit.webhook_batch_size", self.webhook_batch_size.to_string()),
            ("audit.queue_size", self.queue_size.to_string()),
            ("audit.access_log_interval", format_duration(self.access_log_interval)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::{Audit, Secret};

    fn with_url(url: &str) -> Audit {
        Audit { webhook_url: Some(Secret::new(url)), ..Audit::default() }
    }

    #[test]
    fn webhook_url_keeps_its_path_and_query() {
        for (url, target) in
            [("http://a:1", "/"), ("http://a:1/b/", "/b/"), ("http://a:1?c", "/?c")]
        {
            let (endpoint, found) = with_url(url).webhook().unwrap();
            assert_eq!((endpoint.to_string().as_str(), found.as_str()), ("http://a:1", target));
        }
    }

    #[test]
    fn invalid_webhook_url_is_rejected() {
        for url in ["a:1", "ftp://a", "/path", "http://user:password@a", "http://a:99999", "a b"] {
            assert_eq!(with_url(url).faults().len(), 1, "{url}");
        }
    }

    #[test]
    fn token_in_the_url_is_never_printed() {
        let audit = with_url("https://a/hush?token=hush");

        assert!(!format!("{audit:?} {:?}", audit.settings()).contains("hush"));
    }
}

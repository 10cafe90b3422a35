//! Extraction of the bucket name from the host of a virtual-hosted-style request. This module does
//! no I/O.

/// The loopback domain, which includes all of its subdomains (RFC 6761 §6.3).
const LOCALHOST: &str = "localhost";

/// Returns the bucket name that precedes one of `root_domains` in `host`.
///
/// Subdomains of `localhost` work without configuration, but only for names that `is_bucket`
/// accepts. This restriction exists because a proxy may serve path-style requests under its own
/// `localhost` subdomain.
pub fn bucket_of_host(
    host: &str,
    root_domains: &[String],
    is_bucket: impl FnOnce(&str) -> bool,
) -> Option<String> {
    let name = normalize_host(host);
    // If root domains are nested, the longest one applies. It leaves the shortest bucket name.
    let subdomain =
        root_domains.iter().filter_map(|root| strip_domain(&name, root)).min_by_key(|it| it.len());
    let bucket = match subdomain {
        Some(bucket) => Some(bucket),
        None => {
            strip_domain(&name, LOCALHOST).filter(|bucket| !bucket.is_empty() && is_bucket(bucket))
        }
    };
    bucket.filter(|bucket| !bucket.is_empty()).map(str::to_owned)
}

/// Returns whether `host` is itself a root domain, in which case the request is path-style.
pub fn is_root_domain(host: &str, root_domains: &[String]) -> bool {
    let name = normalize_host(host);
    root_domains.iter().any(|root| strip_domain(&name, root) == Some(""))
}

/// Returns every way to split `host` into a bucket name and a domain. For example, `a.b.org` yields
/// (`a`, `b.org`) and (`a.b`, `org`). An IP address yields nothing.
pub fn bucket_domain_splits(host: &str) -> Vec<(String, String)> {
    let name = normalize_host(host);
    let is_address = name.contains(':') || name.bytes().all(|it| it == b'.' || it.is_ascii_digit());
    let dots = name.match_indices('.').filter(|_| !is_address);
    dots.map(|(at, _)| (name[..at].to_owned(), name[at + 1..].to_owned())).collect()
}

/// Returns the host name in lower case, without the port and without a trailing dot (RFC 3986
/// §3.2.2).
pub fn normalize_host(host: &str) -> String {
    let name = host.rsplit_once(':').map_or(host, |(name, port)| {
        if port.bytes().all(|byte| byte.is_ascii_digit()) { name } else { host }
    });
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns the labels that precede `root` in `name`. The result is empty if the two are equal.
fn strip_domain<'a>(name: &'a str, root: &str) -> Option<&'a str> {
    let root = root.trim_matches('.').to_ascii_lowercase();
    let prefix = name.strip_suffix(&root)?;
    if prefix.is_empty() { Some(prefix) } else { prefix.strip_suffix('.') }
}

#[cfg(test)]
mod tests {
    use super::{bucket_domain_splits, bucket_of_host, is_root_domain};

    fn bucket(host: &str) -> Option<String> {
        let roots = ["example.org", "s3.example.org", "s3.localhost"].map(str::to_owned);
        bucket_of_host(host, &roots, |name| name == "photos")
    }

    #[test]
    fn a_subdomain_of_a_root_domain_is_a_bucket() {
        for (host, expected) in [
            ("photos.s3.example.org", Some("photos")),
            ("my.photos.S3.example.org:9000", Some("my.photos")),
            ("photos.s3.example.org.", Some("photos")),
            ("photos.s3.example.org.:9000", Some("photos")),
            ("photos.example.org", Some("photos")),
            ("s3.example.org", None),
            ("s3.example.org.", None),
            ("notexample.org", None),
            ("photos.s3.example.com", None),
            ("127.0.0.1:9000", None),
            ("[::1]:9000", None),
            ("", None),
        ] {
            assert_eq!(bucket(host).as_deref(), expected, "{host}");
        }
    }

    #[test]
    fn a_localhost_subdomain_needs_an_existing_bucket_or_a_root_domain() {
        assert_eq!(bucket("photos.localhost:9000").as_deref(), Some("photos"));
        assert_eq!(bucket("quorate.localhost:9000"), None);
        assert_eq!(bucket("localhost:9000"), None);
        assert_eq!(bucket("s3.localhost"), None);
        assert_eq!(bucket("new.s3.localhost").as_deref(), Some("new"));
    }

    #[test]
    fn a_root_domain_is_recognized() {
        let roots = ["S3.example.org".to_owned()];

        assert!(is_root_domain("s3.example.org.:80", &roots));
        assert!(!is_root_domain("a.s3.example.org", &roots) && !is_root_domain("h", &[]));
    }

    #[test]
    fn addresses_and_single_labels_contain_no_bucket() {
        let read = |host| {
            bucket_domain_splits(host).into_iter().map(|(bucket, _)| bucket).collect::<Vec<_>>()
        };

        assert_eq!(read("a.b.org:9000"), ["a", "a.b"]);
        for host in ["127.0.0.1:9000", "127.0.0.1", "[::1]:9000", "[::1]", "quorate:9000", ""] {
            assert!(read(host).is_empty(), "{host}");
        }
    }
}

//! Extraction of the bucket name from the host of a virtual-hosted-style request. This module does
//! no I/O.

/// The loopback domain, which includes all of its subdomains (RFC 6761 §6.3).
const LOCAL: &str = "localhost";

/// Returns the bucket name that precedes one of `root_domains` in `host`.
///
/// Subdomains of `localhost` work without configuration, but only for names that `is_bucket`
/// accepts, because a proxy may serve path-style requests under its own `localhost` subdomain.
pub(crate) fn bucket_of_host(
    host: &str,
    root_domains: &[String],
    is_bucket: impl FnOnce(&str) -> bool,
) -> Option<String> {
    let name = name_of(host);
    // If root domains are nested, the longest one applies. It leaves the shortest bucket name.
    let under =
        root_domains.iter().filter_map(|root| before(&name, root)).min_by_key(|it| it.len());
    let bucket = match under {
        Some(bucket) => Some(bucket),
        None => before(&name, LOCAL).filter(|bucket| !bucket.is_empty() && is_bucket(bucket)),
    };
    bucket.filter(|bucket| !bucket.is_empty()).map(str::to_owned)
}

/// Returns whether `host` is itself a root domain, in which case the request is path-style.
pub(crate) fn is_root_domain(host: &str, root_domains: &[String]) -> bool {
    let name = name_of(host);
    root_domains.iter().any(|root| before(&name, root) == Some(""))
}

/// Returns every way to split `host` into a bucket name and a domain. For example, `a.b.org` yields
/// (`a`, `b.org`) and (`a.b`, `org`). An IP address yields nothing.
pub(crate) fn readings(host: &str) -> Vec<(String, String)> {
    let name = name_of(host);
    let is_address = name.contains(':') || name.bytes().all(|it| it == b'.' || it.is_ascii_digit());
    let dots = name.match_indices('.').filter(|_| !is_address);
    dots.map(|(at, _)| (name[..at].to_owned(), name[at + 1..].to_owned())).collect()
}

/// Returns the host name in lower case, without the port and without a trailing dot (RFC 3986
/// §3.2.2).
fn name_of(host: &str) -> String {
    let name = host.rsplit_once(':').map_or(host, |(name, port)| {
        if port.bytes().all(|byte| byte.is_ascii_digit()) { name } else { host }
    });
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
}

/// Returns the labels that precede `root` in `name`. The result is empty if the two are equal.
fn before<'a>(name: &'a str, root: &str) -> Option<&'a str> {
    let root = root.trim_matches('.').to_ascii_lowercase();
    let before = name.strip_suffix(&root)?;
    if before.is_empty() { Some(before) } else { before.strip_suffix('.') }
}

#[cfg(test)]
mod tests {
    use super::{bucket_of_host, is_root_domain, readings};

    fn bucket(host: &str) -> Option<String> {
        let roots = ["example.org", "s3.example.org", "s3.localhost"].map(str::to_owned);
        bucket_of_host(host, &roots, |name| name == "photos")
    }

    #[test]
    fn a_host_names_a_bucket_below_a_root_domain() {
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
    fn below_localhost_only_buckets_are_named_unless_it_is_configured() {
        assert_eq!(bucket("photos.localhost:9000").as_deref(), Some("photos"));
        assert_eq!(bucket("quorate.localhost:9000"), None);
        assert_eq!(bucket("localhost:9000"), None);
        assert_eq!(bucket("s3.localhost"), None);
        assert_eq!(bucket("new.s3.localhost").as_deref(), Some("new"));
    }

    #[test]
    fn a_root_domain_itself_is_known() {
        let roots = ["S3.example.org".to_owned()];

        assert!(is_root_domain("s3.example.org.:80", &roots));
        assert!(!is_root_domain("a.s3.example.org", &roots) && !is_root_domain("h", &[]));
    }

    #[test]
    fn addresses_and_single_words_name_no_bucket() {
        let read = |host| readings(host).into_iter().map(|(bucket, _)| bucket).collect::<Vec<_>>();

        assert_eq!(read("a.b.org:9000"), ["a", "a.b"]);
        for host in ["127.0.0.1:9000", "127.0.0.1", "[::1]:9000", "[::1]", "quorate:9000", ""] {
            assert!(read(host).is_empty(), "{host}");
        }
    }
}

//! The `Location` headers of website redirects. This module performs no I/O.
//!
//! A visitor controls only the path and the query of a location, and never its host.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::s3::percent;
use quorate_registry::settings::{KeyReplacement, RoutingRule, WebsiteProtocol};

/// The ASCII characters that are encoded in text that is already a part of a URL. `?`, `#` and `%`
/// are retained, because single-page applications redirect to paths such as `#!/`.
const NOT_IN_URL: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>').add(b'\\');

/// The URL that a visitor requested.
pub(super) struct RequestedUrl<'a> {
    pub(super) protocol: WebsiteProtocol,
    /// The `Host` header, which is known to address a bucket.
    pub(super) host: &'a str,
    /// The decoded path, without its first slash.
    pub(super) key: &'a str,
    /// The query, which is still encoded.
    pub(super) query: Option<&'a str>,
}

impl RequestedUrl<'_> {
    /// Returns the absolute URL to which `rule` redirects. The rule must match the key.
    pub(super) fn redirected(&self, rule: &RoutingRule) -> String {
        let prefix = rule.key_prefix.as_deref().unwrap_or_default();
        let (replacement, rest) = match &rule.replacement {
            None => ("", self.key),
            Some(KeyReplacement::Key(key)) => (key.as_str(), ""),
            Some(KeyReplacement::Prefix(new)) => {
                (new.as_str(), self.key.strip_prefix(prefix).unwrap_or(self.key))
            }
        };
        let url = format!(
            "{}://{}/{}{}",
            rule.protocol.unwrap_or(self.protocol).scheme(),
            rule.host.as_deref().unwrap_or(self.host),
            utf8_percent_encode(replacement, NOT_IN_URL),
            percent::encode_path(rest)
        );
        if replacement.contains(['?', '#']) { url } else { self.with_query(url) }
    }

    /// Returns the relative URL of the directory that has the name of the key.
    pub(super) fn with_trailing_slash(&self) -> String {
        let path = percent::encode_path(self.key);
        self.with_query(match path.strip_prefix('/') {
            // A browser would read the text after two slashes as a host name.
            Some(rest) => format!("/%2F{rest}/"),
            None => format!("/{path}/"),
        })
    }

    fn with_query(&self, url: String) -> String {
        match self.query.filter(|query| !query.is_empty()) {
            Some(query) => format!("{url}?{}", utf8_percent_encode(query, NOT_IN_URL)),
            None => url,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RequestedUrl;
    use quorate_registry::settings::{KeyReplacement, RoutingRule, WebsiteProtocol};

    fn url<'a>(key: &'a str, query: Option<&'a str>) -> RequestedUrl<'a> {
        RequestedUrl { protocol: WebsiteProtocol::Http, host: "site.test:81", key, query }
    }

    fn replacing(replacement: KeyReplacement) -> RoutingRule {
        let (key_prefix, replacement) = (Some("old/".to_owned()), Some(replacement));
        RoutingRule { key_prefix, replacement, ..RoutingRule::default() }
    }

    #[test]
    fn a_rule_changes_only_the_parts_that_it_specifies() {
        let requested = url("old/a b", Some("q=1"));
        let elsewhere = RoutingRule {
            host: Some("other.test".into()),
            protocol: Some(WebsiteProtocol::Https),
            ..RoutingRule::default()
        };
        for (rule, expected) in [
            (elsewhere, "https://other.test/old/a%20b?q=1"),
            (replacing(KeyReplacement::Prefix("new/".into())), "http://site.test:81/new/a%20b?q=1"),
            (replacing(KeyReplacement::Prefix("#!/".into())), "http://site.test:81/#!/a%20b"),
            (replacing(KeyReplacement::Key("é\n".into())), "http://site.test:81/%C3%A9%0A?q=1"),
        ] {
            assert_eq!(requested.redirected(&rule), expected);
        }
    }

    #[test]
    fn a_directory_redirect_stays_on_the_same_host() {
        assert_eq!(url("a/b", Some("q")).with_trailing_slash(), "/a/b/?q");
        assert_eq!(url("/other.test", None).with_trailing_slash(), "/%2Fother.test/");
        assert_eq!(url("\\other.test", None).with_trailing_slash(), "/%5Cother.test/");
    }

    #[test]
    fn empty_query_adds_no_question_mark() {
        assert_eq!(url("a", Some("")).with_query("/b".to_owned()), "/b");
    }
}

//! CORS rules, which control the cross-origin requests that browsers may send to a bucket.

use serde::{Deserialize, Serialize};

/// One rule (`CORSRule`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsRule {
    /// Optional ID chosen by the bucket owner.
    pub id: Option<String>,
    /// Allowed origins, in which `*` is a wildcard.
    pub origins: Vec<String>,
    /// Allowed methods, in uppercase.
    pub methods: Vec<String>,
    /// Allowed request headers, each with at most one `*`.
    pub headers: Vec<String>,
    /// Response headers that scripts may read.
    pub exposed: Vec<String>,
    /// Time in seconds for which browsers may cache the preflight response.
    pub max_age: Option<u32>,
}

/// Cross-origin request, or the request that a preflight describes.
#[derive(Clone, Debug)]
pub struct CorsRequest<'a> {
    /// Origin of the page.
    pub origin: &'a str,
    /// HTTP method of the request.
    pub method: &'a str,
    /// Names of the request headers.
    pub headers: Vec<&'a str>,
}

impl CorsRule {
    /// Returns whether this rule allows the request.
    #[must_use]
    pub fn allows(&self, request: &CorsRequest<'_>) -> bool {
        let allowed = |header: &&str| {
            let header = header.to_ascii_lowercase();
            self.headers.iter().any(|rule| matches_wildcard(&rule.to_ascii_lowercase(), &header))
        };
        self.origins.iter().any(|rule| matches_wildcard(rule, request.origin))
            && self.methods.iter().any(|method| method == request.method)
            && request.headers.iter().all(allowed)
    }

    /// Returns whether this rule allows every origin, in which case the response need not name one.
    #[must_use]
    pub fn is_for_all(&self) -> bool {
        self.origins.iter().any(|origin| origin == "*")
    }
}

/// Returns whether `text` matches a pattern in which each `*` stands for any characters.
fn matches_wildcard(rule: &str, text: &str) -> bool {
    let Some((start, rest)) = rule.split_once('*') else { return rule == text };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = text.strip_prefix(start).and_then(|it| it.strip_suffix(end)) else {
        return false;
    };
    middle.split('*').try_fold(inner, |rest, part| rest.split_once(part).map(|it| it.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::{CorsRequest, CorsRule, matches_wildcard};

    #[test]
    fn wildcard_matches_any_string_including_empty() {
        for (rule, text, expected) in [
            ("*suffix", "foo.suffix", true),
            ("*suffix", "foo.suffix.get", false),
            ("start*end", "startend", true),
            ("start*end", "start12end", true),
            ("start*end", "0start12end", false),
            ("aba*aba", "aba", false),
            ("prefix*", "prefix", true),
            ("http://a.example", "http://a.example", true),
            ("http://a.example", "http://A.example", false),
        ] {
            assert_eq!(matches_wildcard(rule, text), expected, "{rule} {text}");
        }
    }

    #[test]
    fn every_header_must_be_allowed_case_insensitively() {
        let rule = CorsRule {
            origins: vec!["*".into()],
            methods: vec!["GET".into()],
            headers: vec!["X-Amz-*".into(), "content-type".into()],
            ..CorsRule::default()
        };
        let is_allowed = |method, headers: &[&'static str]| {
            let headers = headers.to_vec();
            rule.allows(&CorsRequest { origin: "http://a", method, headers })
        };

        assert!(is_allowed("GET", &["x-amz-date", "Content-Type"]));
        assert!(is_allowed("GET", &[]));
        assert!(!is_allowed("GET", &["x-amz-date", "range"]));
        assert!(!is_allowed("PUT", &[]));
    }
}

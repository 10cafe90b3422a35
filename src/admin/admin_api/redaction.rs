//! Removal of credentials from the URLs in settings and error messages.

/// The placeholder for a secret.
pub const HIDDEN: &str = "(hidden)";

/// Hides the user information, the query and the fragment of every URL in `text`. JSON stays valid,
/// because a URL ends before a quote or a backslash.
#[must_use]
pub fn redact_urls(mut text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    while let Some((before, rest)) = text.split_once("://") {
        let end = rest.find(|c: char| c.is_whitespace() || c == '"' || c == '\\');
        let (url, after) = rest.split_at(end.unwrap_or(rest.len()));
        redacted.extend([before, "://", &redact_after_scheme(url)]);
        text = after;
    }
    redacted + text
}

fn redact_after_scheme(url: &str) -> String {
    let (address, query) = match url.split_once(['?', '#']) {
        // The text before the `?` could be the start of a password that was not escaped.
        Some((_, query)) if query.contains('@') => return HIDDEN.to_owned(),
        Some((address, _)) => (address, format!("?{HIDDEN}")),
        None => (url, String::new()),
    };
    match address.rsplit_once('@') {
        Some((_, host)) => format!("{HIDDEN}@{host}{query}"),
        None => format!("{address}{query}"),
    }
}

#[cfg(test)]
mod tests {
    use super::redact_urls;

    #[test]
    fn credentials_are_hidden_and_other_text_is_kept() {
        for (text, expected) in [
            ("is a@b at https://host:1/path up?", "is a@b at https://host:1/path up?"),
            ("https://me:p@s/s@host/path", "https://(hidden)@host/path"),
            ("http://a?key=s or ldap://s@b#s", "http://a?(hidden) or ldap://(hidden)@b?(hidden)"),
            ("http://me:pa?ss@host", "http://(hidden)"),
            (r#"["\"http://a?s\"","é://"]"#, r#"["\"http://a?(hidden)\"","é://"]"#),
        ] {
            assert_eq!(redact_urls(text), expected);
        }
    }
}

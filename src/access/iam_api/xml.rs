//! Writer for the XML responses of the query APIs.

use std::fmt::Display;

use http::{HeaderValue, Response, StatusCode, header};

use quorate_base::env::UnixMillis;
use quorate_network::signature::{dates, percent};

/// A sequence of XML elements. All text is escaped when it is added.
#[derive(Default)]
pub(super) struct Xml(String);

impl Xml {
    /// Creates an empty sequence.
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Appends an element with text. Characters that XML 1.0 forbids are replaced with U+FFFD.
    pub(super) fn text(self, name: &'static str, value: impl Display) -> Self {
        let mut escaped = String::new();
        for character in value.to_string().chars() {
            match character {
                '&' => escaped.push_str("&amp;"),
                '<' => escaped.push_str("&lt;"),
                '>' => escaped.push_str("&gt;"),
                '\r' => escaped.push_str("&#xd;"),
                '\t' | '\n' => escaped.push(character),
                '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => escaped.push('\u{fffd}'),
                _ => escaped.push(character),
            }
        }
        self.element(name, Self(escaped))
    }

    /// Appends an element with text if there is a value.
    pub(super) fn optional(self, name: &'static str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.text(name, value),
            None => self,
        }
    }

    /// Appends an element with a time in ISO 8601 format.
    pub(super) fn date(self, name: &'static str, time: UnixMillis) -> Self {
        self.text(name, dates::iso_seconds(time))
    }

    /// Appends an element with a policy document, which IAM sends percent-encoded.
    pub(super) fn document(self, name: &'static str, text: &str) -> Self {
        let mut encoded = String::new();
        percent::encode_component(&mut encoded, text);
        self.element(name, Self(encoded))
    }

    /// Appends an element that contains `children`.
    pub(super) fn element(mut self, name: &'static str, children: Self) -> Self {
        self.0.extend(["<", name, ">", children.0.as_str(), "</", name, ">"]);
        self
    }

    /// Appends a list, in which each item is a `member` element.
    pub(super) fn members(self, name: &'static str, items: impl IntoIterator<Item = Self>) -> Self {
        let list = items.into_iter().fold(Self::new(), |list, item| list.element("member", item));
        self.element(name, list)
    }

    /// Appends a list of strings.
    pub(super) fn strings(
        self,
        name: &'static str,
        items: impl IntoIterator<Item = impl Display>,
    ) -> Self {
        let list = items.into_iter().fold(Self::new(), |list, item| list.text("member", item));
        self.element(name, list)
    }

    /// Returns the elements as text.
    pub(super) fn into_string(self) -> String {
        self.0
    }
}

/// Builds an HTTP response whose document has the element `root` with the given contents.
pub(super) fn response(
    status: StatusCode,
    root: &str,
    namespace: &str,
    contents: Xml,
) -> Response<axum::body::Body> {
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<{root} xmlns=\"{namespace}\">{}</{root}>",
        contents.into_string()
    );
    let mut response = Response::new(axum::body::Body::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    // Responses can contain secret keys, and a client may send its request with GET.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns the contents of a successful response to `action`.
pub(super) fn success(action: &str, result: Xml, request_id: &str) -> Xml {
    Xml(format!("<{action}Result>{}</{action}Result>", result.0))
        .element("ResponseMetadata", Xml::new().text("RequestId", request_id))
}

#[cfg(test)]
mod tests {
    use super::Xml;

    #[test]
    fn text_cannot_become_markup() {
        let xml = Xml::new().text("A", "</A>&\0").document("B", "{\"a\": \"<+>\"}");

        assert_eq!(
            xml.into_string(),
            "<A>&lt;/A&gt;&amp;\u{fffd}</A><B>%7B%22a%22%3A%20%22%3C%2B%3E%22%7D</B>"
        );
    }
}

//! The XML responses of the query APIs, with their forms of dates, policies and lists.

use std::fmt::Display;

use http::{HeaderValue, Response, StatusCode, header};

use quorate_base::env::UnixMillis;
use quorate_network::signature::{dates, percent};
use quorate_network::xml::{self, is_forbidden};

/// A sequence of XML elements. All text is escaped when it is added.
#[derive(Default)]
pub(super) struct Xml(xml::Xml);

impl Xml {
    /// Creates an empty sequence.
    pub(super) fn new() -> Self {
        Self::default()
    }

    /// Appends an element with text. Characters that XML 1.0 forbids are replaced with U+FFFD.
    pub(super) fn text(mut self, name: &'static str, value: impl Display) -> Self {
        self.0.text(name, &value.to_string().replace(is_forbidden, "\u{fffd}"));
        self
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
        self.text(name, encoded)
    }

    /// Appends an element that contains `children`.
    pub(super) fn element(mut self, name: &str, children: Self) -> Self {
        self.0.element(name, children.0);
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
    #[cfg(test)]
    pub(super) fn into_string(self) -> String {
        self.0.finish()
    }
}

/// Builds an HTTP response whose document has the element `root` with the given contents.
pub(super) fn response(
    status: StatusCode,
    root: &str,
    namespace: &str,
    contents: Xml,
) -> Response<axum::body::Body> {
    let document = contents.0.inside(root, namespace).into_bytes();
    let mut response = Response::new(axum::body::Body::from(document));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    // Responses can contain secret keys, and a client may send its request with GET.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns the contents of a successful response to `action`.
pub(super) fn success(action: &str, result: Xml, request_id: &str) -> Xml {
    Xml::new()
        .element(&format!("{action}Result"), result)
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

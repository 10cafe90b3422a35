//! The success response to a form upload.

use std::collections::BTreeMap;

use axum::body::Body;
use http::{StatusCode, Uri, header};

use crate::s3::percent;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_network::xml::Xml;

/// The kind of success response that a form requests.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FormResponse {
    /// A redirect to this URL.
    Redirect(String),
    /// Status 200, 204, or 201 with a `PostResponse` document.
    Status(StatusCode),
}

impl FormResponse {
    /// Reads the requested response from the form fields. As in AWS, an invalid value is treated as
    /// absent.
    pub(super) fn from_fields(fields: &BTreeMap<String, String>) -> Self {
        let url = fields.get("success_action_redirect").or_else(|| fields.get("redirect"));
        let absolute = |url: &&String| {
            let uri = url.parse::<Uri>().ok();
            uri.is_some_and(|uri| uri.scheme().is_some() && uri.authority().is_some())
        };
        if let Some(url) = url.filter(absolute) {
            return Self::Redirect(url.clone());
        }
        Self::Status(match fields.get("success_action_status").map(String::as_str) {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        })
    }

    /// Converts `response`, the response to the PutObject request `put`, into the response to the
    /// form.
    pub(crate) fn render(self, put: &Request, mut response: Reply) -> Reply {
        let etag = response.headers().get(header::ETAG).and_then(|etag| etag.to_str().ok());
        let etag = etag.unwrap_or_default().to_owned();
        let (bucket, key) =
            (put.bucket.as_deref().unwrap_or_default(), put.key.as_deref().unwrap_or_default());
        match self {
            Self::Redirect(url) => {
                let mut target = url;
                let pairs = [("bucket", bucket), ("key", key), ("etag", etag.as_str())];
                for (name, value) in pairs {
                    target.push(if target.contains('?') { '&' } else { '?' });
                    target.push_str(name);
                    target.push('=');
                    percent::encode_component(&mut target, value);
                }
                *response.status_mut() = StatusCode::SEE_OTHER;
                reply::set(&mut response, "location", &target);
            }
            Self::Status(status) => {
                let location = reply::location(put);
                reply::set(&mut response, "location", &location);
                *response.status_mut() = status;
                if status == StatusCode::CREATED {
                    let mut xml = Xml::bare("PostResponse");
                    xml.text("Location", &location).text("Bucket", bucket).text("Key", key);
                    xml.text("ETag", &etag);
                    reply::set(&mut response, "content-type", "application/xml");
                    *response.body_mut() = Body::from(xml.finish());
                }
            }
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use axum::body::Body;
    use http::{Response, StatusCode};
    use http_body_util::BodyExt as _;

    use super::FormResponse;
    use crate::s3::reply::Reply;
    use crate::s3::request::Request;

    fn respond(name: &str, value: &str) -> Reply {
        let put = http::Request::put("/b/a%20%26").header("host", "h").body(()).unwrap();
        let put = Request::parse(put.into_parts().0, &[]).unwrap();
        let response = Response::builder().header("etag", "\"e\"").body(Body::empty()).unwrap();
        let fields = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        FormResponse::from_fields(&fields).render(&put, response)
    }

    #[test]
    fn the_browser_is_redirected_to_the_requested_url() {
        for (url, expected) in [
            ("http://x/done", "http://x/done?bucket=b&key=a%20%26&etag=%22e%22"),
            ("https://x/?a=b", "https://x/?a=b&bucket=b&key=a%20%26&etag=%22e%22"),
        ] {
            let reply = respond("success_action_redirect", url);

            assert_eq!(reply.status(), StatusCode::SEE_OTHER);
            assert_eq!(reply.headers()["location"], expected);
        }
        assert_eq!(respond("success_action_redirect", "nonsense").status(), StatusCode::NO_CONTENT);
    }

    #[tokio::test]
    async fn an_invalid_status_defaults_to_204() {
        for (status, expected) in [("200", 200), ("201", 201), ("204", 204), ("404", 204)] {
            assert_eq!(respond("success_action_status", status).status().as_u16(), expected);
        }
        let body = respond("success_action_status", "201").into_body().collect().await.unwrap();
        let text = String::from_utf8(body.to_bytes().to_vec()).unwrap();
        assert!(text.contains("<Location>http://h/b/a%20%26</Location>"), "{text}");
        assert!(text.contains("<Key>a &amp;</Key><ETag>&quot;e&quot;</ETag>"), "{text}");
    }
}

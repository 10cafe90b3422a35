//! Tests of the S3 client against scripted responses.

use std::sync::Arc;

use http::{HeaderMap, Request, Response};
use parking_lot::Mutex;
use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

use quorate_macros::boxed;

use crate::client::outbound::{Outbound, OutboundBody, full_body};
use crate::client::{Credentials, Endpoint, TransportError, encode_component};
use quorate_base::env::OsClock;

use super::listing::{object_page, version_page};
use super::{ListQuery, RemoteError, S3Client, XmlElement};

/// An endpoint that always sends the same response.
struct Scripted {
    status: u16,
    body: String,
    uris: Mutex<Vec<String>>,
}

#[boxed]
impl Outbound for Scripted {
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        self.uris.lock().push(request.uri().to_string());
        let mut response = Response::builder().status(self.status).header("content-length", "10");
        if request.headers().contains_key("range") {
            response = response.header("etag", "e");
        }
        Ok(response.body(full_body(self.body.clone())).unwrap())
    }
}

fn client(status: u16, body: &str) -> (S3Client, Arc<Scripted>) {
    let script = Arc::new(Scripted { status, body: body.to_owned(), uris: Mutex::default() });
    let endpoint = Endpoint::of(&"http://127.0.0.1:9".parse().unwrap()).unwrap();
    let [access_key_id, secret_access_key, region] = ["id", "secret", "region"].map(String::from);
    let credentials = Credentials { access_key_id, secret_access_key, region };
    let (outbound, clock) = (Arc::clone(&script) as Arc<dyn Outbound>, Arc::new(OsClock::new()));
    (S3Client::new(outbound, clock, endpoint, "b", credentials), script)
}

fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>a&#10;b</Message></Error>")
}

fn listing(key: &str) -> String {
    format!(
        "<ListBucketResult><IsTruncated>false</IsTruncated><Contents><Key>{}</Key><Size>1</Size>\
         <ETag>&quot;e&quot;</ETag><LastModified>2020-01-01T00:00:00.5Z</LastModified></Contents>\
         <EncodingType>url</EncodingType></ListBucketResult>",
        encode_component(key)
    )
}

#[tokio::test]
async fn keys_are_sent_without_normalisation() {
    let (client, script) = client(204, "");

    client.delete_object("/a/../b c+?", None).await.unwrap();

    assert_eq!(*script.uris.lock(), ["http://127.0.0.1:9/b//a/../b%20c%2B%3F"]);
}

#[tokio::test]
async fn only_a_rejection_of_the_object_is_permanent() {
    for (status, code, is_retryable) in [
        (403, "SignatureDoesNotMatch", true),
        (404, "NoSuchBucket", true),
        (400, "AuthorizationHeaderMalformed", true),
        (307, "TemporaryRedirect", true),
        (400, "KeyTooLongError", false),
        (501, "NotImplemented", true),
        (400, "ExpiredToken", true),
        (413, "EntityTooLarge", false),
        (413, "", true),
    ] {
        let failure = client(status, &error(code)).0.delete_object("k", None).await.unwrap_err();

        assert_eq!((failure.code(), failure.is_retryable()), (code, is_retryable));
        assert!(!failure.to_string().contains('\n'));
    }
}

#[tokio::test]
async fn an_error_document_with_status_200_is_a_failure() {
    let (client, _) = client(200, &format!("  {}", error("InternalError")));

    let failure = client.complete_upload("k", "id", &[], HeaderMap::new()).await.unwrap_err();

    assert_eq!(failure.code(), "InternalError");
}

#[tokio::test]
async fn a_response_that_ignores_the_request_is_rejected() {
    let (client, _) = client(200, "<html>Welcome</html>");

    let listed = client.list_objects(ListQuery::default()).await;
    let ranged = client.get_object("k", Some(2..4), HeaderMap::new()).await;

    assert!(matches!(listed, Err(RemoteError::Malformed(_))));
    assert!(matches!(ranged, Err(RemoteError::Malformed(_))));
}

#[tokio::test]
async fn a_success_status_alone_confirms_nothing() {
    for body in ["", "<html>Sign in</html>"] {
        let (client, _) = client(200, body);

        let failures = [
            client.put_object("k", HeaderMap::new(), full_body("x"), 1).await.err(),
            client.delete_object("k", None).await.err(),
            client.head_object("k", None).await.err(),
        ];

        assert!(failures.iter().all(|it| *it == Some(RemoteError::foreign())), "{failures:?}");
    }
    assert!(client(200, "<html>Sign in</html>").0.put_tags("k", None, &[]).await.is_err());
}

proptest! {
    #[test]
    fn any_key_survives_a_listing(key in ".{1,20}") {
        let page = object_page(&XmlElement::parse(listing(&key).as_bytes()).unwrap()).unwrap();

        prop_assert_eq!((&page.objects[0].key, page.objects[0].etag.as_str()), (&key, "e"));
    }

    #[test]
    fn a_truncated_or_corrupt_listing_never_panics(at in any::<usize>(), byte in any::<u8>()) {
        let mut document = listing("a b").into_bytes();
        let at = at % document.len();
        prop_assert!(XmlElement::parse(&document[..at]).is_err());

        document[at] = byte;
        if let Ok(root) = XmlElement::parse(&document) {
            drop((object_page(&root), version_page(&root)));
        }
    }
}

//! Fuzz targets for the XML documents and continuation tokens of S3 operations.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::listing::{decode_token, encode_token};
use super::{
    bucket_cors, bucket_encryption, bucket_logging, bucket_notification, bucket_website,
    complete_upload, create_bucket, delete_objects, lock_configuration, object_lock,
    ownership_controls, public_access_block, versioning,
};
use crate::s3::error::S3Error;
use crate::s3::features::acl::RequestedAcl;
use crate::s3::features::event_filters;
use crate::s3::features::lifecycle;
use crate::s3::features::tagging;
use quorate_base::codec::Crc32c;
use quorate_fuzz::Target;
use quorate_registry::OwnerId;
use quorate_registry::settings::NotificationRule;

/// Parses `input` with each operation's XML parser. Returns the error codes, with an empty string
/// for success.
pub(in crate::s3) fn documents(input: &[u8]) -> [&'static str; 15] {
    fn error_code<T>(read: Result<T, S3Error>) -> &'static str {
        read.err().map_or("", |error| error.code.text())
    }
    let owner = OwnerId("o".to_owned());
    [
        error_code(complete_upload::parse(input)),
        error_code(delete_objects::parse(input)),
        error_code(create_bucket::configuration(input, "us-east-1")),
        error_code(bucket_cors::parse(input)),
        error_code(bucket_encryption::parse(input)),
        error_code(bucket_logging::parse(input)),
        error_code(bucket_notification::parse(input)),
        error_code(public_access_block::parse(input)),
        error_code(ownership_controls::parse(input)),
        error_code(tagging::from_document(input, 10)),
        error_code(RequestedAcl::from_document(input, &owner)),
        error_code(lifecycle::parse(input)),
        error_code(lock_configuration::parse(input)),
        error_code(object_lock::parse_retention(input)),
        error_code(versioning::parse(input)),
    ]
}

/// Fuzzes continuation tokens with valid and invalid checksums.
pub(in crate::s3) fn tokens() {
    let corpus = [&b"photos/1"[..], b"", &[0, 0xff, 1]].map(encode_token);
    Target::text("listing tokens", corpus, ["=", "-", "_", "AA", "é"]).run(|input| {
        let position = std::str::from_utf8(input).ok().and_then(|text| decode_token(text).ok());
        if let Some(position) = &position {
            assert_eq!(decode_token(&encode_token(position)).as_ref().ok(), Some(position));
        }
        let forged = [&[1][..], &Crc32c::of(input).0.to_le_bytes(), input].concat();
        let decoded = decode_token(&URL_SAFE_NO_PAD.encode(forged));
        assert!(decoded.is_ok_and(|position| position == input));
        position.is_some().to_string()
    });
}

/// Fuzzes website configurations. Every accepted configuration must survive a round trip.
pub(in crate::s3) fn websites() {
    let corpus = [
        "<RedirectAllRequestsTo><HostName>a.test</HostName><Protocol>https</Protocol>\
         </RedirectAllRequestsTo>",
        "<IndexDocument><Suffix>index.html</Suffix></IndexDocument><ErrorDocument><Key>e</Key>\
         </ErrorDocument><RoutingRules><RoutingRule><Condition><KeyPrefixEquals>a/</KeyPrefixEquals>\
         <HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals></Condition><Redirect>\
         <HttpRedirectCode>302</HttpRedirectCode><ReplaceKeyPrefixWith>b/</ReplaceKeyPrefixWith>\
         </Redirect></RoutingRule></RoutingRules>",
    ];
    let corpus = corpus.map(|it| format!("<WebsiteConfiguration>{it}</WebsiteConfiguration>"));
    let words = ["<Redirect/>", "<Condition/>", "<ReplaceKeyWith/>", "&amp;", "&#10;", "/", "é"];
    Target::text("website configurations", corpus, words).run(|input| {
        match bucket_website::parse(input) {
            Ok(website) => {
                let rendered = bucket_website::document(&website).finish();
                // XML cannot represent every character that the parser accepts literally.
                if !rendered.contains("&#x") {
                    assert_eq!(bucket_website::parse(rendered.as_bytes()).ok(), Some(website));
                }
                String::new()
            }
            Err(error) => error.code.text().to_owned(),
        }
    });
}

/// An accepted pattern leaves no wildcard in the stored filter, and reads back unchanged.
#[test]
fn event_filter_patterns() {
    let corpus = ["in/*\n*.jpg", "a\nb"].map(str::to_owned);
    Target::text("event filters", corpus, ["*", "?", "\n", "é"]).run(|input| {
        let text = String::from_utf8_lossy(input);
        let (prefix, suffix) = text.split_once('\n').unwrap_or_default();
        let rule =
            NotificationRule { prefix: prefix.into(), suffix: suffix.into(), ..<_>::default() };
        let Ok(stored) = event_filters::to_stored(rule.clone(), &[], "MinIO ") else {
            return "rejected".to_owned();
        };
        assert!(!stored.prefix.contains('*') && !stored.suffix.contains('*'), "{stored:?}");
        assert_eq!(event_filters::as_written(&stored), rule);
        format!("{:?}", stored.spelling)
    });
}

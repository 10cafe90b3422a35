//! Fuzz targets for S3 requests: headers, XML documents, ranges, conditions, tokens and chunked
//! bodies.

use http::HeaderMap;

use super::features::cors;
use super::operation::Operation;
use super::request::Request;
use super::request::conditions;
use super::request::range;
use crate::s3::body::{BodyExpectations, BodyKind};
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{ObjectRecord, ObjectSettings};
use quorate_fuzz::{Target, parse_request_headers};
use quorate_network::signature::Payload;
use quorate_registry::settings::StorageClass;

const REQUESTS: [&str; 16] = [
    "GET /?max-buckets=10&prefix=a\nhost: s3.example.org",
    "PUT /bucket\nhost: s3.example.org\nx-amz-bucket-region: us-east-1\nx-quorate-copies: 3",
    "GET /bucket?list-type=2&prefix=a%2F&delimiter=%2F&max-keys=100&start-after=b&fetch-owner=true\n\
     host: s3.example.org",
    "GET /bucket?marker=x&encoding-type=url\nhost: s3.example.org",
    "GET /bucket?versions&key-marker=a&version-id-marker=null\nhost: s3.example.org",
    "GET /bucket?uploads&key-marker=a&upload-id-marker=0123\nhost: s3.example.org",
    "PUT /bucket/key\nhost: s3.example.org\ncontent-length: 5\ncontent-md5: \
     1B2M2Y8AsgTpgAmY7PhCfg==\nx-amz-meta-a: b\ncontent-type: text/plain\nx-quorate-level: quorum",
    "PUT /key\nhost: bucket.s3.example.org\ncontent-length: 5\nx-amz-checksum-crc32: AAAAAA==\n\
     if-none-match: *",
    "GET /bucket/key?response-content-type=text%2Fplain&partNumber=1&versionId=null\n\
     host: s3.example.org\nrange: bytes=0-9\nif-match: \"etag\"\nif-modified-since: Fri, 24 May 2013 \
     00:00:00 GMT",
    "PUT /bucket/key\nhost: s3.example.org\nx-amz-copy-source: /other/a%20key?versionId=null\n\
     x-amz-metadata-directive: REPLACE\nx-amz-copy-source-if-match: x",
    "POST /bucket/key?uploads\nhost: s3.example.org\nx-amz-checksum-algorithm: SHA256\n\
     x-amz-checksum-type: COMPOSITE",
    "PUT /bucket/key?partNumber=10000&uploadId=00112233445566778899aabbccddeeff\n\
     host: s3.example.org\ncontent-length: 5242880\nx-amz-trailer: x-amz-checksum-crc32c\n\
     x-amz-decoded-content-length: 5242880\ncontent-encoding: aws-chunked,gzip",
    "GET /bucket/key?uploadId=00112233445566778899aabbccddeeff&max-parts=5&part-number-marker=1\n\
     host: s3.example.org",
    "POST /bucket?delete\nhost: s3.example.org\nx-amz-sdk-checksum-algorithm: CRC32",
    "GET /bucket/key?attributes\nhost: s3.example.org\nx-amz-object-attributes: ETag,ObjectParts\n\
     x-amz-max-parts: 3",
    "OPTIONS /bucket/key\nhost: s3.example.org\norigin: x\naccess-control-request-method: GET",
];

const DICTIONARY: [&str; 28] = [
    "?acl",
    "?policy",
    "?versioning",
    "&",
    "=",
    "%",
    "%2F",
    "%00",
    "%ff",
    "/",
    "//",
    "..",
    "\n",
    "content-length: ",
    "18446744073709551616",
    "-1",
    "2147483648",
    "x-amz-acl: private\n",
    "x-amz-meta-é: ü\n",
    "range: bytes=-0\n",
    "transfer-encoding: chunked\n",
    "aws-chunked",
    "x-amz-decoded-content-length: 0\n",
    "uploadId=",
    "partNumber=0",
    "x-amz-checksum-sha256: ",
    "é",
    "\u{fffd}",
];

#[test]
fn request_headers() {
    let domains = ["s3.example.org".to_owned()];
    Target::text("request headers", REQUESTS.map(str::to_owned), DICTIONARY).run(|input| {
        let Some(parts) = parse_request_headers(input) else { return "invalid request".to_owned() };
        let mut request = match Request::parse(parts, &domains) {
            Ok(request) => request,
            Err(error) => return error.code.text().to_owned(),
        };
        request.adopt_presigned_headers();
        if cors::is_preflight(&request) {
            return format!(
                "preflight {}",
                cors::CrossOriginRequest::from_request(&request).is_some()
            );
        }
        let framed = Payload::Chunked { signer: None, trailers: true };
        let mut outcome = String::new();
        for payload in [Payload::Unsigned, framed] {
            for content in [BodyKind::Bytes, BodyKind::Document, BodyKind::Completion] {
                outcome = match BodyExpectations::from_request(&request, &payload, content) {
                    Ok(expectations) => expectations.has_checksum().to_string(),
                    Err(error) => error.code.text().to_owned(),
                };
            }
        }
        match Operation::parse(&request) {
            Ok(operation) => {
                let level = operation.requested_level(&request).is_ok();
                let served = operation.reject_unsupported_headers(&request).is_ok();
                format!(
                    "{} {level} {served} {outcome} {:?}",
                    operation.name(),
                    operation.copy_source().is_some()
                )
            }
            Err(error) => format!("{} {outcome}", error.code.text()),
        }
    });
}

const DOCUMENTS: [&str; 16] = [
    "<CompletedMultipartUpload><Part><PartNumber>1</PartNumber><ETag>b</ETag></Part>\
     </CompletedMultipartUpload>",
    "<LifecycleConfiguration><Rule><Filter><Prefix/></Filter><Prefix>a</Prefix><Status>Enabled\
     </Status><NoncurrentVersionExpiration><NewerNoncurrentVersions>3</NewerNoncurrentVersions>\
     </NoncurrentVersionExpiration></Rule></LifecycleConfiguration>",
    "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms\
     </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
    "<?xml version=\"1.0\"?><CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
     <Part><ETag>&quot;a&#34;</ETag><PartNumber>1</PartNumber><ChecksumCRC32>AAAA</ChecksumCRC32></Part>\
     <Part><PartNumber>2</PartNumber><ETag>b</ETag></Part></CompleteMultipartUpload>",
    "<Delete><Object><Key>a&amp;b</Key></Object><Object><Key><![CDATA[c]]></Key><VersionId>null\
     </VersionId></Object><Quiet>true</Quiet></Delete>",
    "<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint>\
     </CreateBucketConfiguration>",
    "<s3:Delete xmlns:s3='x'><!-- c --><s3:Object/><?p i?></s3:Delete>",
    "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
    "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
     <MaxAgeSeconds>5</MaxAgeSeconds></CORSRule></CORSConfiguration>",
    "<AccessControlPolicy><Owner><ID>o</ID></Owner><AccessControlList><Grant><Grantee><ID>a</ID>\
     </Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>",
    "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>",
    "<LifecycleConfiguration><Rule><ID>a</ID><Status>Enabled</Status><Filter><And><Prefix>a</Prefix><Tag>\
     <Key>b</Key><Value/></Tag></And></Filter><Expiration><Days>5</Days></Expiration></Rule>\
     </LifecycleConfiguration>",
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
     <Mode>GOVERNANCE</Mode><Days>5</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
    "<BucketLoggingStatus><LoggingEnabled><TargetBucket>logs</TargetBucket><TargetPrefix>a/</TargetPrefix>\
     <TargetObjectKeyFormat><PartitionedPrefix><PartitionDateSource>EventTime</PartitionDateSource>\
     </PartitionedPrefix></TargetObjectKeyFormat></LoggingEnabled></BucketLoggingStatus>",
    "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate></Retention>",
    "<VersioningConfiguration><MfaDelete>Disabled</MfaDelete><Status>Enabled</Status>\
     </VersioningConfiguration>",
];

const MARKUP: [&str; 22] = [
    "<a>",
    "</a>",
    "<Part>",
    "</Part>",
    "<Object>",
    "</Object>",
    "<![CDATA[",
    "]]>",
    "<!--",
    "-->",
    "<!DOCTYPE a [<!ENTITY b \"cccccccccccccccc\">]>",
    "&b;",
    "&#x10ffff;",
    "&#xd800;",
    "&#0;",
    "&lt;",
    "<?xml encoding='utf-16'?>",
    "<a/>",
    "xmlns:a='b'",
    "\u{feff}",
    "99999",
    "<a:b:c>",
];

#[test]
fn documents() {
    let corpus = DOCUMENTS.map(str::to_owned);
    Target::text("documents", corpus, MARKUP)
        .run(|input| format!("{:?}", super::ops::fuzz::documents(input)));
}

fn object(size: u64) -> ObjectRecord {
    ObjectRecord {
        key: Key::new("key").unwrap(),
        version: None,
        size,
        modified: UnixMillis(1_369_353_600_000),
        etag: "d41d8cd98f00b204e9800998ecf8427e".to_owned(),
        headers: Vec::new(),
        checksums: Vec::new(),
        parts: Vec::new(),
        lock: Default::default(),
        settings: ObjectSettings::default(),
        class: StorageClass::Glacier,
        encryption: None,
    }
}

const CONDITIONS: [&str; 8] = [
    "if-match",
    "if-none-match",
    "if-modified-since",
    "if-unmodified-since",
    "if-range",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-unmodified-since",
];

#[test]
fn ranges_and_conditions() {
    let corpus = [
        "bytes=0-9",
        "bytes=-5",
        "bytes=5-",
        "bytes=0-0,2-3",
        "\"d41d8cd98f00b204e9800998ecf8427e\"",
        "W/\"x\", *",
        "Fri, 24 May 2013 00:00:00 GMT",
    ];
    let words = ["bytes=", "-", ",", "\"", "*", "W/", "18446744073709551615", "0", " ", "é"];
    Target::text("ranges and conditions", corpus.map(str::to_owned), words).run(|input| {
        let mut outcome = String::new();
        if let Ok(value) = http::HeaderValue::from_bytes(input) {
            for name in CONDITIONS {
                let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.clone())]);
                let record = object(10);
                let copy = conditions::evaluate_copy_source(&headers, &record, record.modified);
                let applies = conditions::range_applies(&headers, &record);
                outcome += &format!(
                    "{:?}{copy:?}{applies}",
                    conditions::evaluate_read(&headers, &record, record.modified)
                );
            }
        }
        let Ok(text) = std::str::from_utf8(input) else { return outcome };
        for size in [0, 1, 10, u64::MAX] {
            if let range::RequestedRange::Part(part) = range::parse(text, size) {
                assert!(part.start < part.end && part.end <= size, "{part:?} of {size}");
            }
        }
        if let Some(part) = range::parse_exact(text) {
            assert!(part.start <= part.end);
            outcome.push('e');
        }
        outcome
    });
}

#[test]
fn checksums_in_headers() {
    let corpus = ["AAAAAA==", "1B2M2Y8AsgTpgAmY7PhCfg==", "SHA256", "crc64nvme"];
    Target::text("checksums", corpus.map(str::to_owned), ["=", "+", "/", "A", "é", "CRC32C"]).run(
        |input| {
            let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
            format!("{:?}", super::body::fuzz::widths(text))
        },
    );
}

#[test]
fn website_configurations() {
    super::ops::fuzz::websites();
}

#[test]
fn listing_tokens() {
    super::ops::fuzz::tokens();
}

#[test]
fn forms() {
    super::form::fuzz::forms();
}

#[test]
fn form_policies() {
    super::form::fuzz::policies();
}

#[test]
fn framed_bodies() {
    super::body::fuzz::framed_bodies();
}

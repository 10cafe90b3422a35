//! The record format of server access logs (S3 user guide, "Amazon S3 server access log format").
//!
//! A record has 26 fields that spaces separate. Text from a client is percent-encoded wherever it
//! could end a field or a line.
//!
//! The requester is the owner ID for a root key, and the ARN for a user or a session. The
//! turnaround time ends when the response headers are ready. DeleteObjects adds a
//! `BATCH.DELETE.OBJECT` record for each key, and a copy logs `REST.COPY.OBJECT_GET` or
//! `REST.COPY.PART_GET` at its source.

use std::fmt::Display;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::s3::{dates, percent};
use quorate_access::audit::{Api, Authentication, Event};
use quorate_base::env::UnixMillis;
use quorate_registry::BucketRecord;

/// The value of a field that is unknown or does not apply.
const ABSENT: &str = "-";
/// The characters that are encoded inside double quotes, in addition to all non-ASCII characters.
const QUOTED: &AsciiSet = &CONTROLS.add(b'"').add(b'\\');
/// The characters that are encoded in a field without quotes.
const BARE: &AsciiSet = &QUOTED.add(b' ');

const TIME: &str = "%d/%b/%Y:%T +0000";

/// The resource names that AWS uses for a sub-resource of a bucket and of an object.
const RESOURCES: [(&str, &str, &str); 24] = [
    ("accelerate", "ACCELERATE", "ACCELERATE"),
    ("acl", "ACL", "ACL"),
    ("annotation", "OBJECT_ANNOTATIONS", "OBJECT_ANNOTATIONS"),
    ("attributes", "OBJECT_ATTRIBUTES", "OBJECT_ATTRIBUTES"),
    ("cors", "CORS", "CORS"),
    ("default-storage-class", "DEFAULT_STORAGE_CLASS", "DEFAULT_STORAGE_CLASS"),
    ("delete", "MULTI_OBJECT_DELETE", "MULTI_OBJECT_DELETE"),
    ("encryption", "ENCRYPTION", "ENCRYPTION"),
    ("legal-hold", "LEGAL_HOLD", "LEGAL_HOLD"),
    ("lifecycle", "LIFECYCLE", "LIFECYCLE"),
    ("location", "LOCATION", "LOCATION"),
    ("logging", "LOGGING_STATUS", "LOGGING_STATUS"),
    ("notification", "NOTIFICATION", "NOTIFICATION"),
    ("object-lock", "OBJECT_LOCK_CONFIGURATION", "OBJECT_LOCK_CONFIGURATION"),
    ("ownershipControls", "OWNERSHIP_CONTROLS", "OWNERSHIP_CONTROLS"),
    ("policy", "BUCKETPOLICY", "BUCKETPOLICY"),
    ("policyStatus", "POLICY_STATUS", "POLICY_STATUS"),
    ("publicAccessBlock", "PUBLIC_ACCESS_BLOCK", "PUBLIC_ACCESS_BLOCK"),
    ("replication", "REPLICATION", "REPLICATION"),
    ("retention", "RETENTION", "RETENTION"),
    ("tagging", "TAGGING", "OBJECT_TAGGING"),
    ("versioning", "VERSIONING", "VERSIONING"),
    ("versions", "BUCKETVERSIONS", "BUCKETVERSIONS"),
    ("website", "WEBSITE", "WEBSITE"),
];

/// The fields in which the records of one request differ.
struct Subject<'a> {
    operation: &'a str,
    key: Option<&'a str>,
    version_id: Option<&'a str>,
    status: Option<u16>,
    error: Option<&'a str>,
    /// Whether the record describes the HTTP request itself, as opposed to one of its objects.
    is_request: bool,
}

/// Returns the records of a request to `bucket`: one for the request, and one for each key of a
/// DeleteObjects request.
pub(super) fn of_request(event: &Event, bucket: &BucketRecord) -> Vec<String> {
    let request = Subject {
        operation: &operation(event),
        key: event.key.as_deref(),
        version_id: event.version_id.as_deref(),
        status: event.status,
        error: event.error.as_deref(),
        is_request: true,
    };
    let mut records = vec![format_record(event, bucket, &request)];
    for object in &event.objects {
        let status = match object.error {
            None => event.status.map(|_| 204),
            Some("AccessDenied") => Some(403),
            Some(_) => None,
        };
        let entry = Subject {
            operation: "BATCH.DELETE.OBJECT",
            key: Some(&object.key),
            version_id: object.version_id.as_deref(),
            status,
            error: object.error,
            is_request: false,
        };
        records.push(format_record(event, bucket, &entry));
    }
    records
}

/// The object that a copy read.
pub(super) struct CopiedObject {
    pub(super) bucket: String,
    key: String,
    version_id: Option<String>,
}

impl CopiedObject {
    /// Returns the source of a copy request.
    pub(super) fn of(event: &Event) -> Option<Self> {
        let is_copy = matches!(event.operation.as_deref(), Some("CopyObject" | "UploadPartCopy"));
        let source = event.copy_source.as_deref().filter(|_| is_copy)?;
        let (path, version_id) = match source.split_once("?versionId=") {
            Some((path, version_id)) => (path, Some(version_id.to_owned())),
            None => (source, None),
        };
        let path = percent::decode(path).ok()?;
        let (bucket, key) = path.strip_prefix('/').unwrap_or(&path).split_once('/')?;
        Some(Self { bucket: bucket.to_owned(), key: key.to_owned(), version_id })
    }

    /// Returns the record for the log of the source bucket.
    pub(super) fn record(&self, event: &Event, bucket: &BucketRecord) -> String {
        let read = Subject {
            operation: &format!("{}_GET", operation(event)),
            key: Some(&self.key),
            version_id: self.version_id.as_deref(),
            status: event.status,
            error: event.error.as_deref(),
            is_request: false,
        };
        format_record(event, bucket, &read)
    }
}

/// Returns the operation in the form `REST.METHOD.RESOURCE`.
fn operation(event: &Event) -> String {
    let protocol = if event.api == Api::Website { "WEBSITE" } else { "REST" };
    let (method, resource) = match event.operation.as_deref().unwrap_or_default() {
        "CopyObject" => ("COPY", "OBJECT"),
        "UploadPartCopy" => ("COPY", "PART"),
        "UploadPart" => ("PUT", "PART"),
        "PostObject" => ("POST", "OBJECT"),
        "Preflight" => ("OPTIONS", "PREFLIGHT"),
        "CreateMultipartUpload" | "ListMultipartUploads" => (event.method.as_str(), "UPLOADS"),
        "CompleteMultipartUpload" | "AbortMultipartUpload" | "ListParts" => {
            (event.method.as_str(), "UPLOAD")
        }
        _ if event.api == Api::Website => (event.method.as_str(), "OBJECT"),
        _ => (event.method.as_str(), resource(event)),
    };
    format!("{protocol}.{method}.{resource}")
}

fn resource(event: &Event) -> &'static str {
    let pairs = event.query.as_deref().unwrap_or_default().split('&');
    let mut names = pairs.map(|pair| pair.split('=').next().unwrap_or_default());
    let listed = names.find_map(|name| RESOURCES.into_iter().find(|(other, ..)| *other == name));
    let (_, of_bucket, of_object) = listed.unwrap_or(("", "BUCKET", "OBJECT"));
    if event.key.is_some() { of_object } else { of_bucket }
}

fn bare(text: Option<&str>) -> String {
    utf8_percent_encode(text.filter(|text| !text.is_empty()).unwrap_or(ABSENT), BARE).to_string()
}

fn quoted(text: Option<&str>) -> String {
    format!("\"{}\"", utf8_percent_encode(text.unwrap_or(ABSENT), QUOTED))
}

fn shown(value: Option<impl Display>) -> String {
    value.map_or_else(|| ABSENT.to_owned(), |value| value.to_string())
}

/// Returns the canonical user ID of a root key, or the ARN of a user or session.
fn requester(event: &Event) -> Option<&str> {
    let identity = event.acting_as.as_ref().or(event.principal.as_ref())?;
    if identity.kind == "root" { identity.account.as_deref() } else { identity.arn.as_deref() }
}

fn request_line(event: &Event) -> String {
    let query = event.query.as_ref().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{} {}{query} {}", event.method, event.path, event.protocol)
}

fn format_record(event: &Event, bucket: &BucketRecord, subject: &Subject<'_>) -> String {
    let time = dates::utc(UnixMillis(event.time)).strftime(TIME).to_string();
    let (signature, authentication) = match event.authentication {
        Some(Authentication::Header) => (Some("SigV4"), Some("AuthHeader")),
        Some(Authentication::HeaderV2) => (Some("SigV2"), Some("AuthHeader")),
        Some(Authentication::Presigned) => (Some("SigV4"), Some("QueryString")),
        Some(Authentication::PresignedV2) => (Some("SigV2"), Some("QueryString")),
        Some(Authentication::Bearer) | None => (None, None),
    };
    let request = subject.is_request.then_some(event);
    let fields = [
        bare(Some(&bucket.owner.0)),
        bucket.name.as_str().to_owned(),
        format!("[{time}]"),
        shown(event.source_ip),
        bare(requester(event)),
        bare(event.request_id.as_deref()),
        bare(Some(subject.operation)),
        bare(subject.key.map(percent::encode_path).as_deref()),
        quoted(request.map(request_line).as_deref()),
        shown(subject.status),
        bare(subject.error),
        shown(request.map(|it| it.bytes_sent).filter(|bytes| *bytes > 0)),
        shown(request.and_then(|it| it.object_size)),
        shown(request.map(|it| it.duration_us / 1000)),
        shown(request.and_then(|it| it.first_byte_us).map(|micros| micros / 1000)),
        quoted(request.and_then(|it| it.referer.as_deref())),
        quoted(request.and_then(|it| it.user_agent.as_deref())),
        bare(subject.version_id),
        bare(event.host_id.as_deref()),
        bare(signature),
        // The cipher suite.
        bare(None),
        bare(authentication),
        bare(event.host.as_deref()),
        // The TLS version, the access point, and whether an ACL was required.
        "- - -\n".to_owned(),
    ];
    fields.join(" ")
}

#[cfg(test)]
mod tests {
    use super::{CopiedObject, of_request, operation};
    use quorate_access::audit::{Authentication, DeletedKey, Event, Identity};
    use quorate_cluster::tables::Level;
    use quorate_registry::BucketRecord;

    fn event(method: &str, name: &str, key: Option<&str>, query: &str) -> Event {
        Event {
            method: method.to_owned(),
            operation: Some(name.to_owned()),
            key: key.map(str::to_owned),
            query: Some(query.to_owned()),
            status: Some(200),
            ..Event::default()
        }
    }

    #[test]
    fn record_has_the_fields_of_aws_and_encodes_client_text() {
        let bucket = BucketRecord::example(Level::Strong);
        let root = Identity { kind: "root", account: Some("abc".to_owned()), ..<_>::default() };
        let event = Event {
            time: 1_549_411_238_000,
            source_ip: Some([192, 0, 2, 3].into()),
            principal: Some(root),
            request_id: Some("ID".to_owned()),
            path: "/b/a%20b%0A".to_owned(),
            protocol: "HTTP/1.1",
            bytes_sent: 3,
            object_size: Some(9),
            duration_us: 7_900,
            first_byte_us: Some(2_000),
            user_agent: Some("x\" \"y\n".to_owned()),
            host_id: Some("HOST".to_owned()),
            host: Some("s3 x".to_owned()),
            authentication: Some(Authentication::Header),
            ..event("GET", "GetObject", Some("a b\n"), "x-id=GetObject")
        };

        let expected = format!(
            "{} {} [06/Feb/2019:00:00:38 +0000] 192.0.2.3 abc ID REST.GET.OBJECT a%20b%0A \
             \"GET /b/a%20b%0A?x-id=GetObject HTTP/1.1\" 200 - 3 9 7 2 \"-\" \"x%22 %22y%0A\" - \
             HOST SigV4 - AuthHeader s3%20x - - -\n",
            bucket.owner.0,
            bucket.name.as_str()
        );
        assert_eq!(of_request(&event, &bucket), [expected]);
    }

    #[test]
    fn operations_have_the_names_of_aws() {
        for (method, name, key, query, expected) in [
            ("GET", "ListObjectsV2", None, "list-type=2&prefix=acl", "REST.GET.BUCKET"),
            ("PUT", "PutBucketLogging", None, "logging=", "REST.PUT.LOGGING_STATUS"),
            ("PUT", "PutObjectTagging", Some("k"), "tagging", "REST.PUT.OBJECT_TAGGING"),
            ("PUT", "UploadPart", Some("k"), "partNumber=1&uploadId=1", "REST.PUT.PART"),
            ("PUT", "CopyObject", Some("k"), "", "REST.COPY.OBJECT"),
        ] {
            assert_eq!(operation(&event(method, name, key, query)), expected);
        }
    }

    #[test]
    fn each_deleted_key_and_each_copy_source_has_a_record() {
        let bucket = BucketRecord::example(Level::Strong);
        let denied = DeletedKey { key: "k".into(), version_id: None, error: Some("AccessDenied") };
        let delete =
            Event { objects: vec![denied], ..event("POST", "DeleteObjects", None, "delete") };
        let copy_source = Some("/from/a%20b?versionId=v1".to_owned());
        let copy = Event { copy_source, ..event("PUT", "CopyObject", Some("k"), "") };

        let source = CopiedObject::of(&copy).unwrap();

        assert!(of_request(&delete, &bucket)[1].contains("BATCH.DELETE.OBJECT k \"-\" 403 Access"));
        assert_eq!(source.bucket, "from");
        assert!(source.record(&copy, &bucket).contains("REST.COPY.OBJECT_GET a%20b \"-\" 200"));
    }
}

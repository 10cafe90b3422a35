//! The JSON record of one event (S3 user guide, "Event message structure"), in the layouts that
//! consumers of Amazon S3 and of MinIO expect.

use serde_json::{Map, Value, json};

use quorate_base::env::UnixMillis;
use quorate_catalog::{PendingChange, Requester, VersionId};
use quorate_network::signature::{dates, percent};
use quorate_registry::{BucketRecord, PayloadFormat};

/// The principal and the source address of an event that no client caused, as Amazon S3 reports
/// them. Parsers such as AWS Powertools accept no other address that is not an IP address.
const SERVICE_NAME: &str = "s3.amazonaws.com";
/// The principal of an unsigned request.
const ANONYMOUS: &str = "Anonymous";

/// The layout of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordStyle {
    /// The layout of Amazon S3. Event names have no `s3:` prefix, and keys are URL-encoded except
    /// for their slashes.
    Aws,
    /// The layout that MinIO sends to targets. Keys are URL-encoded, including their slashes.
    Minio,
    /// The layout of ListenBucketNotification, which is MinIO's layout with unencoded keys.
    Listen,
}

/// The contents of one event.
#[derive(Clone, Copy, Debug)]
pub struct EventRecord<'a> {
    /// The event name, such as `s3:ObjectCreated:Put`.
    pub name: &'a str,
    /// The time of the event.
    pub time: UnixMillis,
    /// The region of the cluster.
    pub region: &'a str,
    /// The ID of the rule that selected the event.
    pub configuration_id: &'a str,
    /// The name of the bucket.
    pub bucket: &'a str,
    /// The owner ID of the bucket.
    pub owner: &'a str,
    /// The unencoded object key, which is empty in an event about a bucket.
    pub key: &'a str,
    /// The version, if the bucket is versioned.
    pub version: Option<VersionId>,
    /// The size of the object in bytes. It is reported only together with an ETag.
    pub size: u64,
    /// The ETag without quotes, or an empty string for a deletion.
    pub etag: &'a str,
    /// The content type and the user metadata, with lowercase names.
    pub headers: &'a [(String, String)],
    /// The position among the events of the key.
    pub sequencer: u64,
    /// The request that caused the event, if a client made one.
    pub requester: Option<&'a Requester>,
}

impl<'a> EventRecord<'a> {
    /// Returns the record of a change, with an empty region and configuration ID. Returns `None` if
    /// the change causes no event.
    #[must_use]
    pub fn of_change(
        bucket: &'a BucketRecord,
        key: &'a str,
        change: &'a PendingChange,
    ) -> Option<Self> {
        let summary = &change.summary;
        Some(Self {
            name: summary.kind.name()?,
            time: change.time,
            region: "",
            configuration_id: "",
            bucket: bucket.name.as_str(),
            owner: &bucket.owner.0,
            key,
            version: summary.version,
            size: summary.size,
            etag: &summary.etag,
            headers: &summary.headers,
            sequencer: change.sequencer,
            requester: summary.requester.as_ref(),
        })
    }

    /// Returns the message that a target receives.
    #[must_use]
    pub fn to_message(&self, format: PayloadFormat) -> Value {
        match format {
            PayloadFormat::Aws => json!({ "Records": [self.to_json(RecordStyle::Aws)] }),
            PayloadFormat::Minio => json!({
                "EventName": self.name,
                "Key": format!("{}/{}", self.bucket, self.key),
                "Records": [self.to_json(RecordStyle::Minio)],
            }),
        }
    }

    /// Returns one element of `Records`.
    #[must_use]
    pub fn to_json(&self, style: RecordStyle) -> Value {
        let requester = self.requester_for(style);
        let mut record = json!({
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": self.region,
            "eventTime": dates::iso(self.time),
            "eventName": self.name.strip_prefix("s3:").unwrap_or(self.name),
            "userIdentity": { "principalId": requester.principal },
            "requestParameters": { "sourceIPAddress": requester.address },
            // The event classes of the AWS SDKs require `x-amz-id-2`.
            "responseElements": {
                "x-amz-request-id": requester.request_id,
                "x-amz-id-2": requester.request_id,
            },
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": self.configuration_id,
                "bucket": {
                    "name": self.bucket,
                    "ownerIdentity": { "principalId": self.owner },
                    "arn": format!("arn:aws:s3:::{}", self.bucket),
                },
                "object": self.object(style),
            },
        });
        if style != RecordStyle::Aws {
            record["eventVersion"] = json!("2.0");
            record["eventSource"] = json!("minio:s3");
            record["eventName"] = json!(self.name);
            record["requestParameters"]["principalId"] = json!(requester.principal);
            record["requestParameters"]["region"] = json!(self.region);
            record["source"] =
                json!({ "host": requester.address, "port": "", "userAgent": requester.user_agent });
        }
        record
    }

    /// Returns the requester. The layout of Amazon S3 has no empty fields.
    fn requester_for(&self, style: RecordStyle) -> Requester {
        let mut requester = self.requester.cloned().unwrap_or_default();
        if style == RecordStyle::Aws {
            let principal = if self.requester.is_some() { ANONYMOUS } else { SERVICE_NAME };
            let fill = |field: &mut String, default: &str| {
                if field.is_empty() {
                    field.push_str(default);
                }
            };
            fill(&mut requester.principal, principal);
            fill(&mut requester.address, SERVICE_NAME);
            fill(&mut requester.request_id, &format!("{:016X}", self.sequencer));
        }
        requester
    }

    fn object(&self, style: RecordStyle) -> Value {
        // Both services encode a space as a plus sign, as HTML forms do.
        let encoded = || percent::encode_path(self.key).replace("%20", "+");
        let key = match style {
            RecordStyle::Aws => encoded(),
            RecordStyle::Minio => encoded().replace('/', "%2F"),
            RecordStyle::Listen => self.key.to_owned(),
        };
        let mut object = json!({ "key": key, "sequencer": format!("{:016X}", self.sequencer) });
        if !self.etag.is_empty() {
            object["size"] = json!(self.size);
            object["eTag"] = json!(self.etag);
        }
        if let Some(version) = self.version {
            object["versionId"] = json!(version.to_string());
        }
        if style != RecordStyle::Aws && !self.headers.is_empty() {
            let entry = |(name, value): &(String, String)| (metadata_name(name), json!(value));
            let metadata: Map<String, Value> = self.headers.iter().map(entry).collect();
            if let Some(content_type) = metadata.get("content-type") {
                object["contentType"] = content_type.clone();
            }
            object["userMetadata"] = Value::Object(metadata);
        }
        object
    }
}

/// Returns a header name as MinIO's consumers look it up: `content-type`, but `X-Amz-Meta-Name`.
fn metadata_name(name: &str) -> String {
    if !name.starts_with("x-amz-meta-") {
        return name.to_owned();
    }
    let previous = std::iter::once('-').chain(name.chars());
    let capitalize =
        |(c, before): (char, char)| if before == '-' { c.to_ascii_uppercase() } else { c };
    name.chars().zip(previous).map(capitalize).collect()
}

#[cfg(test)]
mod tests {
    use super::{EventRecord, PayloadFormat, RecordStyle, UnixMillis};

    #[test]
    fn each_style_has_its_own_key_encoding_and_event_name() {
        let headers = [("x-amz-meta-my-name".to_owned(), "v".to_owned())];
        let record = EventRecord {
            name: "s3:ObjectCreated:Put",
            time: UnixMillis(1),
            region: "r",
            configuration_id: "id",
            bucket: "b",
            owner: "o",
            key: "a b/c+%20é",
            version: None,
            size: 0,
            etag: "e",
            headers: &headers,
            sequencer: 0xab,
            requester: None,
        };
        let object = |style| record.to_json(style)["s3"]["object"].clone();
        assert_eq!(object(RecordStyle::Aws)["key"], "a+b/c%2B%2520%C3%A9");
        assert_eq!(object(RecordStyle::Minio)["key"], "a+b%2Fc%2B%2520%C3%A9");
        assert_eq!(object(RecordStyle::Listen)["key"], record.key);
        assert_eq!(object(RecordStyle::Aws)["sequencer"], "00000000000000AB");
        assert_eq!(object(RecordStyle::Aws)["size"], 0);
        assert_eq!(object(RecordStyle::Minio)["userMetadata"]["X-Amz-Meta-My-Name"], "v");
        let aws = record.to_message(PayloadFormat::Aws);
        assert_eq!(aws["Records"][0]["eventName"], "ObjectCreated:Put");
        assert_eq!(record.to_message(PayloadFormat::Minio)["Key"], "b/a b/c+%20é");
    }
}

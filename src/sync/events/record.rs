//! The JSON record of one event (S3 user guide, "Event message structure"), in the layouts that
//! consumers of Amazon S3 and of MinIO expect.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use quorate_base::env::UnixMillis;
use quorate_catalog::{PendingChange, Requester, VersionId};
use quorate_network::signature::{dates, percent};
use quorate_registry::{BucketRecord, PayloadFormat};

use super::payload::{
    Bucket, Entity, Identity, Message, Object, Record, RequestParameters, ResponseElements, Source,
};

/// The principal and the source address of an event that no client caused, as Amazon S3 reports
/// them. Parsers such as AWS Powertools accept no other address that is not an IP address.
const SERVICE_NAME: &str = "s3.amazonaws.com";
/// The principal of an unsigned request.
const ANONYMOUS: &str = "Anonymous";
/// The initial capacity of an encoded message, in bytes.
const MESSAGE_BYTES_TYPICAL: usize = 1024;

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
        to_value(&self.message(format))
    }

    /// Returns the text of [`EventRecord::to_message`], without building a JSON tree.
    pub(super) fn encode(&self, format: PayloadFormat) -> Vec<u8> {
        let mut text = Vec::with_capacity(MESSAGE_BYTES_TYPICAL);
        // Strings and numbers can always be written to memory.
        drop(serde_json::to_writer(&mut text, &self.message(format)));
        text
    }

    /// Returns one element of `Records`.
    #[must_use]
    pub fn to_json(&self, style: RecordStyle) -> Value {
        to_value(&self.record(style))
    }

    fn message(&self, format: PayloadFormat) -> Message<'a> {
        match format {
            PayloadFormat::Aws => {
                Message { event_name: None, key: None, records: [self.record(RecordStyle::Aws)] }
            }
            PayloadFormat::Minio => Message {
                event_name: Some(self.name),
                key: Some(format!("{}/{}", self.bucket, self.key)),
                records: [self.record(RecordStyle::Minio)],
            },
        }
    }

    fn record(&self, style: RecordStyle) -> Record<'a> {
        let is_minio = style != RecordStyle::Aws;
        let (event_version, event_source, event_name) = match is_minio {
            true => ("2.0", "minio:s3", self.name),
            false => ("2.1", "aws:s3", self.name.strip_prefix("s3:").unwrap_or(self.name)),
        };
        let [principal, address, request_id, user_agent] = self.requester.map_or([""; 4], |it| {
            [&it.principal, &it.address, &it.request_id, &it.user_agent].map(String::as_str)
        });
        // The layout of Amazon S3 has no empty fields.
        let given = |field: &'a str| (is_minio || !field.is_empty()).then_some(field);
        let unnamed = if self.requester.is_some() { ANONYMOUS } else { SERVICE_NAME };
        let object = self.object(style);
        let request_id = given(request_id).unwrap_or(&object.sequencer).to_owned();
        Record {
            aws_region: self.region,
            event_name,
            event_source,
            event_time: dates::iso(self.time),
            event_version,
            request_parameters: RequestParameters {
                principal_id: is_minio.then_some(principal),
                region: is_minio.then_some(self.region),
                address: given(address).unwrap_or(SERVICE_NAME),
            },
            response_elements: ResponseElements { host_id: request_id.clone(), request_id },
            s3: Entity {
                bucket: Bucket {
                    arn: format!("arn:aws:s3:::{}", self.bucket),
                    name: self.bucket,
                    owner_identity: Identity { principal_id: self.owner },
                },
                configuration_id: self.configuration_id,
                object,
                s3_schema_version: "1.0",
            },
            source: is_minio.then_some(Source { host: address, port: "", user_agent }),
            user_identity: Identity { principal_id: given(principal).unwrap_or(unnamed) },
        }
    }

    fn object(&self, style: RecordStyle) -> Object<'a> {
        // Both services encode a space as a plus sign, as HTML forms do.
        let encoded = || percent::encode_path(self.key).replace("%20", "+");
        let key = match style {
            RecordStyle::Aws => encoded(),
            RecordStyle::Minio => encoded().replace('/', "%2F"),
            RecordStyle::Listen => self.key.to_owned(),
        };
        let headers = self.headers.iter().filter(|_| style != RecordStyle::Aws);
        let user_metadata: BTreeMap<_, _> =
            headers.map(|(name, value)| (metadata_name(name), value.as_str())).collect();
        let has_body = !self.etag.is_empty();
        Object {
            content_type: user_metadata.get("content-type").copied(),
            e_tag: has_body.then_some(self.etag),
            key,
            sequencer: format!("{:016X}", self.sequencer),
            size: has_body.then_some(self.size),
            user_metadata,
            version_id: self.version.map(VersionId::shown),
        }
    }
}

fn to_value(payload: &impl Serialize) -> Value {
    // The conversion fails only for a map whose keys are not strings.
    serde_json::to_value(payload).unwrap_or_default()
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
        for format in [PayloadFormat::Aws, PayloadFormat::Minio] {
            assert_eq!(record.encode(format), record.to_message(format).to_string().as_bytes());
        }
    }
}

//! The JSON structure of an event message. The fields are in the alphabetical order of their JSON
//! names, so that a message has the same text as its `serde_json::Value`.

use std::collections::BTreeMap;

use serde::Serialize;

/// The document that a target receives.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Message<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) event_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    pub(super) records: [Record<'a>; 1],
}

/// One event.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record<'a> {
    pub(super) aws_region: &'a str,
    pub(super) event_name: &'a str,
    pub(super) event_source: &'a str,
    pub(super) event_time: String,
    pub(super) event_version: &'a str,
    pub(super) request_parameters: RequestParameters<'a>,
    pub(super) response_elements: ResponseElements,
    pub(super) s3: Entity<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) source: Option<Source<'a>>,
    pub(super) user_identity: Identity<'a>,
}

/// The origin of the request.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RequestParameters<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) principal_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) region: Option<&'a str>,
    #[serde(rename = "sourceIPAddress")]
    pub(super) address: &'a str,
}

/// The IDs of the request. The event classes of the AWS SDKs require both.
#[derive(Serialize)]
pub(super) struct ResponseElements {
    #[serde(rename = "x-amz-id-2")]
    pub(super) host_id: String,
    #[serde(rename = "x-amz-request-id")]
    pub(super) request_id: String,
}

/// The subject of the event, and the rule that selected it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Entity<'a> {
    pub(super) bucket: Bucket<'a>,
    pub(super) configuration_id: &'a str,
    pub(super) object: Object<'a>,
    pub(super) s3_schema_version: &'a str,
}

/// The bucket of the event.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Bucket<'a> {
    pub(super) arn: String,
    pub(super) name: &'a str,
    pub(super) owner_identity: Identity<'a>,
}

/// The object of the event.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Object<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) content_type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) e_tag: Option<&'a str>,
    pub(super) key: String,
    pub(super) sequencer: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) size: Option<u64>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) user_metadata: BTreeMap<String, &'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version_id: Option<String>,
}

/// The client, in MinIO's layout.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Source<'a> {
    pub(super) host: &'a str,
    pub(super) port: &'a str,
    pub(super) user_agent: &'a str,
}

/// A requester or an owner.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Identity<'a> {
    pub(super) principal_id: &'a str,
}

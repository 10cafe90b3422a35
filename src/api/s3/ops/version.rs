//! Object versions in requests and responses: `versionId`, `x-amz-version-id` and
//! `x-amz-delete-marker`.

use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::{Request, VersionSyntax};
use quorate_catalog::{ObjectRecord, VersionId};

/// The response header that carries a version ID.
pub(super) const VERSION_HEADER: &str = "x-amz-version-id";

/// Parses the `versionId` parameter, if present.
///
/// # Errors
/// Returns `InvalidArgument` if the value is not a valid version ID.
pub(in crate::s3) fn requested(request: &Request) -> Result<Option<VersionId>, S3Error> {
    request.query.get("versionId").map(|text| parse(text, request.version_syntax)).transpose()
}

/// Parses a version ID.
///
/// # Errors
/// Returns `InvalidArgument` if `text` is empty or invalid.
pub(super) fn parse(text: &str, syntax: VersionSyntax) -> Result<VersionId, S3Error> {
    if text.is_empty() {
        let message = "Version id cannot be the empty string";
        return Err(S3Error::argument("versionId", "", message));
    }
    let foreign =
        || VersionId::foreign(text).filter(|id| id.is_uuid() || syntax == VersionSyntax::Any);
    let invalid = || S3Error::argument("versionId", text, "Invalid version id specified");
    let own = text
        .parse::<VersionId>()
        .ok()
        .filter(|id| id.is_plausible() || syntax == VersionSyntax::Shown);
    own.map(VersionId::sent_by_client).or_else(foreign).ok_or_else(invalid)
}

/// Rejects the `versionId` parameter, for operations that do not accept it.
///
/// # Errors
/// Returns `InvalidArgument` if the parameter is present.
pub(super) fn reject(request: &Request) -> Result<(), S3Error> {
    if !request.query.has("versionId") {
        return Ok(());
    }
    let message = "This operation does not accept a version-id.";
    Err(S3Error::argument("versionId", request.query.get("versionId").unwrap_or_default(), message))
}

/// Adds the version ID of an object to `reply`, if it has one.
pub(super) fn add_header(reply: &mut Reply, record: &ObjectRecord) {
    if let Some(version) = record.version {
        reply::set(reply, VERSION_HEADER, &version.shown());
    }
}

/// Returns the version ID to report for a write. Returns `None` if the bucket is unversioned or
/// versioning is suspended.
pub(super) fn created_id(record: &ObjectRecord) -> Option<String> {
    let id = record.version.filter(|version| *version != VersionId::Null);
    id.map(|version| version.shown())
}

/// Builds the S3 error for reading a delete marker: 405 if the request specified the version, and
/// 404 otherwise.
pub(in crate::s3) fn delete_marker_error(
    version: VersionId,
    modified: quorate_base::env::UnixMillis,
    requested: Option<VersionId>,
) -> S3Error {
    let code = if requested.is_some() { Code::MethodNotAllowed } else { Code::NoSuchKey };
    let mut error = S3Error::new(code)
        .header("x-amz-delete-marker", "true")
        .header(VERSION_HEADER, version.shown());
    if requested.is_some() {
        let date = crate::s3::dates::http(modified);
        error = error.header("last-modified", date).header("allow", "DELETE");
        error = error.detail("ResourceType", "DeleteMarker");
    }
    error
}

//! Object Lock in requests and responses: the `x-amz-object-lock-*` headers and the values that
//! they share with XML documents.

use crate::s3::access::authorize::Permit;
use crate::s3::access::permission::Action;
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::env::UnixMillis;
use quorate_catalog::{Bypass, LegalHold, NewObject, ObjectLock, ObjectRecord, VersionId};
use quorate_registry::{BucketRecord, Retention, RetentionMode};

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
/// The headers that set the retention of a new object.
pub(in crate::s3) const RETENTION_HEADERS: [&str; 2] = [MODE, UNTIL];
/// The header that sets the legal hold of a new object.
pub(in crate::s3) const HOLD_HEADER: &str = "x-amz-object-lock-legal-hold";

/// Returns the locks to bypass for a key or version. Governance retention is bypassed only if the
/// caller both requests it and has permission.
pub(super) fn bypass(call: &Call, key: &str, version: Option<VersionId>) -> Bypass {
    let requested = call.request.header("x-amz-bypass-governance-retention");
    let requested = requested.is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if requested && call.access.may_bypass(key, version) {
        Bypass::Governance
    } else {
        Bypass::Nothing
    }
}

/// Parses the retention and legal hold headers.
///
/// # Errors
/// Returns `InvalidArgument` if a value is invalid, or if only one of the two retention headers is
/// present.
pub(in crate::s3) fn from_headers(request: &Request) -> Result<ObjectLock, S3Error> {
    let invalid = |name: &str, value: &str, message| S3Error::argument(name, value, message);
    let retention = match (request.header(MODE), request.header(UNTIL)) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let unknown = || invalid(MODE, mode, "Unknown wormMode directive.");
            let invalid_date = || {
                invalid(UNTIL, until, "The retain until date must be provided in ISO 8601 format")
            };
            let mode = parse_mode(mode).ok_or_else(unknown)?;
            Some(Retention {
                mode,
                until: dates::parse_iso_millis(until).ok_or_else(invalid_date)?,
            })
        }
        (Some(_), None) | (None, Some(_)) => {
            let message = "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must \
                           both be supplied";
            return Err(invalid(MODE, "", message));
        }
    };
    let hold = request.header(HOLD_HEADER).map(|value| {
        parse_hold(value).ok_or_else(|| {
            invalid(HOLD_HEADER, value, "Legal Hold must be either of 'ON' or 'OFF'")
        })
    });
    Ok(ObjectLock { retention, hold: hold.transpose()? })
}

/// Validates the lock of a new object.
///
/// # Errors
/// Returns `InvalidRequest` if the bucket does not have Object Lock enabled, or `InvalidArgument`
/// if the retention date is not in the future.
pub(super) fn check(call: &Call, object: &NewObject) -> Result<(), S3Error> {
    if object.lock.is_none() {
        return Ok(());
    }
    check_bucket(call.bucket()?)?;
    let now = call.catalog().coordinator().context().time_of_day();
    object.lock.retention.map_or(Ok(()), |retention| check_date(retention, now))
}

/// Checks that the bucket has Object Lock enabled.
///
/// # Errors
/// Returns `InvalidRequest` if it does not.
pub(super) fn check_bucket(bucket: &BucketRecord) -> Result<(), S3Error> {
    if bucket.lock.is_some() {
        return Ok(());
    }
    let message = "Bucket is missing Object Lock Configuration";
    Err(S3Error::with(Code::InvalidRequest, message))
}

/// Checks that the retention date is in the future.
///
/// # Errors
/// Returns `InvalidArgument` if it is not.
pub(super) fn check_date(retention: Retention, now: UnixMillis) -> Result<(), S3Error> {
    if retention.until > now {
        return Ok(());
    }
    let message = "The retain until date must be in the future!";
    Err(S3Error::argument("RetainUntilDate", &dates::iso(retention.until), message))
}

/// Adds the retention and legal hold headers of an object to `reply`. Reading the retention and
/// reading the legal hold each require a separate permission, in addition to the permission to read
/// the object.
pub(super) fn add_headers(reply: &mut Reply, record: &ObjectRecord, permit: &Permit) {
    let is_allowed = |action| permit.check_action(action, &record.settings).is_ok();
    if let Some(retention) = record.lock.retention
        && is_allowed(Action::GetObjectRetention)
    {
        reply::set(reply, MODE, mode_name(retention.mode));
        reply::set(reply, UNTIL, &dates::iso(retention.until));
    }
    if let Some(hold) = record.lock.hold
        && is_allowed(Action::GetObjectLegalHold)
    {
        reply::set(reply, HOLD_HEADER, hold_name(hold));
    }
}

/// Parses a retention mode.
pub(super) fn parse_mode(text: &str) -> Option<RetentionMode> {
    match text {
        "GOVERNANCE" => Some(RetentionMode::Governance),
        "COMPLIANCE" => Some(RetentionMode::Compliance),
        _ => None,
    }
}

/// Returns the API name of a retention mode.
pub(in crate::s3) const fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

/// Parses a legal hold status.
pub(super) fn parse_hold(text: &str) -> Option<LegalHold> {
    match text {
        "ON" => Some(LegalHold::On),
        "OFF" => Some(LegalHold::Off),
        _ => None,
    }
}

/// Returns the API name of a legal hold status.
pub(in crate::s3) const fn hold_name(hold: LegalHold) -> &'static str {
    match hold {
        LegalHold::On => "ON",
        LegalHold::Off => "OFF",
    }
}

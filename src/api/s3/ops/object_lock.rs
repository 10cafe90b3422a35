//! The operations on the retention and legal hold of one object version: GetObjectRetention,
//! PutObjectRetention, GetObjectLegalHold and PutObjectLegalHold.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Schema};
use quorate_base::types::Key;
use quorate_catalog::{LegalHold, ObjectLock, PutReceipt};
use quorate_cluster::tables::ServiceLevel;
use quorate_network::xml::Xml;
use quorate_registry::Retention;

use super::get_object::check_version;
use super::lock_headers;

/// Size limit for both documents, which are normally a few lines.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const RETENTION: Schema = Schema::of(
    "Retention",
    &[
        Schema::text("Mode"),
        Schema::text("RetainUntilDate"),
        Schema::unsupported("EventHold"),
        Schema::unsupported("EventHoldDuration"),
    ],
);
const LEGAL_HOLD: Schema = Schema::of("LegalHold", &[Schema::text("Status")]);

/// Reads the lock of the version that the call's permit selects. `event` names the read for
/// listeners.
async fn read(call: &Call, key: &Key, event: &str) -> Result<(ObjectLock, ServiceLevel), S3Error> {
    let permit = call.access.target()?;
    lock_headers::check_bucket(permit.bucket_for_lookup())?;
    let (record, served) = permit.read_record(call.catalog(), key).await?;
    call.announce_read(event, &record);
    Ok((record.lock, served))
}

fn parse_key(request: &Request) -> Result<Key, S3Error> {
    check_version(request)?;
    request.key()
}

fn success_response(receipt: &PutReceipt) -> Reply {
    let mut reply = reply::empty(StatusCode::OK);
    reply::served(&mut reply, receipt.served);
    reply
}

/// The parameters of GetObjectRetention.
#[derive(Debug)]
pub(crate) struct GetObjectRetention(Key);

impl GetObjectRetention {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        parse_key(request).map(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let (lock, served) = read(&call, &self.0, "GetRetention").await?;
        let retention = lock.retention.ok_or(Code::NoSuchObjectLock)?;
        let mut xml = Xml::document("Retention");
        xml.text("Mode", lock_headers::mode_name(retention.mode));
        xml.text("RetainUntilDate", &dates::iso(retention.until));
        let mut reply = reply::xml(xml);
        reply::served(&mut reply, served);
        Ok(reply)
    }
}

/// The parameters of PutObjectRetention.
#[derive(Debug)]
pub(crate) struct PutObjectRetention(Key);

impl PutObjectRetention {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        parse_key(request).map(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        lock_headers::check_bucket(call.access.target()?.bucket_for_lookup())?;
        let retention = parse_retention(&document)?;
        let access = call.access.with_lock(ObjectLock { retention, hold: None });
        let call = Call { access, ..call };
        let permit = call.access.target()?;
        let now = call.catalog().coordinator().context().time_of_day();
        if let Some(retention) = retention {
            lock_headers::check_date(retention, now)?;
        }
        // `time_for_locks` returns a conservative time, so the current retention never appears to
        // expire early.
        let now = call.catalog().time_for_locks()?;
        let bypass = lock_headers::bypass(&call, self.0.as_str(), permit.version());
        let change = move |lock: ObjectLock| lock.retained(retention, bypass, now);
        let receipt = permit.lock(call.catalog(), &self.0, change).await?;
        call.announce_write("PutRetention", &receipt.head);
        Ok(success_response(&receipt))
    }
}

/// The parameters of GetObjectLegalHold.
#[derive(Debug)]
pub(crate) struct GetObjectLegalHold(Key);

impl GetObjectLegalHold {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        parse_key(request).map(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let (lock, served) = read(&call, &self.0, "GetLegalHold").await?;
        let hold = lock.hold.ok_or(Code::NoSuchObjectLock)?;
        let mut xml = Xml::document("LegalHold");
        xml.text("Status", lock_headers::hold_name(hold));
        let mut reply = reply::xml(xml);
        reply::served(&mut reply, served);
        Ok(reply)
    }
}

/// The parameters of PutObjectLegalHold.
#[derive(Debug)]
pub(crate) struct PutObjectLegalHold(Key);

impl PutObjectLegalHold {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        parse_key(request).map(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        lock_headers::check_bucket(call.access.target()?.bucket_for_lookup())?;
        let hold = Some(parse_hold(&document)?);
        let access = call.access.with_lock(ObjectLock { retention: None, hold });
        let call = Call { access, ..call };
        let permit = call.access.target()?;
        let change = move |lock: ObjectLock| Ok(ObjectLock { hold, ..lock });
        let receipt = permit.lock(call.catalog(), &self.0, change).await?;
        call.announce_write("PutLegalHold", &receipt.head);
        Ok(success_response(&receipt))
    }
}

/// Parses a `Retention` document. An empty document removes the retention.
///
/// # Errors
/// Returns `MalformedXML`, or `NotImplemented` for an event-based hold.
pub(super) fn parse_retention(document: &[u8]) -> Result<Option<Retention>, S3Error> {
    let malformed = || S3Error::new(Code::MalformedXml);
    let root = xml::parse(document, &RETENTION)?;
    match (root.child("Mode"), root.child("RetainUntilDate")) {
        (None, None) => Ok(None),
        (Some(mode), Some(until)) => {
            let mode = lock_headers::parse_mode(mode.trim()).ok_or_else(malformed)?;
            let until = dates::parse_iso_millis(until).ok_or_else(malformed)?;
            Ok(Some(Retention { mode, until }))
        }
        _ => Err(malformed()),
    }
}

/// Parses a `LegalHold` document.
///
/// # Errors
/// Returns `MalformedXML` if the status is missing or invalid.
pub(super) fn parse_hold(document: &[u8]) -> Result<LegalHold, S3Error> {
    let root = xml::parse(document, &LEGAL_HOLD)?;
    let hold = root.child("Status").and_then(|status| lock_headers::parse_hold(status.trim()));
    hold.ok_or_else(|| Code::MalformedXml.into())
}

#[cfg(test)]
mod tests {
    use super::{dates, parse_hold, parse_retention};
    use quorate_base::env::UnixMillis;
    use quorate_catalog::LegalHold;
    use quorate_registry::{Retention, RetentionMode};

    #[test]
    fn a_formatted_date_round_trips() {
        let until = UnixMillis(1_893_456_000_123);
        let formatted = dates::iso(until);

        let document = format!(
            "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>{formatted}</RetainUntilDate></Retention>"
        );

        let retention = Retention { mode: RetentionMode::Compliance, until };
        assert_eq!(parse_retention(document.as_bytes()).ok(), Some(Some(retention)));
    }

    #[test]
    fn incomplete_or_invalid_documents_are_rejected() {
        let retention = |inner: &str| {
            parse_retention(format!("<Retention>{inner}</Retention>").as_bytes()).ok()
        };
        let until = UnixMillis(1_893_456_000_000);
        let complete =
            "<Mode>COMPLIANCE</Mode><RetainUntilDate>2030-01-01T00:00:00Z</RetainUntilDate>";
        let hold = |status: &str| {
            parse_hold(format!("<LegalHold><Status>{status}</Status></LegalHold>").as_bytes()).ok()
        };

        let compliance = Retention { mode: RetentionMode::Compliance, until };
        assert_eq!(retention(complete), Some(Some(compliance)));
        assert_eq!(retention(""), Some(None));
        assert_eq!(retention("<Mode>COMPLIANCE</Mode>"), None);
        assert_eq!(retention(&complete.replace("COMPLIANCE", "compliance")), None);
        assert_eq!(
            (hold("ON"), hold("OFF"), hold("on")),
            (Some(LegalHold::On), Some(LegalHold::Off), None)
        );
    }
}

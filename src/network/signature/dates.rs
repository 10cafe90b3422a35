//! Date formats used by HTTP, S3 documents and signatures.

use std::time::UNIX_EPOCH;

use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::{Rfc2822, Rfc3339};
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use quorate_base::env::UnixMillis;

const HTTP: &[BorrowedFormatItem<'static>] = format_description!(
    "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
);
const ISO: &[BorrowedFormatItem<'static>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
const BASIC: &[BorrowedFormatItem<'static>] =
    format_description!("[year][month][day]T[hour][minute][second]Z");

fn to_date_time(time: UnixMillis) -> OffsetDateTime {
    // Avoid the conversion from nanoseconds: 128-bit division is slow, and a listing formats up to
    // a thousand dates.
    let millis = u16::try_from(time.0 % 1000).unwrap_or_default();
    OffsetDateTime::from_unix_timestamp(seconds(time))
        .and_then(|whole| whole.replace_millisecond(millis))
        .unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Formats `time` as an HTTP date: `Wed, 21 Oct 2015 07:28:00 GMT`.
pub fn http(time: UnixMillis) -> String {
    to_date_time(time).format(HTTP).unwrap_or_default()
}

/// Formats `time` as ISO 8601 with milliseconds: `2015-10-21T07:28:00.123Z`.
pub fn iso(time: UnixMillis) -> String {
    to_date_time(time).format(ISO).unwrap_or_default()
}

/// Formats `time` as ISO 8601, truncated to the second: `2015-10-21T07:28:00.000Z`. Creation and
/// modification times use this form to match the precision of `Last-Modified`, because clients such
/// as `aws s3 sync --exact-timestamps` compare the two.
pub fn iso_seconds(time: UnixMillis) -> String {
    // A listing formats up to a thousand dates, and the built-in formats of the `time` crate are
    // much faster than custom format descriptions.
    let mut text =
        to_date_time(UnixMillis(time.0 / 1000 * 1000)).format(&Rfc3339).unwrap_or_default();
    text.pop();
    text + ".000Z"
}

/// Parses an HTTP date in any of its three forms (RFC 9110 §5.6.7), or an RFC 2822 date with a time
/// zone, into Unix seconds.
pub fn parse_http(text: &str) -> Option<i64> {
    let text = text.trim();
    let rfc2822 = OffsetDateTime::parse(text, &Rfc2822).ok().map(OffsetDateTime::unix_timestamp);
    rfc2822.or_else(|| {
        let since = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
        i64::try_from(since.as_secs()).ok()
    })
}

/// Parses an ISO 8601 date from an S3 document into Unix seconds.
pub fn parse_iso(text: &str) -> Option<i64> {
    OffsetDateTime::parse(text.trim(), &Rfc3339).ok().map(OffsetDateTime::unix_timestamp)
}

/// Parses an RFC 3339 date. Milliseconds are preserved, so a date from an earlier response parses
/// to the same value.
pub fn parse_iso_millis(text: &str) -> Option<UnixMillis> {
    let date = OffsetDateTime::parse(text.trim(), &Rfc3339).ok()?;
    let seconds = u64::try_from(date.unix_timestamp()).ok()?;
    Some(UnixMillis(seconds.checked_mul(1_000)?.checked_add(date.millisecond().into())?))
}

/// Parses a signature date such as `20151021T072800Z` into Unix seconds.
pub fn parse_basic(text: &str) -> Option<i64> {
    PrimitiveDateTime::parse(text, BASIC).ok().map(|date| date.assume_utc().unix_timestamp())
}

/// Formats Unix seconds as a signature date such as `20151021T072800Z`.
pub(crate) fn basic(seconds: i64) -> Option<String> {
    OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(BASIC).ok()
}

/// Converts `time` to Unix seconds, rounding down.
pub fn seconds(time: UnixMillis) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{basic, http, iso, iso_seconds, parse_basic, parse_http, parse_iso};
    use quorate_base::env::UnixMillis;

    /// Uses the examples from RFC 9110 §5.6.7.
    #[test]
    fn obsolete_date_formats_are_parsed() {
        for date in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "Sun, 06 Nov 1994 09:49:37 +0100",
        ] {
            assert_eq!(parse_http(date), Some(784_111_777), "{date}");
        }
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_input_never_panics(
            text in "(Sun|Sunday|Mon)?,? ?[0-9]{0,2}[- ]?(Nov|Feb|Dec)?[- ]{0,2}[0-9]{0,4} ?[0-9:]{0,8} ?(GMT)?[0-9]{0,4}",
            other: String,
        ) {
            let _ = (parse_http(&text), parse_http(&other));
        }
    }

    #[test]
    fn all_formats_round_trip() {
        let time = UnixMillis(1_445_412_480_123);

        assert_eq!(http(time), "Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(iso(time), "2015-10-21T07:28:00.123Z");
        assert_eq!(parse_http(&http(time)), Some(1_445_412_480));
        assert_eq!(parse_basic("20151021T072800Z"), Some(1_445_412_480));
        assert_eq!(basic(1_445_412_480).as_deref(), Some("20151021T072800Z"));
        assert_eq!(parse_iso(&iso(time)), Some(1_445_412_480));
        assert_eq!(parse_iso("2015-10-21T07:28:00Z"), Some(1_445_412_480));
        assert_eq!(iso_seconds(time), "2015-10-21T07:28:00.000Z");
        assert_eq!(parse_http("yesterday"), None);
        assert_eq!(parse_basic("20151321T072800Z"), None);
    }
}

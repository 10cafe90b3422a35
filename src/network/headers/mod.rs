//! Lookup of request headers by a name that is given as text.
//!
//! [`HeaderMap::get`] validates, lowercases and hashes such a name on every call. A frontend tests
//! each request for dozens of headers that are nearly always absent. Comparing the name with the few
//! headers of a request is cheaper, because most of them differ in length.

use std::iter::Flatten;
use std::option;

use http::header::GetAll;
use http::{HeaderMap, HeaderValue};

/// The maximum number of headers in a request or a response. S3 allows 2 KiB of user metadata, which
/// can be about 700 entries.
pub(crate) const HEADER_COUNT_MAX: usize = 768;

/// The largest number of header values that a lookup scans. It hashes the name for a larger map.
const SCANNED_MAX: usize = 24;

/// Cheaper equivalents of the lookups of a [`HeaderMap`].
pub trait HeaderLookup {
    /// Returns the first value of the header `name`.
    fn first(&self, name: &str) -> Option<&HeaderValue>;

    /// Returns whether the header `name` is present.
    fn has(&self, name: &str) -> bool {
        self.first(name).is_some()
    }

    /// Returns all values of the header `name`.
    fn every<'a>(&'a self, name: &str) -> Values<'a>;
}

/// An iterator over the values of one header.
type Values<'a> = Flatten<option::IntoIter<GetAll<'a, HeaderValue>>>;

impl HeaderLookup for HeaderMap {
    fn first(&self, name: &str) -> Option<&HeaderValue> {
        if self.len() > SCANNED_MAX {
            return self.get(name);
        }
        self.get(self.keys().find(|key| key.as_str().eq_ignore_ascii_case(name))?)
    }

    fn every<'a>(&'a self, name: &str) -> Values<'a> {
        self.has(name).then(|| self.get_all(name)).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue};

    use super::{HeaderLookup as _, SCANNED_MAX};

    #[test]
    fn lookups_agree_with_the_map_at_every_size() {
        let mut headers = HeaderMap::new();
        for number in 0..2 * SCANNED_MAX {
            for name in ["range", "Range", "x-1", "X-1", "x-13", "x-", "", "not a name"] {
                assert_eq!(headers.first(name), headers.get(name), "{name} in {headers:?}");
                assert!(headers.every(name).eq(headers.get_all(name)), "{name} in {headers:?}");
            }
            let name = if number % 3 == 0 { "range".to_owned() } else { format!("x-{number}") };
            headers.append(HeaderName::try_from(name).unwrap(), HeaderValue::from(number));
        }
    }
}

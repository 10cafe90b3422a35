//! The names that an operator may list in `s3.ignored_headers`. The setting keeps a client working
//! that sends a header which is newer than this release.
//!
//! # Invariants
//! A restriction is never ignored. An [`IgnoredHeader`] therefore never names a header that Quorate
//! handles or deliberately rejects, or a new header from a family of restrictions.

use std::str::FromStr;

use http::HeaderName;

use super::SIGNATURE_PARAMETERS;
use super::headers::{is_handled, is_rejected};

/// The name of an unknown `x-amz-*` header that the S3 frontend removes from requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredHeader(HeaderName);

/// The reason why a header cannot be ignored. Each variant holds the name of the header.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IgnoredHeaderError {
    /// The text is not the name of an `x-amz-*` header.
    #[error("cannot ignore '{0}': specify the full name of a header that starts with x-amz-")]
    Invalid(String),
    /// Quorate implements the header.
    #[error("cannot ignore '{0}', because Quorate handles it; remove it from s3.ignored_headers")]
    Handled(String),
    /// A client that sends the header relies on its effect.
    #[error(
        "cannot ignore '{0}', because it requests a restriction or a feature that Quorate does not \
         provide; remove it from s3.ignored_headers"
    )]
    Rejected(String),
}

impl IgnoredHeader {
    /// Returns the name in lowercase.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl FromStr for IgnoredHeader {
    type Err = IgnoredHeaderError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = text.trim().to_ascii_lowercase();
        // HTTP allows `*` in a name, but an operator who writes it expects a wildcard.
        let is_full_name =
            name.starts_with("x-amz-") && !name.ends_with('-') && !name.contains('*');
        let Some(header) = HeaderName::from_bytes(name.as_bytes()).ok().filter(|_| is_full_name)
        else {
            return Err(IgnoredHeaderError::Invalid(name));
        };
        if is_handled(&name) || SIGNATURE_PARAMETERS.contains(&name.as_str()) {
            return Err(IgnoredHeaderError::Handled(name));
        }
        if is_rejected(&name) {
            return Err(IgnoredHeaderError::Rejected(name));
        }
        Ok(Self(header))
    }
}

#[cfg(test)]
mod tests {
    use super::{IgnoredHeader, IgnoredHeaderError};

    fn error(name: &str) -> IgnoredHeaderError {
        name.parse::<IgnoredHeader>().unwrap_err()
    }

    #[test]
    fn case_and_surrounding_spaces_do_not_matter() {
        assert_eq!(" X-Amz-New\t".parse::<IgnoredHeader>().unwrap().as_str(), "x-amz-new");
        assert_eq!(error(" X-AMZ-MFA "), IgnoredHeaderError::Rejected("x-amz-mfa".to_owned()));
    }

    #[test]
    fn only_full_amz_header_names_are_valid() {
        for name in ["", "if-match", "x-quorate-level", "x-amz-", "x-amz-*", "x-amz-a: b"] {
            assert_eq!(error(name), IgnoredHeaderError::Invalid(name.to_owned()));
        }
    }

    #[test]
    fn a_handled_header_cannot_be_ignored() {
        for name in
            ["x-amz-acl", "x-amz-meta-a", "x-amz-expires", "x-amz-object-annotation-directive"]
        {
            assert_eq!(error(name), IgnoredHeaderError::Handled(name.to_owned()));
        }
    }

    #[test]
    fn a_restriction_cannot_be_ignored_even_if_it_is_new() {
        for name in [
            "x-amz-if-match-initiated-time",
            "x-amz-object-lock-event-hold",
            "x-amz-server-side-encryption-new",
            "x-amz-checksum-sha384",
        ] {
            assert_eq!(error(name), IgnoredHeaderError::Rejected(name.to_owned()));
        }
    }
}

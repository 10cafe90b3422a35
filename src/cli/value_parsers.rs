//! Value parsers for arguments that can also come from environment variables. The parsers strip the
//! quotes and line endings that environment files often leave in a value.

use std::convert::Infallible;
use std::path::PathBuf;

use quorate_base::types::trim_value;

/// Parses a string.
pub(super) fn text(value: &str) -> Result<String, Infallible> {
    Ok(trim_value(value).to_owned())
}

/// Parses a path.
pub(super) fn path(value: &str) -> Result<PathBuf, Infallible> {
    Ok(trim_value(value).into())
}

/// Parses a boolean. Every value is true except the empty string and the usual spellings of false.
pub(super) fn boolean(value: &str) -> Result<bool, Infallible> {
    let value = trim_value(value).to_ascii_lowercase();
    Ok(!["", "0", "n", "no", "f", "false", "off"].contains(&&*value))
}

#[cfg(test)]
mod tests {
    use super::{boolean, text};

    #[test]
    fn quotes_and_line_endings_are_stripped() {
        assert_eq!(text("\"hush\"\r"), Ok("hush".to_owned()));
        assert_eq!(boolean("\"0\"\r"), Ok(false));
        assert_eq!(boolean("Yes"), Ok(true));
    }
}

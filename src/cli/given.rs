//! Value parsers for arguments that can also come from environment variables. The parsers strip the
//! quotes and line endings that environment files often leave in a value.

use std::convert::Infallible;
use std::path::PathBuf;

use crate::types::trim_value;

/// Parses a string.
pub(super) fn text(given: &str) -> Result<String, Infallible> {
    Ok(trim_value(given).to_owned())
}

/// Parses a path.
pub(super) fn path(given: &str) -> Result<PathBuf, Infallible> {
    Ok(trim_value(given).into())
}

/// Parses a boolean. Every value is true except the empty string and the usual spellings of false.
pub(super) fn yes(given: &str) -> Result<bool, Infallible> {
    let given = trim_value(given).to_ascii_lowercase();
    Ok(!["", "0", "n", "no", "f", "false", "off"].contains(&&*given))
}

#[cfg(test)]
mod tests {
    use super::{text, yes};

    #[test]
    fn values_of_variables_lose_what_their_files_added() {
        assert_eq!(text("\"hush\"\r"), Ok("hush".to_owned()));
        assert_eq!(yes("\"0\"\r"), Ok(false));
        assert_eq!(yes("Yes"), Ok(true));
    }
}

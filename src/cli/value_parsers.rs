//! Value parsers for arguments. Those that can also come from environment variables lose the quotes
//! and line endings that environment files often leave in a value.
//!
//! Docker and systemd also leave an inline comment in the value. A password or a path may contain
//! ` #`, so such a value is reported instead of shortened.

use std::convert::Infallible;
use std::path::PathBuf;

use quorate_base::env::log;
use quorate_base::types::{parse_duration, trim_value};
use quorate_supervisor::relevant_variables;

const COMMENT_REMEDY: &str =
    "the text from '#' on is part of the value; move a comment to a line of its own";

/// Returns the text before an inline comment, if `value` has one.
fn before_comment(value: &str) -> Option<&str> {
    let mut starts = value.match_indices('#').map(|(at, _)| &value[..at]);
    starts.find(|before| before.ends_with(char::is_whitespace) || value.starts_with("# "))
}

/// Returns the names of the variables that commands read and that seem to have an inline comment.
fn commented_variables() -> Vec<String> {
    let of_clients = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .filter(|(name, _)| name.starts_with("AWS_"));
    let all = relevant_variables(std::env::vars_os()).into_iter().flatten().chain(of_clients);
    all.filter(|(_, value)| before_comment(value).is_some()).map(|(name, _)| name).collect()
}

/// Returns the line to append to an error if variables have inline comments, or an empty string.
/// Such a value can fail anywhere, as an unknown host, a missing file or a wrong password.
pub(super) fn comment_note() -> String {
    match commented_variables().join(", ") {
        names if names.is_empty() => names,
        names => format!("\nnote: found an inline comment in {names}: {COMMENT_REMEDY}"),
    }
}

/// Logs the variables with inline comments, which a server may accept with an unintended value.
pub(super) fn warn_about_comments() {
    for variable in commented_variables() {
        log::warn!(variable, remedy = COMMENT_REMEDY, "found an inline comment in a variable");
    }
}

/// Parses a string.
pub(super) fn text(value: &str) -> Result<String, Infallible> {
    Ok(trim_value(value).to_owned())
}

/// Parses a path.
pub(super) fn path(value: &str) -> Result<PathBuf, Infallible> {
    Ok(trim_value(value).into())
}

/// Parses a duration into whole seconds.
pub(super) fn seconds<T: TryFrom<u64>>(value: &str) -> anyhow::Result<T> {
    let duration = parse_duration(value)?;
    anyhow::ensure!(duration.subsec_nanos() == 0, "use a whole number of seconds");
    T::try_from(duration.as_secs()).map_err(|_| anyhow::anyhow!("the duration is too long"))
}

/// Parses a boolean. Every value is true except the empty string and the usual spellings of false.
pub(super) fn boolean(value: &str) -> Result<bool, Infallible> {
    // With its comment, `false # not yet` would be true.
    let value = trim_value(value);
    let value = trim_value(before_comment(value).unwrap_or(value)).to_ascii_lowercase();
    Ok(!["", "0", "n", "no", "f", "false", "off"].contains(&&*value))
}

#[cfg(test)]
mod tests {
    use super::{boolean, seconds, text};

    #[test]
    fn seconds_can_be_given_as_any_whole_duration() {
        let parsed = ["90", "1.5h", "500ms", "1M", "99999d"].map(|it| seconds::<u32>(it).ok());

        assert_eq!(parsed, [Some(90), Some(5_400), None, None, None]);
    }

    #[test]
    fn quotes_and_line_endings_are_stripped() {
        assert_eq!(text("\"hush\"\r"), Ok("hush".to_owned()));
        assert_eq!(boolean("\"0\"\r"), Ok(false));
        assert_eq!(boolean("Yes"), Ok(true));
    }

    #[test]
    fn a_comment_does_not_turn_a_switch_on() {
        for value in ["false # not yet", "\"0\"\t#no", "# unset"] {
            assert_eq!(boolean(value), Ok(false), "{value}");
        }
        assert_eq!(boolean("true # once"), Ok(true));
    }
}

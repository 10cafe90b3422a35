//! MinIO's wildcards in the key filters of notification rules and listeners.
//!
//! Amazon S3 compares a filter literally, whereas MinIO reads `in/*` and `*.jpg` as patterns. A
//! pattern is stored as the equivalent literal filter, which every release evaluates alike.
//!
//! # Invariants
//! 1. A stored rule keeps its meaning, whichever client writes the configuration back.
//! 2. A client reads a filter as it was written, because `mc event rm` and Terraform compare it.

use crate::s3::error::S3Error;
use quorate_registry::settings::NotificationRule;

/// The bits of `NotificationRule::position` that record a removed asterisk. The struct is exported
/// and cannot gain a field, and the position affects only the rendering of a configuration.
const PREFIX_WILDCARD: u16 = 1 << 15;
const SUFFIX_WILDCARD: u16 = 1 << 14;
const WILDCARDS: u16 = PREFIX_WILDCARD | SUFFIX_WILDCARD;

/// Returns the literal prefix and suffix that select the same keys as MinIO's patterns.
///
/// # Errors
/// Returns `InvalidArgument` if an asterisk has no literal equivalent.
fn literal_filter(prefix: &str, suffix: &str) -> Result<(String, String), S3Error> {
    let literal = |pattern: &str, rest: Option<&str>| match rest.unwrap_or(pattern) {
        rest if rest.contains('*') => Err(unsupported_pattern(pattern)),
        rest => Ok(rest.to_owned()),
    };
    Ok((literal(prefix, prefix.strip_suffix('*'))?, literal(suffix, suffix.strip_prefix('*'))?))
}

/// Returns whether `key` has the prefix and the suffix, in which each `*` stands for any characters.
/// A listener stores nothing, so its filter needs no literal equivalent.
pub(crate) fn matches_patterns(key: &str, prefix: &str, suffix: &str) -> bool {
    let (mut starts, mut ends) = (prefix.split('*'), suffix.rsplit('*'));
    let mut after = key.strip_prefix(starts.next().unwrap_or_default());
    for part in starts {
        after = after.and_then(|rest| rest.split_once(part)).map(|(_, rest)| rest);
    }
    let mut before = key.strip_suffix(ends.next().unwrap_or_default());
    for part in ends {
        before = before.and_then(|rest| rest.rsplit_once(part)).map(|(rest, _)| rest);
    }
    after.is_some() && before.is_some()
}

fn unsupported_pattern(pattern: &str) -> S3Error {
    let message = format!(
        "The filter value '{pattern}' has an unsupported wildcard. Use one * at the end of the \
         prefix or at the start of the suffix, and filter further in the receiver."
    );
    S3Error::argument("FilterRule.Value", pattern, message)
}

/// Returns a stored rule as its client wrote it.
pub(crate) fn as_written(stored: &NotificationRule) -> NotificationRule {
    let asterisk = |bit: u16| if stored.position & bit == 0 { "" } else { "*" };
    NotificationRule {
        prefix: format!("{}{}", stored.prefix, asterisk(PREFIX_WILDCARD)),
        suffix: format!("{}{}", asterisk(SUFFIX_WILDCARD), stored.suffix),
        position: stored.position & !WILDCARDS,
        ..stored.clone()
    }
}

/// Returns the stored form of `rule`. A filter that is not among the `current` rules is a pattern if
/// the ARN or the user agent is MinIO's.
///
/// # Errors
/// Returns `InvalidArgument` if a pattern has no literal equivalent.
pub(crate) fn to_stored(
    rule: NotificationRule,
    current: &[NotificationRule],
    user_agent: &str,
) -> Result<NotificationRule, S3Error> {
    let unchanged = current.iter().filter(|it| it.id == rule.id).find(|it| {
        let written = as_written(it);
        written.prefix == rule.prefix && written.suffix == rule.suffix
    });
    let is_pattern = match unchanged {
        Some(stored) => stored.position & WILDCARDS != 0,
        None => rule.arn.starts_with("arn:minio:") || user_agent.starts_with("MinIO "),
    };
    if !is_pattern {
        return Ok(rule);
    }
    if let Some(pattern) = [&rule.prefix, &rule.suffix].into_iter().find(|it| it.contains('?')) {
        return Err(unsupported_pattern(pattern));
    }
    let (prefix, suffix) = literal_filter(&rule.prefix, &rule.suffix)?;
    let prefix_bit = if prefix == rule.prefix { 0 } else { PREFIX_WILDCARD };
    let suffix_bit = if suffix == rule.suffix { 0 } else { SUFFIX_WILDCARD };
    Ok(NotificationRule {
        prefix,
        suffix,
        position: rule.position | prefix_bit | suffix_bit,
        ..rule
    })
}

#[cfg(test)]
mod tests {
    use super::{NotificationRule, as_written, to_stored};

    const MC: &str = "MinIO (linux; amd64) minio-go/v7";

    #[test]
    fn a_stored_filter_keeps_its_meaning_for_every_client() {
        let (prefix, suffix) = ("in/*".to_owned(), "*.jpg".to_owned());
        let rule = NotificationRule { prefix, suffix, position: 7, ..<_>::default() };
        for (first, second, is_pattern) in [(MC, "Boto3", true), ("Boto3", MC, false)] {
            let stored = [to_stored(rule.clone(), &[], first).unwrap()];

            assert_eq!(stored[0].matches_key("in/a.jpg"), is_pattern, "{first}");
            assert_eq!(as_written(&stored[0]), rule);
            assert_eq!(to_stored(rule.clone(), &stored, second).unwrap(), stored[0]);
        }
    }
}

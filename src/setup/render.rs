//! The text of values in the syntax of a setup file. No function here returns a secret.

use serde_json::Value;

use quorate_registry::TargetUrl;

use super::input::{join, quoted};
use super::policies::PublicAccess;
use super::schema::{Entity, Kind, Source};

/// Returns a value on one line.
pub(super) fn inline(value: &Value) -> String {
    match value {
        Value::Null => "false".to_owned(),
        // A policy is easier to read without escaped quotes.
        Value::String(text)
            if text.starts_with('{')
                && !text.contains(|it: char| it == '\'' || it.is_control()) =>
        {
            format!("'{text}'")
        }
        Value::String(text) => quoted(text),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", "))
        }
        Value::Object(entries) => {
            let entry =
                |(key, value): (&String, &Value)| format!("{} = {}", join("", key), inline(value));
            format!("{{ {} }}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

/// Returns whether a value must not be shown.
pub(super) fn is_secret(entity: &Entity, field: &str, value: &Value) -> bool {
    match (entity.kind.field(field).map(|it| it.source), value.as_str()) {
        (Some(Source::Secret), Some(_)) => true,
        (Some(Source::Url), Some(text)) => {
            let is_plain = |url: TargetUrl| url.to_string().eq_ignore_ascii_case(text);
            !text.parse().is_ok_and(is_plain)
        }
        _ => false,
    }
}

/// Returns the shorthand for a bucket's policy, if there is one.
pub(super) fn public_access(entity: &Entity, field: &str, value: &Value) -> Option<PublicAccess> {
    let is_policy = entity.kind == Kind::Bucket && field == "policy";
    PublicAccess::ALL.into_iter().find(|it| is_policy && *value == it.policy(&entity.name))
}

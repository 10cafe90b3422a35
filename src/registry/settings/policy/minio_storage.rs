//! The stored form of a policy in MinIO's dialect.
//!
//! Releases without dialects store a policy as a string, and drop any field beside it when they change
//! an account. The stored form is therefore a policy in AWS's dialect, whose `Id` holds the document as
//! it was written. Its statements are a *fallback*, which only those releases evaluate.
//!
//! # Failure handling
//! - *An administrator edits the fallback through an older node.* The `Id` has a hash of the rest of
//!   the text. The hash no longer matches, so the edited statements apply on every node.
//! - *An older node cannot parse the fallback.* It denies every request of the policy's holders.

use serde_json::{Value, json};

use quorate_base::codec::murmur128;

use super::json::Json;
use super::minio_actions::SUBSTITUTES;
use super::minio_statement::{Fields, action_pattern};
use super::statement::Effect;
use super::{S3_ARN_PREFIX, VERSIONS};

const START: &str = r#"{"Id":"#;

fn label(rest: &str) -> String {
    format!("minio:{:016x}:", murmur128(rest.as_bytes()) as u64)
}

/// Returns the stored form of `text`, with a fallback for `statements`.
pub(super) fn encode(text: &str, statements: Vec<Fields>) -> String {
    let mut fallback: Vec<Value> = statements.into_iter().map(approximate).collect();
    if fallback.is_empty() {
        // An older release needs a statement. This one has no effect.
        fallback.push(json!({ "Effect": "Allow", "Action": "admin:Heal" }));
    }
    let fallback = Value::Array(fallback);
    with_id(text, &format!(r#","Statement":{fallback},"Version":"{}"}}"#, VERSIONS[0]))
}

/// Returns the stored form of `text` that an older release cannot parse.
pub(super) fn encode_without_fallback(text: &str) -> String {
    with_id(text, "}")
}

fn with_id(text: &str, rest: &str) -> String {
    format!("{START}{}{rest}", Value::String(label(rest) + text))
}

/// Returns the document as it was written, or `None` if `stored` is a policy in AWS's dialect.
pub(super) fn decode(stored: &str) -> Option<String> {
    let fields = stored.strip_prefix(START)?;
    let mut values = serde_json::Deserializer::from_str(fields).into_iter::<String>();
    let id = values.next()?.ok()?;
    id.strip_prefix(&label(fields.get(values.byte_offset()..)?)).map(str::to_owned)
}

/// Returns a statement that has nearly the same effect in AWS's dialect.
fn approximate(mut fields: Fields) -> Value {
    if fields.on_listed == Effect::Deny {
        let patterns: Vec<_> = fields.actions.iter().flat_map(|it| action_pattern(it)).collect();
        let lists = |action: &str| patterns.iter().any(|pattern| pattern.may_match(action));
        let implied = SUBSTITUTES.iter().filter(|(aws, minio)| lists(minio) && !lists(aws));
        fields.actions.extend(implied.map(|(aws, _)| (*aws).to_owned()));
    }
    for (_, resources) in fields.other.iter_mut().filter(|(name, _)| name.ends_with("Resource")) {
        let listed = resources.clone().into_strings().unwrap_or_default();
        let buckets = listed.iter().filter_map(|arn| bucket_of(arn));
        let all = listed.iter().map(String::as_str).chain(buckets);
        *resources = Json::List(all.map(|arn| Json::Text(arn.to_owned())).collect());
    }
    to_value(fields.into_json())
}

/// Returns `BUCKET` for the resource `BUCKET/*`.
fn bucket_of(resource: &str) -> Option<&str> {
    let arn = resource.strip_suffix("/*")?;
    let name = arn.strip_prefix(S3_ARN_PREFIX)?;
    // A wildcard inside the name could match the key of an object in another bucket.
    (!name.is_empty() && !name.trim_end_matches('*').contains(['/', '*', '?'])).then_some(arn)
}

/// Converts an element, and replaces `aws:userid`, which is the user's name in MinIO.
fn to_value(element: Json) -> Value {
    match element {
        Json::Null => Value::Null,
        Json::Text(text) | Json::Scalar(text) => {
            json!(text.replace("${aws:userid}", "${aws:username}"))
        }
        Json::List(items) => items.into_iter().map(to_value).collect(),
        Json::Map(fields) => {
            // The capitals keep the key apart from an `aws:username` under the same operator.
            let rename = |name: String| name.replace("aws:userid", "AWS:USERNAME");
            Value::Object(
                fields.into_iter().map(|(name, it)| (rename(name), to_value(it))).collect(),
            )
        }
    }
}

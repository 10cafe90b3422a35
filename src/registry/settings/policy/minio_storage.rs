//! The stored form of a policy in MinIO's dialect.
//!
//! A policy is stored as a string. In MinIO's dialect, that string is a JSON object whose `Id` holds
//! the document as it was written, after a hash of the rest of the object. Stored objects may have
//! statements in AWS's dialect too, which apply only if the hash does not match.

use serde_json::Value;

use quorate_base::codec::murmur128;

const START: &str = r#"{"Id":"#;

fn label(rest: &str) -> String {
    format!("minio:{:016x}:", murmur128(rest.as_bytes()) as u64)
}

/// Returns the stored form of `text`.
pub(super) fn encode(text: &str) -> String {
    format!("{START}{}}}", Value::String(label("}") + text))
}

/// Returns the document as it was written, or `None` if `stored` is a policy in AWS's dialect.
pub(super) fn decode(stored: &str) -> Option<String> {
    let fields = stored.strip_prefix(START)?;
    let mut values = serde_json::Deserializer::from_str(fields).into_iter::<String>();
    let id = values.next()?.ok()?;
    id.strip_prefix(&label(fields.get(values.byte_offset()..)?)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::{decode, encode, label};

    #[test]
    fn a_document_is_read_with_or_without_statements_beside_it() {
        let rest = r#","Statement":[{"Action":"admin:Heal","Effect":"Allow"}]}"#;
        let stored = format!(r#"{{"Id":"{}text"{rest}"#, label(rest));

        assert_eq!(decode(&encode("\"text\"")).as_deref(), Some("\"text\""));
        assert_eq!(decode(&stored).as_deref(), Some("text"));
        assert_eq!(decode(&stored.replace("Allow", "Deny")), None);
    }
}

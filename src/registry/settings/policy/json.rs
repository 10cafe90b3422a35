//! JSON parser that rejects duplicate fields.
//!
//! `serde_json::Value` keeps only the last of two fields with the same name. In a policy, that
//! could silently drop a condition.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// JSON value. Numbers and booleans are stored as strings, because conditions compare them in that
/// form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Json {
    Null,
    Text(String),
    Scalar(String),
    List(Vec<Json>),
    Map(Vec<(String, Json)>),
}

impl Json {
    /// Converts a string or a non-empty array of strings to a list.
    pub(super) fn into_strings(self) -> Option<Vec<String>> {
        match self {
            Self::Text(text) => Some(vec![text]),
            Self::List(list) if !list.is_empty() => {
                let text = |value| match value {
                    Self::Text(text) => Some(text),
                    _ => None,
                };
                list.into_iter().map(text).collect()
            }
            _ => None,
        }
    }

    /// Works like [`Json::into_strings`], but also accepts numbers and booleans.
    pub(super) fn values(self) -> Option<Vec<String>> {
        let as_text = |value| match value {
            Self::Scalar(text) => Self::Text(text),
            other => other,
        };
        match self {
            Self::List(list) => Self::List(list.into_iter().map(as_text).collect()).into_strings(),
            other => as_text(other).into_strings(),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Scalar(value.to_string()))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Json::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Json, A::Error> {
        let (mut fields, mut names) = (Vec::new(), BTreeSet::new());
        while let Some((name, value)) = entries.next_entry::<String, Json>()? {
            if !names.insert(name.clone()) {
                return Err(Error::custom(format!("the field {name} appears twice")));
            }
            fields.push((name, value));
        }
        Ok(Json::Map(fields))
    }
}

/// Describes a syntax error in `text`. If the failing line has something that an editor or a web
/// page added to the JSON, the description names it instead of the token that the parser expected.
#[must_use]
pub fn describe_syntax_error(text: &str, error: &serde_json::Error) -> String {
    let line = text.split('\n').nth(error.line().saturating_sub(1)).filter(|_| error.is_syntax());
    match line.and_then(foreign_syntax) {
        Some(cause) => format!("line {} has {cause}", error.line()),
        None => error.to_string(),
    }
}

/// Returns the first construct outside the strings of `line` that JSON lacks, with its remedy.
fn foreign_syntax(line: &str) -> Option<&'static str> {
    let (mut is_in_string, mut characters) = (false, line.char_indices());
    while let Some((at, character)) = characters.next() {
        let begins = |marks: [&str; 2]| marks.iter().any(|mark| line[at..].starts_with(mark));
        match character {
            '"' => is_in_string = !is_in_string,
            '\\' if is_in_string => _ = characters.next(),
            _ if is_in_string => {}
            _ if begins(["```", "~~~"]) => return Some("a Markdown code fence; delete it"),
            _ if character == '#' || begins(["//", "/*"]) => {
                return Some("a comment, which JSON does not allow; delete it");
            }
            '\'' | '“' | '”' | '„' | '‘' | '’' | '«' | '»' => {
                return Some("a single or typographic quote; use straight double quotes");
            }
            '\u{a0}' | '\u{200b}' | '\u{202f}' | '\u{3000}' => {
                return Some("a non-ASCII space; replace it with an ordinary space");
            }
            '\u{feff}' => return Some("a byte order mark; save the file as UTF-8 without one"),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::Json;

    #[test]
    fn duplicate_fields_are_rejected_at_any_depth() {
        assert!(serde_json::from_str::<Json>(r#"{"a": {"b": 1, "c": 2}}"#).is_ok());
        assert!(serde_json::from_str::<Json>(r#"{"a": {"b": 1, "b": 2}}"#).is_err());
        assert!(serde_json::from_str::<Json>(r#"[{"a": 1, "\u0061": 2}]"#).is_err());
    }

    #[test]
    fn string_lists_must_be_non_empty_and_flat() {
        let into_strings = |text| serde_json::from_str::<Json>(text).unwrap().into_strings();
        let values = |text| serde_json::from_str::<Json>(text).unwrap().values();

        assert_eq!(into_strings(r#""a""#), Some(vec!["a".to_owned()]));
        assert_eq!(into_strings("[]"), None);
        assert_eq!(into_strings(r#"["a", 1]"#), None);
        assert_eq!(values(r#"["a", 1, true]"#), Some(vec!["a".into(), "1".into(), "true".into()]));
        assert_eq!(values("[[]]"), None);
    }
}

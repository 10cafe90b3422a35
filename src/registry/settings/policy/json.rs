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

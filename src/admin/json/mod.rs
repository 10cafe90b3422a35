//! JSON decoding through a type-erased deserializer.
//!
//! `serde_json` compiles its parser again for every type that it decodes. Off the request path, one
//! shared copy matters more than the cost of dynamic dispatch. A type that contains a
//! `serde_json::value::RawValue` cannot be decoded in this way.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};

/// A function that reads one value from a deserializer.
type Reader<'a, 'de> =
    dyn FnMut(&mut dyn erased_serde::Deserializer<'de>) -> Result<(), erased_serde::Error> + 'a;

/// Decodes a JSON document with the same result as `serde_json::from_slice`.
///
/// # Errors
/// Returns an error if `bytes` is not exactly one JSON value of the type `T`.
#[doc(hidden)]
pub fn decode_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, serde_json::Error> {
    let mut value = None;
    parse(bytes, &mut |parser| {
        value = Some(erased_serde::deserialize(parser)?);
        Ok(())
    })?;
    value.ok_or_else(|| serde_json::Error::custom("the document has no value"))
}

fn parse<'de>(bytes: &'de [u8], read: &mut Reader<'_, 'de>) -> Result<(), serde_json::Error> {
    let mut parser = serde_json::Deserializer::from_slice(bytes);
    let result = read(&mut <dyn erased_serde::Deserializer>::erase(&mut parser));
    result.map_err(|error| restore_error(bytes, &error))?;
    parser.end()
}

/// Rebuilds the parser's error. Erasure keeps its message and its position, but not its category,
/// so an untyped pass reproduces a syntax error.
fn restore_error(bytes: &[u8], erased: &erased_serde::Error) -> serde_json::Error {
    let error = serde_json::Error::custom(erased);
    let syntax = serde_json::from_slice::<serde_json::Value>(bytes).err();
    syntax.filter(|syntax| syntax.to_string() == error.to_string()).unwrap_or(error)
}

/// A `T` that is decoded through type erasure. It serves extractors such as `axum::Json`, which
/// create their own parser so that an error can name the invalid field.
pub(crate) struct Erased<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Erased<T> {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        let mut parser = <dyn erased_serde::Deserializer>::erase(parser);
        erased_serde::deserialize(&mut parser).map(Self).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::{Deserialize, Erased, decode_json};

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Request {
        name: String,
        sizes: Option<Vec<u8>>,
    }

    #[test]
    fn values_and_errors_equal_those_of_the_typed_parser() {
        let describe =
            |it: serde_json::Error| (it.to_string(), it.classify(), it.line(), it.column());
        for text in [
            r#"{"name": "a", "sizes": [1, 2]}"#,
            r#"{"name": "a"} x"#,
            r#"{"name": "a", "sizes": [1, 256]}"#,
            r#"{"name": 1}"#,
            r#"{"nmae": "a"}"#,
            r#"{"name" "a"}"#,
            "{\n}",
            "{",
            "",
        ] {
            assert_eq!(
                decode_json::<Request>(text.as_bytes()).map_err(describe),
                serde_json::from_str::<Request>(text).map_err(describe),
                "{text}"
            );
        }
    }

    #[test]
    fn a_rejected_body_names_the_invalid_field() {
        let body = br#"{"name": "a", "sizes": "many"}"#;

        let rejection = axum::Json::<Erased<Request>>::from_bytes(body).err().unwrap();

        assert!(rejection.body_text().contains("sizes: invalid type"), "{rejection}");
    }
}

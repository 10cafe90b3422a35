//! Typed access to the values of a setup file. Every error carries the path of its value.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use quorate_base::types::ByteCount;
use quorate_registry::settings::InvalidSetting;

/// An error in the value at `path`, such as `buckets.site.quota`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) path: String,
    pub(super) message: String,
}

/// The result of reading a value.
pub(super) type Parsed<T> = Result<T, Problem>;

/// A value and its path. An absent value is null, which reads as empty, zero or false.
#[derive(Clone)]
pub(super) struct Input<'a> {
    pub(super) value: &'a Value,
    pub(super) path: String,
}

/// Returns `text` as a basic string of TOML.
pub(super) fn quoted(text: &str) -> String {
    Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

/// Returns the path of `key` in the table at `parent`, which is empty for the whole file.
pub(super) fn join(parent: &str, key: &str) -> String {
    let is_bare = |it: char| it.is_ascii_alphanumeric() || it == '_' || it == '-';
    let key = if !key.is_empty() && key.chars().all(is_bare) { key.into() } else { quoted(key) };
    if parent.is_empty() { key } else { format!("{parent}.{key}") }
}

/// Returns null for the values that an absent key also means, so that they compare as equal.
pub(super) fn or_null(value: Value) -> Value {
    match value {
        Value::Bool(false) => Value::Null,
        Value::Array(items) if items.is_empty() => Value::Null,
        Value::Object(entries) if entries.is_empty() => Value::Null,
        other => other,
    }
}

/// Returns a table without the entries that are null, false or empty collections.
pub(super) fn table(entries: Vec<(&str, Value)>) -> Value {
    let entries = entries.into_iter().map(|(key, value)| (key.to_owned(), or_null(value)));
    Value::Object(entries.filter(|(_, value)| !value.is_null()).collect::<Map<_, _>>())
}

/// Returns `text`, or null if it equals `default`.
pub(super) fn unless(text: &str, default: &str) -> Value {
    if text == default { Value::Null } else { text.into() }
}

/// Returns a number of bytes with a unit, if that is exact.
pub(super) fn size(bytes: Option<u64>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    let text = ByteCount(bytes).to_string();
    if text.parse().ok() == Some(ByteCount(bytes)) { text.into() } else { bytes.into() }
}

impl<'a> Input<'a> {
    pub(super) fn problem(&self, message: impl ToString) -> Problem {
        Problem { path: self.path.clone(), message: message.to_string() }
    }

    /// Reports the failed validation of the setting that this value declares.
    pub(super) fn checked<T>(&self, result: Result<T, InvalidSetting>) -> Parsed<T> {
        result.map_err(|error| match error {
            InvalidSetting::Argument { value: Some(value), message, .. } if !value.is_empty() => {
                self.problem(format!("{} ({})", message.trim_end_matches('.'), quoted(&value)))
            }
            other => self.problem(other),
        })
    }

    pub(super) fn is_absent(&self) -> bool {
        self.value.is_null()
    }

    /// Returns whether the value turns a setting off.
    pub(super) fn is_off(&self) -> bool {
        or_null(self.value.clone()).is_null()
    }

    pub(super) fn get(&self, key: &str) -> Self {
        Self { value: &self.value[key], path: join(&self.path, key) }
    }

    /// Returns the entries of a table.
    pub(super) fn entries(&self) -> Parsed<Vec<(&'a str, Self)>> {
        match self.value {
            Value::Null => Ok(Vec::new()),
            Value::Object(map) => Ok(map.keys().map(|key| (key.as_str(), self.get(key))).collect()),
            Value::Array(_) => {
                Err(self.problem("expected a table, not a list; write [a.b], not [[a.b]]"))
            }
            _ => Err(self.problem("expected a table")),
        }
    }

    /// Checks that the value is a table whose keys are all `known`.
    pub(super) fn only(&self, known: &[&str]) -> Parsed<()> {
        let Some((key, input)) = self.entries()?.into_iter().find(|it| !known.contains(&it.0))
        else {
            return Ok(());
        };
        let distances = known.iter().map(|it| (strsim::damerau_levenshtein(key, it), it));
        Err(input.problem(match distances.min().filter(|(distance, _)| *distance <= 2) {
            Some((_, meant)) => format!("unknown key; did you mean '{meant}'?"),
            None => format!("unknown key; the keys are {}", known.join(", ")),
        }))
    }

    /// Returns the items of a list. A single string or table counts as a list of one item.
    pub(super) fn items(&self) -> Parsed<Vec<Self>> {
        let item = |(value, number)| Self { value, path: format!("{}[{number}]", self.path) };
        match self.value {
            Value::Null | Value::Bool(false) => Ok(Vec::new()),
            Value::Array(items) => Ok(items.iter().zip(1..).map(item).collect()),
            Value::String(_) | Value::Object(_) => Ok(vec![self.clone()]),
            _ => Err(self.problem("expected a list")),
        }
    }

    pub(super) fn text(&self) -> Parsed<&'a str> {
        match self.value {
            Value::Null => Ok(""),
            value => value.as_str().ok_or_else(|| self.problem("expected text in quotes")),
        }
    }

    /// Returns text that must be present.
    pub(super) fn required(&self) -> Parsed<&'a str> {
        Some(self.text()?)
            .filter(|it| !it.is_empty())
            .ok_or_else(|| self.problem("a value is required"))
    }

    pub(super) fn texts(&self) -> Parsed<Vec<String>> {
        self.items()?.iter().map(|it| it.required().map(str::to_owned)).collect()
    }

    /// Returns the entries of a table of strings.
    pub(super) fn pairs(&self) -> Parsed<Vec<(String, String)>> {
        let pair = |(key, value): (&str, Self)| Ok((key.to_owned(), value.text()?.to_owned()));
        self.entries()?.into_iter().map(pair).collect()
    }

    pub(super) fn flag(&self) -> Parsed<bool> {
        match self.value {
            Value::Null => Ok(false),
            value => value
                .as_bool()
                .ok_or_else(|| self.problem("expected true or false, without quotes")),
        }
    }

    pub(super) fn number(&self) -> Parsed<Option<u64>> {
        let invalid = || self.problem("expected a whole number of at least 0, without quotes");
        if self.is_absent() { Ok(None) } else { self.value.as_u64().map(Some).ok_or_else(invalid) }
    }

    /// Returns a number of bytes, which may have a unit.
    pub(super) fn size(&self) -> Parsed<Option<u64>> {
        match self.value {
            Value::String(_) => self.parse::<ByteCount>().map(|it| Some(it.0)),
            _ => self.number(),
        }
    }

    pub(super) fn parse<T: std::str::FromStr<Err: ToString>>(&self) -> Parsed<T> {
        self.required()?.parse().map_err(|error| self.problem(error))
    }

    /// Returns the variant of an enum that the value names, or `None` if the value is off.
    pub(super) fn variant<T: DeserializeOwned>(&self) -> Parsed<Option<T>> {
        if self.is_off() {
            return Ok(None);
        }
        let name = Value::from(self.text()?);
        serde_json::from_value(name).map(Some).map_err(|error| self.problem(error))
    }
}

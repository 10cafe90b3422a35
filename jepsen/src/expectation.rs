//! Expected values of single-writer keys, derived from the responses that the writer received.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::content::WriteSpec;

/// The value of a key: the body of a write, or `None` if the key is absent.
pub type Value = Option<WriteSpec>;

/// The values that one key may hold.
#[derive(Clone, Debug, Default)]
struct PossibleValues {
    /// The last acknowledged value. A key is initially absent.
    settled: Value,
    /// Values of indeterminate operations. These values remain possible forever, because an
    /// indeterminate operation may take effect at any later time.
    indeterminate: BTreeSet<Value>,
}

/// The possible values of all keys of a run.
#[derive(Clone, Debug, Default)]
pub struct Expectations {
    keys: BTreeMap<String, PossibleValues>,
}

impl Expectations {
    /// Records an acknowledged write of `value` to `key`.
    pub fn settled(&mut self, key: &str, value: Value) {
        self.keys.entry(key.to_owned()).or_default().settled = value;
    }

    /// Records an indeterminate write of `value` to `key`, which may take effect now or later.
    pub fn uncertain(&mut self, key: &str, value: Value) {
        self.keys.entry(key.to_owned()).or_default().indeterminate.insert(value);
    }

    /// Returns the possible value of `key` that matches `found`.
    ///
    /// # Errors
    /// Returns a description of the expected value if no possible value matches.
    pub fn recognise(&self, key: &str, found: Option<&Bytes>) -> Result<Value, String> {
        let possible = self.keys.get(key).cloned().unwrap_or_default();
        let is_found = |value: &Value| match (value, found) {
            (None, None) => true,
            (Some(written), Some(bytes)) => {
                written.length == bytes.len() && written.bytes() == *bytes
            }
            _ => false,
        };
        if is_found(&possible.settled) {
            return Ok(possible.settled);
        }
        let value = possible.indeterminate.iter().find(|value| is_found(value)).copied();
        value.ok_or_else(|| {
            let found = found.map_or_else(|| "nothing".to_owned(), describe);
            let settled = possible.settled.map_or_else(
                || "nothing".to_owned(),
                |w| format!("write {} of {} bytes", w.number, w.length),
            );
            let others = possible.indeterminate.len();
            format!(
                "{key} holds {found}, but the acknowledged value is {settled} (indeterminate \
                 writes: {others})"
            )
        })
    }

    /// Returns `Some(true)` if `key` must exist, `Some(false)` if it must not, and `None` if both
    /// are allowed.
    #[must_use]
    pub fn must_exist(&self, key: &str) -> Option<bool> {
        let Some(possible) = self.keys.get(key) else {
            return Some(false);
        };
        let exists = possible.settled.is_some();
        possible.indeterminate.iter().all(|value| value.is_some() == exists).then_some(exists)
    }

    /// Returns every key that was ever written, in sorted order.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        self.keys.keys().cloned().collect()
    }

    /// Returns the number of keys that must exist.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        self.keys.keys().filter(|key| self.must_exist(key) == Some(true)).count()
    }
}

fn describe(bytes: &Bytes) -> String {
    let number = bytes.first_chunk::<8>().map(|first| u64::from_be_bytes(*first));
    let number =
        number.map_or_else(String::new, |number| format!(" with the header of write {number}"));
    format!("{} bytes{number}", bytes.len())
}

#[cfg(test)]
mod tests {
    use super::Expectations;
    use crate::content::WriteSpec;

    const ONE: WriteSpec = WriteSpec { number: 1, length: 100 };
    const TWO: WriteSpec = WriteSpec { number: 2, length: 100 };

    #[test]
    fn lost_acknowledged_write_is_a_violation() {
        let mut expectations = Expectations::default();
        expectations.settled("k", Some(ONE));

        let error = expectations.recognise("k", None).unwrap_err();

        assert!(error.contains("holds nothing"), "{error}");
        assert!(expectations.recognise("k", Some(&ONE.bytes())).is_ok());
        assert!(expectations.recognise("k", Some(&TWO.bytes())).is_err());
        assert_eq!(expectations.must_exist("k"), Some(true));
    }

    #[test]
    fn indeterminate_write_may_appear_at_any_later_time() {
        let mut expectations = Expectations::default();
        expectations.uncertain("k", Some(ONE));
        expectations.settled("k", Some(TWO));

        assert_eq!(expectations.recognise("k", Some(&ONE.bytes())), Ok(Some(ONE)));
        assert_eq!(expectations.recognise("k", Some(&TWO.bytes())), Ok(Some(TWO)));
        assert!(expectations.recognise("k", None).is_err());
    }

    #[test]
    fn indeterminate_delete_makes_a_key_optional() {
        let mut expectations = Expectations::default();
        expectations.settled("k", Some(ONE));
        expectations.uncertain("k", None);

        assert_eq!(expectations.must_exist("k"), None);
        assert!(expectations.recognise("k", None).is_ok());
    }

    #[test]
    fn one_corrupt_byte_is_a_violation() {
        let mut expectations = Expectations::default();
        expectations.settled("k", Some(ONE));
        let mut bytes = ONE.bytes().to_vec();
        bytes[99] ^= 1;

        assert!(expectations.recognise("k", Some(&bytes.into())).is_err());
    }
}

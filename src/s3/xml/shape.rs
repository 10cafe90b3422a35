//! Schemas of request documents. A schema lists the children or text that each element may contain.

use crate::s3::error::{Code, S3Error};

/// Maximum length of an unknown element name that is echoed in an error message.
const NAME_CHARS_MAX: usize = 64;

/// The schema of one element, following the S3 API reference.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    /// The element name, without a namespace prefix.
    pub(super) name: &'static str,
    holds: Holds,
    is_list: bool,
}

#[derive(Clone, Copy, Debug)]
enum Holds {
    Text,
    Elements(&'static [Shape]),
    Unserved,
}

impl Shape {
    /// Declares an element that contains text.
    pub(crate) const fn text(name: &'static str) -> Self {
        Self { name, holds: Holds::Text, is_list: false }
    }

    /// Declares an element with these children, all of which are optional.
    pub(crate) const fn of(name: &'static str, elements: &'static [Self]) -> Self {
        Self { name, holds: Holds::Elements(elements), is_list: false }
    }

    /// Declares an element for an S3 feature that Quorate does not support.
    pub(crate) const fn unserved(name: &'static str) -> Self {
        Self { name, holds: Holds::Unserved, is_list: false }
    }

    /// Allows the element to be repeated.
    pub(crate) const fn list(self) -> Self {
        Self { is_list: true, ..self }
    }

    /// Returns whether the element contains text.
    pub(super) const fn has_text(&self) -> bool {
        matches!(self.holds, Holds::Text)
    }

    /// Returns the schema of the child `name`. `before` yields the names of the preceding siblings.
    ///
    /// # Errors
    /// Returns `MalformedXML` for an unknown or duplicate element, or `NotImplemented` for an
    /// unsupported one.
    pub(super) fn element(
        &self,
        name: &[u8],
        mut before: impl Iterator<Item = &'static str>,
    ) -> Result<&'static Self, S3Error> {
        let elements = match self.holds {
            Holds::Elements(elements) => elements,
            Holds::Text | Holds::Unserved => &[],
        };
        let found = elements.iter().find(|element| element.name.as_bytes() == name);
        let found = found.ok_or_else(|| {
            let name: String = String::from_utf8_lossy(name).chars().take(NAME_CHARS_MAX).collect();
            refused(format!("unknown element {name} in {}", self.name))
        })?;
        if matches!(found.holds, Holds::Unserved) {
            let message = format!(
                "The element {} in {} is not supported. Nothing was changed.",
                found.name, self.name
            );
            return Err(S3Error::with(Code::NotImplemented, message));
        }
        if !found.is_list && before.any(|other| other == found.name) {
            return Err(refused(format!("duplicate element {} in {}", found.name, self.name)));
        }
        Ok(found)
    }

    /// Checks that `text` is allowed in this element. Whitespace is always allowed.
    ///
    /// # Errors
    /// Returns `MalformedXML` if the element may contain only child elements.
    pub(super) fn check_text(&self, text: &str) -> Result<(), S3Error> {
        match self.has_text() || text.chars().all(char::is_whitespace) {
            true => Ok(()),
            false => Err(refused(format!("unexpected text in {}", self.name))),
        }
    }
}

fn refused(reason: String) -> S3Error {
    S3Error::with(Code::MalformedXml, format!("{} Reason: {reason}.", Code::MalformedXml.message()))
}

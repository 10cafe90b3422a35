//! Schemas of request documents. A schema lists the children or text that each element may contain.

use crate::s3::error::{Code, S3Error};

/// Maximum length of an unknown element name that is echoed in an error message.
const NAME_CHARS_MAX: usize = 64;

/// The schema of one element, following the S3 API reference.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schema {
    /// The element name, without a namespace prefix.
    pub(super) name: &'static str,
    content: ContentModel,
    is_repeated: bool,
}

#[derive(Clone, Copy, Debug)]
enum ContentModel {
    Text,
    Elements(&'static [Schema]),
    /// An unsupported feature, with the remedy.
    Unsupported(&'static str),
}

impl Schema {
    /// Declares an element that contains text.
    pub(crate) const fn text(name: &'static str) -> Self {
        Self { name, content: ContentModel::Text, is_repeated: false }
    }

    /// Declares an element with these children, all of which are optional.
    pub(crate) const fn of(name: &'static str, elements: &'static [Self]) -> Self {
        Self { name, content: ContentModel::Elements(elements), is_repeated: false }
    }

    /// Declares an element for an S3 feature that Quorate does not support.
    pub(crate) const fn unsupported(name: &'static str) -> Self {
        Self::unsupported_with(name, "Remove the element.")
    }

    /// Declares an unsupported element, with a sentence that names the alternative.
    pub(crate) const fn unsupported_with(name: &'static str, remedy: &'static str) -> Self {
        Self { name, content: ContentModel::Unsupported(remedy), is_repeated: false }
    }

    /// Allows the element to be repeated.
    pub(crate) const fn repeated(self) -> Self {
        Self { is_repeated: true, ..self }
    }

    /// Returns whether the element contains text.
    pub(super) const fn has_text(&self) -> bool {
        matches!(self.content, ContentModel::Text)
    }

    /// Returns the schema of the child `name`. `siblings` yields the names of the preceding
    /// siblings.
    ///
    /// # Errors
    /// Returns `MalformedXML` for an unknown or duplicate element, or `NotImplemented` for an
    /// unsupported one.
    pub(super) fn element(
        &self,
        name: &str,
        mut siblings: impl Iterator<Item = &'static str>,
    ) -> Result<&'static Self, S3Error> {
        let elements = match self.content {
            ContentModel::Elements(elements) => elements,
            ContentModel::Text | ContentModel::Unsupported(_) => &[],
        };
        let found = elements.iter().find(|element| element.name == name);
        let found = found.ok_or_else(|| {
            let name: String = name.chars().take(NAME_CHARS_MAX).collect();
            malformed(format!("unknown element {name} in {}", self.name))
        })?;
        if let ContentModel::Unsupported(remedy) = found.content {
            let message = format!(
                "The element {} in {} is not supported. {remedy} Nothing was changed.",
                found.name, self.name
            );
            return Err(S3Error::with(Code::NotImplemented, message));
        }
        if !found.is_repeated && siblings.any(|other| other == found.name) {
            return Err(malformed(format!("duplicate element {} in {}", found.name, self.name)));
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
            false => Err(malformed(format!("unexpected text in {}", self.name))),
        }
    }
}

/// Returns a `MalformedXML` error that states its reason.
pub(crate) fn malformed(reason: impl std::fmt::Display) -> S3Error {
    S3Error::with(Code::MalformedXml, format!("{} Reason: {reason}.", Code::MalformedXml.message()))
}

//! Parser for the XML documents that a remote S3 endpoint returns.
//!
//! Unlike the parser for requests, this parser keeps unknown elements, because every S3
//! implementation adds its own. The depth and the number of elements are bounded.

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, Event};

use super::error::RemoteError;

/// Maximum number of elements in a document.
const ELEMENTS_MAX: usize = 100_000;

/// Maximum nesting depth of a document.
const DEPTH_MAX: usize = 16;

/// Element of a response document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct XmlElement {
    /// Element name, without a namespace prefix.
    pub name: String,
    /// Text content with entities resolved and whitespace preserved.
    pub text: String,
    /// Child elements in document order.
    pub children: Vec<XmlElement>,
}

impl XmlElement {
    /// Parses `document` and returns its root element.
    ///
    /// # Errors
    /// Returns [`RemoteError::Malformed`] if the document is incomplete, not well-formed or too
    /// complex, or if it has a document type declaration.
    pub fn parse(document: &[u8]) -> Result<Self, RemoteError> {
        parse(document).ok_or_else(|| RemoteError::malformed("the body is not an S3 XML document"))
    }

    /// Returns all children named `name`.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the text of the first child named `name`.
    #[must_use]
    pub fn text_of(&self, name: &str) -> Option<&str> {
        self.children.iter().find(|child| child.name == name).map(|child| child.text.as_str())
    }

    /// Returns the text of the first child named `name`.
    ///
    /// # Errors
    /// Returns [`RemoteError::Malformed`] if there is no such child.
    pub fn required(&self, name: &str) -> Result<&str, RemoteError> {
        self.text_of(name).ok_or_else(|| RemoteError::Malformed(format!("{name} is missing")))
    }
}

fn parse(document: &[u8]) -> Option<XmlElement> {
    let mut reader = Reader::from_reader(document);
    reader.config_mut().expand_empty_elements = true;
    let mut stack: Vec<XmlElement> = Vec::new();
    let mut elements = 0;
    loop {
        let text = match reader.read_event().ok()? {
            Event::Start(start) => {
                elements += 1;
                if elements > ELEMENTS_MAX || stack.len() >= DEPTH_MAX {
                    return None;
                }
                let name = start.local_name().into_inner().to_owned();
                stack.push(XmlElement { name, ..XmlElement::default() });
                continue;
            }
            Event::End(_) => {
                let element = stack.pop()?;
                let Some(parent) = stack.last_mut() else { return Some(element) };
                parent.children.push(element);
                continue;
            }
            Event::Text(text) => text.xml10_content(),
            Event::CData(data) => data.into_inner(),
            Event::GeneralRef(reference) => resolve(&reference)?.into(),
            Event::DocType(_) | Event::Eof => return None,
            _ => continue,
        };
        if let Some(element) = stack.last_mut() {
            element.text.push_str(&text);
        }
    }
}

fn resolve(reference: &BytesRef<'_>) -> Option<String> {
    match reference.resolve_char_ref().ok()? {
        Some(character) => Some(character.to_string()),
        None => resolve_xml_entity(reference).map(str::to_owned),
    }
}

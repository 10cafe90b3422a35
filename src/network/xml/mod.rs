//! The writer of XML documents, for the responses of S3, IAM and STS and for requests to other stores.

use std::fmt::Display;
use std::io::Write as _;

use quick_xml::Writer;
use quick_xml::escape::escape;
use quick_xml::events::{BytesEnd, BytesStart, Event};

/// The namespace of every S3 document.
const S3_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The XML declaration at the start of every response.
pub const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// A builder for an XML document. The default value is an empty sequence of elements, without a
/// declaration.
pub struct Xml {
    writer: Writer<Vec<u8>>,
    open: Vec<&'static str>,
}

/// The name of a start tag. With a type for each kind of tag, `write_event` is compiled without its
/// dispatch, which matters for the ten thousand tags of a listing.
struct Start<'a>(&'a str);

/// The name of an end tag.
struct End<'a>(&'a str);

impl<'a> From<Start<'a>> for Event<'a> {
    fn from(Start(name): Start<'a>) -> Self {
        Self::Start(BytesStart::new(name))
    }
}

impl<'a> From<End<'a>> for Event<'a> {
    fn from(End(name): End<'a>) -> Self {
        Self::End(BytesEnd::new(name))
    }
}

impl Default for Xml {
    fn default() -> Self {
        Self { writer: Writer::new(Vec::new()), open: Vec::new() }
    }
}

impl Xml {
    fn declared() -> Self {
        let mut xml = Self::default();
        xml.reserve(512);
        xml.append(DECLARATION.as_bytes());
        xml
    }

    /// Starts a document whose root element has the S3 namespace.
    #[must_use]
    pub fn document(root: &'static str) -> Self {
        let mut xml = Self::declared();
        xml.open_with(root, &[("xmlns", S3_NAMESPACE)]);
        xml
    }

    /// Starts a document whose root element has no namespace, as in error responses.
    #[must_use]
    pub fn bare(root: &'static str) -> Self {
        let mut xml = Self::declared();
        xml.open(root);
        xml
    }

    /// Returns a document whose root element contains this sequence.
    #[must_use]
    pub fn inside(self, root: &str, namespace: &str) -> Self {
        let mut xml = Self::declared();
        xml.start_with(root, &[("xmlns", namespace)]);
        xml.append(&self.into_bytes());
        xml.write(End(root));
        xml
    }

    /// Reserves capacity for `bytes` more bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.writer.get_mut().reserve(bytes);
    }

    /// Opens an element.
    pub fn open(&mut self, name: &'static str) -> &mut Self {
        self.open.push(name);
        self.write(Start(name))
    }

    /// Opens an element with attributes.
    pub fn open_with(&mut self, name: &'static str, attributes: &[(&str, &str)]) -> &mut Self {
        self.open.push(name);
        self.start_with(name, attributes)
    }

    /// Closes the most recently opened element.
    pub fn close(&mut self) -> &mut Self {
        match self.open.pop() {
            Some(name) => self.write(End(name)),
            None => self,
        }
    }

    /// Writes an element with escaped text.
    pub fn text(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.write(Start(name)).content(value).write(End(name))
    }

    /// Writes an element whose name comes from a client. The element is skipped if `name` is not a
    /// safe XML name.
    pub fn named(&mut self, name: &str, value: &str) -> &mut Self {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.bytes().all(is_plain)
        {
            self.write(Start(name)).content(value).write(End(name));
        }
        self
    }

    /// Writes an element that contains the sequence `children`.
    pub fn element(&mut self, name: &str, children: Self) -> &mut Self {
        self.write(Start(name)).append(&children.into_bytes()).write(End(name))
    }

    /// Writes an element with a number or a boolean. The value is not escaped.
    pub fn value(&mut self, name: &'static str, value: impl Display) -> &mut Self {
        let _infallible = write!(self.write(Start(name)).writer.get_mut(), "{value}");
        self.write(End(name))
    }

    /// Writes an `ETag` element, adding the quotes.
    pub fn etag(&mut self, value: &str) -> &mut Self {
        let quote = b"&quot;";
        self.write(Start("ETag")).append(quote).content(value).append(quote).write(End("ETag"))
    }

    /// Writes escaped text into the current element. As in Amazon S3, control characters become
    /// numeric references, although XML 1.0 parsers reject most of them. Clients with such keys use
    /// `encoding-type=url`.
    pub fn content(&mut self, value: &str) -> &mut Self {
        // Most text needs no escapes, which a branch-free scan detects.
        if !value.bytes().fold(false, |any, byte| any | MAY_BEGIN_ESCAPE[usize::from(byte)]) {
            return self.append(value.as_bytes());
        }
        for piece in value.split_inclusive(is_control) {
            let (text, control) = piece.split_at(piece.trim_end_matches(is_control).len());
            self.append(escape(text).as_bytes());
            for control in control.chars() {
                let _infallible = write!(self.writer.get_mut(), "&#x{:x};", u32::from(control));
            }
        }
        self
    }

    /// Closes all open elements and returns the document.
    #[must_use]
    pub fn into_bytes(mut self) -> Vec<u8> {
        while !self.open.is_empty() {
            self.close();
        }
        self.writer.into_inner()
    }

    /// Closes all open elements and returns the document as text.
    #[must_use]
    pub fn finish(self) -> String {
        String::from_utf8(self.into_bytes()).unwrap_or_default()
    }

    fn start_with(&mut self, name: &str, attributes: &[(&str, &str)]) -> &mut Self {
        self.write(Event::Start(BytesStart::new(name).with_attributes(attributes.iter().copied())))
    }

    fn write<'a>(&mut self, event: impl Into<Event<'a>>) -> &mut Self {
        let _infallible = self.writer.write_event(event);
        self
    }

    fn append(&mut self, markup: &[u8]) -> &mut Self {
        self.writer.get_mut().extend_from_slice(markup);
        self
    }
}

/// Lookup table of the bytes that can start a character that needs an escape.
static MAY_BEGIN_ESCAPE: [bool; 256] = {
    let (mut all, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        all[byte as usize] = needs_escape(byte as char);
        byte += 1;
    }
    // This is the first byte of U+FFFE and U+FFFF.
    all[0xef] = true;
    all
};

const fn needs_escape(character: char) -> bool {
    matches!(character, '&' | '<' | '>' | '"' | '\'') || is_control(character)
}

const fn is_control(character: char) -> bool {
    matches!(character, '\u{0}'..='\u{1f}' | '\u{7f}' | '\u{fffe}' | '\u{ffff}')
}

/// Returns whether XML 1.0 cannot carry a character, even as a reference.
#[must_use]
pub const fn is_forbidden(character: char) -> bool {
    is_control(character) && !matches!(character, '\t' | '\n' | '\r' | '\u{7f}')
}

#[cfg(test)]
mod tests {
    use super::{DECLARATION, Xml, needs_escape};

    #[test]
    fn markup_and_control_characters_in_text_are_escaped() {
        let mut xml = Xml::bare("Error");
        xml.text("Key", "a<b>&\"\u{1}\n");

        let text = xml.finish();

        assert!(text.ends_with("<Error><Key>a&lt;b&gt;&amp;&quot;&#x1;&#xa;</Key></Error>"));
    }

    #[test]
    fn a_document_has_the_spelling_of_amazon_s3() {
        let mut xml = Xml::document("A");
        xml.open_with("B", &[("x:c", "d")]).etag("e").text("F", "\r'").value("G", 1).text("H", "");

        let expected = "<A xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><B x:c=\"d\">\
                        <ETag>&quot;e&quot;</ETag><F>&#xd;&apos;</F><G>1</G><H></H></B></A>";
        assert_eq!(xml.finish(), format!("{DECLARATION}{expected}"));
    }

    #[test]
    fn the_fast_path_misses_no_character_that_needs_an_escape() {
        for character in '\0'..='\u{10000}' {
            let (text, mut xml) = (character.to_string(), Xml::default());
            xml.content(&text);

            assert_eq!(xml.finish() != text, needs_escape(character), "{character:?}");
        }
    }
}

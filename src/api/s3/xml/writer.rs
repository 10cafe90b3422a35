//! Writer for S3 response documents. It supports only elements and text.

use std::fmt::{Display, Write as _};

/// The namespace of every S3 document.
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The XML declaration at the start of every document.
pub(crate) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// A builder for an XML document.
#[derive(Debug)]
pub(crate) struct Xml {
    text: String,
    open: Vec<&'static str>,
}

impl Xml {
    /// Starts a document whose root element has the S3 namespace.
    pub(crate) fn document(root: &'static str) -> Self {
        let mut text = String::with_capacity(512);
        text.push_str(DECLARATION);
        text.push('<');
        text.push_str(root);
        text.push_str(" xmlns=\"");
        text.push_str(NAMESPACE);
        text.push_str("\">");
        Self { text, open: vec![root] }
    }

    /// Starts a document whose root element has no namespace, as in error responses.
    pub(crate) fn bare(root: &'static str) -> Self {
        let text = format!("{DECLARATION}<{root}>");
        Self { text, open: vec![root] }
    }

    /// Reserves capacity for `bytes` more bytes.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.text.reserve(bytes);
    }

    /// Opens an element.
    pub(crate) fn open(&mut self, name: &'static str) -> &mut Self {
        self.tag("<", name);
        self.open.push(name);
        self
    }

    /// Closes the most recently opened element.
    pub(crate) fn close(&mut self) -> &mut Self {
        if let Some(name) = self.open.pop() {
            self.tag("</", name);
        }
        self
    }

    /// Writes a tag without `format!`, which is several times slower. A listing has about ten
    /// thousand tags.
    fn tag(&mut self, begin: &str, name: &str) {
        self.text.push_str(begin);
        self.text.push_str(name);
        self.text.push('>');
    }

    /// Writes an element with escaped text.
    pub(crate) fn text(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.tag("<", name);
        escape(&mut self.text, value);
        self.tag("</", name);
        self
    }

    /// Writes an element whose name is not a constant. The element is skipped if `name` is not a
    /// safe XML name.
    pub(crate) fn named(&mut self, name: &str, value: &str) -> &mut Self {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.starts_with(|first: char| first.is_ascii_alphabetic()) && name.bytes().all(is_plain)
        {
            self.tag("<", name);
            escape(&mut self.text, value);
            self.tag("</", name);
        }
        self
    }

    /// Writes an element with a number or a boolean. The value is not escaped.
    pub(crate) fn value(&mut self, name: &'static str, value: impl Display) -> &mut Self {
        self.tag("<", name);
        let _ = write!(self.text, "{value}");
        self.tag("</", name);
        self
    }

    /// Writes an `ETag` element, adding the quotes.
    pub(crate) fn etag(&mut self, value: &str) -> &mut Self {
        self.text.push_str("<ETag>&quot;");
        escape(&mut self.text, value);
        self.text.push_str("&quot;</ETag>");
        self
    }

    /// Writes escaped text into the current element.
    pub(crate) fn content(&mut self, value: &str) -> &mut Self {
        escape(&mut self.text, value);
        self
    }

    /// Opens a `Grantee` element with the `xsi:type` attribute `kind`.
    pub(crate) fn open_grantee(&mut self, kind: &'static str) -> &mut Self {
        let _ = write!(
            self.text,
            "<Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"{kind}\">"
        );
        self.open.push("Grantee");
        self
    }

    /// Closes all open elements and returns the document.
    pub(crate) fn finish(mut self) -> String {
        while !self.open.is_empty() {
            self.close();
        }
        self.text
    }
}

/// Appends `value` with XML escapes. As in AWS, control characters become numeric references,
/// although XML 1.0 parsers reject most of them. Clients with such keys use `encoding-type=url`.
fn escape(out: &mut String, value: &str) {
    // Fast path: most text needs no escapes. A branch-free scan detects this, and the text is then
    // copied at once.
    if !value.bytes().fold(false, |any, byte| any | MAY_BEGIN_ESCAPE[usize::from(byte)]) {
        return out.push_str(value);
    }
    let mut rest = value;
    while let Some(at) = rest.find(needs_escape) {
        let (plain, tail) = rest.split_at(at);
        out.push_str(plain);
        let mut chars = tail.chars();
        match chars.next() {
            Some('&') => out.push_str("&amp;"),
            Some('<') => out.push_str("&lt;"),
            Some('>') => out.push_str("&gt;"),
            Some('"') => out.push_str("&quot;"),
            Some('\'') => out.push_str("&apos;"),
            Some(control) => {
                let _ = write!(out, "&#x{:x};", u32::from(control));
            }
            None => {}
        }
        rest = chars.as_str();
    }
    out.push_str(rest);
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

const fn needs_escape(c: char) -> bool {
    matches!(
        c,
        '&' | '<' | '>' | '"' | '\'' | '\u{0}'..='\u{1f}' | '\u{7f}' | '\u{fffe}' | '\u{ffff}'
    )
}

#[cfg(test)]
mod tests {
    use super::{Xml, escape, needs_escape};

    #[test]
    fn markup_and_control_characters_in_text_are_escaped() {
        let mut xml = Xml::bare("Error");
        xml.text("Key", "a<b>&\"\u{1}\n");

        let text = xml.finish();

        assert!(text.ends_with("<Error><Key>a&lt;b&gt;&amp;&quot;&#x1;&#xa;</Key></Error>"));
    }

    #[test]
    fn the_fast_path_misses_no_character_that_needs_an_escape() {
        for character in '\0'..='\u{10000}' {
            let (text, mut written) = (character.to_string(), String::new());
            escape(&mut written, &text);

            assert_eq!(written != text, needs_escape(character), "{character:?}");
        }
    }
}

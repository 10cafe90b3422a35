//! Parser that reads a request document into a small tree and strips namespace prefixes.
//!
//! An element that is not in the document's [`Schema`] is never ignored. It causes an error that
//! names the element. For example, ignoring a misspelled `VersionId` would delete the wrong
//! version. Attributes, comments and whitespace between elements have no meaning in S3 documents
//! and are ignored.

use quick_xml::Reader;
use quick_xml::events::{BytesRef, Event};

use crate::s3::error::{Code, S3Error};

use super::Schema;

/// Maximum number of elements in a document. It fits 10,000 parts with several fields each.
const ELEMENTS_MAX: usize = 120_000;

/// Root elements, each with another name for it. Some SDKs send the name of the type or of the
/// parameter in the S3 service model.
const ROOT_ALIASES: [(&str, &str); 5] = [
    ("CompleteMultipartUpload", "CompletedMultipartUpload"),
    ("CompleteMultipartUpload", "MultipartUpload"),
    ("LifecycleConfiguration", "BucketLifecycleConfiguration"),
    ("LegalHold", "ObjectLockLegalHold"),
    ("Retention", "ObjectLockRetention"),
];

/// A parsed element, which has either text or children.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Element {
    /// The element name, without a namespace prefix.
    pub(crate) name: &'static str,
    /// The text content, with whitespace preserved.
    pub(crate) text: String,
    /// The child elements, in document order.
    pub(crate) children: Vec<Element>,
}

impl Element {
    /// Returns the text of the first child named `name`.
    pub(crate) fn child(&self, name: &str) -> Option<&str> {
        self.children.iter().find(|child| child.name == name).map(|child| child.text.as_str())
    }

    /// Returns all children named `name`.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Element> {
        self.children.iter().filter(move |child| child.name == name)
    }
}

/// Parses `document`, validates it against the schema `root`, and returns the root element.
///
/// # Errors
/// Returns `MalformedXML` if the document is not well-formed, has a document type declaration, or
/// violates the schema. Returns `NotImplemented` for an S3 element that Quorate does not support.
pub(crate) fn parse(document: &[u8], root: &'static Schema) -> Result<Element, S3Error> {
    let malformed = || S3Error::new(Code::MalformedXml);
    let mut reader = Reader::from_reader(document);
    reader.config_mut().expand_empty_elements = true;
    let mut stack: Vec<(&Schema, Element)> = Vec::new();
    let mut found = None;
    let mut elements = 0usize;
    loop {
        match reader.read_event().map_err(|_| malformed())? {
            Event::Start(start) => {
                elements += 1;
                let name = start.local_name().into_inner();
                let schema = match stack.last() {
                    Some((parent, element)) => {
                        parent.element(name, element.children.iter().map(|child| child.name))?
                    }
                    None if found.is_none() && is_root_name(root, name) => root,
                    None if found.is_none() => {
                        return Err(super::malformed(format!(
                            "the root element must be {}",
                            root.name
                        )));
                    }
                    None => return Err(malformed()),
                };
                if elements > ELEMENTS_MAX {
                    return Err(malformed());
                }
                stack.push((schema, Element { name: schema.name, ..Element::default() }));
            }
            Event::End(_) => {
                let (_, done) = stack.pop().ok_or_else(malformed)?;
                match stack.last_mut() {
                    Some((_, parent)) => parent.children.push(done),
                    None => found = Some(done),
                }
            }
            Event::Text(text) => {
                // Use XML 1.0 rules. XML 1.1 treats U+0085 and U+2028 as line breaks, but keys may
                // contain them.
                push_text(&mut stack, &text.xml10_content())?;
            }
            Event::CData(data) => push_text(&mut stack, &data)?,
            Event::GeneralRef(reference) => {
                let c = resolve(&reference).ok_or_else(malformed)?;
                push_text(&mut stack, c.encode_utf8(&mut [0; 4]))?;
            }
            // Reject document type declarations, because they can define entities.
            Event::DocType(_) => return Err(malformed()),
            Event::Eof => break,
            _ => {}
        }
    }
    let unfinished = !stack.is_empty();
    found.filter(|_| !unfinished).ok_or_else(malformed)
}

fn is_root_name(root: &Schema, name: &str) -> bool {
    name == root.name || ROOT_ALIASES.iter().any(|(own, alias)| *own == root.name && *alias == name)
}

fn push_text(stack: &mut [(&Schema, Element)], text: &str) -> Result<(), S3Error> {
    match stack.last_mut() {
        Some((schema, element)) if schema.has_text() => element.text.push_str(text),
        Some((schema, _)) => schema.check_text(text)?,
        None if text.chars().all(|c| c.is_whitespace() || c == '\u{feff}') => {}
        None => return Err(S3Error::new(Code::MalformedXml)),
    }
    Ok(())
}

fn resolve(reference: &BytesRef<'_>) -> Option<char> {
    if let Some(c) = reference.resolve_char_ref().ok()? {
        return Some(c);
    }
    match &**reference {
        "amp" => Some('&'),
        "lt" => Some('<'),
        "gt" => Some('>'),
        "quot" => Some('"'),
        "apos" => Some('\''),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert, proptest};

    use super::parse;
    use crate::s3::error::Code;
    use crate::s3::xml::Schema;

    const DELETE: Schema = Schema::of(
        "Delete",
        &[
            Schema::of("Object", &[Schema::text("Key"), Schema::unsupported("Later")]).repeated(),
            Schema::text("Quiet"),
            Schema::text("Key"),
        ],
    );

    #[test]
    fn namespaces_entities_and_whitespace_are_handled() {
        let text = "<?xml version='1.0'?>\n<d:Delete xmlns:d='x' xsi:type='y'>\n <!-- c --><Object><Key> \
                    a&amp;b&#x41;<![CDATA[<c>]]></Key></Object><Object/><Quiet/>\n</d:Delete>\n";

        let root = parse(text.as_bytes(), &DELETE).unwrap();

        assert_eq!(root.all("Object").next().unwrap().child("Key"), Some(" a&bA<c>"));
        assert_eq!(root.child("Quiet"), Some(""));
    }

    #[test]
    fn xml_1_1_line_breaks_are_preserved_in_keys() {
        let root = parse("<Delete><Key>a\u{2028}b\u{85}c</Key></Delete>".as_bytes(), &DELETE);

        assert_eq!(root.unwrap().child("Key"), Some("a\u{2028}b\u{85}c"));
    }

    #[test]
    fn malformed_documents_and_doctypes_are_rejected() {
        for text in [
            "<Delete/><Delete/>",
            "<Delete/>x",
            "<!DOCTYPE a [<!ENTITY b 'c'>]><Delete/>",
            "<Delete><Key>&b;</Key></Delete>",
            "<Delete>",
            "<Other/>",
            "",
        ] {
            assert!(parse(text.as_bytes(), &DELETE).is_err(), "{text}");
        }
    }

    #[test]
    fn unexpected_content_is_rejected_by_name() {
        let long = format!("<{}/>", "x".repeat(1000));
        for (inner, code, expected) in [
            ("<VersionID>1</VersionID>", Code::MalformedXml, "unknown element VersionID in Object"),
            ("<key>1</key>", Code::MalformedXml, "unknown element key in Object"),
            ("<Key><Key/></Key>", Code::MalformedXml, "unknown element Key in Key"),
            ("<Key/><Key/>", Code::MalformedXml, "duplicate element Key"),
            ("1", Code::MalformedXml, "unexpected text in Object"),
            ("&#49;", Code::MalformedXml, "unexpected text in Object"),
            ("<Later/>", Code::NotImplemented, "Later in Object"),
            (long.as_str(), Code::MalformedXml, "unknown element xxx"),
        ] {
            let text = format!("<Delete><Object>{inner}</Object></Delete>");
            let error = parse(text.as_bytes(), &DELETE).unwrap_err();
            assert_eq!(error.code, code, "{text}");
            assert!(error.message.contains(expected) && error.message.len() < 300, "{error}");
        }
    }

    #[test]
    fn an_alias_stands_only_for_its_own_root_element() {
        const COMPLETION: Schema = Schema::of("CompleteMultipartUpload", &[]);
        let document = b"<CompletedMultipartUpload/>";

        assert_eq!(parse(document, &COMPLETION).unwrap().name, "CompleteMultipartUpload");
        assert!(parse(document, &DELETE).unwrap_err().message.contains("must be Delete"));
    }

    proptest! {
        #[test]
        fn the_reader_never_panics(bytes: Vec<u8>) {
            drop(parse(&bytes, &DELETE));
        }

        #[test]
        fn written_text_round_trips(key in any::<String>()) {
            let mut xml = quorate_network::xml::Xml::document("Delete");
            xml.text("Key", &key);

            let text = xml.finish();

            // NUL cannot be represented in XML. Every other key must round-trip.
            if let Ok(root) = parse(text.as_bytes(), &DELETE) {
                prop_assert!(root.child("Key") == Some(key.as_str()));
            } else {
                prop_assert!(key.contains('\0'));
            }
        }
    }
}

//! Parsing and rendering of tags in headers and XML documents.

use http::HeaderMap;

use crate::s3::error::{Code, S3Error};
use crate::s3::percent;
use crate::s3::xml::{self, Element, Schema};
use quorate_network::headers::HeaderLookup as _;
use quorate_network::xml::Xml;
use quorate_registry::settings::{InvalidTag, Tags};

/// Size limit for a `Tagging` document. It fits 50 fully escaped tags of maximum length.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// The schema of a `Tag` element.
pub(crate) const TAG: Schema = Schema::of("Tag", &[Schema::text("Key"), Schema::text("Value")]);
/// The schema of a `Tagging` document.
pub(crate) const SCHEMA: Schema = Schema::of("Tagging", &[Schema::of("TagSet", &[TAG.repeated()])]);
/// The header that sets the tags of a new object.
pub(crate) const HEADER: &str = "x-amz-tagging";

/// Parses `x-amz-tagging`, which has the format of a URL query.
///
/// # Errors
/// Returns `InvalidArgument` if the format is invalid, or `InvalidTag`.
pub(crate) fn from_header(headers: &HeaderMap) -> Result<Tags, S3Error> {
    let Some(value) = headers.first(HEADER) else { return Ok(Tags::default()) };
    let text = value.to_str().unwrap_or("(not ASCII)");
    let malformed = || {
        let message = "The header 'x-amz-tagging' shall be encoded as UTF-8 then URLEncoded URL \
                       query parameters without tag name duplicates.";
        S3Error::argument(HEADER, text, message)
    };
    if value.to_str().is_err() {
        return Err(malformed());
    }
    let mut pairs = Vec::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let key = percent::decode_query(key).map_err(|_| malformed())?;
        pairs.push((key, percent::decode_query(value).map_err(|_| malformed())?));
    }
    validate(&pairs, Tags::OBJECT_MAX).map_err(|(cause, error)| match cause {
        InvalidTag::Repeated => malformed(),
        _ => *error,
    })
}

/// Parses a `Tagging` document with at most `count_max` tags.
///
/// # Errors
/// Returns `MalformedXML` or `InvalidTag`.
pub(crate) fn from_document(document: &[u8], count_max: usize) -> Result<Tags, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    from_tag_set(root.all("TagSet").next().ok_or(Code::MalformedXml)?, count_max)
}

/// Parses the children of `set` as at most `count_max` tags.
///
/// # Errors
/// Returns the same errors as [`from_document`].
pub(crate) fn from_tag_set(set: &Element, count_max: usize) -> Result<Tags, S3Error> {
    validate(&pairs_of(set)?, count_max).map_err(|(_, error)| *error)
}

/// Parses a `Tagging` document that another store has accepted.
///
/// # Errors
/// Returns the same errors as [`from_document`].
pub(crate) fn from_other_store(document: &[u8]) -> Result<Tags, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let pairs = pairs_of(root.all("TagSet").next().ok_or(Code::MalformedXml)?)?;
    Tags::imported(pairs).map_err(|cause| S3Error::with(Code::InvalidTag, cause.to_string()))
}

fn pairs_of(set: &Element) -> Result<Vec<(String, String)>, S3Error> {
    let pair = |tag: &Element| {
        let text = |name: &str| tag.child(name).map(str::to_owned).ok_or(Code::MalformedXml);
        Ok((text("Key")?, text("Value")?))
    };
    set.children.iter().map(pair).collect()
}

/// Builds a set of tags, or returns the violated rule and an error that names the offending tag.
fn validate(
    pairs: &[(String, String)],
    count_max: usize,
) -> Result<Tags, (InvalidTag, Box<S3Error>)> {
    // Validation stops at the first offending tag.
    let mut last = None;
    let tags = Tags::new(pairs.iter().inspect(|pair| last = Some(*pair)).cloned(), count_max);
    tags.map_err(|cause| {
        let key = last.filter(|_| {
            matches!(cause, InvalidTag::Key | InvalidTag::Value | InvalidTag::Repeated)
        });
        let value = last.filter(|_| matches!(cause, InvalidTag::Value));
        let error = S3Error::with(Code::InvalidTag, cause.to_string())
            .or_detail("TagKey", key.map(|pair| pair.0.as_str()))
            .or_detail("TagValue", value.map(|pair| pair.1.as_str()));
        (cause, Box::new(error))
    })
}

/// Renders `tags` as a `Tagging` document.
pub(crate) fn document(tags: &Tags) -> Xml {
    let mut xml = Xml::document("Tagging");
    xml.open("TagSet");
    for (key, value) in tags.iter() {
        xml.open("Tag").text("Key", key).text("Value", value).close();
    }
    xml.close();
    xml
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::{HEADER, from_document, from_header};

    fn header(text: &str) -> Result<Vec<(String, String)>, &'static str> {
        let headers = HeaderMap::from_iter([(
            HEADER.parse().unwrap(),
            HeaderValue::from_bytes(text.as_bytes()).unwrap(),
        )]);
        let tags = from_header(&headers).map_err(|error| error.code.text())?;
        Ok(tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn the_header_is_parsed_as_a_query() {
        let expected = [("e".to_owned(), String::new()), ("a b".to_owned(), "c=d".to_owned())];

        assert_eq!(header("e&a+b=c%3Dd"), Ok(expected.to_vec()));
        assert_eq!(header("a=1&a=2"), Err("InvalidArgument"));
        assert_eq!(header("a=%zz"), Err("InvalidArgument"));
        assert_eq!(header("a=ü"), Err("InvalidArgument"));
        assert_eq!(header("a=%3C"), Err("InvalidTag"));
        assert_eq!(header("a&b&c&d&e&f&g&h&i&j&k"), Err("InvalidTag"));
    }

    #[test]
    fn a_document_needs_one_set_of_complete_tags() {
        let tags = |inner: &str| {
            let text = format!("<Tagging>{inner}</Tagging>");
            from_document(text.as_bytes(), 1)
                .map(|tags| tags.len())
                .map_err(|error| error.code.text())
        };
        let tag = "<Tag><Key>a</Key><Value/></Tag>";

        assert_eq!(tags(&format!("<TagSet>{tag}</TagSet>")), Ok(1));
        assert_eq!(tags("<TagSet/>"), Ok(0));
        assert_eq!(tags(""), Err("MalformedXML"));
        assert_eq!(tags(tag), Err("MalformedXML"));
        assert_eq!(tags("<TagSet><Tag><Key>a</Key></Tag></TagSet>"), Err("MalformedXML"));
        assert_eq!(tags(&format!("<TagSet>{tag}{tag}</TagSet>")), Err("InvalidTag"));
    }
}

//! The ListObjectAnnotations operation. Annotations cannot be written, so the list is always empty.
//! The AWS CLI requests the list before a multipart copy with `--copy-props all`.

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::Key;
use quorate_network::xml::Xml;

use super::get_object::check_version;

/// The query parameter that sets the page size.
const PAGE_SIZE_PARAMETER: &str = "max-annotation-results";
/// The default and maximum number of annotations in a page.
const PAGE_SIZE_MAX: u32 = 1000;

/// The parameters of ListObjectAnnotations.
#[derive(Debug)]
pub(crate) struct ListObjectAnnotations {
    key: Key,
    prefix: Option<String>,
    page_size: u32,
}

impl ListObjectAnnotations {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        check_version(request)?;
        let page_size = request.number(PAGE_SIZE_PARAMETER)?.unwrap_or(PAGE_SIZE_MAX);
        if !(1..=PAGE_SIZE_MAX).contains(&page_size) {
            let text = request.query.get(PAGE_SIZE_PARAMETER).unwrap_or_default();
            let message = format!("{PAGE_SIZE_PARAMETER} must be between 1 and {PAGE_SIZE_MAX}.");
            return Err(S3Error::argument(PAGE_SIZE_PARAMETER, text, message));
        }
        let prefix = request.query.get("annotation-prefix").map(str::to_owned);
        Ok(Self { key: request.key()?, prefix, page_size })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let target = call.access.target()?;
        let (record, served) = target.read_record(call.catalog(), &self.key).await?;
        let mut xml = Xml::document("ListObjectAnnotationsOutput");
        xml.open("Annotations").close();
        xml.text("Bucket", target.bucket_for_lookup().name.as_str()).text("Key", self.key.as_str());
        if let Some(prefix) = &self.prefix {
            xml.text("AnnotationPrefix", prefix);
        }
        xml.value("MaxAnnotationResults", self.page_size).value("AnnotationCount", 0);
        let mut reply = reply::xml(xml);
        if let Some(version) = record.version {
            reply::set(&mut reply, "x-amz-object-version-id", &version.shown());
        }
        reply::served(&mut reply, served);
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::{ListObjectAnnotations, Request};

    #[test]
    fn the_page_size_must_be_between_1_and_1000() {
        for (text, expected) in [("", Some(1000)), ("1", Some(1)), ("0", None), ("1001", None)] {
            let uri = format!("/b/k?annotation&max-annotation-results={text}");
            let request = http::Request::builder().uri(uri).body(()).unwrap();
            let request = Request::parse(request.into_parts().0, &[]).unwrap();

            let parsed = ListObjectAnnotations::parse(&request).ok();

            assert_eq!(parsed.map(|list| list.page_size), expected, "{text}");
        }
    }
}

//! The GetBucketDefaultStorageClass and PutBucketDefaultStorageClass operations. They use the same
//! setting as `quorate bucket set --class`, so they accept every storage class, although AWS accepts
//! only `STANDARD` and `INTELLIGENT_TIERING`.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Schema};
use quorate_network::xml::Xml;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{SettingsChange, StorageClass};

/// Size limit for the document, which contains a single name.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;
const ROOT_ELEMENT: &str = "DefaultStorageClassConfiguration";
const CLASS_ELEMENT: &str = "DefaultStorageClass";
const SCHEMA: Schema = Schema::of(ROOT_ELEMENT, &[Schema::text(CLASS_ELEMENT)]);

/// The GetBucketDefaultStorageClass operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketDefaultStorageClass;

impl GetBucketDefaultStorageClass {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let mut xml = Xml::document(ROOT_ELEMENT);
        xml.text(CLASS_ELEMENT, call.bucket()?.settings.class.name());
        Ok(reply::xml(xml))
    }
}

/// The PutBucketDefaultStorageClass operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketDefaultStorageClass;

impl PutBucketDefaultStorageClass {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let class = parse(&document)?;
        let bucket: &BucketRecord = call.bucket()?;
        // A class whose erasure code does not fit the cluster would make later writes fail.
        call.catalog().code_of(class, bucket)?;
        call.registry().change_settings(bucket, SettingsChange::Class(class)).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

fn parse(document: &[u8]) -> Result<StorageClass, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let name = root.child(CLASS_ELEMENT).ok_or(Code::MalformedXml)?.trim();
    let invalid = |_| S3Error::new(Code::InvalidStorageClass).detail("StorageClassRequested", name);
    name.parse::<StorageClass>().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::{CLASS_ELEMENT, Code, ROOT_ELEMENT, StorageClass, parse};

    fn parse_names(names: &[&str]) -> Result<StorageClass, Code> {
        let elements: Vec<String> =
            names.iter().map(|name| format!("<{CLASS_ELEMENT}>{name}</{CLASS_ELEMENT}>")).collect();
        let document = format!("<{ROOT_ELEMENT}>{}</{ROOT_ELEMENT}>", elements.concat());
        parse(document.as_bytes()).map_err(|error| error.code)
    }

    #[test]
    fn exactly_one_known_class_is_required() {
        for class in StorageClass::ALL {
            assert_eq!(parse_names(&[class.name()]), Ok(class));
        }
        assert_eq!(parse_names(&["TAPE"]), Err(Code::InvalidStorageClass));
        assert_eq!(parse_names(&[]), Err(Code::MalformedXml));
        assert_eq!(parse_names(&["STANDARD", "GLACIER"]), Err(Code::MalformedXml));
    }
}

//! The ListParts operation.

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::S3Error;
use crate::s3::features::encryption;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::{Key, UploadId};
use quorate_catalog::{ListParts as Page, PartsPage};
use quorate_network::xml::Xml;

use super::bucket_lifecycle::add_abort_headers;
use super::list_uploads::checksum_elements;
use super::listing::{self, Encoding};
use super::upload_part::upload_id;

/// Maximum number of parts per page, as in AWS.
const PAGE_MAX: u32 = 1000;

/// The parameters of ListParts.
#[derive(Debug)]
pub(crate) struct ListParts {
    key: Key,
    upload: UploadId,
    after: u16,
    max: usize,
    encoding: Encoding,
}

impl ListParts {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let after = request.number("part-number-marker")?.unwrap_or(0);
        Ok(Self {
            key: request.key()?,
            upload: upload_id(request)?,
            after: u16::try_from(after).unwrap_or(u16::MAX),
            max: request.number("max-parts")?.unwrap_or(PAGE_MAX).min(PAGE_MAX) as usize,
            encoding: Encoding::parse(request)?,
        })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let Self { key, upload, after, max, encoding } = self;
        let (call, _) = call.authorize_upload(&key, upload).await?;
        let bucket = call.bucket()?;
        let page = match max {
            0 => {
                let page = Page { after, max: 0 };
                let page = call.catalog().uploads().list_parts(bucket, &key, upload, page).await?;
                PartsPage { truncated: false, ..page }
            }
            _ => {
                call.catalog()
                    .uploads()
                    .list_parts(bucket, &key, upload, Page { after, max })
                    .await?
            }
        };
        if let Some(customer_key) = encryption::OBJECT_KEY_HEADERS.parse(&call.request)? {
            let mut encryption = page.upload.object.encryption.clone();
            call.catalog().open_key(bucket, &key, &mut encryption, Some(&customer_key)).await?;
        }
        let mut xml = Xml::document("ListPartsResult");
        xml.text("Bucket", bucket.name.as_str()).text("Key", &encoding.encode(key.as_str()));
        xml.text("UploadId", &upload.to_string());
        listing::owner(&mut xml, "Initiator", &call, &page.upload.object.settings)?;
        listing::owner(&mut xml, "Owner", &call, &page.upload.object.settings)?;
        let class = page.upload.object.class.unwrap_or_default();
        xml.text("StorageClass", class.reported().name()).value("PartNumberMarker", after);
        let last = page.parts.last().map_or(after, |part| part.number);
        xml.value("NextPartNumberMarker", last).value("MaxParts", max);
        xml.value("IsTruncated", page.truncated);
        encoding.declare(&mut xml);
        checksum_elements(&mut xml, &page.upload);
        for part in &page.parts {
            xml.open("Part").value("PartNumber", part.number);
            xml.text("LastModified", &dates::iso_seconds(part.modified)).etag(&part.etag);
            for sum in &part.checksums {
                reply::part_checksum_element(&mut xml, sum);
            }
            xml.value("Size", part.size).close();
        }
        let mut reply = reply::xml(xml);
        reply::served(&mut reply, page.served);
        add_abort_headers(&mut reply, &call, bucket, (key.as_str(), page.upload.initiated));
        Ok(reply)
    }
}

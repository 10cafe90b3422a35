//! The UploadPartCopy operation.

use std::ops::Range;

use crate::s3::body::{BODY_BYTES_MAX, UnreadBody};
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::keepalive::{self, LateFailure, OperationOutput};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::range;
use quorate_base::types::{Key, UploadId};
use quorate_catalog::NewPart;
use quorate_network::xml::Xml;

use super::copy_source::{CopyBody, CopySource, SOURCE_VERSION_HEADER, run_copy};
use super::upload_part::{part_number, upload_id};
use super::version;

/// The parameters of UploadPartCopy.
#[derive(Debug)]
pub(crate) struct UploadPartCopy {
    /// The object to copy from.
    pub(crate) source: CopySource,
    key: Key,
    upload: UploadId,
    part: u16,
    range: Option<String>,
}

impl UploadPartCopy {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        version::reject(request)?;
        let range = request.header("x-amz-copy-source-range").map(str::to_owned);
        let (upload, part) = (upload_id(request)?, part_number(request)?);
        let source = CopySource::parse(request)?;
        Ok(Self { source, key: request.key()?, upload, part, range })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let (call, upload_summary) = call.authorize_upload(&self.key, self.upload).await?;
        encryption::check_not_blocked(&call, upload_summary.object.encryption.as_deref())?;
        let early_headers =
            encryption::headers(upload_summary.object.encryption.as_deref(), &call.request);
        let reader = self.source.open(&call).await?;
        let range = self.range(reader.head.size)?;
        let clients_key = encryption::OBJECT_KEY_HEADERS.parse(&call.request)?;
        let version = reader.head.version.map(|version| version.shown());
        let owned_call = call.clone();
        let work = run_copy(call.clone(), range.end - range.start, async move {
            let compute = upload_summary.object.begun_with().map(|(algorithm, _)| algorithm);
            let mut body = CopyBody::new(&reader, range, compute).rate_limited(&owned_call)?;
            let Self { key, upload, part, .. } = self;
            let bucket = owned_call.bucket()?;
            let part = NewPart { number: part, clients_key };
            let catalog = owned_call.catalog();
            let receipt = match reader.head.encryption {
                Some(_) => {
                    catalog
                        .uploads()
                        .put_encrypted_part(bucket, &key, upload, part, &mut body)
                        .await?
                }
                None => {
                    catalog.uploads().put_client_part(bucket, &key, upload, part, &mut body).await?
                }
            };
            let mut xml = Xml::document("CopyPartResult");
            xml.text("LastModified", &dates::iso_seconds(receipt.head.modified))
                .etag(&receipt.head.etag);
            for sum in &receipt.head.checksums {
                reply::part_checksum_element(&mut xml, sum);
            }
            let encrypted =
                encryption::headers(receipt.head.encryption.as_deref(), &owned_call.request);
            let version = version.map(|id| (SOURCE_VERSION_HEADER, id));
            let headers = version.into_iter().chain(encrypted).collect();
            Ok(OperationOutput { document: xml, served: receipt.served, headers })
        });
        keepalive::respond(&call, LateFailure::ErrorDocument, early_headers, work).await
    }

    fn range(&self, size: u64) -> Result<Range<u64>, S3Error> {
        let range = match &self.range {
            None => 0..size,
            Some(text) => range::parse_exact(text).ok_or_else(|| {
                let message = "The x-amz-copy-source-range value must be of the form \
                               bytes=first-last where first and last are the zero-based offsets \
                               of the first and last bytes to copy";
                S3Error::argument("x-amz-copy-source-range", text, message)
            })?,
        };
        if range.end > size {
            let message = format!("Range specified is not valid for source object of size: {size}");
            return Err(S3Error::with(Code::InvalidRange, message)
                .or_detail("RangeRequested", self.range.as_deref())
                .detail("ActualObjectSize", size.to_string()));
        }
        if range.end - range.start > BODY_BYTES_MAX {
            let message = "The specified copy source is larger than the maximum allowable size \
                           for a copy source: 5368709120";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        Ok(range)
    }
}

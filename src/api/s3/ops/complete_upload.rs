//! The CompleteMultipartUpload operation.

use crate::s3::body::{UnreadBody, element_name, header_name, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::reply::keepalive::{self, LateFailure, OperationOutput};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::conditions;
use crate::s3::xml::{self, Element, Schema};
use quorate_base::types::{Key, UploadId};
use quorate_catalog::{
    Checksum, ChecksumAlgorithm, ChecksumKind, CompletedPart, CompletionRequest, ExpectedChecksum,
    PreparedCompletion, WriteCondition,
};
use quorate_network::xml::Xml;

use super::bucket_lifecycle::{EXPIRATION_HEADER, expiration};
use super::create_upload::checksum_kind;
use super::upload_part::upload_id;
use super::version::{self, VERSION_HEADER};

/// Size limit for the document. It fits 10,000 parts with one checksum each.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 4 << 20;
const PARTS_MAX: usize = 10_000;
const SCHEMA: Schema = Schema::of(
    "CompleteMultipartUpload",
    &[Schema::of(
        "Part",
        &[
            Schema::text("PartNumber"),
            Schema::text("ETag"),
            Schema::text("ChecksumCRC32"),
            Schema::text("ChecksumCRC32C"),
            Schema::text("ChecksumCRC64NVME"),
            Schema::text("ChecksumSHA1"),
            Schema::text("ChecksumSHA256"),
            Schema::text("ChecksumMD5"),
            Schema::text("ChecksumSHA512"),
            Schema::text("ChecksumXXHASH3"),
            Schema::text("ChecksumXXHASH64"),
            Schema::text("ChecksumXXHASH128"),
        ],
    )
    .repeated()],
);

/// The parameters of CompleteMultipartUpload.
#[derive(Debug)]
pub(crate) struct CompleteMultipartUpload {
    key: Key,
    upload: UploadId,
    checksum: Option<ExpectedChecksum>,
    size: Option<u64>,
    condition: WriteCondition,
}

impl CompleteMultipartUpload {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let size = request.header("x-amz-mp-object-size").map(|text| {
            let message = "Value for x-amz-mp-object-size header is invalid.";
            text.parse().map_err(|_| S3Error::with(Code::InvalidRequest, message))
        });
        let (key, upload) = (request.key()?, upload_id(request)?);
        let condition = conditions::parse_write(&request.headers)?;
        Ok(Self {
            key,
            upload,
            checksum: expected_checksum(request)?,
            size: size.transpose()?,
            condition,
        })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        call.access.check_condition(call.catalog(), &self.key, &self.condition, None).await?;
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let parts = parse(&document)?;
        let (uploads, bucket) =
            (call.catalog().uploads(), call.access.target()?.bucket_for_lookup());
        let mut prepared = uploads.prepare_completion(bucket, &self.key, self.upload).await?;
        prepared.declared_size = self.size;
        let call = call.authorize_for(&prepared.summary)?;
        let upload_encryption = prepared.summary.object.encryption.as_deref();
        encryption::check_not_blocked(&call, upload_encryption)?;
        encryption::check_repeated(&call.request, upload_encryption)?;
        let early_headers = encryption::headers(upload_encryption, &call.request);
        let owned_call = call.clone();
        let work = async move {
            let result = self.complete(&owned_call, prepared, parts).await;
            result.map_err(|error| with_part_etag(error, &document))
        };
        keepalive::respond(&call, LateFailure::ErrorDocument, early_headers, work).await
    }

    async fn complete(
        self,
        call: &Call,
        prepared: PreparedCompletion,
        parts: Vec<CompletedPart>,
    ) -> Result<OperationOutput, S3Error> {
        let bucket = call.bucket()?;
        let catalog = call.catalog();
        let Self { key, checksum, condition, .. } = self;
        let clients_key = encryption::OBJECT_KEY_HEADERS.parse(&call.request)?;
        let completion = CompletionRequest { parts, checksum, condition, clients_key };
        let receipt = catalog.uploads().complete_prepared(bucket, prepared, completion).await?;
        call.announce_write("CompleteMultipartUpload", &receipt.head);
        let mut xml = Xml::document("CompleteMultipartUploadResult");
        xml.text("Location", &reply::location(&call.request));
        xml.text("Bucket", bucket.name.as_str()).text("Key", key.as_str());
        xml.etag(&receipt.head.etag);
        reply::checksum_elements(&mut xml, &receipt.head.checksums);
        let version_header = version::created_id(&receipt.head).map(|id| (VERSION_HEADER, id));
        let expiration_header = expiration(bucket, &receipt.head)
            .map(|expiration_header| (EXPIRATION_HEADER, expiration_header));
        let encryption_headers =
            encryption::headers(receipt.head.encryption.as_deref(), &call.request);
        let headers =
            version_header.into_iter().chain(expiration_header).chain(encryption_headers).collect();
        Ok(OperationOutput { document: xml, served: receipt.served, headers })
    }
}

/// Adds the ETag that `document` gives for the part that `error` names, if it names one.
fn with_part_etag(error: S3Error, document: &[u8]) -> S3Error {
    let named = error.details.iter().find(|(name, _)| *name == "PartNumber");
    let part = named.and_then(|(_, number)| {
        let number = number.parse::<u16>().ok()?;
        parse(document).ok()?.into_iter().find(|part| part.number == number)
    });
    error.or_detail("ETag", part.as_ref().map(|part| part.etag.as_str()))
}

/// Parses the expected checksum and checksum type of the assembled object from the headers.
fn expected_checksum(request: &Request) -> Result<Option<ExpectedChecksum>, S3Error> {
    let kind = checksum_kind(request)?;
    let mut sum = None;
    for algorithm in ChecksumAlgorithm::ALL {
        for value in request.headers.get_all(header_name(algorithm)) {
            let value = value.to_str().unwrap_or_default().to_owned();
            if sum.replace((algorithm, value)).is_some() {
                let message = "Expecting a single x-amz-checksum- header. Multiple checksum Types \
                               are not allowed.";
                return Err(S3Error::with(Code::InvalidRequest, message));
            }
        }
    }
    Ok((sum.is_some() || kind.is_some()).then_some(ExpectedChecksum { sum, kind }))
}

pub(super) fn parse(document: &[u8]) -> Result<Vec<CompletedPart>, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let parts: Vec<CompletedPart> = root.all("Part").map(part).collect::<Result<_, _>>()?;
    if parts.is_empty() || parts.len() > PARTS_MAX {
        return Err(Code::MalformedXml.into());
    }
    if !parts.is_sorted_by(|one, other| one.number < other.number) {
        return Err(Code::InvalidPartOrder.into());
    }
    Ok(parts)
}

fn part(part: &Element) -> Result<CompletedPart, S3Error> {
    let text = part.child("PartNumber").ok_or(Code::MalformedXml)?.trim();
    let number = text.parse::<i64>().map_err(|_| Code::MalformedXml)?;
    let number = u16::try_from(number).ok().filter(|number| (1..=10_000).contains(number));
    let number = number.ok_or_else(|| {
        let message = "Part number must be an integer between 1 and 10000, inclusive";
        S3Error::argument("partNumber", text, message)
    })?;
    let etag = part.child("ETag").ok_or(Code::MalformedXml)?.trim().trim_matches('"').to_owned();
    let checksum = |algorithm| {
        let value = part.child(element_name(algorithm))?.trim().to_owned();
        Some(Checksum { algorithm, kind: ChecksumKind::FullObject, value })
    };
    let checksums = ChecksumAlgorithm::ALL.into_iter().filter_map(checksum).collect();
    Ok(CompletedPart { number, etag, checksums })
}

#[cfg(test)]
mod tests {
    use super::parse;

    fn parts(text: &str) -> String {
        format!("<CompleteMultipartUpload>{text}</CompleteMultipartUpload>")
    }

    #[test]
    fn etags_may_be_quoted_or_unquoted() {
        let text = parts(
            "<Part><PartNumber>1</PartNumber><ETag>&quot;a&quot;</ETag></Part>\
             <Part><ETag>b</ETag><PartNumber>3</PartNumber><ChecksumCRC32>x</ChecksumCRC32>\
             <ChecksumXXHASH3>y</ChecksumXXHASH3></Part>",
        );

        let parsed = parse(text.as_bytes()).unwrap();

        assert_eq!((parsed[0].number, &*parsed[0].etag), (1, "a"));
        assert_eq!((parsed[1].number, &*parsed[1].etag), (3, "b"));
        assert_eq!(parsed[1].checksums.len(), 2);
    }

    #[test]
    fn unordered_or_duplicate_parts_are_rejected() {
        for order in ["2 1", "1 1"] {
            let text: String = order
                .split(' ')
                .map(|n| format!("<Part><PartNumber>{n}</PartNumber><ETag>a</ETag></Part>"))
                .collect();
            assert_eq!(parse(parts(&text).as_bytes()).unwrap_err().code.text(), "InvalidPartOrder");
        }
        assert!(parse(parts("").as_bytes()).is_err());
    }
}

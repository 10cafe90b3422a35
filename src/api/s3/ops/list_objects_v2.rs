//! The ListObjectsV2 operation.

use bytes::Bytes;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

use super::listing::{self, Listing, decode_token, encode_token};

/// Whether the listing includes object owners (`fetch-owner`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Owners {
    Fetched,
    Omitted,
}

/// The parameters of ListObjectsV2.
#[derive(Debug)]
pub(crate) struct ListObjectsV2 {
    listing: Listing,
    token: Option<(String, Bytes)>,
    start_after: Option<String>,
    owners: Owners,
    /// Whether the listing includes metadata and tags. This is a MinIO extension.
    with_metadata: bool,
}

impl ListObjectsV2 {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let token = match request.query.get("continuation-token") {
            // An empty token is ignored but echoed in the response, as the s3-tests suite expects.
            Some("") => Some((String::new(), Bytes::new())),
            Some(token) => Some((token.to_owned(), decode_token(token)?)),
            None => None,
        };
        let owners = match request.query.get("fetch-owner") {
            Some("true") => Owners::Fetched,
            _ => Owners::Omitted,
        };
        Ok(Self {
            listing: Listing::parse(request, "max-keys")?,
            token,
            start_after: request.query.get("start-after").map(str::to_owned),
            owners,
            with_metadata: request.query.get("metadata") == Some("true"),
        })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let Self { listing, token, start_after, owners, with_metadata } = self;
        let after = match (&token, &start_after) {
            (Some((token, position)), _) if !token.is_empty() => position.clone(),
            (_, Some(start)) => Bytes::from(start.clone()),
            (_, None) => Bytes::new(),
        };
        let page = listing.page(&call, after).await?;
        let bucket = call.bucket()?;
        let mut xml = listing::document(&page);
        listing.echo_parameters(&mut xml, bucket);
        xml.value("MaxKeys", listing.max).value("KeyCount", page.entries.len());
        xml.value("IsTruncated", page.next.is_some());
        if let Some((token, _)) = &token {
            xml.text("ContinuationToken", token);
        }
        if let Some(next) = &page.next {
            xml.text("NextContinuationToken", &encode_token(next));
        }
        if let Some(start) = &start_after {
            xml.text("StartAfter", &listing.encoding.encode(start));
        }
        listing.encoding.declare(&mut xml);
        for record in listing::objects(&page) {
            xml.open("Contents").text("Key", &listing.encoding.encode(record.key.as_str()));
            listing::write_object_fields(&mut xml, record);
            if owners == Owners::Fetched {
                listing::owner(&mut xml, "Owner", &call, &record.settings)?;
            }
            xml.text("StorageClass", record.class.reported().name());
            if with_metadata {
                listing::write_metadata_and_tags(&mut xml, record, &call);
            }
            xml.close();
        }
        listing.prefixes(&mut xml, listing::prefixes(&page));
        let mut reply = reply::xml(xml);
        listing.set_headers(&mut reply, &page);
        Ok(reply)
    }
}

//! The ListObjects operation (version 1).

use bytes::Bytes;

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::S3Error;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;

use super::listing::{self, Listing};

/// The parameters of ListObjects.
#[derive(Debug)]
pub(crate) struct ListObjects {
    listing: Listing,
    marker: String,
}

impl ListObjects {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let marker = request.query.get("marker").unwrap_or_default().to_owned();
        Ok(Self { listing: Listing::parse(request, "max-keys")?, marker })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let Self { listing, marker } = self;
        let page = listing.page(&call, Bytes::from(marker.clone())).await?;
        let bucket = call.bucket()?;
        let mut xml = listing::document(&page);
        listing.echo_parameters(&mut xml, bucket);
        xml.text("Marker", &listing.encoding.encode(&marker)).value("MaxKeys", listing.max);
        xml.value("IsTruncated", page.next.is_some());
        if let Some(next) = listing::next_marker(&page) {
            xml.text("NextMarker", &listing.encoding.encode(&next));
        }
        listing.encoding.declare(&mut xml);
        for record in listing::objects(&page) {
            xml.open("Contents").text("Key", &listing.encoding.encode(record.key.as_str()));
            listing::write_object_fields(&mut xml, record);
            listing::owner(&mut xml, "Owner", &call, &record.settings)?;
            xml.text("StorageClass", record.class.reported().name()).close();
        }
        listing.prefixes(&mut xml, listing::prefixes(&page));
        let mut reply = reply::xml(xml);
        listing.set_headers(&mut reply, &page);
        Ok(reply)
    }
}

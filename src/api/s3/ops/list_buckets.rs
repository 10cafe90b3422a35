//! The ListBuckets operation. It lists the buckets that the caller owns, so the list is empty for
//! an anonymous caller.

use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::dates;
use crate::s3::error::S3Error;
use crate::s3::features::acl;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::SortSmall;
use quorate_network::xml::Xml;

use super::listing::{decode_token, encode_token};

/// Maximum number of buckets per page, as in AWS.
const PAGE_MAX: u32 = 10_000;
const PARAMETERS: [&str; 4] = ["bucket-region", "continuation-token", "max-buckets", "prefix"];

/// The parameters of ListBuckets.
#[derive(Debug)]
pub(crate) struct ListBuckets {
    prefix: String,
    after: Option<String>,
    max: usize,
    region: Option<String>,
    /// Whether the request has any parameter. AWS reports each bucket's region only in that case.
    has_parameters: bool,
}

impl ListBuckets {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let max = request.number("max-buckets")?;
        if let Some(max) = max.filter(|max| !(1..=PAGE_MAX).contains(max)) {
            let message = "max-buckets must be an integer between 1 and 10000";
            return Err(S3Error::argument("max-buckets", &max.to_string(), message));
        }
        // Treat an empty token as the start of the listing, because some clients always send the
        // parameter.
        let token = request.query.get("continuation-token").filter(|token| !token.is_empty());
        let after = token.map(decode_token).transpose()?;
        let has_parameters = PARAMETERS.iter().any(|name| request.query.has(name));
        Ok(Self {
            has_parameters,
            prefix: request.query.get("prefix").unwrap_or_default().to_owned(),
            after: after.map(|name| String::from_utf8_lossy(&name).into_owned()),
            max: max.unwrap_or(PAGE_MAX) as usize,
            region: request.query.get("bucket-region").map(str::to_owned),
        })
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let region_matches =
            self.region.as_ref().is_none_or(|region| *region == call.shared.region);
        let mut buckets = call.registry().buckets();
        buckets.retain(|bucket| {
            let name = bucket.name.as_str();
            region_matches
                && Some(&bucket.owner) == call.caller.owner()
                && name.starts_with(&self.prefix)
                && self.after.as_deref().is_none_or(|after| name > after)
                && call.access.shows_bucket(bucket)
        });
        buckets.sort_small_by(|one, other| one.name.cmp(&other.name));
        let more = buckets.len() > self.max;
        buckets.truncate(self.max);

        let mut xml = Xml::document("ListAllMyBucketsResult");
        acl::owner_element(&mut xml, "Owner", &call.caller.writer(), call.registry());
        xml.open("Buckets");
        for bucket in &buckets {
            xml.open("Bucket").text("Name", bucket.name.as_str());
            xml.text("CreationDate", &dates::iso_seconds(bucket.created));
            if self.has_parameters {
                xml.text("BucketRegion", &call.shared.region);
            }
            xml.close();
        }
        xml.close();
        if !self.prefix.is_empty() {
            xml.text("Prefix", &self.prefix);
        }
        if let Some(last) = buckets.last().filter(|_| more) {
            xml.text("ContinuationToken", &encode_token(last.name.as_str().as_bytes()));
        }
        Ok(reply::xml(xml))
    }
}

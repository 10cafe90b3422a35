//! The GetBucketOwnershipControls, PutBucketOwnershipControls and DeleteBucketOwnershipControls
//! operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Schema};
use quorate_network::xml::Xml;
use quorate_registry::settings::{Acl, Ownership, SettingsChange};
use quorate_registry::{BucketRecord, OwnerId};

/// Size limit for the document, which contains a single rule.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;
const SCHEMA: Schema =
    Schema::of("OwnershipControls", &[Schema::of("Rule", &[Schema::text("ObjectOwnership")])]);

/// The GetBucketOwnershipControls operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketOwnershipControls;

impl GetBucketOwnershipControls {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let absent = || S3Error::for_bucket(Code::OwnershipControlsNotFound, bucket);
        let ownership = bucket.settings.ownership.ok_or_else(absent)?;
        let name = NAMES.into_iter().find(|(_, other)| *other == ownership);
        let mut xml = Xml::document("OwnershipControls");
        xml.open("Rule").text("ObjectOwnership", name.map_or("", |(name, _)| name)).close();
        Ok(reply::xml(xml))
    }
}

/// The PutBucketOwnershipControls operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketOwnershipControls;

impl PutBucketOwnershipControls {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let ownership = parse(&document)?;
        let bucket: &BucketRecord = call.bucket()?;
        check_acl_compatible(ownership, bucket.settings.acl.as_ref(), &bucket.owner)?;
        let ownership = SettingsChange::Ownership(Some(ownership));
        call.registry().change_settings(bucket, ownership).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// The DeleteBucketOwnershipControls operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketOwnershipControls;

impl DeleteBucketOwnershipControls {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.registry().change_settings(call.bucket()?, SettingsChange::Ownership(None)).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

const NAMES: [(&str, Ownership); 3] = [
    ("BucketOwnerEnforced", Ownership::BucketOwnerEnforced),
    ("BucketOwnerPreferred", Ownership::BucketOwnerPreferred),
    ("ObjectWriter", Ownership::ObjectWriter),
];

/// Parses an `ObjectOwnership` value.
pub(super) fn parse_ownership(name: &str) -> Option<Ownership> {
    NAMES.into_iter().find(|(other, _)| *other == name).map(|(_, ownership)| ownership)
}

/// Checks that `ownership` does not disable an ACL that grants access to other accounts. Those
/// accounts would otherwise lose their access silently.
///
/// # Errors
/// Returns `InvalidBucketAclWithObjectOwnership` if the two settings conflict.
pub(super) fn check_acl_compatible(
    ownership: Ownership,
    acl: Option<&Acl>,
    owner: &OwnerId,
) -> Result<(), S3Error> {
    let is_private = acl.is_none_or(|acl| *acl == Acl::of_owner_alone(owner));
    match ownership == Ownership::BucketOwnerEnforced && !is_private {
        true => Err(Code::InvalidAclWithOwnership.into()),
        false => Ok(()),
    }
}

pub(super) fn parse(document: &[u8]) -> Result<Ownership, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let name = root.all("Rule").next().and_then(|rule| rule.child("ObjectOwnership"));
    Ok(name.and_then(|name| parse_ownership(name.trim())).ok_or(Code::MalformedXml)?)
}

#[cfg(test)]
mod tests {
    use super::{Ownership, parse};

    #[test]
    fn exactly_one_valid_rule_is_required() {
        let rule = "<Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule>";
        let parse_rules = |rules: &str| {
            parse(format!("<OwnershipControls>{rules}</OwnershipControls>").as_bytes()).ok()
        };

        assert_eq!(parse_rules(rule), Some(Ownership::ObjectWriter));
        assert_eq!(parse_rules(&format!("{rule}{rule}")), None);
        assert_eq!(parse_rules(&rule.replace("Object", "Other")), None);
        assert_eq!(parse_rules(&rule.replace("ObjectWriter", "Nobody")), None);
    }
}

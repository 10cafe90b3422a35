//! The GetPublicAccessBlock, PutPublicAccessBlock and DeletePublicAccessBlock operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Schema};
use quorate_network::xml::Xml;
use quorate_registry::settings::{PublicAccessBlock, SettingsChange};

/// Size limit for the document, which contains four booleans.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;
const ROOT: &str = "PublicAccessBlockConfiguration";
const SCHEMA: Schema = Schema::of(
    ROOT,
    &[
        Schema::text("BlockPublicAcls"),
        Schema::text("IgnorePublicAcls"),
        Schema::text("BlockPublicPolicy"),
        Schema::text("RestrictPublicBuckets"),
    ],
);

/// The GetPublicAccessBlock operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetPublicAccessBlock;

impl GetPublicAccessBlock {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let block = bucket.settings.public_access;
        let block =
            block.ok_or_else(|| S3Error::for_bucket(Code::NoSuchPublicAccessBlock, bucket))?;
        let mut xml = Xml::document(ROOT);
        xml.value("BlockPublicAcls", block.block_public_acls);
        xml.value("IgnorePublicAcls", block.ignore_public_acls);
        xml.value("BlockPublicPolicy", block.block_public_policy);
        xml.value("RestrictPublicBuckets", block.restrict_public_buckets);
        Ok(reply::xml(xml))
    }
}

/// The PutPublicAccessBlock operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutPublicAccessBlock;

impl PutPublicAccessBlock {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let block = SettingsChange::PublicAccess(Some(parse(&document)?));
        call.registry().change_settings(call.bucket()?, block).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// The DeletePublicAccessBlock operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeletePublicAccessBlock;

impl DeletePublicAccessBlock {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.registry().change_settings(call.bucket()?, SettingsChange::PublicAccess(None)).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Parses a `PublicAccessBlockConfiguration`. An omitted setting is false.
pub(super) fn parse(document: &[u8]) -> Result<PublicAccessBlock, S3Error> {
    let mut block = PublicAccessBlock::default();
    for child in &xml::parse(document, &SCHEMA)?.children {
        let field = match child.name {
            "BlockPublicAcls" => &mut block.block_public_acls,
            "IgnorePublicAcls" => &mut block.ignore_public_acls,
            "BlockPublicPolicy" => &mut block.block_public_policy,
            "RestrictPublicBuckets" => &mut block.restrict_public_buckets,
            _ => return Err(Code::MalformedXml.into()),
        };
        *field = match child.text.trim() {
            text if text.eq_ignore_ascii_case("true") => true,
            text if text.eq_ignore_ascii_case("false") => false,
            _ => return Err(Code::MalformedXml.into()),
        };
    }
    Ok(block)
}

#[cfg(test)]
mod tests {
    use super::{PublicAccessBlock, parse};

    #[test]
    fn omitted_settings_are_false_and_unknown_ones_are_rejected() {
        let parse_inner = |inner: &str| {
            let text =
                format!("<PublicAccessBlockConfiguration>{inner}</PublicAccessBlockConfiguration>");
            parse(text.as_bytes())
        };
        let expected = PublicAccessBlock { block_public_policy: true, ..Default::default() };

        assert_eq!(parse_inner("<BlockPublicPolicy>TRUE</BlockPublicPolicy>").unwrap(), expected);
        assert!(parse_inner("<BlockPublicPolicy>yes</BlockPublicPolicy>").is_err());
        assert!(parse_inner("<BlockEverything>true</BlockEverything>").is_err());
    }
}

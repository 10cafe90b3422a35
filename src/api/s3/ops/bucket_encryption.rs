//! The GetBucketEncryption, PutBucketEncryption and DeleteBucketEncryption operations.

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption::{SSE_KMS, SSE_S3, bucket_default};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::xml::{self, Element, Schema};
use quorate_network::xml::Xml;
use quorate_registry::settings::{
    BlockedEncryption, DefaultEncryption, DefaultKey, SettingsChange,
};

/// Size limit for the document, which contains a single rule.
const DOCUMENT_BYTES_MAX: usize = 16 << 10;
const SCHEMA: Schema = Schema::of(
    "ServerSideEncryptionConfiguration",
    &[Schema::of(
        "Rule",
        &[
            Schema::of(
                "ApplyServerSideEncryptionByDefault",
                &[Schema::text("SSEAlgorithm"), Schema::text("KMSMasterKeyID")],
            ),
            Schema::text("BucketKeyEnabled"),
            Schema::of("BlockedEncryptionTypes", &[Schema::text("EncryptionType").repeated()]),
        ],
    )],
);

/// The GetBucketEncryption operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct GetBucketEncryption;

impl GetBucketEncryption {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        let bucket = call.bucket()?;
        let absent = || S3Error::for_bucket(Code::ServerSideEncryptionNotFound, bucket);
        let DefaultEncryption { under, bucket_key, blocked } =
            bucket_default(&call)?.ok_or_else(absent)?;
        let (method, key) = match &under {
            DefaultKey::Cluster => (SSE_S3, None),
            DefaultKey::Named(key) => (SSE_KMS, key.as_deref()),
        };
        let mut xml = Xml::document("ServerSideEncryptionConfiguration");
        xml.open("Rule").open("ApplyServerSideEncryptionByDefault").text("SSEAlgorithm", method);
        if let Some(key) = key {
            xml.text("KMSMasterKeyID", key);
        }
        xml.close().value("BucketKeyEnabled", bucket_key);
        if let Some(blocked) = blocked {
            xml.open("BlockedEncryptionTypes")
                .text("EncryptionType", blocked_name(blocked))
                .close();
        }
        xml.close();
        Ok(reply::xml(xml))
    }
}

/// The PutBucketEncryption operation, whose parameters are in the request body.
#[derive(Debug)]
pub(crate) struct PutBucketEncryption;

impl PutBucketEncryption {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let change = SettingsChange::Encryption(Some(parse(&document)?));
        call.registry().change_settings(call.bucket()?, change).await?;
        Ok(reply::empty(StatusCode::OK))
    }
}

/// The DeleteBucketEncryption operation, which has no parameters.
#[derive(Debug)]
pub(crate) struct DeleteBucketEncryption;

impl DeleteBucketEncryption {
    pub(crate) fn parse(_request: &Request) -> Result<Self, S3Error> {
        Ok(Self)
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        call.registry().change_settings(call.bucket()?, SettingsChange::Encryption(None)).await?;
        Ok(reply::empty(StatusCode::NO_CONTENT))
    }
}

/// Parses the single rule of a document. As in AWS, the existence of the key is checked only when
/// an object needs it.
///
/// # Errors
/// Returns `MalformedXML`, or `InvalidArgument` for a KMS key ID with an algorithm other than
/// `aws:kms`.
pub(super) fn parse(document: &[u8]) -> Result<DefaultEncryption, S3Error> {
    let root = xml::parse(document, &SCHEMA)?;
    let rule = root.all("Rule").next().ok_or(Code::MalformedXml)?;
    if rule.children.is_empty() {
        return Err(Code::MalformedXml.into());
    }
    let under = match rule.all("ApplyServerSideEncryptionByDefault").next() {
        Some(default) => parse_default(default)?,
        // If a rule omits this element, AWS reports SSE-S3, which is its base level of encryption.
        None => DefaultKey::Cluster,
    };
    let bucket_key = match rule.child("BucketKeyEnabled").map(str::trim) {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(Code::MalformedXml.into()),
    };
    Ok(DefaultEncryption { under, bucket_key, blocked: parse_blocked(rule)? })
}

fn parse_default(default: &Element) -> Result<DefaultKey, S3Error> {
    let key = default.child("KMSMasterKeyID").map(str::trim).filter(|key| !key.is_empty());
    match (default.child("SSEAlgorithm").map(str::trim), key) {
        (Some(SSE_S3), None) => Ok(DefaultKey::Cluster),
        (Some(SSE_S3), Some(key)) => {
            let message = "a KMSMasterKeyID is not applicable if the default sse algorithm is not \
                           aws:kms";
            Err(S3Error::argument("KMSMasterKeyID", key, message))
        }
        (Some(SSE_KMS), key) => Ok(DefaultKey::Named(key.map(str::to_owned))),
        (Some("aws:kms:dsse"), _) => {
            let message = "Dual-layer encryption (aws:kms:dsse) is not supported.";
            Err(S3Error::with(Code::NotImplemented, message))
        }
        _ => Err(Code::MalformedXml.into()),
    }
}

const fn blocked_name(blocked: BlockedEncryption) -> &'static str {
    match blocked {
        BlockedEncryption::Nothing => "NONE",
        BlockedEncryption::CustomerKeys => "SSE-C",
    }
}

fn parse_blocked(rule: &Element) -> Result<Option<BlockedEncryption>, S3Error> {
    let mut blocked = None;
    for element in rule.all("BlockedEncryptionTypes").flat_map(|types| &types.children) {
        let name = element.text.trim();
        let known = [BlockedEncryption::Nothing, BlockedEncryption::CustomerKeys];
        let named = known.into_iter().find(|known| blocked_name(*known) == name);
        let named = named.ok_or(Code::MalformedXml)?;
        if blocked.replace(named).is_some_and(|before| before != named) {
            let message = "BlockedEncryptionTypes cannot list both NONE and SSE-C.";
            return Err(S3Error::argument("EncryptionType", name, message));
        }
    }
    Ok(blocked)
}

#[cfg(test)]
mod tests {
    use super::{BlockedEncryption, DefaultKey, parse};

    #[test]
    fn a_rule_needs_a_valid_algorithm_and_a_compatible_key() {
        let parse_rule = |default: &str, more: &str| {
            let text = format!(
                "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>{default}\
                 </ApplyServerSideEncryptionByDefault>{more}</Rule></ServerSideEncryptionConfiguration>"
            );
            parse(text.as_bytes()).map_err(|error| error.code.text())
        };
        let own = "<SSEAlgorithm>AES256</SSEAlgorithm>";
        let (named, key) =
            ("<SSEAlgorithm>aws:kms</SSEAlgorithm>", "<KMSMasterKeyID>a</KMSMasterKeyID>");

        assert_eq!(parse_rule(own, "").unwrap().under, DefaultKey::Cluster);
        assert_eq!(parse_rule(named, "").unwrap().under, DefaultKey::Named(None));
        let with_key =
            parse_rule(&format!("{named}{key}"), "<BucketKeyEnabled>true</BucketKeyEnabled>")
                .unwrap();
        assert_eq!(with_key.under, DefaultKey::Named(Some("a".into())));
        assert!(with_key.bucket_key);
        assert_eq!(parse_rule(&format!("{own}{key}"), ""), Err("InvalidArgument"));
        assert_eq!(parse_rule(&named.replace("kms", "kms:dsse"), ""), Err("NotImplemented"));
        let blocked = |types: &[&str]| {
            let types = types.iter().map(|name| format!("<EncryptionType>{name}</EncryptionType>"));
            let types = types.collect::<Vec<_>>().concat();
            parse_rule(own, &format!("<BlockedEncryptionTypes>{types}</BlockedEncryptionTypes>"))
                .map(|rule| rule.blocked)
        };
        assert_eq!(blocked(&[]), Ok(None));
        assert_eq!(blocked(&["NONE"]), Ok(Some(BlockedEncryption::Nothing)));
        assert_eq!(blocked(&["SSE-C", "SSE-C"]), Ok(Some(BlockedEncryption::CustomerKeys)));
        assert_eq!(blocked(&["NONE", "SSE-C"]), Err("InvalidArgument"));
        assert_eq!(blocked(&["SSE-S3"]), Err("MalformedXML"));
        for invalid in ["", "<SSEAlgorithm>AES</SSEAlgorithm>"] {
            assert_eq!(parse_rule(invalid, ""), Err("MalformedXML"));
        }
    }
}

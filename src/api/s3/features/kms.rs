//! SSE-KMS request parameters: key IDs, the bucket key flag and encryption contexts (S3 user guide,
//! "Using server-side encryption with AWS KMS keys").

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::s3::error::{Code, S3Error};
use crate::s3::request::Request;
use quorate_catalog::{KmsAttributes, is_managed_key_id, key_name_of_id};
use quorate_network::headers::HeaderLookup as _;
use quorate_registry::KeyName;

/// The header that names the key.
pub(crate) const KEY_ID: &str = "x-amz-server-side-encryption-aws-kms-key-id";
/// The header that carries `BucketKeyEnabled`.
pub(crate) const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";
/// The header that carries the encryption context.
pub(crate) const CONTEXT: &str = "x-amz-server-side-encryption-context";

/// Maximum length of a key ID, as in AWS KMS.
const KEY_ID_BYTES_MAX: usize = 2048;
/// Maximum length of a Base64-encoded context. The context is stored in the object record, and
/// policies match headers only up to this length.
const CONTEXT_BYTES_MAX: usize = 4096;

/// Resolves a key ID to a key name. The region and account of an ARN are ignored.
///
/// # Errors
/// Returns `KMS.NotFoundException` if the ID is not a valid key name, alias or ARN.
pub(crate) fn key_name(id: &str) -> Result<KeyName, S3Error> {
    let invalid = || {
        let message = "The KMS key id is not valid. Use NAME, alias/NAME, arn:aws:kms:NAME or the ARN \
                       of a key or alias; 'quorate encryption list' shows the names.";
        S3Error::with(Code::KmsNotFound, message)
    };
    if id.len() > KEY_ID_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid());
    }
    key_name_of_id(id).ok_or_else(invalid)
}

/// Returns the key for a write that specifies this key ID. Returns `None` for `alias/aws/s3`. The
/// write then behaves as if it had no key ID, and the cluster's default key is created on demand.
///
/// # Errors
/// Returns the same errors as [`key_name`].
pub(crate) fn key_for_write(id: &str) -> Result<Option<KeyName>, S3Error> {
    let name = key_name(id)?;
    Ok((!is_managed_key_id(id)).then_some(name))
}

/// Decodes an encryption context into its key-value pairs.
///
/// # Errors
/// Returns `InvalidArgument` if the context is too long or is not a Base64-encoded JSON object of
/// strings.
pub(crate) fn context_pairs(encoded: &str) -> Result<BTreeMap<String, String>, S3Error> {
    if encoded.len() > CONTEXT_BYTES_MAX {
        let message = format!(
            "The header '{CONTEXT}' has {} bytes; the limit is {CONTEXT_BYTES_MAX}.",
            encoded.len()
        );
        return Err(S3Error::argument(CONTEXT, "", message));
    }
    let json = STANDARD.decode(encoded).ok();
    json.and_then(|json| serde_json::from_slice(&json).ok()).ok_or_else(|| {
        let message = format!(
            "The header '{CONTEXT}' must be Base64-encoded UTF-8 JSON that maps strings to strings."
        );
        S3Error::argument(CONTEXT, encoded, message)
    })
}

/// Returns the value of a header. A non-ASCII value is an error, because it must not be treated as
/// an absent header.
fn ascii_header<'a>(request: &'a Request, name: &str) -> Result<Option<&'a str>, S3Error> {
    let invalid = |_| S3Error::argument(name, "", format!("The header '{name}' must be ASCII."));
    request.headers.first(name).map(|value| value.to_str().map_err(invalid)).transpose()
}

/// Parses the SSE-KMS attributes from the request headers.
///
/// # Errors
/// Returns `InvalidArgument` if a header is invalid.
pub(crate) fn attributes(request: &Request) -> Result<KmsAttributes, S3Error> {
    let bucket_key = ascii_header(request, BUCKET_KEY)?.map(|value| {
        let message = "The value of BucketKeyEnabled must be true or false.";
        let flag = value.to_ascii_lowercase().parse::<bool>();
        flag.map_err(|_| S3Error::argument(BUCKET_KEY, value, message))
    });
    let context = ascii_header(request, CONTEXT)?;
    context.map(context_pairs).transpose()?;
    Ok(KmsAttributes {
        key_id: ascii_header(request, KEY_ID)?.map(str::to_owned),
        bucket_key: bucket_key.transpose()?,
        context: context.map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;

    use super::{STANDARD, context_pairs, key_name};

    #[test]
    fn every_form_of_a_key_id_resolves_to_the_key_name() {
        for (id, name) in [
            ("team", "team"),
            ("alias/team", "team"),
            ("key/team", "team"),
            ("arn:aws:kms:team", "team"),
            ("arn:aws:kms:eu-west-1:111122223333:key/team", "team"),
            ("arn:aws-cn:kms:cn-north-1:111122223333:alias/team", "team"),
            ("alias/aws/s3", "default"),
            ("arn:aws:kms:eu-west-1:111122223333:alias/aws/s3", "default"),
            ("alias/hr/data", "hr.data"),
            ("arn:aws:kms:sales/data", "sales.data"),
        ] {
            assert_eq!(key_name(id).unwrap().as_str(), name, "{id}");
        }
        let long = format!("arn:aws:kms:{}:1:key/team", "r".repeat(2048));
        for id in ["", "alias/", "arn:aws:kms:", "arn:aws:iam::1:key/team", "a:b", "a b", &long] {
            assert_eq!(key_name(id).unwrap_err().code.text(), "KMS.NotFoundException", "{id}");
        }
    }

    #[test]
    fn a_context_is_a_json_object_of_strings_within_the_limit() {
        let pairs =
            |json: &str| context_pairs(&STANDARD.encode(json)).map(|pairs| pairs.len()).ok();
        let of_length = |bytes: usize| format!(r#"{{"k":"{}"}}"#, "v".repeat(bytes - 8));

        assert_eq!(pairs("{}"), Some(0));
        assert_eq!(pairs(r#"{"team": "größe", "b": ""}"#), Some(2));
        assert_eq!(pairs(&of_length(3072)), Some(1));
        for json in ["null", "[]", r#"{"a": 1}"#, r#"{"a": {}}"#, "{", &of_length(3073)] {
            assert_eq!(pairs(json), None, "{json}");
        }
        assert!(context_pairs("{}").is_err(), "the context must be Base64-encoded");
    }
}

//! Server-side encryption in requests and responses: the `x-amz-server-side-encryption-*` headers
//! (S3 user guide, "Protecting data with server-side encryption").

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::s3::access::authorize::Permit;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::operation::Operation;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::cipher::WrappingKey;
use quorate_base::codec::Md5;
use quorate_base::types::Key;
use quorate_catalog::{
    Encryption, EncryptionError, KmsAttributes, KmsError, MasterKeyRef, NewEncryption,
};
use quorate_cluster::tables::Outcome;
use quorate_registry::KeyName;
use quorate_registry::settings::{DefaultEncryption, DefaultKey};

use super::kms::{self, BUCKET_KEY, CONTEXT, KEY_ID, key_name};
use quorate_network::headers::HeaderLookup as _;
use quorate_network::http::Caller as Peer;

/// The header that selects SSE-S3 or SSE-KMS.
pub(crate) const METHOD: &str = "x-amz-server-side-encryption";
/// The header that selects SSE-C.
pub(crate) const CUSTOMER_ALGORITHM: &str = "x-amz-server-side-encryption-customer-algorithm";

/// The value of [`METHOD`] for SSE-S3, which uses the cluster key.
pub(crate) const SSE_S3: &str = "AES256";
/// The value of [`METHOD`] for SSE-KMS, which uses a named key.
pub(crate) const SSE_KMS: &str = "aws:kms";

/// The names of the three headers that carry a customer-provided (SSE-C) key.
pub(crate) struct CustomerKeyHeaders {
    algorithm: &'static str,
    key: &'static str,
    md5: &'static str,
}

/// The SSE-C headers for the target object.
pub(crate) const OBJECT_KEY_HEADERS: CustomerKeyHeaders = CustomerKeyHeaders {
    algorithm: CUSTOMER_ALGORITHM,
    key: "x-amz-server-side-encryption-customer-key",
    md5: "x-amz-server-side-encryption-customer-key-md5",
};
/// The SSE-C headers for the source of a copy.
pub(crate) const SOURCE_KEY_HEADERS: CustomerKeyHeaders = CustomerKeyHeaders {
    algorithm: "x-amz-copy-source-server-side-encryption-customer-algorithm",
    key: "x-amz-copy-source-server-side-encryption-customer-key",
    md5: "x-amz-copy-source-server-side-encryption-customer-key-md5",
};

/// Returns whether the value of `header` is secret and must not appear in errors.
pub(crate) fn is_secret(header: &str) -> bool {
    header == OBJECT_KEY_HEADERS.key || header == SOURCE_KEY_HEADERS.key
}

/// Rejects a customer-provided key that is known to have crossed a network in plain text, as Amazon
/// S3 does. Any proxy may vouch for TLS, because a false claim exposes only the sender's own key.
///
/// # Errors
/// Returns `InvalidRequest` in that case.
pub(crate) fn check_key_is_private(request: &Request, peer: Option<Peer>) -> Result<(), S3Error> {
    let is_exposed = peer.is_some_and(|it| it.address.is_some() && !it.is_private())
        && [OBJECT_KEY_HEADERS.key, SOURCE_KEY_HEADERS.key]
            .iter()
            .any(|it| request.headers.has(it))
        && request.header("x-forwarded-proto") != Some("https");
    if !is_exposed {
        return Ok(());
    }
    let message = "Requests specifying Server Side Encryption with Customer provided keys must be \
                   made over a secure connection. Use HTTPS, or let your proxy send \
                   X-Forwarded-Proto.";
    Err(S3Error::with(Code::InvalidRequest, message))
}

impl CustomerKeyHeaders {
    /// Parses the customer-provided key of `request`, if it has one.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if a header is missing or invalid, or
    /// `InvalidEncryptionAlgorithmError` for an algorithm other than AES256.
    pub(crate) fn parse(&self, request: &Request) -> Result<Option<WrappingKey>, S3Error> {
        let given = [self.algorithm, self.key, self.md5].map(|name| request.header(name));
        let invalid = |name: &str, message: &'static str| Err(S3Error::argument(name, "", message));
        let [algorithm, key, md5] = match given {
            [None, None, None] => return Ok(None),
            [None, _, _] => {
                let message = "Requests specifying Server Side Encryption with Customer provided \
                               keys must provide a valid encryption algorithm.";
                return invalid(self.algorithm, message);
            }
            [_, None, _] => {
                let message = "Requests specifying Server Side Encryption with Customer provided \
                               keys must provide an appropriate secret key.";
                return invalid(self.key, message);
            }
            [_, _, None] => {
                let message = "Requests specifying Server Side Encryption with Customer provided \
                               keys must provide the client calculated MD5 of the secret key.";
                return invalid(self.md5, message);
            }
            [Some(algorithm), Some(key), Some(md5)] => [algorithm, key, md5],
        };
        if algorithm != "AES256" {
            return Err(S3Error::new(Code::InvalidEncryptionAlgorithm)
                .detail("ArgumentName", self.algorithm)
                .detail("ArgumentValue", algorithm));
        }
        let key = STANDARD.decode(key).ok().and_then(|key| <[u8; 32]>::try_from(key).ok());
        let Some(key) = key else {
            return invalid(self.key, "The secret key was invalid for the specified algorithm.");
        };
        if STANDARD.decode(md5).ok().as_deref() != Some(&Md5::of(&key)[..]) {
            let message = "The calculated MD5 hash of the key did not match the hash that was \
                           provided.";
            return invalid(self.md5, message);
        }
        Ok(Some(WrappingKey::new(key)))
    }

    fn first_present(&self, request: &Request) -> Option<&'static str> {
        [self.algorithm, self.key, self.md5].into_iter().find(|name| request.header(name).is_some())
    }
}

/// Parses the encryption that `request` specifies for a new object.
///
/// # Errors
/// Returns `InvalidArgument` if the headers are invalid or conflict.
fn requested_encryption(request: &Request) -> Result<Option<NewEncryption>, S3Error> {
    let (method, key_id) = (request.header(METHOD), request.header(KEY_ID));
    if request.headers.has(CONTEXT) && method != Some(SSE_KMS) {
        let message =
            "An encryption context requires the header x-amz-server-side-encryption: aws:kms";
        return Err(S3Error::argument(CONTEXT, "", message));
    }
    if let Some(key) = OBJECT_KEY_HEADERS.parse(request)? {
        return match method.map(|method| (METHOD, method)).or(key_id.map(|id| (KEY_ID, id))) {
            None => Ok(Some(NewEncryption::Client(key))),
            Some((name, value)) => {
                let message = "Server Side Encryption with Customer provided key is incompatible \
                               with the encryption method specified";
                Err(S3Error::argument(name, value, message))
            }
        };
    }
    match (method, key_id) {
        (None, None) => Ok(None),
        (Some(SSE_KMS), None) => Ok(Some(NewEncryption::Named(None))),
        (Some(SSE_KMS), Some(id)) => Ok(Some(NewEncryption::Named(kms::key_for_write(id)?))),
        (Some(SSE_S3), None) => Ok(Some(NewEncryption::Cluster)),
        (Some(SSE_S3) | None, Some(id)) => {
            let message = "Server Side Encryption with AWS KMS managed key requires HTTP header \
                           x-amz-server-side-encryption : aws:kms";
            Err(S3Error::argument(KEY_ID, id, message))
        }
        (Some(other), _) => {
            let message = "The encryption method specified is not supported";
            Err(S3Error::argument(METHOD, other, message))
        }
    }
}

/// Returns whether a copy of an object onto itself could change its encryption, through either the
/// request headers or the bucket default.
///
/// # Errors
/// Returns the same errors as [`bucket_default`].
pub(crate) fn may_change(call: &Call) -> Result<bool, S3Error> {
    let request = &call.request;
    let has_customer_key = OBJECT_KEY_HEADERS
        .first_present(request)
        .or(SOURCE_KEY_HEADERS.first_present(request))
        .is_some();
    Ok(request.header(METHOD).is_some() || has_customer_key || bucket_default(call)?.is_some())
}

/// Returns the default encryption of the target bucket, falling back to the cluster-wide default.
///
/// # Errors
/// Returns `AccessDenied` if no bucket was authorized.
pub(crate) fn bucket_default(call: &Call) -> Result<Option<DefaultEncryption>, S3Error> {
    let own = call.bucket()?.settings.encryption.clone();
    let cluster_default =
        || DefaultEncryption { under: DefaultKey::Cluster, bucket_key: false, blocked: None };
    Ok(own.or_else(|| call.registry().encrypts_all().then(cluster_default)))
}

/// Creates the encryption for a new object, from the request headers or otherwise from the bucket
/// default.
///
/// # Errors
/// Returns `InvalidArgument`, `KMS.NotFoundException`, `AccessDenied` if the bucket blocks the
/// method, or a catalog error.
pub(crate) async fn for_new_object(
    call: &Call,
    key: &Key,
) -> Result<Option<Box<Encryption>>, S3Error> {
    for_copy(call, key, None).await
}

/// Creates the encryption for a copy, as [`for_new_object`] does for a new object. `source` is the
/// encryption of the source object. A copy of an encrypted object is always encrypted.
///
/// # Errors
/// Returns the same errors as [`for_new_object`].
pub(crate) async fn for_copy(
    call: &Call,
    key: &Key,
    source: Option<&Encryption>,
) -> Result<Option<Box<Encryption>>, S3Error> {
    let Some((requested, attributes)) = choose(call, source)? else { return Ok(None) };
    if matches!(requested, NewEncryption::Client(_)) {
        check_customer_keys_allowed(call)?;
    }
    let bucket = call.bucket()?;
    let mut encryption = call.catalog().new_encryption(bucket, key, &requested).await?;
    if matches!(requested, NewEncryption::Named(_)) {
        encryption = encryption.with_kms_attributes(attributes)?;
    }
    Ok(Some(Box::new(encryption)))
}

/// Chooses the encryption from the first source that applies:
/// 1. The request headers.
/// 2. The bucket default.
/// 3. The existing SSE-KMS key, if the object is copied onto itself.
/// 4. SSE-S3, if the copy source is encrypted or the cluster encrypts all objects.
fn choose(
    call: &Call,
    source: Option<&Encryption>,
) -> Result<Option<(NewEncryption, KmsAttributes)>, S3Error> {
    let rule = call.bucket()?.settings.encryption.as_ref();
    let mut attributes = kms::attributes(&call.request)?;
    if rule.is_some_and(|rule| rule.bucket_key) {
        attributes.bucket_key.get_or_insert(true);
    }
    let existing_key = source.and_then(kms_key).filter(|_| call.access.is_self_copy());
    let requested =
        match (requested_encryption(&call.request)?, rule.map(|rule| &rule.under), existing_key) {
            (Some(requested), _, _) => requested,
            (None, Some(DefaultKey::Cluster), _) => NewEncryption::Cluster,
            (None, Some(DefaultKey::Named(id)), _) => {
                attributes.key_id.clone_from(id);
                NewEncryption::Named(id.as_deref().map(kms::key_for_write).transpose()?.flatten())
            }
            (None, None, Some(name)) => {
                // As in AWS, the encryption context of the source is not copied.
                if let Some(before) = source.and_then(Encryption::kms_attributes) {
                    attributes.key_id.clone_from(&before.key_id);
                    attributes.bucket_key = attributes.bucket_key.or(before.bucket_key);
                }
                NewEncryption::Named(Some(name.clone()))
            }
            (None, None, None) if source.is_some() || call.registry().encrypts_all() => {
                NewEncryption::Cluster
            }
            (None, None, None) => return Ok(None),
        };
    Ok(Some((requested, attributes)))
}

/// Returns the name of the key if the encryption is SSE-KMS.
fn kms_key(encryption: &Encryption) -> Option<&KeyName> {
    match &encryption.kept_by {
        MasterKeyRef::Named { name, .. } | MasterKeyRef::Outer { name, .. } => Some(name),
        MasterKeyRef::Cluster { .. } | MasterKeyRef::Client => None,
    }
}

fn check_customer_keys_allowed(call: &Call) -> Result<(), S3Error> {
    let rule = call.bucket()?.settings.encryption.as_ref();
    if !rule.is_some_and(DefaultEncryption::blocks_customer_keys) {
        return Ok(());
    }
    let message = "This bucket has blocked upload requests that specify Server Side Encryption with \
                   Customer provided keys (SSE-C). Please specify a different server-side \
                   encryption type.";
    Err(S3Error::with(Code::AccessDenied, message))
}

/// Rejects a part or the completion of an SSE-C upload if the bucket has blocked SSE-C since the
/// upload was created.
///
/// # Errors
/// Returns `AccessDenied` in that case.
pub(crate) fn check_not_blocked(call: &Call, upload: Option<&Encryption>) -> Result<(), S3Error> {
    match upload.map(|upload| &upload.kept_by) {
        Some(MasterKeyRef::Client) => check_customer_keys_allowed(call),
        _ => Ok(()),
    }
}

/// Checks that any encryption headers in a CompleteMultipartUpload request match the upload. The
/// minio-go client repeats the headers in that request.
///
/// # Errors
/// Returns `InvalidArgument` with the name of the header that differs.
pub(crate) fn check_repeated(
    request: &Request,
    upload: Option<&Encryption>,
) -> Result<(), S3Error> {
    let Some(name) = differing_header(request, upload)? else { return Ok(()) };
    let message = format!(
        "The header {name} differs from the encryption with which the upload was created. Omit it, or \
         repeat its value from CreateMultipartUpload."
    );
    Err(S3Error::argument(name, request.header(name).unwrap_or_default(), message))
}

/// Returns the first SSE-S3 or SSE-KMS header of `request` that contradicts the encryption of an
/// existing upload or object.
///
/// # Errors
/// Returns `InvalidArgument` if a header is invalid.
pub(crate) fn differing_header(
    request: &Request,
    existing: Option<&Encryption>,
) -> Result<Option<&'static str>, S3Error> {
    let sent = kms::attributes(request)?;
    let stored = existing.and_then(Encryption::kms_attributes).cloned().unwrap_or_default();
    let stored_key = existing.and_then(kms_key);
    let stored_method = existing.and_then(|existing| match existing.kept_by {
        MasterKeyRef::Cluster { .. } => Some(SSE_S3),
        MasterKeyRef::Named { .. } | MasterKeyRef::Outer { .. } => Some(SSE_KMS),
        MasterKeyRef::Client => None,
    });
    let pairs = |context: Option<&str>| {
        context.and_then(|context| kms::context_pairs(context).ok()).unwrap_or_default()
    };
    let is_stored_key = |id: &str| key_name(id).is_ok_and(|name| Some(&name) == stored_key);
    // The bucket key flag applies only to SSE-KMS and is otherwise ignored.
    let is_stored_flag = |flag| stored_key.is_none() || flag == stored.bucket_key.unwrap_or(false);
    let comparisons = [
        (METHOD, request.header(METHOD).is_none_or(|method| Some(method) == stored_method)),
        (KEY_ID, sent.key_id.as_deref().is_none_or(is_stored_key)),
        (BUCKET_KEY, sent.bucket_key.is_none_or(is_stored_flag)),
        (
            CONTEXT,
            sent.context.is_none()
                || pairs(sent.context.as_deref()) == pairs(stored.context.as_deref()),
        ),
    ];
    Ok(comparisons.into_iter().find(|(_, matches)| !matches).map(|(name, _)| name))
}

/// Unwraps the data key of an object that was read with `permit`, using the customer-provided key
/// for SSE-C.
///
/// # Errors
/// Returns `InvalidRequest` if the customer-provided key is missing, wrong, or sent for an object
/// that does not use SSE-C. Returns `InvalidArgument` for an anonymous read of an SSE-KMS object.
pub(crate) async fn unwrap_key(
    call: &Call,
    (permit, key): (&Permit, &Key),
    encryption: &mut Option<Box<Encryption>>,
    customer_key: &CustomerKeyHeaders,
) -> Result<(), S3Error> {
    // In AWS, a reader also needs a permission on the KMS key, which no anonymous caller has.
    if call.caller.principal().is_none() && encryption.as_deref().and_then(kms_key).is_some() {
        let message = "Requests specifying Server Side Encryption with AWS KMS managed keys require \
                       AWS Signature Version 4.";
        return Err(S3Error::argument("Authorization", "null", message));
    }
    let customer_key = customer_key.parse(&call.request)?;
    let bucket = permit.bucket_for_lookup();
    Ok(call.catalog().open_key(bucket, key, encryption, customer_key.as_ref()).await?)
}

/// Returns the request headers that select this encryption, excluding any customer-provided key.
pub(crate) fn selecting_headers(encryption: &Encryption) -> Vec<(&'static str, String)> {
    match &encryption.kept_by {
        MasterKeyRef::Cluster { .. } => vec![(METHOD, SSE_S3.to_owned())],
        MasterKeyRef::Named { name, .. } | MasterKeyRef::Outer { name, .. } => {
            let id = encryption.kms_attributes().and_then(|kms| kms.key_id.clone());
            vec![(METHOD, SSE_KMS.to_owned()), (KEY_ID, id.unwrap_or_else(|| name.to_string()))]
        }
        MasterKeyRef::Client => vec![(CUSTOMER_ALGORITHM, SSE_S3.to_owned())],
    }
}

/// Returns the response headers that describe the encryption of an object.
pub(crate) fn headers(
    encryption: Option<&Encryption>,
    request: &Request,
) -> Vec<(&'static str, String)> {
    let Some(encryption) = encryption else { return Vec::new() };
    if encryption.kept_by == MasterKeyRef::Client {
        let given = [OBJECT_KEY_HEADERS.algorithm, OBJECT_KEY_HEADERS.md5].into_iter();
        return given.filter_map(|name| Some((name, request.header(name)?.to_owned()))).collect();
    }
    let mut headers = selecting_headers(encryption);
    if let Some(kms) = encryption.kms_attributes() {
        headers.extend(kms.bucket_key.map(|flag| (BUCKET_KEY, flag.to_string())));
        // AWS returns the context only in the response to the request that sets it.
        let sets_context = request.headers.has(CONTEXT) && !request.query.has("uploadId");
        let context = kms.context.as_ref().filter(|_| sets_context);
        headers.extend(context.map(|context| (CONTEXT, context.clone())));
    }
    headers
}

/// Adds the headers that describe the encryption of an object to `reply`.
pub(crate) fn add_headers(reply: &mut Reply, encryption: Option<&Encryption>, request: &Request) {
    for (name, value) in headers(encryption, request) {
        reply::set(reply, name, &value);
    }
}

/// Rejects encryption headers that have no effect on `operation`.
///
/// # Errors
/// Returns `InvalidArgument` with the name of the header.
pub(crate) fn reject_unused_headers(
    operation: &Operation,
    request: &Request,
) -> Result<(), S3Error> {
    let creates_object = operation.writes_object();
    let repeats = matches!(operation, Operation::CompleteMultipartUpload(_));
    let write_header =
        [METHOD, KEY_ID, BUCKET_KEY, CONTEXT].into_iter().filter(|_| !creates_object && !repeats);
    let write_header = write_header.into_iter().find(|name| request.headers.has(name));
    let object_key_header = || {
        OBJECT_KEY_HEADERS
            .first_present(request)
            .filter(|_| !creates_object && !operation.needs_object_key())
    };
    let source_key_header =
        || SOURCE_KEY_HEADERS.first_present(request).filter(|_| operation.copy_source().is_none());
    match write_header.or_else(object_key_header).or_else(source_key_header) {
        None => Ok(()),
        Some(name) => {
            let message = format!("{name} header is not supported for this operation.");
            Err(S3Error::argument(name, "", message))
        }
    }
}

/// Maps a KMS error to an S3 code. Only an outage of the KMS (HashiCorp Vault) maps to 503. SDKs
/// retry that status, and a retry cannot fix an invalid Vault token or policy.
const fn kms_error_code(error: &KmsError) -> Code {
    match error {
        KmsError::NoSuchKey => Code::KmsNotFound,
        KmsError::Unavailable(_) => Code::KmsUnreachable,
        KmsError::Sealed => Code::KmsSealed,
        KmsError::TokenRejected => Code::KmsTokenRejected,
        KmsError::PermissionDenied { .. } => Code::KmsAccessDenied,
        KmsError::KeyUnusable(_) => Code::KmsDisabled,
    }
}

/// Builds the error for a failed key operation. Keys are obtained before anything is committed, so
/// a retryable failure is known to have had no effect.
fn key_error(code: Code, error: &EncryptionError) -> S3Error {
    let outcome = error.is_transient().then_some(Outcome::None);
    S3Error { outcome, ..S3Error::with(code, error.to_string()) }
}

impl From<EncryptionError> for S3Error {
    fn from(error: EncryptionError) -> Self {
        let message = match &error {
            EncryptionError::NoSuchKey { .. } | EncryptionError::Retired(_) => {
                return key_error(Code::KmsNotFound, &error);
            }
            EncryptionError::NotLoaded(_) => return key_error(Code::ServiceUnavailable, &error),
            EncryptionError::Vault { error: cause, .. } => {
                return key_error(kms_error_code(cause), &error);
            }
            EncryptionError::NeedsClientsKey => {
                "The object was stored using a form of Server Side Encryption. The correct \
                 parameters must be provided to retrieve the object."
            }
            EncryptionError::OtherKey => {
                "The provided encryption parameters did not match the ones used originally."
            }
            EncryptionError::NoClientsKey => {
                "The encryption parameters are not applicable to this object."
            }
        };
        Self::with(Code::InvalidRequest, message)
    }
}

#[cfg(test)]
mod tests {
    use http::Request as HttpRequest;

    use super::{NewEncryption, OBJECT_KEY_HEADERS, requested_encryption};
    use crate::s3::request::Request;

    const KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
    const MD5: &str = "tP/LI3N87DFaSk0aoqYgzg==";

    fn request(headers: &[(&str, &str)]) -> Request {
        let request = HttpRequest::builder().uri("/b/k");
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        Request::parse(request.body(()).unwrap().into_parts().0, &[]).unwrap()
    }

    #[test]
    fn a_customer_key_requires_all_three_valid_headers() {
        let all = [
            (OBJECT_KEY_HEADERS.algorithm, "AES256"),
            (OBJECT_KEY_HEADERS.key, KEY),
            (OBJECT_KEY_HEADERS.md5, MD5),
        ];

        assert!(matches!(requested_encryption(&request(&all)), Ok(Some(NewEncryption::Client(_)))));
        for missing in 0..3 {
            let mut some = all.to_vec();
            some.remove(missing);
            assert_eq!(
                requested_encryption(&request(&some)).unwrap_err().code.text(),
                "InvalidArgument"
            );
        }
        for (index, invalid) in [(0, "AES192"), (1, "c2hvcnQ="), (2, KEY)] {
            let mut some = all;
            some[index].1 = invalid;
            let error = requested_encryption(&request(&some)).unwrap_err();
            assert!(!format!("{error:?}").contains(KEY), "an error must not contain the key");
        }
    }

    #[test]
    fn conflicting_methods_are_rejected() {
        let (method, id) = (super::METHOD, super::KEY_ID);
        let key = [
            (OBJECT_KEY_HEADERS.algorithm, "AES256"),
            (OBJECT_KEY_HEADERS.key, KEY),
            (OBJECT_KEY_HEADERS.md5, MD5),
        ];
        let with_key = [&key[..], &[(method, "AES256")]].concat();

        for headers in [
            &with_key[..],
            &[(method, "AES256"), (id, "a")],
            &[(id, "a")],
            &[(method, "aes:kms")],
            &[(method, "aws:kms:dsse")],
        ] {
            let error = requested_encryption(&request(headers)).unwrap_err();
            assert_eq!(error.code.text(), "InvalidArgument", "{headers:?}");
        }
        let named =
            requested_encryption(&request(&[(method, "aws:kms"), (id, "arn:aws:kms:eu:1:key/a")]));
        assert_eq!(named.unwrap(), Some(NewEncryption::Named(Some("a".parse().unwrap()))));
        assert_eq!(requested_encryption(&request(&[])).unwrap(), None);
    }
}

//! The restrictions of a bucket that were written for its objects: `Deny` statements, the default
//! encryption and the default retention. An entry either obeys each of them, or is rejected.

use http::header;

use quorate_access::audit;
use quorate_network::signature::{RequestParts, dates};
use quorate_registry::identities::CallContext;
use quorate_registry::settings::DefaultKey;
use quorate_registry::settings::policy::{
    ConditionContext, ConditionKey, EntryDenial, EvaluationStage, PolicyQuery, S3_ARN_PREFIX,
};
use quorate_registry::{BucketRecord, Principal, Registry};
use quorate_values::KvStore;

use super::error::{Kind, KvError};
use super::route::Operation;

const ENCRYPTION: &str = "x-amz-server-side-encryption";
const ENCRYPTION_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
/// The length above which a client's value counts as unknown, because comparing it would be expensive.
const COMPARED_BYTES_MAX: usize = 4 << 10;

/// The caller and the bucket of a request.
#[derive(Clone, Copy)]
pub(super) struct Requester<'a> {
    pub(super) registry: &'a Registry,
    pub(super) principal: &'a Principal,
    pub(super) bucket: &'a BucketRecord,
    pub(super) request: &'a RequestParts,
}

/// The texts of the conditions of one operation.
#[derive(Clone, Copy, Default)]
pub(super) struct ConditionTexts<'a> {
    pub(super) if_match: Option<&'a str>,
    pub(super) if_none_match: Option<&'a str>,
    /// Whether the operation sets a TTL, which deletes the entry.
    pub(super) has_ttl: bool,
}

/// The keys that an operation concerns.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    /// The names of the bucket's keys.
    Bucket,
    /// One key, with the conditions of its operation.
    Key(&'a str, ConditionTexts<'a>),
    /// Every key with this prefix.
    Prefix(&'a str),
}

/// The values that the same operation on an object without tags would have for condition keys.
struct Facts<'a> {
    requester: Requester<'a>,
    operation: Operation,
    target: Target<'a>,
    call: &'a CallContext,
}

impl Facts<'_> {
    const fn stores_value(&self) -> bool {
        matches!(self.operation, Operation::Put | Operation::Update)
    }

    /// Returns the algorithm and the key ID of the encryption that a new value gets.
    fn encryption(&self) -> (Option<&str>, Option<&str>) {
        let Requester { registry, bucket, .. } = self.requester;
        match bucket.settings.encryption.as_ref().map(|rule| &rule.under) {
            _ if !self.stores_value() => (None, None),
            Some(DefaultKey::Named(id)) => (Some("aws:kms"), id.as_deref()),
            Some(DefaultKey::Cluster) => (Some("AES256"), None),
            None => (registry.encrypts_all().then_some("AES256"), None),
        }
    }

    /// Returns the time of the signature in Unix seconds, or `None` for a bearer token.
    fn signed_at(&self) -> Option<i64> {
        let request = self.requester.request;
        let date = match request.headers.get(header::AUTHORIZATION) {
            Some(value) if !value.as_bytes().starts_with(b"AWS4") => None,
            Some(_) => request.header("x-amz-date").or_else(|| request.header("date")),
            None => request.query.get("X-Amz-Date"),
        }?;
        dates::parse_basic(date).or_else(|| dates::parse_http(&date.replace("UTC", "GMT")))
    }
}

impl ConditionContext for Facts<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        let request = self.requester.request;
        let conditions = match self.target {
            Target::Key(_, conditions) => conditions,
            Target::Bucket | Target::Prefix(_) => ConditionTexts::default(),
        };
        let value = match key {
            ConditionKey::AuthType => match request.headers.contains_key(header::AUTHORIZATION) {
                true => Some("REST-HEADER"),
                false => Some("REST-QUERY-STRING"),
            },
            ConditionKey::SignatureVersion => self.signed_at().map(|_| "AWS4-HMAC-SHA256"),
            ConditionKey::SignatureAge => {
                let now: i64 = self.call.values(&ConditionKey::EpochTime)?.first()?.parse().ok()?;
                let age = self.signed_at().map(|it| now.saturating_sub(it).saturating_mul(1_000));
                return Some(age.iter().map(ToString::to_string).collect());
            }
            ConditionKey::CreatesObject => self.stores_value().then_some("true"),
            ConditionKey::Header(ENCRYPTION) => self.encryption().0,
            ConditionKey::Header(ENCRYPTION_KEY) => self.encryption().1,
            ConditionKey::Header("if-match") => conditions.if_match,
            // Only `*` prevents all overwrites.
            ConditionKey::Header("if-none-match") => {
                conditions.if_none_match.filter(|tags| !self.stores_value() || tags.trim() == "*")
            }
            ConditionKey::Header(name @ "x-amz-content-sha256") => request.header(name),
            ConditionKey::Parameter(name) if matches!(self.target, Target::Bucket) => {
                request.query.get(if *name == "max-keys" { "limit" } else { name })
            }
            ConditionKey::Parameter(_) => None,
            _ => return self.call.values(key),
        };
        let is_comparable = value.is_none_or(|text| text.len() <= COMPARED_BYTES_MAX);
        is_comparable.then(|| value.map(str::to_owned).into_iter().collect())
    }

    fn is_for_prefix(&self) -> bool {
        matches!(self.target, Target::Prefix(_))
    }
}

impl Requester<'_> {
    /// Returns whether no policy can deny anything to the caller.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.bucket.settings.policy.is_none() && self.principal.has_all_rights()
    }

    /// Checks that no policy denies the same operation on objects.
    ///
    /// # Errors
    /// Returns `access_denied`.
    pub(super) fn check_denials(
        self,
        operation: Operation,
        target: Target<'_>,
        call: &CallContext,
    ) -> Result<(), KvError> {
        let name = &self.bucket.name;
        let arn = match target {
            Target::Bucket => format!("{S3_ARN_PREFIX}{name}"),
            Target::Key(key, _) | Target::Prefix(key) => format!("{S3_ARN_PREFIX}{name}/{key}"),
        };
        let facts = Facts { requester: self, operation, target, call };
        let query = PolicyQuery {
            requester: self.principal.requester(),
            action: operation.action(),
            resource: Some(&arn),
            facts: &facts,
            stage: EvaluationStage::Final,
        };
        let Some(denial) = self.principal.entry_denial(self.bucket, &query) else { return Ok(()) };
        audit::explain(|| denial.to_string());
        let remedy = match (target, &denial) {
            (Target::Prefix(_), _) => {
                "; use another prefix, or scan without values and read the keys in a batch"
            }
            (_, EntryDenial::Bucket(_))
                if facts.stores_value() && facts.encryption().0.is_none() =>
            {
                "; if it requires encryption, give the bucket a default encryption"
            }
            _ => "",
        };
        Err(KvError::new(Kind::AccessDenied, format!("access denied to {arn}: {denial}{remedy}")))
    }
}

/// Checks that a new value would get the protection that the bucket promises for new data.
///
/// # Errors
/// Returns `not_implemented`.
pub(super) fn check_protectable(store: KvStore<'_>, bucket: &BucketRecord) -> Result<(), KvError> {
    if bucket.lock.as_ref().is_some_and(|rule| rule.default.is_some()) {
        let message = "cannot store the value, because the bucket has a default retention and \
                       key-value entries cannot be locked; use another bucket, or store an object";
        return Err(KvError::new(Kind::NotImplemented, message));
    }
    store
        .check_encryption_key(bucket)
        .map_err(|error| KvError::new(Kind::NotImplemented, error.to_string()))
}

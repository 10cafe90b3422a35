//! Condition keys, which are the properties of a request that conditions and policy variables can
//! refer to.

/// Property of a request that a condition key refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConditionKey {
    /// The current date and time, as a string.
    CurrentTime,
    /// The current time, in seconds since the Unix epoch.
    EpochTime,
    /// The source IP address of the request.
    SourceIp,
    /// Whether the request used TLS.
    SecureTransport,
    /// The caller's name.
    UserName,
    /// The owner ID for a root key, and the unique ID of any other caller.
    UserId,
    /// The ARN of the user or role. A root key is `arn:aws:iam::<owner id>:user/<name>`, and also
    /// `arn:aws:iam::<account number>:root`.
    PrincipalArn,
    /// The type of the caller, which is `User`, `AssumedRole`, `FederatedUser` or `Anonymous`.
    PrincipalType,
    /// Whether the caller is an AWS service. The value is always false.
    IsAwsService,
    /// The owner ID and the account number of the bucket's owner.
    ResourceAccount,
    /// The authentication method, which is `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    AuthType,
    /// The signature version, which is `AWS4-HMAC-SHA256` or `AWS`.
    SignatureVersion,
    /// The time since the request was signed, in milliseconds.
    SignatureAge,
    /// The source of a copy, normalized to `bucket/key`.
    CopySource,
    /// The requested version ID. For a copy, this is the version of the source.
    Version,
    /// Whether the write creates an object, as opposed to starting an upload or adding a part.
    CreatesObject,
    /// A header of the request.
    Header(&'static str),
    /// A query parameter of the request.
    Parameter(&'static str),
    /// The value of a tag on the existing object.
    ExistingObjectTag(String),
    /// The value of a tag that the request sets.
    RequestObjectTag(String),
    /// The keys of the tags that the request sets.
    RequestObjectTagKeys,
    /// The retention mode that the request sets: `GOVERNANCE` or `COMPLIANCE`.
    LockMode,
    /// The date until which the request retains the object.
    LockRetainUntil,
    /// The number of days from the request until the retain-until date, rounded up.
    LockRemainingDays,
    /// The legal hold that the request sets: `ON` or `OFF`.
    LockLegalHold,
    /// The owner ID and the account number of the caller's account.
    PrincipalAccount,
    /// A tag, a claim of a token or a parameter of an IAM or STS call, by its lowercase key.
    Named(String),
}

/// The key for the groups of the caller, which only MinIO's dialect has.
pub(crate) const GROUPS_KEY: &str = "aws:groups";
/// The key for the location that CreateBucket requests.
pub const LOCATION_KEY: &str = "s3:locationconstraint";
/// The key for the TLS version of the client's connection.
pub const TLS_VERSION_KEY: &str = "s3:tlsversion";

/// The keys that become [`ConditionKey::Named`].
const NAMED_KEYS: [&str; 11] = [
    GROUPS_KEY,
    LOCATION_KEY,
    TLS_VERSION_KEY,
    "aws:federatedprovider",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:tagkeys",
    "aws:tokenissuetime",
    "iam:policyarn",
    "sts:externalid",
    "sts:rolesessionname",
];

/// The prefixes of the keys that become [`ConditionKey::Named`]. MinIO's policies use the last two.
const NAMED_PREFIXES: [&str; 6] = [
    "aws:principaltag/",
    "aws:requesttag/",
    "aws:resourcetag/",
    "iam:resourcetag/",
    "jwt:",
    "ldap:",
];

/// Returns whether a lowercase key is a [`ConditionKey::Named`].
fn is_named(key: &str) -> bool {
    let has_prefix = |prefix: &&str| key.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty());
    // A claim is the issuer's URL without its scheme, a colon, and the name of the claim.
    let is_claim = key.rsplit_once(':').is_some_and(|(issuer, claim)| {
        let host = issuer.split([':', '/']).next().unwrap_or_default();
        !claim.is_empty() && (host.contains('.') || host == "localhost")
    });
    NAMED_KEYS.contains(&key) || NAMED_PREFIXES.iter().any(has_prefix) || is_claim
}

/// The header that carries an SSE-KMS encryption context.
const CONTEXT_HEADER: &str = "x-amz-server-side-encryption-context";

/// Source of the values of condition keys for one request.
pub trait ConditionContext {
    /// Returns the values of a condition key. The list is empty if the request lacks the key.
    /// Returns `None` if the values are not known yet.
    fn values(&self, condition_key: &ConditionKey) -> Option<Vec<String>>;

    /// Works like [`ConditionContext::values`], but returns what MinIO would find in the same request.
    fn minio_values(&self, condition_key: &ConditionKey) -> Option<Vec<String>> {
        self.values(condition_key)
    }

    /// Returns whether the request concerns every resource that starts with the request's resource.
    /// An `Allow` must then cover all of them, and a `Deny` applies if it could match any of them.
    fn is_for_prefix(&self) -> bool {
        false
    }
}

/// Supported condition keys, in lowercase, with the property that each refers to.
static KEYS: [(&str, ConditionKey); 47] = [
    ("aws:currenttime", ConditionKey::CurrentTime),
    ("aws:epochtime", ConditionKey::EpochTime),
    ("aws:principalaccount", ConditionKey::PrincipalAccount),
    ("aws:principalarn", ConditionKey::PrincipalArn),
    ("aws:principalisawsservice", ConditionKey::IsAwsService),
    ("aws:principaltype", ConditionKey::PrincipalType),
    ("aws:referer", ConditionKey::Header("referer")),
    ("aws:resourceaccount", ConditionKey::ResourceAccount),
    ("aws:securetransport", ConditionKey::SecureTransport),
    ("aws:sourceip", ConditionKey::SourceIp),
    ("aws:useragent", ConditionKey::Header("user-agent")),
    ("aws:userid", ConditionKey::UserId),
    ("aws:username", ConditionKey::UserName),
    ("aws:viaawsservice", ConditionKey::IsAwsService),
    ("s3:authtype", ConditionKey::AuthType),
    ("s3:delimiter", ConditionKey::Parameter("delimiter")),
    ("s3:if-match", ConditionKey::Header("if-match")),
    ("s3:if-none-match", ConditionKey::Header("if-none-match")),
    ("s3:max-keys", ConditionKey::Parameter("max-keys")),
    ("s3:object-lock-legal-hold", ConditionKey::LockLegalHold),
    ("s3:object-lock-mode", ConditionKey::LockMode),
    ("s3:object-lock-remaining-retention-days", ConditionKey::LockRemainingDays),
    ("s3:object-lock-retain-until-date", ConditionKey::LockRetainUntil),
    ("s3:objectcreationoperation", ConditionKey::CreatesObject),
    ("s3:prefix", ConditionKey::Parameter("prefix")),
    ("s3:requestobjecttagkeys", ConditionKey::RequestObjectTagKeys),
    ("s3:resourceaccount", ConditionKey::ResourceAccount),
    ("s3:signatureage", ConditionKey::SignatureAge),
    ("s3:signatureversion", ConditionKey::SignatureVersion),
    ("s3:versionid", ConditionKey::Version),
    ("s3:x-amz-acl", ConditionKey::Header("x-amz-acl")),
    ("s3:x-amz-content-sha256", ConditionKey::Header("x-amz-content-sha256")),
    ("s3:x-amz-copy-source", ConditionKey::CopySource),
    ("s3:x-amz-grant-full-control", ConditionKey::Header("x-amz-grant-full-control")),
    ("s3:x-amz-grant-read", ConditionKey::Header("x-amz-grant-read")),
    ("s3:x-amz-grant-read-acp", ConditionKey::Header("x-amz-grant-read-acp")),
    ("s3:x-amz-grant-write", ConditionKey::Header("x-amz-grant-write")),
    ("s3:x-amz-grant-write-acp", ConditionKey::Header("x-amz-grant-write-acp")),
    ("s3:x-amz-metadata-directive", ConditionKey::Header("x-amz-metadata-directive")),
    ("s3:x-amz-object-ownership", ConditionKey::Header("x-amz-object-ownership")),
    ("s3:x-amz-server-side-encryption", ConditionKey::Header("x-amz-server-side-encryption")),
    (
        "s3:x-amz-server-side-encryption-aws-kms-key-id",
        ConditionKey::Header("x-amz-server-side-encryption-aws-kms-key-id"),
    ),
    ("s3:x-amz-server-side-encryption-context", ConditionKey::Header(CONTEXT_HEADER)),
    (
        "s3:x-amz-server-side-encryption-customer-algorithm",
        ConditionKey::Header("x-amz-server-side-encryption-customer-algorithm"),
    ),
    ("s3:x-amz-storage-class", ConditionKey::Header("x-amz-storage-class")),
    ("s3:x-amz-tagging-directive", ConditionKey::Header("x-amz-tagging-directive")),
    ("s3:x-amz-website-redirect-location", ConditionKey::Header("x-amz-website-redirect-location")),
];

impl ConditionKey {
    /// Parses a condition key. Returns `None` if the key is not supported.
    pub(super) fn parse_key(key: &str) -> Option<Self> {
        let lowercase = key.to_ascii_lowercase();
        if is_named(&lowercase) {
            return Some(Self::Named(lowercase));
        }
        let (name, tag) = key.split_once('/').unwrap_or((key, ""));
        let name = name.to_ascii_lowercase();
        match (name.as_str(), tag) {
            ("s3:existingobjecttag", tag) if !tag.is_empty() => {
                Some(Self::ExistingObjectTag(tag.to_owned()))
            }
            ("s3:requestobjecttag", tag) if !tag.is_empty() => {
                Some(Self::RequestObjectTag(tag.to_owned()))
            }
            (name, "") if !key.contains('/') => KEYS
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, condition_key)| condition_key.clone()),
            _ => None,
        }
    }

    /// Returns whether this is the [`ConditionKey::Named`] with the lowercase `name`.
    pub(crate) fn is_named(&self, name: &str) -> bool {
        matches!(self, Self::Named(own) if own == name)
    }

    /// Returns the name of the key for messages.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Named(name) => name.as_str(),
            Self::ExistingObjectTag(_) => "s3:existingobjecttag",
            Self::RequestObjectTag(_) => "s3:requestobjecttag",
            _ => KEYS.iter().find(|(_, key)| key == self).map_or("", |(name, _)| *name),
        }
    }

    /// Returns the lowercase prefixes of the actions whose requests can have a value for this key.
    pub(super) fn actions(&self) -> &'static [&'static str] {
        match self.name().split('/').next().unwrap_or_default() {
            "ldap:groups" | "ldap:user" | "ldap:username" => &[""],
            name if name.starts_with("ldap:") => &[],
            "aws:requesttag" | "aws:tagkeys" => &["iam:", "sts:", "s3:createbucket"],
            "aws:resourcetag" | "iam:resourcetag" => &["iam:", "sts:"],
            "iam:policyarn" => &["iam:"],
            "sts:externalid" | "sts:rolesessionname" => &["sts:"],
            "s3:prefix" | "s3:delimiter" | TLS_VERSION_KEY => &["s3:", "kv:"],
            name if name.starts_with("s3:") => &["s3:"],
            _ => &[""],
        }
    }

    /// Parses a policy variable. Only keys that describe the caller or the call can be variables. A
    /// variable stands for the first value of its key.
    pub(super) fn parse_variable(name: &str) -> Option<Self> {
        Self::parse_key(name).filter(|condition_key| {
            matches!(
                condition_key,
                Self::UserName
                    | Self::UserId
                    | Self::PrincipalArn
                    | Self::PrincipalType
                    | Self::PrincipalAccount
                    | Self::Named(_)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ConditionKey;

    #[test]
    fn keys_are_case_insensitive_but_tag_names_are_not() {
        let tag = ConditionKey::ExistingObjectTag("Class/A".to_owned());

        assert_eq!(ConditionKey::parse_key("AWS:SourceIP"), Some(ConditionKey::SourceIp));
        assert_eq!(ConditionKey::parse_key("s3:existingObjectTag/Class/A"), Some(tag));
        for unknown in ["aws:SourceVpc", "s3:ExistingObjectTag", "s3:prefix/", "s3:prefix/a", ""] {
            assert_eq!(ConditionKey::parse_key(unknown), None, "{unknown}");
        }
    }
}

//! The facts about a request that conditions and variables may ask for.

/// Something that a condition asks of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fact {
    /// Now, as text that names date and time.
    CurrentTime,
    /// Now, in seconds since 1970.
    EpochTime,
    /// The address that the request came from.
    SourceIp,
    /// Whether it came over TLS.
    SecureTransport,
    /// The caller's name.
    UserName,
    /// The caller's owner id.
    UserId,
    /// The caller as `arn:aws:iam::<owner id>:user/<name>`.
    PrincipalArn,
    /// `User` or `Anonymous`.
    PrincipalType,
    /// Whether the caller is a service of AWS's: nobody is.
    IsAwsService,
    /// The owner id of the bucket.
    ResourceAccount,
    /// How the request is signed: `REST-HEADER`, `REST-QUERY-STRING` or `POST`.
    AuthType,
    /// `AWS4-HMAC-SHA256` or `AWS`.
    SignatureVersion,
    /// Milliseconds since the request was signed.
    SignatureAge,
    /// The source of a copy as `bucket/key`, whatever way it was written.
    CopySource,
    /// The version that is asked for: of a copy its source's.
    Version,
    /// Whether a write makes an object, and not only begins one or adds a part.
    CreatesObject,
    /// A header of the request.
    Header(&'static str),
    /// A parameter of the request.
    Parameter(&'static str),
    /// The value of a tag of the object that is asked for.
    ExistingObjectTag(String),
    /// The value of a tag that the request sets.
    RequestObjectTag(String),
    /// The keys of the tags that the request sets.
    RequestObjectTagKeys,
    /// The retention mode that the request sets: `GOVERNANCE` or `COMPLIANCE`.
    LockMode,
    /// The date until which the request retains the object.
    LockRetainUntil,
    /// The days from the request until that date, rounded up.
    LockRemainingDays,
    /// The legal hold that the request sets: `ON` or `OFF`.
    LockLegalHold,
}

/// The header that carries an SSE-KMS encryption context.
const CONTEXT_HEADER: &str = "x-amz-server-side-encryption-context";

/// Where the facts of a request are found.
pub trait Facts {
    /// The values of that fact, none if the request has no such thing; `None` if that is not
    /// known yet.
    fn values(&self, fact: &Fact) -> Option<Vec<String>>;
}

/// Keys of conditions in small letters, with what they ask for.
const KEYS: [(&str, Fact); 47] = [
    ("aws:currenttime", Fact::CurrentTime),
    ("aws:epochtime", Fact::EpochTime),
    ("aws:principalaccount", Fact::UserId),
    ("aws:principalarn", Fact::PrincipalArn),
    ("aws:principalisawsservice", Fact::IsAwsService),
    ("aws:principaltype", Fact::PrincipalType),
    ("aws:referer", Fact::Header("referer")),
    ("aws:resourceaccount", Fact::ResourceAccount),
    ("aws:securetransport", Fact::SecureTransport),
    ("aws:sourceip", Fact::SourceIp),
    ("aws:useragent", Fact::Header("user-agent")),
    ("aws:userid", Fact::UserId),
    ("aws:username", Fact::UserName),
    ("aws:viaawsservice", Fact::IsAwsService),
    ("s3:authtype", Fact::AuthType),
    ("s3:delimiter", Fact::Parameter("delimiter")),
    ("s3:if-match", Fact::Header("if-match")),
    ("s3:if-none-match", Fact::Header("if-none-match")),
    ("s3:max-keys", Fact::Parameter("max-keys")),
    ("s3:object-lock-legal-hold", Fact::LockLegalHold),
    ("s3:object-lock-mode", Fact::LockMode),
    ("s3:object-lock-remaining-retention-days", Fact::LockRemainingDays),
    ("s3:object-lock-retain-until-date", Fact::LockRetainUntil),
    ("s3:objectcreationoperation", Fact::CreatesObject),
    ("s3:prefix", Fact::Parameter("prefix")),
    ("s3:requestobjecttagkeys", Fact::RequestObjectTagKeys),
    ("s3:resourceaccount", Fact::ResourceAccount),
    ("s3:signatureage", Fact::SignatureAge),
    ("s3:signatureversion", Fact::SignatureVersion),
    ("s3:versionid", Fact::Version),
    ("s3:x-amz-acl", Fact::Header("x-amz-acl")),
    ("s3:x-amz-content-sha256", Fact::Header("x-amz-content-sha256")),
    ("s3:x-amz-copy-source", Fact::CopySource),
    ("s3:x-amz-grant-full-control", Fact::Header("x-amz-grant-full-control")),
    ("s3:x-amz-grant-read", Fact::Header("x-amz-grant-read")),
    ("s3:x-amz-grant-read-acp", Fact::Header("x-amz-grant-read-acp")),
    ("s3:x-amz-grant-write", Fact::Header("x-amz-grant-write")),
    ("s3:x-amz-grant-write-acp", Fact::Header("x-amz-grant-write-acp")),
    ("s3:x-amz-metadata-directive", Fact::Header("x-amz-metadata-directive")),
    ("s3:x-amz-object-ownership", Fact::Header("x-amz-object-ownership")),
    ("s3:x-amz-server-side-encryption", Fact::Header("x-amz-server-side-encryption")),
    (
        "s3:x-amz-server-side-encryption-aws-kms-key-id",
        Fact::Header("x-amz-server-side-encryption-aws-kms-key-id"),
    ),
    ("s3:x-amz-server-side-encryption-context", Fact::Header(CONTEXT_HEADER)),
    (
        "s3:x-amz-server-side-encryption-customer-algorithm",
        Fact::Header("x-amz-server-side-encryption-customer-algorithm"),
    ),
    ("s3:x-amz-storage-class", Fact::Header("x-amz-storage-class")),
    ("s3:x-amz-tagging-directive", Fact::Header("x-amz-tagging-directive")),
    ("s3:x-amz-website-redirect-location", Fact::Header("x-amz-website-redirect-location")),
];

impl Fact {
    /// What a condition's key asks for; `None` for a key that is not known here.
    pub(super) fn of_key(key: &str) -> Option<Self> {
        let (name, tag) = key.split_once('/').unwrap_or((key, ""));
        let name = name.to_ascii_lowercase();
        match (name.as_str(), tag) {
            ("s3:existingobjecttag", tag) if !tag.is_empty() => {
                Some(Self::ExistingObjectTag(tag.to_owned()))
            }
            ("s3:requestobjecttag", tag) if !tag.is_empty() => {
                Some(Self::RequestObjectTag(tag.to_owned()))
            }
            (name, "") if !key.contains('/') => {
                KEYS.iter().find(|(known, _)| *known == name).map(|(_, fact)| fact.clone())
            }
            _ => None,
        }
    }

    /// Whether older nodes, which may still be members during a rolling upgrade, do not know the fact's key.
    pub(super) fn is_recent(&self) -> bool {
        matches!(
            self,
            Self::LockMode
                | Self::LockRetainUntil
                | Self::LockRemainingDays
                | Self::LockLegalHold
                | Self::Header(CONTEXT_HEADER)
        )
    }

    /// What a variable stands for: only what is one text and known of every caller.
    pub(super) fn of_variable(name: &str) -> Option<Self> {
        Self::of_key(name).filter(|fact| {
            matches!(fact, Self::UserName | Self::UserId | Self::PrincipalArn | Self::PrincipalType)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Fact;

    #[test]
    fn keys_are_known_in_whatever_case_and_tags_keep_theirs() {
        let tag = Fact::ExistingObjectTag("Class/A".to_owned());

        assert_eq!(Fact::of_key("AWS:SourceIP"), Some(Fact::SourceIp));
        assert_eq!(Fact::of_key("s3:existingObjectTag/Class/A"), Some(tag));
        for unknown in ["aws:SourceVpc", "s3:ExistingObjectTag", "s3:prefix/", "s3:prefix/a", ""] {
            assert_eq!(Fact::of_key(unknown), None, "{unknown}");
        }
    }
}

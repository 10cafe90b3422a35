//! Fuzz targets for the registry: stored rows, bucket policies, and messages about buckets and
//! credentials.

use bytes::Bytes;

use super::buckets::CreateBucket;
use super::error::RegistryError;
use super::exchange::TableRows;
use super::lock_rule::{LockRule, ObjectLocking};
use super::messages::{RegistryReply, RegistryRequest};
use super::records::{BucketName, OwnerId, Versioning};
use super::rows::{BucketRow, CredentialRow};
use super::secret_box::SecretBox;
use super::settings::policy::{
    CallerIdentity, ConditionContext, ConditionKey, EvaluationStage, IdentityPolicy, PolicyQuery,
    PolicyRequest, Requester, TrustPolicy,
};
use super::settings::{Policy, SettingsChange};
use quorate_base::env::OsEntropy;
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Level, Outcome, TableId};
use quorate_fuzz::{Target, fixture, fixtures, messages, outcome_of};

use self::rows::rows;

mod rows;

#[test]
fn buckets_and_credentials() {
    let buckets = vec![fixture("format-2/bucket.hex"), fixture("format-1/bucket.hex")];
    rows::<BucketRow>("buckets", buckets, |row| drop(row.record()));
    rows::<CredentialRow>("credentials", fixtures(&["credential"]), |_| {});
    let names = ["bucket", "a.b-c", "xn--a", "192.168.1.1"].map(str::to_owned);
    Target::text("bucket names", names, [".", "-", "xn--", "-s3alias", "A", "é"]).run(|input| {
        match std::str::from_utf8(input) {
            Ok(text) => outcome_of(text.parse::<BucketName>()),
            Err(_) => "invalid UTF-8".to_owned(),
        }
    });
}

#[test]
fn encrypted_secrets() {
    let secrets = SecretBox::new(b"a secret that the cluster knows").unwrap();
    let sealed = secrets.seal("id", "secret", &OsEntropy::new()).unwrap();
    Target::binary("encrypted secrets", [sealed]).run(|input| {
        match secrets.open("id", input) {
            // The input may come from an earlier run that used a different nonce.
            Ok(opened) => {
                assert_eq!(opened, "secret", "only the original secret may decrypt");
                "opened".to_owned()
            }
            Err(error) => error.to_string(),
        }
    });
}

const POLICIES: [&str; 3] = [
    r#"{"Version": "2012-10-17", "Statement": [{"Sid": "a", "Effect": "Allow", "Principal": "*",
    "Action": "s3:Get*", "Resource": "arn:aws:s3:::bucket/${aws:username, 'x'}/*"}]}"#,
    r#"{"Statement": {"Effect": "Deny", "NotPrincipal": {"AWS": ["arn:aws:iam::a1:root"]},
    "NotAction": ["s3:ListBucket"], "NotResource": "*"}}"#,
    r#"{"Statement": {"Effect": "Allow", "Principal": {"CanonicalUser": "a1"}, "Action": "*",
    "Resource": "*", "Condition": {"ForAnyValue:StringNotLike": {"s3:RequestObjectTagKeys": "a*"},
    "NotIpAddress": {"aws:SourceIp": ["10.0.0.0/8", "::1"]}, "Null": {"s3:prefix": true},
    "NumericLessThanIfExists": {"s3:max-keys": 10}, "DateLessThan": {"aws:CurrentTime": "2030-01-01"}}}}"#,
];

/// Request context that has a value for every condition key, so that all conditions are evaluated.
struct AllKeysContext;

impl ConditionContext for AllKeysContext {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        Some(vec![format!("{key:?}")])
    }
}

#[test]
fn policies() {
    let words = [
        "*",
        "?",
        "${",
        "}",
        "${aws:userid}",
        "\\u0000",
        "[",
        "]",
        "{",
        "\"",
        ",",
        ":",
        "s3:*",
        "0.0.0.0/0",
        "/33",
        "-1",
        "1e999",
        "é",
        "IfExists",
        "ForAllValues:",
    ];
    Target::text("bucket policies", POLICIES.map(str::to_owned), words).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        let policy = match Policy::parse(text, "bucket") {
            Ok(policy) => policy,
            Err(error) => return error.0.chars().take(24).collect(),
        };
        assert_eq!(Policy::from(text.to_owned()), policy);
        let request = PolicyRequest {
            who: Some(CallerIdentity { owner: "a1", name: "ann", access_key_id: "QKA" }),
            action: "s3:GetObject",
            resource: Some("bucket/x/y"),
            facts: &AllKeysContext,
            stage: EvaluationStage::Final,
        };
        format!("{:?} {}", policy.opinion(&request), policy.is_public())
    });
}

#[test]
fn identity_and_trust_policies() {
    let seeds = [
        r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:Get*","kv:*"],"Resource":"arn:aws:s3:::bucket/${aws:PrincipalTag/team}/*"},{"Effect":"Allow","Action":"admin:*"}]}"#,
        r#"{"Statement":{"Effect":"Deny","NotAction":"iam:Get*","NotResource":"arn:aws:iam::*:user/a","Condition":{"ArnNotLike":{"aws:SourceArn":"arn:*"}}}}"#,
        r#"{"Statement":{"Effect":"Allow","Action":"sts:*","Principal":{"Federated":"arn:aws:iam::123456789012:oidc-provider/id.example","AWS":"arn:aws:sts::123456789012:assumed-role/r/s"},"Condition":{"StringEquals":{"id.example:sub":"a"}}}}"#,
    ];
    let words = [
        "Not",
        "Deny",
        "kms:",
        "role/",
        "Service",
        "Resource",
        "Principal",
        "${jwt:sub}",
        "*",
        "é",
    ];
    Target::text("identity policies", seeds.map(str::to_owned), words).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        let query = PolicyQuery {
            requester: Requester::Role {
                root: CallerIdentity { owner: "a1", name: "ann", access_key_id: "QKA" },
                name: "r",
                unique_id: "AROA1",
                session: "s",
            },
            action: "s3:GetObject",
            resource: Some("arn:aws:s3:::bucket/x/y"),
            facts: &AllKeysContext,
            stage: EvaluationStage::Final,
        };
        match (IdentityPolicy::parse(text), TrustPolicy::parse(text)) {
            (Ok(_), Ok(_)) => panic!("a statement has principals and has none: {text}"),
            (Ok(policy), Err(_)) => format!("identity {:?}", policy.evaluate(&query)),
            (Err(_), Ok(policy)) => format!("trust {:?}", policy.evaluate(&query)),
            (Err(error), Err(_)) => error.0.chars().take(24).collect(),
        }
    });
}

#[test]
fn requests_and_responses() {
    let name: BucketName = "bucket".parse().unwrap();
    let id = BucketId::from_bytes([1; 16]);
    let bytes = Bytes::from_static;
    let level = Level::Numbers { r: 1, w: 2 };
    messages(
        "registry requests",
        &[
            RegistryRequest::CreateBucket(CreateBucket {
                n: Some(3),
                locking: ObjectLocking::On,
                ..CreateBucket::new(name.clone(), OwnerId("o".to_owned()), level)
            }),
            RegistryRequest::ChangeSettings {
                name: name.clone(),
                id,
                change: SettingsChange::Policy(Some(Policy::from("{}".to_owned()))),
            },
            RegistryRequest::SetBucket { name: name.clone(), id, level },
            RegistryRequest::SetLock { name: name.clone(), id, rule: LockRule::default() },
            RegistryRequest::SetVersioning {
                name: name.clone(),
                id,
                versioning: Versioning::Enabled,
            },
            RegistryRequest::DeleteBucket { name, id },
            RegistryRequest::CreateCredential {
                name: "n".to_owned(),
                given: Some(("id".to_owned(), "secret".to_owned())),
            },
            RegistryRequest::Digest { table: TableId::Buckets },
            RegistryRequest::Rows {
                table: TableId::Credentials,
                after: bytes(b"after"),
                known: crate::exchange::KnownRows { groups: vec![1, 2], large: [3].into() },
            },
        ],
    );
    let rows = vec![(bytes(b"sort"), bytes(b"record"))];
    let rows = TableRows { rows, undecided: [(bytes(b"sort"), bytes(b"known"))].into() };
    let (outcome, reason) = (Outcome::Unknown, "why".to_owned());
    messages(
        "registry responses",
        &[
            RegistryReply::Done,
            RegistryReply::Digest { digest: vec![1; 16] },
            RegistryReply::Rows { rows },
            RegistryReply::Failed { error: RegistryError::Unavailable { outcome, reason } },
        ],
    );
}

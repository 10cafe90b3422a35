//! Fuzz targets for the encrypted bodies and the policies of the MinIO admin API.

use super::policy_documents::parse_policy;
use quorate_base::env::OsEntropy;
use quorate_fuzz::Target;
use quorate_minio::admin_cipher::{Header, Suite};
use quorate_registry::settings::policy::IdentityPolicy;

const POLICIES: [&str; 2] = [
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["admin:*"]},
        {"Effect":"Allow","Action":["kms:*"]}]}"#,
    r#"{"Version":"2012-10-17","Statement":{"Sid":"A","Effect":"Deny","Resource":"arn:aws:s3:::a/*",
        "Action":["s3:GetObject","admin:CreateUser"],"Condition":{"Bool":{"aws:SecureTransport":"false"}}}}"#,
];

const DICTIONARY: [&str; 9] =
    ["\"admin:", "*", "?", "Not", "\"Deny\"", "\"Allow\"", "\"Resource\":\"*\",", "[]", "null"];

#[test]
fn encrypted_bodies() {
    let (key, plaintext) = ([7; 32], br#"{"secretKey":"a secret","status":"enabled"}"#);
    let corpus = [Suite::Argon2Aes, Suite::Argon2ChaCha, Suite::Pbkdf2Aes]
        .map(|suite| Header::generate(suite, &OsEntropy::new()).seal(&key, plaintext).unwrap());
    Target::binary("encrypted MinIO admin bodies", corpus).run(|input| {
        let opened = Header::parse(input).and_then(|(header, rest)| header.open(&key, rest));
        match opened {
            Ok(opened) => {
                assert_eq!(opened, plaintext);
                "opened".to_owned()
            }
            Err(error) => error.to_string(),
        }
    });
}

#[test]
fn policies() {
    let corpus = POLICIES.map(str::to_owned);
    Target::text("MinIO policies", corpus, DICTIONARY).run(|input| {
        let Ok(policy) = parse_policy(&String::from_utf8_lossy(input)) else {
            return "rejected".to_owned();
        };
        // A client that stores the text of `mc admin policy info` again must not change the policy.
        assert_eq!(parse_policy(policy.text()).unwrap(), policy);
        let stored = serde_json::to_string(&policy).unwrap();
        assert_eq!(serde_json::from_str::<IdentityPolicy>(&stored).unwrap(), policy);
        format!("{} IAM actions", stored.matches("iam:").count())
    });
}

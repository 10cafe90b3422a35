//! Tests of reading an export and of converting it into an import request.

use std::io::{Cursor, Write as _};

use serde_json::{Value, json};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use quorate_admin::admin_api::{ImportedKind, RejectedEntity};

use quorate_admin::admin_api::IamPlan as Plan;
use quorate_minio::iam_export::{Export, FILE_BYTES_MAX};

fn policy(effect: &str, actions: &[&str]) -> Value {
    let statement = json!({ "Effect": effect, "Action": actions, "Resource": ["arn:aws:s3:::*"] });
    json!({ "Version": "2012-10-17", "Statement": [statement] })
}

fn key(parent: &str, claims: &Value) -> Value {
    json!({
        "parent": parent, "secretKey": "a secret", "status": "on", "claims": claims,
        "sessionPolicy": null, "expiration": "1970-01-01T00:00:00Z",
    })
}

/// Returns the files of an example export, by name.
pub(super) fn files() -> Value {
    let user = |status: &str| json!({ "secretKey": "a secret", "status": status });
    let mut narrowed = key("ann", &json!({ "sa-policy": "embedded-policy" }));
    narrowed["sessionPolicy"] = policy("Allow", &["s3:GetObject"]);
    narrowed["expiration"] = "1970-01-01T00:00:05Z".into();
    json!({
        "policies.json": {
            "readwrite": policy("Allow", &["s3:*"]),
            "readonly": policy("Allow", &["s3:GetObject"]),
            "writeonly": policy("Deny", &["s3:PutObject"]),
        },
        "users.json": { "ann": user("enabled"), "bob": user("disabled") },
        "groups.json": { "team": { "status": "enabled", "members": ["ann"] } },
        "svcaccts.json": { "of-ann": narrowed, "of-root": key("admin", &Value::Null) },
        "user_mappings.json": { "bob": { "policy": "readwrite,deleted" } },
        "group_mappings.json": { "team": { "policy": "writeonly" } },
    })
}

/// Returns a zip file that contains `files`.
pub(super) fn archive(files: &Value, method: CompressionMethod) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, contents) in files.as_object().unwrap() {
        let options = SimpleFileOptions::default().compression_method(method);
        writer.start_file(format!("iam-assets/{name}"), options).unwrap();
        writer.write_all(contents.to_string().as_bytes()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn read(files: &Value) -> anyhow::Result<Export> {
    Export::from_zip(Cursor::new(archive(files, CompressionMethod::Deflated)))
}

fn skipped(plan: &Plan) -> Vec<&str> {
    plan.skipped.iter().map(|entity| entity.name.as_str()).collect()
}

#[test]
fn an_export_becomes_a_request() {
    let Plan { request, skipped, .. } = Plan::new(&read(&files()).unwrap(), "admin");

    let policies: Vec<&str> = request.policies.iter().map(|it| it.name.as_str()).collect();
    let (ann, bob) = (&request.users[0], &request.users[1]);
    let (of_ann, of_root) = (&request.access_keys[0], &request.access_keys[1]);
    assert!(skipped.is_empty());
    assert_eq!(policies, ["readonly", "writeonly"], "only the changed default policies are copied");
    assert!(ann.enabled && !bob.enabled);
    assert_eq!(ann.groups, ["team"]);
    assert_eq!(bob.policies, ["readwrite"]);
    assert_eq!((of_ann.user.as_deref(), of_ann.expires_unix_ms), (Some("ann"), Some(5_000)));
    assert_eq!((of_root.user.as_deref(), of_root.expires_unix_ms), (None, None));
    assert!(of_ann.policy.is_some() && of_root.policy.is_none());
}

#[test]
fn a_key_with_unknown_rights_is_skipped() {
    let mut files = files();
    files["svcaccts.json"] = json!({
        "external": key("admin", &json!({ "ldapUser": "admin" })),
        "lost-policy": key("ann", &json!({ "sa-policy": "embedded-policy" })),
        "orphan": key("nobody", &Value::Null),
    });
    files["stsuser_mappings.json"] = json!({ "uid=eve": { "policy": "readwrite" } });

    let plan = Plan::new(&read(&files).unwrap(), "admin");

    assert_eq!(skipped(&plan), ["external", "lost-policy", "orphan", "uid=eve"]);
    assert!(plan.request.access_keys.is_empty());
}

#[test]
fn skipping_a_policy_skips_everything_that_it_restricts() {
    let mut plan = Plan::new(&read(&files()).unwrap(), "admin");
    let (name, reason) = ("writeonly".to_owned(), "it is invalid".to_owned());

    plan.skip(vec![RejectedEntity { kind: ImportedKind::Policy, name, reason }]);

    assert_eq!(skipped(&plan), ["writeonly", "team", "ann", "of-ann"]);
    assert_eq!((plan.request.users.len(), plan.request.access_keys.len()), (1, 1));
}

#[test]
fn incomplete_invalid_and_oversized_exports_are_rejected() {
    let error = |export: anyhow::Result<Export>| format!("{:#}", export.err().unwrap());
    let (mut incomplete, mut invalid) = (files(), files());
    incomplete.as_object_mut().unwrap().remove("group_mappings.json");
    invalid["users.json"]["ann"] = "a secret".into();
    let directory = tempfile::tempdir().unwrap();
    let oversized = std::fs::File::create(directory.path().join("policies.json")).unwrap();
    oversized.set_len(FILE_BYTES_MAX + 1).unwrap();

    assert!(error(read(&incomplete)).contains("group_mappings.json is missing"));
    assert!(error(read(&invalid)).starts_with("users.json is invalid at line 1"));
    assert!(!error(read(&invalid)).contains("a secret"));
    assert!(error(Export::read(directory.path())).contains("exceeds 32 MiB"));
}

//! Checks that the operator of the scenario `sites` issues every command that changes a cluster.

use std::collections::BTreeSet;

use quorate_admin::admin_api::endpoints;
use quorate_simulation::scenario::sites::rehearse;

/// The operations that the operator never issues, each with the reason.
const EXCLUDED: &[(&str, &str)] = &[
    ("CANCEL_PLAN", "it is a preview and changes nothing"),
    ("CANCEL_RESTORE", "it only removes the record of a job"),
    ("CHANGE_SERVER_DISK", "it starts or stops a process, and no supervisor is simulated"),
    ("COMPARE_MIGRATION", "the operator of the tests in `migration` issues it"),
    ("FINISH_MIGRATION", "the operator of the tests in `migration` issues it"),
    ("OK_TO_STOP", "it changes nothing, and the gray failures judge its result"),
    ("PLAN_WITH", "it is a preview and changes nothing"),
    ("RECORD_BACKUP_TEST", "the operator of the tests in `backups` issues it"),
    ("SAVE_BACKUP", "the operator of the tests in `backups` issues it"),
    ("SET_BACKUP", "the operator of the tests in `backups` issues it"),
    ("START_MIGRATION", "the operator of the tests in `migration` issues it"),
    ("START_RESTORE", "the operator of the tests in `backups` issues it"),
    ("STOP_BACKUP", "the attacker of the tests in `backups` issues it"),
    ("TRACE", "it only observes requests"),
    ("sts:AssumeRoleWithLDAPIdentity", "it stores nothing, and no directory is simulated"),
    ("sts:AssumeRoleWithWebIdentity", "it stores nothing, and no token issuer is simulated"),
];

/// Returns the S3 operations that change a bucket. The comment of each operation is its route.
fn bucket_operations() -> Vec<&'static str> {
    let changes_bucket = |text: &&str| {
        (text.contains("/// PUT /bucket") || text.contains("/// DELETE /bucket"))
            && !text.contains("/bucket/key")
    };
    let declarations = include_str!("../../src/api/s3/operation.rs").split(");\n");
    let last_lines = declarations.filter(changes_bucket).map(|it| it.lines().next_back().unwrap());
    last_lines.map(|line| line.trim().split('(').next().unwrap()).collect()
}

/// Returns the IAM actions and MinIO operations that are not reads, and all STS actions.
fn identity_operations() -> Vec<String> {
    let iam = include_str!("../../src/access/iam_api/table.rs").lines();
    let iam =
        iam.filter_map(|line| Some(format!("iam:{}", line.trim().split_once(": Change(")?.0)));
    let signed = include_str!("../../src/access/iam_api/sts.rs").split("Operation {");
    let unsigned =
        include_str!("../../src/access/iam_api/unsigned.rs").split("Operation::unsigned(");
    let minio = include_str!("../../src/admin/minio_admin/operation.rs").lines().filter(|line| {
        matches!(line.split_whitespace().next(), Some("PUT" | "POST" | "PATCH" | "DELETE"))
    });
    let quoted = |api: &str, text: &str| format!("{api}:{}", text.split('"').nth(1).unwrap());
    let sts = signed.skip(1).chain(unsigned.skip(1)).map(|text| quoted("sts", text));
    iam.chain(sts).chain(minio.map(|line| quoted("mc", line))).collect()
}

#[test]
fn every_mutating_endpoint_and_bucket_setting_is_issued_or_excluded() {
    let mutating = endpoints::ALL.iter().filter(|it| !it.method.is_safe()).map(|it| it.name);
    let identity_operations = identity_operations();
    let mut missing: BTreeSet<&str> = mutating.chain(bucket_operations()).collect();
    missing.extend(identity_operations.iter().map(String::as_str));
    for name in ["DeleteBucketLifecycle", "iam:DeleteUser", "sts:AssumeRole", "mc:remove-user"] {
        assert!(missing.contains(name), "the table with {name} was not understood");
    }

    let issued = rehearse().unwrap();

    missing.retain(|name| !issued.contains(*name));
    for &(name, reason) in EXCLUDED {
        assert!(missing.remove(name), "{name} is issued or unknown, but excluded because {reason}");
    }
    assert!(missing.is_empty(), "add {missing:?} to procedures.txt, or exclude them with a reason");
}

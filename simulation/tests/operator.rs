//! Checks that the operator of the scenario `sites` issues every command that changes a cluster.

use std::collections::BTreeSet;

use quorate_admin::admin_api::endpoints;
use quorate_simulation::scenario::sites::rehearse;

/// The operations that the operator never issues, each with the reason.
const EXCLUDED: [(&str, &str); 4] = [
    ("CANCEL_PLAN", "it is a preview and changes nothing"),
    ("OK_TO_STOP", "it changes nothing, and the gray failures judge its result"),
    ("PLAN_WITH", "it is a preview and changes nothing"),
    ("TRACE", "it only observes requests"),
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

#[test]
fn every_mutating_endpoint_and_bucket_setting_is_issued_or_excluded() {
    let mutating = endpoints::ALL.iter().filter(|it| !it.method.is_safe()).map(|it| it.name);
    let mut missing: BTreeSet<&str> = mutating.chain(bucket_operations()).collect();
    assert!(missing.contains("DeleteBucketLifecycle"), "the S3 operations were not found");

    let issued = rehearse().unwrap();

    missing.retain(|name| !issued.contains(*name));
    for (name, reason) in EXCLUDED {
        assert!(missing.remove(name), "{name} is issued or unknown, but excluded because {reason}");
    }
    assert!(missing.is_empty(), "add {missing:?} to procedures.txt, or exclude them with a reason");
}

//! Fuzz targets for MinIO's IAM export.

use std::io::Cursor;

use serde_json::Value;
use zip::CompressionMethod;

use super::tests::{archive, files};
use quorate_admin::admin_api::IamPlan as Plan;
use quorate_fuzz::Target;
use quorate_minio::iam_export::Export;

const DICTIONARY: [&str; 8] =
    ["null", "[]", "{}", "\"admin\"", "\"ann\"", "\"off\"", "\"ldapUser\":1,", ",readonly"];

fn describe(export: anyhow::Result<Export>) -> String {
    let Ok(export) = export else { return "rejected".to_owned() };
    let keys = export.service_accounts.len();
    let Plan { request, skipped, .. } = Plan::new(&export, "admin");
    assert!(request.access_keys.len() + skipped.len() >= keys, "a key was left out silently");
    for user in request.access_keys.iter().filter_map(|key| key.user.as_ref()) {
        assert!(request.users.iter().any(|it| it.name == *user), "a key has an unknown user");
    }
    format!("{} keys, {} skipped", request.access_keys.len(), skipped.len())
}

#[test]
fn zip_files() {
    let corpus =
        [CompressionMethod::Stored, CompressionMethod::Deflated].map(|it| archive(&files(), it));
    Target::binary("zip files of IAM exports", corpus)
        .run(|input| describe(Export::from_zip(Cursor::new(input))));
}

#[test]
fn documents() {
    Target::text("IAM exports", [files().to_string()], DICTIONARY).run(|input| {
        let files: Value = serde_json::from_slice(input).unwrap_or_default();
        describe(Export::from_files(|name| {
            Ok(files.get(name).map(|it| it.to_string().into_bytes()))
        }))
    });
}

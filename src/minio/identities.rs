//! The users, groups, policies and service accounts on the drives, in the form of an IAM export.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use crate::drives::{Drives, METADATA_DIRECTORY};
use crate::error::DriveError;
use crate::iam_export::{BUILT_IN, Export};

const PREFIX: &str = "config/iam/";
/// The actions of the default policy `diagnostics`.
const DIAGNOSTICS: [&str; 8] = [
    "admin:BandwidthMonitor",
    "admin:ConsoleLog",
    "admin:OBDInfo",
    "admin:Profiling",
    "admin:Prometheus",
    "admin:ServerInfo",
    "admin:ServerTrace",
    "admin:TopLocksInfo",
];

/// A kind of stored document, and the file of an export that collects such documents.
struct Kind {
    file: &'static str,
    /// The key before and after the name of the entity.
    key: (&'static str, &'static str),
    convert: fn(Value) -> Value,
}

const KINDS: [Kind; 7] = [
    Kind { file: "policies.json", key: ("policies/", "/policy.json"), convert: policy },
    Kind { file: "users.json", key: ("users/", "/identity.json"), convert: credentials },
    Kind { file: "groups.json", key: ("groups/", "/members.json"), convert: |it| it },
    Kind {
        file: "svcaccts.json",
        key: ("service-accounts/", "/identity.json"),
        convert: service_account,
    },
    Kind { file: "user_mappings.json", key: ("policydb/users/", ".json"), convert: |it| it },
    Kind { file: "group_mappings.json", key: ("policydb/groups/", ".json"), convert: |it| it },
    Kind { file: "stsuser_mappings.json", key: ("policydb/sts-users/", ".json"), convert: |it| it },
];

impl Kind {
    /// Returns the name of the entity, if `key` is a document of this kind.
    fn name_in<'a>(&self, key: &'a str) -> Option<&'a str> {
        key.strip_prefix(PREFIX)?.strip_prefix(self.key.0)?.strip_suffix(self.key.1)
    }
}

pub(crate) fn is_identity(key: &str) -> bool {
    KINDS.iter().any(|kind| kind.name_in(key).is_some())
}

/// Newer releases wrap a policy in a document with its dates.
fn policy(stored: Value) -> Value {
    stored.get("Policy").cloned().unwrap_or(stored)
}

fn credentials(stored: Value) -> Value {
    let mut fields = stored["credentials"].as_object().cloned().unwrap_or_default();
    fields.entry("status").or_insert_with(|| "on".into());
    fields.into()
}

/// The claims of a service account, including its policy, are in its session token.
pub(crate) fn service_account(stored: Value) -> Value {
    let mut account = credentials(stored);
    let payload = account["sessionToken"].as_str().and_then(|token| token.split('.').nth(1));
    let parse = |bytes: Vec<u8>| serde_json::from_slice::<Value>(&bytes).ok();
    let claims = payload.and_then(|it| parse(URL_SAFE_NO_PAD.decode(it).ok()?));
    // Without its claims, the key would get all rights of its parent.
    let claims = claims.unwrap_or_else(|| json!({"sa-policy": "embedded-policy"}));
    let policy = claims["sessionPolicy"].as_str().and_then(|it| parse(STANDARD.decode(it).ok()?));
    account["parent"] = account["parentUser"].clone();
    (account["sessionPolicy"], account["claims"]) = (policy.into(), claims);
    account
}

impl Drives {
    fn entities(&self, kind: &Kind) -> Result<Map<String, Value>, DriveError> {
        let (prefix, mut entities) = (format!("{PREFIX}{}", kind.key.0), Map::new());
        for found in self.walk(METADATA_DIRECTORY, &prefix, b"") {
            let (key, _) = found?;
            if let Some(name) = kind.name_in(&key) {
                entities
                    .extend(self.read_json(&key)?.map(|it| (name.to_owned(), (kind.convert)(it))));
            }
        }
        Ok(entities)
    }

    /// Returns the identities. Temporary credentials are omitted.
    ///
    /// # Errors
    /// Returns an error if any document cannot be read, because it may contain a Deny.
    pub fn identities(&self) -> anyhow::Result<Export> {
        let mut export = Export::from_files(|file| {
            let kind = KINDS.iter().find(|kind| kind.file == file);
            let entities = kind.map(|kind| self.entities(kind)).transpose()?;
            Ok(entities.map(|it| Value::from(it).to_string().into_bytes()))
        })?;
        // MinIO does not store its default policies.
        for (name, actions) in BUILT_IN.into_iter().chain([("diagnostics", &DIAGNOSTICS[..])]) {
            let statement =
                json!({"Effect": "Allow", "Action": actions, "Resource": ["arn:aws:s3:::*"]});
            let document = json!({"Version": "2012-10-17", "Statement": [statement]});
            export.policies.entry(name.to_owned()).or_insert(document);
        }
        Ok(export)
    }
}

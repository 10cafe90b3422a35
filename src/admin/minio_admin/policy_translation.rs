//! The translation of a policy that was written for MinIO into one with the same effect here.
//!
//! A policy is translated once, before it is stored, so it has the same effect in every API. A
//! policy that needs no translation is stored unchanged.
//!
//! # Invariants
//! 1. A Deny of an `admin:` action denies the corresponding IAM actions, and an Allow permits them.
//! 2. An `admin:` action without a corresponding IAM action permits nothing.
//! 3. As in MinIO, the resource `BUCKET/*` also covers the bucket itself, and a Deny of reads or
//!    deletions also covers requests for a specific version.
//! 4. Translating a translated policy does not change it.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use quorate_registry::settings::policy::{IdentityPolicy, S3_ARN_PREFIX};

use super::error::{ApiError, Code};

const ADMIN_PREFIX: &str = "admin:";
/// Maximum size of a policy before its translation, which is also MinIO's limit.
const TEXT_BYTES_MAX: usize = 20 << 10;

const POLICY_ATTACHMENT: &[&str] =
    &["AttachGroupPolicy", "AttachUserPolicy", "DetachGroupPolicy", "DetachUserPolicy"];
const GROUP_MEMBERSHIP: &[&str] =
    &["AddUserToGroup", "CreateGroup", "DeleteGroup", "RemoveUserFromGroup"];

/// MinIO's actions and the corresponding IAM actions, both without their service prefix.
const EQUIVALENTS: [(&str, &[&str]); 23] = [
    ("AddUserToGroup", GROUP_MEMBERSHIP),
    ("AttachUserOrGroupPolicy", POLICY_ATTACHMENT),
    ("CreatePolicy", &["CreatePolicy", "CreatePolicyVersion"]),
    ("CreateServiceAccount", &["CreateAccessKey"]),
    ("CreateUser", &["CreateUser"]),
    ("DeletePolicy", &["DeletePolicy"]),
    ("DeleteUser", &["DeleteUser"]),
    ("DisableGroup", &["SetGroupStatus"]),
    ("DisableUser", &["SetUserStatus"]),
    ("EnableGroup", &["SetGroupStatus"]),
    ("EnableUser", &["SetUserStatus"]),
    ("GetGroup", &["GetGroup"]),
    ("GetPolicy", &["GetPolicy", "GetPolicyVersion"]),
    ("GetUser", &["GetUser"]),
    ("ListGroups", &["ListGroups"]),
    ("ListServiceAccounts", &["ListAccessKeys"]),
    ("ListUserPolicies", &["ListEntitiesForPolicy", "ListPolicies"]),
    ("ListUsers", &["ListUsers"]),
    ("RemoveServiceAccount", &["DeleteAccessKey"]),
    ("RemoveUserFromGroup", &["DeleteGroup", "RemoveUserFromGroup"]),
    ("ServerInfo", &["GetAccountSummary"]),
    ("UpdatePolicyAssociation", POLICY_ATTACHMENT),
    ("UpdateServiceAccount", &["UpdateAccessKey"]),
];

/// Further IAM actions that an operation needs. An Allow of MinIO's action permits them, but a Deny
/// does not deny them, because other operations need them too.
const PREREQUISITES: [(&str, &[&str]); 2] =
    [("CreateUser", &["CreateAccessKey"]), ("ListUserPolicies", &["GetPolicyVersion"])];

/// Translates and validates a policy that was written for MinIO.
///
/// # Errors
/// Returns `XMinioMalformedIAMPolicy` for the first invalid or unsupported element.
pub fn parse_policy(text: &str) -> Result<IdentityPolicy, ApiError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(malformed(format!("it exceeds {TEXT_BYTES_MAX} bytes")));
    }
    let text = text.trim_start_matches('\u{feff}');
    let translated = translate(text)?;
    IdentityPolicy::parse(translated.as_deref().unwrap_or(text)).map_err(malformed)
}

/// Returns whether a document is MinIO's way to say that a key has no policy of its own: it has
/// neither a version nor statements.
pub fn is_blank_policy(policy: &Value) -> bool {
    let is_empty = |value: &Value| {
        value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
    };
    policy.as_object().is_some_and(|fields| fields.values().all(is_empty))
}

fn malformed(cause: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::MalformedPolicy, format!("the policy is invalid: {cause}"))
}

/// Returns the translated policy, or `None` if the text needs no translation or is not a policy.
fn translate(text: &str) -> Result<Option<String>, ApiError> {
    let Ok(Value::Object(mut policy)) = serde_json::from_str(text) else { return Ok(None) };
    let original = list(policy.get("Statement"));
    let mut statements = Vec::new();
    for statement in &original {
        match statement {
            Value::Object(fields) => statements.extend(translate_statement(fields)?),
            other => statements.push(other.clone()),
        }
    }
    for statement in statements.iter_mut().filter_map(Value::as_object_mut) {
        cover_buckets(statement);
        deny_versions(statement);
    }
    if statements == original {
        return Ok(None);
    }
    policy.insert("Statement".to_owned(), Value::Array(statements));
    Ok(Some(Value::Object(policy).to_string()))
}

/// Returns the statements that replace `statement`: its other actions, and its IAM actions.
fn translate_statement(statement: &Map<String, Value>) -> Result<Vec<Value>, ApiError> {
    if list(statement.get("NotAction")).iter().any(|action| admin_action(action).is_some()) {
        return Err(malformed("NotAction cannot list 'admin:' actions; list them in Action"));
    }
    let (admin, other): (Vec<Value>, Vec<Value>) = list(statement.get("Action"))
        .into_iter()
        .partition(|action| admin_action(action).is_some());
    let is_deny = statement.get("Effect").is_some_and(|effect| effect == "Deny");
    let prerequisites = PREREQUISITES.iter().filter(|_| !is_deny);
    let table: Vec<_> = EQUIVALENTS.iter().chain(prerequisites).collect();
    let mut equivalents = BTreeSet::new();
    for pattern in admin.iter().filter_map(admin_action) {
        if pattern.trim_end_matches('*').contains(['*', '?']) {
            return Err(malformed("an 'admin:' action can have a wildcard only at its end"));
        }
        let matching = table.iter().filter(|(name, _)| matches(&pattern, name));
        equivalents.extend(matching.flat_map(|(_, actions)| actions.iter().copied()));
    }
    let has_resource = statement.contains_key("Resource") || statement.contains_key("NotResource");
    let is_inert = equivalents.is_empty() && !is_deny && (has_resource || other.is_empty());
    if admin.is_empty() || is_inert {
        return Ok(vec![Value::Object(statement.clone())]);
    }
    let (mut remainder, mut translated) = (statement.clone(), statement.clone());
    let mut statements = Vec::new();
    if !other.is_empty() {
        // Statement IDs must be unique.
        translated.remove("Sid");
        remainder.insert("Action".to_owned(), Value::Array(other));
        statements.push(Value::Object(remainder));
    }
    if !equivalents.is_empty() {
        // MinIO does not compare the resources of a statement with an admin request.
        translated.remove("NotResource");
        translated.insert("Resource".to_owned(), "*".into());
        let actions = equivalents.iter().map(|action| format!("iam:{action}"));
        translated.insert("Action".to_owned(), actions.collect());
        statements.push(Value::Object(translated));
    }
    Ok(statements)
}

/// Adds `BUCKET` to a statement that lists `BUCKET/*` and may name an action on a bucket.
fn cover_buckets(statement: &mut Map<String, Value>) {
    let may_act_on_bucket = |action: &str| {
        let action = action.to_ascii_lowercase();
        ["*", "bucket", "configuration"].into_iter().any(|word| action.contains(word))
    };
    let actions = list(statement.get("Action"));
    let names_bucket_action = actions.iter().filter_map(Value::as_str).any(may_act_on_bucket);
    if !names_bucket_action && !statement.contains_key("NotAction") {
        return;
    }
    for element in ["Resource", "NotResource"] {
        extend(statement, element, |resource| {
            let arn = resource.strip_suffix("/*")?;
            let name = arn.strip_prefix(S3_ARN_PREFIX)?;
            // A wildcard inside the name could match the key of an object in another bucket.
            let is_bucket =
                !name.is_empty() && !name.trim_end_matches('*').contains(['/', '*', '?']);
            is_bucket.then(|| arn.to_owned())
        });
    }
}

/// Adds the actions on versions to a Deny of reads or deletions.
fn deny_versions(statement: &mut Map<String, Value>) {
    if statement.get("Effect").is_some_and(|effect| effect == "Deny") {
        extend(statement, "Action", |action| {
            let mut actions = ["s3:DeleteObject", "s3:GetObject"].into_iter();
            actions.find(|it| it.eq_ignore_ascii_case(action)).map(|it| format!("{it}Version"))
        });
    }
}

/// Adds to an element the items that its items imply, unless the element lists them already.
fn extend(
    statement: &mut Map<String, Value>,
    element: &str,
    implied: impl Fn(&str) -> Option<String>,
) {
    let mut items = list(statement.get(element));
    let listed: BTreeSet<&str> = items.iter().filter_map(Value::as_str).collect();
    let implied = listed.iter().copied().filter_map(implied);
    let added: BTreeSet<String> = implied.filter(|it| !listed.contains(it.as_str())).collect();
    if !added.is_empty() {
        items.extend(added.into_iter().map(Value::String));
        statement.insert(element.to_owned(), Value::Array(items));
    }
}

/// Returns the items of an element that is either an array or a single value.
fn list(element: Option<&Value>) -> Vec<Value> {
    match element {
        Some(Value::Array(items)) => items.clone(),
        other => other.into_iter().cloned().collect(),
    }
}

/// Returns the lowercase name of an `admin:` action without its prefix.
fn admin_action(action: &Value) -> Option<String> {
    action.as_str()?.to_ascii_lowercase().strip_prefix(ADMIN_PREFIX).map(str::to_owned)
}

/// Returns whether a lowercase pattern, which may end in a wildcard, matches the action `name`.
fn matches(pattern: &str, name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    match pattern.ends_with('*') {
        true => name.starts_with(pattern.trim_end_matches('*')),
        false => name == pattern,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::parse_policy;

    fn policy(statements: &Value) -> String {
        json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
    }

    fn translated(statements: &Value) -> Value {
        let policy = parse_policy(&policy(statements)).unwrap();
        serde_json::from_str::<Value>(policy.text()).unwrap()["Statement"].take()
    }

    #[test]
    fn a_policy_that_needs_no_translation_keeps_its_text() {
        let text = "{ \"Version\": \"2012-10-17\",\n  \"Statement\": { \"Effect\": \"Allow\", \
                    \"Action\": \"s3:*\", \"Resource\": \"arn:aws:s3:::admin:*\" } }";

        assert_eq!(parse_policy(text).unwrap().text(), text);
    }

    #[test]
    fn admin_actions_become_iam_actions_with_the_same_effect_and_condition() {
        let condition = json!({ "IpAddress": { "aws:SourceIp": "10.0.0.0/8" } });
        let statements = json!([
            { "Effect": "Allow", "Action": ["admin:Delete*", "admin:Heal"], "Condition": condition },
            { "Sid": "A", "Effect": "Deny", "Action": ["s3:PutObject", "admin:createserviceaccount"],
              "Resource": "arn:aws:s3:::a/*" },
            { "Effect": "Deny", "Action": "admin:ServerTrace" },
        ]);

        let expected = json!([
            { "Effect": "Allow", "Action": ["iam:DeletePolicy", "iam:DeleteUser"], "Resource": "*",
              "Condition": condition },
            { "Sid": "A", "Effect": "Deny", "Action": ["s3:PutObject"],
              "Resource": "arn:aws:s3:::a/*" },
            { "Effect": "Deny", "Action": ["iam:CreateAccessKey"], "Resource": "*" },
        ]);
        assert_eq!(translated(&statements), expected);
        assert_eq!(translated(&expected), expected);
    }

    #[test]
    fn a_resource_with_all_objects_of_a_bucket_covers_the_bucket() {
        let arns = |names: &[&str]| -> Value {
            names.iter().map(|name| format!("arn:aws:s3:::{name}")).collect()
        };
        let given = ["a/*", "b", "b/*", "c/d/*", "e*f/*", "g-*/*"];
        let resources = |action: &str| {
            let statement =
                json!({ "Effect": "Allow", "Action": action, "Resource": arns(&given) });
            translated(&json!([statement]))[0]["Resource"].take()
        };

        assert_eq!(resources("s3:ListBucket"), arns(&[&given[..], &["a", "g-*"]].concat()));
        assert_eq!(resources("s3:GetObject"), arns(&given));
    }

    #[test]
    fn a_deny_of_reads_covers_versions() {
        let deny = json!({ "Effect": "Deny", "Action": "s3:GetObject", "Resource": "*" });

        assert_eq!(translated(&deny)[0]["Action"], json!(["s3:GetObject", "s3:GetObjectVersion"]));
    }

    #[test]
    fn only_an_allow_includes_prerequisites() {
        let actions = |effect: &str| {
            translated(&json!({ "Effect": effect, "Action": "admin:CreateUser" }))[0]["Action"]
                .take()
        };

        assert_eq!(actions("Allow"), json!(["iam:CreateAccessKey", "iam:CreateUser"]));
        assert_eq!(actions("Deny"), json!(["iam:CreateUser"]));
    }

    #[test]
    fn an_allow_without_an_equivalent_is_kept() {
        let statements = json!([{ "Effect": "Allow", "Action": ["admin:Prometheus"] }]);

        assert_eq!(translated(&statements), statements);
    }

    #[test]
    fn admin_actions_that_cannot_be_translated_are_rejected() {
        for statement in [
            json!({ "Effect": "Deny", "Action": "admin:*User" }),
            json!({ "Effect": "Allow", "NotAction": "admin:*", "Resource": "*" }),
        ] {
            assert!(parse_policy(&policy(&statement)).is_err(), "{statement}");
        }
    }
}

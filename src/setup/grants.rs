//! The parts of a setting that a file takes back when it stops declaring them.
//!
//! A *grant* is an element that gives access, sends data elsewhere or deletes it: a statement that
//! allows, a membership, or a rule. Restrictions, such as a statement that denies, are not grants, so
//! an omission never lifts them.

use serde_json::{Map, Value, json};

use quorate_registry::settings::Ownership;

use super::history::Digest;
use super::schema::{Kind, State};

/// A function that returns whether a grant stays.
type Filter<'a> = dyn FnMut(Digest) -> bool + 'a;

/// Returns whether the grants of a field give access, as opposed to moving or deleting objects.
pub(super) fn gives_access(field: &str) -> bool {
    !matches!(field, "lifecycle" | "notifications" | "replication")
}

/// Returns the grants in a value.
pub(super) fn of(kind: Kind, field: &str, value: &Value) -> Vec<Digest> {
    let mut grants = Vec::new();
    retain(kind, field, value, &mut |grant| {
        grants.push(grant);
        true
    });
    grants
}

/// Returns the attachments and memberships that only restrict. `state` has all policies and groups.
pub(super) fn restrictions(state: &State) -> Vec<Digest> {
    let mut found = Vec::new();
    // Policies come before the groups that refer to them.
    for (entity, fields) in state {
        let allows = |(field, value): (&&str, &Value)| match *field {
            "document" => statements(value, &mut |_| false) != *value,
            _ => of(entity.kind, field, value).iter().any(|it| !found.contains(it)),
        };
        // A group without policies may get some later, so its members must not stay.
        let denies = |(field, value): (&&str, &Value)| match *field {
            "document" | "policies" | "inline_policies" => !value.is_null(),
            _ => false,
        };
        if fields.iter().any(denies) && !fields.iter().any(allows) {
            let list = if entity.kind == Kind::Policy { "policies" } else { "groups" };
            found.push(Digest::of(list, &entity.name.as_str().into()));
        }
    }
    found
}

/// Returns a value without the grants that `keeps` rejects.
pub(super) fn retain(kind: Kind, field: &str, value: &Value, keeps: &mut Filter<'_>) -> Value {
    let kept = match (field, value) {
        // The policy of a key only restricts that key.
        ("policy", Value::String(_)) if kind == Kind::Bucket => statements(value, keeps),
        ("inline_policies", Value::Object(policies)) => {
            let kept = policies.iter().map(|(name, it)| (name.clone(), statements(it, keeps)));
            Value::Object(kept.filter(|it| !it.1.is_null()).collect())
        }
        ("buckets", Value::Object(levels)) => {
            let kept = levels.iter().filter(|it| keeps(Digest::of(field, &json!(it))));
            Value::Object(kept.map(|(name, it)| (name.clone(), it.clone())).collect::<Map<_, _>>())
        }
        (
            "groups" | "policies" | "allow" | "cors" | "lifecycle" | "notifications"
            | "replication",
            Value::Array(items),
        ) => items.iter().filter(|it| keeps(Digest::of(field, it))).cloned().collect(),
        ("website" | "ownership", _)
            if !value.is_null() && *value != json!(Ownership::BucketOwnerEnforced) =>
        {
            keeps(Digest::of(field, value)).then(|| value.clone()).into()
        }
        _ => value.clone(),
    };
    super::input::or_null(kept)
}

/// Returns the entries of a target's allow list that name buckets. Without them, the target would serve
/// all buckets of its account.
pub(super) fn bucket_names(allow: &Value) -> Value {
    let is_name = |it: &&Value| it.as_str().is_some_and(|it| it != "*" && !it.contains(':'));
    super::input::or_null(allow.as_array().into_iter().flatten().filter(is_name).cloned().collect())
}

/// Filters the statements of a policy that allow something. Returns null if no statement is left.
fn statements(policy: &Value, keeps: &mut Filter<'_>) -> Value {
    let text = policy.as_str().or(policy["text"].as_str()).unwrap_or_default();
    let Ok(Value::Object(mut document)) = serde_json::from_str(text) else { return policy.clone() };
    let mut kept = match document.remove("Statement") {
        Some(Value::Array(all)) => all,
        other => other.into_iter().collect(),
    };
    let count = kept.len();
    kept.retain(|it| it["Effect"] == "Deny" || keeps(Digest::of("", it)));
    if kept.len() == count {
        return policy.clone();
    } else if kept.is_empty() {
        return Value::Null;
    }
    document.insert("Statement".to_owned(), kept.into());
    let text = Value::Object(document).to_string();
    if policy.is_string() {
        text.into()
    } else {
        json!({ "dialect": policy["dialect"], "text": text })
    }
}

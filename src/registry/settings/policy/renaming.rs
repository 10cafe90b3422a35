//! The effect of a new bucket name on the resources of policies.
//!
//! A *remainder* of a resource pattern is a part that is left after the pattern has matched the ARN of
//! a bucket. The remainders alone determine which resources of that bucket the pattern matches, so the
//! same remainders after another ARN match the same resources of the other bucket.
//!
//! # Failure handling
//! - *A variable may stand for a part of the bucket name.* The remainders then depend on the caller. A
//!   bucket policy is not rewritten, and an identity policy counts as affected.

use serde_json::Value;

use super::statement::Statement;
use super::{IdentityPolicy, MAX_SEARCHES, MalformedPolicy, Policy, S3_ARN_PREFIX};

/// Returns the remainders of `pattern` for `bucket`, or `None` if they depend on a variable.
fn remainders<'a>(pattern: &'a str, bucket: &str) -> Option<Vec<&'a str>> {
    // The longest remainder comes first. One that starts with `*` covers all longer ones.
    let mut rests = vec![pattern];
    for character in S3_ARN_PREFIX.chars().chain(bucket.chars()) {
        for mut rest in std::mem::take(&mut rests) {
            while let Some(after) = rest.strip_prefix('*') {
                rests.clear();
                rests.push(rest);
                rest = after;
            }
            if rest.starts_with("${") {
                return None;
            }
            rests.extend(rest.strip_prefix(['?', character]));
        }
    }
    let covered = rests.iter().rposition(|it| it.starts_with('*')).unwrap_or(0);
    rests.drain(..covered);
    // Any other remainder continues the name, and therefore matches only other buckets.
    rests.retain(|it| it.is_empty() || it.starts_with(['/', '*', '?']) || it.starts_with("${"));
    Some(rests)
}

/// Returns the elements of a list, or a single value.
pub(super) fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Rewrites the value of a `Resource` or a `NotResource`.
fn rename_resources(resources: &mut Value, old: &str, new: &str) -> Result<(), MalformedPolicy> {
    let mut renamed = Vec::new();
    for pattern in elements(resources).iter().filter_map(Value::as_str) {
        let rests = remainders(pattern, old).ok_or_else(|| {
            MalformedPolicy(format!("the resource {pattern} has a variable in the bucket name"))
        })?;
        if remainders(pattern, new).as_ref() == Some(&rests) {
            renamed.push(Value::from(pattern));
        } else {
            renamed.extend(rests.iter().map(|it| Value::from(format!("{S3_ARN_PREFIX}{new}{it}"))));
        }
    }
    *resources = match renamed.as_slice() {
        [] => return Err(MalformedPolicy::new("a statement names only other buckets")),
        [one] if resources.is_string() => one.clone(),
        _ => Value::Array(renamed),
    };
    Ok(())
}

impl Policy {
    /// Returns the policy whose statements apply to the bucket `new` as these do to the bucket `old`.
    /// Conditions stay as they are.
    pub(crate) fn for_renamed_bucket(&self, old: &str, new: &str) -> Result<Self, MalformedPolicy> {
        let unreadable = || MalformedPolicy::new("this release cannot parse the policy");
        let searches = |policy: &Self| -> Option<usize> {
            Some(policy.statements.as_deref()?.iter().map(Statement::searches).sum())
        };
        let searches_max = searches(self).ok_or_else(unreadable)?.max(MAX_SEARCHES);
        let before: Value = serde_json::from_str(self.text()).map_err(|_| unreadable())?;
        let mut document = before.clone();
        let statements = match document.get_mut("Statement").ok_or_else(unreadable)? {
            Value::Array(list) => list.as_mut_slice(),
            one => std::slice::from_mut(one),
        };
        for statement in statements {
            for field in ["Resource", "NotResource"] {
                if let Some(resources) = statement.get_mut(field) {
                    rename_resources(resources, old, new)?;
                }
            }
        }
        if document == before {
            return Ok(self.clone());
        }
        let renamed = Self::from(document.to_string());
        if searches(&renamed).ok_or_else(unreadable)? > searches_max {
            return Err(MalformedPolicy::new("the new resources would have too many wildcards"));
        }
        Ok(renamed)
    }
}

/// Returns whether `resources` may list something in the bucket `one` that they omit in `other`.
fn lists_more_of(resources: &Value, one: &str, other: &str) -> bool {
    let patterns = || elements(resources).iter().filter_map(Value::as_str);
    let listed: Vec<&str> = patterns().filter_map(|it| remainders(it, other)).flatten().collect();
    let is_listed =
        |rest: &&str| listed.contains(rest) || (rest.starts_with('/') && listed.contains(&"/*"));
    !listed.contains(&"*")
        && patterns().any(|it| remainders(it, one).is_none_or(|rests| !rests.iter().all(is_listed)))
}

impl IdentityPolicy {
    /// Returns whether a `Deny`, or the `NotResource` of an `Allow`, may restrict the bucket `old` more
    /// than the bucket `new`. Each statement is judged alone, and only by its resources.
    pub(crate) fn restricts_more(&self, old: &str, new: &str) -> bool {
        // A policy that cannot be parsed denies everything in both buckets.
        let Ok(document) = serde_json::from_str::<Value>(self.text()) else { return false };
        document.get("Statement").into_iter().flat_map(elements).any(|statement| {
            let is_deny = statement.get("Effect").and_then(Value::as_str) == Some("Deny");
            match (is_deny, statement.get("Resource"), statement.get("NotResource")) {
                (true, Some(listed), _) | (false, _, Some(listed)) => {
                    lists_more_of(listed, old, new)
                }
                (true, None, Some(exempt)) => lists_more_of(exempt, new, old),
                _ => false,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};
    use serde_json::json;

    use super::{IdentityPolicy, S3_ARN_PREFIX, remainders};
    use crate::settings::policy::pattern::{Pattern, Variables, Wildcards};

    fn is_match(pattern: &str, text: &str) -> bool {
        Pattern::parse(pattern, Wildcards::Enabled, Variables::Enabled).unwrap().may_match(text)
    }

    proptest! {
        #[test]
        fn remainders_match_what_the_pattern_matches_in_the_bucket(
            rule in "[ab/?*]{1,7}",
            bucket in "[ab]{1,3}",
            key in "(/[ab/]{0,3})?",
        ) {
            let pattern = format!("{S3_ARN_PREFIX}{rule}");

            let rests = remainders(&pattern, &bucket).unwrap();

            let expected = is_match(&pattern, &format!("{S3_ARN_PREFIX}{bucket}{key}"));
            prop_assert_eq!(rests.iter().any(|it| is_match(it, &key)), expected);
        }
    }

    #[test]
    fn only_restrictions_that_miss_the_new_name_count() {
        for (effect, field, resource, expected) in [
            ("Deny", "Resource", "*", false),
            ("Deny", "Resource", "arn:aws:s3:::*", false),
            ("Deny", "Resource", "arn:aws:s3:::*/secret/*", false),
            ("Deny", "Resource", "arn:aws:s3:::pay*", false),
            ("Deny", "Resource", "arn:aws:s3:::other/*", false),
            ("Deny", "Resource", "arn:aws:s3:::pay", true),
            ("Deny", "Resource", "arn:aws:s3:::p?y/secret/*", true),
            ("Deny", "Resource", "arn:aws:s3:::${aws:username}/*", true),
            ("Deny", "NotResource", "arn:aws:s3:::pay/*", false),
            ("Deny", "NotResource", "arn:aws:s3:::pay-*", true),
            ("Allow", "NotResource", "arn:aws:s3:::pay/*", true),
            ("Allow", "Resource", "arn:aws:s3:::pay/*", false),
        ] {
            let statement = json!({"Effect": effect, "Action": "s3:*", field: resource});
            let text = json!({"Version": "2012-10-17", "Statement": statement}).to_string();

            let policy = IdentityPolicy::parse(&text).unwrap();

            assert_eq!(policy.restricts_more("pay", "pay-old"), expected, "{text}");
        }
    }
}

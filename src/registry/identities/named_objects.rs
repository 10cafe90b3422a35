//! The objects that a principal's policies name. The console uses them as examples to find out
//! whether a principal can write anywhere in a bucket. They never authorize a request.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::settings::policy::S3_ARN_PREFIX;

use super::principal::Principal;

/// The maximum number of patterns that are returned.
const PATTERNS_MAX: usize = 256;

impl Principal {
    /// Returns the bucket and key patterns of the object resources in the principal's policies.
    /// `${aws:username}` is replaced with the principal's name.
    #[must_use]
    pub fn named_objects(&self) -> BTreeSet<(String, String)> {
        let policies = self.boundaries.iter().chain(&self.policies);
        let named = policies.flat_map(|policy| object_patterns(policy.text(), self.name()));
        named.take(PATTERNS_MAX).collect()
    }
}

/// Returns the elements of a JSON array, or else the value itself.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn object_patterns(policy: &str, user_name: &str) -> Vec<(String, String)> {
    let document: Value = serde_json::from_str(policy).unwrap_or_default();
    let statements = elements(&document["Statement"]).iter();
    let resources = statements.flat_map(|statement| elements(&statement["Resource"]));
    resources
        .filter_map(|resource| {
            let path = resource.as_str()?.strip_prefix(S3_ARN_PREFIX)?;
            let path = path.replace("${aws:username}", user_name);
            path.split_once('/').map(|(bucket, key)| (bucket.to_owned(), key.to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::object_patterns;

    #[test]
    fn only_object_resources_are_returned() {
        let policy = r#"{"Statement": {"Resource":
            ["*", "arn:aws:s3:::home", "arn:aws:s3:::home/${aws:username}/*"]}}"#;

        assert_eq!(object_patterns(policy, "ann"), [("home".to_owned(), "ann/*".to_owned())]);
        assert!(object_patterns("", "ann").is_empty());
    }
}

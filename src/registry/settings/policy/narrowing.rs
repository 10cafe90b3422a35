//! The comparison of policies with their later forms, statement by statement.
//!
//! # Invariant
//! A statement *covers* another only if it applies to every request that the other applies to. The reverse does
//! not hold, so a policy that was merely rewritten can count as narrowed.

use serde_json::{Value, json};

use super::renaming::elements;
use super::{IdentityPolicy, Policy};

/// Returns whether the names in `wide` match all that those in `narrow` match.
fn includes(wide: &Value, narrow: &Value) -> bool {
    if let Some((wide, narrow)) = wide.as_object().zip(narrow.as_object()) {
        return narrow.iter().all(|(kind, it)| wide.get(kind).is_some_and(|all| includes(all, it)));
    }
    let matches = |pattern: &Value, name: &Value| {
        let start = pattern.as_str().and_then(|it| it.strip_suffix('*'));
        pattern == name || start.is_some_and(|it| name.as_str().unwrap_or("").starts_with(it))
    };
    elements(narrow).iter().all(|name| elements(wide).iter().any(|it| matches(it, name)))
}

fn covers(wide: &Value, narrow: &Value) -> bool {
    let fields = [wide, narrow].into_iter().filter_map(Value::as_object).flat_map(|it| it.keys());
    fields.map(String::as_str).all(|field| match (field, wide.get(field), narrow.get(field)) {
        ("Sid", ..) | ("Condition", None, _) => true,
        ("Action" | "Resource" | "Principal", Some(wide), Some(narrow)) => includes(wide, narrow),
        (_, wide, narrow) => wide == narrow,
    })
}

fn allows(statement: &Value) -> bool {
    statement.get("Effect").and_then(Value::as_str) == Some("Allow")
}

/// The statements of some policies.
#[derive(Default)]
pub(crate) struct Statements {
    all: Vec<Value>,
    /// The version of the language, which decides whether `${...}` is a variable.
    version: Option<Value>,
}

impl Statements {
    /// Reads policies. One in an unknown form may allow and deny anything.
    pub(crate) fn of<'a>(texts: impl IntoIterator<Item = &'a str>) -> Self {
        let mut found = Self::default();
        for text in texts {
            let document: Value = serde_json::from_str(text).unwrap_or_default();
            match document.get("Statement") {
                Some(statements) => found.all.extend(elements(statements).iter().cloned()),
                None => found
                    .all
                    .extend(["Allow", "Deny"].map(|it| json!({"Effect": it, "Text": text}))),
            }
            found.version = found.version.or(document.get("Version").cloned());
        }
        found
    }

    fn cover(&self, statement: &Value) -> bool {
        self.all.iter().any(|it| covers(it, statement))
    }

    /// Returns whether these statements may allow something that those of `later` do not allow.
    pub(crate) fn allow_more_than(&self, later: &Self) -> bool {
        self.all.iter().any(|it| allows(it) && !later.cover(it))
    }

    /// Returns whether `later` may allow less, or deny more.
    pub(crate) fn are_narrowed_by(&self, later: &Self) -> bool {
        self.allow_more_than(later) || later.all.iter().any(|it| !allows(it) && !self.cover(it))
    }

    /// Returns the policy with the denials that only `later` has, if there are any.
    pub(crate) fn denials_added_by(&self, later: &Self) -> Option<String> {
        let all =
            Vec::from_iter(later.all.iter().filter(|it| !allows(it) && !self.cover(it)).cloned());
        Self::default().intersection(Self { all, version: later.version.clone() })
    }

    /// Returns the policy that allows only what both allow, and denies what either denies, unless it is empty.
    fn intersection(self, later: Self) -> Option<String> {
        let (is_kept, is_added) = (
            |it: &&Value| !allows(it) || later.cover(it),
            |it: &&Value| allows(it) == self.cover(it),
        );
        let all = Vec::from_iter(self.all.iter().filter(is_kept).cloned());
        let mut common = Self { all, version: None };
        for mut statement in later.all.iter().filter(is_added).cloned() {
            // The IDs in one policy must be unique.
            statement.as_object_mut().and_then(|it| it.remove("Sid"));
            if !common.cover(&statement) {
                common.all.push(statement);
            }
        }
        let version = self.version.or(later.version).unwrap_or_else(|| json!("2008-10-17"));
        (!common.all.is_empty())
            .then(|| json!({"Version": version, "Statement": common.all}).to_string())
    }
}

impl Policy {
    /// Takes away from `policy` what `later` has taken away. Returns whether there was anything.
    pub(crate) fn narrow(policy: &mut Option<Self>, later: Option<&Self>) -> bool {
        let [before, after] = [policy.as_ref(), later].map(|it| Statements::of(it.map(Self::text)));
        let is_narrowed = before.are_narrowed_by(&after);
        if is_narrowed {
            *policy = before.intersection(after).map(Self::from);
        }
        is_narrowed
    }
}

impl IdentityPolicy {
    /// Returns the part of this policy that `later` has left, if there is one.
    pub(crate) fn narrowed(&self, later: Option<&Self>) -> Option<Self> {
        let [before, after] = [Some(self), later].map(|it| Statements::of(it.map(Self::text)));
        if !before.are_narrowed_by(&after) {
            return Some(self.clone());
        }
        let text = before.intersection(after)?;
        Some(self.edited(&text).unwrap_or_else(|_| Self::denying_everything()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Policy, Statements, Value, json};

    fn statement(effect: &str, actions: &[&str], key: &str) -> Value {
        let resource = format!("arn:aws:s3:::b/{key}");
        json!({"Effect": effect, "Principal": "*", "Action": actions, "Resource": resource})
    }

    fn policy(statements: &[Value]) -> Policy {
        Policy::parse(&json!({"Version": "2012-10-17", "Statement": statements}).to_string(), "b")
            .unwrap()
    }

    #[test]
    fn only_a_loss_of_access_narrows_a_policy() {
        let (get, both) = (["s3:GetObject"], ["s3:GetObject", "s3:PutObject"]);
        let (read, denial) = (statement("Allow", &get, "pub/*"), statement("Deny", &get, "pub/x"));
        let mut guarded = read.clone();
        guarded["Condition"] = json!({"Bool": {"aws:SecureTransport": "true"}});
        let cases = [
            (vec![read.clone()], vec![statement("Allow", &both, "*")], false),
            (vec![read.clone(), denial.clone()], vec![read.clone()], false),
            (vec![guarded.clone()], vec![read.clone()], false),
            (vec![read.clone()], vec![guarded], true),
            (vec![read.clone()], vec![statement("Allow", &get, "pub/a*")], true),
            (vec![read.clone()], vec![read, denial], true),
        ];

        for (before, after, expected) in cases {
            let [before, after] = [before, after].map(|it| policy(&it));
            let [old, new] = [&before, &after].map(|it| Statements::of([it.text()]));

            assert_eq!(old.are_narrowed_by(&new), expected, "{} {}", before.text(), after.text());
        }
    }

    #[test]
    fn a_narrowed_policy_has_the_common_rights_and_all_denials() {
        let (get, put) = ("s3:GetObject", "s3:PutObject");
        let denials = [statement("Deny", &[get], "old"), statement("Deny", &[get], "new")];
        let (left, planted) =
            (statement("Allow", &[get], "pub/*"), statement("Allow", &[get], "*"));
        let mut earlier =
            Some(policy(&[statement("Allow", &[get, put], "pub/*"), denials[0].clone()]));

        assert!(Policy::narrow(
            &mut earlier,
            Some(&policy(&[left.clone(), planted, denials[1].clone()]))
        ));

        let [old, new] = denials;
        assert_eq!(
            earlier.as_ref().unwrap().text(),
            policy(&[old.clone(), left, new.clone()]).text()
        );
        assert!(Policy::narrow(&mut earlier, None));
        assert_eq!(earlier.unwrap().text(), policy(&[old, new]).text());
    }
}

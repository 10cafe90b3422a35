//! Edits of the places at which a bucket policy or a trust policy favors a caller.
//!
//! A policy favors the callers that an `Allow` requires and those that a `Deny` exempts, as principals
//! or in conditions. An edit never touches the callers that a `Deny` names.

use serde_json::Value;

use super::condition::split_negation;
use super::principal::{ACCOUNT_TYPES, PIN_SEPARATOR};
use super::statement::Effect;
use super::{AccountNumber, ConditionKey};

/// A text by which a policy favors a caller.
#[derive(Clone, Copy)]
pub(crate) struct Beneficiary<'a> {
    /// The principal, or the value in a condition.
    pub(crate) text: &'a str,
    /// The key of the condition, or `None` for a principal.
    pub(crate) key: Option<&'a ConditionKey>,
    effect: Effect,
}

/// The change to one [`Beneficiary`].
pub(crate) enum Edit {
    Keep,
    Replace(String),
    /// Removes the text, and the statement if it then favors nobody. It is only for an `Allow`.
    Remove,
}

/// A user or a role whose name is about to become free.
pub(crate) struct NameHolder<'a> {
    /// The owner ID of its account.
    pub(crate) account: &'a str,
    /// `user` or `role`.
    pub(crate) noun: &'a str,
    pub(crate) name: &'a str,
    /// Its unique ID.
    pub(crate) id: &'a str,
}

impl<'a> Beneficiary<'a> {
    /// Returns whether the text exempts the caller from a `Deny`.
    pub(crate) fn is_exemption(self) -> bool {
        self.effect == Effect::Deny
    }

    /// Returns the account in an ARN, or else the whole text.
    pub(crate) fn account(self) -> &'a str {
        self.text.split(':').nth(4).unwrap_or(self.text)
    }

    /// Returns whether the text is an ID or an ARN of the account with this owner ID.
    pub(crate) fn is_of_account(self, owner: &str) -> bool {
        let id = self.account();
        id == owner || AccountNumber::parse(id) == Some(AccountNumber::of(owner))
    }

    /// Returns `user` or `role`, the name that an ARN has, and the position after that name.
    pub(crate) fn identity(self) -> Option<(&'a str, &'a str, usize)> {
        if !matches!(self.key, None | Some(ConditionKey::PrincipalArn)) {
            return None;
        }
        match self.text.splitn(6, ':').nth(5)?.split_once('/')? {
            ("assumed-role", path) => {
                let (role, session) = path.split_once('/')?;
                Some(("role", role, self.text.len() - session.len() - 1))
            }
            (noun, path) => Some((noun, path.rsplit('/').next()?, self.text.len())),
        }
    }

    /// Returns the text with the unique ID of `holder`, if it names `holder` in a policy of `author`.
    pub(crate) fn pinned(self, holder: &NameHolder<'_>, author: &str) -> Option<String> {
        let (noun, name, end) = match self.key {
            Some(ConditionKey::UserName) if holder.account == author => {
                ("user", self.text, self.text.len())
            }
            _ => self.identity().filter(|_| self.is_of_account(holder.account))?,
        };
        let (start, rest) = self.text.split_at_checked(end)?;
        (noun == holder.noun && name.eq_ignore_ascii_case(holder.name))
            .then(|| format!("{start}{PIN_SEPARATOR}{}{rest}", holder.id))
    }
}

/// Returns the text of a policy after `edit`, or `None` if nothing changes. The text is empty if no
/// statement remains.
pub(crate) fn edit_beneficiaries(
    text: &str,
    edit: &dyn Fn(Beneficiary<'_>) -> Edit,
) -> Option<String> {
    let before: Value = serde_json::from_str(text).ok()?;
    let mut document = before.clone();
    let statements = document.get_mut("Statement")?;
    if !retain(statements, &mut |statement| edit_statement(statement, edit)) {
        return Some(String::new());
    }
    (document != before).then(|| document.to_string())
}

/// Applies `keep` to the elements of a list or to a single value. Returns false if it rejected the last one.
fn retain(value: &mut Value, keep: &mut dyn FnMut(&mut Value) -> bool) -> bool {
    match value {
        Value::Array(list) if list.is_empty() => true,
        Value::Array(list) => {
            list.retain_mut(keep);
            !list.is_empty()
        }
        one => keep(one),
    }
}

/// Edits a statement, and returns whether it remains.
fn edit_statement(statement: &mut Value, edit: &dyn Fn(Beneficiary<'_>) -> Edit) -> bool {
    let (effect, field) = match statement.get("Effect").and_then(Value::as_str) {
        Some("Allow") => (Effect::Allow, "Principal"),
        _ => (Effect::Deny, "NotPrincipal"),
    };
    let edit_values = |values: &mut Value, key: Option<&ConditionKey>| {
        retain(values, &mut |value| {
            match value.as_str().map_or(Edit::Keep, |text| edit(Beneficiary { text, key, effect }))
            {
                Edit::Keep => {}
                Edit::Replace(text) => *value = Value::String(text),
                Edit::Remove => return false,
            }
            true
        })
    };
    let mut remains = true;
    if let Some(Value::Object(kinds)) = statement.get_mut(field) {
        kinds.retain(|kind, it| !ACCOUNT_TYPES.contains(&kind.as_str()) || edit_values(it, None));
        remains = !kinds.is_empty();
    }
    let operators = statement.get_mut("Condition").and_then(Value::as_object_mut);
    for (operator, keys) in operators.into_iter().flatten() {
        if split_negation(operator).1 != (effect == Effect::Deny) {
            continue;
        }
        for (name, values) in keys.as_object_mut().into_iter().flatten() {
            let Some(key) = ConditionKey::parse_key(name) else { continue };
            remains &= edit_values(values, Some(&key));
        }
    }
    remains
}

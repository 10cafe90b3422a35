//! Policy statements, each of which has an effect, principals, actions, resources and conditions.

use super::condition::{Condition, Unknown};
use super::json::Json;
use super::pattern::{Pattern, Variables, Wildcards};
use super::principal::Principal;
use super::{MalformedPolicy, Question, Stage, actions};

/// ARN prefix of a bucket.
const RESOURCE: &str = "arn:aws:s3:::";

/// Effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Allow,
    Deny,
}

/// List that may be negated, such as `Action` or `NotAction`.
#[derive(Clone, Debug, PartialEq)]
struct Either<T> {
    listed: Vec<T>,
    /// Whether the element matches everything except the listed items.
    is_inverted: bool,
}

impl<T> Either<T> {
    fn has(&self, fits: impl Fn(&T) -> bool) -> bool {
        self.listed.iter().any(fits) != self.is_inverted
    }
}

/// One parsed policy statement.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Statement {
    pub(super) sid: Option<String>,
    pub(super) effect: Effect,
    principals: Either<Principal>,
    actions: Either<Pattern>,
    resources: Either<Pattern>,
    conditions: Vec<Condition>,
}

impl Statement {
    /// Parses a statement.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first element that is missing, invalid or unsupported.
    pub(super) fn read(json: Json, variables: Variables) -> Result<Self, MalformedPolicy> {
        let Json::Map(fields) = json else {
            return Err(MalformedPolicy::new("A statement must be a JSON object"));
        };
        let missing = |name: &str| MalformedPolicy::new(format!("Missing required field {name}"));
        let (mut sid, mut effect, mut conditions) = (None, None, Vec::new());
        let (mut principals, mut actions, mut resources) = (None, None, None);
        for (name, value) in fields {
            let is_inverted = name.starts_with("Not");
            let twice = match name.as_str() {
                "Sid" => {
                    sid = Some(one_text(&name, value)?);
                    false
                }
                "Effect" => {
                    effect = Some(read_effect(&one_text(&name, value)?)?);
                    false
                }
                "Condition" => {
                    conditions = read_conditions(value, variables)?;
                    false
                }
                "Principal" | "NotPrincipal" => {
                    let listed = Principal::list(value)?;
                    principals.replace(Either { listed, is_inverted }).is_some()
                }
                "Action" | "NotAction" => {
                    let listed = read_actions(value)?;
                    actions.replace(Either { listed, is_inverted }).is_some()
                }
                "Resource" | "NotResource" => {
                    let listed = read_resources(value, variables)?;
                    resources.replace(Either { listed, is_inverted }).is_some()
                }
                other => return Err(MalformedPolicy::new(format!("Unknown field {other}"))),
            };
            if twice {
                let reason = format!("A statement cannot have both {name} and its opposite");
                return Err(MalformedPolicy::new(reason));
            }
        }
        let statement = Self {
            sid,
            effect: effect.ok_or_else(|| missing("Effect"))?,
            principals: principals.ok_or_else(|| missing("Principal"))?,
            actions: actions.ok_or_else(|| missing("Action"))?,
            resources: resources.ok_or_else(|| missing("Resource"))?,
            conditions,
        };
        if statement.effect == Effect::Allow && statement.principals.is_inverted {
            return Err(MalformedPolicy::new("Allow with NotPrincipal is not allowed."));
        }
        Ok(statement)
    }

    /// Returns whether every listed resource can match `bucket` or an object in it.
    pub(super) fn may_concern(&self, bucket: &str) -> bool {
        let inside = format!("{bucket}/");
        let concerns = |pattern: &Pattern| pattern.may_be(bucket) || pattern.may_begin(&inside);
        self.resources.listed.iter().all(concerns)
    }

    /// Returns the number of substring searches that the patterns need ([`Pattern::searches`]).
    pub(super) fn searches(&self) -> usize {
        let patterns = self.actions.listed.iter().chain(&self.resources.listed);
        let conditions = self.conditions.iter().map(Condition::searches);
        patterns.map(Pattern::searches).chain(conditions).sum()
    }

    /// Returns whether older nodes do not support one of the condition keys.
    pub(super) fn has_recent_keys(&self) -> bool {
        self.conditions.iter().any(Condition::has_recent_key)
    }

    /// Returns whether the statement applies to the request.
    pub(super) fn applies(&self, question: &Question<'_>) -> bool {
        // The early stage resolves unknown values in the caller's favor. The final stage resolves
        // them against the caller.
        let unknown = match (question.stage, self.effect) {
            (Stage::Early, Effect::Allow) | (Stage::Final, Effect::Deny) => Unknown::Holds,
            (Stage::Early, Effect::Deny) | (Stage::Final, Effect::Allow) => Unknown::Fails,
        };
        let action = question.action.to_ascii_lowercase();
        let denies = self.effect == Effect::Deny && !self.principals.is_inverted;
        let is_meant = |principal: &Principal| match denies {
            true => principal.may_be(question.who),
            false => principal.is(question.who),
        };
        self.principals.has(is_meant)
            && self.actions.has(|pattern| pattern.fits(&action, question.facts))
            && question.resource.map_or(unknown == Unknown::Holds, |resource| {
                self.resources.has(|pattern| pattern.fits(resource, question.facts))
            })
            && self.conditions.iter().all(|condition| condition.holds(question.facts, unknown))
    }

    /// Returns whether the statement grants access to the public.
    pub(super) fn is_public(&self) -> bool {
        self.effect == Effect::Allow
            && self.principals.listed.contains(&Principal::Everybody)
            && !self.conditions.iter().any(Condition::narrows_callers)
    }
}

fn one_text(name: &str, value: Json) -> Result<String, MalformedPolicy> {
    match value {
        Json::Text(text) => Ok(text),
        _ => Err(MalformedPolicy::new(format!("{name} must be a string"))),
    }
}

fn read_effect(text: &str) -> Result<Effect, MalformedPolicy> {
    match text {
        "Allow" => Ok(Effect::Allow),
        "Deny" => Ok(Effect::Deny),
        other => Err(MalformedPolicy::new(format!("Invalid effect: {other}"))),
    }
}

fn read_actions(value: Json) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid = |what: &str| MalformedPolicy::new(format!("Policy has invalid action: {what}"));
    let texts =
        value.texts().ok_or_else(|| invalid("it must be a string or an array of strings"))?;
    let read = |text: &String| {
        let pattern = Pattern::read(text, Wildcards::Meant, Variables::Unknown)?.in_small_letters();
        let fits_some = actions::known().any(|action| pattern.may_be(&action));
        if fits_some { Ok(pattern) } else { Err(invalid(text)) }
    };
    texts.iter().map(read).collect()
}

fn read_resources(value: Json, variables: Variables) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid = |what: &str| MalformedPolicy::new(format!("Policy has invalid resource: {what}"));
    let texts =
        value.texts().ok_or_else(|| invalid("it must be a string or an array of strings"))?;
    let read = |text: &String| match text.as_str() {
        "*" => Pattern::read(text, Wildcards::Meant, variables),
        text => {
            let named = text.strip_prefix(RESOURCE).filter(|name| !name.is_empty());
            Pattern::read(named.ok_or_else(|| invalid(text))?, Wildcards::Meant, variables)
        }
    };
    texts.iter().map(read).collect()
}

fn read_conditions(value: Json, variables: Variables) -> Result<Vec<Condition>, MalformedPolicy> {
    let invalid = || MalformedPolicy::new("Condition must be an object of objects");
    let Json::Map(operators) = value else { return Err(invalid()) };
    let mut conditions = Vec::new();
    for (operator, keys) in operators {
        let Json::Map(keys) = keys else { return Err(invalid()) };
        for (key, values) in keys {
            let values = values.values().ok_or_else(|| {
                MalformedPolicy::new(format!("The condition on {key} has no value"))
            })?;
            conditions.push(Condition::read(&operator, &key, &values, variables)?);
        }
    }
    Ok(conditions)
}

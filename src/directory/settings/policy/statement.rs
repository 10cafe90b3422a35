//! One statement: who, what, where, when, and whether it is allowed or denied.

use super::condition::{Condition, Unknown};
use super::json::Json;
use super::pattern::{Pattern, Variables, Wildcards};
use super::principal::Principal;
use super::{MalformedPolicy, Question, Stage, actions};

/// The prefix of a bucket's name in policies.
const RESOURCE: &str = "arn:aws:s3:::";

/// Whether a statement allows or denies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Allow,
    Deny,
}

/// `Action` or `NotAction`, and the like.
#[derive(Clone, Debug, PartialEq)]
struct Either<T> {
    listed: Vec<T>,
    /// Whether everything is meant that is not listed.
    is_inverted: bool,
}

impl<T> Either<T> {
    fn has(&self, fits: impl Fn(&T) -> bool) -> bool {
        self.listed.iter().any(fits) != self.is_inverted
    }
}

/// A statement.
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
    /// Reads a statement.
    ///
    /// # Errors
    /// [`MalformedPolicy`] for the first thing that is missing or not understood.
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

    /// Whether it speaks of that bucket or of something in it.
    pub(super) fn may_concern(&self, bucket: &str) -> bool {
        let inside = format!("{bucket}/");
        let concerns = |pattern: &Pattern| pattern.may_be(bucket) || pattern.may_begin(&inside);
        self.resources.listed.iter().all(concerns)
    }

    /// How many pieces of its texts must be looked for ([`Pattern::searches`]).
    pub(super) fn searches(&self) -> usize {
        let patterns = self.actions.listed.iter().chain(&self.resources.listed);
        let conditions = self.conditions.iter().map(Condition::searches);
        patterns.map(Pattern::searches).chain(conditions).sum()
    }

    /// Whether older nodes do not know one of its condition keys.
    pub(super) fn has_recent_keys(&self) -> bool {
        self.conditions.iter().any(Condition::has_recent_key)
    }

    /// Whether it applies to what is asked.
    pub(super) fn applies(&self, question: &Question<'_>) -> bool {
        // Hopes are for what allows, and fears for what denies, once nothing more can be learnt.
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

    /// Whether it allows something to everybody.
    pub(super) fn is_public(&self) -> bool {
        self.effect == Effect::Allow
            && self.principals.listed.contains(&Principal::Everybody)
            && !self.conditions.iter().any(Condition::narrows_callers)
    }
}

fn one_text(name: &str, value: Json) -> Result<String, MalformedPolicy> {
    match value {
        Json::Text(text) => Ok(text),
        _ => Err(MalformedPolicy::new(format!("{name} must be a text"))),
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
    let texts = value.texts().ok_or_else(|| invalid("it must be a text or a list"))?;
    let read = |text: &String| {
        let pattern = Pattern::read(text, Wildcards::Meant, Variables::Unknown)?.in_small_letters();
        let fits_some = actions::known().any(|action| pattern.may_be(&action));
        if fits_some { Ok(pattern) } else { Err(invalid(text)) }
    };
    texts.iter().map(read).collect()
}

fn read_resources(value: Json, variables: Variables) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid = |what: &str| MalformedPolicy::new(format!("Policy has invalid resource: {what}"));
    let texts = value.texts().ok_or_else(|| invalid("it must be a text or a list"))?;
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

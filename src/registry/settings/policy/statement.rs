//! Policy statements, each of which has an effect, principals, actions, resources and conditions.

use super::condition::{Condition, IfUnknown};
use super::json::Json;
use super::pattern::{Pattern, Variables, Wildcards};
use super::principal::Principal;
use super::{EvaluationStage, MalformedPolicy, PolicyRequest, actions};

/// ARN prefix of a bucket.
const S3_ARN_PREFIX: &str = "arn:aws:s3:::";

/// Effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Allow,
    Deny,
}

/// List that may be negated, such as `Action` or `NotAction`.
#[derive(Clone, Debug, PartialEq)]
struct NegatableList<T> {
    listed: Vec<T>,
    /// Whether the element matches everything except the listed items.
    is_inverted: bool,
}

impl<T> NegatableList<T> {
    fn matches(&self, predicate: impl Fn(&T) -> bool) -> bool {
        self.listed.iter().any(predicate) != self.is_inverted
    }
}

/// One parsed policy statement.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Statement {
    pub(super) sid: Option<String>,
    pub(super) effect: Effect,
    principals: NegatableList<Principal>,
    actions: NegatableList<Pattern>,
    resources: NegatableList<Pattern>,
    conditions: Vec<Condition>,
}

impl Statement {
    /// Parses a statement.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first element that is missing, invalid or unsupported.
    pub(super) fn parse(json: Json, variables: Variables) -> Result<Self, MalformedPolicy> {
        let Json::Map(fields) = json else {
            return Err(MalformedPolicy::new("A statement must be a JSON object"));
        };
        let missing = |name: &str| MalformedPolicy::new(format!("Missing required field {name}"));
        let (mut sid, mut effect, mut conditions) = (None, None, Vec::new());
        let (mut principals, mut actions, mut resources) = (None, None, None);
        for (name, value) in fields {
            let is_inverted = name.starts_with("Not");
            let is_duplicate = match name.as_str() {
                "Sid" => {
                    sid = Some(parse_string(&name, value)?);
                    false
                }
                "Effect" => {
                    effect = Some(parse_effect(&parse_string(&name, value)?)?);
                    false
                }
                "Condition" => {
                    conditions = parse_conditions(value, variables)?;
                    false
                }
                "Principal" | "NotPrincipal" => {
                    let listed = Principal::parse_list(value)?;
                    principals.replace(NegatableList { listed, is_inverted }).is_some()
                }
                "Action" | "NotAction" => {
                    let listed = parse_actions(value)?;
                    actions.replace(NegatableList { listed, is_inverted }).is_some()
                }
                "Resource" | "NotResource" => {
                    let listed = parse_resources(value, variables)?;
                    resources.replace(NegatableList { listed, is_inverted }).is_some()
                }
                other => return Err(MalformedPolicy::new(format!("Unknown field {other}"))),
            };
            if is_duplicate {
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
    pub(super) fn is_scoped_to(&self, bucket: &str) -> bool {
        let inside = format!("{bucket}/");
        let concerns =
            |pattern: &Pattern| pattern.may_match(bucket) || pattern.may_match_prefix(&inside);
        self.resources.listed.iter().all(concerns)
    }

    /// Returns the number of substring searches that the patterns need ([`Pattern::searches`]).
    pub(super) fn searches(&self) -> usize {
        let patterns = self.actions.listed.iter().chain(&self.resources.listed);
        let conditions = self.conditions.iter().map(Condition::searches);
        patterns.map(Pattern::searches).chain(conditions).sum()
    }

    /// Returns whether any condition key is too recent for older nodes.
    pub(super) fn has_recent_keys(&self) -> bool {
        self.conditions.iter().any(Condition::has_recent_key)
    }

    /// Returns whether the statement applies to the request.
    pub(super) fn applies(&self, request: &PolicyRequest<'_>) -> bool {
        // The early stage resolves unknown values in the caller's favor. The final stage resolves
        // them against the caller.
        let unknown =
            match (request.stage, self.effect) {
                (EvaluationStage::Early, Effect::Allow)
                | (EvaluationStage::Final, Effect::Deny) => IfUnknown::Holds,
                (EvaluationStage::Early, Effect::Deny)
                | (EvaluationStage::Final, Effect::Allow) => IfUnknown::Fails,
            };
        let action = request.action.to_ascii_lowercase();
        let denies = self.effect == Effect::Deny && !self.principals.is_inverted;
        let matches_caller = |principal: &Principal| match denies {
            true => principal.may_match(request.who),
            false => principal.matches(request.who),
        };
        self.principals.matches(matches_caller)
            && self.actions.matches(|pattern| pattern.matches_text(&action, request.facts))
            && request.resource.map_or(unknown == IfUnknown::Holds, |resource| {
                self.resources.matches(|pattern| pattern.matches_text(resource, request.facts))
            })
            && self.conditions.iter().all(|condition| condition.holds(request.facts, unknown))
    }

    /// Returns whether the statement grants access to the public.
    pub(super) fn is_public(&self) -> bool {
        self.effect == Effect::Allow
            && self.principals.listed.contains(&Principal::Anyone)
            && !self.conditions.iter().any(Condition::narrows_callers)
    }
}

fn parse_string(name: &str, value: Json) -> Result<String, MalformedPolicy> {
    match value {
        Json::Text(text) => Ok(text),
        _ => Err(MalformedPolicy::new(format!("{name} must be a string"))),
    }
}

fn parse_effect(text: &str) -> Result<Effect, MalformedPolicy> {
    match text {
        "Allow" => Ok(Effect::Allow),
        "Deny" => Ok(Effect::Deny),
        other => Err(MalformedPolicy::new(format!("Invalid effect: {other}"))),
    }
}

fn parse_actions(value: Json) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid =
        |detail: &str| MalformedPolicy::new(format!("Policy has invalid action: {detail}"));
    let texts = value
        .into_strings()
        .ok_or_else(|| invalid("it must be a string or an array of strings"))?;
    let parse = |text: &String| {
        let pattern =
            Pattern::parse(text, Wildcards::Enabled, Variables::Disabled)?.into_lowercase();
        let matches_any = actions::all_actions().any(|action| pattern.may_match(&action));
        if matches_any { Ok(pattern) } else { Err(invalid(text)) }
    };
    texts.iter().map(parse).collect()
}

fn parse_resources(value: Json, variables: Variables) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid =
        |detail: &str| MalformedPolicy::new(format!("Policy has invalid resource: {detail}"));
    let texts = value
        .into_strings()
        .ok_or_else(|| invalid("it must be a string or an array of strings"))?;
    let parse = |text: &String| match text.as_str() {
        "*" => Pattern::parse(text, Wildcards::Enabled, variables),
        text => {
            let named = text.strip_prefix(S3_ARN_PREFIX).filter(|name| !name.is_empty());
            Pattern::parse(named.ok_or_else(|| invalid(text))?, Wildcards::Enabled, variables)
        }
    };
    texts.iter().map(parse).collect()
}

fn parse_conditions(value: Json, variables: Variables) -> Result<Vec<Condition>, MalformedPolicy> {
    let invalid = || MalformedPolicy::new("Condition must be an object of objects");
    let Json::Map(operators) = value else { return Err(invalid()) };
    let mut conditions = Vec::new();
    for (operator, keys) in operators {
        let Json::Map(keys) = keys else { return Err(invalid()) };
        for (key, values) in keys {
            let values = values.values().ok_or_else(|| {
                MalformedPolicy::new(format!("The condition on {key} has no value"))
            })?;
            conditions.push(Condition::parse(&operator, &key, &values, variables)?);
        }
    }
    Ok(conditions)
}

//! Policy statements, each of which has an effect, principals, actions, resources and conditions.

use super::condition::{Condition, IfUnknown};
use super::condition_key::{ConditionContext, ConditionKey};
use super::json::Json;
use super::pattern::{Pattern, Variables, Wildcards};
use super::principal::Principal;
use super::{EvaluationStage, MalformedPolicy, PolicyQuery, Requester, S3_ARN_PREFIX, actions};

/// The kind of a policy, which determines the elements of its statements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PolicyKind {
    /// A bucket policy has principals and resources.
    Bucket,
    /// The policy of a user, group, role, key or session has no principals.
    Identity,
    /// The trust policy of a role has no resources.
    Trust,
}

/// Effect of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Allow,
    Deny,
}

impl Effect {
    pub(super) const fn opposite(self) -> Self {
        match self {
            Self::Allow => Self::Deny,
            Self::Deny => Self::Allow,
        }
    }
}

/// List that may be negated, such as `Action` or `NotAction`.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NegatableList<T> {
    pub(super) listed: Vec<T>,
    /// Whether the element matches everything except the listed items.
    pub(super) is_inverted: bool,
}

impl<T> NegatableList<T> {
    /// Returns the list that stands for an element that the kind of policy omits.
    const fn everything() -> Self {
        Self { listed: Vec::new(), is_inverted: true }
    }

    pub(super) fn matches(&self, predicate: impl Fn(&T) -> bool) -> bool {
        self.listed.iter().any(predicate) != self.is_inverted
    }
}

/// One parsed policy statement.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Statement {
    pub(super) sid: Option<String>,
    pub(super) effect: Effect,
    principals: NegatableList<Principal>,
    pub(super) actions: NegatableList<Pattern>,
    pub(super) resources: NegatableList<Pattern>,
    pub(super) conditions: Vec<Condition>,
}

/// The unparsed elements of a statement.
#[derive(Default)]
struct Elements {
    sid: Option<String>,
    effect: Option<Effect>,
    principals: Option<Element>,
    actions: Option<Element>,
    resources: Option<Element>,
    conditions: Option<Json>,
}

/// The unparsed value of an element that may be negated.
struct Element {
    value: Json,
    is_inverted: bool,
}

impl Element {
    fn parse<T>(
        self,
        parse: impl FnOnce(Json) -> Result<Vec<T>, MalformedPolicy>,
    ) -> Result<NegatableList<T>, MalformedPolicy> {
        Ok(NegatableList { listed: parse(self.value)?, is_inverted: self.is_inverted })
    }
}

impl Elements {
    fn of(json: Json) -> Result<Self, MalformedPolicy> {
        let Json::Map(fields) = json else {
            return Err(MalformedPolicy::new("A statement must be a JSON object"));
        };
        let mut elements = Self::default();
        for (name, value) in fields {
            let slot = match name.as_str() {
                "Sid" => {
                    elements.sid = Some(parse_string(&name, value)?);
                    continue;
                }
                "Effect" => {
                    elements.effect = Some(parse_effect(&parse_string(&name, value)?)?);
                    continue;
                }
                "Condition" => {
                    elements.conditions = Some(value);
                    continue;
                }
                "Principal" | "NotPrincipal" => &mut elements.principals,
                "Action" | "NotAction" => &mut elements.actions,
                "Resource" | "NotResource" => &mut elements.resources,
                other => return Err(MalformedPolicy::new(format!("Unknown field {other}"))),
            };
            if slot.replace(Element { value, is_inverted: name.starts_with("Not") }).is_some() {
                let reason = format!("A statement cannot have both {name} and its opposite");
                return Err(MalformedPolicy::new(reason));
            }
        }
        Ok(elements)
    }
}

impl Statement {
    /// Parses a statement. Returns `None` if all its actions belong to other services, in which case
    /// it can never apply.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first element that is missing, invalid or unsupported.
    pub(super) fn parse(
        json: Json,
        kind: PolicyKind,
        variables: Variables,
    ) -> Result<Option<Self>, MalformedPolicy> {
        let Elements { sid, effect, principals, actions, resources, conditions } =
            Elements::of(json)?;
        let missing = |name: &str| MalformedPolicy::new(format!("Missing required field {name}"));
        let prohibited = |name: &str| MalformedPolicy::new(format!("Has prohibited field {name}"));
        let effect = effect.ok_or_else(|| missing("Effect"))?;
        let principals = match (kind, principals) {
            (PolicyKind::Identity, None) => NegatableList::everything(),
            (PolicyKind::Identity, Some(_)) => return Err(prohibited("Principal")),
            (_, None) => return Err(missing("Principal")),
            (_, Some(element)) if element.is_inverted && effect == Effect::Allow => {
                return Err(MalformedPolicy::new("Allow with NotPrincipal is not allowed."));
            }
            (_, Some(element)) => element.parse(|value| Principal::parse_list(value, kind))?,
        };
        let actions = actions.ok_or_else(|| missing("Action"))?;
        // An action that is excepted from an Allow is in effect denied.
        let on_listed = if actions.is_inverted { effect.opposite() } else { effect };
        let actions = actions.parse(|value| parse_actions(value, kind, on_listed))?;
        if !actions.is_inverted && !actions.listed.iter().any(actions::is_of_own_service) {
            return Ok(None);
        }
        let resources = match (kind, resources) {
            (PolicyKind::Trust, None) => NegatableList::everything(),
            (PolicyKind::Trust, Some(_)) => return Err(prohibited("Resource")),
            (_, None) => return Err(missing("Resource")),
            (_, Some(element)) => element.parse(|value| parse_resources(value, kind, variables))?,
        };
        let conditions = conditions.map(|value| parse_conditions(value, variables));
        let conditions = conditions.transpose()?.unwrap_or_default();
        let is_federated = principals.listed.iter().any(Principal::is_federated);
        if effect == Effect::Allow && is_federated && conditions.is_empty() {
            let reason = "A statement with a Federated principal needs a condition, for example on \
                          the subject, because it would otherwise trust every token of the provider";
            return Err(MalformedPolicy::new(reason));
        }
        Ok(Some(Self { sid, effect, principals, actions, resources, conditions }))
    }

    /// Returns whether every listed resource can match `bucket` or an object in it.
    pub(super) fn is_scoped_to(&self, bucket: &str) -> bool {
        let (bucket, inside) =
            (format!("{S3_ARN_PREFIX}{bucket}"), format!("{S3_ARN_PREFIX}{bucket}/"));
        let concerns =
            |pattern: &Pattern| pattern.may_match(&bucket) || pattern.may_match_prefix(&inside);
        self.resources.listed.iter().all(concerns)
    }

    /// Returns whether the statement lists `requester` itself or everyone, and not only its account.
    pub(super) fn names(&self, requester: Requester<'_>) -> bool {
        self.principals.matches(|principal| principal.names(requester))
    }

    /// Returns the number of substring searches that the patterns need ([`Pattern::searches`]).
    pub(super) fn searches(&self) -> usize {
        let patterns = self.actions.listed.iter().chain(&self.resources.listed);
        let conditions = self.conditions.iter().map(Condition::searches);
        patterns.map(Pattern::searches).chain(conditions).sum()
    }

    /// Returns whether the statement applies to the request, whose action must be in lowercase.
    pub(super) fn applies(&self, request: &PolicyQuery<'_>) -> bool {
        let unknown = self.if_unknown(request.stage);
        let matches_caller = |principal: &Principal| match self.effect {
            // An account in `NotPrincipal` exempts its root keys, but not its users and roles.
            _ if self.principals.is_inverted => principal.names(request.requester),
            Effect::Deny => principal.may_match(request.requester),
            Effect::Allow => principal.matches(request.requester),
        };
        self.principals.matches(matches_caller)
            && self.actions.matches(|pattern| pattern.matches_text(request.action, request.facts))
            && self.covers_resource(request)
            && self.conditions.iter().all(|condition| condition.holds(request.facts, unknown))
    }

    /// Returns the result to assume for unknown values. The early stage resolves them in the caller's
    /// favor, and the final stage against the caller.
    pub(super) const fn if_unknown(&self, stage: EvaluationStage) -> IfUnknown {
        match (stage, self.effect) {
            (EvaluationStage::Early, Effect::Allow) | (EvaluationStage::Final, Effect::Deny) => {
                IfUnknown::Holds
            }
            (EvaluationStage::Early, Effect::Deny) | (EvaluationStage::Final, Effect::Allow) => {
                IfUnknown::Fails
            }
        }
    }

    /// Returns whether the resources of the statement include that of the request.
    pub(super) fn covers_resource(&self, request: &PolicyQuery<'_>) -> bool {
        match request.resource.filter(|_| !self.has_unknown_resource(request.facts)) {
            Some(resource) => {
                self.resources.matches(|pattern| self.lists(pattern, resource, request))
            }
            None => self.if_unknown(request.stage) == IfUnknown::Holds,
        }
    }

    /// Returns whether a resource has a variable whose value is unknown.
    pub(super) fn has_unknown_resource(&self, facts: &dyn ConditionContext) -> bool {
        self.resources.listed.iter().any(|pattern| pattern.has_unknown_variable(facts))
    }

    /// Returns whether this is an `Allow` whose `NotAction` or `NotResource` leaves out a lowercase action
    /// on some resource that starts with `prefix`.
    pub(super) fn excepts(&self, action: &str, prefix: &str) -> bool {
        let is_listed = self.resources.listed.iter().any(|it| it.may_match_prefix(prefix));
        self.effect == Effect::Allow
            && match self.actions.matches(|it| it.may_match(action)) {
                true => self.resources.is_inverted && is_listed,
                false => self.actions.is_inverted && (self.resources.is_inverted || is_listed),
            }
    }

    /// Returns whether this is a `Deny` that lists `user` by name.
    pub(super) fn is_denial_of(&self, user: Requester<'_>) -> bool {
        let names = |it: &Principal| matches!(it, Principal::User(..)) && it.names(user);
        self.effect == Effect::Deny
            && !self.principals.is_inverted
            && self.principals.matches(names)
    }

    /// Returns the keys of all conditions and variables.
    pub(super) fn keys(&self) -> impl Iterator<Item = &ConditionKey> {
        let variables = self.resources.listed.iter().flat_map(Pattern::variables);
        variables.chain(self.conditions.iter().flat_map(Condition::keys))
    }

    /// Rejects a key that no request for the statement's actions has, because a restriction that
    /// depends on it would have no effect.
    pub(super) fn check_keys(&self) -> Result<(), MalformedPolicy> {
        let may_cover = |start: &&str| {
            self.actions.is_inverted
                || self.actions.listed.iter().any(|it| it.may_match_prefix(start))
        };
        match self.keys().find(|key| !key.actions().iter().any(may_cover)) {
            None => Ok(()),
            Some(key) => Err(MalformedPolicy::new(format!(
                "Policy has an invalid condition key: {} never has a value for the actions of its statement",
                key.name()
            ))),
        }
    }

    /// Returns whether one of the statement's resource patterns counts as a match for `resource`.
    fn lists(&self, pattern: &Pattern, resource: &str, request: &PolicyQuery<'_>) -> bool {
        if !request.facts.is_for_prefix() {
            return pattern.matches_text(resource, request.facts);
        }
        match (self.effect == Effect::Deny) == self.resources.is_inverted {
            true => pattern.is_open_ended() && pattern.matches_text(resource, request.facts),
            false => pattern.may_match_prefix(resource),
        }
    }

    /// Returns whether the statement grants access to the public.
    pub(super) fn is_public(&self) -> bool {
        self.effect == Effect::Allow
            && self.principals.listed.contains(&Principal::Anyone)
            && !self.conditions.iter().any(Condition::narrows_callers)
    }

    /// Works like [`Statement::is_public`], but disregards conditions on the caller's address.
    pub(super) fn admits_anonymous(&self) -> bool {
        let identifies = |it: &Condition| {
            it.narrows_callers() && !it.keys().any(|it| *it == ConditionKey::SourceIp)
        };
        self.effect == Effect::Allow
            && self.principals.listed.contains(&Principal::Anyone)
            && !self.conditions.iter().any(identifies)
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

/// Parses the actions to which a statement gives `effect`.
fn parse_actions(
    value: Json,
    kind: PolicyKind,
    effect: Effect,
) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid =
        |detail: &str| MalformedPolicy::new(format!("Policy has invalid action: {detail}"));
    let texts = value
        .into_strings()
        .ok_or_else(|| invalid("it must be a string or an array of strings"))?;
    let parse = |text: &String| {
        let pattern =
            Pattern::parse(text, Wildcards::Enabled, Variables::Disabled)?.into_lowercase();
        let is_valid = match kind {
            PolicyKind::Bucket => actions::all_actions().any(|action| pattern.may_match(&action)),
            PolicyKind::Trust => pattern.may_match_prefix("sts:"),
            PolicyKind::Identity
                if effect == Effect::Deny
                    && actions::is_unenforced(&text.to_ascii_lowercase(), &pattern) =>
            {
                return Err(invalid(&format!("{text} is not enforced, so it cannot be denied")));
            }
            PolicyKind::Identity => text == "*" || text.contains(':'),
        };
        if is_valid { Ok(pattern) } else { Err(invalid(text)) }
    };
    texts.iter().map(parse).collect()
}

fn parse_resources(
    value: Json,
    kind: PolicyKind,
    variables: Variables,
) -> Result<Vec<Pattern>, MalformedPolicy> {
    let invalid =
        |detail: &str| MalformedPolicy::new(format!("Policy has invalid resource: {detail}"));
    let texts = value
        .into_strings()
        .ok_or_else(|| invalid("it must be a string or an array of strings"))?;
    let prefix = if kind == PolicyKind::Bucket { S3_ARN_PREFIX } else { "arn:" };
    let parse = |text: &String| match text == "*"
        || text.strip_prefix(prefix).is_some_and(|name| !name.is_empty())
    {
        true => Pattern::parse(text, Wildcards::Enabled, variables),
        false => Err(invalid(text)),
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

//! A statement of a policy in MinIO's dialect.
//!
//! # Invariants
//! 1. A statement that MinIO accepts allows no request that it would not allow in MinIO, and denies
//!    every request that it would deny there.
//! 2. A restriction that MinIO accepts and ignores is enforced. A *restricting* list, which is a
//!    plain list in a `Deny` or a negated list in an `Allow`, therefore also matches what it would
//!    match in AWS. Conditions must favor the caller both with MinIO's values and with the actual ones.
//! 3. An action that MinIO does not know, such as `kv:GetValue`, has its usual meaning.
//! 4. Several of MinIO's commands can need the same IAM action. Such a request names the `admin:`
//!    action of its command, and no other `admin:` action allows it.

use super::condition::{Condition, IfUnknown};
use super::condition_key::{ConditionContext, ConditionKey};
use super::json::Json;
use super::pattern::{Pattern, Variables, Wildcards};
use super::statement::{Effect, PolicyKind, Statement};
use super::{MalformedPolicy, PolicyQuery, S3_ARN_PREFIX, minio_actions};

/// The resource of a request that names no bucket.
const NO_BUCKET: &str = "arn:aws:s3:::/";

/// One parsed statement.
#[derive(Debug)]
pub(super) struct MinioStatement {
    /// The statement as AWS would read it, but with MinIO's condition operators.
    pub(super) base: Statement,
    /// The listed patterns that match an S3 action of MinIO.
    native: Vec<Pattern>,
    /// All other listed patterns, in lowercase.
    foreign: Vec<Pattern>,
    /// The listed patterns before the replacement of `admin:` actions, in lowercase.
    written: Vec<Pattern>,
    /// The conditions of `base`, for the actual values of a request.
    actual_conditions: Vec<Condition>,
}

/// The values that MinIO gives to condition keys.
struct MinioValues<'a>(&'a dyn ConditionContext);

impl ConditionContext for MinioValues<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        self.0.minio_values(key)
    }
}

/// Parses the pattern of an action, and preserves its case.
fn action_pattern(text: &str) -> Result<Pattern, MalformedPolicy> {
    Pattern::parse(text, Wildcards::Enabled, Variables::Disabled)
}

/// The fields of a statement, with the actions apart.
#[derive(Clone)]
pub(super) struct Fields {
    pub(super) other: Vec<(String, Json)>,
    pub(super) actions: Vec<String>,
    /// The actions of the document from which `actions` derive.
    written: Vec<String>,
    /// Whether the actions are those of `NotAction`.
    is_inverted: bool,
    /// The effect of the statement on the listed actions.
    pub(super) on_listed: Effect,
}

impl Fields {
    /// Reads a statement, and replaces its `admin:` actions with IAM actions. These become a second
    /// statement, because MinIO does not compare resources with an admin request.
    ///
    /// `budget` is the number of IAM actions that the rest of the document may still produce.
    pub(super) fn split(json: Json, budget: &mut usize) -> Result<Vec<Self>, MalformedPolicy> {
        let mut fields = Self::of(json)?;
        let mut iam = Vec::new();
        for action in fields.actions.iter().filter(|it| minio_actions::is_admin(it)) {
            let pattern = action_pattern(action)?.into_lowercase();
            let actions = minio_actions::iam_actions(&pattern, fields.on_listed);
            *budget = budget.checked_sub(actions.len().max(1)).ok_or_else(|| {
                MalformedPolicy::new("The policy has too many admin actions; remove repeated ones")
            })?;
            iam.extend(actions);
        }
        let (written, others): (Vec<String>, Vec<String>) =
            fields.actions.drain(..).partition(|action| minio_actions::is_admin(action));
        (fields.actions, fields.written) = (others.clone(), others);
        if fields.is_inverted {
            fields.actions.append(&mut iam);
            fields.written.extend_from_slice(&written);
            if fields.actions.is_empty() {
                (fields.actions, fields.is_inverted) = (vec!["*".to_owned()], false);
                fields.written.clone_from(&fields.actions);
                fields.on_listed = fields.on_listed.opposite();
            }
        }
        let mut admin = Self { actions: iam, written, ..fields.clone() };
        admin.other.retain(|(name, _)| !name.ends_with("Resource"));
        admin.other.push(("Resource".to_owned(), Json::Text("*".to_owned())));
        Ok([fields, admin].into_iter().filter(|it| !it.actions.is_empty()).collect())
    }

    fn of(json: Json) -> Result<Self, MalformedPolicy> {
        let Json::Map(mut other) = json else {
            return Err(MalformedPolicy::new("A statement must be a JSON object"));
        };
        // MinIO applies every statement to the holder of the policy, and accepts repeated IDs.
        other.retain(|(name, _)| name != "Principal" && name != "Sid");
        let at = other.iter().position(|(name, _)| name == "Action" || name == "NotAction");
        let missing = || MalformedPolicy::new("Action must not be empty");
        let (name, actions) = other.remove(at.ok_or_else(missing)?);
        let is_inverted = name == "NotAction";
        let is_deny = other.contains(&("Effect".to_owned(), Json::Text("Deny".to_owned())));
        let on_listed = if is_deny == is_inverted { Effect::Allow } else { Effect::Deny };
        Ok(Self {
            other,
            actions: actions.into_strings().ok_or_else(missing)?,
            written: Vec::new(),
            is_inverted,
            on_listed,
        })
    }

    fn into_json(mut self) -> Json {
        let name = if self.is_inverted { "NotAction" } else { "Action" };
        let actions = Json::List(self.actions.into_iter().map(Json::Text).collect());
        self.other.push((name.to_owned(), actions));
        Json::Map(self.other)
    }
}

impl MinioStatement {
    /// Parses a statement. Returns `None` if it can never apply.
    pub(super) fn parse(fields: Fields) -> Result<Option<Self>, MalformedPolicy> {
        let (mut native, mut foreign) = (Vec::new(), Vec::new());
        for action in &fields.actions {
            let pattern = action_pattern(action)?;
            match minio_actions::is_native(&pattern) {
                true => native.push(pattern),
                false => foreign.push(pattern.into_lowercase()),
            }
            // In MinIO, this exact name also stands for reads of the current version.
            if action == "s3:GetObjectVersion" {
                native.push(action_pattern("s3:GetObject")?);
            }
        }
        let written =
            fields.written.iter().map(|it| action_pattern(it).map(Pattern::into_lowercase));
        let written = written.collect::<Result<Vec<_>, _>>()?;
        let base = Statement::parse(fields.into_json(), PolicyKind::Identity, Variables::Enabled)?;
        Ok(base.map(|mut base| {
            base.conditions.iter_mut().for_each(Condition::use_minio_operators);
            let actual_conditions =
                base.conditions.iter().map(Condition::for_actual_values).collect();
            Self { base, native, foreign, written, actual_conditions }
        }))
    }

    /// Returns whether the statement applies to a request for which MinIO checks the action `name`.
    /// The action of `query` must be in lowercase.
    pub(super) fn applies(&self, query: &PolicyQuery<'_>, name: &str) -> bool {
        let unknown = self.base.if_unknown(query.stage);
        let is_covered = match query.action.starts_with("s3:") {
            true => self.covers_s3(query, name),
            false => self.covers_other(query, name),
        };
        is_covered && self.conditions_hold(query.facts, unknown)
    }

    fn covers_s3(&self, query: &PolicyQuery<'_>, name: &str) -> bool {
        let lists =
            |patterns: &[Pattern], action: &str| patterns.iter().any(|it| it.may_match(action));
        let is_native = lists(&self.native, name);
        let is_listed = || lists(&self.base.actions.listed, query.action);
        let in_minio = || self.covers_as_minio(query, name);
        let in_aws = || self.base.covers_resource(query);
        let is_plain = !self.base.resources.is_inverted;
        match (self.base.effect, self.base.actions.is_inverted) {
            (Effect::Allow, false) => {
                (is_native && in_minio() && (is_plain || in_aws()))
                    || (lists(&self.foreign, query.action) && self.covers_either(query))
            }
            (Effect::Allow, true) => {
                !is_native && !is_listed() && in_minio() && (is_plain || in_aws())
            }
            (Effect::Deny, false) => {
                (is_native || is_listed()) && (in_minio() || self.covers_either(query))
            }
            (Effect::Deny, true) => {
                // MinIO also looks for a denial of the action on versions, but needs no Allow of it.
                let denies_version = query.action == "s3:deleteobjectversion"
                    && !lists(&self.native, "s3:DeleteObjectVersion");
                (!is_native || denies_version) && (in_minio() || self.covers_either(query))
            }
        }
    }

    fn covers_other(&self, query: &PolicyQuery<'_>, name: &str) -> bool {
        // MinIO compares a wildcard action's resources with an admin request, which has no bucket.
        let denies_admin = || {
            self.base.effect == Effect::Deny
                && query.action.starts_with("iam:")
                && self.base.covers_resource(&PolicyQuery { resource: Some(NO_BUCKET), ..*query })
        };
        self.covers_action(query.action, name) && (self.covers_either(query) || denies_admin())
    }

    fn covers_action(&self, action: &str, name: &str) -> bool {
        let as_translated = self.base.actions.matches(|pattern| pattern.may_match(action));
        if !name.starts_with("admin:") {
            return as_translated;
        }
        let name = name.to_ascii_lowercase();
        let is_listed = self.written.iter().any(|it| it.may_match(action) || it.may_match(&name));
        match (self.base.effect, self.base.actions.is_inverted) {
            (Effect::Allow, false) => is_listed,
            (Effect::Allow, true) => !is_listed && as_translated,
            (Effect::Deny, false) => is_listed || as_translated,
            (Effect::Deny, true) => !is_listed,
        }
    }

    /// Compares the resources with a request, and counts each pattern that MinIO or AWS would match.
    fn covers_either(&self, query: &PolicyQuery<'_>) -> bool {
        let (in_aws, in_minio) =
            (self.base.covers_resource(query), self.covers_as_minio(query, query.action));
        if self.base.resources.is_inverted { in_aws && in_minio } else { in_aws || in_minio }
    }

    /// Compares the resources with a request as MinIO does. It describes a bucket as `BUCKET/`, and
    /// lets a pattern without wildcards omit a final slash.
    fn covers_as_minio(&self, query: &PolicyQuery<'_>, name: &str) -> bool {
        let path = query.resource.and_then(|arn| arn.strip_prefix(S3_ARN_PREFIX));
        let is_exact = !query.facts.is_for_prefix() && !self.base.has_unknown_resource(query.facts);
        let Some(path) = path.filter(|_| is_exact) else { return self.base.covers_resource(query) };
        let arn = match path.split_once('/') {
            None if path == "*" => NO_BUCKET.to_owned(),
            None => format!("{S3_ARN_PREFIX}{path}/"),
            Some((bucket, _)) if name.ends_with("BucketPolicy") => {
                format!("{S3_ARN_PREFIX}{bucket}/")
            }
            Some(_) if path.ends_with('/') => format!("{S3_ARN_PREFIX}{path}"),
            Some(_) => return self.base.covers_resource(query),
        };
        self.base.resources.matches(|pattern| {
            pattern.matches_text(&arn, query.facts)
                || (!pattern.has_wildcard()
                    && pattern.matches_text(arn.trim_end_matches('/'), query.facts))
        })
    }

    fn conditions_hold(&self, facts: &dyn ConditionContext, unknown: IfUnknown) -> bool {
        let in_minio = self.base.conditions.iter().all(|it| it.holds(&MinioValues(facts), unknown));
        let actually = || self.actual_conditions.iter().all(|it| it.holds(facts, unknown));
        match self.base.effect {
            Effect::Allow => in_minio && actually(),
            Effect::Deny => in_minio || actually(),
        }
    }
}

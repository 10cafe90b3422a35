//! The targets of a setup file. Their fields are those of the admin API's request for a target.

use std::sync::Arc;

use serde_json::{Map, Value, json};

use quorate_admin::admin_api::TargetRequest;
use quorate_registry::{
    DEFAULT_BACKLOG_LIMIT, OverflowPolicy, OwnerId, PayloadFormat, Target, TargetError, TargetUrl,
};

use super::input::{Input, Parsed};
use super::plan::EntityPlan;
use super::schema::Fields;
use super::scope::Scope;

/// Returns the value that restores the default of a field in a request.
fn default_of(field: &str) -> Value {
    match field {
        "region" => "us-east-1".into(),
        "allow" => json!([]),
        "format" => json!(PayloadFormat::default()),
        "backlog_limit" => DEFAULT_BACKLOG_LIMIT.into(),
        "overflow" => json!(OverflowPolicy::default()),
        "read_only" | "disabled" => false.into(),
        _ => "".into(),
    }
}

fn without_default(field: &str, value: Value) -> Value {
    if value == default_of(field) { Value::Null } else { value }
}

pub(super) fn canonical(field: &str, input: &Input<'_>) -> Parsed<Value> {
    let value = match field {
        "proxy" | "sts_url" if input.value == "" => Value::Null,
        "url" | "proxy" | "sts_url" => input.parse::<TargetUrl>()?.expose().into(),
        "allow" => input.texts()?.into(),
        "format" => json!(input.variant::<PayloadFormat>()?),
        "overflow" => json!(input.variant::<OverflowPolicy>()?),
        "backlog_limit" => input.number()?.into(),
        "read_only" | "disabled" => input.flag()?.into(),
        _ => input.text()?.trim().into(),
    };
    Ok(without_default(field, value))
}

/// Returns the fields of a target. By default, it allows the account of the file, which is `owner`.
pub(super) fn fields_of(target: &Target, owner: &OwnerId) -> Fields {
    let (remote, connection) = (target.s3.as_ref(), &target.connection);
    let url = |url: Option<&TargetUrl>| Value::from(url.map(TargetUrl::expose));
    let fields = [
        ("url", url(Some(&target.url))),
        ("bucket", json!(remote.map(|it| &it.bucket))),
        ("region", json!(remote.map(|it| &it.region))),
        ("access_key_id", json!(remote.map(|it| &it.access_key_id))),
        ("secret_access_key", json!(remote.map(|it| &it.secret_access_key))),
        ("session_token", json!(connection.session_token)),
        ("auth_token", json!(target.auth_token)),
        ("proxy", url(connection.proxy.as_ref())),
        ("ca_pem", target.ca_pem.as_deref().map(str::trim).into()),
        ("allow", json!((!target.allows_only(owner)).then_some(&target.allow))),
        ("format", json!(target.format)),
        ("backlog_limit", target.backlog_limit.into()),
        ("overflow", json!(target.overflow)),
        ("read_only", connection.read_only.into()),
        ("disabled", connection.disabled.into()),
        ("credentials_file", json!(connection.credentials_file)),
        ("profile", json!(connection.profile)),
        ("web_identity_token_file", json!(connection.web_identity_token_file)),
        ("role_arn", json!(connection.role_arn)),
        ("sts_url", url(connection.sts_url.as_ref())),
    ];
    fields.into_iter().map(|(field, value)| (field, without_default(field, value))).collect()
}

/// Applies the writes of `plan` to a target.
pub(super) fn edit(
    scope: &Scope<'_>,
    plan: &EntityPlan,
    target: &mut Target,
) -> Result<(), TargetError> {
    let mut request = Map::new();
    // A new secret key removes the session token, unless the request repeats that token.
    let token = plan.unwritten.get("session_token").map(|value| ("session_token", value));
    for (field, value) in plan.writes().chain(token) {
        if !value.is_null() || !plan.creates() {
            let value = if value.is_null() { default_of(field) } else { value.clone() };
            request.insert(field.to_owned(), value);
        }
    }
    let change = serde_json::from_value::<TargetRequest>(request.into());
    change.map_err(|error| TargetError::Invalid(error.to_string()))?.apply(target)?;
    // The registry gives the webhook of a variable to the operator's account.
    if !scope.is_of_variables && (plan.creates() || plan.writes().any(|it| it.0 == "allow")) {
        scope.registry().resolve_allow(target, &scope.owner);
    }
    Ok(())
}

/// Returns the target as it is after `plan`, or the reason why the registry would reject it.
pub(super) fn projected(scope: &Scope<'_>, plan: &EntityPlan) -> Parsed<Target> {
    let (registry, entity) = (scope.registry(), &plan.entity);
    if registry.is_internal_target(&entity.name) {
        return Err(entity.problem("", "this target belongs to a backup; choose another name"));
    }
    let url = plan.writes().find(|(field, _)| *field == "url");
    let mut target = match (registry.target(&entity.name), url) {
        (Some(stored), _) => Arc::unwrap_or_clone(stored),
        (None, Some((field, url))) => Target::new(&entity.name, entity.input(field, url).parse()?),
        (None, None) => return Err(entity.problem("", "a new target needs a 'url'")),
    };
    let checked = edit(scope, plan, &mut target).and_then(|()| target.validate());
    checked.map(|()| target).map_err(|error| entity.problem("", error))
}

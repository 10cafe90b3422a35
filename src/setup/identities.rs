//! The policies, groups, users and access keys of a setup file. One edit of the account stores all of
//! them, so a user never exists without its restrictions.

use serde_json::{Map, Value, json};

use quorate_network::signature::dates;
use quorate_registry::identities::{
    AccessKey, Account, AccountEdit, IamError, Identity, IdentityKind, NewAccessKey, PolicyId,
    Secret,
};
use quorate_registry::{BucketName, check_credential};

use super::input::{Input, Parsed, Problem, unless};
use super::plan::{Action, EntityPlan};
use super::policies::{
    ACCESS_LEVELS, access_policy, access_policy_name, granted_access, identity_policy,
    identity_policy_value,
};
use super::schema::{Entity, Fields, Kind};

const fn identity_kind(kind: Kind) -> IdentityKind {
    if matches!(kind, Kind::Group) { IdentityKind::Group } else { IdentityKind::User }
}

/// Returns a list of names in one order. An account ignores their case.
fn names(mut names: Vec<String>) -> Value {
    names.sort_by_key(|name| name.to_ascii_lowercase());
    names.dedup_by_key(|name| name.to_ascii_lowercase());
    names.into()
}

fn expiry(input: &Input<'_>) -> Parsed<Option<quorate_base::env::UnixMillis>> {
    if input.is_off() {
        return Ok(None);
    }
    let text = input.text()?;
    let time = dates::parse_iso_millis(text)
        .or_else(|| dates::parse_iso_millis(&format!("{text}T00:00:00Z")));
    time.map(Some).ok_or_else(|| input.problem("expected a time such as 2030-01-31T00:00:00Z"))
}

pub(super) fn canonical(entity: &Entity, field: &str, input: &Input<'_>) -> Parsed<Value> {
    Ok(match field {
        "policy" if input.is_off() => Value::Null,
        "document" | "policy" => identity_policy_value(&identity_policy(input)?),
        "groups" | "policies" => names(input.texts()?),
        "buckets" => {
            for (name, level) in input.entries()? {
                name.parse::<BucketName>().map_err(|error| level.problem(error))?;
                if !ACCESS_LEVELS.iter().any(|it| level.value == it) {
                    return Err(level.problem("expected \"read\", \"write\" or \"readwrite\""));
                }
            }
            input.value.clone()
        }
        "inline_policies" => {
            let mut policies = Map::new();
            for (name, input) in input.entries()? {
                policies.insert(name.to_owned(), identity_policy_value(&identity_policy(&input)?));
            }
            policies.into()
        }
        "tags" => input.pairs().map(|_| input.value.clone())?,
        "disabled" => input.flag()?.into(),
        "expires" => expiry(input)?.map(dates::iso).into(),
        "user" => input.required()?.into(),
        "secret" => {
            check_credential(&entity.name, input.text()?).map_err(|error| input.problem(error))?;
            input.value.clone()
        }
        _ => unless(input.text()?, ""),
    })
}

fn identity_fields(account: &Account, identity: &Identity) -> Fields {
    let (mut buckets, mut inline) = (Map::new(), Map::new());
    for policy in identity.inline.values() {
        match granted_access(&policy.name, policy.document.text()) {
            Some((level, names)) => buckets.extend(names.into_iter().map(|it| (it, level.into()))),
            None => {
                drop(inline.insert(policy.name.clone(), identity_policy_value(&policy.document)))
            }
        }
    }
    Fields::from([
        ("groups", names(account.groups_of(identity).map(|it| it.name.clone()).collect())),
        ("policies", names(account.attached_to(identity).map(|it| it.name.clone()).collect())),
        ("buckets", buckets.into()),
        ("inline_policies", inline.into()),
        ("tags", json!(identity.tags)),
        ("disabled", identity.is_disabled.into()),
    ])
}

fn key_fields(account: &Account, key: &AccessKey) -> Fields {
    let user = key.user.as_ref().and_then(|name| account.identity(IdentityKind::User, name).ok());
    Fields::from([
        ("user", user.map(|it| it.name.clone()).into()),
        ("secret", key.secret.0.as_str().into()),
        ("policy", key.policy.as_ref().map(identity_policy_value).into()),
        ("expires", key.expires.map(dates::iso).into()),
        ("name", unless(&key.name, "")),
        ("description", unless(&key.description, "")),
        ("disabled", key.is_disabled.into()),
    ])
}

/// Returns the fields of an entity, if it exists with exactly this name.
pub(super) fn fields_of(account: &Account, Entity { kind, name }: &Entity) -> Option<Fields> {
    match kind {
        Kind::Key => account.key(name).ok().map(|key| key_fields(account, key)),
        Kind::Policy => {
            let policy = account.policy(&PolicyId::Custom(name.to_ascii_lowercase())).ok();
            let document = policy.filter(|it| it.name == *name)?.document();
            Some(Fields::from([("document", identity_policy_value(&document))]))
        }
        _ => {
            let identity = account.identity(identity_kind(*kind), name).ok();
            identity.filter(|it| it.name == *name).map(|it| identity_fields(account, it))
        }
    }
}

/// Returns all policies, groups, users and keys of an account.
pub(super) fn entities_of(account: &Account) -> Vec<Entity> {
    let identities =
        |kind: Kind| account.identities(identity_kind(kind)).map(move |it| kind.named(&it.name));
    let policies = account.custom_policies().map(|it| Kind::Policy.named(&it.name));
    let keys = account.keys().map(|it| Kind::Key.named(&it.id));
    policies.chain(identities(Kind::Group)).chain(identities(Kind::User)).chain(keys).collect()
}

/// Returns the keys of a user, or the members of a group.
pub(super) fn dependents(account: &Account, Entity { kind, name }: &Entity) -> Vec<Entity> {
    match (kind, account.identity(identity_kind(*kind), name)) {
        (Kind::User, Ok(_)) => {
            account.keys_of(Some(name)).map(|it| Kind::Key.named(&it.id)).collect()
        }
        (Kind::Group, Ok(group)) => {
            account.members(group).map(|it| Kind::User.named(&it.name)).collect()
        }
        _ => Vec::new(),
    }
}

/// The failure of one write, before it is attributed to a field.
enum Failure {
    Value(Problem),
    Account(IamError),
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::Value(problem)
    }
}

impl From<IamError> for Failure {
    fn from(error: IamError) -> Self {
        Self::Account(error)
    }
}

fn at(entity: &Entity, field: &str) -> impl FnOnce(Failure) -> Problem + use<> {
    let path = entity.path(field);
    move |failure| match failure {
        Failure::Value(problem) => problem,
        Failure::Account(error) => Problem { path, message: error.to_string() },
    }
}

/// Applies the plans of all identities. The edit must be discarded after an error.
pub(super) fn edit(edit: &mut AccountEdit<'_>, plans: &[&EntityPlan]) -> Parsed<()> {
    for plan in plans {
        let entity = &plan.entity;
        if plan.creates() {
            create(edit, plan).map_err(at(entity, ""))?;
        }
        for (field, value) in plan.writes() {
            let input = entity.input(field, value);
            let written = match entity.kind {
                Kind::Policy if plan.creates() => Ok(()),
                Kind::Key if plan.creates() && field == "user" => Ok(()),
                Kind::Policy => {
                    edit.put_policy(&entity.name, identity_policy(&input)?).map_err(Failure::from)
                }
                Kind::Key => write_key(edit, &entity.name, field, &input),
                _ => write_identity(edit, entity, field, &input),
            };
            written.map_err(at(entity, field))?;
        }
    }
    for plan in plans.iter().rev().filter(|it| it.action == Some(Action::Delete)) {
        delete(edit, &plan.entity).map_err(at(&plan.entity, ""))?;
    }
    Ok(())
}

fn create(edit: &mut AccountEdit<'_>, plan: &EntityPlan) -> Result<(), Failure> {
    let (entity, name) = (&plan.entity, plan.entity.name.as_str());
    let value = |name: &str| plan.writes().find(|it| it.0 == name).map_or(&Value::Null, |it| it.1);
    match entity.kind {
        Kind::Policy => {
            // The holders of a built-in policy would keep it, although its name would show the new one.
            if edit.policy_by_name(name).is_ok_and(|it| it.is_builtin) {
                return Err(entity
                    .problem("", "a built-in policy has this name; choose another")
                    .into());
            }
            let document = identity_policy(&entity.input("document", value("document")))?;
            edit.create_policy(name, "/", "", document)?;
        }
        Kind::Group => drop(edit.create_group(name, "/")?),
        Kind::User => drop(edit.create_user(name, "/")?),
        _ => {
            let missing = || entity.problem("", "a new key needs 'secret = { env = \"NAME\" }'");
            edit.create_key(NewAccessKey {
                user: value("user").as_str().map(str::to_owned),
                id: Some(name.to_owned()),
                secret: Some(Secret(value("secret").as_str().ok_or_else(missing)?.to_owned())),
                ..NewAccessKey::default()
            })?;
        }
    }
    Ok(())
}

fn write_key(
    edit: &mut AccountEdit<'_>,
    id: &str,
    field: &str,
    input: &Input<'_>,
) -> Result<(), Failure> {
    let mut new = AccessKey::clone(edit.key(id)?);
    match field {
        "secret" => new.secret = Secret(input.required()?.to_owned()),
        "policy" => new.policy = (!input.is_off()).then(|| identity_policy(input)).transpose()?,
        "expires" => new.expires = expiry(input)?,
        "name" => input.text()?.clone_into(&mut new.name),
        "description" => input.text()?.clone_into(&mut new.description),
        "disabled" => new.is_disabled = input.flag()?,
        _ => {
            return Err(input
                .problem("a key cannot move to another user; choose another ID")
                .into());
        }
    }
    edit.update_key(id, |key| *key = new)?;
    Ok(())
}

fn write_identity(
    edit: &mut AccountEdit<'_>,
    entity: &Entity,
    field: &str,
    input: &Input<'_>,
) -> Result<(), Failure> {
    let (kind, name) = (identity_kind(entity.kind), entity.name.as_str());
    let old = std::sync::Arc::clone(edit.identity(kind, name)?);
    match field {
        "groups" => {
            old.groups.iter().try_for_each(|group| edit.remove_member(group, name))?;
            input.texts()?.iter().try_for_each(|group| edit.add_member(group, name))?;
        }
        "policies" => {
            old.attached.iter().try_for_each(|policy| edit.detach_policy(kind, name, policy))?;
            for policy in input.texts()? {
                let reference = edit.policy_by_name(&policy)?.reference();
                edit.attach_policy(kind, name, &reference)?;
            }
        }
        "tags" => edit.set_tags(kind, name, input.pairs()?.into_iter().collect())?,
        "disabled" if input.flag()? => edit.disable(kind, name)?,
        "disabled" => edit.enable(kind, name)?,
        // Each inline policy belongs either to `buckets` or to `inline_policies`.
        _ => {
            for policy in old.inline.values() {
                if granted_access(&policy.name, policy.document.text()).is_some()
                    == (field == "buckets")
                {
                    edit.delete_inline_policy(kind, name, &policy.name)?;
                }
            }
            for (policy, document) in inline_policies(field, input)? {
                let document = identity_policy(&Input { value: &document, ..input.clone() })?;
                edit.put_inline_policy(kind, name, &policy, document)?;
            }
        }
    }
    Ok(())
}

/// Returns the names and documents that `buckets` or `inline_policies` stands for.
fn inline_policies(field: &str, input: &Input<'_>) -> Parsed<Vec<(String, Value)>> {
    let entries = input.entries()?;
    if field != "buckets" {
        return Ok(entries
            .into_iter()
            .map(|(name, it)| (name.to_owned(), it.value.clone()))
            .collect());
    }
    let policy = |level: &str| {
        let buckets: Vec<&str> =
            entries.iter().filter(|it| it.1.value == level).map(|it| it.0).collect();
        (!buckets.is_empty())
            .then(|| (access_policy_name(level), access_policy(level, &buckets).into()))
    };
    Ok(ACCESS_LEVELS.into_iter().filter_map(policy).collect())
}

/// Deletes an entity, unless that would also remove a key or a membership that the plan does not show.
fn delete(edit: &mut AccountEdit<'_>, entity: &Entity) -> Result<(), Failure> {
    let (kind, name) = (identity_kind(entity.kind), entity.name.as_str());
    let dependent = match entity.kind {
        Kind::Key => return Ok(edit.delete_key(name)?),
        Kind::Policy => {
            return Ok(edit.delete_policy(&PolicyId::Custom(name.to_ascii_lowercase()))?);
        }
        Kind::User => edit.keys_of(Some(name)).next().map(|it| format!("the key '{}'", it.id)),
        _ => edit
            .members(edit.identity(kind, name)?)
            .next()
            .map(|it| format!("the member '{}'", it.name)),
    };
    match dependent {
        Some(it) => Err(entity
            .problem("", format!("cannot prune it while it has {it}; remove that first"))
            .into()),
        None => Ok(edit.delete_identity_and_dependents(kind, name)?),
    }
}

//! The operations of `mc admin policy`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use quorate_access::audit;
use quorate_base::env::UnixMillis;
use quorate_network::signature::dates;
use quorate_registry::identities::IdentityKind::{self, Group, User};
use quorate_registry::identities::{
    Account, AccountEdit, Identity, ManagedPolicy, builtin_policies,
};
use quorate_registry::settings::policy::IdentityPolicy;

use super::call::Call;
use super::changes::{self, find, find_policy, policy_names};
use super::error::{ApiError, Code};
use super::operation::Handler;
use super::policy_documents::parse_policy;

/// Creates or replaces a policy.
pub(super) async fn add(call: &Call<'_>) -> Result<(), ApiError> {
    let name = call.subject("name")?;
    let text = std::str::from_utf8(&call.body)
        .map_err(|_| ApiError::new(Code::MalformedPolicy, "the policy is not valid UTF-8"))?;
    let document = parse_policy(text)?;
    call.change(|edit| {
        let existing = edit.policy_by_name(name).ok();
        if existing.is_some() {
            call.policy_target(edit, name).require("CreatePolicyVersion")?;
        }
        if existing.is_none_or(|policy| policy.is_builtin) {
            call.require("CreatePolicy", &edit.arn(&format!("policy/{name}")))?;
        }
        changes::put_policy(edit, name, document.clone())
    })
    .await
}

/// Returns one policy. Version 2 of the response adds the name and the dates to the document.
pub(super) fn info(call: &Call<'_>) -> Result<Value, ApiError> {
    let (name, account) = (call.subject("name")?, call.account()?);
    let target = call.policy_target(&account, name);
    target.require("GetPolicy")?;
    target.require("GetPolicyVersion")?;
    let policy = find_policy(&account, name)?;
    let document = to_json(&policy.document())?;
    match call.query.get("v").unwrap_or_default() {
        "" => Ok(document),
        "2" => Ok(json!({
            "PolicyName": policy.name,
            "Policy": document,
            "CreateDate": dates::iso(policy.created),
            "UpdateDate": dates::iso(policy.updated()),
        })),
        _ => Err(ApiError::invalid("the parameter 'v' must be 2 or absent")),
    }
}

/// Returns the documents of all policies that the caller may read, by name.
pub(super) fn list(call: &Call<'_>) -> Result<Value, ApiError> {
    let account = call.account()?;
    call.require("ListPolicies", &account.arn("policy/"))?;
    let mut documents = serde_json::Map::new();
    // The account's policies come last, because they hide the built-in policies of the same name.
    for policy in builtin_policies().iter().chain(account.custom_policies()) {
        if call.policy_target(&account, &policy.name).require("GetPolicyVersion").is_ok() {
            documents.insert(policy.name.clone(), to_json(&policy.document())?);
        }
    }
    Ok(Value::Object(documents))
}

/// Deletes a policy that is not attached. As in MinIO, deleting a missing policy succeeds.
pub(super) async fn remove(call: &Call<'_>) -> Result<(), ApiError> {
    let name = call.subject("name")?;
    call.change(|edit| {
        call.policy_target(edit, name).require("DeletePolicy")?;
        match edit.policy_by_name(name).map(|policy| policy.reference()) {
            Ok(reference) => Ok(edit.delete_policy(&reference)?),
            Err(_) => Ok(()),
        }
    })
    .await
}

/// Returns the document of a policy as JSON.
pub(super) fn to_json(policy: &IdentityPolicy) -> Result<Value, ApiError> {
    serde_json::from_str(policy.text()).map_err(|error| {
        ApiError::new(Code::Internal, format!("a stored policy is not valid JSON: {error}"))
    })
}

/// The user or group whose policies a request changes.
#[derive(Clone, Copy)]
struct Holder<'a> {
    call: &'a Call<'a>,
    kind: IdentityKind,
    name: &'a str,
}

impl Holder<'_> {
    /// Authorizes the action `Attach` or `Detach` for the policy with this ARN.
    fn require(self, account: &Account, verb: &str, policy_arn: &str) -> Result<(), ApiError> {
        let noun = if self.kind == Group { "Group" } else { "User" };
        let mut target = self.call.target(account, self.kind, self.name);
        if self.call.operation.handler == Handler::SetPolicies {
            target = target.with_minio_action("admin:AttachUserOrGroupPolicy");
        }
        target.require_for_policy(&format!("{verb}{noun}Policy"), policy_arn)
    }

    /// Attaches a policy, and returns whether it was not attached before.
    fn attach(self, edit: &mut AccountEdit<'_>, name: &str) -> Result<bool, ApiError> {
        let policy = Arc::clone(find_policy(edit, name)?);
        self.require(edit, "Attach", &edit.policy_arn(&policy))?;
        let is_new = !find(edit, self.kind, self.name)?.attached.contains(&policy.reference());
        edit.attach_policy(self.kind, self.name, &policy.reference())?;
        Ok(is_new)
    }

    /// Detaches a policy, and returns whether it was attached before.
    fn detach(self, edit: &mut AccountEdit<'_>, name: &str) -> Result<bool, ApiError> {
        self.require(edit, "Detach", &edit.policy_arn(find_policy(edit, name)?))?;
        // The name may stand for a built-in policy as well as for the policy that hides it.
        let named: Vec<Arc<ManagedPolicy>> = edit
            .attached_to(find(edit, self.kind, self.name)?)
            .filter(|policy| policy.name.eq_ignore_ascii_case(name))
            .cloned()
            .collect();
        for policy in &named {
            self.require(edit, "Detach", &edit.policy_arn(policy))?;
            edit.detach_policy(self.kind, self.name, &policy.reference())?;
        }
        Ok(!named.is_empty())
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Association {
    policies: Vec<String>,
    #[serde(default)]
    user: String,
    #[serde(default)]
    group: String,
}

/// The direction of a change to attachments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Attach,
    Detach,
}

/// Attaches policies to a user or a group, or detaches them.
pub(super) async fn associate(call: &Call<'_>, direction: Direction) -> Result<Value, ApiError> {
    let request: Association = call.document()?;
    let holder = match (request.user.as_str(), request.group.as_str()) {
        (name, "") if !name.is_empty() => Holder { call, kind: User, name },
        ("", name) if !name.is_empty() => Holder { call, kind: Group, name },
        _ => return Err(ApiError::invalid("the request must name either a user or a group")),
    };
    audit::resource(holder.name);
    audit::parameter("policies", &request.policies.join(","));
    if request.policies.is_empty() {
        return Err(ApiError::invalid("the request must name at least one policy"));
    }
    call.change(|edit| {
        let mut changed = Vec::new();
        for name in &request.policies {
            let is_change = match direction {
                Direction::Attach => holder.attach(edit, name)?,
                Direction::Detach => holder.detach(edit, name)?,
            };
            changed.extend(is_change.then_some(name));
        }
        if changed.is_empty() {
            // `mc` treats this code as a success, and older init scripts search for this text.
            let message = "The specified policy change is already in effect. (Specified policy \
                           update has no net effect)";
            return Err(ApiError::new(Code::NoChange, message));
        }
        let field = match direction {
            Direction::Attach => "policiesAttached",
            Direction::Detach => "policiesDetached",
        };
        Ok(json!({ field: changed, "updatedAt": dates::iso(edit.now()) }))
    })
    .await
}

/// Replaces all managed policies of a user or a group, for `mc admin policy set` of older clients.
pub(super) async fn replace(call: &Call<'_>) -> Result<(), ApiError> {
    let kind = match call.parameter("isGroup")? {
        "true" => Group,
        "false" => User,
        _ => return Err(ApiError::invalid("the parameter 'isGroup' must be 'true' or 'false'")),
    };
    let holder = Holder { call, kind, name: call.subject("userOrGroup")? };
    let names = call.query.get("policyName");
    let names = names.ok_or_else(|| ApiError::invalid("the parameter 'policyName' is missing"))?;
    let wanted: Vec<&str> = names.split(',').map(str::trim).filter(|it| !it.is_empty()).collect();
    call.change(|edit| {
        let current = policy_names(edit, find(edit, kind, holder.name)?);
        let unwanted = current.into_iter().filter(|name| !wanted.contains(name));
        let unwanted: Vec<String> = unwanted.map(str::to_owned).collect();
        for name in &unwanted {
            holder.detach(edit, name)?;
        }
        wanted.iter().try_for_each(|name| holder.attach(edit, name).map(drop))
    })
    .await
}

/// Returns the policies of the named users and groups, and the holders of the named policies. A
/// request without names returns the holders of all attached policies.
pub(super) fn entities(call: &Call<'_>, now: UnixMillis) -> Result<Value, ApiError> {
    let account = call.account()?;
    call.require("ListEntitiesForPolicy", &account.arn("policy/"))?;
    let named = |kind: IdentityKind| {
        let names: BTreeSet<&str> = call.parameters(kind.noun()).into_iter().collect();
        let all = account.identities(kind).cloned();
        all.filter(|identity| names.contains(identity.name.as_str())).collect::<Vec<_>>()
    };
    let group_mappings = |groups: &[Arc<Identity>]| {
        let holders = groups.iter().filter(|group| !group.attached.is_empty());
        let mapping = |group: &Arc<Identity>| json!({ "group": group.name, "policies": policy_names(&account, group) });
        holders.map(mapping).collect::<Vec<_>>()
    };
    let mut user_mappings = Vec::new();
    for user in named(User) {
        let policies = policy_names(&account, &user);
        let inherited = group_mappings(&account.groups_of(&user).cloned().collect::<Vec<_>>());
        if !policies.is_empty() || !inherited.is_empty() {
            user_mappings.push(
                json!({ "user": user.name, "policies": policies, "memberOfMappings": inherited }),
            );
        }
    }
    let policies = call.parameters("policy");
    let is_unfiltered =
        ["user", "group", "policy"].iter().all(|name| call.parameters(name).is_empty());
    Ok(json!({
        "timestamp": dates::iso(now),
        "userMappings": user_mappings,
        "groupMappings": group_mappings(&named(Group)),
        "policyMappings": policy_mappings(&account, |name| is_unfiltered || policies.contains(&name)),
    }))
}

fn policy_mappings<'a>(account: &'a Account, is_wanted: impl Fn(&'a str) -> bool) -> Vec<Value> {
    let mut holders: BTreeMap<&str, (Vec<&str>, Vec<&str>)> = BTreeMap::new();
    for identity in account.identities(User).chain(account.identities(Group)) {
        for policy in policy_names(account, identity) {
            let (users, groups) = holders.entry(policy).or_default();
            let names = if identity.kind == User { users } else { groups };
            names.push(&identity.name);
        }
    }
    let wanted = holders.into_iter().filter(|(policy, _)| is_wanted(policy));
    wanted
        .map(|(policy, (users, groups))| {
            json!({ "policy": policy, "users": users, "groups": groups })
        })
        .collect()
}

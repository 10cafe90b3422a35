//! The conversion of an export into an import request, and the removal of entities from a request.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::iam_import::{
    IamImportRequest, ImportedGroup, ImportedKey, ImportedKind, ImportedPolicy, ImportedUser,
    RejectedEntity,
};
use quorate_base::types::{SortedMap, SortedSet};
use quorate_network::signature::dates;
use quorate_registry::identities::{Account, IdentityKind};

use quorate_minio::iam_export::{
    BUILT_IN, Export, Mapping, ServiceAccount, Status, is_blank_policy,
};

/// The entities to import, and those that cannot be imported.
pub struct IamPlan {
    /// The entities to import.
    pub request: IamImportRequest,
    /// The entities that cannot be imported.
    pub skipped: Vec<RejectedEntity>,
    /// The policies whose holders get the built-in one if they are rejected.
    defaults: Vec<String>,
}

impl IamPlan {
    /// Converts an export. The service accounts of `minio_root` become root keys.
    pub fn new(export: &Export, minio_root: &str) -> Self {
        let (request, skipped, defaults) = <_>::default();
        let mut plan = Self { request, skipped, defaults };
        for (name, document) in export.policies.iter().filter(|(name, it)| !is_built_in(name, it)) {
            let policy = ImportedPolicy { name: name.clone(), document: document.to_string() };
            plan.request.policies.push(policy);
        }
        let mut memberships: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (name, group) in &export.groups {
            for member in group.members.iter().flatten() {
                memberships.entry(member.as_str()).or_default().push(name.clone());
            }
            plan.request.groups.push(ImportedGroup {
                name: name.clone(),
                enabled: group.status == Status::Enabled,
                policies: attached(export, export.group_policies.get(name)),
            });
        }
        for (name, user) in &export.users {
            plan.request.users.push(ImportedUser {
                name: name.clone(),
                secret_access_key: user.secret_key.clone(),
                enabled: user.status == Status::Enabled,
                policies: attached(export, export.user_policies.get(name)),
                groups: memberships.remove(name.as_str()).unwrap_or_default(),
            });
        }
        for (id, account) in &export.service_accounts {
            match convert_key(export, minio_root, id, account) {
                Ok(key) => plan.request.access_keys.push(key),
                Err(reason) => plan.skipped.push(entity(ImportedKind::AccessKey, id, reason)),
            }
        }
        let users = export.user_policies.iter().chain(&export.external_user_policies);
        let users = users.filter(|(name, _)| !export.users.contains_key(*name));
        let groups =
            export.group_policies.iter().filter(|(it, _)| !export.groups.contains_key(*it));
        let external = users
            .map(|mapping| (ImportedKind::User, mapping))
            .chain(groups.map(|mapping| (ImportedKind::Group, mapping)));
        for (kind, (name, mapping)) in external.filter(|(_, (_, it))| !it.policy.is_empty()) {
            let reason = format!(
                "it belongs to an external identity provider, and has the policies {}",
                mapping.policy
            );
            plan.skipped.push(entity(kind, name, reason));
        }
        plan
    }

    /// Adds those attached default policies that allow more in MinIO's dialect than the built-in ones.
    pub fn add_defaults(&mut self, export: &Export) {
        let IamImportRequest { users, groups, policies, .. } = &mut self.request;
        let held = users.iter().map(|it| &it.policies).chain(groups.iter().map(|it| &it.policies));
        for (name, document) in &export.policies {
            if matches!(name.as_str(), "readonly" | "writeonly")
                && is_built_in(name, document)
                && held.clone().any(|it| it.contains(name))
            {
                policies
                    .push(ImportedPolicy { name: name.clone(), document: document.to_string() });
                self.defaults.push(name.clone());
            }
        }
    }

    /// Lists those of the `new` entities that the source no longer has, but `account` has. Each is either left
    /// from an interrupted import or the cluster's own, so only an operator can decide about it.
    pub fn report_orphans(&mut self, new: &[(ImportedKind, String)], account: &Account) {
        let IamImportRequest { policies, groups, users, access_keys, .. } = &self.request;
        for (kind, name) in new {
            let is_orphan = match kind {
                ImportedKind::Policy => {
                    policies.iter().all(|it| it.name != *name)
                        && account.policy_by_name(name).is_ok_and(|it| !it.is_builtin)
                }
                ImportedKind::Group => {
                    groups.iter().all(|it| it.name != *name)
                        && account.identity(IdentityKind::Group, name).is_ok()
                }
                ImportedKind::User => {
                    users.iter().all(|it| it.name != *name)
                        && account.identity(IdentityKind::User, name).is_ok()
                }
                ImportedKind::AccessKey => {
                    access_keys.iter().all(|it| it.access_key_id != *name)
                        && account.key(name).is_ok()
                }
            };
            let reason = "the cluster has one with this name, which may be an outdated copy; \
                          delete it unless you created it";
            self.skipped.extend(is_orphan.then(|| entity(*kind, name, reason.to_owned())));
        }
    }

    /// Removes the entities that are not `selected`, except for the disabled root keys, and the defaults that
    /// `account` lacks.
    pub fn select(&mut self, selected: &[(ImportedKind, String)], account: &Account) {
        self.defaults.retain(|name| account.policy_by_name(name).is_ok_and(|it| it.is_builtin));
        let has = |kind, name: &str| selected.iter().any(|it| it.0 == kind && it.1 == name);
        let IamImportRequest { policies, groups, users, access_keys, .. } = &mut self.request;
        policies
            .retain(|it| has(ImportedKind::Policy, &it.name) || self.defaults.contains(&it.name));
        groups.retain(|it| has(ImportedKind::Group, &it.name));
        users.retain(|it| has(ImportedKind::User, &it.name));
        access_keys.retain(|it| {
            has(ImportedKind::AccessKey, &it.access_key_id) || (it.user.is_none() && !it.enabled)
        });
    }

    /// Removes the rejected entities from the request, together with all that depend on them.
    pub fn skip(&mut self, rejected: Vec<RejectedEntity>) {
        use ImportedKind::{AccessKey, Group, Policy, User};

        let reasons: SortedMap<(ImportedKind, String), String> =
            rejected.into_iter().map(|it| ((it.kind, it.name), it.reason)).collect();
        let mut removed: BTreeSet<(ImportedKind, String)> = BTreeSet::new();
        let Self { request, skipped, defaults } = self;
        let mut keep = |kind: ImportedKind, name: &str, needs: &[(ImportedKind, &[String])]| {
            let key = (kind, name.to_owned());
            let mut needed = needs
                .iter()
                .flat_map(|&(kind, names)| names.iter().map(move |name| (kind, name.clone())));
            let reason = match needed.find(|dependency| removed.contains(dependency)) {
                Some((kind, name)) => format!("it depends on the {} '{name}'", kind.noun()),
                None => match reasons.get(&key) {
                    Some(reason) => reason.clone(),
                    None => return true,
                },
            };
            skipped.push(entity(kind, name, reason));
            removed.extend((kind != Policy || !defaults.contains(&key.1)).then_some(key));
            false
        };
        request.policies.retain(|it| keep(Policy, &it.name, &[]));
        request.groups.retain(|it| keep(Group, &it.name, &[(Policy, it.policies.as_slice())]));
        request.users.retain(|it| {
            keep(User, &it.name, &[(Policy, it.policies.as_slice()), (Group, it.groups.as_slice())])
        });
        request
            .access_keys
            .retain(|it| keep(AccessKey, &it.access_key_id, &[(User, it.user.as_slice())]));
    }
}

fn entity(kind: ImportedKind, name: &str, reason: String) -> RejectedEntity {
    RejectedEntity { kind, name: name.to_owned(), reason }
}

/// Returns the policies of a mapping. A name without a policy has no effect in MinIO, so it is
/// omitted; it could otherwise attach an unrelated policy of the account.
fn attached(export: &Export, mapping: Option<&Mapping>) -> Vec<String> {
    let names = mapping.into_iter().flat_map(|mapping| mapping.policy.split(',')).map(str::trim);
    names.filter(|name| export.policies.contains_key(*name)).map(str::to_owned).collect()
}

/// Returns whether `document` is the unchanged default policy of this name.
fn is_built_in(name: &str, document: &Value) -> bool {
    let Some((_, expected)) = BUILT_IN.iter().find(|(it, _)| *it == name) else { return false };
    let mut actions = SortedSet::new();
    for statement in document["Statement"].as_array().into_iter().flatten() {
        let is_plain = |(field, value): (&String, &Value)| match field.as_str() {
            "Effect" => value == "Allow",
            "Resource" => *value == serde_json::json!(["arn:aws:s3:::*"]),
            "Action" => value.is_array(),
            other => other == "Sid",
        };
        if !statement.as_object().is_some_and(|fields| fields.iter().all(is_plain)) {
            return false;
        }
        actions.extend(statement["Action"].as_array().into_iter().flatten().map(Value::as_str));
    }
    actions.into_iter().eq(expected.iter().copied().map(Some))
}

fn convert_key(
    export: &Export,
    minio_root: &str,
    id: &str,
    account: &ServiceAccount,
) -> Result<ImportedKey, String> {
    let parent = &account.parent;
    if account.is_external() {
        return Err(format!("its parent '{parent}' belongs to an external identity provider"));
    }
    let user = export.users.contains_key(parent).then(|| parent.clone());
    if user.is_none() && parent != minio_root {
        return Err(format!(
            "its parent '{parent}' is not a user of the export; if that is MinIO's root user, pass \
             the name to --minio-root"
        ));
    }
    let policy = account.session_policy.as_ref();
    if policy.is_none() && account.claims["sa-policy"] == "embedded-policy" {
        return Err("it is restricted by a policy that the export does not contain".to_owned());
    }
    let seconds = account.expiration.as_deref().map_or(Some(0), dates::parse_iso);
    let seconds = seconds.ok_or("its expiration is not a valid date")?;
    // MinIO writes the Unix epoch or the year 1 for a key that never expires.
    let expires = u64::try_from(seconds).ok().filter(|&seconds| seconds > 0);
    Ok(ImportedKey {
        access_key_id: id.to_owned(),
        secret_access_key: account.secret_key.clone(),
        user,
        enabled: account.status == Status::Enabled,
        policy: policy.filter(|policy| !is_blank_policy(policy)).map(Value::to_string),
        expires_unix_ms: expires.map(|seconds| seconds.saturating_mul(1_000)),
        name: account.name.clone(),
        description: account.description.clone(),
    })
}

impl ImportedKind {
    /// Returns MinIO's term for the kind.
    #[must_use]
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Group => "group",
            Self::User => "user",
            Self::AccessKey => "service account",
        }
    }
}

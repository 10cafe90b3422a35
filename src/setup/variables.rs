//! The buckets and webhooks that a node's variables declare. They follow the rules of a setup file, and
//! have their own history.

use serde_json::{Value, json};

use quorate_base::env::log;
use quorate_registry::settings::Ownership;
use quorate_registry::{BucketName, OwnerId, Target, TargetKind};

use super::buckets::state_of;
use super::error::SetupError;
use super::file::Declaration;
use super::history::History;
use super::plan::DISABLED;
use super::policies::PublicAccess;
use super::render::public_access;
use super::schema::{Fields, Kind, State};
use super::scope::Scope;

/// The declarations in a node's variables.
pub struct Variables {
    /// The account of the root credential.
    pub owner: OwnerId,
    /// The initial buckets, which already exist, with their access for anonymous clients.
    pub buckets: Vec<(BucketName, Option<PublicAccess>)>,
    /// The webhooks that are switched on.
    pub webhooks: Vec<Target>,
    /// The names of the webhooks that are switched off.
    pub disabled_webhooks: Vec<String>,
}

fn bucket_fields(name: &str, access: Option<PublicAccess>) -> Fields {
    let Some(access) = access else { return Fields::new() };
    let mut fields = Fields::from([
        ("policy", access.policy(name).into()),
        ("block_public_access", Value::Null),
    ]);
    if access.writes() {
        fields.insert("ownership", json!(Ownership::BucketOwnerEnforced));
    }
    fields
}

impl Variables {
    /// Returns the equivalent file, without the names that belong to something else in the cluster.
    pub(super) fn declaration(&self, scope: &Scope<'_>) -> Declaration {
        let mut state = State::new();
        for (name, access) in &self.buckets {
            state.insert(Kind::Bucket.named(name.as_str()), bucket_fields(name.as_str(), *access));
        }
        for name in &self.disabled_webhooks {
            state.insert(Kind::Target.named(name), Fields::from([(DISABLED, true.into())]));
        }
        for Target { name, url, auth_token, .. } in &self.webhooks {
            let (url, token) = (url.expose().into(), json!(auth_token));
            let fields = [("url", url), ("auth_token", token), (DISABLED, Value::Null)];
            state.insert(Kind::Target.named(name), Fields::from(fields));
        }
        let (mut file, registry) = (Declaration::of_state(state), scope.registry());
        file.state.retain(|entity, fields| {
            let name = entity.name.as_str();
            match (entity.kind, registry.target(name)) {
                (Kind::Bucket, _) => registry.bucket(name).is_some_and(|it| it.owner == self.owner),
                (_, Some(target)) if target.kind() != TargetKind::Webhook => {
                    log::warn!(
                        name,
                        "ignored the MINIO_NOTIFY variables of a target that is no webhook"
                    );
                    false
                }
                (_, stored) => stored.is_some() || fields.contains_key("url"),
            }
        });
        file
    }
}

/// Attributes to the variables the policies with which they created buckets before they had a history.
/// Only they and setup files write the exact text of those policies.
pub(super) fn adopt_policies(
    scope: &Scope<'_>,
    file: &Declaration,
    history: &mut History,
) -> Result<(), SetupError> {
    // Another site's variables may have created the bucket.
    if scope.registry().has_sites() {
        return Ok(());
    }
    let unknown = file.state.keys().filter(|it| history.local(it, "").is_none());
    for (entity, fields) in scope.state(unknown.cloned().collect())? {
        if let Some(policy) = fields.get("policy")
            && public_access(&entity, "policy", policy).is_some()
            && let Some(bucket) = scope.registry().bucket(&entity.name)
            // The console writes the same statements with their keys in another order.
            && state_of(scope.registry(), &bucket).policy.as_deref() == policy.as_str()
            && !history.is_declared_by_peer(&entity, "policy")
        {
            history.record(&entity, "policy", policy);
        }
    }
    Ok(())
}

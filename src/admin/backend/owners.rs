//! The resources of bucket owners, from which the admin API describes credentials.

use std::collections::BTreeMap;

use crate::admin_api::{GrantInfo, KeyCreated, KeyInfo};
use quorate_registry::settings::Quota;
use quorate_registry::{Credential, OwnerId};

use super::control::AdminBackend;

/// The buckets, grants and quota of each bucket owner.
#[derive(Default)]
pub(super) struct OwnerResources {
    pub(super) buckets: BTreeMap<OwnerId, Vec<String>>,
    pub(super) grants: BTreeMap<OwnerId, Vec<GrantInfo>>,
    pub(super) quotas: BTreeMap<OwnerId, Quota>,
}

impl OwnerResources {
    pub(super) fn key_info(&self, credential: &Credential) -> KeyInfo {
        let quota = self.quotas.get(&credential.owner).copied().unwrap_or_default();
        KeyInfo {
            access_key_id: credential.access_key_id.clone(),
            owner_id: credential.owner.0.clone(),
            name: credential.name.clone(),
            created_unix_ms: credential.created.0,
            buckets: self.buckets.get(&credential.owner).cloned().unwrap_or_default(),
            grants: self.grants.get(&credential.owner).cloned().unwrap_or_default(),
            quota,
        }
    }
}

/// Describes a credential that was just created or rotated, including its secret.
pub(super) fn with_secret(credential: &Credential) -> KeyCreated {
    KeyCreated {
        access_key_id: credential.access_key_id.clone(),
        secret_access_key: credential.secret_access_key.clone(),
        owner_id: credential.owner.0.clone(),
        name: credential.name.clone(),
    }
}

impl AdminBackend {
    pub(super) fn owner_resources(&self) -> OwnerResources {
        let mut all = OwnerResources::default();
        for credential in self.node.registry.credentials() {
            if let Some((_, quota)) = self.node.registry.quota_of(&credential.owner) {
                all.quotas.insert(credential.owner.clone(), quota);
            }
        }
        for bucket in self.node.registry.buckets() {
            let owned = all.buckets.entry(bucket.owner.clone()).or_default();
            owned.push(bucket.name.to_string());
            for grant in self.grants(&bucket) {
                all.grants.entry(OwnerId(grant.owner_id.clone())).or_default().push(grant);
            }
        }
        all
    }
}

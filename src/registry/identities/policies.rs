//! Changes to inline policies, managed policies and attachments.
//!
//! Every method that names an identity or a policy fails with [`IamError::NoSuchEntity`] if it does
//! not exist. A built-in policy cannot be changed.

use std::sync::Arc;

use crate::settings::policy::IdentityPolicy;

use super::account::{IdentityKind, InlinePolicy, ManagedPolicy, PolicyId, PolicyVersion, TagMap};
use super::edit::AccountEdit;
use super::error::IamError;
use super::limits::{POLICIES_MAX, POLICIES_PER_IDENTITY_MAX, POLICY_VERSIONS_MAX};
use super::names::{check_description, check_minio_name, check_name, check_path, check_tags};

const NAME_LENGTH_MAX: usize = 128;

impl AccountEdit<'_> {
    /// Creates or replaces an inline policy of the identity `holder`.
    ///
    /// # Errors
    /// Returns an error if the name is invalid, or if the identity has too many inline policies.
    pub fn put_inline_policy(
        &mut self,
        kind: IdentityKind,
        holder: &str,
        name: &str,
        document: IdentityPolicy,
    ) -> Result<(), IamError> {
        check_name("policy", name, NAME_LENGTH_MAX)?;
        let inline = &mut self.identity_mut(kind, holder)?.inline;
        inline.remove(&name.to_ascii_lowercase());
        let items = format!("inline policies for a {}", kind.noun());
        IamError::check_room(inline.len(), POLICIES_PER_IDENTITY_MAX, &items)?;
        inline.insert(name.to_ascii_lowercase(), InlinePolicy { name: name.to_owned(), document });
        Ok(())
    }

    /// Deletes an inline policy of the identity `holder`.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn delete_inline_policy(
        &mut self,
        kind: IdentityKind,
        holder: &str,
        name: &str,
    ) -> Result<(), IamError> {
        let removed = self.identity_mut(kind, holder)?.inline.remove(&name.to_ascii_lowercase());
        removed.map(drop).ok_or_else(|| IamError::missing("policy", name))
    }

    /// Attaches a managed policy to the identity `holder`, unless it is attached already.
    ///
    /// # Errors
    /// Returns [`IamError::LimitExceeded`] if the identity has too many managed policies.
    pub fn attach_policy(
        &mut self,
        kind: IdentityKind,
        holder: &str,
        policy: &PolicyId,
    ) -> Result<(), IamError> {
        let reference = self.policy(policy)?.reference();
        let attached = &mut self.identity_mut(kind, holder)?.attached;
        attached.remove(&reference);
        let items = format!("managed policies for a {}", kind.noun());
        IamError::check_room(attached.len(), POLICIES_PER_IDENTITY_MAX, &items)?;
        attached.insert(reference);
        Ok(())
    }

    /// Detaches a managed policy from the identity `holder`.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the policy is not attached.
    pub fn detach_policy(
        &mut self,
        kind: IdentityKind,
        holder: &str,
        policy: &PolicyId,
    ) -> Result<(), IamError> {
        let (PolicyId::Builtin(name) | PolicyId::Custom(name)) = policy;
        match self.identity_mut(kind, holder)?.attached.remove(policy) {
            true => Ok(()),
            false => Err(IamError::NoSuchEntity(format!(
                "The policy {name} is not attached to the {} {holder}.",
                kind.noun()
            ))),
        }
    }

    /// Creates a managed policy with one version.
    ///
    /// # Errors
    /// Returns an error if a value is invalid, the name is in use, or the account is full.
    pub fn create_policy(
        &mut self,
        name: &str,
        path: &str,
        description: &str,
        document: IdentityPolicy,
    ) -> Result<Arc<ManagedPolicy>, IamError> {
        check_name("policy", name, NAME_LENGTH_MAX)?;
        self.insert_policy(name, path, description, document)
    }

    fn insert_policy(
        &mut self,
        name: &str,
        path: &str,
        description: &str,
        document: IdentityPolicy,
    ) -> Result<Arc<ManagedPolicy>, IamError> {
        check_path(path)?;
        check_description(description)?;
        if self.account.policies.contains_key(&name.to_ascii_lowercase()) {
            return Err(IamError::exists("policy", name));
        }
        IamError::check_room(self.account.policies.len(), POLICIES_MAX, "policies in an account")?;
        let policy = Arc::new(ManagedPolicy {
            id: self.new_id("ANPA"),
            name: name.to_owned(),
            path: path.to_owned(),
            description: description.to_owned(),
            created: self.now,
            tags: TagMap::new(),
            versions: vec![PolicyVersion { number: 1, created: self.now, document }],
            default_version: 1,
            last_version: 1,
            is_builtin: false,
        });
        self.account.policies.insert(name.to_ascii_lowercase(), Arc::clone(&policy));
        Ok(policy)
    }

    /// Creates a managed policy, or makes `document` the only version of an existing one. The name
    /// follows the wider rules of MinIO.
    ///
    /// # Errors
    /// See [`AccountEdit::create_policy`].
    pub fn put_policy(&mut self, name: &str, document: IdentityPolicy) -> Result<(), IamError> {
        let reference = PolicyId::Custom(name.to_ascii_lowercase());
        let Ok(policy) = self.policy_mut(&reference) else {
            check_minio_name("policy", name)?;
            return self.insert_policy(name, "/", "", document).map(drop);
        };
        policy.versions.clear();
        let number = self.create_policy_version(&reference, document)?.number;
        self.set_default_version(&reference, number)
    }

    fn policy_mut(&mut self, policy: &PolicyId) -> Result<&mut ManagedPolicy, IamError> {
        match policy {
            PolicyId::Builtin(name) => Err(IamError::AccessDenied(format!(
                "The policy {name} is built in, so it cannot be changed or deleted."
            ))),
            PolicyId::Custom(name) => {
                let found = self.account.policies.get_mut(name).map(Arc::make_mut);
                found.ok_or_else(|| IamError::missing("policy", name))
            }
        }
    }

    /// Adds a version to a managed policy. The default version does not change.
    ///
    /// # Errors
    /// Returns [`IamError::LimitExceeded`] if the policy has too many versions.
    pub fn create_policy_version(
        &mut self,
        policy: &PolicyId,
        document: IdentityPolicy,
    ) -> Result<PolicyVersion, IamError> {
        let created = self.now;
        let policy = self.policy_mut(policy)?;
        IamError::check_room(policy.versions.len(), POLICY_VERSIONS_MAX, "versions of a policy")?;
        policy.last_version = policy.last_version.saturating_add(1);
        let version = PolicyVersion { number: policy.last_version, created, document };
        policy.versions.push(version.clone());
        Ok(version)
    }

    /// Selects the version of a managed policy that is in effect.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the version does not exist.
    pub fn set_default_version(&mut self, policy: &PolicyId, number: u32) -> Result<(), IamError> {
        let policy = self.policy_mut(policy)?;
        policy.default_version = policy.version(number)?.number;
        Ok(())
    }

    /// Deletes a version of a managed policy.
    ///
    /// # Errors
    /// Returns [`IamError::DeleteConflict`] for the default version.
    pub fn delete_policy_version(
        &mut self,
        policy: &PolicyId,
        number: u32,
    ) -> Result<(), IamError> {
        let policy = self.policy_mut(policy)?;
        if policy.version(number)?.number == policy.default_version {
            let reason =
                format!("Cannot delete the default version of the policy {}.", policy.name);
            return Err(IamError::DeleteConflict(reason));
        }
        policy.versions.retain(|version| version.number != number);
        Ok(())
    }

    /// Replaces all tags of a managed policy.
    ///
    /// # Errors
    /// Returns an error if a tag is invalid, or if there are too many.
    pub fn set_policy_tags(&mut self, policy: &PolicyId, tags: TagMap) -> Result<(), IamError> {
        check_tags(&tags)?;
        self.policy_mut(policy)?.tags = tags;
        Ok(())
    }

    /// Deletes a managed policy with all its versions.
    ///
    /// # Errors
    /// Returns [`IamError::DeleteConflict`] if the policy is attached.
    pub fn delete_policy(&mut self, policy: &PolicyId) -> Result<(), IamError> {
        let name = self.policy_mut(policy)?.name.clone();
        let holders = self.holders_of(self.policy(policy)?).take(10);
        let holders: Vec<String> =
            holders.map(|it| format!("{} {}", it.kind.noun(), it.name)).collect();
        if !holders.is_empty() {
            return Err(IamError::DeleteConflict(format!(
                "Cannot delete the policy {name}. First detach it from: {}.",
                holders.join(", ")
            )));
        }
        self.account.policies.remove(&name.to_ascii_lowercase());
        Ok(())
    }
}

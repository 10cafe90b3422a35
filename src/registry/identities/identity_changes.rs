//! Changes to users, groups and roles.
//!
//! Every method that names an identity fails with [`IamError::NoSuchEntity`] if it does not exist.

use std::sync::Arc;

use super::account::{Account, Identity, IdentityKind, RoleSettings, TagMap};
use super::edit::AccountEdit;
use super::error::IamError;
use super::limits::{
    GROUPS_MAX, GROUPS_PER_USER_MAX, ROLE_SESSION_SECONDS_DEFAULT, ROLE_SESSION_SECONDS_MAX,
    ROLES_MAX, USERS_MAX,
};
use super::names::{check_description, check_minio_name, check_name, check_path, check_tags};

/// Maximum number of names that a user had before.
const FORMER_NAMES_MAX: usize = 50;

/// The properties of one kind of identity.
struct KindRules {
    id_prefix: &'static str,
    name_length_max: usize,
    count_max: usize,
}

const fn rules(kind: IdentityKind) -> KindRules {
    let (id_prefix, name_length_max, count_max) = match kind {
        IdentityKind::User => ("AIDA", 64, USERS_MAX),
        IdentityKind::Group => ("AGPA", 128, GROUPS_MAX),
        IdentityKind::Role => ("AROA", 64, ROLES_MAX),
    };
    KindRules { id_prefix, name_length_max, count_max }
}

impl Account {
    /// Describes what must be removed before an identity can be deleted, such as `access key QK…`.
    #[must_use]
    pub fn dependents_of(&self, identity: &Identity) -> Vec<String> {
        let inline = identity.inline.values().map(|it| format!("inline policy {}", it.name));
        let attached = self.attached_to(identity).map(|it| format!("attached policy {}", it.name));
        let groups = self.groups_of(identity).map(|it| format!("membership of group {}", it.name));
        let mut dependents: Vec<String> = inline.chain(attached).chain(groups).collect();
        match identity.kind {
            IdentityKind::User => dependents.extend(
                self.keys_of(Some(&identity.name)).map(|it| format!("access key {}", it.id)),
            ),
            IdentityKind::Group => {
                dependents.extend(self.members(identity).map(|it| format!("member {}", it.name)));
            }
            IdentityKind::Role => {}
        }
        dependents
    }
}

impl AccountEdit<'_> {
    pub(super) fn identity_mut(
        &mut self,
        kind: IdentityKind,
        name: &str,
    ) -> Result<&mut Identity, IamError> {
        let found = self.account.table_mut(kind).get_mut(&name.to_ascii_lowercase());
        found.map(Arc::make_mut).ok_or_else(|| IamError::missing(kind.noun(), name))
    }

    fn insert(&mut self, identity: Identity) -> Result<Arc<Identity>, IamError> {
        check_name(identity.kind.noun(), &identity.name, rules(identity.kind).name_length_max)?;
        self.insert_with_any_name(identity)
    }

    fn insert_with_any_name(&mut self, identity: Identity) -> Result<Arc<Identity>, IamError> {
        let (kind, name) = (identity.kind, &identity.name);
        check_path(&identity.path)?;
        if kind == IdentityKind::User && name.eq_ignore_ascii_case(self.root_name) {
            return Err(IamError::EntityAlreadyExists(format!(
                "The name {name} belongs to the root key of the account. Choose another name."
            )));
        }
        if self.identity(kind, name).is_ok() {
            return Err(IamError::exists(kind.noun(), name));
        }
        let items = format!("{}s in an account", kind.noun());
        IamError::check_room(self.table(kind).len(), rules(kind).count_max, &items)?;
        let identity = Arc::new(identity);
        self.account
            .table_mut(kind)
            .insert(identity.name.to_ascii_lowercase(), Arc::clone(&identity));
        Ok(identity)
    }

    fn new_identity(&self, kind: IdentityKind, name: &str, path: &str) -> Identity {
        Identity {
            kind,
            id: self.new_id(rules(kind).id_prefix),
            name: name.to_owned(),
            path: path.to_owned(),
            created: self.now,
            is_disabled: false,
            tags: <_>::default(),
            inline: <_>::default(),
            attached: <_>::default(),
            groups: <_>::default(),
            role: None,
            sessions_from: 0,
            former_names: <_>::default(),
        }
    }

    /// Creates a user without keys or rights. The default `path` is `/`.
    ///
    /// # Errors
    /// Returns an error if the name or path is invalid, the name is in use, or the account is full.
    pub fn create_user(&mut self, name: &str, path: &str) -> Result<Arc<Identity>, IamError> {
        self.insert(self.new_identity(IdentityKind::User, name, path))
    }

    /// Creates a group without members or rights.
    ///
    /// # Errors
    /// See [`AccountEdit::create_user`].
    pub fn create_group(&mut self, name: &str, path: &str) -> Result<Arc<Identity>, IamError> {
        self.insert(self.new_identity(IdentityKind::Group, name, path))
    }

    /// Creates a user or a group under the wider rules that MinIO has for names.
    ///
    /// # Errors
    /// See [`AccountEdit::create_user`].
    pub fn create_like_minio(&mut self, kind: IdentityKind, name: &str) -> Result<(), IamError> {
        check_minio_name(kind.noun(), name)?;
        self.insert_with_any_name(self.new_identity(kind, name, "/")).map(drop)
    }

    /// Creates a role without rights.
    ///
    /// # Errors
    /// See [`AccountEdit::create_user`] and [`AccountEdit::set_role_settings`].
    pub fn create_role(
        &mut self,
        name: &str,
        path: &str,
        settings: RoleSettings,
    ) -> Result<Arc<Identity>, IamError> {
        check_role_settings(&settings)?;
        self.insert(Identity {
            role: Some(settings),
            // A merge uses this revision to tell a deleted role from a new one.
            sessions_from: self.account.revision,
            ..self.new_identity(IdentityKind::Role, name, path)
        })
    }

    /// Replaces the trust policy, the description and the longest session of a role.
    ///
    /// # Errors
    /// Returns [`IamError::ValidationError`] if the description or the duration is invalid.
    pub fn set_role_settings(
        &mut self,
        name: &str,
        settings: RoleSettings,
    ) -> Result<(), IamError> {
        check_role_settings(&settings)?;
        self.identity_mut(IdentityKind::Role, name)?.role = Some(settings);
        Ok(())
    }

    /// Changes the name or the path of a user or a group. Its keys and memberships are kept.
    ///
    /// # Errors
    /// Returns an error if the new name or path is invalid, or if the name is in use.
    pub fn rename(
        &mut self,
        kind: IdentityKind,
        name: &str,
        new_name: Option<&str>,
        new_path: Option<&str>,
    ) -> Result<(), IamError> {
        let mut identity = Identity::clone(self.identity(kind, name)?);
        let old = name.to_ascii_lowercase();
        self.account.table_mut(kind).remove(&old);
        identity.name = new_name.map_or(identity.name, str::to_owned);
        identity.path = new_path.map_or(identity.path, str::to_owned);
        if kind == IdentityKind::User {
            identity.former_names.insert(old.clone());
            identity.former_names.remove(&identity.name.to_ascii_lowercase());
            let earlier = identity.former_names.len().saturating_sub(1);
            IamError::check_room(earlier, FORMER_NAMES_MAX, "former names of a user")?;
        }
        let inserted = match new_name {
            Some(_) => self.insert(identity)?,
            None => self.insert_with_any_name(identity)?,
        };
        let new = inserted.name.to_ascii_lowercase();
        self.redirect_references(kind, &old, Some(&new));
        Ok(())
    }

    /// Points the keys of a user, or the members of a group, at the name `new`, or removes them.
    fn redirect_references(&mut self, kind: IdentityKind, old: &str, new: Option<&str>) {
        let Account { users, keys, .. } = &mut self.account;
        match kind {
            IdentityKind::User => keys.retain(|_, key| {
                if key.user.as_deref() != Some(old) {
                    return true;
                }
                // A key without a user would be a root key, so it is never kept.
                let Some(new) = new else { return false };
                Arc::make_mut(key).user = Some(new.to_owned());
                true
            }),
            IdentityKind::Group => {
                for user in users.values_mut().filter(|user| user.groups.contains(old)) {
                    let groups = &mut Arc::make_mut(user).groups;
                    groups.remove(old);
                    groups.extend(new.map(str::to_owned));
                }
            }
            IdentityKind::Role => {}
        }
    }

    /// Deletes an identity that has no [dependents](Account::dependents_of).
    ///
    /// # Errors
    /// Returns [`IamError::DeleteConflict`] with the first dependents.
    pub fn delete_identity(&mut self, kind: IdentityKind, name: &str) -> Result<(), IamError> {
        let dependents = self.dependents_of(self.identity(kind, name)?);
        if !dependents.is_empty() {
            let listed: Vec<String> = dependents.into_iter().take(10).collect();
            return Err(IamError::DeleteConflict(format!(
                "Cannot delete the {} {name}. First remove: {}.",
                kind.noun(),
                listed.join(", ")
            )));
        }
        self.delete_identity_and_dependents(kind, name)
    }

    /// Deletes an identity together with its keys, inline policies, attachments and memberships.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn delete_identity_and_dependents(
        &mut self,
        kind: IdentityKind,
        name: &str,
    ) -> Result<(), IamError> {
        let lowercase = name.to_ascii_lowercase();
        let removed = self.account.table_mut(kind).remove(&lowercase);
        removed.ok_or_else(|| IamError::missing(kind.noun(), name))?;
        self.redirect_references(kind, &lowercase, None);
        Ok(())
    }

    /// Disables an identity, and revokes its sessions permanently.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn disable(&mut self, kind: IdentityKind, name: &str) -> Result<(), IamError> {
        self.identity_mut(kind, name)?.is_disabled = true;
        self.revoke_sessions(kind, name)
    }

    /// Enables an identity.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn enable(&mut self, kind: IdentityKind, name: &str) -> Result<(), IamError> {
        self.identity_mut(kind, name)?.is_disabled = false;
        Ok(())
    }

    /// Revokes the sessions of a user or a role that were issued before this change.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn revoke_sessions(&mut self, kind: IdentityKind, name: &str) -> Result<(), IamError> {
        let revision = self.account.revision;
        self.identity_mut(kind, name)?.sessions_from = revision;
        Ok(())
    }

    /// Replaces all tags of an identity.
    ///
    /// # Errors
    /// Returns an error if a tag is invalid, or if there are too many.
    pub fn set_tags(
        &mut self,
        kind: IdentityKind,
        name: &str,
        tags: TagMap,
    ) -> Result<(), IamError> {
        check_tags(&tags)?;
        self.identity_mut(kind, name)?.tags = tags;
        Ok(())
    }

    /// Adds a user to a group, unless the user is a member already.
    ///
    /// # Errors
    /// Returns [`IamError::LimitExceeded`] if the user is in too many groups.
    pub fn add_member(&mut self, group: &str, user: &str) -> Result<(), IamError> {
        let group = self.identity(IdentityKind::Group, group)?.name.to_ascii_lowercase();
        let groups = &mut self.identity_mut(IdentityKind::User, user)?.groups;
        groups.remove(&group);
        IamError::check_room(groups.len(), GROUPS_PER_USER_MAX, "groups for a user")?;
        groups.insert(group);
        Ok(())
    }

    /// Removes a user from a group, if the user is a member.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the user or the group does not exist.
    pub fn remove_member(&mut self, group: &str, user: &str) -> Result<(), IamError> {
        let group = self.identity(IdentityKind::Group, group)?.name.to_ascii_lowercase();
        self.identity_mut(IdentityKind::User, user)?.groups.remove(&group);
        Ok(())
    }
}

fn check_role_settings(settings: &RoleSettings) -> Result<(), IamError> {
    check_description(&settings.description)?;
    let (shortest, longest) = (ROLE_SESSION_SECONDS_DEFAULT, ROLE_SESSION_SECONDS_MAX);
    match (shortest..=longest).contains(&settings.max_session_seconds) {
        true => Ok(()),
        false => Err(IamError::ValidationError(format!(
            "The maximum session duration of a role must be {shortest} to {longest} seconds."
        ))),
    }
}

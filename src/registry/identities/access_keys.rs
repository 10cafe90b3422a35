//! Changes to the access keys of users, and to additional root keys.

use std::sync::Arc;

use crate::credentials::{check_credential, generate_credential};
use crate::settings::policy::IdentityPolicy;
use quorate_base::env::UnixMillis;

use super::account::{AccessKey, IdentityKind, Secret};
use super::edit::AccountEdit;
use super::error::IamError;
use super::limits::{KEY_BYTES_PER_USER_MAX, KEYS_PER_HOLDER_MAX};
use super::names::check_description;
use super::sessions::SESSION_KEY_PREFIX;

/// The properties of an access key that is to be created.
#[derive(Clone, Debug, Default)]
pub struct NewAccessKey {
    /// The name of the user, or `None` for a root key.
    pub user: Option<String>,
    /// The access key ID, or `None` to generate it.
    pub id: Option<String>,
    /// The secret, or `None` to generate it.
    pub secret: Option<Secret>,
    /// The time at which the key stops working.
    pub expires: Option<UnixMillis>,
    /// A policy that narrows the rights of the key.
    pub policy: Option<IdentityPolicy>,
    /// A name for people.
    pub name: String,
    /// A description for people.
    pub description: String,
}

impl AccountEdit<'_> {
    /// Creates an access key.
    ///
    /// # Errors
    /// Returns an error if the user does not exist or has too many keys, if a value is invalid, or if
    /// any account uses the ID.
    pub fn create_key(&mut self, new: NewAccessKey) -> Result<Arc<AccessKey>, IamError> {
        let NewAccessKey { user, id, secret, expires, policy, name, description } = new;
        if let Some(user) = &user {
            self.identity(IdentityKind::User, user)?;
        }
        let count = self.keys_of(user.as_deref()).count();
        IamError::check_room(count, KEYS_PER_HOLDER_MAX, "access keys for a user")?;
        let (random_id, random_secret) = generate_credential(self.entropy);
        let id = id.unwrap_or(random_id);
        if self.key(&id).is_ok() || (self.is_key_taken)(&id) {
            let reason = format!("The access key ID {id} is in use. Choose another ID.");
            return Err(IamError::EntityAlreadyExists(reason));
        }
        let key = AccessKey {
            id,
            secret: secret.unwrap_or(Secret(random_secret)),
            user: user.map(|name| name.to_ascii_lowercase()),
            created: self.now,
            is_disabled: false,
            expires,
            policy,
            name,
            description,
            // A deleted key may have had the same ID and secret.
            sessions_from: self.account.revision,
            disabled_by_user_at: None,
        };
        self.store_key(key)
    }

    fn store_key(&mut self, key: AccessKey) -> Result<Arc<AccessKey>, IamError> {
        check_key(&key)?;
        let key = Arc::new(key);
        self.account.keys.insert(key.id.clone(), Arc::clone(&key));
        let bytes = |key: &Arc<AccessKey>| {
            key.policy.as_ref().map_or(0, |it| it.text().len())
                + key.name.len()
                + key.description.len()
        };
        if key.user.is_some()
            && self.keys_of(key.user.as_deref()).map(bytes).sum::<usize>() > KEY_BYTES_PER_USER_MAX
        {
            return Err(IamError::LimitExceeded(format!(
                "The policies and descriptions of a user's access keys cannot exceed {} KiB.",
                KEY_BYTES_PER_USER_MAX >> 10
            )));
        }
        Ok(key)
    }

    /// Changes the secret, status, expiry, policy, name or description of an access key. Changes to its
    /// other fields are ignored. Disabling a key or changing its secret revokes its sessions.
    ///
    /// # Errors
    /// Returns an error if the account has no such key, or if a value is invalid.
    pub fn update_key(
        &mut self,
        id: &str,
        update: impl FnOnce(&mut AccessKey),
    ) -> Result<Arc<AccessKey>, IamError> {
        let old = Arc::clone(self.key(id)?);
        let mut key = AccessKey::clone(&old);
        update(&mut key);
        (key.id, key.user, key.created) = (old.id.clone(), old.user.clone(), old.created);
        if key.is_disabled || key.secret != old.secret {
            key.sessions_from = self.account.revision;
        }
        self.store_key(key)
    }

    /// Deletes an access key.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the account has no such key.
    pub fn delete_key(&mut self, id: &str) -> Result<(), IamError> {
        self.key(id)?;
        self.account.keys.remove(id);
        Ok(())
    }

    /// Records that a disabled key was disabled by its own user, who may therefore enable it again.
    pub fn attribute_status_to_user(&mut self, id: &str) {
        if let Some(key) = self.account.keys.get_mut(id).map(Arc::make_mut) {
            key.disabled_by_user_at = key.is_disabled.then_some(key.sessions_from);
        }
    }
}

fn check_key(key: &AccessKey) -> Result<(), IamError> {
    const SECRET_BYTES_MAX: usize = 256;
    let invalid =
        |reason: String| IamError::ValidationError(format!("Invalid access key: {reason}."));
    check_credential(&key.id, &key.secret.0).map_err(|error| invalid(error.to_string()))?;
    if key.secret.0.len() > SECRET_BYTES_MAX {
        return Err(invalid(format!("a secret must have at most {SECRET_BYTES_MAX} bytes")));
    }
    // The audit log could otherwise not tell such a key from a session.
    if key.id.starts_with(SESSION_KEY_PREFIX) {
        return Err(invalid(format!("the prefix {SESSION_KEY_PREFIX} is reserved for sessions")));
    }
    check_description(&key.name)?;
    check_description(&key.description)
}

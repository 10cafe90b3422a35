//! The account and the resource that a request's path selects, and the mapping of identity errors
//! to admin API errors.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::admin_api::{AdminError, DEFAULT_ACCOUNT, ErrorKind};
use crate::backend::AdminBackend;
use quorate_base::env::UnixMillis;
use quorate_registry::identities::{Account, AccountEdit, IamError};
use quorate_registry::{OwnerId, Registry, RegistryError};

use super::view::{Resource, View};

/// The target of a request below `/v1/accounts/{account}`.
pub(super) struct Target {
    pub(super) registry: Registry,
    pub(super) owner: OwnerId,
    now: UnixMillis,
    /// The path parameter `name`. It is empty in a request for a collection.
    pub(super) name: String,
}

/// Finds an account by its number, its owner ID, or the access key ID or name of its credential.
///
/// # Errors
/// Returns an error unless `selector` names exactly one account.
pub fn find_account(registry: &Registry, selector: &str) -> Result<OwnerId, AdminError> {
    let is_default = selector == DEFAULT_ACCOUNT;
    let owner = if is_default { Registry::root_account() } else { OwnerId(selector.to_owned()) };
    let credential = registry.credential_of(&owner).or_else(|| registry.credential(selector));
    let by_id = credential.map(|credential| credential.owner.clone());
    if let Some(owner) = registry.account_by_number(selector).or(by_id) {
        return Ok(owner);
    }
    let mut named = BTreeSet::new();
    for credential in registry.credentials() {
        if credential.name == selector && !is_default {
            named.insert(credential.owner.clone());
        }
    }
    let (kind, message) = match (named.pop_first(), registry.unready()) {
        (Some(owner), _) if named.is_empty() => return Ok(owner),
        (Some(_), _) => (
            ErrorKind::Invalid,
            format!("several credentials are named '{selector}'; select the account by its number"),
        ),
        (None, Some(reason)) => {
            return Err(AdminError::new(ErrorKind::Unavailable, reason).next("quorate status"));
        }
        (None, None) if is_default => (
            ErrorKind::NotFound,
            "the cluster has no root account; select an account with --account".to_owned(),
        ),
        (None, None) => (ErrorKind::NotFound, format!("account '{selector}' does not exist")),
    };
    Err(AdminError::new(kind, message).next("quorate key list"))
}

/// Converts an identity error to the error format of the admin API.
pub(super) fn admin_error(error: IamError) -> AdminError {
    let kind = match &error {
        IamError::NoSuchEntity(_) => ErrorKind::NotFound,
        IamError::EntityAlreadyExists(_)
        | IamError::DeleteConflict(_)
        | IamError::LimitExceeded(_) => ErrorKind::Conflict,
        IamError::Registry(RegistryError::Internal { .. }) => ErrorKind::Internal,
        IamError::Registry(_) => {
            let unavailable = AdminError::new(ErrorKind::Unavailable, error.to_string());
            return unavailable.next("quorate status");
        }
        _ => ErrorKind::Invalid,
    };
    AdminError::new(kind, error.to_string())
}

impl Target {
    /// Resolves the path parameters, which are the account and an optional name.
    pub(super) fn new(control: &AdminBackend, path: &[String]) -> Result<Self, AdminError> {
        let (registry, now) = control.identity_registry()?;
        let owner = find_account(&registry, path.first().map_or("", String::as_str))?;
        Ok(Self { registry, owner, now, name: path.get(1).cloned().unwrap_or_default() })
    }

    fn account(&self) -> Result<Arc<Account>, AdminError> {
        self.registry.account(&self.owner).map_err(admin_error)
    }

    /// Returns all resources of one type.
    pub(super) fn list<R: Resource>(&self) -> Result<Vec<R>, AdminError> {
        let account = self.account()?;
        Ok(R::list(&View::new(&account, self.now)))
    }

    /// Returns the resource that the path names.
    pub(super) fn get<R: Resource>(&self) -> Result<R, AdminError> {
        let account = self.account()?;
        R::get(&View::new(&account, self.now), &self.name).map_err(|_| {
            let (name, number) = (&self.name, account.number());
            let message = format!("{} '{name}' does not exist in account {number}", R::NOUN);
            let next = format!("quorate {} list --account {number}", R::COMMAND);
            AdminError::new(ErrorKind::NotFound, message).next(next)
        })
    }

    /// Changes the account atomically. `change` is called again after a conflict.
    pub(super) async fn change<T: Send>(
        &self,
        change: impl FnMut(&mut AccountEdit<'_>) -> Result<T, IamError> + Send,
    ) -> Result<T, IamError> {
        Box::pin(self.registry.change_account(&self.owner, change)).await
    }
}

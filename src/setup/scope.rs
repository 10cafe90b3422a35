//! The part of the registry that a setup file describes: one account, and the cluster's targets.

use std::sync::Arc;

use quorate_admin::admin_api::{AdminError, ErrorKind};
use quorate_admin::backend::find_account;
use quorate_catalog::Catalog;
use quorate_cluster::tables::Level;
use quorate_macros::boxed;
use quorate_registry::identities::{Account, IamError, IdentityKind};
use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::{OwnerId, Registry, RegistryError};
use quorate_sync::sites::Placements;

use super::bucket_state::BucketState;
use super::error::SetupError;
use super::history::{Digest, History};
use super::input::or_null;
use super::schema::{Entity, Fields, Kind, State};
use super::{Setup, buckets, grants, identities, targets};

/// The document with the history of the nodes' variables, which other sites do not share.
pub(super) const VARIABLES_DOCUMENT: &str = "local/setup-variables";

pub(super) struct Scope<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) placements: Option<&'a Placements>,
    pub(super) owner: OwnerId,
    /// The consistency level of a new bucket that declares none.
    pub(super) default_level: Level,
    /// Whether the history is that of the variables instead of the account's files.
    pub(super) is_of_variables: bool,
}

impl From<IamError> for SetupError {
    fn from(error: IamError) -> Self {
        match error {
            IamError::Registry(error) => error.into(),
            other => Self::without_line(other.to_string()),
        }
    }
}

impl<'a> Scope<'a> {
    /// Selects `account`, or else the root account, or else the only account.
    pub(super) fn new(
        setup: Setup<'a>,
        account: Option<&str>,
        default_level: Level,
    ) -> Result<Self, SetupError> {
        let registry = setup.catalog.registry();
        if let Some(reason) = registry.unready() {
            return Err(SetupError::Unavailable(reason));
        }
        let only = || <[_; 1]>::try_from(registry.credentials()).ok().map(|[only]| only);
        let owner = match account {
            Some(account) => {
                find_account(registry, account).map_err(|error: AdminError| match error.code {
                    ErrorKind::Unavailable => SetupError::Unavailable(error.message),
                    _ => SetupError::without_line(error.message),
                })?
            }
            None => {
                let credential = registry.credential_of(&Registry::root_account()).or_else(only);
                let missing =
                    "the cluster has no root credential; name an account from 'quorate key list'";
                credential.ok_or_else(|| SetupError::without_line(missing))?.owner.clone()
            }
        };
        Ok(Self::of_owner(setup, owner, default_level))
    }

    pub(super) fn of_owner(setup: Setup<'a>, owner: OwnerId, default_level: Level) -> Self {
        let Setup { catalog, placements } = setup;
        Self { catalog, placements, owner, default_level, is_of_variables: false }
    }

    pub(super) fn registry(&self) -> &'a Registry {
        self.catalog.registry()
    }

    pub(super) fn account(&self) -> Result<Arc<Account>, SetupError> {
        Ok(self.registry().account(&self.owner)?)
    }

    /// Returns the prefix of the documents in which clusters keep the history of this account.
    fn document_prefix(&self) -> String {
        format!("{}{}/", Registry::SETUP_DOCUMENT_PREFIX, AccountNumber::of(&self.owner.0))
    }

    pub(super) fn document_name(&self) -> Result<String, SetupError> {
        if self.is_of_variables {
            return Ok(VARIABLES_DOCUMENT.to_owned());
        }
        let layout = self.catalog.coordinator().layout().map_err(RegistryError::from)?;
        Ok(format!("{}{}", self.document_prefix(), layout.cluster()))
    }

    /// Returns this node's replica of the cluster's own history.
    pub(super) fn stored_history(&self) -> Result<Arc<History>, SetupError> {
        Ok(self.registry().document(&self.document_name()?)?.unwrap_or_default())
    }

    /// Returns a digest that changes with every edit of the account.
    pub(super) fn account_digest(&self) -> Result<Digest, SetupError> {
        Ok(Digest::of("", &serde_json::json!(*self.account()?)))
    }

    /// Returns the history against which a file is planned.
    pub(super) fn completed(&self, stored: &History) -> Result<History, SetupError> {
        let (own, mut history) = (self.document_name()?, History { lease: None, ..stored.clone() });
        for name in self.registry().document_names(&self.document_prefix()) {
            if self.is_of_variables {
                history.peers.extend(self.registry().document(&name).ok().flatten());
            } else if name != own {
                history.others.extend(self.registry().document(&name)?);
            }
        }
        if !self.is_of_variables {
            history.peers.extend(self.registry().document(VARIABLES_DOCUMENT).ok().flatten());
        }
        history.owner = Some(self.owner.clone());
        let layout = self.catalog.coordinator().layout().map_err(RegistryError::from)?;
        history.starts.retain(|id, _| id.parse().is_ok_and(|it| layout.member(it).is_some()));
        if history.pending.is_some() {
            history.settle(self.account_digest()?);
        }
        Ok(history)
    }

    /// Changes the history atomically, and returns its new value.
    #[boxed]
    pub(super) async fn change_history(
        &self,
        change: &mut (dyn FnMut(&mut History) -> Result<(), SetupError> + Send),
    ) -> Result<History, SetupError> {
        let change = |stored: &mut Option<History>| {
            let history = stored.get_or_insert_default();
            change(history).map(|()| history.clone())
        };
        self.registry().change_document(&self.document_name()?, change).await
    }

    /// Returns the fields that the cluster gives a new bucket in place of their defaults.
    pub(super) fn bucket_defaults(&self) -> Fields {
        let Ok(mut new) = BucketState::new(&Kind::Bucket.named("new")) else {
            return Fields::new();
        };
        self.registry().apply_bucket_defaults(&mut new.settings);
        ["ownership", "block_public_access"]
            .into_iter()
            .map(|it| (it, or_null(new.get(it))))
            .collect()
    }

    /// Returns the attachments and memberships in the account that only restrict.
    pub(super) fn restrictions(&self) -> Result<Vec<Digest>, SetupError> {
        if self.is_of_variables {
            return Ok(Vec::new());
        }
        let mut entities = identities::entities_of(&*self.account()?);
        entities.retain(|it| matches!(it.kind, Kind::Policy | Kind::Group));
        Ok(grants::restrictions(&self.state(entities)?))
    }

    /// Returns every entity that a file can declare.
    pub(super) fn entities(&self) -> Result<Vec<Entity>, SetupError> {
        let mut entities = identities::entities_of(&*self.account()?);
        entities.extend(
            self.registry().buckets().iter().map(|it| Kind::Bucket.named(it.name.as_str())),
        );
        entities.extend(self.registry().targets().iter().map(|it| Kind::Target.named(&it.name)));
        Ok(entities)
    }

    /// Returns those of `entities` that exist in this scope.
    pub(super) fn state(&self, entities: Vec<Entity>) -> Result<State, SetupError> {
        let has_identities = entities.iter().any(|it| it.kind >= Kind::Policy);
        let account = has_identities.then(|| self.account()).transpose()?;
        let read = |entity: Entity| {
            let fields = self.fields_of(account.as_deref(), &entity)?.into_iter();
            Some((entity, fields.map(|(field, value)| (field, or_null(value))).collect()))
        };
        Ok(entities.into_iter().filter_map(read).collect())
    }

    /// Returns the paths and descriptions of the access through declared entities that has no field.
    pub(super) fn undeclared_access(
        &self,
        declared: &State,
        history: &History,
    ) -> Result<Vec<(String, String)>, SetupError> {
        let (account, mut found) = (self.account()?, Vec::new());
        for entity in declared.keys() {
            if entity.kind == Kind::Bucket
                && let Some(bucket) = self.registry().bucket(&entity.name)
            {
                let access = buckets::access_without_field(&bucket).into_iter();
                found.extend(access.map(|(key, it)| (entity.path(key), it.to_owned())));
            }
            if let (Kind::User, Ok(user)) =
                (entity.kind, account.identity(IdentityKind::User, &entity.name))
            {
                let roles = account
                    .roles_naming(user)
                    .map(|it| format!("the role {} trusts this user", it.name));
                found.extend(roles.map(|reason| (entity.path("roles"), reason)));
            }
            for other in identities::dependents(&account, entity) {
                if !declared.contains_key(&other) && history.of(&other, "").current.is_none() {
                    let reason = format!("it has the access of {}", entity.path(""));
                    found.push((other.path(""), reason));
                }
            }
        }
        Ok(found)
    }

    fn fields_of(&self, account: Option<&Account>, entity: &Entity) -> Option<Fields> {
        let (registry, name) = (self.registry(), entity.name.as_str());
        match entity.kind {
            Kind::Target if registry.is_internal_target(name) => None,
            Kind::Target => {
                registry.target(name).map(|target| targets::fields_of(&target, &self.owner))
            }
            Kind::Bucket => {
                let bucket = registry.bucket(name).filter(|it| it.owner == self.owner)?;
                let state = buckets::state_of(registry, &bucket);
                Some(Kind::Bucket.fields().iter().map(|it| (it.name, state.get(it.name))).collect())
            }
            _ => identities::fields_of(account?, entity),
        }
    }
}

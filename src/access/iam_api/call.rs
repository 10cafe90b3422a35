//! An authenticated request, and the parameters with which it selects entities of an account.

use std::sync::Arc;

use quorate_registry::Principal;
use quorate_registry::identities::{
    Account, CallContext, IamError, Identity, IdentityKind, ManagedPolicy, OidcProvider,
    PrincipalKind,
};
use quorate_registry::settings::policy::IdentityPolicy;

use super::error::excerpt;
use super::params::Params;

/// The names of the parameters and elements that describe one kind of identity.
pub(super) struct WireNames {
    /// The element of one identity, such as `User`.
    pub(super) element: &'static str,
    /// The element of a list, such as `Users`.
    pub(super) list: &'static str,
    /// The parameter and element of the name, such as `UserName`.
    pub(super) name: &'static str,
    /// The element of the unique ID, such as `UserId`.
    pub(super) id: &'static str,
}

impl WireNames {
    /// Returns the names for `kind`.
    pub(super) const fn of(kind: IdentityKind) -> Self {
        let (element, list, name, id) = match kind {
            IdentityKind::User => ("User", "Users", "UserName", "UserId"),
            IdentityKind::Group => ("Group", "Groups", "GroupName", "GroupId"),
            IdentityKind::Role => ("Role", "Roles", "RoleName", "RoleId"),
        };
        Self { element, list, name, id }
    }
}

/// A request whose signature has been verified.
pub(super) struct Call<'a> {
    /// The parameters, all of which the action supports.
    pub(super) params: &'a Params,
    /// The caller.
    pub(super) principal: &'a Principal,
    /// The time, source address and transport, for policy conditions.
    pub(super) context: CallContext,
}

impl Call<'_> {
    /// Returns the value of `UserName`, `GroupName` or `RoleName`.
    pub(super) fn name(&self, kind: IdentityKind) -> Result<&str, IamError> {
        self.params.required(WireNames::of(kind).name)
    }

    /// Returns the path of a new entity.
    pub(super) fn path(&self) -> &str {
        self.params.get("Path").unwrap_or("/")
    }

    /// Returns whether `path` passes the `PathPrefix` filter of a listing.
    pub(super) fn lists_path(&self, path: &str) -> bool {
        path.starts_with(self.params.get("PathPrefix").unwrap_or("/"))
    }

    /// Returns the new name and the new path of a user or a group, if they change.
    pub(super) fn renaming(&self, kind: IdentityKind) -> (Option<&str>, Option<&str>) {
        let name = self.params.get(&format!("New{}", WireNames::of(kind).name));
        (name, self.params.get("NewPath"))
    }

    /// Returns the user, group or role that the request names.
    pub(super) fn identity<'a>(
        &self,
        account: &'a Account,
        kind: IdentityKind,
    ) -> Result<&'a Arc<Identity>, IamError> {
        account.identity(kind, self.name(kind)?)
    }

    /// Returns the value of `UserName`, which defaults to the calling user. The result is `None`
    /// only if the account's root calls without a name.
    pub(super) fn user_or_caller(&self) -> Result<Option<&str>, IamError> {
        match (self.params.get("UserName"), self.principal.kind()) {
            (None, PrincipalKind::Root) => Ok(None),
            (None, PrincipalKind::User) => Ok(Some(self.principal.name())),
            _ => self.name(IdentityKind::User).map(Some),
        }
    }

    /// Returns the managed policy that `PolicyArn` names.
    pub(super) fn policy<'a>(
        &self,
        account: &'a Account,
    ) -> Result<&'a Arc<ManagedPolicy>, IamError> {
        account.policy_by_arn(self.params.required("PolicyArn")?)
    }

    /// Returns the OIDC provider that `OpenIDConnectProviderArn` names.
    pub(super) fn provider<'a>(&self, account: &'a Account) -> Result<&'a OidcProvider, IamError> {
        let arn = self.params.required("OpenIDConnectProviderArn")?;
        let name = arn.strip_prefix(&account.arn("oidc-provider/")).ok_or_else(|| {
            IamError::NoSuchEntity(format!("The OIDC provider {} does not exist.", excerpt(arn)))
        })?;
        account.provider(name)
    }

    /// Parses `PolicyDocument` as an identity policy.
    pub(super) fn document(&self) -> Result<IdentityPolicy, IamError> {
        Ok(IdentityPolicy::parse(self.params.required("PolicyDocument")?)?)
    }

    /// Returns the error for an action that the caller may not perform, in the words of AWS.
    pub(super) fn denial(&self, action: &str, resource: &str) -> IamError {
        IamError::AccessDenied(format!(
            "User: {} is not authorized to perform: {action} on resource: {resource}",
            self.principal.arn()
        ))
    }
}

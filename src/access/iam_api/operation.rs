//! The description of an IAM or STS action, and the lookup of a request's action.

use quorate_registry::Registry;
use quorate_registry::identities::{Account, AccountEdit, IamError};

use super::call::Call;
use super::error::{Code, QueryError, excerpt};
use super::params::Params;
use super::resource::Resource;
use super::unsigned::{self, Unsigned};
use super::xml::Xml;
use super::{sts, table};

/// The service to which an action belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// Identity and Access Management.
    Iam,
    /// The Security Token Service.
    Sts,
}

impl Service {
    /// Returns the name of the service in signatures and in policy actions.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Iam => "iam",
            Self::Sts => "sts",
        }
    }

    /// Returns the XML namespace of the service's responses.
    pub(super) const fn namespace(self) -> &'static str {
        match self {
            Self::Iam => "https://iam.amazonaws.com/doc/2010-05-08/",
            Self::Sts => "https://sts.amazonaws.com/doc/2011-06-15/",
        }
    }

    const fn version(self) -> &'static str {
        match self {
            Self::Iam => "2010-05-08",
            Self::Sts => "2011-06-15",
        }
    }
}

/// The contents of a signed action's result element, or its error.
pub(super) type Outcome = Result<Xml, IamError>;

/// The code that runs an action.
#[derive(Clone, Copy)]
pub(super) enum Handler {
    /// An action that needs a signature.
    Signed(Signed),
    /// An STS action that needs no signature.
    Unsigned(Unsigned),
}

/// The code that runs a signed action.
#[derive(Clone, Copy)]
pub(super) enum Signed {
    /// An IAM action that reads the caller's account.
    Read(Resource, fn(&Account, &Call<'_>) -> Outcome),
    /// An IAM action that changes the caller's account. It runs again if another change wins the
    /// compare-and-swap.
    Change(Resource, fn(&mut AccountEdit<'_>, &Call<'_>) -> Outcome),
    /// An STS action, which authorizes the caller itself.
    Sts(fn(&Registry, &Call<'_>) -> Outcome),
}

/// An action of the IAM or STS API. Its policy action is `SERVICE:NAME`.
pub(super) struct Operation {
    /// The value of the `Action` parameter.
    pub(super) name: &'static str,
    /// The service for which the request must be signed.
    pub(super) service: Service,
    /// The supported parameters, in the notation of [`Params::check_supported`].
    pub(super) parameters: &'static [&'static str],
    /// The code that runs the action.
    pub(super) handler: Handler,
}

impl Operation {
    /// Describes an STS action that needs no signature.
    pub(super) const fn unsigned(
        name: &'static str,
        parameters: &'static [&'static str],
        action: Unsigned,
    ) -> Self {
        Self { name, service: Service::Sts, parameters, handler: Handler::Unsigned(action) }
    }

    /// Returns all supported actions.
    pub(super) fn all() -> impl Iterator<Item = &'static Self> {
        table::OPERATIONS.iter().chain(sts::OPERATIONS).chain(unsigned::OPERATIONS)
    }

    /// Returns the action that the `Action` and `Version` parameters select.
    pub(super) fn find(params: &Params) -> Result<&'static Self, QueryError> {
        let name = params.get("Action").ok_or_else(|| {
            QueryError::new(Code::MissingAction, "The request has no Action parameter.")
        })?;
        let operation = Self::all().find(|operation| operation.name == name).ok_or_else(|| {
            let message = format!("Quorate does not support the action {}.", excerpt(name));
            QueryError::new(Code::InvalidAction, message)
        })?;
        let version = operation.service.version();
        if params.get("Version").is_some_and(|given| given != version) {
            let message = format!("The action {name} requires the Version {version}.");
            return Err(QueryError::new(Code::InvalidAction, message));
        }
        Ok(operation)
    }
}

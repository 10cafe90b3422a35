//! The reasons why a federated sign-in fails.

use quorate_registry::identities::IamError;

use super::oidc::TokenError;

/// The error of a sign-in. Its message goes to a client that is not authenticated, so the details of
/// a provider's failure appear only in the log and in the health findings.
#[derive(Debug, thiserror::Error)]
pub enum FederationError {
    /// A parameter is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The token is not valid.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The issuer's keys or endpoints are unavailable.
    #[error("the node cannot reach the OpenID Connect issuer; retry, or check 'quorate status'")]
    IssuerUnreachable,
    /// The user's access depends on claims that the UserInfo endpoint did not return.
    #[error(
        "the issuer's UserInfo endpoint did not return the user's claims; retry, or check the \
         node's log and oidc.console_userinfo"
    )]
    UserInfoUnavailable,
    /// The issuer did not exchange the authorization code, and returned this error code.
    #[error("the issuer rejected the authorization code ({0}); sign in again")]
    CodeRejected(String),
    /// The LDAP server is unavailable or misconfigured.
    #[error("the node cannot query the LDAP server; retry, or check 'quorate status'")]
    DirectoryUnreachable,
    /// The LDAP user is unknown, or the password is wrong.
    #[error("the LDAP user name or password is wrong")]
    WrongPassword,
    /// The LDAP user has failed to sign in too often.
    #[error("there were too many failed sign-ins for this user name; retry in five minutes")]
    LockedOut,
    /// Too many sign-ins are in progress.
    #[error("too many sign-ins are in progress on this node; retry the request")]
    Busy,
    /// The identity is verified, but it has no access.
    #[error("{0}")]
    Denied(String),
    /// This node's registry is not ready for authorization decisions.
    #[error("{0}")]
    Unready(String),
    /// The account cannot be read, or the session cannot be issued.
    #[error(transparent)]
    Iam(#[from] IamError),
}

impl FederationError {
    /// Returns the `outcome` label of a sign-in that failed with this error.
    pub(super) const fn outcome_label(&self) -> &'static str {
        match self {
            Self::IssuerUnreachable
            | Self::UserInfoUnavailable
            | Self::DirectoryUnreachable
            | Self::Unready(_)
            | Self::Iam(IamError::Registry(_)) => "unavailable",
            Self::Invalid(_) | Self::Token(_) | Self::CodeRejected(_) | Self::WrongPassword => {
                "rejected"
            }
            Self::LockedOut | Self::Busy => "throttled",
            Self::Denied(_) | Self::Iam(_) => "denied",
        }
    }
}

//! The STS actions that need no signature, because their parameters contain the proof of identity.

use crate::audit;
use crate::identity_providers::oidc::TokenError;
use crate::identity_providers::{FederationError, Lifetime, RoleRequest, SignIn};
use crate::rate_limit::Attempt;
use quorate_registry::identities::limits::{SESSION_SECONDS_MAX, SESSION_SECONDS_MIN};
use quorate_registry::identities::{CallContext, IamError};
use quorate_registry::settings::policy::IdentityPolicy;

use super::error::{Code, QueryError};
use super::frontend::{FrontendState, Received};
use super::operation::Operation;
use super::sts::assumed;
use super::xml::Xml;

/// An unsigned action.
#[derive(Clone, Copy)]
pub(super) enum Unsigned {
    /// The exchange of an OpenID Connect token.
    WebIdentity,
    /// The exchange of an LDAP password, which is MinIO's extension of STS.
    LdapIdentity,
}

/// The unsigned actions. Each entry is built with [`Operation::unsigned`].
pub(super) static OPERATIONS: &[Operation] = &[
    Operation::unsigned(
        "AssumeRoleWithWebIdentity",
        &["WebIdentityToken", "RoleArn", "RoleSessionName", "DurationSeconds", "Policy"],
        Unsigned::WebIdentity,
    ),
    Operation::unsigned(
        "AssumeRoleWithLDAPIdentity",
        &["LDAPUsername", "LDAPPassword", "DurationSeconds", "Policy"],
        Unsigned::LdapIdentity,
    ),
];

/// The session name for MinIO's SDKs, which may send a role without a name.
const DEFAULT_SESSION_NAME: &str = "web-identity";

/// Runs an unsigned action and returns the contents of its result element. The registry is ready,
/// and the request has only the parameters that its entry in [`OPERATIONS`] lists.
pub(super) async fn run(
    action: Unsigned,
    state: &FrontendState,
    request: &Received,
) -> Result<Xml, QueryError> {
    let (params, federation) = (&request.params, &state.config.federation);
    let seconds = params.number("DurationSeconds", SESSION_SECONDS_MIN..=SESSION_SECONDS_MAX)?;
    let policy = params.get("Policy").map(IdentityPolicy::parse).transpose();
    let sign_in = SignIn {
        registry: state.registry(),
        call: CallContext::new(state.config.clock.wall(), request.peer)
            .with_request(&request.parts),
        lifetime: seconds.map_or(Lifetime::Default, Lifetime::Seconds),
        policy: policy.map_err(IamError::from)?,
        on_verified: audit::federated,
    };
    match action {
        Unsigned::WebIdentity => {
            let token = params.required("WebIdentityToken")?;
            let session_name = params.get("RoleSessionName").unwrap_or(DEFAULT_SESSION_NAME);
            let role = params.get("RoleArn").map(|arn| RoleRequest { arn, session_name });
            if let Some(role) = role {
                audit::resource(role.arn);
            }
            let (session, claims) = federation.web_identity(&sign_in, token, role).await?;
            Ok(assumed(&session.credentials)
                .text("SubjectFromWebIdentityToken", &claims.subject)
                .text("Audience", &session.audience)
                .text("Provider", &claims.issuer))
        }
        Unsigned::LdapIdentity => {
            let username = params.required("LDAPUsername")?;
            let password = params.required("LDAPPassword")?;
            let (throttle, attempt) = (&state.config.sign_ins, Attempt::Ldap(username));
            let check = || {
                throttle.check(request.peer, attempt).map_err(|error| {
                    QueryError::new(Code::Throttling, format!("Cannot issue credentials: {error}."))
                })
            };
            check()?;
            let result = federation.ldap_identity(&sign_in, username, password).await;
            // Concurrent guesses have all passed the first check.
            check()?;
            if matches!(result, Err(FederationError::WrongPassword)) {
                throttle.record_failure(request.peer, attempt);
            }
            Ok(assumed(&result?))
        }
    }
}

impl From<FederationError> for QueryError {
    fn from(error: FederationError) -> Self {
        let message = format!("Cannot issue credentials: {error}.");
        let code = match error {
            FederationError::Iam(error) => return error.into(),
            FederationError::Invalid(_) => Code::ValidationError,
            FederationError::Token(TokenError::Expired) => Code::ExpiredTokenException,
            FederationError::Token(_) | FederationError::CodeRejected(_) => {
                Code::InvalidIdentityToken
            }
            FederationError::IssuerUnreachable
            | FederationError::UserInfoUnavailable
            | FederationError::DirectoryUnreachable => Code::IDPCommunicationError,
            FederationError::Denied(_) | FederationError::WrongPassword => Code::AccessDenied,
            FederationError::LockedOut | FederationError::Busy => Code::Throttling,
            FederationError::Unready(_) => Code::ServiceUnavailable,
        };
        Self::new(code, message)
    }
}

//! The signed STS actions: AssumeRole, GetSessionToken and GetCallerIdentity.
//!
//! AssumeRole without a role returns a session of the caller itself, as in MinIO. SDKs require a
//! `RoleArn`, so an ARN that names no account of this cluster also counts as no role, unless it
//! looks like a real role.

use std::collections::BTreeMap;

use crate::audit;
use crate::identity_providers::is_mistaken_role;
use quorate_registry::identities::limits::{SESSION_SECONDS_MAX, SESSION_SECONDS_MIN};
use quorate_registry::identities::{
    IamError, IdentityKind, SessionCredentials, SessionRequest, SessionSubject,
};
use quorate_registry::settings::policy::IdentityPolicy;
use quorate_registry::{OwnerId, Registry};

use super::call::Call;
use super::operation::{Handler, Operation, Outcome, Service, Signed};
use super::xml::Xml;

/// The default duration of a session from AssumeRole, in seconds.
const ASSUME_ROLE_SECONDS: u32 = 3_600;
/// The default duration of a session from GetSessionToken, in seconds.
const SESSION_TOKEN_SECONDS: u32 = 43_200;

/// The signed STS actions.
pub(super) static OPERATIONS: &[Operation] = &[
    Operation {
        name: "AssumeRole",
        service: Service::Sts,
        parameters: &[
            "RoleArn",
            "RoleSessionName",
            "DurationSeconds",
            "Policy",
            "ExternalId",
            "Tags[]",
        ],
        handler: Handler::Signed(Signed::Sts(assume_role)),
    },
    Operation {
        name: "GetSessionToken",
        service: Service::Sts,
        parameters: &["DurationSeconds"],
        handler: Handler::Signed(Signed::Sts(get_session_token)),
    },
    Operation {
        name: "GetCallerIdentity",
        service: Service::Sts,
        parameters: &[],
        handler: Handler::Signed(Signed::Sts(get_caller_identity)),
    },
];

/// Handles GetCallerIdentity, which needs no permission.
fn get_caller_identity(_registry: &Registry, call: &Call<'_>) -> Outcome {
    Ok(Xml::new()
        .text("Arn", call.principal.arn())
        .text("UserId", call.principal.user_id())
        .text("Account", call.principal.account_number()))
}

fn get_session_token(registry: &Registry, call: &Call<'_>) -> Outcome {
    let request = own_session(call, "sts:GetSessionToken", SESSION_TOKEN_SECONDS)?;
    Ok(credentials(&registry.issue_session(request)?))
}

fn assume_role(registry: &Registry, call: &Call<'_>) -> Outcome {
    let arn = call.params.get("RoleArn").unwrap_or_default();
    let target = split_arn(arn).and_then(|(id, resource)| {
        let by_owner_id = || Some(registry.credential_of(&OwnerId(id.to_owned()))?.owner.clone());
        Some((registry.account_by_number(id).or_else(by_owner_id)?, resource))
    });
    let session = match target {
        Some((owner, resource)) => role_session(registry, call, &owner, resource)?,
        None => {
            check_placeholder(registry, call, arn)?;
            registry.issue_session(own_session(call, "sts:AssumeRole", ASSUME_ROLE_SECONDS)?)?
        }
    };
    Ok(assumed(&session))
}

/// Denies an ARN that was meant as a role, but has the number of no account.
fn check_placeholder(registry: &Registry, call: &Call<'_>, arn: &str) -> Result<(), IamError> {
    let (owner, number) = (call.principal.account(), call.principal.account_number());
    if !is_mistaken_role(registry, arn, owner) {
        return Ok(());
    }
    audit::resource(arn);
    Err(IamError::AccessDenied(format!(
        "Cannot assume the role, because RoleArn names no account of this cluster. Use the number \
         of the role's account. The caller's account is {number}. For a session without a role, \
         use arn:xxx:xxx:xxx:xxxx."
    )))
}

/// Authorizes a session of the caller itself. Such a session has no more rights than the caller, so
/// it needs no Allow statement.
fn own_session<'a>(
    call: &Call<'a>,
    action: &str,
    default_seconds: u32,
) -> Result<SessionRequest<'a>, IamError> {
    let arn = call.principal.arn();
    if call.principal.denies_iam(action, &arn, &call.context) {
        audit::explain(|| call.principal.explain_iam(action, &arn, &call.context));
        return Err(call.denial(action, &arn));
    }
    let request = session_request(call, SessionSubject::Caller(call.principal), default_seconds)?;
    if !request.tags.is_empty() {
        let message = "Session tags require a role. Set RoleArn to an existing role, or omit Tags.";
        return Err(IamError::ValidationError(message.to_owned()));
    }
    Ok(request)
}

/// Issues a session of the role `resource`, such as `role/path/name`, in the account of `owner`. A
/// missing role is denied like a role that does not trust the caller.
fn role_session(
    registry: &Registry,
    call: &Call<'_>,
    owner: &OwnerId,
    resource: &str,
) -> Result<SessionCredentials, IamError> {
    let account = registry.account(owner)?;
    let arn = account.arn(resource);
    audit::resource(&arn);
    let name = resource.rsplit('/').next().unwrap_or_default();
    let role = account.identity(IdentityKind::Role, name).ok();
    let role = role.filter(|role| account.identity_arn(role).eq_ignore_ascii_case(&arn));
    let role = role.ok_or_else(|| call.denial("sts:AssumeRole", &arn))?;
    let tags = call.params.tags("Tags")?;
    let mut context = call.context.clone().with_request_tags(&tags).with_resource_tags(&role.tags);
    for parameter in ["RoleSessionName", "ExternalId"] {
        if let Some(value) = call.params.get(parameter) {
            context = context.with(&format!("sts:{parameter}"), value);
        }
    }
    // Inherited tags replace the role's own, so the role must accept them like those of the request.
    let inherited = call.principal.transitive_tags();
    for &(key, values) in &inherited {
        if tags.keys().any(|other| other.eq_ignore_ascii_case(key)) {
            let reason = format!("The session tag '{key}' is transitive and cannot be replaced.");
            return Err(IamError::ValidationError(reason));
        }
        context = context.with("aws:TagKeys", key);
        for value in values {
            context = context.with(&format!("aws:RequestTag/{key}"), value);
        }
    }
    let tagging = (!tags.is_empty() || !inherited.is_empty()).then_some("sts:TagSession");
    for action in ["sts:AssumeRole"].into_iter().chain(tagging) {
        if !call.principal.may_assume(&account, role, action, &context) {
            audit::explain(|| call.principal.explain_role(&account, role, action, &context));
            return Err(call.denial(action, &arn));
        }
    }
    let subject = SessionSubject::Role { account: &account, role, caller: Some(call.principal) };
    registry.issue_session(session_request(call, subject, ASSUME_ROLE_SECONDS)?)
}

fn session_request<'a>(
    call: &Call<'a>,
    subject: SessionSubject<'a>,
    default_seconds: u32,
) -> Result<SessionRequest<'a>, IamError> {
    let params = call.params;
    let seconds = params.number("DurationSeconds", SESSION_SECONDS_MIN..=SESSION_SECONDS_MAX)?;
    Ok(SessionRequest {
        subject,
        name: params.get("RoleSessionName").unwrap_or_default(),
        seconds: seconds.unwrap_or(default_seconds),
        // An empty policy is an error, because treating it as absent would widen the session.
        policy: params.get("Policy").map(IdentityPolicy::parse).transpose()?,
        tags: params.tags("Tags")?,
        claims: BTreeMap::new(),
    })
}

/// Returns the elements that describe a session from one of the AssumeRole actions.
pub(super) fn assumed(session: &SessionCredentials) -> Xml {
    let user = Xml::new().text("Arn", &session.arn).text("AssumedRoleId", &session.user_id);
    credentials(session).element("AssumedRoleUser", user)
}

/// Returns the `Credentials` element of a new session, and records its key in the audit log.
fn credentials(session: &SessionCredentials) -> Xml {
    audit::issued_key(&session.access_key_id);
    let credentials = Xml::new()
        .text("AccessKeyId", &session.access_key_id)
        .text("SecretAccessKey", &session.secret.0)
        .text("SessionToken", &session.token.0)
        .date("Expiration", session.expires);
    Xml::new().element("Credentials", credentials)
}

/// Returns the account and the resource of `arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE`.
pub(super) fn split_arn(arn: &str) -> Option<(&str, &str)> {
    let mut fields = arn.splitn(6, ':').skip(4);
    Some((fields.next()?, fields.next()?))
}

#[cfg(test)]
mod tests {
    use super::split_arn;

    #[test]
    fn an_arn_is_split_after_its_account() {
        let arn = "arn:aws:iam::123456789012:role/a:b/app";

        assert_eq!(split_arn(arn), Some(("123456789012", "role/a:b/app")));
        assert_eq!(split_arn("arn:xxx:xxx:xxx:xxxx"), None);
    }
}

//! The checks that precede every action: readiness, signature, parameters and authorization.

use std::sync::Arc;

use crate::audit;
use quorate_network::signature::{self, dates};
use quorate_registry::Principal;
use quorate_registry::identities::{AccountEdit, CallContext};

use super::call::Call;
use super::error::{Code, QueryError};
use super::frontend::{FrontendState, Received};
use super::operation::{Handler, Operation, Signed};
use super::unsigned;
use super::xml::Xml;

/// Authenticates, authorizes and runs `operation`, and returns the contents of its result element.
pub(super) async fn run(
    state: &FrontendState,
    operation: &Operation,
    request: &Received,
) -> Result<Xml, QueryError> {
    let (registry, name) = (state.registry(), operation.name);
    if let Some(reason) = registry.unready() {
        // A stale replica could accept a revoked key, or report an existing user as missing.
        return Err(QueryError::new(Code::ServiceUnavailable, reason));
    }
    let current = registry.confirm_current().await;
    current.map_err(|error| QueryError::new(Code::ServiceUnavailable, error.to_string()))?;
    let handler = match operation.handler {
        Handler::Signed(handler) => handler,
        Handler::Unsigned(action) => {
            request.params.check_supported(operation.parameters)?;
            return unsigned::run(action, state, request).await;
        }
    };
    let principal = authenticate(state, operation, request)?;
    request.params.check_supported(operation.parameters)?;
    let context =
        CallContext::new(state.config.clock.wall(), request.peer).with_request(&request.parts);
    let call = Call { params: &request.params, principal: &principal, context };
    let result = match handler {
        Signed::Sts(run) => run(registry, &call),
        Signed::Read(resource, read) => {
            let account = registry.account(principal.account())?;
            resource.authorize(name, &account, &call)?;
            read(&account, &call)
        }
        Signed::Change(resource, change) => {
            // The first check keeps a denied caller from locking the account's row. The second check
            // covers an entity that was renamed or retagged in the meantime.
            resource.authorize(name, &*registry.account(principal.account())?, &call)?;
            let checked_change = |edit: &mut AccountEdit<'_>| {
                resource.authorize(name, edit, &call)?;
                change(edit, &call)
            };
            registry.change_account(principal.account(), checked_change).await
        }
    };
    Ok(result?)
}

fn authenticate(
    state: &FrontendState,
    operation: &Operation,
    request: &Received,
) -> Result<Arc<Principal>, QueryError> {
    if signature::unsigned_payload(&request.parts)?.is_some() {
        let message = format!("The action {} requires a signed request.", operation.name);
        return Err(QueryError::new(Code::MissingAuthenticationToken, message));
    }
    let now = dates::seconds(state.config.clock.wall());
    let signed = (operation.service.name(), &request.body[..]);
    let principal = state
        .authenticator
        .authenticate_service(&request.parts, signed, now, state.registry().principals())
        .inspect_err(audit::auth_error)?;
    audit::principal(&principal);
    Ok(principal)
}

//! An authenticated request, and the authorization checks that its handler applies.

use serde::de::DeserializeOwned;

use quorate_access::audit;
use quorate_network::signature::Query;
use quorate_registry::identities::{
    Account, AccountEdit, CallContext, IamError, Identity, IdentityKind, PrincipalKind,
};
use quorate_registry::settings::policy::{
    ConditionContext, ConditionKey, EvaluationStage, PolicyDecision, PolicyQuery,
};
use quorate_registry::{Principal, Registry};

use super::error::{ApiError, Code};
use super::operation::Operation;

/// An authenticated request.
pub(super) struct Call<'a> {
    pub(super) registry: &'a Registry,
    pub(super) principal: &'a Principal,
    pub(super) operation: &'static Operation,
    pub(super) context: CallContext,
    pub(super) query: &'a Query,
    /// The decrypted request body.
    pub(super) body: Vec<u8>,
}

/// The condition values of a request whose resource is not known yet.
struct UnknownValues;

impl ConditionContext for UnknownValues {
    fn values(&self, _: &ConditionKey) -> Option<Vec<String>> {
        None
    }
}

impl Call<'_> {
    /// Rejects a caller that cannot perform the operation on any resource. This check needs no body.
    pub(super) fn admit(&self) -> Result<(), ApiError> {
        if self.operation.is_change() && self.principal.is_restricted() {
            let message = "Access Denied: temporary credentials, and access keys with a policy or \
                           an expiry, cannot change identities; use an unrestricted key";
            return Err(ApiError::new(Code::AccessDenied, message));
        }
        let is_self_service = self.own_user().is_some() && self.operation.is_self_service();
        let is_possible = |action: &&str| {
            let action = format!("iam:{action}");
            let query = PolicyQuery {
                requester: self.principal.requester(),
                action: &action,
                resource: None,
                facts: &UnknownValues,
                stage: EvaluationStage::Early,
            };
            let decision = self.principal.decide(&query);
            if decision == PolicyDecision::Denied
                || (decision == PolicyDecision::Silent && !is_self_service)
            {
                audit::explain(|| self.principal.explain(&query, None));
            }
            decision == PolicyDecision::Allowed
                || (is_self_service && decision == PolicyDecision::Silent)
        };
        match self.operation.actions.iter().any(is_possible) {
            true => Ok(()),
            false => Err(self.denied(&self.operation.actions.join(" or iam:"), "any resource")),
        }
    }

    /// Returns the caller's user if the caller signs with that user's user key.
    fn own_user(&self) -> Option<&Identity> {
        let principal = self.principal;
        let is_user_key = principal.kind() == PrincipalKind::User
            && !principal.is_restricted()
            && principal.access_key_id() == principal.name();
        principal.identity().filter(|_| is_user_key).map(|user| &**user)
    }

    /// Returns whether the caller acts as the user with this name.
    pub(super) fn is_caller(&self, user: &str) -> bool {
        self.principal.kind() == PrincipalKind::User
            && self.principal.name().eq_ignore_ascii_case(user)
    }

    fn denied(&self, action: &str, resource: &str) -> ApiError {
        // Programs that were written for MinIO compare the message.
        if self.principal.has_minio_policies() {
            return ApiError::new(Code::AccessDenied, "Access Denied.");
        }
        let caller = self.principal.arn();
        let message = format!("Access Denied. {caller} may not perform iam:{action} on {resource}");
        ApiError::new(Code::AccessDenied, message)
    }

    fn require_in(&self, context: &CallContext, action: &str, arn: &str) -> Result<(), ApiError> {
        match self.principal.allows_iam(&format!("iam:{action}"), arn, context) {
            true => Ok(()),
            false => {
                audit::explain(|| {
                    self.principal.explain_iam(&format!("iam:{action}"), arn, context)
                });
                Err(self.denied(action, arn))
            }
        }
    }

    /// Requires an IAM action on the resource with this ARN.
    pub(super) fn require(&self, action: &str, arn: &str) -> Result<(), ApiError> {
        self.require_in(&self.context, action, arn)
    }

    /// Returns a user or a group as the target of authorization checks. It does not have to exist.
    pub(super) fn target(&self, account: &Account, kind: IdentityKind, name: &str) -> Target<'_> {
        let Ok(identity) = account.identity(kind, name) else {
            let arn = account.arn(&format!("{}/{name}", kind.noun()));
            return Target { call: self, arn, context: self.context.clone(), is_own: false };
        };
        Target {
            call: self,
            arn: account.identity_arn(identity),
            context: self.context.clone().with_resource_tags(&identity.tags),
            is_own: self.own_user().is_some_and(|user| user.id == identity.id),
        }
    }

    /// Returns a policy as the target of authorization checks. It does not have to exist.
    pub(super) fn policy_target(&self, account: &Account, name: &str) -> Target<'_> {
        let context = self.context.clone();
        let (arn, context) = match account.policy_by_name(name) {
            Ok(policy) => (account.policy_arn(policy), context.with_resource_tags(&policy.tags)),
            Err(_) => (account.arn(&format!("policy/{name}")), context),
        };
        Target { call: self, arn, context, is_own: false }
    }

    /// Returns a query parameter that must not be empty.
    pub(super) fn parameter(&self, name: &str) -> Result<&str, ApiError> {
        let value = self.query.get(name).filter(|value| !value.is_empty());
        value.ok_or_else(|| ApiError::invalid(format!("the parameter '{name}' is missing")))
    }

    /// Returns the parameter that names the entity of the request, and records it in the audit log.
    pub(super) fn subject(&self, name: &str) -> Result<&str, ApiError> {
        self.parameter(name).inspect(|value| audit::resource(value))
    }

    /// Returns all non-empty values of a query parameter.
    pub(super) fn parameters(&self, name: &str) -> Vec<&str> {
        let pairs = self.query.pairs.iter().filter(|(other, _)| other == name);
        pairs.filter_map(|(_, value)| value.as_deref()).filter(|value| !value.is_empty()).collect()
    }

    /// Parses the request body as JSON.
    pub(super) fn document<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        serde_json::from_slice(&self.body).map_err(|error| {
            ApiError::new(Code::InvalidBody, format!("the request body is invalid: {error}"))
        })
    }

    /// Returns the caller's account.
    pub(super) fn account(&self) -> Result<std::sync::Arc<Account>, ApiError> {
        Ok(self.registry.account(self.principal.account())?)
    }

    /// Changes the caller's account atomically. `change` may be called more than once.
    pub(super) async fn change<T: Send>(
        &self,
        mut change: impl FnMut(&mut AccountEdit<'_>) -> Result<T, ApiError> + Send,
    ) -> Result<T, ApiError> {
        let mut failure = None;
        let result = self
            .registry
            .change_account(self.principal.account(), |edit| {
                change(edit).map_err(|error| {
                    IamError::ValidationError(failure.insert(error).message.clone())
                })
            })
            .await;
        result.map_err(|error| match (error, failure) {
            (IamError::ValidationError(_), Some(failure)) => failure,
            (error, _) => error.into(),
        })
    }
}

/// A user, group or policy on which a request acts.
pub(super) struct Target<'a> {
    call: &'a Call<'a>,
    arn: String,
    context: CallContext,
    /// Whether the target is the user whose user key signed the request.
    pub(super) is_own: bool,
}

impl Target<'_> {
    /// Sets the `admin:` action by which policies in MinIO's dialect decide the checks.
    pub(super) fn with_minio_action(self, action: &'static str) -> Self {
        Self { context: self.context.with_minio_action(action), ..self }
    }

    /// Requires that a policy allows an IAM action on the target.
    pub(super) fn require(&self, action: &str) -> Result<(), ApiError> {
        self.call.require_in(&self.context, action, &self.arn)
    }

    /// Requires an action that attaches or detaches the policy with this ARN.
    pub(super) fn require_for_policy(&self, action: &str, policy: &str) -> Result<(), ApiError> {
        let context = self.context.clone().with("iam:PolicyARN", policy);
        self.call.require_in(&context, action, &self.arn)
    }

    /// Requires an action that a user key may perform on its own user unless a policy denies it.
    pub(super) fn require_or_own(&self, action: &str) -> Result<(), ApiError> {
        let principal = self.call.principal;
        let is_denied = || principal.denies_iam(&format!("iam:{action}"), &self.arn, &self.context);
        if self.is_own && !is_denied() { Ok(()) } else { self.require(action) }
    }
}

//! The actions on roles and their trust policies.

use crate::iam_api::call::Call;
use crate::iam_api::operation::Outcome;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::IdentityKind::Role;
use quorate_registry::identities::limits::{
    ROLE_SESSION_SECONDS_DEFAULT, ROLE_SESSION_SECONDS_MAX,
};
use quorate_registry::identities::{Account, AccountEdit, IamError, RoleSettings};
use quorate_registry::settings::policy::TrustPolicy;

use super::identities;

/// Handles CreateRole.
pub(in crate::iam_api) fn create(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let name = call.name(Role)?;
    let defaults = RoleSettings {
        trust: TrustPolicy::parse(call.params.required("AssumeRolePolicyDocument")?)?,
        description: String::new(),
        max_session_seconds: ROLE_SESSION_SECONDS_DEFAULT,
    };
    edit.create_role(name, call.path(), with_parameters(defaults, call)?)?;
    edit.set_tags(Role, name, call.params.tags("Tags")?)?;
    get(edit, call)
}

/// Handles GetRole.
pub(in crate::iam_api) fn get(account: &Account, call: &Call<'_>) -> Outcome {
    Ok(identities::element(account, call.identity(account, Role)?))
}

/// Handles UpdateRole. A setting that the request omits keeps its value.
pub(in crate::iam_api) fn update(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let settings = with_parameters(current_settings(edit, call)?, call)?;
    edit.set_role_settings(call.name(Role)?, settings)?;
    Ok(Xml::new())
}

/// Handles UpdateRoleDescription.
pub(in crate::iam_api) fn update_description(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
) -> Outcome {
    update(edit, call)?;
    get(edit, call)
}

/// Handles UpdateAssumeRolePolicy.
pub(in crate::iam_api) fn update_trust(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let trust = TrustPolicy::parse(call.params.required("PolicyDocument")?)?;
    let settings = RoleSettings { trust, ..current_settings(edit, call)? };
    edit.set_role_settings(call.name(Role)?, settings)?;
    Ok(Xml::new())
}

fn current_settings(account: &Account, call: &Call<'_>) -> Result<RoleSettings, IamError> {
    let role = call.identity(account, Role)?;
    let missing = || IamError::NoSuchEntity(format!("The role {} has no trust policy.", role.name));
    role.role.clone().ok_or_else(missing)
}

/// Applies `Description` and `MaxSessionDuration` to `settings`.
fn with_parameters(settings: RoleSettings, call: &Call<'_>) -> Result<RoleSettings, IamError> {
    let range = ROLE_SESSION_SECONDS_DEFAULT..=ROLE_SESSION_SECONDS_MAX;
    let seconds = call.params.number("MaxSessionDuration", range)?;
    Ok(RoleSettings {
        trust: settings.trust,
        description: call.params.get("Description").map_or(settings.description, str::to_owned),
        max_session_seconds: seconds.unwrap_or(settings.max_session_seconds),
    })
}

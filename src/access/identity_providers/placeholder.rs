//! The distinction between a placeholder in `RoleArn` and a role under a wrong account number.
//!
//! The AWS SDKs require `RoleArn`, so MinIO's users send an ARN that names no account to obtain a
//! session without a role. A client that was migrated from AWS sends such an ARN by mistake, and must
//! not receive more rights than those of the role that it meant.

use quorate_registry::identities::IdentityKind;
use quorate_registry::settings::policy::AccountNumber;
use quorate_registry::{OwnerId, Registry};

/// The account numbers that examples and emulators use. They were never the number of a real account.
const EXAMPLE_ACCOUNTS: [&str; 2] = ["000000000000", "123456789012"];

/// Returns whether an ARN that names no account of the cluster has the name of a role that the caller
/// may have meant. That is a role of the account `own`, or a role whose trust policy mentions one of
/// `caller_names`.
pub(crate) fn names_existing_role(
    registry: &Registry,
    arn: &str,
    own: &OwnerId,
    caller_names: &[&str],
) -> bool {
    let arn = arn.trim().to_ascii_lowercase();
    let Some((prefix, path)) = arn.split_once(":role/") else { return false };
    let name = path.rsplit('/').next().unwrap_or_default();
    let role_in = |owner: &OwnerId| {
        let account = registry.account(owner).ok()?;
        account.identity(IdentityKind::Role, name).ok().cloned()
    };
    if role_in(own).is_some() {
        return true;
    }
    // Another tenant must not be able to disable an obvious placeholder by creating a role.
    let number = prefix.rsplit(':').next().unwrap_or_default();
    if AccountNumber::parse(number).is_none() || EXAMPLE_ACCOUNTS.contains(&number) {
        return false;
    }
    registry.credentials().iter().filter_map(|root| role_in(&root.owner)).any(|role| {
        let trust = role.role.as_ref().map_or("", |settings| settings.trust.text());
        caller_names.iter().any(|caller| trust.contains(*caller))
    })
}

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

/// Returns whether an ARN that names no account of the cluster was meant as a role, because it has
/// the number of a real account, or the name of a role in the account `own`.
pub(crate) fn is_mistaken_role(registry: &Registry, arn: &str, own: &OwnerId) -> bool {
    let arn = arn.trim().to_ascii_lowercase();
    let Some((prefix, path)) = arn.split_once(":role/") else { return false };
    let number = prefix.rsplit(':').next().unwrap_or_default();
    let name = path.rsplit('/').next().unwrap_or_default();
    (AccountNumber::parse(number).is_some() && !EXAMPLE_ACCOUNTS.contains(&number))
        || registry.account(own).is_ok_and(|it| it.identity(IdentityKind::Role, name).is_ok())
}

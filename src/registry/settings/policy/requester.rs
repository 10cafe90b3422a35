//! The sender of a request, in the form that the principals of a policy are matched against.

use std::fmt;

use quorate_base::codec::murmur128;

use super::CallerIdentity;

/// The number of digits of an account number.
const DIGITS: usize = 12;

/// The twelve-digit number that stands for an account in ARNs. It is derived from the owner ID, so
/// it needs no stored state, and the derivation must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccountNumber(u64);

impl AccountNumber {
    /// Returns the number of the account with this owner ID. It never starts with a zero, which
    /// tools that read it as a number would drop.
    #[must_use]
    pub fn of(owner: &str) -> Self {
        const SMALLEST: u128 = 100_000_000_000;
        Self((SMALLEST + murmur128(owner.as_bytes()) % (9 * SMALLEST)) as u64)
    }

    /// Parses exactly twelve digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let is_number = text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse().ok().filter(|_| is_number).map(Self)
    }
}

impl fmt::Display for AccountNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0DIGITS$}", self.0)
    }
}

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester<'a> {
    /// The request is not signed.
    Anonymous,
    /// A root key of an account, or a session of such a key.
    Root(CallerIdentity<'a>),
    /// A key of a user, or a session of such a key.
    User {
        /// The root key of the account.
        root: CallerIdentity<'a>,
        /// The name of the user, without its path.
        name: &'a str,
        /// The unique ID of the user.
        unique_id: &'a str,
    },
    /// A session of a role.
    Role {
        /// The root key of the account.
        root: CallerIdentity<'a>,
        /// The name of the role, without its path.
        name: &'a str,
        /// The unique ID of the role.
        unique_id: &'a str,
        /// The name of the session.
        session: &'a str,
    },
    /// A session of a person whom an identity provider has authenticated. It has no role.
    External {
        /// The root key of the account.
        root: CallerIdentity<'a>,
    },
    /// The holder of a token from the OIDC provider with this ARN, who asks to assume a role.
    Federated(&'a str),
    /// A service of the cluster, such as `logging.s3.amazonaws.com`.
    Service(&'a str),
}

impl<'a> Requester<'a> {
    /// Returns the root key of the requester's account, if it has an account.
    #[must_use]
    pub const fn root(self) -> Option<CallerIdentity<'a>> {
        match self {
            Self::Root(root)
            | Self::User { root, .. }
            | Self::Role { root, .. }
            | Self::External { root } => Some(root),
            Self::Anonymous | Self::Federated(_) | Self::Service(_) => None,
        }
    }

    /// Returns whether `id` is the owner ID or the number of the requester's account.
    pub(super) fn is_of_account(self, id: &str) -> bool {
        self.root().is_some_and(|CallerIdentity { owner, .. }| {
            owner == id || AccountNumber::parse(id).is_some_and(|it| it == AccountNumber::of(owner))
        })
    }
}

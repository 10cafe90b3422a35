//! The identity of the sender of a request.

use std::sync::Arc;

use crate::registry::settings::policy::CallerIdentity;
use crate::registry::{Credential, OwnerId};

/// The owner ID that AWS assigns to objects written by anonymous requests.
const ANONYMOUS: &str = "65a011a29cdf8ec533ec3d1ccaae921c";

/// The sender of a request.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// The holder of this credential. The request's signature has been verified.
    Signed(Arc<Credential>),
    /// An unknown sender. The request has no signature.
    Anonymous,
}

impl Caller {
    /// Returns the caller's owner ID, or `None` for an anonymous caller.
    pub(crate) fn owner(&self) -> Option<&OwnerId> {
        match self {
            Self::Signed(credential) => Some(&credential.owner),
            Self::Anonymous => None,
        }
    }

    /// Returns the owner ID to record for objects that the caller writes.
    pub(crate) fn writer(&self) -> OwnerId {
        self.owner().cloned().unwrap_or_else(|| OwnerId(ANONYMOUS.to_owned()))
    }

    /// Returns the caller as a policy principal, or `None` for an anonymous caller.
    pub(crate) fn principal(&self) -> Option<CallerIdentity<'_>> {
        match self {
            Self::Signed(credential) => Some(CallerIdentity {
                owner: &credential.owner.0,
                name: &credential.name,
                access_key_id: &credential.access_key_id,
            }),
            Self::Anonymous => None,
        }
    }
}

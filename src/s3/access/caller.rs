//! Who sends a request: a credential whose signature was verified, or nobody in particular.

use std::sync::Arc;

use crate::directory::settings::policy::Who;
use crate::directory::{Credential, OwnerId};

/// The owner of what is written without a signature: the id that AWS gives to it.
const ANONYMOUS: &str = "65a011a29cdf8ec533ec3d1ccaae921c";

/// Who sends a request.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// Whoever holds that credential's secret.
    Signed(Arc<Credential>),
    /// Anybody: the request has no signature.
    Anonymous,
}

impl Caller {
    /// The owner that the caller acts for, if it is known.
    pub(crate) fn owner(&self) -> Option<&OwnerId> {
        match self {
            Self::Signed(credential) => Some(&credential.owner),
            Self::Anonymous => None,
        }
    }

    /// The owner of what the caller writes.
    pub(crate) fn writer(&self) -> OwnerId {
        self.owner().cloned().unwrap_or_else(|| OwnerId(ANONYMOUS.to_owned()))
    }

    /// The caller as policies know it.
    pub(crate) fn who(&self) -> Option<Who<'_>> {
        match self {
            Self::Signed(credential) => Some(Who {
                owner: &credential.owner.0,
                name: &credential.name,
                access_key_id: &credential.access_key_id,
            }),
            Self::Anonymous => None,
        }
    }
}

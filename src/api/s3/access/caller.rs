//! The identity of the sender of a request.

use crate::s3::error::{Code, S3Error};
use std::sync::Arc;

use quorate_registry::settings::policy::Requester;
use quorate_registry::{OwnerId, Principal};

/// The owner ID that AWS assigns to objects written by anonymous requests.
const ANONYMOUS: &str = "65a011a29cdf8ec533ec3d1ccaae921c";

/// The sender of a request.
#[derive(Clone, Debug)]
pub(crate) enum Caller {
    /// A root key, a user or a session. The request's signature has been verified.
    Signed(Arc<Principal>),
    /// An unknown sender. The request has no signature.
    Anonymous,
}

impl Caller {
    /// Returns the owner ID of the caller's account, or `None` for an anonymous caller. The caller may
    /// have fewer rights than its account.
    pub(crate) fn owner(&self) -> Option<&OwnerId> {
        self.principal().map(Principal::account)
    }

    /// Returns the owner ID to record for objects that the caller writes.
    pub(crate) fn writer(&self) -> OwnerId {
        self.owner().cloned().unwrap_or_else(|| OwnerId(ANONYMOUS.to_owned()))
    }

    /// Returns the authenticated principal, or `None` for an anonymous caller.
    pub(crate) fn principal(&self) -> Option<&Principal> {
        match self {
            Self::Signed(principal) => Some(principal),
            Self::Anonymous => None,
        }
    }

    /// Returns the principal if policies of its own limit it within its account.
    pub(super) fn limited(&self) -> Option<&Principal> {
        self.principal().filter(|principal| !principal.has_all_rights())
    }

    /// Returns the error for a denied request. Programs that were written for MinIO compare its message.
    pub(super) fn denial(&self) -> S3Error {
        match self.limited().is_some_and(Principal::has_minio_policies) {
            true => S3Error { message: "Access Denied.".into(), ..Code::AccessDenied.into() },
            false => Code::AccessDenied.into(),
        }
    }

    /// Returns the caller in the form that the principals of a policy are matched against.
    pub(super) fn requester(&self) -> Requester<'_> {
        self.principal().map_or(Requester::Anonymous, Principal::requester)
    }
}

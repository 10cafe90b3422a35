//! Console sessions of one node. They are stored in memory, so a restart ends all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use quorate_base::env::{Entropy, Monotonic};
use quorate_registry::identities::OperatorSignIn;
use quorate_registry::{Credential, OwnerId};

/// Time without requests after which a session expires.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Maximum lifetime of a session, regardless of activity.
const AGE_MAX: Duration = Duration::from_secs(12 * 3_600);
/// Maximum number of sessions per credential. All operators together count as one credential. A
/// further sign-in evicts the least recently used session.
const SESSIONS_PER_PRINCIPAL_MAX: usize = 32;
/// Maximum number of sessions of all users of one account, which can create any number of users.
const SESSIONS_PER_ACCOUNT_MAX: usize = SESSIONS_MAX / 4;

/// Maximum total number of sessions. The admin token still works when this limit is reached.
const SESSIONS_MAX: usize = 4_096;

/// The authenticated identity of a session.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Principal {
    /// A user who signed in with the admin token, or else with this single sign-on.
    Operator(Option<Arc<OperatorSignIn>>),
    /// An operator who signed in with this key.
    Administrator(Arc<SessionKey>),
    /// A user whose requests are signed with this key.
    Key(Arc<SessionKey>),
}

impl Principal {
    pub(super) const fn is_operator(&self) -> bool {
        matches!(self, Self::Operator(_) | Self::Administrator(_))
    }

    /// Returns whether both identities count toward the same limit of sessions.
    fn shares_limit_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Operator(_), Self::Operator(_)) => true,
            (Self::Key(one), Self::Key(other))
            | (Self::Administrator(one), Self::Administrator(other)) => {
                one.account == other.account && one.name == other.name
            }
            _ => false,
        }
    }
}

/// The access key or temporary credentials that sign the S3 requests of a session.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct SessionKey {
    pub(super) access_key_id: String,
    pub(super) secret_access_key: String,
    /// The STS session token, if the credentials are temporary.
    pub(super) session_token: Option<String>,
    /// The account in which the key acts.
    pub(super) account: OwnerId,
    /// The name that the console displays for the key's holder.
    pub(super) name: String,
}

impl From<&Credential> for SessionKey {
    fn from(credential: &Credential) -> Self {
        Self {
            access_key_id: credential.access_key_id.clone(),
            secret_access_key: credential.secret_access_key.clone(),
            session_token: None,
            account: credential.owner.clone(),
            name: credential.name.clone(),
        }
    }
}

/// SHA-256 hash of a secret. Comparing hashes instead of secrets avoids timing side channels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SecretHash([u8; 32]);

impl SecretHash {
    pub(super) fn of(secret: &str) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, secret.as_bytes()).as_ref());
        Self(bytes)
    }

    /// Compares two hashes in constant time.
    pub(super) fn matches(self, other: Self) -> bool {
        self.0.iter().zip(other.0).fold(0, |difference, (a, b)| difference | (a ^ b)) == 0
    }
}

struct Session {
    principal: Principal,
    created: Monotonic,
    last_used: Monotonic,
}

impl Session {
    fn is_expired(&self, now: Monotonic) -> bool {
        now.since(self.last_used) >= IDLE_TIMEOUT || now.since(self.created) >= AGE_MAX
    }
}

/// The sessions of a node, indexed by the hash of their token.
#[derive(Default)]
pub(super) struct Sessions(Mutex<BTreeMap<SecretHash, Session>>);

impl Sessions {
    /// Creates a session and returns its token. Returns `None` if the node has reached its session
    /// limit.
    pub(super) fn create(
        &self,
        principal: Principal,
        now: Monotonic,
        entropy: &dyn Entropy,
    ) -> Option<String> {
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| !session.is_expired(now));
        let own = || {
            sessions.iter().filter(|(_, session)| session.principal.shares_limit_with(&principal))
        };
        if own().count() >= SESSIONS_PER_PRINCIPAL_MAX {
            let least_recent =
                own().min_by_key(|(_, session)| session.last_used).map(|(name, _)| *name)?;
            sessions.remove(&least_recent);
        }
        if matches!(principal, Principal::Administrator(_)) && sessions.len() >= SESSIONS_MAX {
            return None;
        }
        if let Principal::Key(key) = &principal {
            let is_of_account = |session: &&Session| matches!(&session.principal, Principal::Key(other) if other.account == key.account);
            let of_account = sessions.values().filter(is_of_account).count();
            if sessions.len() >= SESSIONS_MAX || of_account >= SESSIONS_PER_ACCOUNT_MAX {
                return None;
            }
        }
        let token = hex::encode([entropy.next_id(), entropy.next_id()].concat());
        sessions
            .insert(SecretHash::of(&token), Session { principal, created: now, last_used: now });
        Some(token)
    }

    /// Returns the identity of an unexpired session and resets its idle timer.
    pub(super) fn principal(&self, token: &str, now: Monotonic) -> Option<Principal> {
        let mut sessions = self.0.lock();
        let session = sessions.get_mut(&SecretHash::of(token)).filter(|it| !it.is_expired(now))?;
        session.last_used = now;
        Some(session.principal.clone())
    }

    pub(super) fn remove(&self, token: &str) {
        self.0.lock().remove(&SecretHash::of(token));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::{
        AGE_MAX, IDLE_TIMEOUT, Principal, SESSIONS_MAX, SESSIONS_PER_PRINCIPAL_MAX, SessionKey,
        Sessions,
    };
    use quorate_base::env::{Monotonic, OsEntropy};
    use quorate_registry::OwnerId;

    const START: Monotonic = Monotonic(Duration::ZERO);

    fn owner(number: usize) -> Principal {
        Principal::Key(Arc::new(SessionKey {
            access_key_id: format!("QK{number}"),
            secret_access_key: "a secret".to_owned(),
            session_token: None,
            account: OwnerId(number.to_string()),
            name: String::new(),
        }))
    }

    #[test]
    fn session_ends_on_idle_timeout_age_limit_or_sign_out() {
        let (sessions, entropy) = (Sessions::default(), OsEntropy::new());
        let [idle, busy, signed_out] =
            [(); 3].map(|()| sessions.create(owner(1), START, &entropy).unwrap());

        sessions.remove(&signed_out);

        assert!(sessions.principal(&signed_out, START).is_none());
        assert!(sessions.principal(&idle, START + IDLE_TIMEOUT).is_none());
        let mut now = START;
        while now < START + AGE_MAX {
            assert!(sessions.principal(&busy, now) == Some(owner(1)), "{now:?}");
            now = now + IDLE_TIMEOUT / 2;
        }
        assert!(sessions.principal(&busy, now).is_none());
    }

    #[test]
    fn repeated_sign_in_evicts_only_own_sessions() {
        let (sessions, entropy) = (Sessions::default(), OsEntropy::new());
        let others = sessions.create(owner(1), START, &entropy).unwrap();
        let first = sessions.create(owner(2), START, &entropy).unwrap();
        let later = START + Duration::from_secs(1);

        for _ in 0..SESSIONS_PER_PRINCIPAL_MAX {
            sessions.create(owner(2), later, &entropy).unwrap();
        }

        assert!(sessions.principal(&first, later).is_none());
        assert!(sessions.principal(&others, later).is_some());
    }

    #[test]
    fn operators_can_sign_in_at_session_limit() {
        let (sessions, entropy) = (Sessions::default(), OsEntropy::new());
        for number in 0..SESSIONS_MAX {
            sessions.create(owner(number), START, &entropy).unwrap();
        }

        assert!(sessions.create(owner(SESSIONS_MAX), START, &entropy).is_none());
        assert!(sessions.create(Principal::Operator(None), START, &entropy).is_some());
        assert!(sessions.create(owner(SESSIONS_MAX), START + IDLE_TIMEOUT, &entropy).is_some());
    }
}

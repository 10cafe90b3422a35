//! Console sessions of one node. They are stored in memory, so a restart ends all of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ring::digest::{SHA256, digest};

use crate::env::{Entropy, Monotonic};
use crate::registry::Credential;

/// Time without requests after which a session expires.
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);
/// Maximum lifetime of a session, regardless of activity.
const AGE_MAX: Duration = Duration::from_secs(12 * 3_600);
/// Maximum number of sessions per credential, and for all operators together. A further sign-in
/// evicts the least recently used session.
const OF_ONE_MAX: usize = 32;
/// Maximum total number of sessions. Operators can still sign in when it is reached.
const SESSIONS_MAX: usize = 4_096;

/// The authenticated identity of a session.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Holder {
    /// A user who signed in with the admin token.
    Operator,
    /// A user who signed in with this credential.
    Owner(Arc<Credential>),
}

/// SHA-256 hash of a secret. Comparing hashes instead of secrets avoids timing side channels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint([u8; 32]);

impl Fingerprint {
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
    holder: Holder,
    begun: Monotonic,
    used: Monotonic,
}

impl Session {
    fn is_over(&self, now: Monotonic) -> bool {
        now.since(self.used) >= IDLE_MAX || now.since(self.begun) >= AGE_MAX
    }
}

/// The sessions of a node, indexed by the hash of their token.
#[derive(Default)]
pub(super) struct Sessions(Mutex<BTreeMap<Fingerprint, Session>>);

impl Sessions {
    /// Creates a session and returns its token. Returns `None` if the node has reached its session
    /// limit.
    pub(super) fn begin(
        &self,
        holder: Holder,
        now: Monotonic,
        entropy: &dyn Entropy,
    ) -> Option<String> {
        let mut sessions = self.0.lock();
        sessions.retain(|_, session| !session.is_over(now));
        let own = || sessions.iter().filter(|(_, session)| session.holder == holder);
        if own().count() >= OF_ONE_MAX {
            let idlest = own().min_by_key(|(_, session)| session.used).map(|(name, _)| *name)?;
            sessions.remove(&idlest);
        }
        if sessions.len() >= SESSIONS_MAX && holder != Holder::Operator {
            return None;
        }
        let token = hex::encode([entropy.next_id(), entropy.next_id()].concat());
        sessions.insert(Fingerprint::of(&token), Session { holder, begun: now, used: now });
        Some(token)
    }

    /// Returns the identity of an unexpired session and resets its idle timer.
    pub(super) fn holder(&self, token: &str, now: Monotonic) -> Option<Holder> {
        let mut sessions = self.0.lock();
        let session = sessions.get_mut(&Fingerprint::of(token)).filter(|it| !it.is_over(now))?;
        session.used = now;
        Some(session.holder.clone())
    }

    pub(super) fn end(&self, token: &str) {
        self.0.lock().remove(&Fingerprint::of(token));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::{AGE_MAX, Holder, IDLE_MAX, OF_ONE_MAX, SESSIONS_MAX, Sessions};
    use crate::env::{Monotonic, OsEntropy, UnixMillis};
    use crate::registry::{Credential, OwnerId};

    const START: Monotonic = Monotonic(Duration::ZERO);

    fn owner(number: usize) -> Holder {
        Holder::Owner(Arc::new(Credential {
            access_key_id: format!("QK{number}"),
            secret_access_key: "a secret".to_owned(),
            owner: OwnerId(number.to_string()),
            name: String::new(),
            created: UnixMillis(0),
        }))
    }

    #[test]
    fn a_session_ends_when_it_is_idle_old_or_told_to() {
        let (sessions, entropy) = (Sessions::default(), OsEntropy::new());
        let [idle, busy, left] =
            [(); 3].map(|()| sessions.begin(owner(1), START, &entropy).unwrap());

        sessions.end(&left);

        assert!(sessions.holder(&left, START).is_none());
        assert!(sessions.holder(&idle, START + IDLE_MAX).is_none());
        let mut now = START;
        while now < START + AGE_MAX {
            assert!(sessions.holder(&busy, now) == Some(owner(1)), "{now:?}");
            now = now + IDLE_MAX / 2;
        }
        assert!(sessions.holder(&busy, now).is_none());
    }

    #[test]
    fn who_signs_in_again_and_again_ends_only_its_own_sessions() {
        let (sessions, entropy) = (Sessions::default(), OsEntropy::new());
        let others = sessions.begin(owner(1), START, &entropy).unwrap();
        let first = sessions.begin(owner(2), START, &entropy).unwrap();
        let later = START + Duration::from_secs(1);

        for _ in 0..OF_ONE_MAX {
            sessions.begin(owner(2), later, &entropy).unwrap();
        }

        assert!(sessions.holder(&first, later).is_none());
        assert!(sessions.holder(&others, later).is_some());
    }

    #[test]
    fn operators_get_in_when_nobody_else_does() {
        let (sessions, entropy) = (Sessions::default(), OsEntropy::new());
        for number in 0..SESSIONS_MAX {
            sessions.begin(owner(number), START, &entropy).unwrap();
        }

        assert!(sessions.begin(owner(SESSIONS_MAX), START, &entropy).is_none());
        assert!(sessions.begin(Holder::Operator, START, &entropy).is_some());
        assert!(sessions.begin(owner(SESSIONS_MAX), START + IDLE_MAX, &entropy).is_some());
    }
}

//! The Vault token: its current value, reloading from its file, and its renewal schedule.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::Value;

use crate::config::Secret;
use quorate_base::env::{Tasks, blocking, log};
use quorate_base::types::{decode_text, trim_value};

/// The shortest time between two checks of a token that is about to expire.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(500);

struct State {
    token: Secret,
    /// Whether a self-lookup with this token has ever succeeded.
    was_looked_up: bool,
    /// Whether the last read of the file failed. The flag ensures that a persistent failure is
    /// logged only once.
    is_file_unusable: bool,
}

/// The token that this node sends.
pub(super) struct VaultToken {
    state: Mutex<State>,
    file: Option<PathBuf>,
    tasks: Arc<dyn Tasks>,
}

fn read_token(path: &Path) -> Result<Secret, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    match trim_value(&decode_text(bytes).map_err(|error| error.to_string())?) {
        "" => Err("the file is empty".to_owned()),
        token => Ok(Secret::new(token)),
    }
}

impl VaultToken {
    pub(super) fn new(token: Secret, file: Option<PathBuf>, tasks: Arc<dyn Tasks>) -> Self {
        let state = State { token, was_looked_up: false, is_file_unusable: false };
        Self { state: Mutex::new(state), file, tasks }
    }

    pub(super) fn current(&self) -> Secret {
        self.state.lock().token.clone()
    }

    /// Reads the file again and returns the token. A missing or empty file leaves the token
    /// unchanged, because an agent may be replacing the file.
    pub(super) async fn reload(&self) -> Secret {
        let Some(file) = &self.file else { return self.current() };
        let path = file.clone();
        let read = blocking(&self.tasks, move || read_token(&path)).await;
        let (mut state, file) = (self.state.lock(), file.display());
        let was_unusable =
            std::mem::replace(&mut state.is_file_unusable, matches!(read, Some(Err(_))));
        match read {
            Some(Ok(token)) if token != state.token => {
                log::info!(%file, "loaded a new Vault token");
                (state.token, state.was_looked_up) = (token, false);
            }
            Some(Err(error)) if !was_unusable => {
                log::warn!(%file, error, "could not read the Vault token file; kept the previous token");
            }
            _ => {}
        }
        state.token.clone()
    }

    pub(super) fn note_lookup(&self, token: &Secret) {
        let mut state = self.state.lock();
        state.was_looked_up |= state.token == *token;
    }

    pub(super) fn was_looked_up(&self, token: &Secret) -> bool {
        let state = self.state.lock();
        state.was_looked_up && state.token == *token
    }
}

/// The lifetime of a token.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    /// The time until the token expires, rounded down to seconds. Zero if the token never expires.
    pub(super) remaining: Duration,
    /// The lifetime that a renewal is expected to restore. Zero if the token never expires.
    pub(super) full: Duration,
    is_renewable: bool,
}

fn seconds(field: &Value) -> Duration {
    Duration::from_secs(field.as_u64().unwrap_or(0))
}

impl Lease {
    /// Parses the lease from a response of `auth/token/lookup-self`.
    pub(super) fn of_lookup(response: &Value) -> Self {
        let data = &response["data"];
        Self {
            remaining: seconds(&data["ttl"]),
            full: seconds(&data["creation_ttl"]).max(seconds(&data["period"])),
            is_renewable: data["renewable"].as_bool().unwrap_or(false),
        }
    }

    /// Returns the lease updated with a response of `auth/token/renew-self`.
    pub(super) fn after_renewal(self, response: &Value) -> Self {
        Self { remaining: seconds(&response["auth"]["lease_duration"]), ..self }
    }

    /// Returns whether a third of the lifetime has passed. Renewing that early lets the token
    /// survive a Vault outage that lasts for the remaining two thirds.
    pub(super) fn is_renewal_due(&self) -> bool {
        self.is_renewable && self.remaining <= self.full - self.full / 3
    }

    /// Returns the time until the next check, which is at most `interval`.
    pub(super) fn next_check(&self, interval: Duration) -> Duration {
        match self.is_renewable {
            true => (self.remaining / 4).max(CHECK_INTERVAL_MIN).min(interval),
            false => interval,
        }
    }
}

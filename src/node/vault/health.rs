//! Health tracking for this node's connection to Vault. Faults are logged, exported as a metric,
//! and published through gossip. Every node derives its health findings from the published faults.
//!
//! An outage or a rejected token affects every operation, and ends with the next response that does
//! not show the fault. Any other fault belongs to one operation on one key. Such a fault ends when
//! that operation succeeds, or expires when clients stop attempting the operation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use tokio::sync::Notify;

use quorate_admin::backend::published::VAULT_FAULT;
use quorate_admin::backend::vault::{KINDS, kind_of};
use quorate_base::env::{Clock, Monotonic, PerNode, log, metrics};
use quorate_catalog::{KmsError, vault_key_version};
use quorate_cluster::membership::Gossip;
use quorate_registry::KeyName;

/// Maximum length in bytes of the message in the gossip value.
const MESSAGE_BYTES_MAX: usize = 200;
/// Maximum number of per-operation faults that are tracked. The bound is necessary because clients
/// choose the key names.
const FAULTS_MAX: usize = 64;
/// Time for which a failed read is reported after its last attempt. The fault expires because the
/// objects may have been deleted since.
const READ_FAULT_LIFETIME: Duration = Duration::from_secs(3_600);
/// Time for which any other failed operation is reported. It is shorter because a client may simply
/// have misspelled a key name.
const FAULT_LIFETIME: Duration = Duration::from_secs(600);

static FAULT: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_vault_fault",
        "1 while this node has a Vault fault, otherwise 0. The kind label is unreachable, \
         sealed, token_rejected, permission_denied or key_unusable.",
        &["kind"],
    )
});

/// Returns the `outcome` label of a failed request.
pub(super) const fn outcome_label(error: &KmsError) -> &'static str {
    match error {
        KmsError::NoSuchKey => "no_such_key",
        error => kind_of(error).label,
    }
}

/// An operation on Vault.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    /// The lookup and renewal of the token.
    Token,
    /// An encryption under the named key.
    Encrypt(KeyName),
    /// The decryption of a ciphertext under the named key.
    Decrypt(KeyName, String),
}

impl Operation {
    pub(super) const fn label(&self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Encrypt(_) => "encrypt",
            Self::Decrypt(..) => "decrypt",
        }
    }

    pub(super) const fn is_read(&self) -> bool {
        matches!(self, Self::Decrypt(..))
    }

    /// Describes the operation. Operations with the same description are expected to have the same
    /// outcome.
    fn description(&self) -> String {
        match self {
            Self::Token => "maintain the token".to_owned(),
            Self::Encrypt(name) => format!("encrypt with key '{name}'"),
            Self::Decrypt(name, encrypted) => {
                format!("decrypt with version {} of key '{name}'", vault_key_version(encrypted))
            }
        }
    }
}

struct Fault {
    operation: Operation,
    error: KmsError,
    expires: Monotonic,
    retried: Monotonic,
}

#[derive(Default)]
struct State {
    /// The fault that affects every operation.
    general: Option<KmsError>,
    /// The per-operation faults, keyed by the operation's description.
    faults: BTreeMap<String, Fault>,
    /// Whether this node has read or written an object under a Vault key since it started.
    is_in_use: bool,
    published: String,
}

impl State {
    fn record(&mut self, operation: Operation, error: Option<&KmsError>, now: Monotonic) {
        self.faults.retain(|_, fault| now < fault.expires);
        let is_write = matches!(operation, Operation::Encrypt(_));
        self.is_in_use |= operation.is_read() || (is_write && error.is_none());
        let description = operation.description();
        let general = error.filter(|error| error.is_outage() || **error == KmsError::TokenRejected);
        let label = |error: &KmsError| kind_of(error).label;
        match (general, &self.general) {
            (Some(new), old) if old.as_ref().map(label) != Some(label(new)) => {
                log(&description, new)
            }
            (None, Some(_)) => log::info!("Vault is available again"),
            _ => {}
        }
        self.general = general.cloned();
        match error {
            _ if general.is_some() => {}
            // A write that names a nonexistent key is a client error, not a fault.
            Some(error) if !(is_write && *error == KmsError::NoSuchKey) => {
                self.add_fault(operation, error, now);
            }
            _ if self.faults.remove(&description).is_some() => {
                log::info!(operation = description, "a Vault operation succeeded again");
            }
            _ => {}
        }
    }

    fn add_fault(&mut self, operation: Operation, error: &KmsError, now: Monotonic) {
        let (description, is_read) = (operation.description(), operation.is_read());
        let known = self.faults.get(&description);
        // Failed writes must not crowd out failed reads.
        let similar = self.faults.values().filter(|fault| fault.operation.is_read() == is_read);
        if known.is_none() && similar.count() >= FAULTS_MAX {
            return;
        }
        if known.is_none_or(|known| known.error != *error) {
            log(&description, error);
        }
        let retried = known.map_or(now, |known| known.retried);
        let expires = now + if is_read { READ_FAULT_LIFETIME } else { FAULT_LIFETIME };
        self.faults
            .insert(description, Fault { operation, error: error.clone(), expires, retried });
    }

    /// Formats the worst fault as the gossip value for [`VAULT_FAULT`]. A fault is critical if stored
    /// objects cannot be read.
    fn gossip_value(&self) -> String {
        let worst = self.faults.iter().max_by_key(|(_, fault)| fault.operation.is_read());
        let (is_critical, error, mut message) = match (&self.general, worst) {
            (Some(error), _) => (self.is_in_use, error, error.to_string()),
            (None, Some((description, Fault { operation, error, .. }))) => {
                (operation.is_read(), error, format!("cannot {description}: {error}"))
            }
            (None, None) => return String::new(),
        };
        while message.len() > MESSAGE_BYTES_MAX {
            message.pop();
        }
        format!(
            "{} {} {message}",
            if is_critical { "critical" } else { "warn" },
            kind_of(error).label
        )
    }
}

fn log(operation: &str, error: &KmsError) {
    let kind = kind_of(error);
    log::error!(code = kind.code_name(), operation, %error, remedy = kind.remedy, "a Vault request failed");
}

/// The tracker that records and publishes this node's Vault faults.
pub(super) struct VaultHealth {
    state: Mutex<State>,
    gossip: Arc<dyn Gossip>,
    clock: Arc<dyn Clock>,
    /// Signal that wakes the worker when a fault begins, so that the worker starts retrying.
    pub(super) fault_began: Arc<Notify>,
}

impl VaultHealth {
    pub(super) fn new(gossip: Arc<dyn Gossip>, clock: Arc<dyn Clock>) -> Self {
        Self { state: Mutex::default(), gossip, clock, fault_began: Arc::default() }
    }

    /// Records the outcome of an operation.
    pub(super) fn record(&self, operation: Operation, error: Option<&KmsError>) {
        let mut state = self.state.lock();
        state.record(operation, error, self.clock.monotonic());
        for kind in KINDS {
            let mut errors =
                state.general.iter().chain(state.faults.values().map(|fault| &fault.error));
            let is_present = errors.any(|error| kind_of(error).label == kind.label);
            FAULT.with_label_values(&[kind.label]).set(i64::from(is_present));
        }
        let gossip_value = state.gossip_value();
        if gossip_value != state.published {
            if state.published.is_empty() {
                self.fault_began.notify_one();
            }
            self.gossip.publish(VAULT_FAULT, gossip_value.clone());
            state.published = gossip_value;
        }
    }

    pub(super) fn has_fault(&self) -> bool {
        !self.state.lock().published.is_empty()
    }

    /// Returns the failed key operation that has waited longest for a retry. Returns `None` during
    /// a fault that affects every operation.
    pub(super) fn next_to_retry(&self) -> Option<Operation> {
        let mut state = self.state.lock();
        if state.general.is_some() {
            return None;
        }
        let key_faults =
            state.faults.values_mut().filter(|fault| !matches!(fault.operation, Operation::Token));
        let fault = key_faults.min_by_key(|fault| fault.retried)?;
        fault.retried = self.clock.monotonic();
        Some(fault.operation.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{FAULT_LIFETIME, KeyName, KmsError, Monotonic, Operation, State};

    const START: Monotonic = Monotonic(Duration::ZERO);

    fn read(version: u32) -> Operation {
        Operation::Decrypt(KeyName::default_key(), format!("vault:v{version}:x"))
    }

    #[test]
    fn a_disabled_version_stays_critical_while_other_operations_succeed() {
        let mut state = State::default();

        state.record(read(1), Some(&KmsError::KeyUnusable("too old".to_owned())), START);
        state.record(read(2), None, START);
        state.record(Operation::Token, None, START);

        assert!(
            state.gossip_value().starts_with("critical key_unusable"),
            "{}",
            state.gossip_value()
        );
        state.record(read(1), None, START);
        assert_eq!(state.gossip_value(), "");
    }

    #[test]
    fn a_write_that_names_a_forbidden_key_is_a_warning_that_expires() {
        let (mut state, write) = (State::default(), Operation::Encrypt(KeyName::default_key()));
        state.record(write.clone(), Some(&KmsError::NoSuchKey), START);
        assert_eq!(state.gossip_value(), "");

        state.record(write, Some(&KmsError::PermissionDenied { path: "p".to_owned() }), START);

        assert!(
            state.gossip_value().starts_with("warn permission_denied"),
            "{}",
            state.gossip_value()
        );
        state.record(Operation::Token, None, START + FAULT_LIFETIME);
        assert_eq!(state.gossip_value(), "");
    }
}

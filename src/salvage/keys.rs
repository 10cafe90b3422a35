//! The master keys of encrypted data: the cluster's stored keys, Vault's keys and customers' keys.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::runtime::{Builder, Runtime};

use quorate_base::cipher::WrappingKey;
use quorate_base::env::OsClock;
use quorate_base::types::{BucketId, Key, SortSmall as _, SortedSet};
use quorate_catalog::{Encryption, MasterKeyRef};
use quorate_cluster::tables::{Record as _, TableId};
use quorate_node::config::{Config, GeneratedSettings};
use quorate_node::{VaultServer, cipher_of_secret};
use quorate_registry::{CredentialRow, KeyName, NamedKey, SecretBox};

use super::inputs::Inputs;
use super::ledger::Ledger;
use super::sources::Sources;

/// The maximum number of cached responses from Vault.
const VAULT_KEYS_MAX: usize = 16_384;
/// The remedy for a cluster key that no known secret decrypts.
pub(super) const SECRET_REMEDY: &str = "pass the cluster secret with --secret-file or --config";

/// The files in which the operator supplies keys.
pub struct KeyFiles<'a> {
    /// The files with one current or former cluster secret each.
    pub secrets: &'a [PathBuf],
    /// The files with one SSE-C key of 32 bytes, or with one Base64 key on each line.
    pub customer_keys: &'a [PathBuf],
}

/// The keys with which a run decrypts data.
pub struct Keys {
    secrets: Vec<SecretBox>,
    cluster: Vec<NamedKey>,
    customers: Vec<WrappingKey>,
    vault: Option<(VaultServer, Runtime)>,
    /// The intermediate keys that were requested from Vault, by their ciphertext.
    intermediates: RefCell<BTreeMap<String, Result<WrappingKey, String>>>,
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))
}

fn key_of(bytes: &[u8]) -> Option<WrappingKey> {
    bytes.try_into().ok().map(WrappingKey::new)
}

fn parse_customer_keys(bytes: &[u8]) -> Option<Vec<WrappingKey>> {
    if let Some(key) = key_of(bytes).or_else(|| key_of(bytes.trim_ascii_end())) {
        return Some(vec![key]);
    }
    let lines = std::str::from_utf8(bytes).ok()?.split_whitespace();
    lines.map(|line| key_of(&STANDARD.decode(line).ok()?)).collect()
}

impl Keys {
    /// Collects the keys from the configuration, the files and the input directories.
    ///
    /// # Errors
    /// Returns an error if a file is unreadable or invalid, or if the Vault settings are invalid.
    pub fn new(
        config: &Config,
        files: &KeyFiles<'_>,
        inputs: &Inputs,
        ledger: &mut Ledger,
    ) -> anyhow::Result<Self> {
        let configured = config.cluster.secret.iter().chain(&config.cluster.previous_secret);
        let mut texts: SortedSet<String> = configured.map(|it| it.reveal().to_owned()).collect();
        for directory in &inputs.directories {
            match GeneratedSettings::stored_secrets(directory) {
                Ok(stored) => texts.extend(stored),
                Err(error) => ledger.warn(error.to_string()),
            }
        }
        let mut secrets: Vec<_> = texts.iter().filter_map(|text| cipher_of_secret(text)).collect();
        for file in files.secrets {
            let cipher = cipher_of_secret(&String::from_utf8_lossy(&read(file)?));
            secrets.push(
                cipher.with_context(|| format!("the secret in {} is too short", file.display()))?,
            );
        }
        let mut customers = Vec::new();
        for file in files.customer_keys {
            let invalid = || {
                format!("{} must contain 32 bytes, or one Base64 key on each line", file.display())
            };
            customers.extend(parse_customer_keys(&read(file)?).with_context(invalid)?);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let vault =
            runtime.block_on(async { VaultServer::of(&config.vault, Arc::new(OsClock::new())) })?;
        let vault = vault.map(|server| (server, runtime));
        Ok(Self {
            secrets,
            cluster: Vec::new(),
            customers,
            vault,
            intermediates: RefCell::default(),
        })
    }

    /// Decrypts the cluster's keys. Outdated copies count, because outdated records may need them.
    pub(super) fn unlock(&mut self, sources: &Sources) {
        for row in sources.scan(TableId::Credentials) {
            let mut copies: Vec<CredentialRow> = row.records().collect();
            copies.sort_small_by_key(|copy| std::cmp::Reverse(copy.version().order()));
            let open = |copy: &CredentialRow| self.secrets.iter().find_map(|it| copy.named_key(it));
            self.cluster.extend(copies.iter().find_map(open));
        }
    }

    pub(super) fn cluster_key(&self, name: &KeyName, generation: u32) -> Option<WrappingKey> {
        let key = self.cluster.iter().find(|it| it.name == *name && it.generation == generation);
        key.map(|key| key.secret.clone())
    }

    fn vault_key(&self, name: &KeyName, encrypted: &str) -> Result<WrappingKey, String> {
        let Some((server, runtime)) = &self.vault else {
            return Err("pass the Vault settings with --config".to_owned());
        };
        let mut cached = self.intermediates.borrow_mut();
        if cached.len() > VAULT_KEYS_MAX {
            cached.pop_first();
        }
        let request = || {
            // The runtime stands still between requests, so it misses the closing of a connection.
            let attempt = || runtime.block_on(server.decrypt(name, encrypted));
            let key = attempt().or_else(|_| attempt()).map_err(|it| it.to_string())?;
            key_of(&key).ok_or_else(|| "Vault returned a key of the wrong length".to_owned())
        };
        cached.entry(encrypted.to_owned()).or_insert_with(request).clone()
    }

    /// Unwraps the data key of an object, or returns what the operator must supply.
    pub(super) fn open(
        &self,
        encryption: &mut Encryption,
        bucket: BucketId,
        key: &Key,
    ) -> Result<(), String> {
        let master = encryption.kept_by.clone();
        let stored = |name: &KeyName, generation| {
            self.cluster_key(name, generation).ok_or_else(|| SECRET_REMEDY.to_owned())
        };
        let secret = match &master {
            MasterKeyRef::Cluster { generation } => stored(&KeyName::default_key(), *generation),
            MasterKeyRef::Named { name, generation } => stored(name, *generation),
            MasterKeyRef::Outer { name, encrypted } => self.vault_key(name, encrypted),
            MasterKeyRef::Client => {
                let found = self
                    .customers
                    .iter()
                    .find(|it| encryption.unwrap_with(it, bucket, key).is_ok());
                found.cloned().ok_or_else(|| "pass that key with --customer-key-file".to_owned())
            }
        };
        let opened = secret
            .and_then(|it| encryption.unwrap_with(&it, bucket, key).map_err(|it| it.to_string()));
        opened.map_err(|cause| format!("the data is encrypted with {master}: {cause}"))
    }
}

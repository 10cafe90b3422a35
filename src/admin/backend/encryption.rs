//! The backend of `quorate encryption`: settings, key rotation, rewrapping and key retirement.

use std::time::Duration;

use bytes::Bytes;

use crate::admin_api::{
    AdminError, EncryptionChange, EncryptionKeyInfo, EncryptionReport, ErrorKind, KeyUsage,
    KeyUsageQuery, KeyUsageReport, RetireReport, RetireRequest, RewrapReport, RewrapRequest,
};
use quorate_maintenance::{KeyCensus, Maintenance, RetireError, WhenInUse};
use quorate_registry::{NamedKey, Registry, RegistryError};

use super::control::AdminBackend;

/// Returns the cluster's encryption setting and all generations of its keys.
fn report(registry: &Registry) -> EncryptionReport {
    let keys = registry.named_keys();
    let info = |(index, key): (usize, &NamedKey)| EncryptionKeyInfo {
        name: key.name.clone(),
        generation: key.generation,
        created_unix_ms: key.created.0,
        // The keys are sorted by name and generation.
        is_newest: keys.get(index + 1).is_none_or(|next| next.name != key.name),
    };
    let keys = keys.iter().enumerate().map(info).collect();
    EncryptionReport { encrypts_all: registry.encrypts_all(), keys }
}

/// Maximum number of buckets and nodes listed in one error message.
const ERROR_LINES_MAX: usize = 20;

/// Returns the error for an attempt to retire a key generation that is, or may be, still in use.
fn still_in_use(request: &RetireRequest, usage: &KeyUsageReport) -> AdminError {
    let RetireRequest { name, generation, .. } = request;
    let (kind, cause, remedy) = match usage.in_use.is_empty() {
        true => (
            ErrorKind::Unavailable,
            "some of the records that may depend on it could not be counted",
            "make sure that all nodes are up (quorate status), and retry",
        ),
        false => (
            ErrorKind::Dangerous,
            "these records still depend on it",
            "run 'quorate encryption rewrap', and retry",
        ),
    };
    let gaps = usage.gaps.iter().map(|gap| format!("not counted: {gap}"));
    let mut lines: Vec<String> = usage.in_use.iter().map(KeyUsage::summary).chain(gaps).collect();
    if lines.len() > ERROR_LINES_MAX {
        let more = lines.split_off(ERROR_LINES_MAX).len();
        lines.push(format!("and {more} more: quorate encryption list --full"));
    }
    let lines = lines.join("; ");
    let message =
        format!("cannot retire generation {generation} of key '{name}': {cause} ({lines})");
    let next = format!("{remedy}; --lose-what-it-opens retires it anyway and loses those records");
    AdminError::new(kind, message).next(next)
}

impl AdminBackend {
    fn usage_report(&self, census: KeyCensus) -> KeyUsageReport {
        let mut in_use = Vec::with_capacity(census.dependents.len());
        for ((key, id), dependents) in census.dependents {
            let bucket = self.node.registry.bucket_by_id(id);
            let bucket = bucket.map_or_else(|| id.to_string(), |bucket| bucket.name.to_string());
            in_use.push(KeyUsage { key, bucket, dependents });
        }
        in_use.sort_by(|a, b| (&a.key, &a.bucket).cmp(&(&b.key, &b.bucket)));
        KeyUsageReport { in_use, gaps: census.gaps }
    }

    pub(super) async fn count_key_usage(
        &self,
        query: KeyUsageQuery,
    ) -> Result<KeyUsageReport, AdminError> {
        let limit = query.seconds.map(|seconds| Duration::from_secs(u64::from(seconds)));
        let census = self.node.catalog.key_rotation().census(limit).await;
        Ok(self.usage_report(census.map_err(|error| self.catalog_error(error))?))
    }

    pub(super) async fn retire_generation(
        &self,
        request: RetireRequest,
    ) -> Result<RetireReport, AdminError> {
        let (name, generation) = (&request.name, request.generation);
        let when_in_use = if request.force { WhenInUse::LoseData } else { WhenInUse::Refuse };
        let error =
            match self.node.catalog.key_rotation().retire(name, generation, when_in_use).await {
                Ok(lost) => {
                    let encryption = report(&self.node.registry);
                    return Ok(RetireReport { encryption, lost: self.usage_report(lost) });
                }
                Err(error) => error,
            };
        Err(match error {
            RetireError::InUse(census) => still_in_use(&request, &self.usage_report(census)),
            RetireError::Directory(RegistryError::NoSuchCredential) => {
                let message = format!(
                    "key '{name}' has no generation {generation} in this cluster (to retire a \
                     version of a Vault key, set min_decryption_version in Vault)"
                );
                AdminError::new(ErrorKind::NotFound, message).next("quorate encryption list --full")
            }
            RetireError::Directory(error @ RegistryError::Refused { .. }) => {
                self.registry_error(error).next(format!("quorate encryption rotate {name}"))
            }
            RetireError::Directory(error) => self.registry_error(error),
            RetireError::Count(error) => self.catalog_error(error),
        })
    }

    /// Turns on the encryption of all new data, and fails unless that applies at every site.
    async fn encrypt_all(&self) -> Result<EncryptionReport, AdminError> {
        let (registry, failed) = (&self.node.registry, |error| self.registry_error(error));
        if !registry.encrypts_all() {
            self.node.secret_on_disks().forbid("turn on encryption").map_err(failed)?;
        }
        registry.encrypt_all().await.map_err(failed)?;
        self.sites.poll().await;
        let shared = registry.share_encrypt_all().await;
        let list = self.sites.list();
        let mut sites = list.iter().flat_map(|list| &list.sites);
        let cause = match (shared, sites.find(|site| !self.sites.is_reachable(&site.name))) {
            (Err(error), _) => error.to_string(),
            (Ok(()), Some(site)) => format!("site {} is unreachable", site.name),
            (Ok(()), None) => return Ok(report(registry)),
        };
        let message = format!("encryption is on at this site, but not yet at all sites: {cause}");
        let next = "the other sites follow when they can; repeat the command to confirm that";
        Err(AdminError::new(ErrorKind::Unavailable, message).next(next))
    }

    pub(super) async fn change_encryption(
        &self,
        change: Option<EncryptionChange>,
    ) -> Result<EncryptionReport, AdminError> {
        let registry = &self.node.registry;
        let name = match &change {
            Some(
                EncryptionChange::Create { name }
                | EncryptionChange::Rotate { name }
                | EncryptionChange::Retire { name, .. },
            ) => name.to_string(),
            _ => String::new(),
        };
        let changed = match change {
            None => Ok(()),
            Some(EncryptionChange::EncryptAll(true)) => return self.encrypt_all().await,
            Some(EncryptionChange::EncryptAll(false)) => registry.encrypt_as_asked().await,
            Some(EncryptionChange::Create { name }) => registry.create_key(&name).await.map(drop),
            Some(EncryptionChange::Rotate { name }) => registry.rotate_key(&name).await.map(drop),
            Some(EncryptionChange::Retire { name, generation }) => {
                let request = RetireRequest { name, generation, force: false };
                return Ok(self.retire_generation(request).await?.encryption);
            }
        };
        match changed {
            Ok(()) => Ok(report(registry)),
            Err(RegistryError::CredentialExists) => {
                let message = format!("key '{name}' already exists");
                let next = format!("quorate encryption rotate {name}");
                Err(AdminError::new(ErrorKind::Conflict, message).next(&next))
            }
            Err(RegistryError::NoSuchCredential) => {
                let message =
                    format!("key '{name}' or the requested generation of it does not exist");
                Err(AdminError::new(ErrorKind::NotFound, message).next("quorate encryption list"))
            }
            Err(error) => Err(self.registry_error(error)),
        }
    }

    pub(super) async fn rewrap_keys(
        &self,
        request: RewrapRequest,
    ) -> Result<RewrapReport, AdminError> {
        let bucket = self.bucket_record(&request.bucket)?;
        let after = (Bytes::from(request.after.unwrap_or_default().0), None);
        let outcome = self.node.catalog.key_rotation().rewrap(&bucket, after).await;
        let outcome = outcome.map_err(|error| self.catalog_error(error))?;
        let text = |key: Bytes| String::from_utf8_lossy(&key).into_owned();
        let next = outcome.next.map(|(key, id)| (text(key), id.map(|id| id.to_string())));
        Ok(RewrapReport {
            seen: outcome.seen,
            rewrapped: outcome.rewrapped,
            left: outcome.left,
            next,
        })
    }
}

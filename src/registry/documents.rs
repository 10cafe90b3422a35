//! Named JSON documents that every member stores, such as targets and the list of sites.
//!
//! A document is the encrypted secret of a row in the credentials table, like a named key. It is
//! therefore committed with Paxos, replicated to every member, and rewrapped when the cluster secret
//! is rotated. The ID of the row is neither a valid access key ID nor a valid key name, so listings
//! of credentials and keys omit it.
//!
//! [`Registry::document`] is cheap enough for a request path. It decodes each version of a document
//! once, and afterwards takes a read lock and does not allocate.
//!
//! All sites share a document, and an export contains it, unless its name starts with `local/`.
//!
//! # Failure handling
//! - *Two nodes change a document at the same time.* One compare-and-swap fails, and that node
//!   repeats its change on the new value.
//! - *The row cannot be decrypted or decoded.* Reads and changes fail, so the row is never
//!   overwritten. [`Registry::remove_document`] can still delete it.

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use quorate_cluster::tables::{Outcome, TableId};
use quorate_macros::boxed;

use super::entries::{Entry, EntryKey};
use super::error::RegistryError;
use super::replicated_tables::{FullyReplicated, Propagation};
use super::rows::CredentialRow;
use super::service::Registry;

/// The prefix of the ID of a document's row. The name of the document follows it.
const ROW_PREFIX: &str = "key:#document:";

/// The format number of the envelope around a document.
const FORMAT: u32 = 1;

/// The maximum size of an encoded document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// The number of attempts for a change that conflicts with changes on other nodes.
const ATTEMPTS_MAX: u64 = 16;

/// The plaintext of a document's row.
#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    format: u32,
    /// Random text. The first release would treat the plaintext as a secret access key, so it must
    /// not be guessable.
    nonce: String,
    document: T,
}

/// One version of a document.
struct CachedDocument {
    /// The plaintext, or `None` if this node cannot decrypt the row.
    text: Option<String>,
    /// The document as the type that first read it.
    decoded: OnceLock<Arc<dyn Any + Send + Sync>>,
}

/// The documents of this node's replica, by name.
#[derive(Default)]
pub(super) struct DocumentIndex(RwLock<BTreeMap<String, Arc<CachedDocument>>>);

impl DocumentIndex {
    /// Updates the index if `row` stores a document. The caller applies rows in version order.
    pub(super) fn apply(&self, row: &CredentialRow, text: Option<&str>) {
        let Some(name) = row.access_key_id.strip_prefix(ROW_PREFIX) else { return };
        if row.deleted {
            self.0.write().remove(name);
        } else {
            let cached = CachedDocument { text: text.map(str::to_owned), decoded: OnceLock::new() };
            self.0.write().insert(name.to_owned(), Arc::new(cached));
        }
    }
}

/// Returns whether a row of the credentials table stores a document.
pub(super) fn is_document_row(id: &str) -> bool {
    id.starts_with(ROW_PREFIX)
}

/// Returns whether a row of the credentials table stores the history of setup files.
pub(super) fn is_setup_row(id: &str) -> bool {
    id.strip_prefix(ROW_PREFIX).is_some_and(|it| it.starts_with(Registry::SETUP_DOCUMENT_PREFIX))
}

/// Returns the document `name` of another cluster, unless `entries` lacks a readable one.
pub(super) fn document_in<T: DeserializeOwned>(entries: &[Entry], name: &str) -> Option<T> {
    entries.iter().find_map(|entry| match entry {
        Entry::Credential(it) if it.id.strip_prefix(ROW_PREFIX) == Some(name) => {
            decode(name, Some(&it.secret)).ok()
        }
        _ => None,
    })
}

/// Decodes the plaintext of a row. An error never quotes the text, which may contain secrets.
pub(super) fn decode<T: DeserializeOwned>(
    name: &str,
    text: Option<&str>,
) -> Result<T, RegistryError> {
    let cause = match text.map(serde_json::from_str::<Envelope<T>>) {
        Some(Ok(envelope)) if envelope.format == FORMAT => return Ok(envelope.document),
        Some(Ok(envelope)) => format!("it has the unknown format {}", envelope.format),
        Some(Err(error)) => format!("it is invalid at byte {}", error.column()),
        None => "it was encrypted with a different cluster secret".to_owned(),
    };
    Err(RegistryError::Internal { reason: format!("cannot read the document '{name}': {cause}") })
}

impl Registry {
    /// The name of the document that describes the latest migration. It is never removed.
    pub const MIGRATION_DOCUMENT: &'static str = "local/migration";

    /// The name of the document that exists once a migrated version was restored from a backup.
    pub const FOREIGN_IDS_DOCUMENT: &'static str = "local/foreign-ids";

    /// The prefix of the documents that record what setup files have declared.
    pub const SETUP_DOCUMENT_PREFIX: &'static str = "setup/";

    /// Returns whether any version can have the ID that another store gave it.
    #[must_use]
    pub fn has_migrated(&self) -> bool {
        let documents = self.cache.documents().0.read();
        [Self::MIGRATION_DOCUMENT, Self::FOREIGN_IDS_DOCUMENT]
            .iter()
            .any(|it| documents.contains_key(*it))
    }

    /// Returns a document from this node's replica, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns [`RegistryError::Internal`] if the document cannot be decrypted or is not a `T`.
    pub fn document<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        name: &str,
    ) -> Result<Option<Arc<T>>, RegistryError> {
        let Some(cached) = self.cache.documents().0.read().get(name).cloned() else {
            return Ok(None);
        };
        if let Some(Ok(document)) = cached.decoded.get().map(|it| Arc::clone(it).downcast::<T>()) {
            return Ok(Some(document));
        }
        let document = Arc::new(decode::<T>(name, cached.text.as_deref())?);
        // An export reads every document as plain JSON, which must not displace the usual type.
        if !(&*document as &dyn Any).is::<serde_json::Value>() {
            cached.decoded.get_or_init(|| Arc::clone(&document) as Arc<dyn Any + Send + Sync>);
        }
        Ok(Some(document))
    }

    /// Returns the names that start with `prefix`, in order. Unreadable documents are included.
    #[must_use]
    pub fn document_names(&self, prefix: &str) -> Vec<String> {
        let documents = self.cache.documents().0.read();
        let names = documents.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        names.map(|(name, _)| name).take_while(|name| name.starts_with(prefix)).cloned().collect()
    }

    /// Changes a document atomically, and returns the result of `change`. The argument of `change`
    /// is `None` if the document does not exist, and setting it to `None` deletes the document.
    /// Nothing is stored if `change` fails. It is called again if another node changed the document
    /// first.
    ///
    /// When this returns, every member that is up has the change.
    ///
    /// # Errors
    /// Returns the error of `change`. Returns [`RegistryError::Refused`] if the document would exceed
    /// 1 MiB, and [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    pub async fn change_document<T, R, E>(
        &self,
        name: &str,
        mut change: impl FnMut(&mut Option<T>) -> Result<R, E> + Send,
    ) -> Result<R, E>
    where
        T: Serialize + DeserializeOwned,
        R: Send,
        E: From<RegistryError> + Send,
    {
        let mut outcome = None;
        let mut edit = |existing: Option<&CredentialRow>| {
            let (row, result) = match self.edited_document(name, existing, &mut change) {
                Ok((row, result)) => (row, Ok(result)),
                Err(error) => (None, Err(error)),
            };
            outcome = Some(result);
            row
        };
        self.swap_document(name, &mut edit).await?;
        outcome.unwrap_or_else(|| Err(RegistryError::change_not_applied().into()))
    }

    /// Replaces the row of a document by the result of `edit`, and calls `edit` again after a
    /// conflict. Nothing is stored if `edit` returns `None`.
    #[boxed]
    async fn swap_document(
        &self,
        name: &str,
        edit: &mut (dyn FnMut(Option<&CredentialRow>) -> Option<CredentialRow> + Send),
    ) -> Result<(), RegistryError> {
        let (id, context) = (format!("{ROW_PREFIX}{name}"), self.coordinator.context());
        let _row_lock = self.lock_row(TableId::Credentials, &id).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let existing = self.cache.credential_row(&id);
            let Some(row) = edit(existing.as_ref()) else { return Ok(()) };
            match self.replace(existing.as_ref(), &row, Propagation::Quorum).await {
                Err(RegistryError::Superseded | RegistryError::Overtaken) => {}
                result => return result.map(drop),
            }
            context.clock.sleep(Duration::from_millis(context.entropy.below(10 * attempt))).await;
        }
        let reason = format!("the change repeatedly conflicted with other changes to '{name}'");
        Err(RegistryError::Unavailable { outcome: Outcome::None, reason })
    }

    /// Applies `change` to the document in `existing`, which is the row that the swap will expect.
    /// Returns no row if the document neither existed nor exists.
    fn edited_document<T: Serialize + DeserializeOwned, R, E: From<RegistryError>>(
        &self,
        name: &str,
        existing: Option<&CredentialRow>,
        change: &mut dyn FnMut(&mut Option<T>) -> Result<R, E>,
    ) -> Result<(Option<CredentialRow>, R), E> {
        let (id, live) = (format!("{ROW_PREFIX}{name}"), existing.filter(|row| !row.deleted));
        let text = live.map(|row| self.cache.secrets().open(&id, &row.sealed_secret).ok());
        let mut document = text.map(|text| decode::<T>(name, text.as_deref())).transpose()?;
        let result = change(&mut document)?;
        let Some(document) = document else {
            return Ok((live.map(FullyReplicated::to_tombstone), result));
        };
        let nonce = hex::encode(self.coordinator.context().entropy.next_id());
        let text = serde_json::to_string(&Envelope { format: FORMAT, nonce, document });
        Ok((Some(self.document_row(name, text)?), result))
    }

    /// Returns the row that stores an encoded envelope.
    fn document_row(
        &self,
        name: &str,
        text: serde_json::Result<String>,
    ) -> Result<CredentialRow, RegistryError> {
        let text = text.map_err(|error| RegistryError::Internal { reason: error.to_string() })?;
        if text.len() > DOCUMENT_BYTES_MAX {
            let reason = format!("cannot store '{name}': it would exceed 1 MiB");
            return Err(RegistryError::Refused { reason });
        }
        let row = self.new_credential(&format!("{ROW_PREFIX}{name}"), &text)?;
        Ok(CredentialRow { name: name.to_owned(), ..row })
    }

    /// Fetches the committed value of a document, from the principal site if there is one.
    pub(super) async fn refresh_document(&self, name: &str) -> Result<(), RegistryError> {
        let key = EntryKey::Credential(format!("{ROW_PREFIX}{name}"));
        if let Some(link) = self.site_link()? {
            link.refresh(&key).await?;
        }
        self.committed_entry(&key).await.map(drop)
    }

    /// Deletes a document, even if it is unreadable. Returns whether it existed.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn remove_document(&self, name: &str) -> Result<bool, RegistryError> {
        match self.delete_credential_row(&format!("{ROW_PREFIX}{name}")).await {
            Err(RegistryError::NoSuchCredential) => Ok(false),
            result => result.map(|()| true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn unreadable_document_is_reported_without_its_text() {
        let text =
            |format, document| format!(r#"{{"format":{format},"nonce":"","document":{document}}}"#);
        assert_eq!(decode::<u8>("n", Some(&text(1, "7"))), Ok(7));
        for text in [Some(text(2, "7")), Some(text(1, "\"hunter2\"")), None] {
            let message = decode::<u8>("n", text.as_deref()).unwrap_err().to_string();
            assert!(message.contains("'n'") && !message.contains("hunter2"), "{message}");
        }
    }
}

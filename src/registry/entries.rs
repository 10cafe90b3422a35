//! Registry entries in a form that another cluster can use. Sites and exports both consist of them.
//!
//! An entry is a row without the parts that belong to one cluster: bucket IDs, epochs, erasure
//! codes, subscription IDs, and the subscriptions of sites and imports. Secrets are in plaintext, so
//! an entry must be encrypted before it leaves the process.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use quorate_base::codec::{Crc32c, encode_message};
use quorate_base::env::UnixMillis;
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Level, Record};
use quorate_macros::boxed;

use super::cache::RegistryCache;
use super::error::RegistryError;
use super::identities::is_account_row;
use super::lock_rule::LockRule;
use super::named_keys::{ENCRYPT_ALL_MARKER, is_named_key_id, parse_id};
use super::records::{BucketName, OwnerId, Versioning};
use super::replicated_tables::FullyReplicated;
use super::root::ROOT_OWNER_ID;
use super::rows::{BucketRow, BucketState, CredentialRow};
use super::secret_rotation::ROTATION_MARKER_ID;
use super::service::Registry;
use super::settings::{BucketSettings, Purpose, Quota, RateLimits, Subscriptions};
use super::site_rows::is_local_row;

/// The name of an entry. Credentials sort first, because buckets refer to them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EntryKey {
    /// A row of the credentials table: a credential, the identities of an account, a generation of
    /// an encryption key, or a document.
    Credential(String),
    /// A bucket.
    Bucket(BucketName),
}

impl EntryKey {
    /// Returns whether the entry is a generation of an encryption key.
    #[must_use]
    pub fn is_encryption_key(&self) -> bool {
        matches!(self, Self::Credential(id) if parse_id(id).is_some())
    }

    /// Returns whether all sites share the entry.
    #[must_use]
    pub fn is_global(&self) -> bool {
        let Self::Credential(id) = self else { return true };
        !(is_local_row(id) || id == ROTATION_MARKER_ID || id == ENCRYPT_ALL_MARKER)
    }
}

impl fmt::Display for EntryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = match self {
            Self::Bucket(name) => return write!(f, "bucket {name}"),
            Self::Credential(id) => id,
        };
        match parse_id(id) {
            Some((name, generation)) => write!(f, "encryption key {name}, generation {generation}"),
            None if id == ENCRYPT_ALL_MARKER => f.write_str("encryption of all new objects"),
            None if is_account_row(id) => {
                let owner = id.rsplit(':').next().unwrap_or_default();
                let number = super::settings::policy::AccountNumber::of(owner);
                write!(f, "identities of account {number}")
            }
            None if is_named_key_id(id) => {
                let name = id.trim_start_matches("key:#").trim_start_matches("document:");
                f.write_str(&name.replacen([':', '/'], " ", 1))
            }
            None => write!(f, "credential {id}"),
        }
    }
}

/// A bucket with its settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketEntry {
    /// The bucket name.
    pub name: BucketName,
    /// The account that owns the bucket.
    pub owner: OwnerId,
    /// The creation time, which distinguishes the bucket from earlier ones with the same name.
    pub created: UnixMillis,
    /// The replication factor, which is used only to create the bucket.
    pub n: u8,
    /// The consistency level.
    pub level: Level,
    /// The versioning state.
    pub versioning: Versioning,
    /// The object lock configuration.
    pub lock: Option<LockRule>,
    /// The settings.
    pub settings: BucketSettings,
}

/// A row of the credentials table. The `Debug` output omits the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialEntry {
    pub(super) id: String,
    pub(super) secret: String,
    pub(super) owner: OwnerId,
    pub(super) name: String,
    pub(super) created: UnixMillis,
    pub(super) quota: Quota,
    pub(super) rate_limits: RateLimits,
}

impl fmt::Debug for CredentialEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CredentialEntry({})", self.id)
    }
}

/// The value of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// See [`EntryKey::Credential`].
    Credential(Box<CredentialEntry>),
    /// See [`EntryKey::Bucket`].
    Bucket(Box<BucketEntry>),
}

impl Entry {
    /// Returns the name of the entry.
    #[must_use]
    pub fn key(&self) -> EntryKey {
        match self {
            Self::Credential(credential) => EntryKey::Credential(credential.id.clone()),
            Self::Bucket(bucket) => EntryKey::Bucket(bucket.name.clone()),
        }
    }

    /// Returns the digest, which is the same in every cluster that has this value.
    #[must_use]
    pub fn digest(&self) -> EntryDigest {
        EntryDigest::of(self)
    }

    /// Returns whether the entry is a root credential, which a cluster takes from its configuration.
    #[must_use]
    pub fn is_root_credential(&self) -> bool {
        matches!(self, Self::Credential(it) if it.owner.0 == ROOT_OWNER_ID)
    }

    /// Returns whether two clusters that created these entries separately mean the same by them.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Bucket(one), Self::Bucket(other)) => {
                BucketEntry { created: other.created, n: other.n, ..(**one).clone() } == **other
            }
            (Self::Credential(one), Self::Credential(other)) if one.id != other.id => false,
            (Self::Credential(one), _) if one.id == ENCRYPT_ALL_MARKER => true,
            (Self::Credential(one), Self::Credential(other)) if is_named_key_id(&one.id) => {
                let (ours, theirs) = (without_nonce(&one.secret), without_nonce(&other.secret));
                one.secret == other.secret || (ours.is_some() && ours == theirs)
            }
            (Self::Credential(one), Self::Credential(other)) => {
                CredentialEntry { created: other.created, ..(**one).clone() } == **other
            }
            _ => false,
        }
    }
}

/// Parses the JSON of an account or a document, and removes the parts that differ with every write.
fn without_nonce(text: &str) -> Option<serde_json::Value> {
    let mut value: serde_json::Value = serde_json::from_str(text).ok()?;
    value.as_object_mut()?.remove("nonce");
    if let Some(account) = value.get_mut("account").and_then(serde_json::Value::as_object_mut) {
        account.remove("revision");
        account.remove("sessions_from");
        account.remove("revoked_people");
        account.remove("skipped");
        account.remove("deleted_keys");
    }
    Some(value)
}

/// The first half of the SHA-256 hash of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryDigest(u64, u64);

impl EntryDigest {
    /// The digest of a row that this cluster cannot decrypt.
    pub const UNREADABLE: Self = Self(0, 0);

    pub(super) fn of(value: &impl Serialize) -> Self {
        let hash = digest(&SHA256, &encode_message(value).unwrap_or_default());
        let word = |bytes: Option<&[u8; 8]>| bytes.copied().map_or(0, u64::from_le_bytes);
        Self(word(hash.as_ref().first_chunk()), word(hash.as_ref().last_chunk()))
    }
}

/// The digests of all global entries of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The digest of `entries`.
    pub digest: EntryDigest,
    /// The digest of each entry.
    pub entries: BTreeMap<EntryKey, EntryDigest>,
}

impl Manifest {
    /// Returns the digest of all entries except the encryption keys, which can differ between sites
    /// that are in sync.
    #[must_use]
    pub fn digest_without_keys(&self) -> EntryDigest {
        let entries = self.entries.iter().filter(|(key, _)| !key.is_encryption_key());
        EntryDigest::of(&entries.collect::<Vec<_>>())
    }
}

/// Returns false for the tombstone with which a Paxos round restates that a row is absent, as it does
/// after a failed creation. Other sites must not take that tombstone for a deletion.
pub(super) fn has_writer<R: Record>(row: &R) -> bool {
    !row.is_tombstone() || row.version().lineage.as_ref().is_none_or(|it| it.writer().is_some())
}

/// The identity of one write to a row. A compare-and-swap on it cannot succeed twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowVersion(Option<EntryDigest>);

impl RowVersion {
    pub(super) fn of<R: Record>(row: Option<&R>) -> Self {
        Self(row.filter(|row| has_writer(*row)).map(|row| EntryDigest::of(&row.version().origin())))
    }

    /// Returns whether the entry exists or once existed.
    #[must_use]
    pub const fn was_written(self) -> bool {
        self.0.is_some()
    }
}

/// An entry as one cluster stores it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredEntry {
    /// The value, unless the entry is absent, deleted or unreadable.
    pub entry: Option<Entry>,
    /// The digest of the value, unless the entry is absent or deleted.
    pub digest: Option<EntryDigest>,
    /// The version of the row.
    pub version: RowVersion,
    /// The time at which this cluster stored the value or its deletion.
    pub changed: UnixMillis,
}

impl StoredEntry {
    pub(super) fn of<R: PortableRow>(row: Option<&R>, cache: &RegistryCache) -> Self {
        let live = row.filter(|row| !row.is_tombstone());
        let entry = live.and_then(|row| row.entry(cache));
        Self {
            digest: live.map(|_| entry.as_ref().map_or(EntryDigest::UNREADABLE, Entry::digest)),
            entry,
            version: RowVersion::of(row),
            changed: row.filter(|row| has_writer(*row)).map(R::entry_changed).unwrap_or_default(),
        }
    }
}

/// A row that can be converted to an entry.
pub(super) trait PortableRow: FullyReplicated {
    /// Returns the name of the row's entry.
    fn entry_key(&self) -> EntryKey;

    /// Returns the value of a live row, or `None` if the row cannot be decrypted.
    fn entry(&self, cache: &RegistryCache) -> Option<Entry>;

    /// Returns the time at which the row received the value of its entry.
    fn entry_changed(&self) -> UnixMillis;

    /// Returns the row with that time, where `None` stands for the time of the row's next write.
    fn with_entry_changed(&self, entry_changed: Option<UnixMillis>) -> Self;

    /// Records what the row must remember about replacing `_previous`.
    fn note_change(&mut self, _previous: &Self) {}

    /// Returns the row that ends an unfinished deletion, if this row is being deleted.
    fn reactivated(&self) -> Option<Self> {
        None
    }
}

/// Replaces the notification and replication subscriptions of `to` by those of `from`.
pub(super) fn copy_global_subscriptions(from: &Subscriptions, to: &mut Subscriptions) {
    for purpose in [Purpose::Notification, Purpose::Replication] {
        let wanted = from.of(purpose).map(|it| (it.target.clone(), it.rules.clone()));
        to.replace(purpose, wanted.collect());
    }
}

/// Returns the global parts of `global`, combined with the parts of `local` that belong to one site.
pub(super) fn combine_settings(global: &BucketSettings, local: &BucketSettings) -> BucketSettings {
    let mut subscriptions = local.subscriptions.clone();
    copy_global_subscriptions(&global.subscriptions, &mut subscriptions);
    let (codes, site_access) = (local.codes.clone(), local.site_access);
    BucketSettings { subscriptions, codes, site_access, ..global.clone() }
}

impl BucketRow {
    pub(super) fn to_entry(&self) -> BucketEntry {
        BucketEntry {
            name: self.name.clone(),
            owner: self.owner.clone(),
            created: self.created,
            n: self.n,
            level: self.level,
            versioning: self.versioning,
            lock: self.lock,
            settings: combine_settings(&self.settings, &BucketSettings::default()),
        }
    }

    /// Returns the checksum of the access that the bucket gives, or last gave.
    pub(super) fn entry_checksum(&self) -> Option<u32> {
        match self.state {
            BucketState::Deleted => self.last_checksum,
            _ => access_checksum(&self.owner, &self.settings),
        }
    }
}

/// Returns the checksum of everything that a restore may have to withhold from a bucket.
pub(super) fn access_checksum(owner: &OwnerId, settings: &BucketSettings) -> Option<u32> {
    let BucketSettings { grants, acl, policy, logging, subscriptions, .. } = settings;
    let targets = Vec::from_iter(subscriptions.of(Purpose::Notification).map(|it| &it.target));
    let (blocked, heeds_acls) = (settings.blocked(), settings.heeds_object_acls());
    let access = (owner, grants, acl, policy, logging, targets, blocked, heeds_acls);
    Some(Crc32c::of(&encode_message(&access).ok()?).0)
}

impl PortableRow for BucketRow {
    fn entry_key(&self) -> EntryKey {
        EntryKey::Bucket(self.name.clone())
    }

    fn entry_changed(&self) -> UnixMillis {
        self.entry_changed.unwrap_or_else(|| UnixMillis(self.version.written().millis()))
    }

    fn with_entry_changed(&self, entry_changed: Option<UnixMillis>) -> Self {
        Self { entry_changed, ..self.clone() }
    }

    fn entry(&self, _: &RegistryCache) -> Option<Entry> {
        Some(Entry::Bucket(Box::new(self.to_entry())))
    }

    fn note_change(&mut self, previous: &Self) {
        self.has_changed_access |=
            self.id == previous.id && self.entry_checksum() != previous.entry_checksum();
    }

    fn reactivated(&self) -> Option<Self> {
        (self.state == BucketState::Deleting)
            .then(|| Self { state: BucketState::Active, ..self.clone() })
    }
}

impl PortableRow for CredentialRow {
    fn entry_key(&self) -> EntryKey {
        EntryKey::Credential(self.access_key_id.clone())
    }

    fn entry_changed(&self) -> UnixMillis {
        self.entry_changed.unwrap_or_else(|| UnixMillis(self.version.written().millis()))
    }

    fn with_entry_changed(&self, entry_changed: Option<UnixMillis>) -> Self {
        Self { entry_changed, ..self.clone() }
    }

    fn entry(&self, cache: &RegistryCache) -> Option<Entry> {
        Some(Entry::Credential(Box::new(CredentialEntry {
            id: self.access_key_id.clone(),
            secret: cache.complete_secret(self)?,
            owner: self.owner.clone(),
            name: self.name.clone(),
            created: self.created,
            quota: self.quota,
            rate_limits: self.rate_limits,
        })))
    }
}

impl Registry {
    /// Returns the row to store for `next`. A local change, such as a fence, keeps the time of the
    /// entry, because sites compare these times to find the newer value.
    pub(super) fn dated<R: PortableRow>(&self, expected: Option<&R>, next: &R) -> R {
        let is_dated = self.has_sites() && next.entry_key().is_global();
        let digest = |row: &R| StoredEntry::of(Some(row), &self.cache).digest;
        let unchanged = expected.filter(|&row| is_dated && digest(row) == digest(next));
        let mut row = next.with_entry_changed(unchanged.map(R::entry_changed));
        if let Some(previous) = expected {
            row.note_change(previous);
        }
        row
    }

    /// Returns the checksum of a bucket's access. A deleted bucket keeps its last one until its name is deleted again.
    #[must_use]
    pub fn bucket_checksum(&self, id: BucketId, name: &str) -> Option<u32> {
        let row = self.cache.bucket_row(name)?;
        if row.id == id {
            row.entry_checksum()
        } else {
            row.last_checksum.filter(|_| !row.is_tombstone() && row.former.last() == Some(&id))
        }
    }

    /// Returns an entry from this node's replica.
    #[must_use]
    pub fn entry(&self, key: &EntryKey) -> StoredEntry {
        match key {
            EntryKey::Credential(id) => {
                StoredEntry::of(self.cache.credential_row(id).as_ref(), &self.cache)
            }
            EntryKey::Bucket(name) => {
                StoredEntry::of(self.cache.bucket_row(name.as_str()).as_ref(), &self.cache)
            }
        }
    }

    /// Returns the committed value of an entry, which is never older than an acknowledged change.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn committed_entry(&self, key: &EntryKey) -> Result<StoredEntry, RegistryError> {
        match key {
            EntryKey::Credential(id) => {
                self.refresh_row(&self.new_credential(id, "")?).await?;
                self.complete_account_log(id).await?;
            }
            EntryKey::Bucket(name) => {
                self.refresh_row(&self.blank_bucket_row(name)).await?;
            }
        }
        Ok(self.entry(key))
    }

    /// Returns the names of all live entries, including those that belong to one site.
    pub(super) fn entry_keys(&self) -> Vec<EntryKey> {
        let credentials = self.cache.live_rows().into_iter().map(|row| row.entry_key());
        let buckets = self.cache.bucket_names_where(|row| !row.is_tombstone());
        credentials.chain(buckets.into_iter().map(EntryKey::Bucket)).collect()
    }

    /// Returns the digests of the global entries in this node's replica.
    #[must_use]
    pub fn manifest(&self) -> Arc<Manifest> {
        self.cache.sites().manifest(|| {
            let keys = self.entry_keys().into_iter().filter(EntryKey::is_global);
            let entries = keys.filter_map(|key| Some((key.clone(), self.entry(&key).digest?)));
            let entries: BTreeMap<_, _> = entries.collect();
            Manifest { digest: EntryDigest::of(&entries), entries }
        })
    }
}

//! In-memory view of the buckets and credentials on this node, updated with every committed change.

mod guard;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use quorate_base::codec::decode_format;
use quorate_base::env::log;
use quorate_base::types::{BucketId, SortSmall};
use quorate_cluster::tables::{Record, ReplicationError, TableId, TableSnapshot, Watcher};
use quorate_store::Rows;

use super::bucket_index::BucketIndex;
use super::documents::{DocumentIndex, is_document_row};
use super::identities::{IdentityIndex, account_of_row};
use super::named_keys::is_named_key_id;
use super::records::{BucketName, BucketRecord, Credential, OwnerId};
use super::replicated_tables::TABLES;
use super::root::ROOT_OWNER_ID;
use super::rows::{BucketRow, BucketState, CredentialRow};
use super::secret_box::SecretBox;
use super::secret_rotation::ROTATION_MARKER_ID;
use super::settings::policy::AccountNumber;
use super::settings::{Quota, RateLimits};
use super::site_rows::SiteIndex;
use super::write_count::WriteCount;

/// Stored row of a bucket, with the record derived from it.
struct CachedBucket {
    row: BucketRow,
    record: Arc<BucketRecord>,
}

#[derive(Default)]
struct Tables {
    buckets: BTreeMap<String, CachedBucket>,
    index: BucketIndex,
    /// State, epoch and recent writes of each bucket, including deleted buckets.
    states: BTreeMap<BucketId, (BucketState, u64, WriteCount)>,
    /// The deleted buckets that purging has not been told of, with their number of index shards.
    newly_deleted: Vec<(BucketId, u16)>,
    names: BTreeMap<BucketId, String>,
    /// Names of the buckets that have server access logging enabled.
    logged: BTreeSet<String>,
    /// Names of the buckets that have subscriptions.
    subscribed: BTreeSet<String>,
    /// Credential rows by access key ID. The decrypted credential is `None` if the secret cannot be
    /// decrypted.
    credentials: BTreeMap<String, (CredentialRow, Option<Arc<Credential>>)>,
    /// Whether credentials exist but none of them can be decrypted.
    is_locked: bool,
    /// Access key ID of each owner's credential. The ID may since have been reused for another
    /// owner.
    owners: BTreeMap<OwnerId, String>,
    /// Owner ID of each account number, including those of deleted accounts.
    numbers: BTreeMap<AccountNumber, OwnerId>,
}

/// This node's in-memory view of buckets and credentials.
///
/// It also acts as a write guard. The guard rejects rows of buckets that are deleted or being
/// deleted, and writes that started before their bucket changed.
pub struct RegistryCache {
    tables: RwLock<Tables>,
    /// Whether any bucket has access logging. This flag and the next one spare requests the lock.
    has_access_logging: AtomicBool,
    /// Whether any account has had a quota or a rate limit since this node started.
    has_account_limits: AtomicBool,
    secrets: SecretBox,
    pub(super) secret_on_disks: parking_lot::Mutex<super::settings::SecretOnDisks>,
    identities: IdentityIndex,
    sites: SiteIndex,
    documents: DocumentIndex,
}

impl RegistryCache {
    /// Loads the committed buckets and credentials from `rows`, and decrypts the credentials with
    /// `secrets`.
    ///
    /// # Errors
    /// Returns an error if the rows cannot be read.
    pub fn open(rows: &Rows, secrets: SecretBox) -> Result<Arc<Self>, ReplicationError> {
        let cache = Self::new(secrets);
        for table in TABLES {
            let decided = TableSnapshot::read(rows, table)?.decided();
            cache.apply_all(table, decided.values());
        }
        Ok(cache)
    }

    /// Creates an empty view.
    pub fn new(secrets: SecretBox) -> Arc<Self> {
        let (tables, identities, documents, sites) = <_>::default();
        let (has_access_logging, has_account_limits) = <_>::default();
        Arc::new(Self {
            tables,
            has_access_logging,
            has_account_limits,
            secrets,
            identities,
            documents,
            sites,
            secret_on_disks: <_>::default(),
        })
    }

    pub(super) fn secrets(&self) -> &SecretBox {
        &self.secrets
    }

    pub(super) const fn documents(&self) -> &DocumentIndex {
        &self.documents
    }

    pub(super) const fn identities(&self) -> &IdentityIndex {
        &self.identities
    }

    pub(super) const fn sites(&self) -> &SiteIndex {
        &self.sites
    }

    /// Returns the watchers that apply every committed change of the registry tables to this view.
    #[must_use]
    pub fn watchers(self: &Arc<Self>) -> BTreeMap<TableId, Watcher> {
        let watch = |table: TableId| -> (TableId, Watcher) {
            let cache = Arc::clone(self);
            (table, Box::new(move |_sort: &[u8], record: &Bytes| cache.apply(table, record)))
        };
        TABLES.into_iter().map(watch).collect()
    }

    pub(super) fn apply(&self, table: TableId, record: &Bytes) {
        self.apply_all(table, std::iter::once(record));
    }

    fn apply_all<'a>(&self, table: TableId, records: impl Iterator<Item = &'a Bytes>) {
        let (mut tables, mut accounts) = (self.tables.write(), BTreeSet::new());
        for record in records {
            self.apply_one(&mut tables, table, record, &mut accounts);
        }
        self.has_access_logging.store(!tables.logged.is_empty(), Ordering::Release);
        self.sites.note_change();
        if table == TableId::Credentials {
            let mut live = tables.credentials.values().filter(|(row, _)| is_live(row)).peekable();
            tables.is_locked =
                live.peek().is_some() && live.all(|(_, decrypted)| decrypted.is_none());
        }
        // Decoding a large account takes milliseconds, during which requests must not wait.
        drop(tables);
        accounts.into_iter().for_each(|owner| self.load_account(owner));
    }

    /// Applies a record, and adds the account that it changes to `accounts`.
    fn apply_one(
        &self,
        tables: &mut Tables,
        table: TableId,
        record: &Bytes,
        accounts: &mut BTreeSet<OwnerId>,
    ) {
        let result = match table {
            TableId::Buckets => decode_format::<BucketRow>(record).map(|row| {
                apply_bucket(tables, row);
            }),
            TableId::Credentials => decode_format::<CredentialRow>(record).map(|row| {
                accounts.extend(account_of_row(&row.access_key_id));
                self.apply_credential(tables, row);
            }),
            TableId::Objects
            | TableId::Uploads
            | TableId::Kv
            | TableId::Extents
            | TableId::Versions
            | TableId::Registers
            | TableId::Layouts => Ok(()),
        };
        if let Err(error) = result {
            log::error!(%error, ?table, "ignored a registry record that could not be decoded");
        }
    }

    fn apply_credential(&self, tables: &mut Tables, row: CredentialRow) {
        // Changes may be reported out of order, so the higher version wins.
        if let Some((cached, _)) = tables.credentials.get(&row.access_key_id)
            && cached.version().order() > row.version().order()
        {
            return;
        }
        let id = row.access_key_id.clone();
        let mut decrypted = self.secrets.open(&id, &row.sealed_secret);
        self.documents.apply(&row, decrypted.as_deref().ok());
        self.sites.apply(&row, decrypted.as_deref().ok());
        if account_of_row(&id).is_some() || is_document_row(&id) {
            // The identity index or the document index has the contents.
            decrypted = decrypted.map(|_| String::new());
        }
        if let Err(error) = &decrypted
            && !row.deleted
        {
            log::error!(access_key_id = id, %error, "failed to decrypt a credential");
        }
        let credential = decrypted.ok().map(|secret_access_key| {
            Arc::new(Credential {
                access_key_id: id.clone(),
                secret_access_key,
                owner: row.owner.clone(),
                name: row.name.clone(),
                created: row.created,
            })
        });
        // All root credentials share one owner, and a deleted credential must not displace a live
        // one.
        if !row.deleted || !tables.owners.contains_key(&row.owner) {
            tables.owners.insert(row.owner.clone(), id.clone());
        }
        if !is_named_key_id(&id) {
            let number = AccountNumber::of(&row.owner.0);
            tables.numbers.entry(number).or_insert_with(|| row.owner.clone());
        }
        if !row.quota.is_none() || !row.rate_limits.is_none() {
            self.has_account_limits.store(true, Ordering::Release);
        }
        let is_deleted_root = row.deleted && row.owner.0 == ROOT_OWNER_ID;
        tables.credentials.insert(id, (row, credential));
        if is_deleted_root {
            // Two root credentials exist during a rotation. When one is deleted, the other
            // represents the owner.
            let mut rows = tables.credentials.values().map(|(row, _)| row);
            if let Some(root) = rows.find(|row| !row.deleted && row.owner.0 == ROOT_OWNER_ID) {
                tables.owners.insert(root.owner.clone(), root.access_key_id.clone());
            }
        }
    }

    /// Returns the bucket with this name. A bucket that is being deleted stays visible to readers
    /// during the check that it is empty, although its replicas reject writes.
    pub(super) fn bucket(&self, name: &str) -> Option<Arc<BucketRecord>> {
        let tables = self.tables.read();
        let cached =
            tables.buckets.get(name).filter(|cached| cached.row.state != BucketState::Deleted);
        cached.map(|cached| Arc::clone(&cached.record))
    }

    /// Returns whether any bucket has server access logging enabled.
    pub(super) fn has_access_logging(&self) -> bool {
        self.has_access_logging.load(Ordering::Acquire)
    }

    /// Returns whether any bucket has subscriptions.
    pub(super) fn has_subscriptions(&self) -> bool {
        !self.tables.read().subscribed.is_empty()
    }

    /// Returns the names of the buckets whose rows satisfy `predicate`.
    pub(super) fn bucket_names_where(
        &self,
        predicate: impl Fn(&BucketRow) -> bool,
    ) -> Vec<BucketName> {
        let tables = self.tables.read();
        let matching = tables.buckets.values().filter(|cached| predicate(&cached.row));
        matching.map(|cached| cached.row.name.clone()).collect()
    }

    /// Returns the row of the named bucket, in any state.
    pub(super) fn bucket_row(&self, name: &str) -> Option<BucketRow> {
        self.read_bucket(name, BucketRow::clone)
    }

    pub(super) fn read_bucket<T>(&self, name: &str, read: impl Fn(&BucketRow) -> T) -> Option<T> {
        self.tables.read().buckets.get(name).map(|cached| read(&cached.row))
    }

    /// Returns the bucket with this ID, unless it was deleted.
    pub fn bucket_by_id(&self, id: BucketId) -> Option<Arc<BucketRecord>> {
        let tables = self.tables.read();
        let name = tables.names.get(&id)?;
        let cached = tables.buckets.get(name).filter(|cached| cached.row.id == id)?;
        (cached.row.state != BucketState::Deleted).then(|| Arc::clone(&cached.record))
    }

    /// Returns whether the bucket is known to have no write that fewer than a majority of its
    /// replicas acknowledged.
    #[must_use]
    pub fn has_only_majority_writes(&self, id: BucketId) -> bool {
        let tables = self.tables.read();
        let cached = tables.names.get(&id).and_then(|name| tables.buckets.get(name));
        cached.is_some_and(|it| it.row.id == id && !it.row.may_be_under_replicated())
    }

    pub(super) fn buckets(&self) -> Vec<Arc<BucketRecord>> {
        self.tables
            .read()
            .buckets
            .values()
            .filter(|cached| cached.row.state != BucketState::Deleted)
            .map(|cached| Arc::clone(&cached.record))
            .collect()
    }

    /// Returns every replication factor and fragment count that stored data may have, including the
    /// data of deleted buckets.
    pub(super) fn copies_ever(&self) -> Vec<u8> {
        self.tables.read().index.widths.keys().copied().collect()
    }

    pub(super) fn smallest_replication_factor(&self) -> Option<u8> {
        self.tables.read().index.factors.keys().next().copied()
    }

    pub(super) fn bucket_changes(&self) -> u64 {
        self.tables.read().index.changes
    }

    pub(super) fn subscribed_buckets(&self) -> Vec<Arc<BucketRecord>> {
        let tables = self.tables.read();
        let cached = tables.subscribed.iter().filter_map(|name| tables.buckets.get(name));
        cached.map(|cached| Arc::clone(&cached.record)).collect()
    }

    /// Works like [`Self::bucket_names_where`], but visits only [`BucketIndex::unsettled`].
    pub(super) fn unsettled_buckets_where(
        &self,
        predicate: impl Fn(&BucketRow) -> bool,
    ) -> Vec<BucketName> {
        let tables = self.tables.read();
        let cached = tables.index.unsettled.iter().filter_map(|name| tables.buckets.get(name));
        cached.filter(|it| predicate(&it.row)).map(|it| it.row.name.clone()).collect()
    }

    /// Returns the ID and shard count of each bucket that was deleted since the previous call.
    pub(super) fn take_deleted(&self) -> Vec<(BucketId, u16)> {
        std::mem::take(&mut self.tables.write().newly_deleted)
    }

    /// Returns the buckets that were busy since the previous call.
    pub(super) fn take_busy(&self) -> Vec<BucketId> {
        let tables = self.tables.read();
        let busy = tables.states.iter().filter(|(_, (.., writes))| writes.take_is_busy());
        busy.map(|(id, _)| *id).collect()
    }

    /// Returns whether a bucket is known to be permanently deleted.
    pub(super) fn is_deleted(&self, bucket: BucketId) -> bool {
        self.tables
            .read()
            .states
            .get(&bucket)
            .is_some_and(|(state, ..)| *state == BucketState::Deleted)
    }

    pub(super) fn credential(&self, access_key_id: &str) -> Option<Arc<Credential>> {
        if is_named_key_id(access_key_id) { None } else { self.entry(access_key_id) }
    }

    /// Returns the credential or named key stored under `id`.
    pub(super) fn entry(&self, id: &str) -> Option<Arc<Credential>> {
        let tables = self.tables.read();
        let (row, credential) = tables.credentials.get(id)?;
        credential.clone().filter(|_| !row.deleted)
    }

    /// Returns the live credentials and named keys whose IDs start with `prefix`.
    pub(super) fn entries_with_prefix(&self, prefix: &str) -> Vec<Arc<Credential>> {
        let tables = self.tables.read();
        let live = tables.with_prefix(prefix).filter(|(_, (row, _))| !row.deleted);
        live.filter_map(|(_, (_, credential))| credential.clone()).collect()
    }

    /// Returns the IDs that start with `prefix`, including those of deleted rows.
    pub(super) fn ids_with_prefix(&self, prefix: &str) -> Vec<String> {
        self.tables.read().with_prefix(prefix).map(|(id, _)| id.clone()).collect()
    }

    /// Returns the credential that represents `owner`.
    pub(super) fn credential_of(&self, owner: &OwnerId) -> Option<Arc<Credential>> {
        let id = self.tables.read().owners.get(owner).cloned()?;
        self.credential(&id).filter(|credential| credential.owner == *owner)
    }

    /// Returns the owner ID of the account that has or had this number.
    pub(super) fn owner_by_number(&self, number: AccountNumber) -> Option<OwnerId> {
        self.tables.read().numbers.get(&number).cloned()
    }

    /// Returns the name of `owner`'s credential and the combined quota for the owner's buckets, or
    /// `None` if there is no quota.
    pub(super) fn quota_of(&self, owner: &OwnerId) -> Option<(String, Quota)> {
        if !self.has_account_limits.load(Ordering::Acquire) {
            return None;
        }
        let tables = self.tables.read();
        let (row, _) = tables.credentials.get(tables.owners.get(owner)?)?;
        let applies = !row.deleted && row.owner == *owner && !row.quota.is_none();
        applies.then(|| (row.name.clone(), row.quota))
    }

    /// Returns the rate limits on the credential that represents `owner`.
    pub(super) fn rate_limits_of(&self, owner: &OwnerId) -> RateLimits {
        if !self.has_account_limits.load(Ordering::Acquire) {
            return RateLimits::default();
        }
        let tables = self.tables.read();
        let entry = tables.owners.get(owner).and_then(|id| tables.credentials.get(id));
        let current = entry.filter(|(row, _)| !row.deleted && row.owner == *owner);
        current.map(|(row, _)| row.rate_limits).unwrap_or_default()
    }

    pub(super) fn credential_row(&self, access_key_id: &str) -> Option<CredentialRow> {
        self.tables.read().credentials.get(access_key_id).map(|(row, _)| row.clone())
    }

    /// Returns the selected rows of the credentials table, which includes tombstones.
    pub(super) fn rows_where(&self, select: fn(&CredentialRow) -> bool) -> Vec<CredentialRow> {
        let tables = self.tables.read();
        tables.credentials.values().map(|(row, _)| row).filter(|row| select(row)).cloned().collect()
    }

    /// Returns the rows of all live credentials and named keys.
    pub(super) fn live_rows(&self) -> Vec<CredentialRow> {
        self.rows_where(is_live)
    }

    /// Returns the access key IDs of the credentials whose secrets cannot be decrypted.
    pub(super) fn undecryptable_ids(&self) -> Vec<String> {
        let tables = self.tables.read();
        let undecryptable = tables
            .credentials
            .iter()
            .filter(|(_, (row, decrypted))| is_live(row) && decrypted.is_none());
        undecryptable.map(|(id, _)| id.clone()).collect()
    }

    /// Returns whether credentials exist but none of them can be decrypted.
    pub(super) fn is_locked(&self) -> bool {
        self.tables.read().is_locked
    }

    pub(super) fn credentials(&self) -> Vec<Arc<Credential>> {
        let tables = self.tables.read();
        let mut credentials: Vec<_> = tables
            .credentials
            .values()
            .filter(|(row, _)| !row.deleted && !is_named_key_id(&row.access_key_id))
            .filter_map(|(_, credential)| credential.clone())
            .collect();
        credentials
            .sort_small_by(|a, b| (&a.name, &a.access_key_id).cmp(&(&b.name, &b.access_key_id)));
        credentials
    }
}

/// Returns whether a row is a live credential or named key.
fn is_live(row: &CredentialRow) -> bool {
    !row.deleted && row.access_key_id != ROTATION_MARKER_ID
}

fn apply_bucket(tables: &mut Tables, row: BucketRow) {
    let name = row.name.as_str().to_owned();
    if let Some(cached) = tables.buckets.get(&name)
        && cached.row.version().order() > row.version().order()
    {
        return;
    }
    if let Some(replaced) = tables.buckets.get(&name).filter(|cached| cached.row.id != row.id) {
        let BucketRow { id, index_shards, epoch, .. } = replaced.row;
        tables.set_state((id, index_shards), BucketState::Deleted, epoch);
    }
    // A node that has restarted or was down may have no other record of the earlier buckets with
    // this name.
    for deleted in &row.former {
        tables.set_state((*deleted, row.index_shards), BucketState::Deleted, row.epoch);
    }
    tables.set_state((row.id, row.index_shards), row.state, row.epoch);
    tables.names.insert(row.id, name.clone());
    if row.state != BucketState::Deleted && row.settings.logging.is_some() {
        tables.logged.insert(name.clone());
    } else {
        tables.logged.remove(&name);
    }
    if row.state != BucketState::Deleted && !row.settings.subscriptions.is_empty() {
        tables.subscribed.insert(name.clone());
    } else {
        tables.subscribed.remove(&name);
    }
    tables.index.replace(tables.buckets.get(&name).map(|cached| &cached.row), &row);
    let record = Arc::new(row.record());
    tables.buckets.insert(name, CachedBucket { row, record });
}

impl Tables {
    fn set_state(&mut self, (bucket, shards): (BucketId, u16), state: BucketState, epoch: u64) {
        let before = self
            .states
            .insert(bucket, (state, epoch, WriteCount::default()))
            .map(|(state, ..)| state);
        if state == BucketState::Deleted && before != Some(state) {
            self.newly_deleted.push((bucket, shards));
        }
    }

    /// Iterates over the credential rows whose IDs start with `prefix`.
    fn with_prefix<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a (CredentialRow, Option<Arc<Credential>>))> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.credentials.range::<str, _>(from).take_while(move |(id, _)| id.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{CredentialRow, OwnerId, Quota, RateLimits, RegistryCache, SecretBox};
    use quorate_base::codec::encode_format;
    use quorate_base::env::{OsEntropy, UnixMillis};
    use quorate_cluster::tables::{TableId, Version};

    #[test]
    fn recreated_credential_does_not_represent_its_former_owner() {
        let cache = RegistryCache::new(SecretBox::new(b"one secret").unwrap());
        let (former, next) = (OwnerId("former".to_owned()), OwnerId("next".to_owned()));
        let first = CredentialRow {
            version: Version::unminted(),
            access_key_id: "QK1".to_owned(),
            sealed_secret: cache.secrets().seal("QK1", "hush", &OsEntropy::new()).unwrap(),
            owner: former.clone(),
            name: "app".to_owned(),
            created: UnixMillis(1),
            deleted: false,
            quota: Quota::default(),
            rate_limits: RateLimits::default(),
            entry_changed: None,
            administers: false,
        };
        let deleted = CredentialRow { deleted: true, ..first.clone() };
        let recreated = CredentialRow { owner: next.clone(), ..first.clone() };

        for row in [first, deleted, recreated] {
            cache.apply(TableId::Credentials, &Bytes::from(encode_format(&row).unwrap()));
        }

        assert!(cache.credential_of(&former).is_none());
        assert_eq!(cache.credential_of(&next).unwrap().access_key_id, "QK1");
    }

    #[test]
    fn credential_encrypted_with_another_secret_is_listed_but_unusable() {
        let before = SecretBox::new(b"one secret").unwrap();
        let cache = RegistryCache::new(SecretBox::new(b"another secret").unwrap());
        let row = CredentialRow {
            version: Version::unminted(),
            access_key_id: "QK1".to_owned(),
            sealed_secret: before.seal("QK1", "hush", &OsEntropy::new()).unwrap(),
            owner: OwnerId("owner".to_owned()),
            name: "app".to_owned(),
            created: UnixMillis(1),
            deleted: false,
            quota: Quota::default(),
            rate_limits: RateLimits::default(),
            entry_changed: None,
            administers: false,
        };
        let apply = |row: &CredentialRow| {
            cache.apply(TableId::Credentials, &Bytes::from(encode_format(row).unwrap()));
        };

        apply(&row);
        assert_eq!(cache.undecryptable_ids(), ["QK1"]);
        assert!(cache.is_locked());
        assert!(cache.credential("QK1").is_none() && cache.credentials().is_empty());
        assert!(
            cache.credential_row("QK1").is_some(),
            "the row must still exist so that it can be deleted"
        );

        apply(&CredentialRow { deleted: true, ..row });
        assert!(cache.undecryptable_ids().is_empty() && !cache.is_locked());
    }
}

//! This node's own view of buckets and credentials, kept in memory and fed by every change of their
//! tables that is known to be decided.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use crate::codec::decode_format;
use crate::env::mutation::{Mutation, is_planted};
use crate::replication::{
    FullCopyRows, Guard, Incoming, Level, Purpose, Record, Regime, ReplicationError, TableId,
    Verdict, Watcher, era_of,
};
use crate::store::Rows;
use crate::types::BucketId;

use super::full_copy::TABLES;
use super::named_keys::is_key;
use super::records::{BucketName, BucketRecord, Credential, OwnerId};
use super::root::ROOT;
use super::rows::{BucketRow, BucketState, CredentialRow};
use super::secret_box::SecretBox;
use super::secret_rotation::MARKER;
use super::settings::Quota;
use super::shards::bucket_of;

/// A bucket with its state.
struct KnownBucket {
    row: BucketRow,
    record: Arc<BucketRecord>,
}

#[derive(Default)]
struct Tables {
    buckets: BTreeMap<String, KnownBucket>,
    /// Each bucket's state and epoch, of deleted ones too.
    states: BTreeMap<BucketId, (BucketState, u64)>,
    names: BTreeMap<BucketId, String>,
    /// By access key id; without the credential itself if its secret cannot be opened.
    credentials: BTreeMap<String, (CredentialRow, Option<Arc<Credential>>)>,
    /// Whether there are credentials, and none of them can be opened.
    is_locked: bool,
    /// The access key id of each owner's credential; it may have been given to another owner since.
    owners: BTreeMap<OwnerId, String>,
}

/// What this node knows of buckets and credentials. As a guard it refuses rows of buckets that are deleted or
/// being deleted, and writes that were begun before a bucket was changed.
pub struct LocalCopy {
    tables: RwLock<Tables>,
    secrets: SecretBox,
}

impl LocalCopy {
    /// What `rows` hold of buckets and credentials; `secrets` opens the credentials.
    ///
    /// # Errors
    /// If they cannot be read.
    pub fn open(rows: &Rows, secrets: SecretBox) -> Result<Arc<Self>, ReplicationError> {
        let copy = Self::new(secrets);
        for table in TABLES {
            let decided = FullCopyRows::read(rows, table)?.decided();
            copy.take_all(table, decided.values());
        }
        Ok(copy)
    }

    /// A copy of no rows.
    pub(crate) fn new(secrets: SecretBox) -> Arc<Self> {
        Arc::new(Self { tables: RwLock::default(), secrets })
    }

    pub(super) fn secrets(&self) -> &SecretBox {
        &self.secrets
    }

    /// Takes in every decided change of its tables.
    #[must_use]
    pub fn watchers(self: &Arc<Self>) -> BTreeMap<TableId, Watcher> {
        let watch = |table: TableId| -> (TableId, Watcher) {
            let copy = Arc::clone(self);
            (table, Box::new(move |_sort: &[u8], record: &Bytes| copy.take(table, record)))
        };
        TABLES.into_iter().map(watch).collect()
    }

    fn take(&self, table: TableId, record: &Bytes) {
        self.take_all(table, std::iter::once(record));
    }

    fn take_all<'a>(&self, table: TableId, records: impl Iterator<Item = &'a Bytes>) {
        let mut tables = self.tables.write();
        for record in records {
            self.take_one(&mut tables, table, record);
        }
        if table == TableId::Credentials {
            let mut living = tables.credentials.values().filter(|(row, _)| is_live(row)).peekable();
            tables.is_locked = living.peek().is_some() && living.all(|(_, open)| open.is_none());
        }
    }

    fn take_one(&self, tables: &mut Tables, table: TableId, record: &Bytes) {
        let taken = match table {
            TableId::Buckets => decode_format::<BucketRow>(record).map(|row| {
                take_bucket(tables, row);
            }),
            TableId::Credentials => decode_format::<CredentialRow>(record).map(|row| {
                self.take_credential(tables, row);
            }),
            TableId::Objects
            | TableId::Uploads
            | TableId::Kv
            | TableId::Extents
            | TableId::Versions
            | TableId::Registers
            | TableId::Layouts => Ok(()),
        };
        if let Err(error) = taken {
            tracing::error!(%error, ?table, "a record of the full copy is ignored");
        }
    }

    fn take_credential(&self, tables: &mut Tables, row: CredentialRow) {
        // Changes may be told out of order: the greater version stands.
        if let Some((known, _)) = tables.credentials.get(&row.access_key_id)
            && known.version().order() > row.version().order()
        {
            return;
        }
        let id = row.access_key_id.clone();
        let opened = self.secrets.open(&id, &row.sealed_secret);
        if let Err(error) = &opened
            && !row.deleted
        {
            tracing::error!(access_key_id = id, %error, "a credential is unusable");
        }
        let credential = opened.ok().map(|secret_access_key| {
            Arc::new(Credential {
                access_key_id: id.clone(),
                secret_access_key,
                owner: row.owner.clone(),
                name: row.name.clone(),
                created: row.created,
            })
        });
        // Root credentials have one owner: a deleted one does not take the place of one that is there.
        if !row.deleted || !tables.owners.contains_key(&row.owner) {
            tables.owners.insert(row.owner.clone(), id.clone());
        }
        let is_deleted_root = row.deleted && row.owner.0 == ROOT;
        tables.credentials.insert(id, (row, credential));
        if is_deleted_root {
            // A rotation leaves two root credentials. The remaining one acts for the owner.
            let mut rows = tables.credentials.values().map(|(row, _)| row);
            if let Some(root) = rows.find(|row| !row.deleted && row.owner.0 == ROOT) {
                tables.owners.insert(root.owner.clone(), root.access_key_id.clone());
            }
        }
    }

    /// The bucket of that name. One that is being looked at whether it is empty is still there
    /// for readers; its owners refuse writes.
    pub(super) fn bucket(&self, name: &str) -> Option<Arc<BucketRecord>> {
        let tables = self.tables.read();
        let known =
            tables.buckets.get(name).filter(|known| known.row.state != BucketState::Deleted);
        known.map(|known| Arc::clone(&known.record))
    }

    /// The names of the buckets whose rows are meant.
    pub(super) fn names_of(&self, is_meant: impl Fn(&BucketRow) -> bool) -> Vec<BucketName> {
        let tables = self.tables.read();
        let meant = tables.buckets.values().filter(|known| is_meant(&known.row));
        meant.map(|known| known.row.name.clone()).collect()
    }

    /// The row of the bucket of that name in whatever state.
    pub(super) fn bucket_row(&self, name: &str) -> Option<BucketRow> {
        self.tables.read().buckets.get(name).map(|known| known.row.clone())
    }

    /// The bucket of that id, unless it is gone.
    pub(crate) fn bucket_by_id(&self, id: BucketId) -> Option<Arc<BucketRecord>> {
        let tables = self.tables.read();
        let name = tables.names.get(&id)?;
        let known = tables.buckets.get(name).filter(|known| known.row.id == id)?;
        (known.row.state != BucketState::Deleted).then(|| Arc::clone(&known.record))
    }

    pub(super) fn buckets(&self) -> Vec<Arc<BucketRecord>> {
        self.tables
            .read()
            .buckets
            .values()
            .filter(|known| known.row.state != BucketState::Deleted)
            .map(|known| Arc::clone(&known.record))
            .collect()
    }

    /// The copies that rows may have, of buckets that are gone too, and the fragments that extents may have.
    pub(super) fn copies_ever(&self) -> Vec<u8> {
        let copies_of = |row: &BucketRow| {
            let codes = row.settings.codes.iter().map(|code| code.fragments());
            let fragments = codes.map(|count| u8::try_from(count).unwrap_or(u8::MAX));
            fragments.chain([row.n]).collect::<Vec<u8>>()
        };
        self.tables.read().buckets.values().flat_map(|known| copies_of(&known.row)).collect()
    }

    /// Whether a bucket is known to be gone for good.
    pub(super) fn is_deleted(&self, bucket: BucketId) -> bool {
        self.tables
            .read()
            .states
            .get(&bucket)
            .is_some_and(|(state, _)| *state == BucketState::Deleted)
    }

    pub(super) fn credential(&self, access_key_id: &str) -> Option<Arc<Credential>> {
        if is_key(access_key_id) { None } else { self.kept(access_key_id) }
    }

    /// What is kept under that id: a credential, or a key.
    pub(super) fn kept(&self, id: &str) -> Option<Arc<Credential>> {
        let tables = self.tables.read();
        let (row, credential) = tables.credentials.get(id)?;
        credential.clone().filter(|_| !row.deleted)
    }

    /// What is kept under ids that begin so.
    pub(super) fn kept_under(&self, prefix: &str) -> Vec<Arc<Credential>> {
        let tables = self.tables.read();
        let living = tables.under(prefix).filter(|(_, (row, _))| !row.deleted);
        living.filter_map(|(_, (_, credential))| credential.clone()).collect()
    }

    /// The ids that begin so, of what was deleted, too.
    pub(super) fn ids_under(&self, prefix: &str) -> Vec<String> {
        self.tables.read().under(prefix).map(|(id, _)| id.clone()).collect()
    }

    /// The credential that acts for `owner`.
    pub(super) fn credential_of(&self, owner: &OwnerId) -> Option<Arc<Credential>> {
        let id = self.tables.read().owners.get(owner).cloned()?;
        self.credential(&id).filter(|credential| credential.owner == *owner)
    }

    /// How much all buckets of `owner` may hold, and the name of its credential.
    pub(super) fn quota_of(&self, owner: &OwnerId) -> Option<(String, Quota)> {
        let tables = self.tables.read();
        let (row, _) = tables.credentials.get(tables.owners.get(owner)?)?;
        let counts = !row.deleted && row.owner == *owner && !row.quota.is_none();
        counts.then(|| (row.name.clone(), row.quota))
    }

    pub(super) fn credential_row(&self, access_key_id: &str) -> Option<CredentialRow> {
        self.tables.read().credentials.get(access_key_id).map(|(row, _)| row.clone())
    }

    /// The rows of all credentials and named keys that exist.
    pub(super) fn live_rows(&self) -> Vec<CredentialRow> {
        let tables = self.tables.read();
        tables
            .credentials
            .values()
            .map(|(row, _)| row)
            .filter(|row| is_live(row))
            .cloned()
            .collect()
    }

    /// The access key ids of credentials whose secrets cannot be opened.
    pub(super) fn sealed(&self) -> Vec<String> {
        let tables = self.tables.read();
        let sealed =
            tables.credentials.iter().filter(|(_, (row, open))| is_live(row) && open.is_none());
        sealed.map(|(id, _)| id.clone()).collect()
    }

    /// Whether there are credentials, and none of them can be opened.
    pub(super) fn is_locked(&self) -> bool {
        self.tables.read().is_locked
    }

    pub(super) fn credentials(&self) -> Vec<Arc<Credential>> {
        let tables = self.tables.read();
        let mut credentials: Vec<_> = tables
            .credentials
            .values()
            .filter(|(row, _)| !row.deleted && !is_key(&row.access_key_id))
            .filter_map(|(_, credential)| credential.clone())
            .collect();
        credentials.sort_by(|a, b| (&a.name, &a.access_key_id).cmp(&(&b.name, &b.access_key_id)));
        credentials
    }
}

/// Whether a row is an existing credential or named key.
fn is_live(row: &CredentialRow) -> bool {
    !row.deleted && row.access_key_id != MARKER
}

fn take_bucket(tables: &mut Tables, row: BucketRow) {
    let name = row.name.as_str().to_owned();
    if let Some(known) = tables.buckets.get(&name)
        && known.row.version().order() > row.version().order()
    {
        return;
    }
    if let Some(replaced) = tables.buckets.get(&name).filter(|known| known.row.id != row.id) {
        tables.states.insert(replaced.row.id, (BucketState::Deleted, replaced.row.epoch));
    }
    // A node that has started since, or was away, has seen nothing of them.
    for gone in &row.former {
        tables.states.insert(*gone, (BucketState::Deleted, row.epoch));
    }
    tables.states.insert(row.id, (row.state, row.epoch));
    tables.names.insert(row.id, name.clone());
    let record = Arc::new(row.record());
    tables.buckets.insert(name, KnownBucket { row, record });
}

impl Tables {
    /// What is known under ids that begin so.
    fn under<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a String, &'a (CredentialRow, Option<Arc<Credential>>))> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.credentials.range::<str, _>(from).take_while(move |(id, _)| id.starts_with(prefix))
    }

    /// How the rows of a routing key are decided: plain writes of a bucket that is strong no more know of no
    /// promises, and a round could bury them; and a bucket that is gone has no writes.
    fn regime(&self, table: TableId, routing: &[u8]) -> Regime {
        let state = bucket_of(routing).and_then(|id| Some((id, self.states.get(&id)?)));
        let (id, epoch) = match state {
            None => return Regime::Unknown,
            Some((_, (BucketState::Deleted, _))) => return Regime::Nobody,
            Some((id, (BucketState::Active | BucketState::Deleting, epoch))) => (id, *epoch),
        };
        let known = self.names.get(&id).and_then(|name| self.buckets.get(name));
        let is_strong = known.is_some_and(|known| known.row.level == Level::Strong);
        match table == TableId::Registers || is_strong {
            true => Regime::Rounds(era_of(epoch)),
            false => Regime::Stamps(era_of(epoch)),
        }
    }
}

impl Guard for LocalCopy {
    /// A bucket that is being deleted takes nothing new in, nor one that was changed what was
    /// begun before; one that is gone takes nothing at all.
    fn judge(&self, incoming: &Incoming<'_>) -> Result<Verdict, ReplicationError> {
        if incoming.row.table == TableId::Extents || incoming.row.table.is_full_copy() {
            return Ok(Verdict::Take);
        }
        let tables = self.tables.read();
        let known =
            bucket_of(&incoming.row.routing).and_then(|bucket| tables.states.get(&bucket).copied());
        let has_rounds = || {
            let regime = tables.regime(incoming.row.table, &incoming.row.routing);
            matches!(regime, Regime::Unknown | Regime::Rounds(_))
        };
        match (known, incoming.purpose) {
            // What was written before is brought to all owners, also where the bucket is not
            // known yet.
            (
                None | Some((BucketState::Active | BucketState::Deleting, _)),
                Purpose::Repair | Purpose::Exchange { .. },
            ) => Ok(Verdict::Take),
            // Owners agree about what is left of a bucket that is gone, too: tombstones, which are
            // purged once they do. A hint for it is worth nothing any more.
            (Some((BucketState::Deleted, _)), Purpose::Exchange { .. }) => Ok(Verdict::Take),
            (Some((BucketState::Deleted, _)), Purpose::Repair) => Ok(Verdict::Outlived),
            // A round that only settles what stands brings nothing new, whatever changed since.
            (
                None | Some((BucketState::Active | BucketState::Deleting, _)),
                Purpose::Round { .. },
            ) if incoming.is_rewritten && has_rounds() => Ok(Verdict::Take),
            // Its coordinator has not heard that the bucket is strong no more.
            (Some((_, epoch)), Purpose::Round { .. })
                if incoming.bucket_epoch.is_some_and(|begun| begun <= epoch) && !has_rounds() =>
            {
                Err(ReplicationError::StaleBucket)
            }
            (Some((BucketState::Active, epoch)), _)
                if incoming.bucket_epoch.is_none_or(|begun| begun >= epoch) =>
            {
                Ok(Verdict::Take)
            }
            _ if is_planted(Mutation::IgnoreEpochs) => Ok(Verdict::Take),
            _ => Err(ReplicationError::StaleBucket),
        }
    }

    fn regime(&self, table: TableId, routing: &[u8]) -> Regime {
        self.tables.read().regime(table, routing)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{CredentialRow, LocalCopy, OwnerId, Quota, SecretBox};
    use crate::codec::encode_format;
    use crate::env::{OsEntropy, UnixMillis};
    use crate::replication::{TableId, Version};

    #[test]
    fn a_credential_that_is_created_again_does_not_act_for_its_former_owner() {
        let copy = LocalCopy::new(SecretBox::new(b"one secret").unwrap());
        let (former, next) = (OwnerId("former".to_owned()), OwnerId("next".to_owned()));
        let first = CredentialRow {
            version: Version::unminted(),
            access_key_id: "QK1".to_owned(),
            sealed_secret: copy.secrets().seal("QK1", "hush", &OsEntropy::new()).unwrap(),
            owner: former.clone(),
            name: "app".to_owned(),
            created: UnixMillis(1),
            deleted: false,
            quota: Quota::default(),
        };
        let gone = CredentialRow { deleted: true, ..first.clone() };
        let again = CredentialRow { owner: next.clone(), ..first.clone() };

        for row in [first, gone, again] {
            copy.take(TableId::Credentials, &Bytes::from(encode_format(&row).unwrap()));
        }

        assert!(copy.credential_of(&former).is_none());
        assert_eq!(copy.credential_of(&next).unwrap().access_key_id, "QK1");
    }

    #[test]
    fn a_credential_that_was_sealed_under_another_secret_is_known_and_of_no_use() {
        let before = SecretBox::new(b"one secret").unwrap();
        let copy = LocalCopy::new(SecretBox::new(b"another secret").unwrap());
        let row = CredentialRow {
            version: Version::unminted(),
            access_key_id: "QK1".to_owned(),
            sealed_secret: before.seal("QK1", "hush", &OsEntropy::new()).unwrap(),
            owner: OwnerId("owner".to_owned()),
            name: "app".to_owned(),
            created: UnixMillis(1),
            deleted: false,
            quota: Quota::default(),
        };
        let take = |row: &CredentialRow| {
            copy.take(TableId::Credentials, &Bytes::from(encode_format(row).unwrap()));
        };

        take(&row);
        assert_eq!(copy.sealed(), ["QK1"]);
        assert!(copy.is_locked());
        assert!(copy.credential("QK1").is_none() && copy.credentials().is_empty());
        assert!(copy.credential_row("QK1").is_some(), "it can be deleted");

        take(&CredentialRow { deleted: true, ..row });
        assert!(copy.sealed().is_empty() && !copy.is_locked());
    }
}

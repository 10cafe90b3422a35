//! The passes over object records and noncurrent versions.

use bytes::Bytes;
use serde_json::{Value, json};

use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, SortedMap};
use quorate_blob::ObjectName;
use quorate_catalog::stored::{
    BodyLocation, ObjectRow, VersionContents, VersionLocation, VersionRow, VersionState,
    parse_version_key, version_row_of,
};
use quorate_catalog::{Encryption, LegalHold, MasterKeyRef, ObjectRecord, VersionId, VersionName};
use quorate_cluster::tables::{Record as _, RowKey, TableId};
use quorate_registry::RetentionMode;
use quorate_registry::settings::{Grantee, Permission};
use quorate_store::Family;

use super::bodies::{BodyError, EtagHasher};
use super::buckets::Bucket;
use super::destination::Place;
use super::index::Mark;
use super::ledger::{Item, Kind, Status};
use super::rows::StoredRow;
use super::salvager::Salvager;

fn version_id(name: VersionName, contents: &VersionContents) -> String {
    let id = if contents.is_null {
        VersionId::Null
    } else {
        VersionId::Named(name.with_tail(contents.tail))
    };
    id.shown()
}

fn describe_grant((grantee, permission): &(Grantee, Permission)) -> Value {
    let grantee = match grantee {
        Grantee::User(owner) => owner.0.as_str(),
        Grantee::Everybody => "AllUsers",
        Grantee::AnybodySigned => "AuthenticatedUsers",
    };
    let permission = match permission {
        Permission::Read => "READ",
        Permission::Write => "WRITE",
        Permission::ReadAcp => "READ_ACP",
        Permission::WriteAcp => "WRITE_ACP",
        Permission::FullControl => "FULL_CONTROL",
    };
    json!({ "grantee": grantee, "permission": permission })
}

fn kms_key_id(encryption: &Encryption) -> Option<String> {
    let (MasterKeyRef::Named { name, .. } | MasterKeyRef::Outer { name, .. }) = &encryption.kept_by
    else {
        return None;
    };
    Some(
        encryption
            .kms_attributes()
            .and_then(|it| it.key_id.clone())
            .unwrap_or_else(|| name.to_string()),
    )
}

fn describe(head: &ObjectRecord) -> Value {
    let retention = head.lock.retention.map(|retention| {
        let mode = match retention.mode {
            RetentionMode::Governance => "GOVERNANCE",
            RetentionMode::Compliance => "COMPLIANCE",
        };
        json!({ "mode": mode, "until": retention.until.0 })
    });
    let headers: SortedMap<_, _> = head.headers.iter().cloned().collect();
    let tags: SortedMap<_, _> = head.settings.tags.iter().collect();
    let part_sizes: Vec<u64> = head.parts.iter().map(|part| part.size).collect();
    let grants: Vec<Value> =
        head.settings.acl.iter().flat_map(|it| &it.0).map(describe_grant).collect();
    json!({
        "etag": head.etag,
        "headers": headers,
        "tags": tags,
        "checksums": head.checksums,
        "part_sizes": part_sizes,
        "storage_class": head.class.name(),
        "retention": retention,
        "legal_hold": head.lock.hold == Some(LegalHold::On),
        "has_legal_hold_status": head.lock.hold.is_some(),
        "owner": head.settings.owner,
        "grants": grants,
        "encryption": head.encryption.as_ref().map(|it| it.kept_by.to_string()),
        "kms_key_id": head.encryption.as_deref().and_then(kms_key_id),
        "has_client_key": head.encryption.as_ref().is_some_and(|it| it.kept_by == MasterKeyRef::Client),
    })
}

impl Salvager<'_> {
    /// Reads all current objects, and then all noncurrent versions.
    pub(super) fn read_objects(&mut self) -> anyhow::Result<()> {
        let (sources, total) = (self.sources, self.survey_keys()?);
        self.ledger.begin("Reading objects", Some(total));
        sources.scan(TableId::Objects).try_for_each(|row| self.read_current(&row))?;
        self.ledger.begin("Reading noncurrent versions", None);
        sources.scan(TableId::Versions).try_for_each(|row| self.read_noncurrent(&row))
    }

    /// Counts the selected rows, and marks the directories that their keys need. Otherwise, the
    /// object `a` could take the name that all of `a/` needs.
    fn survey_keys(&mut self) -> anyhow::Result<u64> {
        let mut count = 0;
        self.ledger.begin("Counting keys", None);
        for row in self.sources.scan(TableId::Objects) {
            let Some(bucket) = self.buckets.select(&row.key.routing, &row.key.sort) else {
                continue;
            };
            count += 1;
            self.ledger.advance();
            let key = String::from_utf8_lossy(&row.key.sort);
            let exists = || row.records::<ObjectRow>().any(|copy| !copy.is_hidden());
            for (end, _) in key.rmatch_indices('/').filter(|_| self.destination.is_some()) {
                let mark = Mark::Directory(bucket.id, &key[..end]);
                if self.index.has(mark)? || !exists() {
                    break;
                }
                self.index.set(mark)?;
            }
        }
        Ok(count)
    }

    fn read_current(&mut self, row: &StoredRow) -> anyhow::Result<()> {
        let RowKey { routing, sort, .. } = row.key.clone();
        let Some(bucket) = self.buckets.select(&routing, &sort) else { return Ok(()) };
        self.ledger.advance();
        let merged = self.sources.merge::<ObjectRow>(&bucket, row);
        let mut item = Item::new(Kind::Object, &bucket.name, &sort);
        item.doubt(merged.doubt);
        let record = match merged.record {
            Ok(Some(record)) => record,
            Ok(None) => return Ok(()),
            Err(reason) => return self.record_lost(item, None, reason),
        };
        let Some(state) = VersionState::of(&record) else { return Ok(()) };
        let mut contents = VersionContents::of(&record, &state, Bytes::new());
        item.version = record.version_state.map(|_| version_id(state.name, &contents));
        if state.location == VersionLocation::OwnRow {
            let own =
                self.sources.get(version_row_of(&ObjectName { routing, sort }, state.name), row);
            let merged = self.sources.merge::<VersionRow>(&bucket, &own);
            item.doubt(merged.doubt);
            contents = match merged.record.map(|record| record.map(|it| it.stored)) {
                Ok(Some(Some(stored))) => stored,
                // The deletion of the version was interrupted.
                Ok(Some(None)) => return Ok(()),
                Ok(None) => {
                    return self.record_lost(
                        item,
                        None,
                        "the row of the version is missing".to_owned(),
                    );
                }
                Err(reason) => return self.record_lost(item, None, reason),
            };
        } else if let Some(BodyLocation::Inline { crc, .. }) =
            contents.object.as_ref().map(|it| &it.body)
        {
            let stores = self.sources.0.iter();
            let mut copies =
                stores.filter_map(|it| it.meta.get(Family::Inline, &row.stored_key).ok()?);
            contents.inline = copies.find(|bytes| crc.matches(bytes)).unwrap_or_default();
        }
        let is_reserved = self.index.has(Mark::Directory(bucket.id, &item.key))?;
        let place = Place { area: "objects", name: item.key.clone(), is_reserved };
        self.read_version(&bucket, (item, None), &contents, place)
    }

    fn read_noncurrent(&mut self, row: &StoredRow) -> anyhow::Result<()> {
        let Some((key, name)) = parse_version_key(&row.key.sort) else { return Ok(()) };
        let Some(bucket) = self.buckets.select(&row.key.routing, &key) else { return Ok(()) };
        self.ledger.advance();
        let mut item = Item::new(Kind::Object, &bucket.name, &key);
        (item.current, item.version) = (false, Some(VersionId::Named(name).to_string()));
        let object =
            RowKey { table: TableId::Objects, routing: row.key.routing.clone(), sort: key };
        let object = self.sources.merge::<ObjectRow>(&bucket, &self.sources.get(object, row));
        let state = object.record.ok().flatten().as_ref().and_then(VersionState::of);
        let merged = self.sources.merge::<VersionRow>(&bucket, row);
        let contents = match merged.record.map(|record| record?.stored) {
            _ if state.is_some_and(|state| state.name == name) => return Ok(()),
            Ok(Some(contents)) => contents,
            Ok(None) => return Ok(()),
            Err(reason) => return self.record_lost(item, Some(name), reason),
        };
        // Only a reliable object record shows that a row is garbage.
        if object.doubt.is_none() && !state.is_some_and(|it| it.is_valid_row(name, &contents)) {
            return Ok(());
        }
        item.doubt(merged.doubt.or(object.doubt));
        let id = version_id(name, &contents);
        let place =
            Place { area: "versions", name: format!("{}@{id}", item.key), is_reserved: false };
        item.version = Some(id);
        self.read_version(&bucket, (item, Some(name)), &contents, place)
    }

    fn record_lost(
        &mut self,
        mut item: Item,
        name: Option<VersionName>,
        reason: String,
    ) -> anyhow::Result<()> {
        item.lose(reason);
        self.record_version(&item, name)
    }

    fn read_version(
        &mut self,
        bucket: &Bucket<'_>,
        (mut item, name): (Item, Option<VersionName>),
        contents: &VersionContents,
        place: Place,
    ) -> anyhow::Result<()> {
        item.modified = contents.written.millis();
        let Some(object) = &contents.object else {
            return self.record_version(&Item { kind: Kind::DeleteMarker, ..item }, name);
        };
        let key = match Key::new(item.key.clone()) {
            Ok(key) => key,
            Err(error) => return self.record_lost(item, name, error.to_string()),
        };
        let mut head = object.to_record(&key, UnixMillis(item.modified));
        (item.size, item.metadata) = (head.size, Some(describe(&head)));
        let (index, keys) = (self.index, self.keys);
        let mut etag = EtagHasher::of(&head).filter(|_| head.size > 0);
        self.deliver(&mut item, place, |sink| {
            if head.size == 0 {
                return Ok(());
            }
            if let Some(encryption) = &mut head.encryption {
                keys.open(encryption, bucket.id, &key).map_err(BodyError::Lost)?;
            }
            index.read_object(object, &head, &contents.inline, &mut |piece| {
                etag.iter_mut().for_each(|hasher| hasher.update(&piece));
                sink(piece)
            })
        })?;
        // An imported object keeps the ETag of its origin, which need not be a digest.
        if item.status != Status::Lost && etag.is_some_and(|it| !it.matches(&head.etag)) {
            item.doubt(Some("the data matches its checksums, but not its ETag".to_owned()));
        }
        self.record_version(&item, name)
    }
}

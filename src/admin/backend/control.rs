//! The admin API's handle to a running node, and the commands for buckets and credentials.

use std::sync::Arc;

use quorate_maintenance::Maintenance;
use quorate_sync::sites::{Placements, Sites};
use quorate_values::Values;

use super::local_node::{LocalNode, ProcessControl};
use crate::admin_api::{
    AdminError, BucketInfo, BytesReport, CreateBucketRequest, ErrorKind, GrantInfo, GrantRequest,
    HistoryQuery, HistoryReport, KeyCreated, KeyInfo, LocateQuery, Location, OPERATOR_OWNER_ID,
    Replica, ReplicaContent, Role, SetBucketRequest, SetKeyRequest,
};
use quorate_base::env::UnixMillis;
use quorate_base::ring::PartitionCount;
use quorate_base::types::{Key, NodeId, Zone};
use quorate_catalog::ReplicaContents;
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::Level;
use quorate_registry::Registry;
use quorate_registry::settings::{BucketSettings, Exposure, KvMode, Rights, SettingsChange};
use quorate_registry::{
    BucketName, BucketRecord, CreateBucket, Credential, OwnerId, RegistryError,
};

use super::history::format_timestamp;
use super::owners::with_secret;
use super::stop_check::StopCache;
use super::storage::RedundancyRisk;
use super::traffic::TrafficHistory;

/// The admin API's handle to a running node.
pub struct AdminBackend {
    /// The node.
    pub node: Arc<dyn LocalNode>,
    /// The process that runs the node.
    pub process: Arc<dyn ProcessControl>,
    /// The handle on the sites.
    pub sites: Sites,
    /// The data plane of sites.
    pub placements: Arc<Placements>,
    /// The number of partitions of a new cluster.
    pub partitions: PartitionCount,
    /// The consistency level of a new bucket.
    pub default_level: Level,
    /// Number of other nodes listed in `cluster.peers`.
    pub other_peer_count: usize,
    /// The value of `node.accept_no_redundancy`.
    pub redundancy_risk: RedundancyRisk,
    /// The recent client traffic.
    pub traffic: TrafficHistory,
    /// The last result of the check whether this node may stop.
    pub stop_cache: StopCache,
}

impl AdminBackend {
    pub(super) fn bucket_record(&self, name: &str) -> Result<Arc<BucketRecord>, AdminError> {
        self.node.registry.bucket(name).ok_or_else(|| {
            AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"))
                .next("quorate bucket list")
        })
    }

    pub(super) fn grants(&self, bucket: &BucketRecord) -> Vec<GrantInfo> {
        let grants = bucket.settings.grants.iter();
        grants
            .map(|(owner, rights)| {
                let credential = self.node.registry.credential_of(owner);
                GrantInfo {
                    bucket: bucket.name.to_string(),
                    access_key_id: credential.as_ref().map(|it| it.access_key_id.clone()),
                    name: credential.as_ref().map(|it| it.name.clone()),
                    owner_id: owner.0.clone(),
                    rights: rights.list(),
                }
            })
            .collect()
    }

    pub(super) fn bucket_info(&self, bucket: &BucketRecord) -> BucketInfo {
        self.bucket_infos([bucket]).remove(0)
    }

    /// Describes these buckets with one assessment, because most of them have the same protection.
    pub(super) fn bucket_infos<'a>(
        &self,
        buckets: impl IntoIterator<Item = &'a BucketRecord>,
    ) -> Vec<BucketInfo> {
        let (layout, topology) = (self.node.membership.holder().current(), &self.node.topology);
        let intact =
            layout.as_ref().map(|it| topology.view_without(it, <_>::default(), <_>::default()));
        let describe = |bucket: &BucketRecord| {
            let (replicas, survives) =
                layout.as_ref().zip(intact.as_ref()).map_or((1, 0), |(layout, view)| {
                    let code =
                        self.node.catalog.code_of(bucket.settings.class, bucket).ok().flatten();
                    let plain = usize::from(bucket.n).min(layout.slots().max(1));
                    let replicas =
                        plain.max(super::health::ranges::metadata_replicas(layout, bucket));
                    (replicas, view.new_write_survives(bucket, code))
                });
            self.describe_bucket(bucket, replicas, survives)
        };
        buckets.into_iter().map(describe).collect()
    }

    fn describe_bucket(
        &self,
        bucket: &BucketRecord,
        replicas: usize,
        survives: usize,
    ) -> BucketInfo {
        BucketInfo {
            name: bucket.name.to_string(),
            id: bucket.id,
            owner_id: bucket.owner.0.clone(),
            created_unix_ms: bucket.created.0,
            level: bucket.level,
            kv: bucket.settings.kv,
            epoch: bucket.epoch,
            n: bucket.n,
            r: saturating_u8(bucket.level.reads(replicas)),
            w: saturating_u8(bucket.level.writes(replicas)),
            label: super::levels::describe_guarantee(bucket, replicas),
            survives: saturating_u8(survives),
            write_acks: saturating_u8(survives + 1),
            index_shards: bucket.index_shards,
            class: bucket.settings.class,
            kept_as: match self.node.catalog.code_of(bucket.settings.class, bucket) {
                Ok(code) => code.map_or_else(|| "copies".to_owned(), |code| code.to_string()),
                Err(error) => error.to_string(),
            },
            quota: bucket.settings.quota,
            holds: None,
            open_uploads: None,
            to_reencode: None,
            packing: None,
            grants: self.grants(bucket),
            public: bucket.settings.exposure() != Exposure::Private,
            access: bucket.settings.exposure(),
            object_acls: bucket.settings.heeds_object_acls(),
        }
    }

    fn credential(&self, access_key_id: &str) -> Result<Arc<Credential>, AdminError> {
        self.node.check_secret()?;
        self.node.registry.credential(access_key_id).ok_or_else(|| no_credential(access_key_id))
    }

    fn replica(&self, node: NodeId, role: Role, contents: &ReplicaContents) -> Replica {
        let peers = self.node.membership.gossip().peers();
        let peer = peers.iter().find(|peer| peer.node == node);
        let name = self.node.coordinator.peers().name_of(node);
        let layout = self.node.membership.holder().current();
        let zone = layout
            .and_then(|layout| layout.member(node).map(|member| member.zone.clone()))
            .unwrap_or_else(|| Zone::new("?"));
        let (holding, timestamp) = match contents {
            ReplicaContents::Object(timestamp) => (ReplicaContent::Object, Some(timestamp)),
            ReplicaContents::Deleted(timestamp) => (ReplicaContent::Deleted, Some(timestamp)),
            ReplicaContents::Nothing => (ReplicaContent::Nothing, None),
            ReplicaContents::Unknown(_) => (ReplicaContent::Unknown, None),
        };
        Replica {
            name,
            node_id: node,
            zone,
            role,
            liveness: peer.map_or(Liveness::Down, |peer| peer.liveness),
            holding,
            stamp: timestamp.map(format_timestamp),
        }
    }
}

fn saturating_u8(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

impl AdminBackend {
    /// Returns the replicas of a key and the version that each one stores.
    pub(super) async fn locate(&self, query: LocateQuery) -> Result<Location, AdminError> {
        let bucket = self.bucket_record(&query.bucket)?;
        let key = Key::new(query.key.clone().into_bytes())
            .map_err(|error| AdminError::new(ErrorKind::Invalid, error.to_string()))?;
        let location = self
            .node
            .catalog
            .locate(&bucket, &key)
            .await
            .map_err(|error| self.catalog_error(error))?;
        let replicas = location
            .owners
            .iter()
            .map(|(node, contents)| self.replica(*node, Role::Owner, contents));
        let not_queried = ReplicaContents::Unknown("fallback nodes are not queried".into());
        let fallbacks =
            location.fallbacks.iter().map(|node| self.replica(*node, Role::Fallback, &not_queried));
        Ok(Location {
            bucket: query.bucket,
            key: query.key,
            token: format!("{:032x}", location.token.0),
            partition: location.partition.as_u32(),
            layout_version: location.layout_version,
            replicas: replicas.chain(fallbacks).collect(),
        })
    }

    /// Creates a bucket.
    pub(super) async fn create_bucket(
        &self,
        request: CreateBucketRequest,
    ) -> Result<BucketInfo, AdminError> {
        let name: BucketName =
            request.name.parse().map_err(|error: quorate_registry::InvalidBucketName| {
                AdminError::new(ErrorKind::Invalid, error.to_string())
            })?;
        let owner = match &request.owner {
            Some(access_key_id) => self.credential(access_key_id)?.owner.clone(),
            None => OwnerId(OPERATOR_OWNER_ID.to_owned()),
        };
        let level = request.level.unwrap_or(self.default_level);
        let placement = self.placements.initial_placement(None);
        let settings = BucketSettings {
            kv: request.kv.unwrap_or(KvMode::for_level(level)),
            placement,
            ..BucketSettings::default()
        };
        let creation = CreateBucket {
            n: request.n,
            settings: Arc::new(settings),
            ..CreateBucket::new(name, owner, level)
        };
        let created = self.node.registry.create_bucket(creation).await;
        created.map(|bucket| self.bucket_info(&bucket)).map_err(|error| self.registry_error(error))
    }

    /// Returns the bucket with this name.
    pub(super) async fn bucket(&self, name: &str) -> Result<BucketInfo, AdminError> {
        let bucket = self.bucket_record(name)?;
        let usage = self.node.catalog.usage_of(&bucket).await;
        let (current_usage, open_uploads) = (Some(usage.objects), Some(usage.open_uploads));
        let to_reencode = Some(self.node.catalog.reencoding().reencoding_left(&bucket).await);
        let access = self.node.catalog.exposure_of(&bucket).await;
        Ok(BucketInfo {
            public: access != Exposure::Private,
            access,
            holds: current_usage,
            open_uploads,
            to_reencode,
            packing: Some(self.node.catalog.packs().packing_status(&bucket).await),
            ..self.bucket_info(&bucket)
        })
    }

    /// Changes a bucket's consistency level, default storage class, quota or object ACLs.
    pub(super) async fn set_bucket(
        &self,
        name: &str,
        request: SetBucketRequest,
    ) -> Result<BucketInfo, AdminError> {
        let mut bucket = self.bucket_record(name)?;
        let registry = &self.node.registry;
        if let Some(class) = request.class {
            self.node.catalog.code_of(class, &bucket).map_err(|error| self.catalog_error(error))?;
            let changed = registry.change_settings(&bucket, SettingsChange::Class(class)).await;
            bucket = changed.map_err(|error| self.registry_error(error))?;
        }
        if request.max_bytes.is_some() || request.max_objects.is_some() {
            let changed = self.change_bucket_quota(&bucket, &request).await;
            bucket = changed.map_err(|error| self.registry_error(error))?;
        }
        if let Some(are_on) = request.object_acls {
            let changed = match are_on {
                true => registry.enable_object_acls(&bucket).await,
                false => registry.disable_object_acls(&bucket).await,
            };
            bucket = changed.map_err(|error| self.registry_error(error))?;
        }
        if let Some(level) = request.level {
            let changed = registry.set_level(&bucket, level).await;
            bucket = changed.map_err(|error| self.registry_error(error))?;
        }
        Ok(self.bucket_info(&bucket))
    }

    /// Changes a credential's permissions on a bucket that it does not own.
    pub(super) async fn change_grant(
        &self,
        name: &str,
        request: GrantRequest,
    ) -> Result<BucketInfo, AdminError> {
        let mut bucket = self.bucket_record(name)?;
        let owner = self.credential(&request.access_key_id)?.owner.clone();
        let grant: Rights = request.grant.into_iter().collect();
        let revoke: Rights = request.revoke.into_iter().collect();
        let changes = [
            (grant, SettingsChange::Grant(owner.clone(), grant)),
            (revoke, SettingsChange::Revoke(owner, revoke)),
        ];
        for (rights, change) in changes {
            if !rights.is_empty() {
                let changed = self.node.registry.change_settings(&bucket, change).await;
                bucket = changed.map_err(|error| self.registry_error(error))?;
            }
        }
        Ok(self.bucket_info(&bucket))
    }

    /// Returns the current write of a key and the writes that lost a conflict.
    pub(super) async fn history(&self, query: HistoryQuery) -> Result<HistoryReport, AdminError> {
        let bucket = self.bucket_record(&query.bucket)?;
        let key = Key::new(query.key.clone().into_bytes())
            .map_err(|error| AdminError::new(ErrorKind::Invalid, error.to_string()))?;
        let history = self
            .node
            .catalog
            .history(&bucket, &key)
            .await
            .map_err(|error| self.catalog_error(error))?;
        Ok(self.history_report(query, history))
    }

    /// Returns the encoding and location of an object's data.
    pub(super) async fn bytes(&self, query: HistoryQuery) -> Result<BytesReport, AdminError> {
        let bucket = self.bucket_record(&query.bucket)?;
        let key = Key::new(query.key.clone().into_bytes())
            .map_err(|error| AdminError::new(ErrorKind::Invalid, error.to_string()))?;
        let placement = self.node.catalog.body_placement(&bucket, &key).await;
        Ok(self.bytes_report(query, placement.map_err(|error| self.catalog_error(error))?))
    }

    /// Deletes an empty bucket.
    pub(super) async fn delete_bucket(&self, name: &str) -> Result<(), AdminError> {
        let bucket = self.bucket_record(name)?;
        self.node.catalog.kv().delete_bucket(&bucket).await.map_err(|(error, reason)| {
            reason.map_or_else(
                || self.registry_error(error),
                |it| AdminError::new(ErrorKind::Conflict, it),
            )
        })
    }

    /// Returns the registry that stores the identities of all accounts, and the current time.
    pub(super) fn identity_registry(&self) -> Result<(Registry, UnixMillis), AdminError> {
        self.node.check_secret()?;
        Ok((self.node.registry.clone(), self.node.clock.wall()))
    }

    /// Replaces a credential's secret access key and invalidates the old one. The credential keeps
    /// its buckets and grants.
    pub(super) async fn rotate_key(&self, access_key_id: &str) -> Result<KeyCreated, AdminError> {
        let rotated = self.node.registry.rotate_secret(&*self.credential(access_key_id)?).await;
        let credential = rotated.map_err(|error| self.registry_error(error))?;
        Ok(with_secret(&credential))
    }

    /// Returns all credentials, sorted by name.
    pub(super) fn keys(&self) -> Result<Vec<KeyInfo>, AdminError> {
        self.node.check_secret()?;
        let (credentials, owner_resources) =
            (self.node.registry.credentials(), self.owner_resources());
        Ok(credentials.iter().map(|credential| owner_resources.key_info(credential)).collect())
    }

    /// Returns the credential with this access key ID.
    pub(super) fn key(&self, access_key_id: &str) -> Result<KeyInfo, AdminError> {
        self.credential(access_key_id)
            .map(|credential| self.owner_resources().key_info(&credential))
    }

    /// Changes the combined quota of all buckets that a credential owns.
    pub(super) async fn set_key(
        &self,
        access_key_id: &str,
        request: SetKeyRequest,
    ) -> Result<KeyInfo, AdminError> {
        let credential = self.credential(access_key_id)?;
        let changed = self.change_account_quota(&credential, &request).await;
        changed.map_err(|error| self.registry_error(error))?;
        self.key(access_key_id)
    }

    /// Deletes a credential, but not its buckets.
    pub(super) async fn delete_key(&self, access_key_id: &str) -> Result<(), AdminError> {
        let deleted = self.node.registry.delete_credential(access_key_id).await;
        deleted.map_err(|error| match error {
            RegistryError::NoSuchCredential => no_credential(access_key_id),
            error => self.registry_error(error),
        })
    }
}

/// Returns the error for an ID that no credential has. It may be a user's key, which must not seem to
/// be deleted.
fn no_credential(access_key_id: &str) -> AdminError {
    let message = format!(
        "access key '{access_key_id}' does not exist as an account's credential; for the keys of \
         users, use 'quorate user key'"
    );
    AdminError::new(ErrorKind::NotFound, message).next("quorate key list")
}

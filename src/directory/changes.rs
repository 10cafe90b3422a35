//! Routing of bucket and credential changes to the member that coordinates them.

use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::codec::{decode_message, encode_message};
use crate::env::deadline_in;
use crate::net::{HandlerError, Message, ServiceId};
use crate::replication::{Coordinator, Level, Outcome, TableId, max_registry_staleness};
use crate::types::{BucketId, NodeId};

use super::buckets::CreateBucket;
use super::error::DirectoryError;
use super::exchange::{FullTable, TableRows};
use super::lock_rule::LockRule;
use super::records::{BucketName, COPIES_MAX, Versioning};
use super::secret_rotation::SecretState;
use super::service::Directory;
use super::settings::{Quota, SettingsChange};

/// RPC service for registry requests. The catalog's requests about objects use the same service.
pub const DIRECTORY_SERVICE: ServiceId = ServiceId(5);

/// Timeout for a response from a peer.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Maximum number of attempts for a change that conflicts with concurrent changes.
const TRIES_MAX: usize = 8;

/// Registry request from one node to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum DirectoryRequest {
    CreateBucket(CreateBucket),
    // Each change carries the bucket ID, so that it is never applied to a new bucket with the same
    // name.
    SetBucket {
        name: BucketName,
        id: BucketId,
        level: Level,
    },
    SetVersioning {
        name: BucketName,
        id: BucketId,
        versioning: Versioning,
    },
    SetLock {
        name: BucketName,
        id: BucketId,
        rule: LockRule,
    },
    ChangeSettings {
        name: BucketName,
        id: BucketId,
        change: SettingsChange,
    },
    DeleteBucket {
        name: BucketName,
        id: BucketId,
    },
    CreateCredential {
        name: String,
        given: Option<(String, String)>,
    },
    DeleteCredential {
        access_key_id: String,
    },
    SetQuota {
        access_key_id: String,
        quota: Quota,
    },
    /// Replaces the secret of an existing credential.
    SetSecret {
        access_key_id: String,
        secret: String,
    },
    /// Ensures that a root credential with this ID and secret exists.
    KeepRoot {
        access_key_id: String,
        secret: String,
    },
    /// Reports the fingerprints of the node's cluster secrets, and the rows that depend on them.
    SecretState,
    Digest {
        table: TableId,
    },
    /// Returns the rows after this sort key, up to the size limit of one message.
    Rows {
        table: TableId,
        after: Bytes,
    },
    /// Returns the row with this sort key.
    Row {
        table: TableId,
        sort: String,
    },
}

impl DirectoryRequest {
    /// Returns the table and sort key of the row that this request changes, or `None` if it may
    /// change several rows.
    fn changed_row(&self, reply: &DirectoryReply) -> Option<(TableId, String)> {
        match (self, reply) {
            (
                Self::CreateBucket(CreateBucket { name, .. })
                | Self::SetBucket { name, .. }
                | Self::SetVersioning { name, .. }
                | Self::SetLock { name, .. }
                | Self::ChangeSettings { name, .. }
                | Self::DeleteBucket { name, .. },
                _,
            ) => Some((TableId::Buckets, name.to_string())),
            (Self::CreateCredential { .. }, DirectoryReply::Credential { access_key_id })
            | (
                Self::DeleteCredential { access_key_id }
                | Self::SetQuota { access_key_id, .. }
                | Self::SetSecret { access_key_id, .. },
                _,
            ) => Some((TableId::Credentials, access_key_id.clone())),
            _ => None,
        }
    }
}

/// Response to a [`DirectoryRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum DirectoryReply {
    Done,
    /// Access key ID of a new credential. The caller reads the secret from its own replica.
    Credential {
        access_key_id: String,
    },
    Digest {
        #[serde(with = "serde_bytes")]
        digest: Vec<u8>,
    },
    Rows {
        rows: TableRows,
    },
    SecretState {
        state: SecretState,
    },
    Failed {
        error: DirectoryError,
    },
}

/// Sends a registry or catalog request to `peer` and returns its response.
pub(crate) async fn ask<A: DeserializeOwned>(
    coordinator: &Coordinator,
    peer: NodeId,
    request: &(impl Serialize + Sync),
) -> Result<A, DirectoryError> {
    ask_within(coordinator, peer, request, ANSWER_MAX).await
}

async fn ask_within<A: DeserializeOwned>(
    coordinator: &Coordinator,
    peer: NodeId,
    request: &(impl Serialize + Sync),
    patience: Duration,
) -> Result<A, DirectoryError> {
    let request = Message::from(encode_message(request)?);
    let deadline = deadline_in(&*coordinator.site().clock, patience);
    let called = coordinator.transport().call(peer, DIRECTORY_SERVICE, request, deadline).await;
    let answer = called.map_err(|error| DirectoryError::Unavailable {
        outcome: if error.certainly_not_done() { Outcome::None } else { Outcome::Unknown },
        reason: format!("{}: {error}", coordinator.peers().name_of(peer)),
    })?;
    Ok(decode_message(&answer.body)?)
}

impl Directory {
    /// Applies a change locally if this node is the change coordinator, and otherwise forwards it
    /// to the coordinator.
    pub(super) async fn change(
        &self,
        request: DirectoryRequest,
    ) -> Result<DirectoryReply, DirectoryError> {
        let decider = self.decider()?;
        let asked = match decider == self.coordinator.site().node {
            true => None,
            false => {
                // The coordinator may have to wait out members that miss the change.
                let patience = ANSWER_MAX + max_registry_staleness(usize::from(COPIES_MAX));
                Some(ask_within(&self.coordinator, decider, &request, patience).await)
            }
        };
        let reply = match asked {
            // Any member may coordinate a change, so this node takes over if the request certainly
            // had no effect.
            None | Some(Err(DirectoryError::Unavailable { outcome: Outcome::None, .. })) => {
                self.decide_detached(request).await
            }
            Some(answered) => {
                let reply = answered?;
                // The coordinator may consider this node down and skip it. This node fetches the
                // change so that its client can see it.
                if let Err(error) = self.fetch_change(decider, request.changed_row(&reply)).await {
                    tracing::debug!(%decider, %error, "failed to fetch a committed registry change");
                }
                reply
            }
        };
        match reply {
            DirectoryReply::Failed { error } => Err(error),
            reply => Ok(reply),
        }
    }

    /// Fetches and merges the row that `decider` changed. Falls back to a full exchange if that
    /// node's release cannot serve a single row.
    async fn fetch_change(
        &self,
        decider: NodeId,
        row: Option<(TableId, String)>,
    ) -> Result<bool, DirectoryError> {
        if let Some((table, sort)) = row
            && let Ok(true) = self.exchange_row(decider, table, sort).await
        {
            return Ok(true);
        }
        self.exchange_all(decider).await
    }

    /// Applies a change in a detached task, so that a client that disconnects cannot leave a bucket
    /// half deleted.
    async fn decide_detached(&self, request: DirectoryRequest) -> DirectoryReply {
        let (tell, told) = oneshot::channel();
        let directory = self.clone();
        let work = async move { drop(tell.send(directory.decide(request).await)) };
        self.coordinator.site().tasks.spawn("catalogue change", work.boxed()).detach();
        told.await.unwrap_or_else(|_| {
            let (outcome, reason) = (Outcome::Unknown, "this node is shutting down".to_owned());
            DirectoryReply::Failed { error: DirectoryError::Unavailable { outcome, reason } }
        })
    }

    /// Applies a change, and retries it if a concurrent change wins.
    async fn decide(&self, request: DirectoryRequest) -> DirectoryReply {
        for _ in 0..TRIES_MAX {
            match self.decide_once(request.clone()).await {
                Ok(reply) => return reply,
                Err(DirectoryError::Superseded | DirectoryError::Overtaken) => {}
                Err(error) => return DirectoryReply::Failed { error },
            }
        }
        // No attempt had any effect, because a deletion that has fenced its bucket waits for the
        // outcome instead of retrying.
        let reason =
            "the change repeatedly conflicted with concurrent changes to the same row".to_owned();
        let error = DirectoryError::Unavailable { outcome: Outcome::None, reason };
        DirectoryReply::Failed { error }
    }

    async fn decide_once(
        &self,
        request: DirectoryRequest,
    ) -> Result<DirectoryReply, DirectoryError> {
        match request {
            DirectoryRequest::CreateBucket(wanted) => self.decide_create_bucket(wanted).await?,
            DirectoryRequest::SetBucket { name, id, level } => {
                self.decide_level(&name, id, level).await?;
            }
            DirectoryRequest::SetVersioning { name, id, versioning } => {
                self.decide_versioning(&name, id, versioning).await?;
            }
            DirectoryRequest::SetLock { name, id, rule } => {
                self.decide_lock(&name, id, rule).await?;
            }
            DirectoryRequest::ChangeSettings { name, id, change } => {
                self.decide_settings(&name, id, change).await?;
            }
            DirectoryRequest::DeleteBucket { name, id } => {
                self.decide_delete_bucket(&name, id).await?;
            }
            DirectoryRequest::CreateCredential { name, given } => {
                let access_key_id = self.decide_create_credential(name, given).await?;
                return Ok(DirectoryReply::Credential { access_key_id });
            }
            DirectoryRequest::DeleteCredential { access_key_id } => {
                self.decide_delete_credential(&access_key_id).await?;
            }
            DirectoryRequest::SetQuota { access_key_id, quota } => {
                self.decide_quota(&access_key_id, quota).await?;
            }
            DirectoryRequest::SetSecret { access_key_id, secret } => {
                self.decide_secret(&access_key_id, &secret).await?;
            }
            DirectoryRequest::KeepRoot { access_key_id, secret } => {
                self.decide_keep_root(access_key_id, secret).await?;
            }
            DirectoryRequest::SecretState => {
                return Ok(DirectoryReply::SecretState { state: self.secret_state() });
            }
            DirectoryRequest::Digest { table } => {
                let digest = self.sum_of(table).await?.digest;
                return Ok(DirectoryReply::Digest { digest: digest.to_le_bytes().to_vec() });
            }
            DirectoryRequest::Rows { table, after } => {
                let page = move |held: FullTable| held.page(&after);
                let rows = self.full_table(table, page).await?;
                return Ok(DirectoryReply::Rows { rows });
            }
            DirectoryRequest::Row { table, sort } => {
                let rows = self.one_row(table, sort).await?.page(&Bytes::new());
                return Ok(DirectoryReply::Rows { rows });
            }
        }
        Ok(DirectoryReply::Done)
    }

    /// Handles a request from a peer.
    ///
    /// # Errors
    /// Returns [`HandlerError`] if the request cannot be decoded or the response cannot be encoded.
    pub async fn serve(&self, request: Message) -> Result<Message, HandlerError> {
        let request = decode_message::<DirectoryRequest>(&request.body)
            .map_err(|error| HandlerError::Refused(error.to_string()))?;
        let reply = self.decide_detached(request).await;
        encode_message(&reply)
            .map(Message::from)
            .map_err(|error| HandlerError::Failed(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::Serialize;

    use super::{BucketName, CreateBucket, DirectoryRequest, Level};
    use crate::codec::encode_message;
    use crate::directory::settings::BucketSettings;
    use crate::directory::{ObjectLocking, OwnerId};

    /// The request format that earlier releases understand.
    #[derive(Serialize)]
    enum Understood {
        CreateBucket {
            name: BucketName,
            owner: OwnerId,
            level: Option<Level>,
            n: Option<u8>,
            locking: ObjectLocking,
            settings: Arc<BucketSettings>,
        },
    }

    #[test]
    fn nodes_of_earlier_releases_understand_which_bucket_is_to_be_created() {
        let (name, owner): (BucketName, _) = ("photos".parse().unwrap(), OwnerId("ada".into()));
        let (level, locking) = (Level::Strong, ObjectLocking::On);
        let settings = Arc::<BucketSettings>::default();

        let wanted = CreateBucket::new(name.clone(), owner.clone(), level);
        let told = DirectoryRequest::CreateBucket(CreateBucket { locking, ..wanted });

        let (level, n) = (Some(level), None);
        let understood = Understood::CreateBucket { name, owner, level, n, locking, settings };
        assert_eq!(encode_message(&told).unwrap(), encode_message(&understood).unwrap());
    }
}

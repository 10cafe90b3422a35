//! The description of a write, and the steps that precede it in both kinds of bucket: the check for
//! older members, the expiry time and the quota.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::handle::KvStore;
use super::state::KvState;
use quorate_base::causality::CausalContext;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, boxed_future};
use quorate_catalog::operations::{QuotaReservation, check_client_write};
use quorate_catalog::stored::{Attributes, LiveValue};
use quorate_catalog::{CatalogError, KvTag, KvType};
use quorate_cluster::tables::Level;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{KvMode, StorageAmount};

use super::kv::KvBase;

/// The change that a write makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvChange {
    /// Stores an opaque value.
    Put {
        /// The bytes of the value.
        value: Bytes,
        /// The content type that reads return.
        content_type: Option<String>,
    },
    /// Deletes the key.
    Delete,
    /// Adds an amount, which may be negative, to a counter.
    Increment(i64),
    /// Changes the members of a set. A member in both lists is added.
    Members {
        /// The members to add.
        add: BTreeSet<String>,
        /// The members to remove.
        remove: BTreeSet<String>,
    },
}

impl KvChange {
    /// Returns the type of the data that the change writes.
    #[must_use]
    pub const fn kind(&self) -> KvType {
        match self {
            Self::Put { .. } | Self::Delete => KvType::Bytes,
            Self::Increment(_) => KvType::Counter,
            Self::Members { .. } => KvType::Set,
        }
    }
}

/// The entity tags in an `If-Match` or `If-None-Match` header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvTags {
    /// Every tag (`*`).
    Any,
    /// The listed tags.
    Listed(Vec<KvTag>),
}

impl KvTags {
    /// Returns whether a key with this tag matches. A key that does not exist never matches.
    #[must_use]
    pub fn matches(&self, tag: Option<KvTag>) -> bool {
        match self {
            Self::Any => tag.is_some(),
            Self::Listed(tags) => tag.is_some_and(|tag| tags.contains(&tag)),
        }
    }
}

/// The conditions of a request (RFC 9110 §13.1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KvConditions {
    /// The tags of which the key must have one.
    pub if_match: Option<KvTags>,
    /// The tags that the key must not have.
    pub if_none_match: Option<KvTags>,
}

impl KvConditions {
    /// Returns whether a key with this tag satisfies both conditions.
    #[must_use]
    pub fn hold_for(&self, tag: Option<KvTag>) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.matches(tag))
            && self.if_none_match.as_ref().is_none_or(|tags| !tags.matches(tag))
    }
}

/// A write of one key.
#[derive(Clone, Debug)]
pub struct KvWrite {
    /// The change.
    pub change: KvChange,
    /// The consistency level, which a strong bucket ignores.
    pub level: Level,
    /// The state that the writer has read.
    pub base: KvBase,
    /// The conditions, which a bucket with siblings rejects.
    pub conditions: KvConditions,
    /// The time after which the value expires. Without it, a counter or a set keeps its expiry time.
    pub ttl: Option<Duration>,
    /// Whether a value also replaces the siblings that its context does not cover (last-write-wins).
    pub overwrites: bool,
}

impl KvWrite {
    /// Returns an unconditional write without a context or a TTL.
    #[must_use]
    pub fn new(change: KvChange, level: Level) -> Self {
        let (base, conditions) = (KvBase::Anything, KvConditions::default());
        Self { change, level, base, conditions, ttl: None, overwrites: false }
    }

    pub(crate) const fn context(&self) -> Option<&CausalContext> {
        match &self.base {
            KvBase::Seen(context) => Some(context),
            KvBase::Anything | KvBase::Nothing => None,
        }
    }
}

/// An error from a write.
#[derive(Debug, thiserror::Error)]
pub enum KvWriteError {
    /// An error that other catalog operations share.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The key holds another type. Nothing was changed.
    #[error(
        "cannot update the key as a {}, because its type is '{}'; delete it or use another key",
        wanted.name(),
        found.name()
    )]
    WrongType {
        /// The type of the update.
        wanted: KvType,
        /// The type of the key.
        found: KvType,
    },
    /// The counter or set would exceed a limit. Nothing was changed.
    #[error("{reason}")]
    LimitExceeded {
        /// The limit and the remedy.
        reason: String,
    },
}

impl From<KvWriteError> for CatalogError {
    fn from(error: KvWriteError) -> Self {
        match error {
            KvWriteError::Catalog(error) => error,
            other => Self::Refused { reason: other.to_string() },
        }
    }
}

/// Rejects an update of type `wanted` if the key has values, but none of that type.
pub(crate) fn check_type(live: &[LiveValue<'_>], wanted: KvType) -> Result<(), KvWriteError> {
    match live.first() {
        Some(first) if live.iter().all(|live| live.value.kind() != wanted) => {
            Err(KvWriteError::WrongType { wanted, found: first.value.kind() })
        }
        _ => Ok(()),
    }
}

impl<'a> KvStore<'a> {
    /// Applies a write. The result is the state of the key on the replica that assigned the version,
    /// which includes any concurrent values that this replica knows.
    ///
    /// # Errors
    /// Returns the errors of [`Self::put`] and [`CatalogError::QuotaExceeded`], or the reason why a
    /// counter or a set cannot be updated.
    #[cfg_attr(not(test), quorate_macros::boxed('a))]
    pub async fn write(
        self,
        bucket: &BucketRecord,
        key: &Key,
        write: KvWrite,
    ) -> Result<KvState, KvWriteError> {
        check_client_write(bucket)?;
        let attributes = self.attributes_of(&write).await?;
        let is_limited = write.change != KvChange::Delete
            && (!bucket.settings.quota.is_none()
                || self.registry.quota_of(&bucket.owner).is_some());
        let reservation = match is_limited {
            true => boxed_future(|| self.reserve_growth(bucket, key, &write)).await?,
            false => None,
        };
        let state = match bucket.settings.kv {
            KvMode::Strong => self.write_register((bucket, key), write, attributes).await?,
            KvMode::Siblings => {
                boxed_future(|| self.write_siblings((bucket, key), write, attributes)).await?
            }
        };
        if let Some(reservation) = reservation {
            reservation.done();
        }
        Ok(state)
    }

    /// Returns the attributes of the values that `write` stores.
    async fn attributes_of(self, write: &KvWrite) -> Result<Attributes, CatalogError> {
        let kind = write.change.kind();
        let content_type = match &write.change {
            KvChange::Put { content_type, .. } => content_type.clone(),
            _ => None,
        };
        let mut expires = None;
        if let Some(ttl) = write.ttl {
            let millis = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let start = self.coordinator.context().period_start().await?;
            expires = Some(UnixMillis(start.0.saturating_add(millis)));
        }
        Ok(Attributes { kind, content_type, expires, lifetimes: Vec::new() })
    }

    /// Reserves the amount by which `write` enlarges the bucket. A write that adds nothing is allowed
    /// even above the quota, so that a full bucket does not cost its clients their leases.
    async fn reserve_growth(
        self,
        bucket: &BucketRecord,
        key: &Key,
        write: &KvWrite,
    ) -> Result<Option<QuotaReservation>, CatalogError> {
        // If the read fails, the write is charged in full.
        let record = self.read_record((bucket, key), write.level).await.ok();
        let live =
            record.as_ref().map(|(record, _)| record.live(self.expiry_time())).unwrap_or_default();
        let replaces_all = bucket.settings.kv == KvMode::Strong || write.overwrites;
        let is_replaced = |live: &&LiveValue<'_>| {
            replaces_all || write.context().is_some_and(|context| context.seen.contains(live.dot))
        };
        let replaced =
            live.iter().filter(is_replaced).map(|it| it.value.plaintext_length() as usize);
        let bytes = match &write.change {
            KvChange::Put { value, .. } => value.len().saturating_sub(replaced.sum()),
            KvChange::Members { add, .. } => add.iter().map(String::len).sum(),
            KvChange::Increment(_) | KvChange::Delete => usize::from(live.is_empty()),
        };
        let growth = StorageAmount { bytes: bytes as u64, objects: live.is_empty().into() };
        if growth == StorageAmount::default() {
            return Ok(None);
        }
        self.catalog.reserve_quota(bucket, growth).await.map(Some)
    }
}

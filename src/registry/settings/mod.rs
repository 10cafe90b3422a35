//! Bucket settings, such as tags, CORS rules, lifecycle rules, policies and ACLs. This module
//! performs no I/O.
//!
//! # Invariants
//! 1. The defaults grant no access. A bucket without settings is accessible only to its owner.
//! 2. Each change replaces exactly one setting ([`BucketSettings::changed`]), so concurrent changes
//!    to different settings do not undo each other.
//! 3. A stored policy that this release cannot parse denies access. It is never skipped
//!    ([`Policy`]).

mod acl;
mod class;
mod cors;
mod encryption;
mod event_kind;
mod filter_spelling;
mod grants;
pub mod lifecycle;
mod logging;
mod notification;
mod object_access;
mod placement;
mod placement_change;
pub mod policy;
mod quota;
mod rate_limits;
mod replication;
mod subscriptions;
mod tags;
mod validation;
mod website;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::types::Code;
use quorate_cluster::tables::Level;

use super::records::OwnerId;

pub use acl::{Acl, CannedAcl, Grant, Grantee, GroupGrants, Permission};
pub use class::{InvalidStorageClass, StorageClass};
pub use cors::{CorsRequest, CorsRule};
pub use encryption::{BlockedEncryption, DefaultEncryption, DefaultKey, SecretOnDisks};
pub use event_kind::EventKind;
pub use filter_spelling::{EncodingStyle, FilterEncoding, FilterSpelling};
pub use grants::{Right, Rights};
pub use lifecycle::{LifecycleRule, SmallObjectRule};
pub use logging::{AccessLogging, LogKeyFormat};
pub use notification::{DestinationKind, EventSupport, NotificationRule};
pub use object_access::Exposure;
pub use placement::{Freeze, Placement, PlacementMode, SiteAccess, Verification};
pub use placement_change::{PlacementChange, PlacementConflict};
pub use policy::Policy;
pub use quota::{OpenUploads, Quota, StorageAmount, Usage};
pub use rate_limits::{RateKind, RateLimits, RateLimitsChange, RateTooLow};
pub use replication::{ReplicationRule, ReplicationRuleForm};
pub use subscriptions::{
    ChangeSource, ObjectChange, Purpose, Subscription, SubscriptionId, SubscriptionRules,
    Subscriptions,
};
pub use tags::{InvalidTag, Tags};
pub use validation::{InvalidSetting, RedirectInput, RoutingRuleInput, WebsiteInput};
pub use website::{KeyReplacement, RoutingRule, Website, WebsiteDocuments, WebsiteProtocol};

/// The settings of one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketSettings {
    /// Bucket tags.
    #[serde(skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    /// CORS rules. The first matching rule applies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cors: Vec<CorsRule>,
    /// Static website configuration. It grants no access.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub website: Option<Website>,
    /// Bucket policy, in AWS's policy language.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<Policy>,
    /// Original text of the policy, if it identifies a principal by something other than an owner
    /// ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_as_given: Option<String>,
    /// Bucket ACL. If it is absent, only the bucket owner has access.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// Lifecycle rules for objects, versions and uploads.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lifecycle: Vec<LifecycleRule>,
    /// Exemption of small objects from lifecycle transitions.
    #[serde(skip_serializing_if = "is_default")]
    pub small_objects: SmallObjectRule,
    /// Restrictions that prevent the policy and ACLs from making the bucket public.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_access: Option<PublicAccessBlock>,
    /// Ownership rule for objects that other accounts write to the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ownership: Option<Ownership>,
    /// Whether object ACLs are off unless `ownership` turns them on. It is false for a bucket of an
    /// earlier release until its ownership rule is deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub object_acls_opt_in: bool,
    /// The number of times that each account has lost the bucket in a transfer, or an owner grant.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub former_owners: BTreeMap<OwnerId, u32>,
    /// Permissions that the operator granted to other accounts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub grants: BTreeMap<OwnerId, Rights>,
    /// Storage class for objects that are written without one.
    #[serde(skip_serializing_if = "is_default")]
    pub class: StorageClass,
    /// Encryption for objects whose request specifies none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<DefaultEncryption>,
    /// Limits on the bucket's size and object count.
    #[serde(skip_serializing_if = "is_default")]
    pub quota: Quota,
    /// Limits on the bucket's requests and bytes per second.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limits: RateLimits,
    /// Destination of the server access logs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logging: Option<AccessLogging>,
    /// Destinations of the bucket's changes. Only
    /// [`Registry::change_settings_fenced`](crate::Registry::change_settings_fenced) may
    /// change them.
    #[serde(skip_serializing_if = "Subscriptions::is_empty")]
    pub subscriptions: Subscriptions,
    /// Sites that store the bucket, if the cluster belongs to a group of sites. A change must be
    /// fenced, and must be followed by [`BucketSettings::apply_placement`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<Box<Placement>>,
    /// Writes that this site accepts. The value is derived from the placement, and is local.
    #[serde(skip_serializing_if = "is_default")]
    pub site_access: SiteAccess,
    /// Mode of the key-value API, which is fixed at creation.
    #[serde(skip_serializing_if = "KvMode::is_siblings")]
    pub kv: KvMode,
    /// Erasure codes that objects in the bucket may use. A code determines how many nodes hold an
    /// object's data, which must be known as long as the data remains. The set therefore only
    /// grows.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub codes: BTreeSet<Code>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Conflict handling of the key-value API. The mode is fixed at creation, because values cannot be
/// converted between modes without loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KvMode {
    /// Concurrent values are kept as siblings (Dynamo §4.4), so keys are always writable.
    #[default]
    Siblings,
    /// Each key has one value, chosen by Paxos. Access is linearizable and supports
    /// compare-and-swap.
    Strong,
}

impl KvMode {
    /// Returns the level of a request that names none, in a bucket with this `level`.
    #[must_use]
    pub const fn default_level(self, level: Level) -> Level {
        match (self, level) {
            (Self::Strong, _) => Level::Strong,
            (Self::Siblings, Level::Strict | Level::Strong) => Level::Quorum,
            (Self::Siblings, level) => level,
        }
    }

    /// Returns the mode of a new bucket whose creator names none. Siblings use fallback nodes, so
    /// only a sloppy level selects them.
    #[must_use]
    pub const fn for_level(level: Level) -> Self {
        if level.is_sloppy() { Self::Siblings } else { Self::Strong }
    }

    /// Returns `siblings` or `strong`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Siblings => "siblings",
            Self::Strong => "strong",
        }
    }

    /// Parses `siblings` or `strong`.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "siblings" => Some(Self::Siblings),
            "strong" => Some(Self::Strong),
            _ => None,
        }
    }

    fn is_siblings(&self) -> bool {
        *self == Self::Siblings
    }
}

/// Ownership rule for objects that other accounts write to a bucket (`ObjectOwnership`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The bucket owner owns every object, and ACLs have no effect.
    BucketOwnerEnforced,
    /// The bucket owner owns an object if the writer grants the bucket owner full control.
    /// Otherwise the writer owns the object.
    BucketOwnerPreferred,
    /// The writer owns the object.
    ObjectWriter,
}

/// Restrictions on public access to a bucket (`PublicAccessBlockConfiguration`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Whether new public ACLs are rejected.
    pub block_public_acls: bool,
    /// Whether ACL grants to groups are ignored.
    pub ignore_public_acls: bool,
    /// Whether new public policies are rejected.
    pub block_public_policy: bool,
    /// Whether a public policy grants access only to the bucket owner.
    pub restrict_public_buckets: bool,
}

/// Change to one setting. An empty or absent value removes the setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingsChange {
    /// Replaces the tags.
    Tags(Tags),
    /// Replaces the CORS rules.
    Cors(Vec<CorsRule>),
    /// Replaces the website configuration.
    Website(Option<Website>),
    /// Replaces the policy.
    Policy(Option<Policy>),
    /// Replaces the policy, and stores its original text as well.
    PolicyAsGiven(Policy, String),
    /// Replaces the ACL.
    Acl(Option<Acl>),
    /// Replaces the public access block.
    PublicAccess(Option<PublicAccessBlock>),
    /// Replaces the object ownership rule.
    Ownership(Option<Ownership>),
    /// Replaces the lifecycle rules.
    Lifecycle(Vec<LifecycleRule>, SmallObjectRule),
    /// Replaces the default storage class.
    Class(StorageClass),
    /// Replaces the default encryption.
    Encryption(Option<DefaultEncryption>),
    /// Replaces the quota.
    Quota(Quota),
    /// Changes some of the rate limits.
    RateLimits(RateLimitsChange),
    /// Replaces the destination of the server access logs.
    Logging(Option<AccessLogging>),
    /// Grants permissions to an account.
    Grant(OwnerId, Rights),
    /// Revokes permissions from an account.
    Revoke(OwnerId, Rights),
    /// Adds an erasure code to the set that objects may use.
    Code(Code),
}

impl BucketSettings {
    /// Returns whether all settings have their default values.
    #[must_use]
    pub fn is_default(settings: &Arc<Self>) -> bool {
        **settings == Self::default()
    }

    /// Returns a copy of these settings with `change` applied.
    #[must_use]
    pub fn changed(&self, change: SettingsChange) -> Self {
        let mut new = self.clone();
        match change {
            SettingsChange::Tags(tags) => new.tags = tags,
            SettingsChange::Cors(rules) => new.cors = rules,
            SettingsChange::Website(website) => new.website = website,
            SettingsChange::Policy(policy) => (new.policy, new.policy_as_given) = (policy, None),
            SettingsChange::PolicyAsGiven(policy, text) => {
                (new.policy, new.policy_as_given) = (Some(policy), Some(text));
            }
            SettingsChange::Acl(acl) => new.acl = acl,
            SettingsChange::PublicAccess(block) => new.public_access = block,
            SettingsChange::Ownership(ownership) => new.ownership = ownership,
            SettingsChange::Lifecycle(rules, small) => {
                (new.lifecycle, new.small_objects) = (rules, small);
            }
            SettingsChange::Class(class) => new.class = class,
            SettingsChange::Encryption(encryption) => new.encryption = encryption,
            SettingsChange::Code(code) => drop(new.codes.insert(code)),
            SettingsChange::Quota(quota) => new.quota = quota,
            SettingsChange::Logging(logging) => new.logging = logging,
            SettingsChange::RateLimits(change) => new.rate_limits = new.rate_limits.changed(change),
            SettingsChange::Grant(to, granted) => {
                let rights = new.grants.entry(to).or_default();
                *rights = rights.with(granted);
            }
            SettingsChange::Revoke(from, revoked) => {
                let remaining = new.grants.get(&from).map(|rights| rights.without(revoked));
                match remaining.filter(|rights| !rights.is_empty()) {
                    Some(remaining) => drop(new.grants.insert(from, remaining)),
                    None => drop(new.grants.remove(&from)),
                }
            }
        }
        new
    }

    /// Returns the permissions that the operator granted to `owner`.
    #[must_use]
    pub fn rights_of(&self, owner: &OwnerId) -> Rights {
        self.grants.get(owner).copied().unwrap_or_default()
    }

    /// Returns whether the bucket ACL is in effect, and requests may specify ACLs.
    #[must_use]
    pub fn heeds_acls(&self) -> bool {
        self.ownership != Some(Ownership::BucketOwnerEnforced)
    }

    /// Returns the public access block, or one that blocks nothing if none is set.
    #[must_use]
    pub fn blocked(&self) -> PublicAccessBlock {
        self.public_access.unwrap_or_default()
    }

    /// Returns whether the policy or the ACL is public by AWS's definition. The public access block
    /// may still deny public access.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.has_public_acl() || self.policy.as_ref().is_some_and(Policy::is_public)
    }

    /// Returns whether the bucket allows public access after the public access block is applied.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let restricted = self.blocked().restrict_public_buckets;
        self.has_public_acl() || (self.is_public() && !restricted)
    }

    fn has_public_acl(&self) -> bool {
        self.heeds_acls()
            && !self.blocked().ignore_public_acls
            && self.acl.as_ref().is_some_and(Acl::is_public)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        BucketSettings, OwnerId, Policy, PublicAccessBlock, Right, Rights, SettingsChange, Tags,
    };
    use quorate_base::codec::{decode_message, encode_message};

    #[test]
    fn changing_one_setting_preserves_the_others() {
        let tags = Tags::new([("a".into(), "b".into())], 50).unwrap();
        let (one, two) = (OwnerId("1".into()), OwnerId("2".into()));
        let read = Rights::only(Right::Read);

        let settings = BucketSettings::default()
            .changed(SettingsChange::Tags(tags.clone()))
            .changed(SettingsChange::Grant(one.clone(), read))
            .changed(SettingsChange::Grant(one.clone(), Rights::only(Right::Write)))
            .changed(SettingsChange::Revoke(one.clone(), read))
            .changed(SettingsChange::Grant(two.clone(), read))
            .changed(SettingsChange::Revoke(two.clone(), Rights::all()));

        assert_eq!(settings.tags, tags);
        assert!(settings.rights_of(&one).has(Right::Write));
        assert!(!settings.rights_of(&one).has(Right::Read));
        assert!(!settings.grants.contains_key(&two));
    }

    #[test]
    fn restricted_public_policy_grants_no_public_access() {
        let text = r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "*"}}"#;
        let public = BucketSettings::default()
            .changed(SettingsChange::Policy(Some(Policy::parse(text, "bucket").unwrap())));
        let restrict = PublicAccessBlock { restrict_public_buckets: true, ..Default::default() };
        let blocked = public.changed(SettingsChange::PublicAccess(Some(restrict)));

        assert!(public.is_public() && public.is_open());
        assert!(blocked.is_public() && !blocked.is_open());
    }

    #[test]
    fn default_settings_encode_to_one_byte() {
        let bytes = encode_message(&BucketSettings::default()).unwrap();

        assert_eq!(bytes.len(), 1);
        assert_eq!(decode_message::<BucketSettings>(&bytes).unwrap(), BucketSettings::default());
    }
}

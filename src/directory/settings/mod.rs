//! Settings that owners make on their buckets: tags, CORS rules, lifecycle rules, policies, access control lists
//! (pure).
//!
//! # Invariants
//! 1. Nobody gets in by a setting that was never made: without settings a bucket is its owner's
//!    alone.
//! 2. Settings are replaced one at a time and whole ([`BucketSettings::changed`]), so two that
//!    are changed at once do not undo one another.
//! 3. A stored policy that this release cannot read forbids; it is never skipped ([`Policy`]).

mod acl;
mod class;
mod cors;
mod encryption;
mod grants;
pub mod lifecycle;
pub mod policy;
mod quota;
mod tags;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::Code;

use super::records::OwnerId;

pub use acl::{Acl, CannedAcl, Grant, Grantee, Groups, Permission};
pub use class::{InvalidStorageClass, StorageClass};
pub use cors::{CorsQuestion, CorsRule};
pub use encryption::{BlockedEncryption, DefaultEncryption, DefaultKey};
pub use grants::{Right, Rights};
pub use lifecycle::{LifecycleRule, SmallObjects};
pub use policy::Policy;
pub use quota::{Amount, OpenUploads, Quota, Usage};
pub use tags::{InvalidTag, Tags};

/// The settings of one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BucketSettings {
    /// Its tags.
    #[serde(skip_serializing_if = "Tags::is_empty")]
    pub tags: Tags,
    /// Requests that browsers may send for pages of other origins; the first rule that fits counts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cors: Vec<CorsRule>,
    /// Which callers may do what, in AWS's policy language.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<Policy>,
    /// The policy's text as its owner gave it, if that names somebody by anything but an owner id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_as_given: Option<String>,
    /// Which callers may do what, as a list; without one the owner alone may do anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl: Option<Acl>,
    /// When its objects, versions and uploads have had their time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lifecycle: Vec<LifecycleRule>,
    /// Which small objects the rules leave where they are.
    #[serde(skip_serializing_if = "is_default")]
    pub small_objects: SmallObjects,
    /// Which of the above must not open the bucket to the public.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_access: Option<PublicAccessBlock>,
    /// The owner of objects that others write into it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ownership: Option<Ownership>,
    /// Credentials that may do part of what the owner may, by the operator's word.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub grants: BTreeMap<OwnerId, Rights>,
    /// The class of objects that are written without one.
    #[serde(skip_serializing_if = "is_default")]
    pub class: StorageClass,
    /// How objects are encrypted whose writers do not say it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: Option<DefaultEncryption>,
    /// How much it may hold.
    #[serde(skip_serializing_if = "is_default")]
    pub quota: Quota,
    /// Whether its keys of the key-value API have siblings or one value, fixed at creation.
    #[serde(skip_serializing_if = "KvMode::is_siblings")]
    pub kv: KvMode,
    /// The erasure codes that bodies in it may have. It only grows: how many owners there are of what is kept in a
    /// partition must be known as long as any of it is there.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub codes: BTreeSet<Code>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// How many values a key of the key-value API has. It is fixed at creation, for values of one kind cannot
/// become values of the other without a loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum KvMode {
    /// Concurrent values side by side (Dynamo §4.4): always writable.
    #[default]
    Siblings,
    /// One value, which rounds of ballots decide: linearizable, with compare-and-swap.
    Strong,
}

impl KvMode {
    fn is_siblings(&self) -> bool {
        *self == Self::Siblings
    }
}

/// The owner of objects that others write into a bucket (`ObjectOwnership`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The bucket's owner, always; access control lists have no effect.
    BucketOwnerEnforced,
    /// The bucket's owner if the writer gives it full control, else the writer.
    BucketOwnerPreferred,
    /// The writer: what holds where nothing is set.
    ObjectWriter,
}

/// Settings that must not open a bucket to the public (`PublicAccessBlockConfiguration`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicAccessBlock {
    /// Refuse new access control lists that are public.
    pub block_public_acls: bool,
    /// Act as if groups had no grants in any access control list.
    pub ignore_public_acls: bool,
    /// Refuse new policies that are public.
    pub block_public_policy: bool,
    /// Let a public policy allow something to nobody but the owner.
    pub restrict_public_buckets: bool,
}

/// A change of one setting; an empty or absent value takes it away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettingsChange {
    /// Other tags.
    Tags(Tags),
    /// Other CORS rules.
    Cors(Vec<CorsRule>),
    /// Another policy.
    Policy(Option<Policy>),
    /// Another policy, and its text as its owner gave it.
    PolicyAsGiven(Policy, String),
    /// Another access control list.
    Acl(Option<Acl>),
    /// Another block of public access.
    PublicAccess(Option<PublicAccessBlock>),
    /// Another owner of what others write.
    Ownership(Option<Ownership>),
    /// Other lifecycle rules.
    Lifecycle(Vec<LifecycleRule>, SmallObjects),
    /// Another class of objects that are written without one.
    Class(StorageClass),
    /// Another default encryption.
    Encryption(Option<DefaultEncryption>),
    /// Another quota.
    Quota(Quota),
    /// More rights for a credential.
    Grant(OwnerId, Rights),
    /// Fewer rights for a credential.
    Revoke(OwnerId, Rights),
    /// Bodies may have one more erasure code.
    Code(Code),
}

impl SettingsChange {
    /// Whether releases from before [`facts::KEPT`](crate::membership::facts::KEPT) do not know the setting, and
    /// would drop it when they change another.
    pub(in crate::directory) fn is_new(&self) -> bool {
        match self {
            Self::Class(_) | Self::Encryption(Some(_)) | Self::Code(_) => true,
            Self::Lifecycle(rules, _) => rules.iter().any(LifecycleRule::moves),
            // It can always be lifted.
            Self::Quota(quota) => !quota.is_none(),
            _ => false,
        }
    }

    /// Names the setting if it needs [upgraded members](crate::directory::Directory::require_upgraded_members): an
    /// older node would not enforce it, or would deny every request because it cannot read the policy.
    pub(in crate::directory) fn needs_upgraded_members(&self) -> Option<&'static str> {
        match self {
            Self::Encryption(Some(rule)) if rule.blocks_customer_keys() => Some("blocking SSE-C"),
            Self::Policy(Some(policy)) | Self::PolicyAsGiven(policy, _)
                if policy.has_recent_keys() =>
            {
                Some("a policy with condition keys for object lock or encryption contexts")
            }
            _ => None,
        }
    }
}

impl BucketSettings {
    /// Whether nothing was ever set.
    #[must_use]
    pub fn is_default(settings: &Arc<Self>) -> bool {
        **settings == Self::default()
    }

    /// The same settings but for one.
    #[must_use]
    pub fn changed(&self, change: SettingsChange) -> Self {
        let mut new = self.clone();
        match change {
            SettingsChange::Tags(tags) => new.tags = tags,
            SettingsChange::Cors(rules) => new.cors = rules,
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
            SettingsChange::Grant(to, more) => {
                let rights = new.grants.entry(to).or_default();
                *rights = rights.with(more);
            }
            SettingsChange::Revoke(from, fewer) => {
                let left = new.grants.get(&from).map(|rights| rights.without(fewer));
                match left.filter(|rights| !rights.is_empty()) {
                    Some(left) => drop(new.grants.insert(from, left)),
                    None => drop(new.grants.remove(&from)),
                }
            }
        }
        new
    }

    /// What the operator granted to that owner's credential.
    #[must_use]
    pub fn rights_of(&self, owner: &OwnerId) -> Rights {
        self.grants.get(owner).copied().unwrap_or_default()
    }

    /// Whether access control lists have an effect.
    #[must_use]
    pub fn heeds_acls(&self) -> bool {
        self.ownership != Some(Ownership::BucketOwnerEnforced)
    }

    /// What of public access is blocked.
    #[must_use]
    pub fn blocked(&self) -> PublicAccessBlock {
        self.public_access.unwrap_or_default()
    }

    /// Whether the policy or the access control list is public, as AWS calls it. A block may keep the
    /// public out all the same.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.has_public_list() || self.policy.as_ref().is_some_and(Policy::is_public)
    }

    /// Whether the public is let in.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let restricted = self.blocked().restrict_public_buckets;
        self.has_public_list() || (self.is_public() && !restricted)
    }

    fn has_public_list(&self) -> bool {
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
    use crate::codec::{decode_message, encode_message};

    #[test]
    fn a_change_of_one_setting_leaves_the_others() {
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
    fn a_public_policy_opens_nothing_while_it_is_restricted() {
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
    fn settings_that_were_never_made_take_no_room_and_read_as_none() {
        let bytes = encode_message(&BucketSettings::default()).unwrap();

        assert_eq!(bytes.len(), 1);
        assert_eq!(decode_message::<BucketSettings>(&bytes).unwrap(), BucketSettings::default());
    }
}

//! The entities of a setup file and their fields. A file and the registry are both converted into a
//! [`State`], in which equal settings have equal values.

use std::collections::BTreeMap;

use serde_json::Value;

use super::input::{Input, Problem, join};

/// A kind of entity. An entity refers only to kinds that come before its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Target,
    Bucket,
    Policy,
    Group,
    User,
    Key,
}

/// A target, bucket, policy, group, user or access key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entity {
    pub(super) kind: Kind,
    pub(super) name: String,
}

/// The values of an entity's fields. Null means the default.
pub(super) type Fields = BTreeMap<&'static str, Value>;

/// Entities with their fields.
pub(super) type State = BTreeMap<Entity, Fields>;

/// The places from which a field's value can come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The setup file.
    Literal,
    /// The setup file, a variable or another file.
    Text,
    /// The same as `Text`. The value is hidden if it has credentials, or an HTTP path or query.
    Url,
    /// A variable or another file. The value is always hidden.
    Secret,
}

/// One setting of a kind of entity.
pub(super) struct Field {
    pub(super) name: &'static str,
    pub(super) source: Source,
    /// Whether pruning resets the field when the file no longer has it.
    pub(super) is_pruned: bool,
}

const fn setting(name: &'static str) -> Field {
    Field { name, source: Source::Literal, is_pruned: true }
}

const fn text(name: &'static str) -> Field {
    Field { name, source: Source::Text, is_pruned: true }
}

/// Returns a field that has no default, or that an export omits.
const fn retained(name: &'static str, source: Source) -> Field {
    Field { name, source, is_pruned: false }
}

/// The fields of a bucket, in the order in which they are stored. A policy may grant access, so it
/// follows the settings that protect the objects.
const BUCKET: &[Field] = &[
    retained("level", Source::Literal),
    retained("replicas", Source::Literal),
    retained("kv", Source::Literal),
    retained("versioning", Source::Literal),
    retained("object_lock", Source::Literal),
    setting("encryption"),
    setting("compression"),
    setting("class"),
    setting("quota"),
    setting("rate_limits"),
    setting("tags"),
    setting("ownership"),
    setting("website"),
    setting("lifecycle"),
    setting("cors"),
    setting("notifications"),
    setting("replication"),
    setting("block_public_access"),
    text("policy"),
];

const TARGET: &[Field] = &[
    retained("url", Source::Url),
    retained("bucket", Source::Literal),
    setting("region"),
    retained("access_key_id", Source::Text),
    retained("secret_access_key", Source::Secret),
    retained("session_token", Source::Secret),
    retained("auth_token", Source::Secret),
    retained("proxy", Source::Url),
    text("ca_pem"),
    setting("allow"),
    setting("format"),
    setting("backlog_limit"),
    setting("overflow"),
    setting("read_only"),
    setting("credentials_file"),
    setting("profile"),
    setting("web_identity_token_file"),
    setting("role_arn"),
    retained("sts_url", Source::Url),
    setting("disabled"),
];

const POLICY: &[Field] = &[retained("document", Source::Text)];

/// The fields of a user. A group has all but the first.
const USER: &[Field] = &[
    setting("groups"),
    setting("policies"),
    setting("buckets"),
    setting("inline_policies"),
    setting("tags"),
    setting("disabled"),
];

const KEY: &[Field] = &[
    retained("user", Source::Literal),
    retained("secret", Source::Secret),
    text("policy"),
    setting("expires"),
    setting("name"),
    setting("description"),
    setting("disabled"),
];

impl Kind {
    pub(super) const ALL: [Self; 6] =
        [Self::Target, Self::Bucket, Self::Policy, Self::Group, Self::User, Self::Key];

    /// Returns the name of the table that declares entities of this kind.
    pub(super) const fn section(self) -> &'static str {
        match self {
            Self::Target => "targets",
            Self::Bucket => "buckets",
            Self::Policy => "policies",
            Self::Group => "groups",
            Self::User => "users",
            Self::Key => "keys",
        }
    }

    pub(super) fn fields(self) -> &'static [Field] {
        match self {
            Self::Target => TARGET,
            Self::Bucket => BUCKET,
            Self::Policy => POLICY,
            Self::Group => &USER[1..],
            Self::User => USER,
            Self::Key => KEY,
        }
    }

    pub(super) fn field(self, name: &str) -> Option<&'static Field> {
        self.fields().iter().find(|field| field.name == name)
    }

    pub(super) fn named(self, name: &str) -> Entity {
        Entity { kind: self, name: name.to_owned() }
    }
}

impl Entity {
    /// Returns the path of a field, or of the entity itself if `field` is empty.
    pub(super) fn path(&self, field: &str) -> String {
        let path = join(self.kind.section(), &self.name);
        if field.is_empty() { path } else { join(&path, field) }
    }

    pub(super) fn problem(&self, field: &str, message: impl ToString) -> Problem {
        Problem { path: self.path(field), message: message.to_string() }
    }

    pub(super) fn input<'a>(&self, field: &str, value: &'a Value) -> Input<'a> {
        Input { value, path: self.path(field) }
    }
}

//! The settings of one bucket, which can be read and changed by the names of a setup file.

use serde_json::{Value, json};

use quorate_cluster::tables::Level;
use quorate_registry::settings::{
    BlockedEncryption, BucketSettings, DefaultEncryption, DefaultKey, KvMode, NotificationRule,
    Policy, PublicAccessBlock, Quota, RateLimits, RateLimitsChange, ReplicationRule, StorageClass,
    Tags,
};
use quorate_registry::{
    BucketName, CompressionMode, LockRule, MAX_REPLICATION_FACTOR, RetentionMode, RetentionPeriod,
    Versioning,
};

use super::input::{Input, Parsed, size, table, unless};
use super::policies::{compact, policy_text};
use super::rules::{self, default_id, tags_value, target_of};
use super::schema::Entity;

/// The replication factor of a bucket whose creator names none.
pub(super) const DEFAULT_REPLICAS: u8 = 3;

const BLOCKS: [&str; 4] =
    ["block_public_acls", "ignore_public_acls", "block_public_policy", "restrict_public_buckets"];

/// Everything about a bucket that a setup file can declare.
#[derive(Clone)]
pub(super) struct BucketState {
    pub(super) name: BucketName,
    pub(super) level: Level,
    pub(super) replicas: u8,
    pub(super) versioning: Versioning,
    pub(super) lock: Option<LockRule>,
    pub(super) compression: CompressionMode,
    /// The remaining settings. Its policy and subscriptions are not used.
    pub(super) settings: BucketSettings,
    /// The text of the policy, before its principals are resolved.
    pub(super) policy: Option<String>,
    pub(super) notifications: Vec<NotificationRule>,
    pub(super) replication: Vec<ReplicationRule>,
}

fn numbered<T>(rules: &[T], value: fn(&T, usize) -> Value) -> Value {
    rules.iter().zip(1..).map(|(rule, number)| value(rule, number)).collect()
}

impl BucketState {
    /// Returns the state of a new bucket, or an error if its name is invalid.
    pub(super) fn new(entity: &Entity) -> Parsed<Self> {
        Ok(Self {
            name: entity.name.parse::<BucketName>().map_err(|error| entity.problem("", error))?,
            level: Level::Strong,
            replicas: DEFAULT_REPLICAS,
            versioning: Versioning::Never,
            lock: None,
            compression: CompressionMode::Off,
            settings: BucketSettings::default(),
            policy: None,
            notifications: Vec::new(),
            replication: Vec::new(),
        })
    }

    /// Returns the names of the targets that the rules use.
    pub(super) fn targets(&self) -> Vec<String> {
        let arns = self
            .notifications
            .iter()
            .map(|it| &it.arn)
            .chain(self.replication.iter().map(|it| &it.arn));
        arns.map(|arn| target_of(arn).to_owned()).collect()
    }

    pub(super) fn set(&mut self, field: &str, input: &Input<'_>) -> Parsed<()> {
        let settings = &mut self.settings;
        match field {
            "level" => self.level = input.parse()?,
            "replicas" => self.replicas = read_replicas(input)?,
            "kv" => settings.kv = input.variant()?.unwrap_or_default(),
            "versioning" => self.versioning = read_versioning(input)?,
            "object_lock" => self.lock = read_lock(input)?,
            "encryption" => settings.encryption = read_encryption(input)?,
            "compression" if input.value == true => self.compression = CompressionMode::On,
            "compression" => self.compression = input.variant()?.unwrap_or_default(),
            "class" if input.is_absent() => settings.class = StorageClass::Standard,
            "class" => settings.class = input.parse()?,
            "quota" => settings.quota = read_quota(input)?,
            "rate_limits" => settings.rate_limits = read_rate_limits(input)?,
            "tags" => {
                settings.tags =
                    Tags::new(input.pairs()?, Tags::BUCKET_MAX).map_err(|it| input.problem(it))?
            }
            "ownership" => settings.ownership = input.variant()?,
            "website" => settings.website = rules::read_website(input)?,
            "lifecycle" => settings.lifecycle = rules::read_lifecycle(input)?,
            "cors" => settings.cors = rules::read_cors(input)?,
            "notifications" => self.notifications = read_notifications(input)?,
            "replication" => self.replication = rules::read_replication(input)?,
            "block_public_access" => settings.public_access = read_block(input)?,
            _ if input.is_off() => self.policy = None,
            _ => {
                let text = policy_text(input)?;
                Policy::parse(&text, self.name.as_str()).map_err(|error| input.problem(error))?;
                self.policy = Some(text);
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, field: &str) -> Value {
        let settings = &self.settings;
        match field {
            "level" => self.level.to_string().into(),
            "replicas" => self.replicas.into(),
            "kv" => (settings.kv == KvMode::Strong).then_some("strong").into(),
            "versioning" if self.versioning == Versioning::Suspended => "suspended".into(),
            "versioning" => (self.versioning == Versioning::Enabled).into(),
            "object_lock" => self.lock.map(lock_value).into(),
            "encryption" => settings.encryption.as_ref().map(encryption_value).into(),
            "compression" if self.compression == CompressionMode::All => "all".into(),
            "compression" => (self.compression == CompressionMode::On).into(),
            "class" => unless(settings.class.name(), StorageClass::Standard.name()),
            "quota" if settings.quota.objects.is_none() => size(settings.quota.bytes),
            "quota" => table(vec![
                ("size", size(settings.quota.bytes)),
                ("objects", settings.quota.objects.into()),
            ]),
            "rate_limits" => rate_limits_value(settings.rate_limits),
            "tags" => tags_value(&settings.tags),
            "ownership" => json!(settings.ownership),
            "website" => settings.website.as_ref().map(rules::website_value).into(),
            "lifecycle" => numbered(&settings.lifecycle, rules::lifecycle_value),
            "cors" => settings.cors.iter().map(rules::cors_value).collect(),
            "notifications" => numbered(&self.notifications, notification_value),
            "replication" => numbered(&self.replication, rules::replication_value),
            "block_public_access" => block_value(settings.public_access.unwrap_or_default()),
            _ => self.policy.as_deref().map(compact).into(),
        }
    }
}

fn read_replicas(input: &Input<'_>) -> Parsed<u8> {
    let replicas = input.number()?.and_then(|it| u8::try_from(it).ok());
    let replicas = replicas.filter(|it| (1..=MAX_REPLICATION_FACTOR).contains(it));
    replicas.ok_or_else(|| input.problem(format!("expected 1 to {MAX_REPLICATION_FACTOR}")))
}

fn read_versioning(input: &Input<'_>) -> Parsed<Versioning> {
    match (input.value, input.value.as_str().map(str::to_ascii_lowercase).as_deref()) {
        (Value::Null | Value::Bool(false), _) => Ok(Versioning::Never),
        (Value::Bool(true), _) | (_, Some("enabled")) => Ok(Versioning::Enabled),
        (_, Some("suspended")) => Ok(Versioning::Suspended),
        _ => Err(input.problem("expected true, false or \"suspended\"")),
    }
}

fn read_lock(input: &Input<'_>) -> Parsed<Option<LockRule>> {
    if input.is_off() || input.value == true {
        return Ok((input.value == true).then(LockRule::default));
    }
    input.only(&["mode", "days", "years"])?;
    let mode = match input.get("mode").text()?.to_ascii_uppercase().as_str() {
        "GOVERNANCE" => RetentionMode::Governance,
        "COMPLIANCE" => RetentionMode::Compliance,
        _ => return Err(input.get("mode").problem("expected \"governance\" or \"compliance\"")),
    };
    let count = |key| input.get(key).number().map(|it| it.map(u64::cast_signed));
    let period = input.checked(RetentionPeriod::new(count("days")?, count("years")?))?;
    Ok(Some(LockRule { default: Some((mode, period)) }))
}

fn lock_value(rule: LockRule) -> Value {
    let Some((mode, period)) = rule.default else { return true.into() };
    let mode = if mode == RetentionMode::Compliance { "compliance" } else { "governance" };
    match period {
        RetentionPeriod::Days(days) => json!({ "days": days, "mode": mode }),
        RetentionPeriod::Years(years) => json!({ "mode": mode, "years": years }),
    }
}

fn read_encryption(input: &Input<'_>) -> Parsed<Option<DefaultEncryption>> {
    if input.is_off() {
        return Ok(None);
    }
    if input.value != true {
        let known = input.only(&["kms_key", "bucket_key", "block_sse_c"]);
        let expected = || input.problem("expected true for SSE-S3, or { kms_key = \"NAME\" }");
        known.map_err(|problem| if input.value.is_object() { problem } else { expected() })?;
    }
    let key = input.get("kms_key");
    let under = match key.text()? {
        _ if key.is_absent() => DefaultKey::Cluster,
        name => DefaultKey::Named(Some(name.to_owned()).filter(|it| !it.is_empty())),
    };
    let blocked = input.get("block_sse_c").flag()?.then_some(BlockedEncryption::CustomerKeys);
    Ok(Some(DefaultEncryption { under, bucket_key: input.get("bucket_key").flag()?, blocked }))
}

fn encryption_value(rule: &DefaultEncryption) -> Value {
    let key = match &rule.under {
        DefaultKey::Cluster => Value::Null,
        DefaultKey::Named(name) => name.clone().unwrap_or_default().into(),
    };
    let blocks = rule.blocks_customer_keys().into();
    let value = table(vec![
        ("kms_key", key),
        ("bucket_key", rule.bucket_key.into()),
        ("block_sse_c", blocks),
    ]);
    if value == json!({}) { true.into() } else { value }
}

/// Treats a limit of zero as no limit, as the commands do.
fn limit(value: Option<u64>) -> Option<u64> {
    value.filter(|it| *it > 0)
}

fn read_quota(input: &Input<'_>) -> Parsed<Quota> {
    if !input.value.is_object() {
        let bytes = if input.is_off() { None } else { limit(input.size()?) };
        return Ok(Quota { bytes, objects: None });
    }
    input.only(&["size", "objects"])?;
    Ok(Quota {
        bytes: limit(input.get("size").size()?),
        objects: limit(input.get("objects").number()?),
    })
}

/// Returns the change that replaces all limits.
pub(super) fn replacing(limits: RateLimits) -> RateLimitsChange {
    let RateLimits { reads, writes, lists, read_bytes, write_bytes } = limits;
    let [reads, writes, lists, read_bytes, write_bytes] =
        [reads, writes, lists, read_bytes, write_bytes].map(|it| it.or(Some(0)));
    RateLimitsChange { reads, writes, lists, read_bytes, write_bytes }
}

fn read_rate_limits(input: &Input<'_>) -> Parsed<RateLimits> {
    if input.is_off() {
        return Ok(RateLimits::default());
    }
    input.only(&["reads", "writes", "lists", "read_bytes", "write_bytes"])?;
    let limits = RateLimits {
        reads: limit(input.get("reads").number()?),
        writes: limit(input.get("writes").number()?),
        lists: limit(input.get("lists").number()?),
        read_bytes: limit(input.get("read_bytes").size()?),
        write_bytes: limit(input.get("write_bytes").size()?),
    };
    replacing(limits).validate().map(|()| limits).map_err(|error| input.problem(error))
}

fn rate_limits_value(limits: RateLimits) -> Value {
    table(vec![
        ("reads", limits.reads.into()),
        ("writes", limits.writes.into()),
        ("lists", limits.lists.into()),
        ("read_bytes", size(limits.read_bytes)),
        ("write_bytes", size(limits.write_bytes)),
    ])
}

fn read_block(input: &Input<'_>) -> Parsed<Option<PublicAccessBlock>> {
    let is_table = input.value.is_object();
    if is_table {
        input.only(&BLOCKS)?;
    }
    let flag = |index: usize| if is_table { input.get(BLOCKS[index]).flag() } else { input.flag() };
    let block = PublicAccessBlock {
        block_public_acls: flag(0)?,
        ignore_public_acls: flag(1)?,
        block_public_policy: flag(2)?,
        restrict_public_buckets: flag(3)?,
    };
    Ok(Some(block).filter(|it| *it != PublicAccessBlock::default()))
}

fn block_value(block: PublicAccessBlock) -> Value {
    let flags = [
        block.block_public_acls,
        block.ignore_public_acls,
        block.block_public_policy,
        block.restrict_public_buckets,
    ];
    if flags == [true; 4] {
        true.into()
    } else {
        table(BLOCKS.into_iter().zip(flags.map(Value::from)).collect())
    }
}

fn read_notification(input: &Input<'_>, position: u16) -> Parsed<NotificationRule> {
    input.only(&["target", "events", "prefix", "suffix", "id"])?;
    let id = Some(input.get("id").text()?.to_owned()).filter(|it| !it.is_empty());
    let rule = NotificationRule {
        id: id.unwrap_or_else(|| default_id(usize::from(position) + 1)),
        arn: format!("arn:aws:sqs:::{}", input.get("target").required()?),
        events: input.get("events").texts()?,
        prefix: input.get("prefix").text()?.to_owned(),
        suffix: input.get("suffix").text()?.to_owned(),
        position,
        ..NotificationRule::default()
    };
    Ok(rule.taken_literally())
}

fn read_notifications(input: &Input<'_>) -> Parsed<Vec<NotificationRule>> {
    let (items, mut rules) = (input.items()?, Vec::<NotificationRule>::new());
    input.checked(NotificationRule::check_count(items.len()))?;
    for (input, position) in items.iter().zip(0..) {
        let rule = read_notification(input, position)?;
        input.checked(rule.validate(&rules))?;
        if rules.iter().any(|other| other.arn == rule.arn && other.overlaps(&rule)) {
            return Err(
                input.problem("an earlier rule sends some of these events to the same target")
            );
        }
        rules.push(rule);
    }
    Ok(rules)
}

fn notification_value(rule: &NotificationRule, number: usize) -> Value {
    table(vec![
        ("target", target_of(&rule.arn).into()),
        ("events", rule.events.clone().into()),
        ("prefix", unless(&rule.prefix, "")),
        ("suffix", unless(&rule.suffix, "")),
        ("id", unless(&rule.id, &default_id(number))),
    ])
}

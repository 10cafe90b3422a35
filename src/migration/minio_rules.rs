//! The consequence of losing each of MinIO's settings, and its replacement. A stored key has the name
//! of its variable, so one rule serves both. A name that no rule knows is a loss.

use quorate_base::types::trim_value;
use quorate_sync::bucket_import::migration::LossKind;

const ACCESS: Option<LossKind> = Some(LossKind::Access);
const SETTING: Option<LossKind> = Some(LossKind::Settings);
const HARMLESS: Option<LossKind> = None;
const NO_EQUIVALENT: &str = "Quorate has no equivalent";

/// The starts of [short names](short_name), with the kind of their loss and the remedy. The first match
/// applies.
#[rustfmt::skip]
const RULES: &[(&[&str], Option<LossKind>, &str)] = &[
    (&["API_ROOT_ACCESS"], ACCESS, "the root credential works again, so give it a long random secret, and review its service accounts"),
    (&["CREDENTIALS_"], ACCESS, "set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD"),
    (&["POLICY_", "IAM_"], ACCESS, "no external authorizer is consulted, so express its rules as IAM policies"),
    (&["IDENTITY_LDAP_"], ACCESS, "configure the [ldap] section"),
    (&["IDENTITY_OPENID_"], ACCESS, "configure an OpenID Connect provider in the [oidc] section"),
    (&["IDENTITY_"], ACCESS, "give its clients access keys, or configure the [oidc] section"),
    (&["STS_DURATION"], ACCESS, "set the maximum session duration of each role"),
    (&["BROWSER_SESSION_"], ACCESS, "a console session ends after 30 idle minutes or 12 hours"),
    (&["BROWSER_HSTS_"], ACCESS, "let a proxy in front of the console send Strict-Transport-Security"),
    (&["API_SECURE_CIPHERS"], ACCESS, "let a proxy terminate TLS for clients that need weak ciphers"),
    (&["LAMBDA_"], ACCESS, "Quorate transforms no objects, so review who may read the originals"),
    (&["_SCANNER"], ACCESS, "lifecycle rules that MinIO did not apply take effect after the finish, so review them"),
    (&["NTP_SERVER"], ACCESS, "object lock uses the clocks of the servers, so synchronize them"),
    (&["AUDIT_WEBHOOK_QUEUE_DIR"], ACCESS, "let MinIO deliver its queue first, and set audit.file to keep the lines that the webhook misses"),
    (&["AUDIT_"], ACCESS, "set audit.webhook_url or audit.file"),
    (&["KMS_", "SSE_"], ACCESS, "Quorate protects its encryption keys with QUORATE_CLUSTER__SECRET, or stores them in Vault (QUORATE_VAULT__URL)"),
    (&["WORM"], ACCESS, "create buckets with object lock instead"),
    (&["ETCD_", "DNS_WEBHOOK_"], ACCESS, "Quorate does not federate buckets, and reads no identities from etcd"),
    (&["CONFIG"], ACCESS, "Quorate reads its own configuration file, from QUORATE_CONFIG"),
    (&["OPTS"], ACCESS, "pass the flags to 'quorate server', and remove the variable"),
    (&["ADDRESS", "INTERFACE"], ACCESS, "set s3.listen"),
    (&["CERT_PASSWD"], ACCESS, "set s3.tls_key to a key without a password"),
    (&["API_CORS_ALLOW_ORIGIN"], SETTING, "list origins such as https://*.example.org in s3.cors_origins"),
    (&["API_STALE_UPLOADS_EXPIRY"], SETTING, "set s3.abort_uploads_after to a duration such as 24h"),
    (&["API_OBJECT_MAX_VERSIONS", "_OBJECT_MAX_VERSIONS"], SETTING, "run 'mc ilm rule add --noncurrent-expire-newer NUMBER' for each bucket"),
    (&["STORAGE_CLASS_", "ERASURE_SET_"], SETTING, "Quorate stores replicas or erasure-coded fragments on different nodes, as QUORATE_CLASSES__STANDARD specifies"),
    (&["REGION", "SITE_REGION"], SETTING, "set s3.region; otherwise, every region is accepted"),
    (&["SITE_REPLICATION"], SETTING, "join the clusters with 'quorate site'"),
    (&["NOTIFY_WEBHOOK_QUEUE_DIR"], SETTING, "let MinIO deliver its queue first; Quorate stores new events with their writes"),
    (&["NOTIFY_"], SETTING, "add a webhook, Kafka, NATS or AMQP target with 'quorate target add'"),
    (&["LOG"], SETTING, "collect the output of the process, and set log.format and log.filter"),
    (&["ROOTDRIVE_", "ROOTDISK_"], SETTING, "Quorate recognizes an unmounted disk by its missing identity file, not by its size"),
    (&["PROMETHEUS_"], HARMLESS, "scrape /metrics at admin.listen"),
    (&["COMPRESS"], HARMLESS, "run 'quorate bucket set NAME --compression on' to compress a bucket"),
    (&["API_STALE_UPLOADS_CLEANUP"], HARMLESS, "remove the setting; uploads are checked every six hours"),
    (&["API_REQUESTS_MAX"], HARMLESS, "set limits.requests"),
    (&["API_REQUESTS_DEADLINE", "API_CLUSTER_DEADLINE"], HARMLESS, "set limits.request_deadline"),
    (&["API_DELETE_CLEANUP", "DELETE_CLEANUP"], HARMLESS, "set store.read_grace"),
    (&["API_SYNC_EVENTS"], HARMLESS, "remove the setting; an event is always stored together with its write"),
    (&["BROWSER", "CONSOLE_"], HARMLESS, "the console is served at admin.listen and console.tls_listen"),
    (&["SERVER_URL", "PUBLIC_IPS"], HARMLESS, "set s3.root_domains, and s3.trusted_proxies behind a proxy"),
    (&["SCANNER", "CRAWLER_", "HEAL_"], HARMLESS, "set store.scrub_interval and repair.fetch_rate"),
    (&["MEMLIMIT"], HARMLESS, "set limits.memory"),
    (&["CACHE"], HARMLESS, "set limits.read_cache"),
    (&["SHUTDOWN_TIMEOUT"], HARMLESS, "set node.stop_timeout"),
    (&["UPDATE", "CALLHOME_", "SUBNET_"], HARMLESS, "remove the setting; Quorate never contacts a vendor"),
    (&["API_LIST_QUORUM", "API_REPLICATION_", "API_EXTEND_LIST", "CI_CD", "SITE_NAME", "_SERVER_LOCAL"], HARMLESS, NO_EQUIVALENT),
];

/// Parts of the names that only tune or describe something, in the subsystems without targets.
#[rustfmt::skip]
const TUNING: [&str; 12] = [
    "_BUF_SIZE", "_COMMENT", "_DEADLINE", "_DMA", "_IDLE_", "_INLINE_BLOCK", "_INTERVAL", "_ODIRECT",
    "_OPTIMIZE", "_TIMEOUT", "_TTL", "_WORKERS",
];

/// The starts of the subsystems with targets, whose variables have the form `SUBSYSTEM_KIND_KEY_TARGET`.
#[rustfmt::skip]
const TARGETED: [&str; 7] = [
    "AUDIT_KAFKA_", "AUDIT_LOGGER_", "AUDIT_WEBHOOK_", "IDENTITY_OPENID_", "LAMBDA_WEBHOOK_", "LOGGER_", "NOTIFY_",
];
/// The starts of the keys that only tune or describe a target.
const TARGET_TUNING: [&str; 7] =
    ["BATCH_", "COMMENT", "HTTP_TIMEOUT", "MAX_RETRY", "QUEUE_LIMIT", "QUEUE_SIZE", "RETRY_"];

/// MinIO's defaults other than `off`, in the releases since 2020, by name after `MINIO_`.
const DEFAULTS: [(&str, &[&str]); 13] = [
    ("ADDRESS", &[":9000", "0.0.0.0:9000"]),
    ("API_OBJECT_MAX_VERSIONS", &["9223372036854775807", "10000"]),
    ("API_STALE_UPLOADS_EXPIRY", &["24h"]),
    ("CREDENTIALS_ACCESS_KEY", &["minioadmin"]),
    ("CREDENTIALS_SECRET_KEY", &["minioadmin"]),
    ("ETCD_COREDNS_PATH", &["/skydns"]),
    ("IDENTITY_LDAP_STS_EXPIRY", &["1h"]),
    ("IDENTITY_OPENID_CLAIM_NAME", &["policy"]),
    ("KMS_VAULT_AUTH_TYPE", &["approle"]),
    ("REGION", &["us-east-1"]),
    ("REGION_NAME", &["us-east-1"]),
    ("SITE_REGION", &["us-east-1"]),
    ("STORAGE_CLASS_RRS", &["EC:1", "EC:2"]),
];

/// Parses a Boolean as MinIO does.
#[must_use]
pub fn parse_switch(value: &str) -> Option<bool> {
    match trim_value(value).to_ascii_lowercase().as_str() {
        "on" | "true" | "t" | "1" | "enabled" => Some(true),
        "off" | "false" | "f" | "0" | "disabled" => Some(false),
        _ => None,
    }
}

/// Returns whether a value asks for more than the absence of its feature. `EC:0` asks for no redundancy.
#[must_use]
pub fn requests_feature(variable: &str, value: &str) -> bool {
    match variable {
        // MinIO turns these off for every other value, even for `true`.
        "MINIO_API_ROOT_ACCESS" | "MINIO_API_SECURE_CIPHERS" | "_MINIO_SCANNER" => {
            trim_value(value) != "on"
        }
        _ => parse_switch(value) != Some(false) && trim_value(value) != "EC:0",
    }
}

/// Returns the name of a variable after `MINIO_`. That of an internal one, which starts with `_MINIO_`,
/// keeps an underscore.
fn short_name(variable: &str) -> Option<&str> {
    let internal = || variable.strip_prefix("_MINIO").filter(|it| it.starts_with('_'));
    variable.strip_prefix("MINIO_").or_else(internal)
}

/// Returns whether a variable belongs to MinIO.
#[must_use]
pub fn is_minio_variable(variable: &str) -> bool {
    short_name(variable).is_some()
}

fn rule_of(variable: &str) -> (Option<LossKind>, &'static str) {
    let name = short_name(variable).unwrap_or(variable);
    let found = RULES.iter().find(|(starts, ..)| starts.iter().any(|it| name.starts_with(it)));
    found.map_or((SETTING, NO_EQUIVALENT), |(_, kind, remedy)| (*kind, remedy))
}

/// Returns the advice for one of MinIO's variables that Quorate does not apply.
#[must_use]
pub fn minio_remedy(variable: &str) -> &'static str {
    rule_of(variable).1
}

/// Returns whether a name after `MINIO_` only tunes or describes something.
fn is_incidental(name: &str, value: &str) -> bool {
    // The name of a target can be anything, so only the key before it counts.
    if TARGETED.iter().any(|it| name.starts_with(it)) {
        let key = name.splitn(3, '_').nth(2).unwrap_or_default();
        return TARGET_TUNING.iter().any(|it| key.starts_with(it));
    }
    let words = format!("_{name}");
    let has = |parts: &[&str]| parts.iter().any(|it| words.contains(it));
    // Kubernetes describes each service whose name starts with minio.
    let is_service = has(&["_SERVICE_HOST", "_SERVICE_PORT"])
        || has(&["_PORT"]) && (has(&["_TCP"]) || value.starts_with("tcp://"));
    is_service || has(&TUNING) && !has(&["_ENABLE", "_URL"])
}

/// Returns what is lost if Quorate does not apply a setting, or `None` if that is harmless.
pub(super) fn loss_of(variable: &str, value: &str) -> Option<LossKind> {
    let (name, value) = (short_name(variable)?, trim_value(value));
    let is_default = DEFAULTS.iter().any(|(it, values)| *it == name && values.contains(&value));
    let mut flags = value.split_whitespace().filter(|it| it.starts_with('-'));
    let is_console_flag = name == "OPTS" && flags.all(|it| it.starts_with("--console-address"));
    let is_harmless = is_default || is_console_flag || is_incidental(name, value);
    rule_of(variable).0.filter(|_| requests_feature(variable, value) && !is_harmless)
}

//! MinIO's server settings that affect neither storage nor access. Each is either translated or
//! reported with a remedy.

use quorate_base::types::{parse_duration, trim_value};

use super::values::is_origin_pattern;

const CORS_ORIGINS: &str = "MINIO_API_CORS_ALLOW_ORIGIN";
/// The equivalent of MinIO's `*`, which allows requests with credentials. In `s3.cors_origins`, as in
/// Amazon S3, every pattern allows them except for a sole asterisk.
const ANY_ORIGIN: &str = "**";
const UPLOAD_EXPIRY: &str = "MINIO_API_STALE_UPLOADS_EXPIRY";

/// The prefixes of ignored variables after `MINIO_`, with their remedy. The first match applies.
const REMEDIES: &[(&[&str], &str)] = &[
    (&["API_CORS_ALLOW_ORIGIN"], "list origins such as https://*.example.org in s3.cors_origins"),
    (&["API_STALE_UPLOADS_EXPIRY"], "set s3.abort_uploads_after to a duration such as 24h"),
    (&["API_STALE_UPLOADS_CLEANUP"], "remove the setting; uploads are checked every six hours"),
    (&["API_REQUESTS_MAX"], "set limits.requests"),
    (&["API_REQUESTS_DEADLINE", "API_CLUSTER_DEADLINE"], "set limits.request_deadline"),
    (
        &["API_OBJECT_MAX_VERSIONS"],
        "run 'mc ilm rule add --noncurrent-expire-newer NUMBER' for each bucket",
    ),
    (&["API_DELETE_CLEANUP", "DELETE_CLEANUP"], "set store.read_grace"),
    (&["API_SYNC_EVENTS"], "remove the setting; an event is always stored together with its write"),
    (&["REGION", "SITE_REGION"], "set s3.region; otherwise, every region is accepted"),
    (&["ADDRESS", "INTERFACE"], "set s3.listen"),
    (&["OPTS"], "pass the flags to 'quorate server'"),
    (&["BROWSER", "CONSOLE_"], "the console is served at admin.listen and console.tls_listen"),
    (&["SERVER_URL", "PUBLIC_IPS"], "set s3.root_domains, and s3.trusted_proxies behind a proxy"),
    (&["CERT_PASSWD"], "set s3.tls_key to a key without a password"),
    (&["IDENTITY_LDAP_"], "configure the [ldap] section"),
    (&["IDENTITY_"], "configure an OpenID Connect provider in the [oidc] section"),
    (&["NOTIFY_"], "add a webhook, Kafka, NATS or AMQP target with 'quorate target add'"),
    (&["AUDIT_"], "set audit.webhook_url or audit.file"),
    (&["LOG"], "collect the output of the process, and set log.format and log.filter"),
    (&["PROMETHEUS_"], "scrape /metrics at admin.listen"),
    (&["COMPRESS"], "run 'quorate bucket set NAME --compression on' to compress a bucket"),
    (&["SCANNER", "CRAWLER_", "HEAL_"], "set store.scrub_interval and repair.fetch_rate"),
    (&["MEMLIMIT"], "set limits.memory"),
    (&["CACHE"], "set limits.read_cache"),
    (&["SHUTDOWN_TIMEOUT"], "set node.stop_timeout"),
    (&["UPDATE", "CALLHOME_", "SUBNET_"], "remove the setting; Quorate never contacts a vendor"),
];

/// Returns whether the variable is translated if its value is valid.
pub(super) fn is_supported(name: &str) -> bool {
    matches!(name, CORS_ORIGINS | UPLOAD_EXPIRY)
}

/// Returns the equivalent Quorate variable and its value, unless the node would reject that value.
pub(super) fn translate(name: &str, value: &str) -> Option<(String, String)> {
    let value = trim_value(value);
    let is_list =
        || !value.starts_with('[') && value.split(',').map(str::trim).all(is_origin_pattern);
    // A number without a unit is invalid in MinIO, and would mean seconds here.
    let is_duration = || value.ends_with(char::is_alphabetic) && parse_duration(value).is_ok();
    let (variable, value) = match name {
        CORS_ORIGINS if is_list() => {
            let origins = value.split(',').map(|it| if it.trim() == "*" { ANY_ORIGIN } else { it });
            ("QUORATE_S3__CORS_ORIGINS", origins.collect::<Vec<_>>().join(","))
        }
        UPLOAD_EXPIRY if is_duration() => ("QUORATE_S3__ABORT_UPLOADS_AFTER", value.to_owned()),
        _ => return None,
    };
    Some((variable.to_owned(), value))
}

/// Returns the advice for an ignored variable.
pub(super) fn remedy(name: &str) -> &'static str {
    let name = name.strip_prefix("MINIO_").unwrap_or(name);
    let found =
        REMEDIES.iter().find(|(prefixes, _)| prefixes.iter().any(|it| name.starts_with(*it)));
    found.map_or("remove the setting, which has no equivalent", |(_, remedy)| *remedy)
}

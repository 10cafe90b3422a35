//! Tests of configuration loading and validation, including the error messages.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::keys::{keys_of, sections};
use super::{Admin, Config, ConfigError, LogFormat, Secret};
use quorate_base::types::ByteCount;
use quorate_cluster::tables::Level;

const DOCUMENTED: &str = include_str!("../../../config/quorate.toml");

fn write_config(text: &str) -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quorate.toml");
    std::fs::write(&path, text).unwrap();
    (directory, path)
}

fn load(text: &str, environment: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let (_directory, path) = write_config(text);
    let environment = environment.iter().map(|(key, value)| ((*key).into(), (*value).into()));
    Config::load(Some(&path), environment)
}

fn valid_config() -> Config {
    let mut config = Config::default();
    config.node.name = "n1".to_owned();
    config.cluster.secret = Some(Secret::new("0123456789abcdef"));
    config.admin.token = Some(Secret::new("0123456789abcdef"));
    config.peer.advertise = Some("n1:9002".parse().unwrap());
    config
}

#[test]
fn bulk_tcp_is_used_unless_disabled_or_the_port_is_taken() {
    let uses_tcp = |variable| load("", &[variable]).unwrap().allows_bulk_tcp();

    assert!(uses_tcp(("QUORATE_PEER__LISTEN", "0.0.0.0:9012")));
    assert!(!uses_tcp(("QUORATE_PEER__LISTEN", "127.0.0.1:9000")));
    assert!(!uses_tcp(("QUORATE_PEER__TCP", "false")));
}

#[test]
fn a_tiny_duration_does_not_disable_a_setting() {
    let out_after = |value| load("", &[("QUORATE_REPAIR__OUT_AFTER", value)]);

    assert!(out_after("0").is_ok());
    for value in ["500us", "0.5ms", "0.0005"] {
        assert!(out_after(value).unwrap_err().to_string().contains("too short"), "{value}");
    }
}

#[test]
fn sample_file_matches_the_defaults() {
    let sample = load(DOCUMENTED, &[]).unwrap();

    assert_eq!(sample, Config { unset: sample.unset, ..Config::default() });
}

#[test]
fn every_key_is_documented() {
    let mut section = "";
    let mut found = Vec::new();
    for line in DOCUMENTED.lines() {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
        }
        let line = line.trim_start_matches("# required: ").trim_start_matches("# ");
        if let Some((key, _)) = line.split_once(" = ") {
            found.push((section, key));
        }
    }
    for section in sections() {
        for key in keys_of(section).unwrap() {
            assert!(found.contains(&(section, key)), "[{section}] {key} is not documented");
        }
    }
}

#[test]
fn ignored_headers_come_from_the_file_or_from_a_variable() {
    let (_directory, path) = write_config("[s3]\nregion = 'eu'\nignored_headers = [' X-Amz-A ']");
    let names = |value: Option<&str>| {
        let variable = value.map(|it| ("QUORATE_S3__IGNORED_HEADERS".to_owned(), it.to_owned()));
        let loaded = Config::load(Some(&path), variable.into_iter()).unwrap();
        assert_eq!(loaded.s3.region.as_deref(), Some("eu"));
        let names = loaded.s3.ignored_headers;
        names.iter().map(|name| name.as_str().to_owned()).collect::<Vec<_>>()
    };

    assert_eq!(names(None), ["x-amz-a"]);
    assert_eq!(names(Some(" x-amz-b , X-AMZ-C,")), ["x-amz-b", "x-amz-c"]);
    assert!(names(Some("")).is_empty());
}

#[test]
fn a_header_that_cannot_be_ignored_is_reported_with_its_origin() {
    let text = load("[s3]\nignored_headers = ['x-amz-mfa']", &[]).unwrap_err().to_string();
    assert!(text.contains("quorate.toml:2: cannot ignore 'x-amz-mfa'"), "{text}");

    let text = load("", &[("QUORATE_S3__IGNORED_HEADERS", "x-amz-acl")]).unwrap_err().to_string();
    assert!(text.starts_with("QUORATE_S3__IGNORED_HEADERS: cannot ignore"), "{text}");
}

#[test]
fn the_required_keys_are_enough() {
    valid_config().check().unwrap();
}

#[test]
fn default_config_reports_every_missing_key() {
    let error = Config::default().check().unwrap_err().to_string();

    for key in ["node.name", "cluster.secret", "admin.token"] {
        assert!(error.contains(key), "{error}");
    }
}

#[test]
fn unknown_key_is_rejected_with_its_line_and_a_suggestion() {
    let error = load("[s3]\nregion = \"eu\"\nlistn = \"[::]:9000\"\n", &[]).unwrap_err();

    let text = error.to_string();
    assert!(
        text.ends_with("quorate.toml:3: unknown key 'listn'; did you mean 'listen'?"),
        "{text}"
    );
}

#[test]
fn unknown_section_is_rejected() {
    let text = load("[limit]\nrequests = 3\n", &[]).unwrap_err().to_string();

    assert!(text.ends_with(":1: unknown section 'limit'; did you mean 'limits'?"), "{text}");
}

#[test]
fn a_wrong_value_names_its_line() {
    let text = load("[limits]\n\nrequest_deadline = \"soon\"\n", &[]).unwrap_err().to_string();

    assert!(text.contains("quorate.toml:3: 'soon' is not a valid duration"), "{text}");
}

#[test]
fn invalid_toml_is_reported_with_its_line() {
    let text = load("[node]\nname = n1\n", &[]).unwrap_err().to_string();

    assert!(text.contains("quorate.toml:2: "), "{text}");
    let pasted = load("[node]\nname = “n1”\n", &[]).unwrap_err().to_string();
    assert!(pasted.contains("quorate.toml:2: ") && pasted.contains("U+201C"), "{pasted}");
    let fenced = load("```toml\n[s3]\nregion = \"eu\"\n```\n", &[]).unwrap_err().to_string();
    assert!(fenced.contains("quorate.toml:1: ") && fenced.ends_with("delete it"), "{fenced}");
}

#[test]
fn environment_overrides_the_file() {
    let environment = [
        ("QUORATE_S3__LISTEN", "127.0.0.1:80"),
        ("QUORATE_STORE__INLINE_MAX", "8KiB"),
        ("QUORATE_CLUSTER__PEERS", "n2:9002, n3:9002"),
        ("QUORATE_CLUSTER__PARTITIONS", "1024"),
        ("QUORATE_LIMITS__REQUEST_DEADLINE", "5s"),
        ("QUORATE_CLUSTER__SECRET", "12345678901234567890"),
        ("QUORATE_ADMIN_URL", "left to the CLI"),
        ("PATH", "/bin"),
    ];

    let config = load("[s3]\nlisten = \"[::]:9000\"\nregion = \"eu\"\n", &environment).unwrap();

    assert_eq!(config.s3.listen.to_string(), "127.0.0.1:80");
    assert_eq!(config.s3.region.as_deref(), Some("eu"));
    assert_eq!(config.store.inline_max, ByteCount::kib(8));
    assert_eq!(config.cluster.peers.len(), 2);
    assert_eq!(config.cluster.partitions, 1024);
    assert_eq!(config.limits.request_deadline, Duration::from_secs(5));
    assert_eq!(config.cluster.secret.unwrap().reveal(), "12345678901234567890");
}

#[test]
fn quotes_and_line_endings_from_env_files_are_removed() {
    let environment = [
        ("QUORATE_CLUSTER__SECRET", "\"0123456789abcdef\"\r"),
        ("QUORATE_NODE__NAME", " 'n1' "),
        ("QUORATE_CLUSTER__PEERS", "[\"n2:9002\", \"[::1]:9002\"]"),
        ("QUORATE_CLUSTER__PARTITIONS", "\"512\""),
        ("QUORATE_S3__REGION", ""),
        ("QUORATE_S3__ROOT_DOMAINS", ""),
        ("QUORATE_LOG__FILTER", "\"info\""),
    ];
    let text = "[s3]\nregion = \"eu\"\nroot_domains = [\"s3.test\"]\n";

    let config = load(text, &environment).unwrap();

    assert_eq!(config.cluster.secret.unwrap().reveal(), "0123456789abcdef");
    assert_eq!(config.node.name, "n1");
    assert_eq!(config.cluster.peers.len(), 2);
    assert_eq!(config.cluster.partitions, 512);
    assert_eq!(config.s3.region.as_deref(), Some("eu"), "an empty variable counts as unset");
    assert!(config.s3.root_domains.is_empty(), "an empty list variable clears the list");
}

#[test]
fn variable_with_one_underscore_is_rejected_with_a_suggestion() {
    let error = load("", &[("QUORATE_S3_LISTEN", ":9000")]).unwrap_err().to_string();

    assert_eq!(error, "unknown variable QUORATE_S3_LISTEN; did you mean QUORATE_S3__LISTEN?");
}

#[test]
fn common_value_formats_are_accepted() {
    let text = "[node]\ncapacity = \"2TB\"\n\
        [cluster]\npartitions = \"1024\"\npeers = \"n2:9002, n3:9002\"\n\
        [s3]\nlisten = 9100\ntls_listen = \":9103\"\ndefault_level = \"STRICT\"\n\
        [admin]\nlisten = \"localhost:9101\"\ntoken = 1234567890123456\n\
        [store]\nsegment_size = \"1g\"\nread_grace = \"1h30m\"\nscrub_interval = \"7 days\"\n\
        [limits]\nrequest_deadline = 60\n\
        [log]\nfilter = \"Warning,quorate::net=verbose\"\nformat = \"JSON\"\n";

    let config = load(text, &[]).unwrap();

    assert_eq!(config.node.capacity, ByteCount(2_000_000_000_000));
    assert_eq!((config.cluster.partitions, config.cluster.peers.len()), (1024, 2));
    assert_eq!((config.s3.listen.ip().is_unspecified(), config.s3.listen.port()), (true, 9100));
    assert_eq!(config.s3.tls_listen, Some((config.s3.listen.ip(), 9103).into()));
    assert_eq!(config.s3.default_level, Level::Strict);
    assert_eq!(config.admin.listen.to_string(), "127.0.0.1:9101");
    assert_eq!(config.admin.token.unwrap().reveal(), "1234567890123456");
    assert_eq!(config.store.segment_size, ByteCount::gib(1));
    assert_eq!(config.store.read_grace, Duration::from_secs(5_400));
    assert_eq!(config.store.scrub_interval, Duration::from_secs(7 * 86_400));
    assert_eq!(config.limits.request_deadline, Duration::from_secs(60));
    assert_eq!(config.log.filter, "warn,quorate::net=debug");
    assert_eq!(config.log.format, LogFormat::Json);
}

#[test]
fn windows_encodings_are_accepted() {
    let text = "[s3]\r\nregion = \"eu\"\r\n";
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quorate.toml");
    let marked = |text: &str| format!("\u{feff}{text}");
    let wide = |text: &str| marked(text).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let saved: [Vec<u8>; 2] = [marked(text).into_bytes(), wide(text)];

    for bytes in saved {
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(
            Config::load(Some(&path), std::iter::empty()).unwrap().s3.region.as_deref(),
            Some("eu")
        );
    }
    std::fs::write(&path, b"[s3]\n# gr\xf6\xdfe\n").unwrap();
    let error = Config::load(Some(&path), std::iter::empty()).unwrap_err().to_string();
    assert!(error.ends_with("line 2 is not valid UTF-8: save the file as UTF-8"), "{error}");
}

#[test]
fn invalid_variable_is_named_in_the_error() {
    let unknown = load("", &[("QUORATE_S3__REGOIN", "eu")]).unwrap_err().to_string();
    let wrong = load("", &[("QUORATE_LIMITS__REQUESTS", "many")]).unwrap_err().to_string();

    assert_eq!(unknown, "QUORATE_S3__REGOIN: unknown key 'regoin'; did you mean 'region'?");
    assert!(wrong.starts_with("QUORATE_LIMITS__REQUESTS: "), "{wrong}");
}

#[test]
fn a_secret_is_read_from_its_file() {
    let (_directory, path) = write_config("\u{feff}  0123456789abcdef\r\n");
    let text = format!("[cluster]\nsecret_file = \"{}\"\n", path.display());

    let config = load(&text, &[]).unwrap();

    assert_eq!(config.cluster.secret.unwrap().reveal(), "0123456789abcdef");
}

#[test]
fn secret_and_secret_file_are_mutually_exclusive() {
    let text = "[admin]\ntoken = \"0123456789abcdef\"\ntoken_file = \"/nowhere\"\n";

    assert!(matches!(load(text, &[]), Err(ConfigError::Twice { section: "admin", .. })));
    let config = load(text, &[("QUORATE_ADMIN__TOKEN", "fedcba9876543210")]).unwrap();
    assert_eq!(config.admin.token.unwrap().reveal(), "fedcba9876543210");
}

#[test]
fn a_missing_file_is_named() {
    let error = Config::load(Some(Path::new("/nowhere/q.toml")), std::iter::empty()).unwrap_err();

    assert!(error.to_string().starts_with("cannot read '/nowhere/q.toml'"), "{error}");
}

#[test]
fn invalid_and_conflicting_values_are_rejected() {
    let error_after = |change: fn(&mut Config)| {
        let mut config = valid_config();
        change(&mut config);
        config.check().unwrap_err().to_string()
    };

    assert!(error_after(|c| c.cluster.partitions = 300).contains("300 is not a power of two"));
    assert!(
        error_after(|c| c.admin.listen = c.s3.listen)
            .contains("admin.listen: uses the same port as s3.listen")
    );
    assert!(
        error_after(|c| c.kv.listen = c.s3.listen)
            .contains("kv.listen: uses the same port as s3.listen")
    );
    assert!(error_after(|c| c.s3.tls_key = Some("k.pem".into())).contains("must be set together"));
    assert!(error_after(|c| c.store.inline_max = ByteCount::mib(2)).contains("store.attached_max"));
    assert!(error_after(|c| c.log.filter = "quorate=loud".into()).contains("log.filter"));
    assert!(error_after(|c| c.log.filter = "loud".into()).contains("would disable all logging"));
    assert!(error_after(|c| c.limits.requests = 0).contains("limits.requests"));
    assert!(error_after(|c| c.node.name = "a b".into()).contains("node.name"));
    assert!(
        error_after(|c| c.cluster.secret = Some(Secret::new("short"))).contains("is too short")
    );
    assert!(error_after(|c| c.node.data_dir = "~/data".into()).contains("specify the full path"));
    let lines = |c: &mut Config| c.admin.token = Some(Secret::new("0123456789\nabcdef"));
    assert!(error_after(lines).contains("line breaks"));
    let advertised = |c: &mut Config| c.peer.advertise = "0.0.0.0:9002".parse().ok();
    assert!(error_after(advertised).contains("peer.advertise"));
}

#[test]
fn admin_https_and_the_read_only_token_are_validated() {
    let mut config = valid_config();
    (config.s3.tls_cert, config.s3.tls_key) = (Some("cert".into()), Some("key".into()));
    let check = |keys: &str| {
        let loaded = Config::from_table(format!("[admin]\n{keys}").parse().unwrap());
        let admin = Admin { token: config.admin.token.clone(), ..loaded.unwrap().admin };
        Config { admin, ..config.clone() }.check().map_err(|error| error.to_string())
    };

    assert_eq!(check("tls_listen = 9007\nread_only_token = 'fedcba9876543210'"), Ok(()));
    assert!(check("tls_listen = 9001").unwrap_err().contains("same port as admin.listen"));
    assert!(check("read_only_token = 'short'").unwrap_err().contains("too short"));
    assert!(check("read_only_token = '0123456789abcdef'").unwrap_err().contains("must differ"));
}

//! Tests of configuration loading and validation, including the error messages.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::keys::{keys_of, sections};
use super::{Config, ConfigError, LogFormat, Secret};
use crate::replication::Level;
use crate::types::ByteCount;

const DOCUMENTED: &str = include_str!("../../../config/quorate.toml");

fn written(text: &str) -> (tempfile::TempDir, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("quorate.toml");
    std::fs::write(&path, text).unwrap();
    (folder, path)
}

fn load(text: &str, environment: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let (_folder, path) = written(text);
    let environment = environment.iter().map(|(key, value)| ((*key).into(), (*value).into()));
    Config::load(Some(&path), environment)
}

fn usable() -> Config {
    let mut config = Config::default();
    config.node.name = "n1".to_owned();
    config.cluster.secret = Some(Secret::new("0123456789abcdef"));
    config.admin.token = Some(Secret::new("0123456789abcdef"));
    config.peer.advertise = Some("n1:9002".parse().unwrap());
    config
}

#[test]
fn bulk_goes_by_tcp_unless_that_is_forbidden_or_http_has_the_port() {
    let has_pipes = |variable| load("", &[variable]).unwrap().has_pipes();

    assert!(has_pipes(("QUORATE_PEER__LISTEN", "0.0.0.0:9012")));
    assert!(!has_pipes(("QUORATE_PEER__LISTEN", "127.0.0.1:9000")));
    assert!(!has_pipes(("QUORATE_PEER__TCP", "false")));
}

#[test]
fn the_documented_file_is_the_default() {
    assert_eq!(load(DOCUMENTED, &[]).unwrap(), Config::default());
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
fn the_required_keys_are_enough() {
    usable().check().unwrap();
}

#[test]
fn the_defaults_alone_name_all_that_is_missing() {
    let error = Config::default().check().unwrap_err().to_string();

    for key in ["node.name", "cluster.secret", "admin.token"] {
        assert!(error.contains(key), "{error}");
    }
}

#[test]
fn an_unknown_key_is_refused_with_its_line_and_the_nearest_name() {
    let error = load("[s3]\nregion = \"eu\"\nlistn = \"[::]:9000\"\n", &[]).unwrap_err();

    let text = error.to_string();
    assert!(
        text.ends_with("quorate.toml:3: unknown key 'listn'; did you mean 'listen'?"),
        "{text}"
    );
}

#[test]
fn an_unknown_section_is_refused() {
    let text = load("[limit]\nrequests = 3\n", &[]).unwrap_err().to_string();

    assert!(text.ends_with(":1: unknown section 'limit'; did you mean 'limits'?"), "{text}");
}

#[test]
fn a_wrong_value_names_its_line() {
    let text = load("[limits]\n\nrequest_deadline = \"soon\"\n", &[]).unwrap_err().to_string();

    assert!(text.contains("quorate.toml:3: 'soon' is not a valid duration"), "{text}");
}

#[test]
fn text_that_is_no_toml_names_its_line() {
    let text = load("[node]\nname = n1\n", &[]).unwrap_err().to_string();

    assert!(text.contains("quorate.toml:2: "), "{text}");
    let pasted = load("[node]\nname = “n1”\n", &[]).unwrap_err().to_string();
    assert!(pasted.contains("quorate.toml:2: ") && pasted.contains("U+201C"), "{pasted}");
    let fenced = load("```toml\n[s3]\nregion = \"eu\"\n```\n", &[]).unwrap_err().to_string();
    assert!(fenced.contains("quorate.toml:1: ") && fenced.ends_with("delete it"), "{fenced}");
}

#[test]
fn the_environment_wins_over_the_file() {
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
fn variables_are_read_as_files_of_variables_give_them() {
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
fn a_variable_with_one_underscore_is_refused_with_the_right_name() {
    let error = load("", &[("QUORATE_S3_LISTEN", ":9000")]).unwrap_err().to_string();

    assert_eq!(error, "unknown variable QUORATE_S3_LISTEN; did you mean QUORATE_S3__LISTEN?");
}

#[test]
fn values_are_read_in_the_forms_that_people_know() {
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
fn files_that_windows_saved_are_read() {
    let text = "[s3]\r\nregion = \"eu\"\r\n";
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("quorate.toml");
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
fn a_wrong_variable_names_itself() {
    let unknown = load("", &[("QUORATE_S3__REGOIN", "eu")]).unwrap_err().to_string();
    let wrong = load("", &[("QUORATE_LIMITS__REQUESTS", "many")]).unwrap_err().to_string();

    assert_eq!(unknown, "QUORATE_S3__REGOIN: unknown key 'regoin'; did you mean 'region'?");
    assert!(wrong.starts_with("QUORATE_LIMITS__REQUESTS: "), "{wrong}");
}

#[test]
fn a_secret_is_read_from_its_file() {
    let (_folder, path) = written("\u{feff}  0123456789abcdef\r\n");
    let text = format!("[cluster]\nsecret_file = \"{}\"\n", path.display());

    let config = load(&text, &[]).unwrap();

    assert_eq!(config.cluster.secret.unwrap().reveal(), "0123456789abcdef");
}

#[test]
fn a_secret_is_given_once() {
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
fn values_that_contradict_each_other_are_refused() {
    let refused = |change: fn(&mut Config)| {
        let mut config = usable();
        change(&mut config);
        config.check().unwrap_err().to_string()
    };

    assert!(refused(|c| c.cluster.partitions = 300).contains("300 is not a power of two"));
    assert!(
        refused(|c| c.admin.listen = c.s3.listen)
            .contains("admin.listen: uses the same port as s3.listen")
    );
    assert!(
        refused(|c| c.kv.listen = c.s3.listen)
            .contains("kv.listen: uses the same port as s3.listen")
    );
    assert!(refused(|c| c.s3.tls_key = Some("k.pem".into())).contains("must be set together"));
    assert!(refused(|c| c.store.inline_max = ByteCount::mib(2)).contains("store.attached_max"));
    assert!(refused(|c| c.log.filter = "quorate=loud".into()).contains("log.filter"));
    assert!(refused(|c| c.log.filter = "loud".into()).contains("would disable all logging"));
    assert!(refused(|c| c.limits.requests = 0).contains("limits.requests"));
    assert!(refused(|c| c.node.name = "a b".into()).contains("node.name"));
    assert!(refused(|c| c.cluster.secret = Some(Secret::new("short"))).contains("is too short"));
    assert!(refused(|c| c.node.data_dir = "~/data".into()).contains("specify the full path"));
    let lines = |c: &mut Config| c.admin.token = Some(Secret::new("0123456789\nabcdef"));
    assert!(refused(lines).contains("line breaks"));
    let advertised = |c: &mut Config| c.peer.advertise = "0.0.0.0:9002".parse().ok();
    assert!(refused(advertised).contains("peer.advertise"));
}

//! Fuzz targets for configuration files and environment variables.

use std::fs;

use super::Config;
use quorate_base::types::ByteCount;
use quorate_fuzz::{Target, outcome_of};

const DICTIONARY: [&str; 24] = [
    "[node]\n",
    "[[node]]\n",
    "[",
    "]",
    "=",
    "\"",
    "'''",
    "{",
    "}",
    ",",
    "\n",
    "#",
    ".",
    "capacity",
    "data_dir",
    "\"10GiB\"",
    "\"-1\"",
    "\"99999999999TiB\"",
    "1e400",
    "inf",
    "nan",
    "9223372036854775808",
    "0x7fffffffffffffff",
    "\\u0000",
];

fn path(name: &str) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name)
}

#[test]
fn files() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("quorate.toml");
    let example = fs::read_to_string(path("config/quorate.toml")).unwrap();
    let lines: Vec<&str> = example.lines().filter(|line| !line.starts_with("##")).collect();
    let enabled = example.lines().map(|line| line.strip_prefix("#").map_or(line, str::trim));
    let enabled = enabled.filter(|line| line.contains(" = ") || line.starts_with('['));
    let enabled = enabled.collect::<Vec<_>>().join("\n");
    Target::text("configuration files", [lines.join("\n"), enabled], DICTIONARY).run(|input| {
        fs::write(&file, input).unwrap();
        match Config::load(Some(&file), std::iter::empty()) {
            Ok(config) => outcome_of(config.check()),
            Err(error) => error.to_string().replace(&*directory.path().to_string_lossy(), ""),
        }
    });
}

#[test]
fn variables() {
    let corpus = [
        "QUORATE_NODE__CAPACITY=10GiB",
        "QUORATE_S3__LISTEN=127.0.0.1:9000",
        "QUORATE_LIMITS__CONNECTIONS_MAX=5",
        "QUORATE_CLUSTER__SEEDS=[\"a:1\"]",
    ];
    Target::text("variables", corpus.map(str::to_owned), DICTIONARY).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        let Some((name, value)) = text.split_once('=') else {
            return "invalid variable".to_owned();
        };
        let variables = [(name.to_owned(), value.to_owned())].into_iter();
        // Skip variables that would make the loader open a file.
        if name.contains("FILE") {
            return "a file".to_owned();
        }
        match Config::load(None, variables) {
            Ok(config) => outcome_of(config.check()),
            Err(error) => error.to_string(),
        }
    });
}

#[test]
fn byte_counts() {
    let corpus = ["64KiB", "1.5GiB", "512", "10 MB"].map(str::to_owned);
    let words = ["KiB", "MB", "TiB", "EiB", ".", "-", "e", " ", "18446744073709551615", "é"];
    Target::text("byte counts", corpus, words).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        match text.parse::<ByteCount>() {
            Ok(count) => {
                // Formatting rounds the value, which can overflow near the maximum.
                let again = count.to_string().parse::<ByteCount>();
                assert!(again.is_ok() || count.0 > u64::MAX / 2, "{count}");
                "accepted".to_owned()
            }
            Err(error) => error.to_string(),
        }
    });
}

/// A MinIO setting is either applied or reported, and never prevents a start.
#[test]
fn minio_settings() {
    let corpus = ["https://*.example.org:*, http://[::1]:80/", "*", "1h30m"].map(str::to_owned);
    Target::text("MinIO settings", corpus, DICTIONARY).run(|input| {
        let value = String::from_utf8_lossy(input);
        let names = ["MINIO_API_CORS_ALLOW_ORIGIN", "MINIO_API_STALE_UPLOADS_EXPIRY"];
        let variables = names.map(|name| (name.to_owned(), value.to_string()));
        let minio = crate::config::MinioVariables::new(variables.into_iter());
        let (applied, reported) = (minio.defaults(), minio.ignored_by_remedy());
        assert!(value.trim().is_empty() || applied.len() + reported.len() == names.len());
        let config = Config::load(None, applied.into_iter()).unwrap();
        assert!(!format!("{:?}", config.check()).contains("s3.cors_origins"));
        format!("{reported:?}")
    });
}

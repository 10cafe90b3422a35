//! Loading and hot reloading of the TLS certificate for the HTTPS listeners.
//!
//! # Failure handling
//! - *A file is missing or partly written, or the key does not match the certificate.* The node
//!   keeps serving the current certificate and logs the cause. The next reload tries again.

use std::time::Duration;

use anyhow::Context;

use quorate_base::env::log;
use quorate_network::http::Tls;

use crate::config::Config;

/// Interval between automatic reloads of the certificate files.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(3_600);

/// Loads or generates the configured certificate. Returns `None` if no listener uses HTTPS.
///
/// # Errors
/// Returns an error if the certificate cannot be read or generated.
pub(crate) fn open(config: &Config) -> anyhow::Result<Option<Tls>> {
    if !config.serves_https() {
        return Ok(None);
    }
    let directory = config.node.data_dir.join("tls");
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| directory.join(name));
    if config.s3.tls_cert.is_some() || !(certificate.exists() || key.exists()) {
        return read(config).map(Some);
    }
    // A new pair would overwrite a file whose partner is only missing.
    Tls::from_files(&certificate, &key).map(Some).with_context(|| {
        let directory = directory.display();
        format!("restore the certificate in '{directory}', or delete that directory to renew it")
    })
}

/// Loads the configured certificate, or else loads or generates a self-signed one.
pub(crate) fn read(config: &Config) -> anyhow::Result<Tls> {
    match (&config.s3.tls_cert, &config.s3.tls_key) {
        (Some(certificate), Some(key)) => Ok(Tls::from_files(certificate, key)?),
        _ => {
            let domains = [&config.s3.root_domains[..], &config.website.root_domains[..]].concat();
            Ok(Tls::self_signed(&config.node.data_dir.join("tls"), &domains)?)
        }
    }
}

/// Reloads the certificate files for new connections, and returns whether the certificate changed.
fn reload(config: &Config, current: &Tls) -> anyhow::Result<bool> {
    Ok(current.replace_with(&read(config)?))
}

/// Works like [`reload`], but logs the result instead of returning an error.
pub(crate) fn renew(config: &Config, current: &Tls) -> bool {
    let result = reload(config, current);
    match &result {
        Ok(true) => log::info!("loaded a new TLS certificate for new connections"),
        Ok(false) => {}
        Err(error) => {
            let error = format!("{error:#}");
            log::error!(%error, "failed to reload the TLS certificate; kept the previous certificate");
        }
    }
    result.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::{open, reload};
    use crate::config::Config;

    #[test]
    fn renewed_certificate_is_loaded_and_invalid_one_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = directory.path().to_owned();
        assert!(open(&config).unwrap().is_none(), "no listener uses HTTPS");
        config.kv.tls_listen = Some("127.0.0.1:9005".parse().unwrap());
        let current = open(&config).unwrap().unwrap();
        let file = directory.path().join("tls/cert.pem");
        let first = std::fs::read(&file).unwrap();

        assert!(!reload(&config, &current).unwrap());
        std::fs::write(&file, "half a certif").unwrap();
        assert!(reload(&config, &current).unwrap_err().to_string().contains("cert.pem"));
        std::fs::write(&file, first).unwrap();
        assert!(!reload(&config, &current).unwrap(), "the previous certificate is still in use");
        std::fs::remove_file(&file).unwrap();
        assert!(reload(&config, &current).unwrap());
    }
}

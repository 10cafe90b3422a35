//! The certificate of the HTTPS ports, which is renewed while the node runs.
//!
//! # What can go wrong, and what answers it
//! - *A file is missing, half written, or does not fit the other.* The certificate that is shown
//!   stays, the log says why, and the next look finds the files whole.

use std::sync::Arc;
use std::time::Duration;

use tokio::signal::unix::Signal;

use crate::env::{Clock, Tasks, blocking};
use crate::http::{Tls, TlsError};

use super::config::Config;

/// How often the files are looked at unasked.
const LOOK_EVERY: Duration = Duration::from_secs(3_600);

/// The certificate that the configuration asks for; `None` if nothing is served over HTTPS.
///
/// # Errors
/// If it cannot be read or made.
pub(super) fn open(config: &Config) -> Result<Option<Tls>, TlsError> {
    config.serves_https().then(|| read(config)).transpose()
}

fn read(config: &Config) -> Result<Tls, TlsError> {
    match (&config.s3.tls_cert, &config.s3.tls_key) {
        (Some(certificate), Some(key)) => Tls::from_files(certificate, key),
        _ => Tls::self_signed(&config.node.data_dir.join("tls"), &config.s3.root_domains),
    }
}

/// Shows new connections what the files hold now. Whether that is another certificate.
fn renew(config: &Config, shown: &Tls) -> Result<bool, TlsError> {
    Ok(shown.replace_with(&read(config)?))
}

/// Renews the certificate whenever the process is told to (SIGHUP), and now and then, for ever.
pub(super) async fn follow(
    config: Config,
    shown: Option<Tls>,
    mut told: Signal,
    (clock, tasks): (Arc<dyn Clock>, Arc<dyn Tasks>),
) {
    let config = Arc::new(config);
    loop {
        let is_told = tokio::select! {
            _ = told.recv() => true,
            () = clock.sleep(LOOK_EVERY) => false,
        };
        let Some(shown) = shown.clone() else { continue };
        let config = Arc::clone(&config);
        match blocking(&tasks, move || renew(&config, &shown)).await {
            Some(Ok(true)) => tracing::info!("new connections are shown a new certificate"),
            Some(Ok(false)) if is_told => tracing::info!("the certificate is the same as before"),
            Some(Ok(false)) => {}
            Some(Err(error)) => {
                tracing::error!(%error, "the certificate cannot be read again: the old one stays");
            }
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{open, renew};
    use crate::node::config::Config;

    #[test]
    fn a_renewed_certificate_is_shown_and_a_broken_one_is_not() {
        let folder = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.node.data_dir = folder.path().to_owned();
        assert!(open(&config).unwrap().is_none(), "nothing is served over HTTPS");
        config.kv.tls_listen = Some("127.0.0.1:9005".parse().unwrap());
        let shown = open(&config).unwrap().unwrap();
        let file = folder.path().join("tls/cert.pem");
        let first = std::fs::read(&file).unwrap();

        assert!(!renew(&config, &shown).unwrap());
        std::fs::write(&file, "half a certif").unwrap();
        assert!(renew(&config, &shown).unwrap_err().to_string().contains("cert.pem"));
        std::fs::write(&file, first).unwrap();
        assert!(!renew(&config, &shown).unwrap(), "the old one stayed");
        std::fs::remove_file(&file).unwrap();
        assert!(renew(&config, &shown).unwrap());
    }
}

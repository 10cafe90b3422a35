//! TLS certificates for listeners, either loaded from the operator's PEM files or self-signed by
//! the node.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;
use webpki::{EndEntityCert, KeyUsage};

use quorate_base::env::UnixMillis;
use quorate_base::types::{counted, decode_text_lossy};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

/// The encoded object identifiers of key types that ring cannot sign with, or not at every size.
const UNSUPPORTED_KEYS: &[(&[u8], &str)] = &[
    (b"\x06\x05\x2b\x81\x04\x00\x23", "ECDSA P-521"),
    (b"\x06\x05\x2b\x81\x04\x00\x0a", "ECDSA secp256k1"),
    (b"\x06\x03\x2b\x65\x71", "Ed448"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "RSA-PSS"),
    (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01", "RSA with this size or exponent"),
];

/// An error from loading or generating a certificate.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or written.
    #[error("cannot {action} '{}': {source}", path.display())]
    File {
        /// The operation that failed: "read", "write" or "create".
        action: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The error from the operating system.
        source: io::Error,
    },
    /// A file does not contain the required PEM section.
    #[error("'{}' does not contain a PEM-encoded {wanted}: {reason}", path.display())]
    Pem {
        /// The path of the file.
        path: PathBuf,
        /// The required section, such as "certificate" or "private key".
        wanted: &'static str,
        /// The error from the PEM parser.
        reason: String,
    },
    /// The certificate does not match the key, or the pair is not usable for a server.
    #[error("the certificate in '{}' cannot be used with its key: {source}", path.display())]
    Unfit {
        /// The path of the certificate file.
        path: PathBuf,
        /// The error from rustls.
        source: rustls::Error,
    },
    /// Generating a self-signed certificate failed.
    #[error("cannot generate a self-signed certificate: {0}")]
    Signing(#[from] rcgen::Error),
}

/// A server certificate and key, ready for TLS handshakes. Clones share the certificate, so
/// replacing it affects all of them.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    current: Arc<CurrentCertificate>,
}

/// The certificate that is presented to new connections.
#[derive(Debug)]
struct CurrentCertificate(ArcSwap<CertifiedKey>);

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl Tls {
    /// Loads a certificate chain and a private key from PEM files.
    ///
    /// # Errors
    /// Returns a [`TlsError`] that names the missing or unusable file.
    pub fn from_files(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let chain = Self::parse_chain(certificate, &read(certificate)?)?;
        Self::new(certificate, chain, parse_key(key, &read(key)?)?)
    }

    /// Loads the result of [`Self::generate_pem`].
    pub fn from_generated([certificate, key]: &[String; 2]) -> Result<Self, TlsError> {
        let (certificate_path, key_path) = (Path::new("tls/cert.pem"), Path::new("tls/key.pem"));
        let chain = Self::parse_chain(certificate_path, certificate.as_bytes())?;
        Self::new(certificate_path, chain, parse_key(key_path, key.as_bytes())?)
    }

    fn parse_chain(
        certificate: &Path,
        text: &[u8],
    ) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let chain = CertificateDer::pem_slice_iter(text)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| pem_error(certificate, "certificate", &error.to_string()))?;
        if chain.is_empty() {
            return Err(pem_error(certificate, "certificate", "no CERTIFICATE section found"));
        }
        Ok(chain)
    }

    fn new(
        certificate: &Path,
        chain: Vec<CertificateDer<'static>>,
        private: PrivateKeyDer<'static>,
    ) -> Result<Self, TlsError> {
        let unusable = |source| TlsError::Unfit { path: certificate.to_owned(), source };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let certified = CertifiedKey::from_der(chain, private, &provider).map_err(unusable)?;
        let current = Arc::new(CurrentCertificate(ArcSwap::from_pointee(certified)));
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&current) as Arc<dyn ResolvesServerCert>);
        // Prefer HTTP/1.1. Hyper does not send `100 Continue` over HTTP/2, and Go clients wait one
        // second for that response before each large upload.
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
        Ok(Self { acceptor: TlsAcceptor::from(Arc::new(config)), current })
    }

    /// Presents the certificate of `newer` to new connections. Open connections are unaffected.
    /// Returns whether the certificate changed.
    pub fn replace_with(&self, newer: &Self) -> bool {
        let certified = newer.current.0.load_full();
        let before = self.current.0.swap(Arc::clone(&certified));
        before.cert != certified.cert
    }

    /// Describes a problem with the certificate's validity period: it is not valid yet, has
    /// expired, or expires within a week of `now` and is in the last quarter of that period.
    /// Returns `None` if there is no such problem.
    #[must_use]
    pub fn fault_of_time(&self, now: UnixMillis) -> Option<String> {
        let (seconds, current) = (now.0 / 1_000, self.current.0.load_full());
        let certificate = EndEntityCert::try_from(current.cert.first()?).ok()?;
        let error_at = |seconds| {
            let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let usage = KeyUsage::server_auth();
            // webpki checks the validity period first. Without trust anchors, verification always
            // fails after that check.
            certificate.verify_for_usage(&[], &[], &[], time, usage, None, None).err()
        };
        let start = match error_at(0) {
            Some(webpki::Error::CertNotValidYet { not_before, .. }) => not_before.as_secs(),
            _ => 0,
        };
        if seconds < start {
            return Some("is not valid yet".to_owned());
        }
        let webpki::Error::CertExpired { not_after, .. } = error_at(seconds + 7 * DAY)? else {
            return None;
        };
        let end = not_after.as_secs();
        let distance = match end.abs_diff(seconds) {
            short @ ..HOUR => counted(short / 60, "minute"),
            medium @ HOUR..DAY => counted(medium / HOUR, "hour"),
            long => counted(long / DAY, "day"),
        };
        if end < seconds {
            return Some(format!("expired {distance} ago"));
        }
        // ACME clients renew a certificate when a third of its lifetime remains, or earlier.
        (end - seconds <= end.saturating_sub(start) / 4).then(|| format!("expires in {distance}"))
    }

    /// Loads `cert.pem` and `key.pem` from `directory`. If either file is missing, first generates
    /// a self-signed certificate for `localhost`, `127.0.0.1`, `::1` and `names`. The files are
    /// saved so that clients can be configured to trust `cert.pem`.
    ///
    /// # Errors
    /// Returns a [`TlsError`] if the files cannot be written or loaded.
    pub fn self_signed(directory: &Path, names: &[String]) -> Result<Self, TlsError> {
        let (certificate, key) = (directory.join("cert.pem"), directory.join("key.pem"));
        if !certificate.exists() || !key.exists() {
            let [certificate_text, key_text] = Self::generate_pem(names)?;
            fs::create_dir_all(directory)
                .map_err(|source| file_error("create", directory, source))?;
            write(&key, 0o600, &key_text)?;
            write(&certificate, 0o644, &certificate_text)?;
        }
        Self::from_files(&certificate, &key)
    }

    /// Returns a new certificate like that of [`Self::self_signed`], followed by its key.
    pub fn generate_pem(names: &[String]) -> Result<[String; 2], TlsError> {
        let mut covered: Vec<String> =
            ["localhost", "127.0.0.1", "::1"].iter().map(|name| (*name).to_owned()).collect();
        for name in names {
            // The wildcard covers virtual-hosted-style requests to `bucket.name`.
            covered.extend([name.clone(), format!("*.{name}")]);
        }
        let generated = rcgen::generate_simple_self_signed(covered)?;
        Ok([generated.cert.pem(), generated.signing_key.serialize_pem()])
    }

    pub(super) fn acceptor(&self) -> &TlsAcceptor {
        &self.acceptor
    }
}

/// Parses a private key. rustls reports every key that it cannot use as unparsable, so this function
/// finds the cause.
fn parse_key(path: &Path, text: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let contains = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|it| it == part);
    let unsupported = |reason: &str| pem_error(path, "private key of a supported type", reason);
    let key = PrivateKeyDer::from_pem_slice(text).map_err(|error| {
        if contains(text, b"ENCRYPTED") {
            return unsupported(
                "a key with a passphrase is unsupported; decrypt it with \
                 'openssl pkey -in FILE -out NEW_FILE'",
            );
        }
        pem_error(path, "private key", &error.to_string())
    })?;
    if rustls::crypto::ring::sign::any_supported_type(&key).is_ok() {
        return Ok(key);
    }
    let cause = match UNSUPPORTED_KEYS.iter().find(|(id, _)| contains(key.secret_der(), id)) {
        Some((_, name)) => format!("{name} is unsupported"),
        None => "the key has an unsupported algorithm or size, or is corrupt".to_owned(),
    };
    Err(unsupported(&format!(
        "{cause}; reissue the certificate with an ECDSA P-256 or P-384 key, an Ed25519 key, or an \
         RSA key of 2048, 3072 or 4096 bits"
    )))
}

fn file_error(action: &'static str, path: &Path, source: io::Error) -> TlsError {
    TlsError::File { action, path: path.to_owned(), source }
}

fn pem_error(path: &Path, wanted: &'static str, reason: &str) -> TlsError {
    TlsError::Pem { path: path.to_owned(), wanted, reason: reason.to_owned() }
}

/// Reads a PEM file as UTF-8. The comments around its sections may have any encoding.
fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes = fs::read(path).map_err(|source| file_error("read", path, source))?;
    Ok(decode_text_lossy(&bytes).into_owned().into_bytes())
}

fn write(path: &Path, mode: u32, text: &str) -> Result<(), TlsError> {
    fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(mode)
        .open(path)
        .and_then(|mut opened| opened.write_all(text.as_bytes()))
        .map_err(|source| file_error("write", path, source))
}

#[cfg(test)]
mod tests {
    use super::{Tls, TlsError};
    use quorate_base::env::UnixMillis;

    #[test]
    fn a_self_signed_certificate_is_reused() {
        let directory = tempfile::tempdir().unwrap();

        Tls::self_signed(directory.path(), &["s3.test".to_owned()]).unwrap();
        let first = std::fs::read(directory.path().join("cert.pem")).unwrap();
        Tls::self_signed(directory.path(), &[]).unwrap();

        assert_eq!(std::fs::read(directory.path().join("cert.pem")).unwrap(), first);
    }

    #[test]
    fn pem_files_in_windows_encodings_are_accepted() {
        let directory = tempfile::tempdir().unwrap();
        Tls::self_signed(directory.path(), &[]).unwrap();
        let (certificate, key) =
            (directory.path().join("cert.pem"), directory.path().join("key.pem"));
        let text = |path| std::fs::read_to_string(path).unwrap().replace('\n', "\r\n");

        std::fs::write(&certificate, format!("\u{feff}{}", text(&certificate))).unwrap();
        let marked = format!("\u{feff}{}", text(&key));
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(&key, wide).unwrap();

        Tls::from_files(&certificate, &key).unwrap();
    }

    /// Returns a certificate that is valid from the start of 2030 until a day of that year.
    fn valid_until(month: u8, day: u8) -> Tls {
        let directory = tempfile::tempdir().unwrap();
        let mut parameters = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        parameters.not_before = rcgen::date_time_ymd(2030, 1, 1);
        parameters.not_after = rcgen::date_time_ymd(2030, month, day);
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = parameters.self_signed(&key).unwrap();
        let path = directory.path().join("both.pem");
        std::fs::write(&path, certificate.pem() + &key.serialize_pem()).unwrap();
        Tls::from_files(&path, &path).unwrap()
    }

    #[test]
    fn a_short_lived_certificate_is_reported_only_when_its_renewal_is_overdue() {
        let tls = valid_until(1, 7);
        let start = u64::try_from(rcgen::date_time_ymd(2030, 1, 1).unix_timestamp()).unwrap();

        let faults = [0, 97, 108, 139, 146].map(|hour: u64| {
            tls.fault_of_time(UnixMillis((start + hour * 3_600) * 1_000)).unwrap_or_default()
        });

        assert_eq!(
            faults,
            ["", "", "expires in 1 day", "expires in 5 hours", "expired 2 hours ago"]
        );
    }

    #[test]
    fn expiry_is_reported_a_week_in_advance() {
        let tls = valid_until(3, 1);

        let at = |year, month, day| {
            let time = rcgen::date_time_ymd(year, month, day).unix_timestamp();
            tls.fault_of_time(UnixMillis(u64::try_from(time).unwrap() * 1_000)).unwrap_or_default()
        };

        assert_eq!(at(2029, 12, 31), "is not valid yet");
        assert_eq!(at(2030, 1, 2), "");
        assert_eq!(at(2030, 2, 26), "expires in 3 days");
        assert_eq!(at(2030, 3, 11), "expired 10 days ago");
    }

    #[test]
    fn the_error_names_a_file_without_a_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cert.pem");
        std::fs::write(&path, "no certificate").unwrap();

        let error = Tls::from_files(&path, &path).err().unwrap();

        assert!(matches!(&error, TlsError::Pem { wanted: "certificate", .. }), "{error}");
        assert!(error.to_string().contains("cert.pem"));
    }
}

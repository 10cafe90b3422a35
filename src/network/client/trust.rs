//! TLS trust policies of the client.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hyper_rustls::ConfigBuilderExt as _;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use quorate_base::env::leave_runtime;
use quorate_base::types::decode_text;

use super::pinning::config_trusting;

/// Policy for verifying server certificates.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Trusts the system's root certificates.
    System,
    /// Trusts only the certificates in this PEM file.
    File(PathBuf),
    /// Accepts any certificate. This is intended for local servers with self-signed certificates.
    Anyone,
    /// Trusts no certificate. This is for plain HTTP on machines that may have no trust store.
    Nobody,
}

/// Error in setting up certificate verification.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// The system's root certificates could not be loaded.
    #[error("cannot load the system's root certificates; use --ca-file or --insecure")]
    System(#[source] io::Error),
    /// A certificate file is unreadable or invalid.
    #[error("'{}' {problem}", .file.display())]
    File {
        /// Path of the file.
        file: PathBuf,
        /// Description of the problem.
        problem: String,
    },
    /// The TLS library rejected the configuration.
    #[error("cannot initialize TLS")]
    Library(#[from] rustls::Error),
}

impl Trust {
    /// Builds the TLS configuration that implements this policy.
    pub fn tls_config(&self) -> Result<ClientConfig, TrustError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?;
        let builder = match self {
            Self::System => {
                leave_runtime(|| builder.with_native_roots()).map_err(TrustError::System)?
            }
            Self::Nobody => builder.with_root_certificates(RootCertStore::empty()),
            Self::File(file) => return config_from_file(file),
            Self::Anyone => {
                let verifier = Arc::new(InsecureVerifier(provider));
                builder.dangerous().with_custom_certificate_verifier(verifier)
            }
        };
        Ok(builder.with_no_client_auth())
    }
}

fn config_from_file(file: &Path) -> Result<ClientConfig, TrustError> {
    let file_error = |problem: String| TrustError::File { file: file.to_owned(), problem };
    let bytes = leave_runtime(|| std::fs::read(file))
        .map_err(|error| file_error(format!("cannot be read: {error}")))?;
    let pem = decode_text(bytes)
        .map_err(|error| file_error(format!("is not a valid PEM file: {error}")))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let certificates =
        certificates.map_err(|error| file_error(format!("is not a valid PEM file: {error}")))?;
    if certificates.is_empty() {
        return Err(file_error("contains no certificates".to_owned()));
    }
    config_trusting(certificates)
        .map_err(|error| file_error(format!("contains an invalid certificate: {error}")))
}

/// Verifier for `--insecure`. It accepts any certificate, provided that the server proves
/// possession of its private key.
#[derive(Debug)]
struct InsecureVerifier(Arc<CryptoProvider>);

impl ServerCertVerifier for InsecureVerifier {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.0.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

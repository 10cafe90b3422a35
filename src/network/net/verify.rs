//! Verification of peer certificates, for both ends of a connection.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};

use super::identity::certificate_node_id;
use quorate_base::types::NodeId;

/// Server name used when the id of the dialled node is unknown. The certificate must still be
/// signed by the cluster's CA and contain a node id, which is read after the handshake.
pub(super) const ANY_NODE: &str = "any.node.quorate";

/// Verifier that accepts a server certificate signed by the cluster's CA for the dialled node.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PeerVerifier {
    /// Creates a verifier that trusts only `roots`.
    pub(super) fn new(roots: Arc<RootCertStore>, provider: &CryptoProvider) -> Self {
        Self { roots, algorithms: provider.signature_verification_algorithms }
    }
}

/// Runs `verify` on the first certificate. If that fails, runs `verify` on the second certificate,
/// which a peer presents only while it has two cluster secrets.
///
/// The handshake authenticates only the key of the first certificate, which also supplies the node
/// id. The second certificate is therefore accepted only if it has the same key and node id.
fn verify_either_leaf<T>(
    first: &CertificateDer<'_>,
    others: &[CertificateDer<'_>],
    verify: impl Fn(&CertificateDer<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    verify(first).or_else(|error| match others {
        [second] if subject_of(first).is_some_and(|it| Some(it) == subject_of(second)) => {
            verify(second)
        }
        _ => Err(error),
    })
}

/// Returns the node id and public key in a certificate.
fn subject_of(certificate: &CertificateDer<'_>) -> Option<(NodeId, Vec<u8>)> {
    let key = ParsedCertificate::try_from(certificate).ok()?.subject_public_key_info();
    Some((certificate_node_id(certificate)?, key.to_vec()))
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_either_leaf(end_entity, intermediates, |leaf| {
            let leaf = ParsedCertificate::try_from(leaf)?;
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &self.roots,
                &[],
                now,
                self.algorithms.all,
            )
        })?;
        if certificate_node_id(end_entity).is_none() {
            return Err(CertificateError::NotValidForName.into());
        }
        if server_name.to_str() != ANY_NODE {
            verify_server_name(&certificate, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("peers support only TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifier that accepts a client if the wrapped verifier accepts either of its leaf certificates.
#[derive(Debug)]
pub(super) struct DiallerVerifier(pub(super) Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for DiallerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_either_leaf(end_entity, intermediates, |leaf| {
            self.0.verify_client_cert(leaf, &[], now)
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustls::client::danger::ServerCertVerifier;
    use rustls::pki_types::{CertificateDer, UnixTime};

    use super::{ANY_NODE, PeerVerifier};
    use crate::net::{ClusterSecret, PeerIdentity};
    use quorate_base::types::NodeId;

    fn identity(current: &str, previous: Option<&str>) -> PeerIdentity {
        let secret = |name: &str| ClusterSecret::parse(&name.repeat(8)).unwrap();
        let (previous, node) = (previous.map(secret), NodeId::from_bytes([1; 16]));
        PeerIdentity::derive_with_previous(&secret(current), previous.as_ref(), node).unwrap()
    }

    fn accepts(verifier: &PeerIdentity, chain: &[CertificateDer<'_>]) -> bool {
        let provider = rustls::crypto::ring::default_provider();
        let verifier = PeerVerifier::new(Arc::clone(&verifier.roots), &provider);
        let name = ANY_NODE.try_into().unwrap();
        verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now()).is_ok()
    }

    #[test]
    fn nodes_accept_each_other_if_and_only_if_they_share_a_secret() {
        let stages = [identity("old", None), identity("new", Some("old")), identity("new", None)];

        for (one, verifier) in stages.iter().enumerate() {
            for (other, peer) in stages.iter().enumerate() {
                assert_eq!(
                    accepts(verifier, &peer.chain),
                    one.abs_diff(other) < 2,
                    "{one} {other}"
                );
            }
            assert!(!accepts(verifier, &identity("foreign", Some("another")).chain));
        }
    }

    #[test]
    fn second_leaf_with_different_key_is_rejected() {
        let (retired, rotating) = (identity("old", None), identity("new", Some("old")));

        let mixed = [retired.chain[0].clone(), rotating.chain[1].clone()];

        assert!(!accepts(&identity("new", None), &mixed));
    }
}

//! Peer identity: a TLS certificate that can be signed only with the cluster secret.
//!
//! Every node derives the same certificate authority (CA) from the secret and signs its own leaf
//! certificate, so certificates never have to be issued, distributed or renewed. The leaf contains
//! the node id.
//!
//! During a secret rotation, a node has two secrets. It trusts both CAs and presents two leaves,
//! one signed by each CA, for the same private key. The leaf from the previous CA comes first.
//! The key is derived from both secrets, so a holder of only the previous secret cannot use the
//! second leaf.

use std::fmt;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, SerialNumber, date_time_ymd,
};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::error::NetError;
use super::secret::ClusterSecret;
use quorate_base::types::NodeId;

/// Suffix appended to the node id to form the certificate's DNS name.
const NAME_SUFFIX: &str = ".node.quorate";

/// DER prefix of a PKCS#8 Ed25519 private key (RFC 8410). The 32-byte seed follows it.
const PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// A node's certificate chain and private key, and the CAs that it trusts.
#[derive(Clone)]
pub struct PeerIdentity {
    pub(super) node: NodeId,
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: Arc<PrivateKeyDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
    /// Key for QUIC stateless resets. It is stable across restarts, so that peers detect a restart
    /// immediately.
    pub(super) reset_seed: [u8; 32],
}

impl PeerIdentity {
    /// Derives the identity of `node` from the cluster secret.
    ///
    /// # Errors
    /// Returns [`NetError::Identity`] if the certificate library rejects the derived keys, which
    /// indicates a bug.
    pub fn derive(secret: &ClusterSecret, node: NodeId) -> Result<Self, NetError> {
        Self::derive_with_previous(secret, None, node)
    }

    /// Derives an identity for `node` that peers accept if they have `secret`, `previous` or both.
    ///
    /// # Errors
    /// Returns the same errors as [`PeerIdentity::derive`].
    pub fn derive_with_previous(
        secret: &ClusterSecret,
        previous: Option<&ClusterSecret>,
        node: NodeId,
    ) -> Result<Self, NetError> {
        let identity_error =
            |source: rcgen::Error| NetError::Identity { reason: source.to_string() };
        let binding = previous.map(|previous| hex::encode(previous.derive("peer leaf binding")));
        let leaf_seed = secret.derive(&format!("peer leaf {node}{}", binding.unwrap_or_default()));
        let leaf_key = key_pair(leaf_seed).map_err(identity_error)?;
        let (mut chain, mut roots) = (Vec::new(), RootCertStore::empty());
        for signer in previous.into_iter().chain([secret]) {
            let authority_key =
                key_pair(signer.derive("peer authority")).map_err(identity_error)?;
            let authority = authority_params();
            let root = authority.self_signed(&authority_key).map_err(identity_error)?;
            let issuer = Issuer::from_params(&authority, &authority_key);
            let leaf = leaf_params(node)
                .and_then(|params| params.signed_by(&leaf_key, &issuer))
                .map_err(identity_error)?;
            chain.push(leaf.der().clone());
            roots
                .add(root.der().clone())
                .map_err(|source| NetError::Identity { reason: source.to_string() })?;
        }
        Ok(Self {
            node,
            chain,
            key: Arc::new(PrivatePkcs8KeyDer::from(pkcs8(leaf_seed)).into()),
            roots: Arc::new(roots),
            reset_seed: secret.derive(&format!("stateless reset {node}")),
        })
    }

    /// Returns the node id in the certificate.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.node
    }
}

impl fmt::Debug for PeerIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerIdentity").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Returns the DNS name in the certificate of `node`.
pub(super) fn certificate_name(node: NodeId) -> String {
    format!("{node}{NAME_SUFFIX}")
}

/// Extracts the node id from a certificate. Returns `None` unless the certificate contains exactly
/// one name and that name is valid.
pub(super) fn certificate_node_id(certificate: &CertificateDer<'_>) -> Option<NodeId> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    let mut names = certificate.valid_dns_names();
    let node = names.next()?.strip_suffix(NAME_SUFFIX)?.parse().ok()?;
    names.next().is_none().then_some(node)
}

fn pkcs8(seed: [u8; 32]) -> Vec<u8> {
    [&PKCS8_PREFIX[..], &seed].concat()
}

fn key_pair(seed: [u8; 32]) -> Result<KeyPair, rcgen::Error> {
    let der = PrivatePkcs8KeyDer::from(pkcs8(seed));
    KeyPair::from_pkcs8_der_and_sign_algo(&der, &PKCS_ED25519)
}

/// Returns the CA parameters. Every field is constant, because all nodes must always derive the
/// same CA.
fn authority_params() -> CertificateParams {
    let mut params = base_params("quorate peer authority");
    params.serial_number = Some(SerialNumber::from_slice(&[1]));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn leaf_params(node: NodeId) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(vec![certificate_name(node)])?;
    let base = base_params("quorate node");
    params.not_before = base.not_before;
    params.not_after = base.not_after;
    params.distinguished_name = base.distinguished_name;
    params.serial_number = Some(SerialNumber::from_slice(&[2]));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(params)
}

fn base_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(1975, 1, 1);
    params.not_after = date_time_ymd(4096, 1, 1);
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

#[cfg(test)]
mod tests {
    use super::{PeerIdentity, certificate_node_id};
    use crate::net::ClusterSecret;
    use quorate_base::types::NodeId;

    #[test]
    fn certificate_contains_node_id() {
        let secret = ClusterSecret::parse("correct horse battery staple").unwrap();
        let node = NodeId::from_bytes([0xa7; 16]);

        let identity = PeerIdentity::derive(&secret, node).unwrap();

        assert_eq!(certificate_node_id(&identity.chain[0]), Some(node));
        assert_eq!(certificate_node_id(&vec![7; 90].into()), None);
    }

    #[test]
    fn ca_depends_only_on_secret() {
        let secret = ClusterSecret::parse("correct horse battery staple").unwrap();
        let other = ClusterSecret::parse("wrong horse battery staple").unwrap();
        let derive = |secret, byte| {
            PeerIdentity::derive(secret, NodeId::from_bytes([byte; 16])).unwrap().roots
        };

        assert_eq!(derive(&secret, 1).roots, derive(&secret, 2).roots);
        assert_ne!(derive(&secret, 1).roots, derive(&other, 1).roots);
    }
}

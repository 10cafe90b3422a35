//! The current and previous cluster secret of a running node, and the identities and tokens derived
//! from them.

use std::path::PathBuf;

use anyhow::Context;
use prometheus::IntGauge;

use quorate_admin::backend::AdminToken;
use quorate_admin::backend::published::SECRET_ON_DISKS;
use quorate_base::env::{PerNode, blocking, metrics};
use quorate_base::types::NodeId;
use quorate_network::net::{ClusterSecret, NetError, PeerIdentity};

use quorate_registry::settings::SecretOnDisks;

use crate::config::{Config, InitialResources, RootCredential, Secret, derived_admin_token};
use crate::start::Node;

static HAS_PREVIOUS: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_previous_secret_accepted",
        "1 while the node accepts cluster.previous_secret, otherwise 0.",
    )
});

/// The cluster secrets of a running node.
#[derive(Clone)]
pub(crate) struct Secrets {
    pub(crate) current: ClusterSecret,
    pub(crate) previous: Option<ClusterSecret>,
    /// The root credential derived from the previous secret. It is `None` if the operator
    /// configured that credential explicitly.
    pub(crate) previous_root: Option<RootCredential>,
    pub(crate) data_dir: PathBuf,
}

impl Secrets {
    /// Parses the secrets of a complete configuration. `root` is the root credential that the node
    /// maintains.
    pub(crate) fn of(config: &Config, root: Option<&RootCredential>) -> anyhow::Result<Self> {
        let parse = |secret: &Secret| ClusterSecret::parse(secret.reveal());
        let current = parse(config.cluster.secret.as_ref().context("cluster.secret is missing")?)?;
        let previous = config.cluster.previous_secret.as_ref().map(parse).transpose()?;
        HAS_PREVIOUS.set(i64::from(previous.is_some()));
        let is_unused =
            |it: &RootCredential| root.is_none_or(|root| root.access_key_id != it.access_key_id);
        let previous_root = previous.as_ref().map(RootCredential::derive).filter(is_unused);
        Ok(Self { current, previous, previous_root, data_dir: config.node.data_dir.clone() })
    }

    /// Derives the TLS certificates with which `node` authenticates to its peers.
    pub(crate) fn identity(&self, node: NodeId) -> Result<PeerIdentity, NetError> {
        PeerIdentity::derive_with_previous(&self.current, self.previous.as_ref(), node)
    }

    /// Returns the cluster name for gossip. During a rotation, the name is derived from the
    /// previous secret, because nodes of older releases check the name and know only that secret.
    pub(crate) fn gossip_name(&self) -> String {
        hex::encode(&self.previous.as_ref().unwrap_or(&self.current).derive("gossip")[..8])
    }

    /// Returns the tokens that the admin API accepts. A token derived from the previous secret
    /// stays valid for as long as that secret is configured.
    pub(crate) fn admin_token(&self, token: &str) -> AdminToken {
        let is_derived = token == derived_admin_token(&self.current);
        match self.previous.as_ref().filter(|_| is_derived) {
            Some(previous) => AdminToken::new(token).or(&derived_admin_token(previous)),
            None => AdminToken::new(token),
        }
    }
}

impl Node {
    /// Tells the registry and the peers whether the data disks store the cluster secret. Fails if
    /// MinIO's variable then asks a store without encryption to start it.
    pub(crate) async fn note_secret_on_disks(
        &self,
        config: &Config,
        resources: &InitialResources,
    ) -> anyhow::Result<()> {
        let (config, registry) = (config.clone(), self.registry());
        let secret = blocking(&self.environment().tasks, move || config.secret_on_disks()).await;
        let secret = secret.context("the node is stopping")?;
        registry.set_secret_on_disks(secret);
        if secret == SecretOnDisks::Current {
            self.membership.gossip().publish(SECRET_ON_DISKS, "yes".to_owned());
            // A new disk has no rows yet, so it cannot know the setting.
            if resources.encrypts_all
                && !registry.encrypts_all()
                && !registry.credentials().is_empty()
            {
                secret.forbid("apply MINIO_KMS_AUTO_ENCRYPTION")?;
            }
        }
        Ok(())
    }
}

//! Health findings about the Vault faults that the nodes publish.

use crate::admin_api::{Finding, HealthLevel};
use crate::backend::published::VAULT_FAULT;
use crate::backend::status::name_of;
use quorate_base::types::SortSmall;
use quorate_catalog::KmsError;
use quorate_cluster::membership::{Liveness, PeerState};

use super::codes::HealthCode;

/// A kind of fault, with its health code and its remedy.
pub struct FaultKind {
    /// The metric label and the name in gossip.
    pub label: &'static str,
    code: HealthCode,
    /// The operator's next step.
    pub remedy: &'static str,
}

const UNREACHABLE: FaultKind = FaultKind {
    label: "unreachable",
    code: HealthCode::VaultUnreachable,
    remedy: "start Vault, or correct vault.url and vault.ca_file",
};
const SEALED: FaultKind = FaultKind {
    label: "sealed",
    code: HealthCode::VaultSealed,
    remedy: "unseal Vault: vault operator unseal",
};
const TOKEN_REJECTED: FaultKind = FaultKind {
    label: "token_rejected",
    code: HealthCode::VaultTokenRejected,
    remedy: "write a valid token to vault.token_file, which needs no restart; or change vault.token and restart",
};
const PERMISSION_DENIED: FaultKind = FaultKind {
    label: "permission_denied",
    code: HealthCode::VaultPermissionDenied,
    remedy: "grant the token the policy from docs/guides/encryption.md (vault policy write), and \
             check vault.mount",
};
const KEY_UNUSABLE: FaultKind = FaultKind {
    label: "key_unusable",
    code: HealthCode::VaultKeyUnusable,
    remedy: "check vault.mount; restore the key in Vault, or lower its min_decryption_version and run: quorate \
             encryption rewrap",
};

/// All kinds of faults.
pub const KINDS: [FaultKind; 5] =
    [UNREACHABLE, SEALED, TOKEN_REJECTED, PERMISSION_DENIED, KEY_UNUSABLE];

impl FaultKind {
    /// Returns the name of the fault's health code.
    pub const fn code_name(&self) -> &'static str {
        self.code.name()
    }
}

/// Returns the kind of fault that `error` shows.
pub const fn kind_of(error: &KmsError) -> FaultKind {
    match error {
        KmsError::Unavailable(_) => UNREACHABLE,
        KmsError::Sealed => SEALED,
        KmsError::TokenRejected => TOKEN_REJECTED,
        KmsError::PermissionDenied { .. } => PERMISSION_DENIED,
        KmsError::NoSuchKey | KmsError::KeyUnusable(_) => KEY_UNUSABLE,
    }
}

/// Returns one finding for each kind of fault that the nodes report, with the message of the most
/// severe report.
pub(super) fn findings(peers: &[PeerState]) -> Vec<Finding> {
    let finding = |kind: FaultKind| {
        let report_of = |peer: &PeerState| {
            let (level, rest) = peer.facts.get(VAULT_FAULT)?.split_once(' ')?;
            let message = rest.strip_prefix(kind.label)?.trim_start().to_owned();
            Some((level == "critical", message, name_of(peer)))
        };
        let up = peers.iter().filter(|peer| peer.liveness == Liveness::Up);
        let reports: Vec<_> = up.filter_map(report_of).collect();
        let (is_critical, message, _) = reports.iter().max()?;
        let mut nodes: Vec<&str> = reports.iter().map(|(_, _, node)| node.as_str()).collect();
        nodes.sort_small();
        let summary = format!("{message} (reported by {})", nodes.join(", "));
        let level = if *is_critical { HealthLevel::Critical } else { HealthLevel::Warn };
        Some(kind.code.conditional_finding(level, summary, kind.remedy))
    };
    KINDS.into_iter().filter_map(finding).collect()
}

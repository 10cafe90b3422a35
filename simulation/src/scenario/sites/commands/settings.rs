//! The reference model of settings, credentials and identities.
//!
//! Each setting is a register. It must show its last *binding* change, or a later change that is
//! not binding. An acknowledged change is binding unless a forced promotion may have discarded it,
//! which requires that no site within reach of the new principal had it.

use std::collections::BTreeSet;

use anyhow::ensure;

use super::table::Effect;

/// One command that may have changed a setting.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// The command, its site and its time, for reports.
    pub(super) description: String,
    pub(super) effect: Effect,
    pub(super) evidence: Evidence,
}

/// The operator's knowledge about a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The command is running or has failed.
    Unknown,
    /// The command was acknowledged, and these sites then showed its effect.
    SeenAt(BTreeSet<&'static str>),
    /// Like `SeenAt`, for a revocation that each of those sites enforces after its return.
    RevokedAt(BTreeSet<&'static str>),
    /// All sites have shown the effect, or it concerns only one site.
    Settled,
}

/// The events of a round that may discard acknowledged changes.
#[derive(Clone, Debug, Default)]
pub(super) struct Takeovers {
    /// Each site that was failed over, with the site that received the command.
    pub(super) failovers: BTreeSet<(&'static str, &'static str)>,
    /// Whether the procedures may have replaced the principal too.
    pub(super) is_contested: bool,
    /// Whether a new principal may have been unable to reach a third site.
    pub(super) has_random_faults: bool,
}

impl Takeovers {
    fn is_binding(&self, change: &Change, remaining: &[&'static str]) -> bool {
        let witnesses = match &change.evidence {
            Evidence::Unknown => return false,
            Evidence::Settled => return true,
            Evidence::RevokedAt(sites) if remaining.iter().any(|it| sites.contains(it)) => {
                return true;
            }
            Evidence::SeenAt(sites) | Evidence::RevokedAt(sites) => sites,
        };
        match self.failovers.first() {
            _ if self.is_contested || self.failovers.len() > 1 => false,
            None => true,
            Some((_, successor)) if self.has_random_faults => witnesses.contains(successor),
            Some((failed, _)) => witnesses.iter().any(|site| site != failed),
        }
    }
}

/// The changes of one setting, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Setting(pub(super) Vec<Change>);

impl Setting {
    /// Returns whether `site` did not show the latest acknowledged addition. The absence of that value
    /// there is then no evidence of its removal, because the addition may still be on its way.
    pub(super) fn missed_addition(&self, site: &str) -> bool {
        let addition = self.0.iter().rfind(|it| !it.effect.is_removal()).map(|it| &it.evidence);
        matches!(addition, Some(Evidence::SeenAt(sites)) if !sites.contains(site))
    }

    /// Judges the result of the probe at each site, and returns the setting for the next round.
    pub(super) fn check(
        &self,
        results: &[(&'static str, String)],
        takeovers: &Takeovers,
    ) -> anyhow::Result<Self> {
        let sites: Vec<&'static str> = results.iter().map(|it| it.0).collect();
        let binding = self.0.iter().rposition(|change| takeovers.is_binding(change, &sites));
        let (earlier, current) = self.0.split_at(binding.unwrap_or(0));
        // A command that timed out can still take effect.
        let is_late =
            |it: &&Change| takeovers.has_random_faults && it.evidence == Evidence::Unknown;
        let mut shown = None;
        for change in earlier.iter().filter(is_late).chain(current.iter().rev()) {
            let count = results.iter().filter(|it| change.effect.is_shown_by(&it.1)).count();
            ensure!(
                count == 0 || count == results.len(),
                "I3: the sites disagree about {}: {results:?}",
                change.description
            );
            shown = (count > 0).then_some(change).or(shown);
        }
        ensure!(
            shown.is_some() || binding.is_none(),
            "I4: an acknowledged command was undone: {:?} after {:?} and {takeovers:?}",
            results.first(),
            self.0
        );
        let late = self.0.iter().filter(is_late);
        let settled = shown.map(|it| Change { evidence: Evidence::Settled, ..it.clone() });
        Ok(Self(late.cloned().chain(settled).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Change, Effect, Evidence, Setting, Takeovers};

    /// Returns whether a deleted rule may exist after `north` has failed `east` over.
    fn may_return(deletion: Evidence) -> bool {
        let change = |effect: &str, evidence| Change {
            description: String::new(),
            effect: Effect(effect.to_owned()),
            evidence,
        };
        let setting = Setting(vec![
            change("rule", Evidence::Unknown),
            change("rule", Evidence::Settled),
            change("!rule", deletion),
        ]);
        let takeovers = Takeovers { failovers: [("east", "north")].into(), ..<_>::default() };
        let results = ["east", "west", "north"].map(|site| (site, "rule".to_owned()));
        setting.check(&results, &takeovers).is_ok()
    }

    #[test]
    fn failover_excuses_only_changes_that_no_survivor_had() {
        assert!(may_return(Evidence::Unknown));
        assert!(may_return(Evidence::SeenAt(["east"].into())));
        assert!(!may_return(Evidence::SeenAt(["east", "west"].into())));
        assert!(!may_return(Evidence::RevokedAt(["east"].into())));
    }
}

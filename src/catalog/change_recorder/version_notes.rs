//! The records in a version's outbox that describe no event: withdrawals and pending links.

use quorate_registry::settings::{ChangeSource, EventKind, Purpose, Subscription, SubscriptionId};

use super::ChangeRecorder;
use crate::rows::{ChangeSummary, Outbox, VersionId, Withdrawal};

/// A record that the change of another cluster adds to a version's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionNote {
    /// The version has yet to be linked, with an event of this kind.
    PendingLink(EventKind),
    /// The version's mark is replaced.
    Withdrawal(Option<Withdrawal>),
}

impl ChangeRecorder {
    /// Adds `note` to the outbox of a version's row.
    pub(super) fn add_note(
        &self,
        outbox: &mut Outbox,
        note: VersionNote,
        version: Option<VersionId>,
    ) {
        match note {
            VersionNote::Withdrawal(withdrawal) => outbox.withdrawal = withdrawal.map(Box::new),
            VersionNote::PendingLink(kind) => {
                // A lane keeps working after its site has been removed, so any one of them will do.
                let sites = self.settings.subscriptions.of(Purpose::Site);
                let lane = sites.min_by_key(|it| Some(it.target.as_str()) == self.sending_site());
                let pending = lane.map(|it| it.id).into_iter().collect();
                self.add_bare(outbox, pending, ChangeSummary::bare(kind, version));
            }
        }
    }

    /// Queues the withdrawal of a deleted version for the replication targets that do not receive the
    /// deletion. The entry has the kind `Existing`, so no release and no later rule deletes because of it.
    pub(super) fn add_withdrawal(&self, outbox: &mut Outbox, version: Option<VersionId>) {
        if self.context.source == ChangeSource::Replication {
            return;
        }
        let needs_entry = |target: &&Subscription| {
            let mut rules = target.replication_rules().iter();
            let mut pending = outbox.pending(target.id).filter_map(|it| it.summary.as_ref());
            rules.any(|rule| rule.enabled && self.key.as_str().starts_with(&rule.prefix))
                && !pending.any(|it| it.kind == EventKind::Delete)
        };
        let targets =
            self.settings.subscriptions.iter().filter(needs_entry).map(|it| it.id).collect();
        self.add_bare(outbox, targets, ChangeSummary::bare(EventKind::Existing, version));
    }

    fn add_bare(
        &self,
        outbox: &mut Outbox,
        pending: Vec<SubscriptionId>,
        mut summary: ChangeSummary,
    ) {
        // A copy that is being removed must eventually have nothing left to deliver.
        if !pending.is_empty() && !self.settings.is_leaving() {
            self.sending_site().into_iter().for_each(|site| summary.set_relayed_from(site));
            outbox.push(self.times, pending, summary);
        }
    }
}

//! The refusal of sites that run, or are held at, a release before the previous one.
//!
//! A refused site exchanges only site lists and marks with this site. It therefore counts as
//! unreachable, and all changes between the two sites stay pending until it is upgraded.
//!
//! A site reports its feature revision. Version 0.4.0 reports none, and its calls equal those of
//! 0.3.0, so it is recognized by its S3 errors, which have all elements of Amazon's.
//!
//! # Failure handling
//! - *A proxy answers instead of the site, or the site is not ready.* The previous verdict stays.
//!   Without one, the site is accepted until it responds, because it may need this site to start.

use std::time::Duration;

use http::{Request, StatusCode};

use quorate_base::env::{Monotonic, deadline_in, timeout_at};
use quorate_cluster::membership::facts::{CURRENT_REVISION, PREVIOUS_REVISION};
use quorate_macros::boxed;
use quorate_network::client::outbound::{OutboundBody, read_body};
use quorate_registry::{Entry, StoredEntry, UpgradeHold};

use super::catch_up::OWN_ENTRIES_ROUTE;
use super::channel::Peer;
use super::error::SiteError;
use super::list::{Membership, Site};
use super::service::Sites;
use super::sync::STATUS_TIMEOUT;

/// The time for which the verdict on a site without a revision is reused.
const VERDICT_LIFETIME: Duration = Duration::from_secs(10);
/// The maximum size of an S3 error, in bytes.
const ERROR_BYTES_MAX: usize = 4096;

/// The reason why a site is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    /// The site runs a release before the previous one.
    Older,
    /// The site runs the previous release, but a hold keeps it at older formats.
    Held,
}

impl Refusal {
    fn if_older(is_older: Option<bool>) -> Option<Self> {
        (is_older == Some(true)).then_some(Self::Older)
    }

    fn error(self, site: &str) -> SiteError {
        let cause = match self {
            Self::Older => "runs a release before 0.4.0;",
            Self::Held => {
                "holds its upgrade at the formats of a release before 0.4.0; run 'quorate upgrade \
                 finalize --all-sites' at the principal site, or"
            }
        };
        SiteError::Refused(format!(
            "site '{site}' {cause} stop all of its nodes, upgrade them, and start them"
        ))
    }
}

/// This node's knowledge of the release of another site.
#[derive(Clone, Copy)]
pub(super) struct Verdict {
    time: Monotonic,
    /// Whether the site runs a release before the previous one, if that is known.
    is_older: Option<bool>,
    refusal: Option<Refusal>,
    /// The feature revision of the site.
    revision: u32,
}

fn is_below_previous(hold: UpgradeHold) -> bool {
    hold.limit.is_some_and(|limit| limit < PREVIOUS_REVISION)
}

/// Returns whether the response to `PATCH /` is from a release before 0.4.0, or `None` if it is not
/// the expected error.
fn is_older_response(status: StatusCode, body: &str) -> Option<bool> {
    (status == StatusCode::METHOD_NOT_ALLOWED && body.contains("<Code>MethodNotAllowed</Code>"))
        .then(|| !body.contains("<ResourceType>"))
}

impl Sites {
    /// Returns the feature revision that this site reports to the other sites.
    pub(super) fn revision(&self) -> u32 {
        let limit = self.registry().upgrade_hold().ok().and_then(|hold| hold.limit);
        limit.unwrap_or(CURRENT_REVISION).clamp(PREVIOUS_REVISION, CURRENT_REVISION)
    }

    /// Returns a listed site that has reported a feature revision below `revision`.
    pub(super) fn site_below(&self, revision: u32) -> Option<String> {
        let own = self.membership().ok()?;
        let state = self.state.sync.lock();
        let is_below =
            |site: &&Site| state.verdicts.get(&site.name).is_some_and(|it| it.revision < revision);
        own.others().find(is_below).map(|site| site.name.clone())
    }

    /// Fails if this node has refused the site `name`.
    pub(super) fn require_supported(&self, name: &str) -> Result<(), SiteError> {
        let refusal = self.state.sync.lock().verdicts.get(name).and_then(|it| it.refusal);
        refusal.map_or(Ok(()), |refusal| Err(refusal.error(name)))
    }

    /// Records the verdict on a listed site that has reported `revision`, and fails if it is refused.
    #[boxed]
    pub(super) async fn check_release(
        &self,
        own: &Membership,
        site: &Site,
        revision: Option<u32>,
    ) -> Result<(), SiteError> {
        let time = self.clock().monotonic();
        let known = self.state.sync.lock().verdicts.get(&site.name).copied();
        if revision.is_some() || known.is_none_or(|it| time.since(it.time) >= VERDICT_LIFETIME) {
            let is_older = match known.and_then(|it| it.is_older) {
                Some(false) if revision.is_none() => Some(false),
                earlier => self.is_older(site, revision).await.or(earlier),
            };
            let is_held = revision.is_none() && self.is_held(own, site).await;
            let refusal = Refusal::if_older(is_older).or(is_held.then_some(Refusal::Held));
            let revision = revision.unwrap_or(PREVIOUS_REVISION);
            let verdict = Verdict { time, is_older, refusal, revision };
            self.state.sync.lock().verdicts.insert(site.name.clone(), verdict);
        }
        self.require_supported(&site.name)
    }

    /// Fails if the other cluster of a join is refused. `entries` are those that it has sent.
    #[boxed]
    pub(super) async fn check_joining_release(
        &self,
        site: &Site,
        revision: Option<u32>,
        entries: &[Entry],
    ) -> Result<(), SiteError> {
        let is_held =
            revision.is_none() && entries.iter().filter_map(UpgradeHold::of).any(is_below_previous);
        let refusal = Refusal::if_older(self.is_older(site, revision).await)
            .or(is_held.then_some(Refusal::Held));
        refusal.map_or(Ok(()), |refusal| Err(refusal.error(&site.name)))
    }

    /// Returns whether `site` runs a release before the previous one, or `None` if that is unknown.
    async fn is_older(&self, site: &Site, revision: Option<u32>) -> Option<bool> {
        if let Some(revision) = revision {
            return Some(revision < PREVIOUS_REVISION);
        }
        let outbound = self.state.connector.outbound(site.ca.as_deref()).ok()?;
        let url = format!("{}/", self.endpoints(site).first()?);
        let request = Request::patch(url).body(OutboundBody::default()).ok()?;
        let probe = async {
            let (head, body) = outbound.send(request).await.ok()?.into_parts();
            let body = read_body(body, ERROR_BYTES_MAX).await.ok()?;
            is_older_response(head.status, &String::from_utf8_lossy(&body))
        };
        timeout_at(self.clock(), deadline_in(self.clock(), STATUS_TIMEOUT), probe).await?
    }

    /// Returns whether the shared hold keeps `site` at older formats. Its own copy of the hold counts
    /// too, because this site does not receive the finalization from a principal that it refuses.
    async fn is_held(&self, own: &Membership, site: &Site) -> bool {
        if !self.registry().upgrade_hold().is_ok_and(is_below_previous) {
            return false;
        }
        let (peer, keys) =
            (Peer { site, sender: &own.local, key: &own.list.key }, [UpgradeHold::key()]);
        let reply = self.call_peer(peer, OWN_ENTRIES_ROUTE, &keys, STATUS_TIMEOUT).await;
        reply.map_or(true, |[stored]: [StoredEntry; 1]| {
            stored.entry.as_ref().and_then(UpgradeHold::of).is_some_and(is_below_previous)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{StatusCode, is_older_response};

    #[test]
    fn only_the_expected_error_reveals_the_release() {
        let older = "<Error><Code>MethodNotAllowed</Code><Message>No</Message></Error>";
        let previous = older.replace("</Error>", "<ResourceType>SERVICE</ResourceType></Error>");
        for (status, body, expected) in [
            (405, older, Some(true)),
            (405, previous.as_str(), Some(false)),
            (405, "<html>405 Not Allowed</html>", None),
            (503, "<Error><Code>ServiceUnavailable</Code></Error>", None),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(is_older_response(status, body), expected, "{body}");
        }
    }
}

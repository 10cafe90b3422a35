//! The site list, and the document in which a site stores it. This module performs no I/O.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use http::Uri;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Entropy, UnixMillis};
use quorate_base::types::SortSmall;
use quorate_registry::EntryDigest;

use super::error::SiteError;

/// The maximum number of sites.
pub(super) const SITES_MAX: usize = 32;
/// The maximum number of endpoints of one site.
const ENDPOINTS_MAX: usize = 32;
/// The maximum length of a site name, in bytes.
const NAME_BYTES_MAX: usize = 63;

/// A shared secret. The `Debug` output omits it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct SiteKey(pub(super) String);

impl SiteKey {
    pub(super) fn generate(entropy: &dyn Entropy) -> Self {
        Self(hex::encode([entropy.next_id(), entropy.next_id()].concat()))
    }
}

impl fmt::Debug for SiteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SiteKey")
    }
}

/// The name of a site and the way to reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteAddress {
    /// The name: 1 to 63 lowercase letters, digits and hyphens.
    pub name: String,
    /// The URLs of the site's S3 port, such as `https://s3.west.example.org:9000`.
    pub endpoints: Vec<String>,
    /// The PEM certificates that HTTPS endpoints are verified with; `null` for the system's roots.
    #[serde(default)]
    pub ca: Option<String>,
}

impl SiteAddress {
    /// Validates the name and the endpoints, and removes trailing slashes from the endpoints.
    pub(super) fn validated(mut self) -> Result<Self, SiteError> {
        let name = &self.name;
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !(1..=NAME_BYTES_MAX).contains(&name.len())
            || !name.chars().all(is_allowed)
            || name.starts_with('-')
        {
            return Err(SiteError::Invalid(format!(
                "'{name}' is not a valid site name; use 1 to {NAME_BYTES_MAX} lowercase letters, \
                 digits and hyphens, and do not start with a hyphen"
            )));
        }
        if !(1..=ENDPOINTS_MAX).contains(&self.endpoints.len()) {
            let reason = format!("site '{name}' needs 1 to {ENDPOINTS_MAX} endpoints");
            return Err(SiteError::Invalid(reason));
        }
        self.endpoints = self.endpoints.iter().map(|it| origin_of(it)).collect::<Result<_, _>>()?;
        Ok(self)
    }
}

/// Returns the scheme and authority of a URL that has nothing else.
fn origin_of(url: &str) -> Result<String, SiteError> {
    if url.contains('@') {
        let reason = "a site's endpoint must not contain a user name or password";
        return Err(SiteError::Invalid(reason.to_owned()));
    }
    let uri = url.parse::<Uri>().ok().filter(|uri| uri.path() == "/" && uri.query().is_none());
    match uri.as_ref().map(|uri| (uri.scheme_str(), uri.authority())) {
        Some((Some(scheme @ ("http" | "https")), Some(host))) if !host.host().is_empty() => {
            Ok(format!("{scheme}://{host}"))
        }
        _ => Err(SiteError::Invalid(format!(
            "'{url}' is not a valid endpoint; use the URL of the site's S3 port without a path, \
             such as https://s3.example.org:9000"
        ))),
    }
}

/// One cluster in the site list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The name.
    pub name: String,
    /// The URLs of the site's S3 port, without a trailing slash.
    pub endpoints: Vec<String>,
    /// The PEM certificates that HTTPS endpoints are verified with.
    pub ca: Option<String>,
    /// The cluster ID, which prevents another cluster from taking the site's place.
    pub cluster: String,
}

impl Site {
    pub(super) fn new(address: SiteAddress, cluster: String) -> Self {
        let SiteAddress { name, endpoints, ca } = address;
        Self { name, endpoints, ca, cluster }
    }
}

/// A promotion that did not wait for the former principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Takeover {
    /// The term that the promotion started.
    pub(super) term: u64,
    /// The time up to which the new principal had all changes, or zero if it is unknown.
    pub(super) synced_until: UnixMillis,
    /// The digest of the new principal's entries at the promotion, without the encryption keys.
    #[serde(default)]
    pub(super) entries: Option<EntryDigest>,
}

/// The sites and their principal. Only the principal changes the list, except by a forced promotion.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteList {
    /// The sites, sorted by name.
    pub sites: Vec<Site>,
    /// The name of the principal site.
    pub principal: String,
    /// The number of the principal's term, which grows with every promotion.
    pub term: u64,
    /// The former principal, until the new principal has copied its registry.
    pub handover_from: Option<String>,
    /// The number of changes to the list.
    pub(super) revision: u64,
    /// The latest forced promotion.
    pub(super) takeover: Option<Takeover>,
    /// The names of removed sites. A site that finds its name here leaves.
    pub(super) removed: BTreeSet<String>,
    /// The key that authenticates and encrypts requests between the sites.
    pub(super) key: SiteKey,
}

impl SiteList {
    /// Returns a list whose only site is the principal.
    pub(super) fn of(first: Site, key: SiteKey) -> Self {
        Self {
            principal: first.name.clone(),
            sites: vec![first],
            term: 1,
            handover_from: None,
            revision: 1,
            takeover: None,
            removed: BTreeSet::new(),
            key,
        }
    }

    /// Returns the site with this name.
    #[must_use]
    pub fn site(&self, name: &str) -> Option<&Site> {
        self.sites.iter().find(|site| site.name == name)
    }

    pub(super) fn require(&self, name: &str) -> Result<&Site, SiteError> {
        self.site(name).ok_or_else(|| SiteError::UnknownSite(name.to_owned()))
    }

    /// Returns this list with another site key.
    pub(super) fn with_key(&self, key: &SiteKey) -> Self {
        Self { key: key.clone(), ..self.clone() }
    }

    /// Adds a site, or replaces the site with the same name.
    pub(super) fn insert(&mut self, site: Site) {
        self.removed.remove(&site.name);
        self.sites.retain(|other| other.name != site.name);
        self.sites.push(site);
        self.sites.sort_small_by(|a, b| a.name.cmp(&b.name));
    }

    /// Returns whether this list replaces `other`. If two sites were promoted for the same term, the
    /// greater name wins at every site. A forced promotion ends a concurrent handover to the same site.
    pub(super) fn is_newer_than(&self, other: &Self) -> bool {
        (self.term, &self.principal, self.handover_from.is_none(), self.revision)
            > (other.term, &other.principal, other.handover_from.is_none(), other.revision)
    }

    /// Returns whether `site` decides changes.
    pub(super) fn is_decided_by(&self, site: &str) -> bool {
        self.principal == site && self.handover_from.is_none()
    }

    /// Returns the site from which `site` copies the registry. During a handover, only the new
    /// principal copies it, because the new principal's own registry is not complete yet.
    pub(super) fn source_of(&self, site: &str) -> Option<&str> {
        match self.principal == site {
            true => self.handover_from.as_deref(),
            false => Some(self.principal.as_str()).filter(|_| self.handover_from.is_none()),
        }
    }
}

/// The document that makes a cluster a site.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Membership {
    /// The name of this site.
    pub(super) local: String,
    pub(super) list: Arc<SiteList>,
    /// The term of the latest forced promotion for which `lost_changes` was computed.
    pub(super) reconciled_term: u64,
    /// The entries whose changes a forced promotion has discarded, until an operator acknowledges
    /// them.
    pub(super) lost_changes: Vec<String>,
    /// Whether the site was removed and is becoming a separate cluster.
    pub(super) is_leaving: bool,
    /// The forced promotion that separated this site's registry from the principal's, until this site
    /// has merged its placements.
    #[serde(default)]
    pub(super) fork: Option<Takeover>,
}

impl Membership {
    pub(super) fn new(local: String, list: Arc<SiteList>) -> Self {
        let reconciled_term = list.term;
        Self {
            local,
            list,
            reconciled_term,
            lost_changes: Vec::new(),
            is_leaving: false,
            fork: None,
        }
    }

    /// Replaces the list with a newer one, and notes a forced promotion that only one of them has.
    pub(super) fn replace_list(&mut self, list: Arc<SiteList>) {
        if list.takeover != self.list.takeover {
            let latest =
                self.list.takeover.into_iter().chain(list.takeover).max_by_key(|it| it.term);
            let relisted = self.list.removed.iter().filter(|site| list.site(site).is_some());
            self.lost_changes.extend(relisted.map(|site| format!("site {site} was removed")));
            self.fork = latest.map(|it| Takeover { term: list.term, ..it });
            self.reconciled_term = self.reconciled_term.min(list.term.saturating_sub(1));
        }
        self.list = list;
    }

    /// Returns the forced promotion whose lost changes this site has not recorded yet.
    pub(super) fn unreported_takeover(&self) -> Option<Takeover> {
        self.fork.or(self.list.takeover).filter(|it| it.term > self.reconciled_term)
    }

    /// Iterates over the other sites.
    pub(super) fn others(&self) -> impl Iterator<Item = &Site> {
        self.list.sites.iter().filter(|site| site.name != self.local)
    }
}

#[cfg(test)]
mod tests {
    use super::{Site, SiteAddress, SiteKey, SiteList};

    fn address(name: &str, url: &str) -> SiteAddress {
        SiteAddress { name: name.to_owned(), endpoints: vec![url.to_owned()], ca: None }
    }

    fn list(principal: &str, term: u64, revision: u64) -> SiteList {
        let site = Site::new(address(principal, "http://localhost"), String::new());
        SiteList { term, revision, ..SiteList::of(site, SiteKey(String::new())) }
    }

    #[test]
    fn address_needs_a_plain_name_and_an_origin() {
        let valid = address("eu-1", "https://[::1]:9000/").validated().unwrap();
        assert_eq!(valid.endpoints, ["https://[::1]:9000"]);
        for name in ["", "West", "a;b", "-a", &"a".repeat(64)] {
            assert!(address(name, "http://localhost").validated().is_err(), "{name}");
        }
        for url in ["localhost:9000", "ftp://h", "http://h/b", "http://h?x", "http://u:hush@h"] {
            let error = address("a", url).validated().unwrap_err();
            assert!(!error.to_string().contains("hush"), "{url}");
        }
    }

    #[test]
    fn higher_term_wins_over_any_number_of_revisions() {
        assert!(list("a", 2, 1).is_newer_than(&list("b", 1, 99)));
        assert!(list("b", 2, 1).is_newer_than(&list("a", 2, 99)));
        assert!(!list("a", 2, 1).is_newer_than(&list("a", 2, 1)));
    }

    #[test]
    fn forced_promotion_wins_over_a_concurrent_handover_to_the_same_site() {
        let forced = list("b", 2, 2);
        for revision in 1..=3 {
            let handover_from = Some("a".to_owned());
            let handover = SiteList { handover_from, ..list("b", 2, revision) };

            assert!(forced.is_newer_than(&handover) && !handover.is_newer_than(&forced));
        }
    }

    #[test]
    fn during_a_handover_no_site_decides_and_only_the_new_principal_copies() {
        let list = SiteList { handover_from: Some("a".to_owned()), ..list("b", 2, 2) };

        assert!(!list.is_decided_by("a") && !list.is_decided_by("b"));
        assert_eq!(["a", "b", "c"].map(|site| list.source_of(site)), [None, Some("a"), None]);
    }
}

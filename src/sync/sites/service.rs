//! The handle on the sites, its lookups, and the table of routes that other sites can call.

use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use serde::Serialize;
use serde::de::DeserializeOwned;

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Clock, Entropy, Monotonic};
use quorate_base::types::SortedMap;
use quorate_catalog::Catalog;
use quorate_macros::boxed;
use quorate_network::client::outbound::Connector;
use quorate_registry::{MEMBERSHIP_DOCUMENT, Registry, RegistryError, SiteLink};

use super::envelope::ReplayFilter;
use super::error::SiteError;
use super::list::{Membership, SiteList};
use super::sync::SyncState;

/// A function that serves one route, given the sender's name and the encoded request.
type Handler = Arc<
    dyn Fn(Sites, String, &[u8]) -> BoxFuture<'static, Result<Vec<u8>, SiteError>> + Send + Sync,
>;

/// The state that all clones of [`Sites`] share.
pub(super) struct SitesState {
    catalog: Catalog,
    pub(super) connector: Arc<dyn Connector>,
    routes: RwLock<SortedMap<&'static str, Handler>>,
    pub(super) replays: Mutex<ReplayFilter>,
    /// The time of the latest failure of each endpoint that has not responded since.
    pub(super) failed_endpoints: Mutex<SortedMap<String, Monotonic>>,
    /// The counter that spreads requests across endpoints.
    pub(super) turn: AtomicUsize,
    /// Whether this node has asked the other sites for their site lists since it started.
    pub(super) has_polled: AtomicBool,
    /// Whether the history of the site has a mark for the start of this node.
    pub(super) has_start_mark: tokio::sync::OnceCell<()>,
    pub(super) sync: Mutex<SyncState>,
    pub(super) this: Weak<Self>,
}

/// The sites, as known to this node. It is cheap to clone.
#[derive(Clone)]
pub struct Sites {
    pub(super) state: Arc<SitesState>,
}

impl Sites {
    /// Creates the handle and connects it to the registry. Call this once for each node, and keep
    /// the handle for as long as the node runs.
    #[must_use]
    pub fn new(catalog: Catalog, connector: Arc<dyn Connector>) -> Self {
        let state = Arc::new_cyclic(|this| SitesState {
            catalog,
            connector,
            routes: RwLock::default(),
            replays: Mutex::default(),
            failed_endpoints: Mutex::default(),
            turn: AtomicUsize::new(0),
            has_polled: AtomicBool::new(false),
            has_start_mark: <_>::default(),
            sync: Mutex::default(),
            this: Weak::clone(this),
        });
        let sites = Self { state };
        sites.registry().link_sites(Weak::clone(&sites.state.this) as Weak<dyn SiteLink>);
        sites.add_sync_routes();
        sites.add_catch_up_routes();
        sites.add_history_routes();
        sites.add_recovery_routes();
        sites.add_link_routes();
        sites.add_join_routes();
        sites.add_membership_routes();
        sites
    }

    /// Returns the catalog of this site.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.state.catalog
    }

    /// Returns the registry of this site.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        self.state.catalog.registry()
    }

    /// Returns this node's clock.
    #[must_use]
    pub fn clock(&self) -> &dyn Clock {
        &*self.state.catalog.coordinator().context().clock
    }

    pub(super) fn entropy(&self) -> &dyn Entropy {
        &*self.state.catalog.coordinator().context().entropy
    }

    pub(super) fn cluster_id(&self) -> Result<String, SiteError> {
        let layout = self.catalog().coordinator().layout().map_err(RegistryError::from)?;
        Ok(layout.cluster().to_string())
    }

    /// Returns whether this cluster is a site. The check is one atomic load.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.registry().has_sites()
    }

    /// Returns the stored document, even if this site is leaving.
    pub(super) fn stored_membership(&self) -> Result<Arc<Membership>, SiteError> {
        self.registry().document(MEMBERSHIP_DOCUMENT)?.ok_or(SiteError::NoSites)
    }

    pub(super) fn membership(&self) -> Result<Arc<Membership>, SiteError> {
        Some(self.stored_membership()?).filter(|it| !it.is_leaving).ok_or(SiteError::NoSites)
    }

    /// Returns the site list, unless this cluster is not a site.
    #[must_use]
    pub fn list(&self) -> Option<Arc<SiteList>> {
        self.membership().ok().map(|it| Arc::clone(&it.list))
    }

    /// Returns the name of this site.
    #[must_use]
    pub fn local(&self) -> Option<String> {
        self.membership().ok().map(|it| it.local.clone())
    }

    /// Returns the name of the principal site.
    #[must_use]
    pub fn principal(&self) -> Option<String> {
        self.membership().ok().map(|it| it.list.principal.clone())
    }

    /// Changes the stored document. `edit` is called again if another node changed it first.
    pub(super) async fn change_membership(
        &self,
        edit: impl Fn(&mut Membership) -> Result<(), SiteError> + Send + Sync,
    ) -> Result<(), SiteError> {
        let change = |it: &mut Option<Membership>| edit(it.as_mut().ok_or(SiteError::NoSites)?);
        self.registry().change_document(MEMBERSHIP_DOCUMENT, change).await
    }

    /// Changes a document of this site, which starts with its default value.
    pub(super) async fn change_local<T: Default + Serialize + DeserializeOwned>(
        &self,
        name: &str,
        edit: impl Fn(&mut T) + Send + Sync,
    ) -> Result<(), SiteError> {
        let change = |it: &mut Option<T>| {
            edit(it.get_or_insert_default());
            Ok(())
        };
        // The caller may be a change that holds a row lock of the ordinary handle.
        self.registry().local_site().change_document(name, change).await
    }

    /// Fails while this site's state may be outdated because of a restore.
    pub(super) fn require_current(&self) -> Result<(), SiteError> {
        let Some(reason) = self.registry().site_hold() else { return Ok(()) };
        let outcome = quorate_cluster::tables::Outcome::None;
        Err(RegistryError::Unavailable { outcome, reason: reason.to_owned() }.into())
    }

    /// Serves the calls that [`Sites::call`] makes to `route`, which consists of lowercase letters
    /// and hyphens. The handler receives the name of the calling site, and runs to its end even if
    /// the caller disconnects. It must be idempotent, because a call can be replayed to another node
    /// for five minutes.
    pub fn add_route<Q, R, F>(
        &self,
        route: &'static str,
        handler: impl Fn(Self, String, Q) -> F + Send + Sync + 'static,
    ) where
        Q: DeserializeOwned,
        R: Serialize,
        F: Future<Output = Result<R, SiteError>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |sites, sender, bytes| {
            let reply =
                decode_message(bytes).map(|request| Box::pin(handler(sites, sender, request)));
            async move { Ok(encode_message(&reply?.await?)?) }.boxed()
        });
        self.state.routes.write().insert(route, handler);
    }

    /// Runs the handler of `route` in its own task, so that a disconnect cannot interrupt a change.
    #[boxed]
    pub(super) async fn dispatch(
        &self,
        route: &str,
        sender: String,
        request: &[u8],
    ) -> Result<Vec<u8>, SiteError> {
        let handler = self.state.routes.read().get(route).cloned();
        let unknown = || format!("a site does not support '{route}'; upgrade that site");
        let handler = handler.ok_or_else(|| SiteError::Refused(unknown()))?;
        let work = handler(self.clone(), sender, request);
        let (done, result) = tokio::sync::oneshot::channel();
        let tasks = &self.catalog().coordinator().context().tasks;
        tasks.spawn("site call", work.map(|reply| drop(done.send(reply))).boxed()).detach();
        result.await.unwrap_or_else(|_| {
            let (outcome, reason) =
                (quorate_cluster::tables::Outcome::Unknown, "the node is shutting down".to_owned());
            Err(RegistryError::Unavailable { outcome, reason }.into())
        })
    }
}

//! The dispatcher that routes each request from a peer to the component that serves it.

use std::convert::identity;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;

use quorate_admin::object_health::{OBJECT_HEALTH_SERVICE, ObjectMonitor};
use quorate_blob::{BLOB_SERVICE, Blobs};
use quorate_catalog::Catalog;
use quorate_cluster::membership::{MEMBERSHIP_SERVICE, Membership};
use quorate_cluster::tables::{Coordinator, REPAIR_SERVICE, REPLICA_SERVICE, Repair, TURN_SERVICE};
use quorate_delivery::ChangeDelivery;
use quorate_macros::boxed;
use quorate_network::net::{
    BulkStream, Handler, HandlerError, LargeCallServer, Message, RequestContext, ServiceId,
    inline_response,
};
use quorate_registry::REGISTRY_SERVICE;
use quorate_sync::events::{WATCH_SERVICE, WatchHub};
use quorate_topology::{TOPOLOGY_SERVICE, Topology};
use quorate_values::Values;

use crate::links::service::LINK_SERVICE;
use crate::start::Node;
use quorate_admin::backend::{QUERY_SERVICE, QueryServer};

/// The handler for all peer RPCs, which dispatches them by service id.
pub(crate) struct RpcDispatcher {
    pub(crate) membership: Arc<Membership>,
    pub(crate) coordinator: Coordinator,
    pub(crate) blobs: Blobs,
    pub(crate) catalog: Catalog,
    pub(crate) repair: Arc<Repair>,
    pub(crate) topology: Topology,
    pub(crate) object_monitor: Arc<ObjectMonitor>,
    pub(crate) watch_hub: WatchHub,
    pub(crate) peer_queries: QueryServer,
    pub(crate) node: Weak<Node>,
    /// Server for calls that use a bulk stream because the request or its response does not fit
    /// into one frame.
    pub(crate) large_calls: LargeCallServer,
}

impl RpcDispatcher {
    /// Records a request that may use this node's disks. Idle nodes also call the other services.
    fn note(&self, service: ServiceId) {
        let activity = self.coordinator.context().activity();
        match service {
            REPLICA_SERVICE => activity.note_request(),
            // The scrubber of a peer sends such requests too.
            BLOB_SERVICE => activity.note(),
            _ => {}
        }
    }

    /// Passes a request of the registry's service to the component that can decode it.
    async fn serve_catalog(&self, request: Message) -> Result<Message, HandlerError> {
        if let Some(response) = quorate_maintenance::serve(&self.catalog, &request).await {
            return response;
        }
        if let Some(response) = self.catalog.outboxes().serve(&request).await {
            return response;
        }
        if let Some(response) = self.catalog.kv().serve(&request).await {
            return response;
        }
        self.catalog.serve(request).await
    }

    async fn call_other_service(
        &self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> Result<Message, HandlerError> {
        match service {
            MEMBERSHIP_SERVICE => self.membership.serve(request).await.map(inline_response),
            TURN_SERVICE => self.coordinator.serve_turn(request).await,
            BLOB_SERVICE => self.blobs.server().serve_call(request).await,
            REGISTRY_SERVICE => {
                self.catalog.registry().note_contact(context.peer);
                self.serve_catalog(request).await.map(inline_response)
            }
            REPAIR_SERVICE => self.repair.serve(context.peer, request).await.map(inline_response),
            TOPOLOGY_SERVICE => self.topology.serve(request).await,
            OBJECT_HEALTH_SERVICE => self.object_monitor.serve(request).await.map(inline_response),
            QUERY_SERVICE => self.peer_queries.serve(request).await.map(inline_response),
            LINK_SERVICE => match self.node.upgrade() {
                Some(node) => Box::pin(node.serve_links(request)).await,
                None => Err(HandlerError::Refused("the node is stopping".to_owned())),
            },
            WATCH_SERVICE => self.watch_hub.serve(context.peer, &request),
            _ => Err(HandlerError::unknown_service(service)),
        }
    }
}

#[boxed]
impl Handler for RpcDispatcher {
    fn call<'a, 'f>(
        &'a self,
        context: RequestContext,
        service: ServiceId,
        request: Message,
    ) -> BoxFuture<'f, Result<Message, HandlerError>>
    where
        'a: 'f,
        Self: 'f,
    {
        self.note(service);
        // A future for all services is as large as that of the largest one, so the most frequent
        // service has its own.
        match service {
            REPLICA_SERVICE => {
                self.coordinator.serve_replica_of(context.peer, request, inline_response)
            }
            _ => Box::pin(self.call_other_service(context, service, request)),
        }
    }

    async fn bulk(
        &self,
        context: RequestContext,
        service: ServiceId,
        header: Bytes,
        stream: BulkStream,
    ) -> Result<(), HandlerError> {
        self.note(service);
        match service {
            BLOB_SERVICE => {
                let served = self.blobs.server().serve_bulk(header, stream).await;
                // An upload that fails leaves dead chunks behind.
                self.note(service);
                served
            }
            MEMBERSHIP_SERVICE
            | REPLICA_SERVICE
            | REGISTRY_SERVICE
            | REPAIR_SERVICE
            | QUERY_SERVICE
            | OBJECT_HEALTH_SERVICE => {
                let clock = &*self.coordinator.context().clock;
                let received = self.large_calls.take_in(clock, context, &header, stream).await;
                let (request, caller) = received?;
                let response = match service {
                    MEMBERSHIP_SERVICE => self.membership.serve(request).await?,
                    REGISTRY_SERVICE => self.serve_catalog(request).await?,
                    REPAIR_SERVICE => self.repair.serve(context.peer, request).await?,
                    OBJECT_HEALTH_SERVICE => self.object_monitor.serve(request).await?,
                    QUERY_SERVICE => self.peer_queries.serve(request).await?,
                    _ => self.coordinator.serve_replica_of(context.peer, request, identity).await?,
                };
                caller.answer(response).await
            }
            ServiceId(number) => Err(HandlerError::Refused(format!(
                "service {number} does not support bulk transfers"
            ))),
        }
    }
}

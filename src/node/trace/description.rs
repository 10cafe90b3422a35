//! The conversion of audit events and timelines into the form in which a trace shows them.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_access::audit::Event;
use quorate_access::audit::trace::{TracedRequest, TracedWait};
use quorate_base::env::UnixMillis;
use quorate_base::env::timeline::{Resource, Waited};
use quorate_base::types::NodeId;
use quorate_blob::BLOB_SERVICE;
use quorate_cluster::tables::REPLICA_SERVICE;
use quorate_network::signature::dates;

use crate::start::Node;

/// The number of resources that are reported for one request, not counting `other`.
const RESOURCES_MAX: usize = 7;

/// The approximate size of a reported request apart from the texts that clients choose, in bytes.
const FIXED_BYTES: usize = 1_000;

/// A request whose resources have no names yet. The poll looks them up, so that requests do not.
pub(super) struct BufferedRequest {
    pub(super) request: TracedRequest,
    waits: Vec<(Resource, Waited)>,
}

impl BufferedRequest {
    pub(super) fn of(event: &Event) -> Self {
        let (waited, mut waits) =
            event.timeline.as_ref().map(|it| it.summary()).unwrap_or_default();
        waits.sort_by_key(|(_, waited)| Reverse(waited.total));
        waits.truncate(RESOURCES_MAX);
        waits.shrink_to_fit();
        let duration_us = event.duration_us.saturating_sub(micros(waited));
        let signer = event.acting_as.as_ref().or(event.principal.as_ref());
        let access_key_id = signer.and_then(|it| it.access_key_id.clone());
        let request = TracedRequest {
            time: dates::iso(UnixMillis(event.time)),
            node: event.node.to_string(),
            api: serde_json::json!(event.api).as_str().unwrap_or_default().to_owned(),
            operation: event.operation.as_ref().unwrap_or(&event.method).clone(),
            method: event.method.clone(),
            target: target_of(event),
            query: event.query.clone(),
            status: event.status,
            error: error_of(event).map(str::to_owned),
            // A request can succeed although an optional permission was denied.
            reason: error_of(event).and_then(|_| event.reason.clone()),
            principal: principal_of(event),
            access_key_id: access_key_id.or_else(|| event.claimed_access_key_id.clone()),
            source_ip: event.source_ip.map(|address| address.to_string()),
            request_id: event.request_id.clone(),
            bytes_received: event.bytes_received,
            bytes_sent: event.bytes_sent,
            first_byte_us: event.first_byte_us,
            duration_us: event.duration_us,
            waits: vec![TracedWait {
                kind: "other".to_owned(),
                duration_us,
                ..TracedWait::default()
            }],
        };
        Self { request, waits }
    }

    pub(super) fn size(&self) -> usize {
        let TracedRequest { operation, method, target, query, reason, principal, .. } =
            &self.request;
        let texts =
            [query, reason, principal].into_iter().flatten().chain([operation, method, target]);
        FIXED_BYTES + texts.map(String::len).sum::<usize>()
    }
}

pub(super) fn error_of(event: &Event) -> Option<&str> {
    event.error.as_deref().or_else(|| event.objects.iter().find_map(|it| it.error))
}

pub(super) fn target_of(event: &Event) -> String {
    match (&event.bucket, &event.key) {
        (Some(bucket), Some(key)) => format!("{bucket}/{key}"),
        (Some(bucket), None) => bucket.clone(),
        (None, _) => event.path.clone(),
    }
}

pub(super) fn principal_of(event: &Event) -> Option<String> {
    let identity = event.principal.as_ref()?;
    let name = event.principal_name.as_deref().filter(|_| event.acting_as.is_none());
    Some(name.or(identity.arn.as_deref()).unwrap_or(identity.kind).to_owned())
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// The names of a node's peers and disks.
pub(super) struct ResourceNames<'a> {
    node: &'a Node,
    peers: BTreeMap<NodeId, String>,
}

impl<'a> ResourceNames<'a> {
    pub(super) fn of(node: &'a Node) -> Self {
        Self { node, peers: node.coordinator.peers().names() }
    }

    pub(super) fn peer(&self, peer: NodeId) -> String {
        self.peers.get(&peer).cloned().unwrap_or_else(|| peer.to_string())
    }

    pub(super) fn request(
        &self,
        BufferedRequest { mut request, waits }: BufferedRequest,
    ) -> TracedRequest {
        for (resource, waited) in waits {
            let unfinished = waited.open > 0 && resource != Resource::Client;
            request.waits.push(TracedWait { unfinished, ..self.wait(resource, waited.total) });
        }
        // A replica that the quorum did not need has the longest wait, but is not the cause.
        request.waits.sort_by_key(|wait| (wait.unfinished, Reverse(wait.duration_us)));
        request
    }

    pub(super) fn wait(&self, resource: Resource, duration: Duration) -> TracedWait {
        let (settings, disks) = (&self.node.settings, self.node.blobs.segments());
        let (kind, disk) = match resource {
            Resource::Client => ("client", None),
            Resource::RateLimit => ("rate_limit", None),
            Resource::MetadataRead => ("metadata_read", Some(settings.disks.home.clone())),
            Resource::MetadataWrite => ("metadata_write", Some(settings.disks.home.clone())),
            Resource::DiskRead(disk) => ("disk_read", disks.path_of_disk(disk)),
            Resource::DiskWrite(disk) => ("disk_write", disks.path_of_disk(disk)),
            Resource::Peer(_, service) if service == BLOB_SERVICE.0 => ("peer_data", None),
            Resource::Peer(_, service) if service == REPLICA_SERVICE.0 => ("peer_metadata", None),
            Resource::Peer(..) => ("peer_coordination", None),
        };
        let node = match resource {
            Resource::Peer(peer, _) => Some(self.peer(peer)),
            _ => disk.as_ref().map(|_| settings.name.clone()),
        };
        TracedWait {
            kind: kind.to_owned(),
            node,
            disk,
            duration_us: micros(duration),
            unfinished: false,
        }
    }
}

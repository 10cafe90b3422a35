//! The description of a request that the events of its writes report.

use quorate_access::audit::clipped;
use quorate_catalog::{Requester, WriteContext};
use quorate_network::http::Caller as Peer;
use quorate_registry::settings::{ChangeSource, EventKind};

use super::call::Call;
use super::operation::Operation;
use super::request::Request;

/// Returns the kind of event that a successful operation causes, unless the catalog can infer it.
const fn event_kind(operation: &Operation, request: &Request) -> Option<EventKind> {
    Some(match operation {
        Operation::PutObject(_) if request.form.is_some() => EventKind::Post,
        Operation::PutObject(_) => EventKind::Put,
        Operation::CopyObject(_) => EventKind::Copy,
        Operation::PutObjectTagging(_) => EventKind::PutTagging,
        Operation::DeleteObjectTagging(_) => EventKind::DeleteTagging,
        Operation::PutObjectAcl(_) => EventKind::PutAcl,
        Operation::PutObjectRetention(_) => EventKind::PutRetention,
        Operation::PutObjectLegalHold(_) => EventKind::PutLegalHold,
        _ => return None,
    })
}

impl Call {
    /// Returns the sender of the request, as an event reports it.
    pub(super) fn requester(&self, peer: Option<Peer>) -> Requester {
        let address = peer.and_then(|peer| peer.address).map(|it| it.ip().to_canonical());
        Requester {
            principal: self.caller.principal().map_or("", |it| it.access_key_id()).to_owned(),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
            request_id: self.ids.request.clone(),
            user_agent: self.request.header("user-agent").map(clipped).unwrap_or_default(),
        }
    }

    /// Attaches the write context if the request may write to a bucket with subscriptions. Other
    /// requests pay only for this check.
    pub(super) fn with_write_context(mut self, operation: &Operation, peer: Option<Peer>) -> Self {
        let target = self.access.target().ok().filter(|_| !self.request.method.is_safe());
        if target.is_some_and(|it| !it.bucket_for_lookup().settings.subscriptions.is_empty()) {
            let context = WriteContext {
                source: ChangeSource::Client,
                kind: event_kind(operation, &self.request),
                requester: Some(self.requester(peer)),
            };
            self.catalog = Some(self.shared.catalog.with_context(context).into());
        }
        self
    }
}

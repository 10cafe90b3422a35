//! The receiving side of exact replication, which is an extension of the S3 API. The operation
//! authorizes the request and passes its body to [`receive`].

use axum::body::Body;
use futures_util::{StreamExt, stream};

use crate::s3::access::permission::Action;
use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_base::types::Key;
use quorate_catalog::{BodySource, CatalogError, ObjectRecord, ObjectSettings};
use quorate_delivery::ReplicaError;
use quorate_registry::BucketRecord;
use quorate_registry::identities::CallContext;
use quorate_registry::settings::Right;
use quorate_registry::settings::policy::S3_ARN_PREFIX;
use quorate_sync::bucket_replication::exact::{
    EntryAccess, ExactResponse, Exposure, QUERY_PARAMETER, ReplicaRights, ReplicaSender,
    RequestKind, RequestToken, SenderAccess, entry_history_name, receive,
};

use super::version;

/// The parameters of a request of the exact replication protocol.
#[derive(Debug)]
pub(crate) struct ReplicateObject {
    token: RequestToken,
    /// The key that the request changes, if any.
    key: Option<Key>,
}

fn call_context(call: &Call, bucket: &BucketRecord) -> CallContext {
    let context = CallContext::new(call.shared.clock.wall(), call.peer);
    context.with_request(&call.request).with_resource_account(&bucket.owner.0)
}

/// Returns the way in which the caller could erase the history of the bucket, if one is known.
fn exposure(call: &Call) -> Result<Option<Exposure>, S3Error> {
    let (bucket, permit) = (call.bucket()?, call.access.target()?);
    // Object lock keeps versioning enabled.
    let versioning = bucket.lock.is_none().then_some(Action::PutBucketVersioning);
    let mut settings =
        [Action::PutLifecycleConfiguration, Action::PutBucketPolicy].into_iter().chain(versioning);
    let may_write_entries = || {
        let (keys, context) =
            (format!("{S3_ARN_PREFIX}{}/", bucket.name), call_context(call, bucket));
        call.caller.principal().is_some_and(|caller| {
            ["kv:PutValue", "kv:DeleteValue"]
                .iter()
                .any(|it| caller.allows_iam(it, &keys, &context))
        })
    };
    Ok(if !bucket.is_versioned() {
        Some(Exposure::Unversioned)
    } else if !permit.is_always_denied(Action::DeleteObject.for_version()) {
        Some(Exposure::Versions)
    } else if settings.any(|action| permit.allows_on_bucket(action)) {
        Some(Exposure::Settings)
    } else {
        may_write_entries().then_some(Exposure::Entries)
    })
}

impl ReplicateObject {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        version::reject(request)?;
        let text = request.query.get(QUERY_PARAMETER).unwrap_or_default();
        let invalid = |message: &'static str| S3Error::argument(QUERY_PARAMETER, text, message);
        let token: RequestToken = text.parse().map_err(invalid)?;
        if token.kind.is_write() != request.key.is_some() {
            return Err(invalid("a write must name an object, and any other request a bucket"));
        }
        let key = token.kind.is_write().then(|| request.key()).transpose()?;
        Ok(Self { token, key })
    }

    /// Returns the action that the request needs. A request without a key needs it for any key.
    pub(crate) const fn action(&self) -> Action {
        match self.token.kind {
            RequestKind::Delete => Action::ReplicateDelete,
            RequestKind::Hello | RequestKind::Object | RequestKind::Compare => {
                Action::ReplicateObject
            }
        }
    }

    /// Applies the rules of the key-value API, to which bucket policies and ACLs grant no access.
    fn entry_access(&self, call: &Call) -> Result<EntryAccess, S3Error> {
        let (right, action) = match self.token.kind {
            RequestKind::Object => (Right::Write, "kv:PutValue"),
            RequestKind::Delete => (Right::Write, "kv:DeleteValue"),
            RequestKind::Hello | RequestKind::Compare => (Right::Read, "kv:ListKeys"),
        };
        let bucket = call.bucket()?;
        let context = call_context(call, bucket);
        let key = self.key.as_ref().map(|key| format!("/{}", key.as_str())).unwrap_or_default();
        let resource = format!("{S3_ARN_PREFIX}{}{key}", bucket.name);
        let has_history = entry_history_name(call.catalog().registry(), bucket).is_some();
        let is_allowed = call.caller.principal().is_some_and(|caller| {
            let allows = |action| caller.allows_iam(action, &resource, &context);
            // Unlike the ordinary actions, this one cannot bypass the history with the key-value API.
            let may_replicate = || {
                has_history
                    && allows("kv:Replicate")
                    && !caller.denies_iam(action, &resource, &context)
            };
            bucket.allows(caller.account(), right)
                && (caller.has_all_rights() || allows(action) || may_replicate())
        });
        Ok(if is_allowed { EntryAccess::Allowed } else { EntryAccess::Denied })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let (permit, untagged) = (call.access.target()?, ObjectSettings::default());
        if self.token.kind == RequestKind::Compare {
            permit.check_action(Action::ListBucketVersions, &untagged)?;
        }
        // A replica must not achieve what a policy denies to an ordinary request.
        let retains_versions = self.key.is_some()
            && call.bucket()?.is_versioned()
            && permit.is_denied(Action::DeleteObject.for_version());
        let ordinary: &[Action] = match self.token.kind {
            RequestKind::Object => &[Action::PutObject],
            RequestKind::Delete if retains_versions => &[Action::DeleteObject],
            RequestKind::Delete => &[Action::DeleteObject, Action::DeleteObject.for_version()],
            RequestKind::Hello | RequestKind::Compare => &[],
        };
        if ordinary.iter().any(|action| permit.is_denied(*action)) {
            return Err(Code::AccessDenied.into());
        }
        let allows = |action| self.key.is_some() && permit.check_action(action, &untagged).is_ok();
        let sender = ReplicaSender::Bucket(ReplicaRights {
            key: self.key.clone(),
            may_tag: allows(Action::ReplicateTags),
            may_retain: allows(Action::RetainNewObject),
            may_hold: allows(Action::HoldNewObject),
        });
        let pieces = stream::try_unfold(body.open(), |mut body| async move {
            let Some(piece) = body.next().await? else {
                body.verify()?;
                return Ok::<_, CatalogError>(None);
            };
            Ok(Some((piece, body)))
        });
        let may_read = |object: &ObjectRecord| {
            let action = object.version.map_or("s3:GetObject", |_| "s3:GetObjectVersion");
            let permit = call.access.read_permit(object.key.as_str(), object.version);
            let is_allowed = permit.is_ok_and(|it| it.check_object(&object.settings).is_ok());
            is_allowed.then_some(()).ok_or(ReplicaError::Denied(action))
        };
        let (entries, exposure) = (self.entry_access(&call)?, exposure(&call)?);
        let sender = SenderAccess {
            sender: &sender,
            entries,
            may_read: &may_read,
            retains_versions,
            exposure,
        };
        let received = receive(call.catalog(), call.bucket()?, sender, self.token, pieces.boxed());
        let ExactResponse { status, body } = received.await;
        let mut reply = reply::empty(status).map(|_| Body::from(body));
        reply::set(&mut reply, "content-type", "application/octet-stream");
        Ok(reply)
    }
}

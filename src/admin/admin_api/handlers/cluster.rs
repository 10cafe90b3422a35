//! The handlers for the status, disks, repair and encryption of the cluster.

use crate::admin_api::dispatch::Routes;
use crate::admin_api::endpoints;
use crate::admin_api::object_health::LossAction;

pub(super) fn routes() -> Routes {
    Routes::new()
        .serve(endpoints::INIT, async |call| call.control.init(call.input?).await)
        .serve(endpoints::STATUS, async |call| call.control.status().await)
        .serve(endpoints::RING, async |call| call.control.ring().await)
        .serve(endpoints::PARTITIONS, async |call| call.control.partitions().await)
        .serve(endpoints::TRAFFIC, async |call| Ok(call.control.traffic()))
        .serve(endpoints::HINTS, async |call| call.control.hints().await)
        .serve(endpoints::WORKERS, async |call| Ok(call.control.workers()))
        .serve(endpoints::REPAIR_STATUS, async |call| call.control.repair(None).await)
        .serve(endpoints::REPAIR, async |call| call.control.repair(Some(call.input?)).await)
        .serve(endpoints::ENCRYPTION, async |call| call.control.encryption(None).await)
        .serve(endpoints::CHANGE_ENCRYPTION, async |call| {
            call.control.encryption(Some(call.input?)).await
        })
        .serve(endpoints::REWRAP, async |call| call.control.rewrap(call.input?).await)
        .serve(endpoints::RETIRE, async |call| call.control.retire(call.input?).await)
        .serve(endpoints::KEY_USAGE, async |call| call.control.key_usage(call.input?).await)
        .serve(endpoints::DISKS, async |call| call.control.disks(None).await)
        .serve(endpoints::CHANGE_DISK, async |call| call.control.disks(Some(call.input?)).await)
        .serve(endpoints::SECRET, async |call| call.control.secret(None).await)
        .serve(endpoints::CHANGE_SECRET, async |call| call.control.secret(Some(call.input?)).await)
        .serve(endpoints::LOSSES, async |call| call.control.losses(LossAction::Report).await)
        .serve(endpoints::ACKNOWLEDGE_LOSSES, async |call| {
            call.control.losses(LossAction::Acknowledge).await
        })
}

//! The handlers for the status, settings, disks, repair, encryption and upgrade of the cluster.

use crate::admin_api::{LossAction, endpoints};
use crate::backend::dispatch::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::INIT, async |call| call.control.init_cluster(call.input?).await)
        .serve(endpoints::STATUS, async |call| {
            Ok(call.control.node.status(call.control.default_level).await)
        })
        .serve(endpoints::RING, async |call| {
            Ok(call.control.node.ring_report(&*call.control.node.current_layout()?))
        })
        .serve(endpoints::PARTITIONS, async |call| {
            Ok(call.control.node.partition_map(&*call.control.node.current_layout()?).await)
        })
        .serve(endpoints::TRAFFIC, async |call| {
            Ok(call.control.traffic.report(call.control.node.clock.wall()))
        })
        .serve(endpoints::HINTS, async |call| Ok(call.control.node.hints_report().await))
        .serve(endpoints::WORKERS, async |call| Ok(call.control.node.workers_report()))
        .serve(endpoints::REPAIR_STATUS, async |call| call.control.node.repair_report(None).await)
        .serve(endpoints::REPAIR, async |call| {
            call.control.node.repair_report(Some(call.input?)).await
        })
        .serve(endpoints::ENCRYPTION, async |call| {
            call.control.node.check_secret()?;
            call.control.change_encryption(None).await
        })
        .serve(endpoints::CHANGE_ENCRYPTION, async |call| {
            call.control.change_encryption(Some(call.input?)).await
        })
        .serve(endpoints::REWRAP, async |call| call.control.rewrap_keys(call.input?).await)
        .serve(endpoints::RETIRE, async |call| call.control.retire_generation(call.input?).await)
        .serve(endpoints::KEY_USAGE, async |call| call.control.count_key_usage(call.input?).await)
        .serve(endpoints::DISKS, async |call| call.control.node.change_disks(None).await)
        .serve(endpoints::CHANGE_DISK, async |call| {
            call.control.node.change_disks(Some(call.input?)).await
        })
        .serve(endpoints::SECRET, async |call| call.control.change_secret(None).await)
        .serve(endpoints::CHANGE_SECRET, async |call| {
            call.control.change_secret(Some(call.input?)).await
        })
        .serve(endpoints::LOSSES, async |call| call.control.handle_losses(LossAction::Report).await)
        .serve(endpoints::ACKNOWLEDGE_LOSSES, async |call| {
            call.control.handle_losses(LossAction::Acknowledge).await
        })
        .merge(operation_routes())
}

fn operation_routes() -> Routes {
    Routes::default()
        .serve(endpoints::CONFIRM_TIME, async |call| call.control.confirm_time(call.input?).await)
        .serve(endpoints::SERVER, async |call| call.control.process.server_report())
        .serve(endpoints::CHANGE_SERVER_DISK, async |call| {
            call.control.process.change_server_disk(call.input?).await
        })
        .serve(endpoints::UPGRADE_STATUS, async |call| call.control.upgrade_status())
        .serve(endpoints::HOLD_UPGRADE, async |call| call.control.hold_upgrade().await)
        .serve(endpoints::FINALIZE_UPGRADE, async |call| {
            call.control.finalize_upgrade(call.input?).await
        })
        .serve(endpoints::TRACE, async |call| {
            let report = call.control.node.poll_trace(&call.input?).await?;
            // The audit log records the start of a trace, but not its further polls.
            if report.elapsed_ms.is_some() {
                quorate_access::audit::omit();
            }
            Ok(report)
        })
        .serve(endpoints::USAGE, async |call| Ok(call.control.node.usage_report().await))
        .serve(endpoints::STORAGE, async |call| {
            call.control.node.survey_replicas().await;
            Ok(call.control.node.storage_report(call.control.redundancy_risk))
        })
        .serve(endpoints::BACKLOGS, async |call| Ok(call.control.node.backlogs_report()))
        .serve(endpoints::LINKS, async |call| Ok(call.control.node.link_matrix().await))
        .serve(endpoints::SETTINGS, async |call| Ok(call.control.settings_report().await))
        .serve(endpoints::RELOAD_SETTINGS, async |call| Ok(call.control.reload_cluster().await))
        .serve(endpoints::NODE_DIAGNOSTICS, async |call| {
            call.control.diagnostics(&call.path[0]).await
        })
}

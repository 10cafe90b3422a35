//! The handlers for the layout and its members.

use quorate_topology::{HealingReport, LayoutInfo, MemberSelector, StageRequest};

use crate::admin_api::{
    ApiResult, CommitRequest, LayoutChange, MaintenanceRequest, endpoints, invalid,
};
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LAYOUT, async |call| {
            Ok(call.control.node.topology.info(&*call.control.node.current_layout()?))
        })
        .serve(endpoints::STAGE, stage)
        .serve(endpoints::STAGE_DOUBLING, stage_doubling)
        .serve(endpoints::CLEAR, async |call| {
            call.control.change_members(LayoutChange::Clear).await
        })
        .serve(endpoints::PLAN, async |call| {
            call.control.preview_members(Some(StageRequest { wishes: Vec::new() })).await
        })
        .serve(endpoints::PLAN_WITH, async |call| {
            call.control.preview_members(Some(call.input?)).await
        })
        .serve(endpoints::COMMIT, async |call| {
            call.control.change_members(LayoutChange::Commit(call.input?)).await
        })
        .serve(endpoints::CANCEL, cancel)
        .serve(endpoints::CANCEL_PLAN, async |call| call.control.preview_members(None).await)
        .serve(endpoints::TRANSFERS, async |call| {
            let node = &call.control.node;
            let mut transfers = node.topology.transfers(&*node.current_layout()?).await;
            call.control.withhold_power_off_advice(&mut transfers).await;
            Ok(transfers)
        })
        .serve(endpoints::LIST_NODES, async |call| {
            Ok(call.control.node.topology.healing_report(&*call.control.node.current_layout()?))
        })
        .serve(endpoints::SET_MAINTENANCE, set_maintenance)
        .serve(endpoints::APPROVE_REBUILD, async |call| {
            call.control.record_rebuild_approval(&call.path[0])
        })
        .serve(endpoints::OK_TO_STOP, async |call| call.control.check_stop(call.input?).await)
        .serve(endpoints::SET_ZONE_MAINTENANCE, async |call| {
            call.control.set_maintenance(MemberSelector::Zone(&call.path[0]), call.input?).await
        })
        .serve(endpoints::REBUILD_STATE, async |call| {
            call.control.rebuild_state(&call.path[0]).await
        })
}

async fn stage(Call { control, input, .. }: Call<0, StageRequest>) -> ApiResult<LayoutInfo> {
    let request = input?;
    if request.wishes.is_empty() {
        return Err(invalid("cannot stage changes: the list 'wishes' is empty"));
    }
    control.change_members(LayoutChange::Stage(request)).await
}

/// Cancels the running plan. The body is optional.
async fn cancel(Call { control, input, .. }: Call<0, CommitRequest>) -> ApiResult<LayoutInfo> {
    control.change_members(LayoutChange::Cancel(input?)).await
}

async fn set_maintenance(
    Call { control, path: [name], input }: Call<1, MaintenanceRequest>,
) -> ApiResult<HealingReport> {
    let request = input?;
    control.node.current_layout()?;
    control.set_maintenance(MemberSelector::Name(&name), request).await
}

async fn stage_doubling(Call { control, .. }: Call) -> ApiResult<LayoutInfo> {
    control.node.current_layout()?;
    control.node.topology.stage_doubling().await.map_err(|error| control.topology_error(error))
}

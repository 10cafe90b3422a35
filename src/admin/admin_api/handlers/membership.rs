//! The handlers for the layout and its members.

use quorate_topology::{HealingReport, LayoutInfo, StageRequest};

use crate::admin_api::dispatch::{Call, Routes};
use crate::admin_api::endpoints;
use crate::admin_api::error::{ApiResult, invalid};
use crate::admin_api::layout::{CommitRequest, LayoutChange};
use crate::admin_api::nodes::MaintenanceRequest;
use crate::admin_api::rebuild::RebuildApproval;

pub(super) fn routes() -> Routes {
    Routes::new()
        .serve(endpoints::LAYOUT, async |call| call.control.layout().await)
        .serve(endpoints::STAGE, stage)
        .serve(endpoints::STAGE_DOUBLING, async |call| call.control.stage_doubling().await)
        .serve(endpoints::CLEAR, async |call| call.control.change_layout(LayoutChange::Clear).await)
        .serve(endpoints::PLAN, async |call| {
            call.control.plan(Some(StageRequest { wishes: Vec::new() })).await
        })
        .serve(endpoints::PLAN_WITH, async |call| call.control.plan(Some(call.input?)).await)
        .serve(endpoints::COMMIT, async |call| {
            call.control.change_layout(LayoutChange::Commit(call.input?)).await
        })
        .serve(endpoints::CANCEL, cancel)
        .serve(endpoints::CANCEL_PLAN, async |call| call.control.plan(None).await)
        .serve(endpoints::TRANSFERS, async |call| call.control.transfers().await)
        .serve(endpoints::LIST_NODES, async |call| call.control.nodes(None).await)
        .serve(endpoints::SET_MAINTENANCE, set_maintenance)
        .serve(endpoints::APPROVE_REBUILD, approve_rebuild)
}

async fn stage(Call { control, input, .. }: Call<0, StageRequest>) -> ApiResult<LayoutInfo> {
    let request = input?;
    if request.wishes.is_empty() {
        return Err(invalid("cannot stage changes: the list 'wishes' is empty"));
    }
    control.change_layout(LayoutChange::Stage(request)).await
}

/// Cancels the running plan. The body is optional.
async fn cancel(Call { control, input, .. }: Call<0, CommitRequest>) -> ApiResult<LayoutInfo> {
    control.change_layout(LayoutChange::Cancel(input?)).await
}

async fn set_maintenance(
    Call { control, path: [name], input }: Call<1, MaintenanceRequest>,
) -> ApiResult<HealingReport> {
    control.nodes(Some((&name, input?))).await
}

async fn approve_rebuild(
    Call { control, path: [name], .. }: Call<1>,
) -> ApiResult<RebuildApproval> {
    control.approve_rebuild(&name)
}

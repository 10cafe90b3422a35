//! The routes that show and change the sites of buckets.

use quorate_sync::sites::{
    BucketPlacement, ConflictAction, ConflictReport, CopiesReport, FailoverReport, FailoverRequest,
    PlacementError, SetPlacementRequest, SwitchKind, SwitchReport, SwitchRequest,
    VerifyCopiesRequest,
};

use crate::admin_api::{AdminError, ApiResult, ErrorKind, endpoints};
use crate::backend::dispatch::{Call, Routes};

impl From<PlacementError> for AdminError {
    fn from(error: PlacementError) -> Self {
        let kind = match error {
            PlacementError::NotFound(_) => ErrorKind::NotFound,
            PlacementError::Refused(_) => ErrorKind::Conflict,
            PlacementError::Unavailable { .. } => ErrorKind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LIST_PLACEMENTS, list)
        .serve(endpoints::GET_PLACEMENT, show)
        .serve(endpoints::SET_PLACEMENT, configure)
        .serve(endpoints::SWITCH_BUCKET, switch)
        .serve(endpoints::CANCEL_SWITCH, cancel_switch)
        .serve(endpoints::MOVE_BUCKET, move_bucket)
        .serve(endpoints::VERIFY_COPIES, verify)
        .serve(endpoints::FAIL_OVER, fail_over)
        .serve(endpoints::LIST_CONFLICTS, conflicts)
        .serve(endpoints::DELETE_CONFLICTS, delete_conflicts)
}

async fn list(Call { control, .. }: Call) -> ApiResult<Vec<BucketPlacement>> {
    Ok(control.placements.list_placements().await)
}

async fn show(Call { control, path: [name], .. }: Call<1>) -> ApiResult<BucketPlacement> {
    Ok(control.placements.show_placement(&name).await?)
}

async fn configure(
    Call { control, path: [name], input }: Call<1, SetPlacementRequest>,
) -> ApiResult<BucketPlacement> {
    Ok(control.placements.configure_placement(&name, input?).await?)
}

async fn switch(
    Call { control, path: [name], input }: Call<1, SwitchRequest>,
) -> ApiResult<SwitchReport> {
    Ok(control.placements.switch_home(&name, SwitchKind::Switch, input?).await?)
}

async fn cancel_switch(Call { control, path: [name], .. }: Call<1>) -> ApiResult<BucketPlacement> {
    Ok(control.placements.abort_switch(&name).await?)
}

async fn move_bucket(
    Call { control, path: [name], input }: Call<1, SwitchRequest>,
) -> ApiResult<SwitchReport> {
    Ok(control.placements.switch_home(&name, SwitchKind::Move, input?).await?)
}

async fn verify(
    Call { control, path: [name], input }: Call<1, VerifyCopiesRequest>,
) -> ApiResult<CopiesReport> {
    Ok(control.placements.verify_copies(&name, input?).await?)
}

async fn fail_over(
    Call { control, input, .. }: Call<0, FailoverRequest>,
) -> ApiResult<FailoverReport> {
    Ok(control.placements.fail_over(input?).await?)
}

async fn conflicts(Call { control, .. }: Call) -> ApiResult<ConflictReport> {
    Ok(control.placements.conflicts(ConflictAction::List).await?)
}

async fn delete_conflicts(Call { control, .. }: Call) -> ApiResult<ConflictReport> {
    Ok(control.placements.conflicts(ConflictAction::Delete).await?)
}

//! The operations of the admin API on the sites of buckets.

use quorate_sync::sites::{
    BucketPlacement, ConflictReport, CopiesReport, FailoverReport, FailoverRequest,
    SetPlacementRequest, SwitchReport, SwitchRequest, VerifyCopiesRequest,
};

use super::{Operation, op};

/// Returns the operations that show and change placements.
pub(super) fn operations() -> Vec<Operation> {
    vec![
        op("get /v1/placements", "listPlacements", "List the home and the copies of each bucket.")
            .returns::<Vec<BucketPlacement>>(),
        op("get /v1/buckets/{name}/placement", "getPlacement", "Get a bucket's home and copies.")
            .returns::<BucketPlacement>(),
        op(
            "patch /v1/buckets/{name}/placement",
            "setPlacement",
            "Change a bucket's copies or mode.",
        )
        .body::<SetPlacementRequest>()
        .returns::<BucketPlacement>(),
        op("post /v1/buckets/{name}/switch", "switchBucket", "Make a copy the bucket's home.")
            .body::<SwitchRequest>()
            .returns::<SwitchReport>(),
        op("delete /v1/buckets/{name}/switch", "cancelSwitch", "End the pause of a switch.")
            .returns::<BucketPlacement>(),
        op("post /v1/buckets/{name}/move", "moveBucket", "Move a bucket to another site.")
            .body::<SwitchRequest>()
            .returns::<SwitchReport>(),
        op(
            "post /v1/buckets/{name}/placement/verify",
            "verifyCopies",
            "Compare a bucket's copies with its home.",
        )
        .body::<VerifyCopiesRequest>()
        .returns::<CopiesReport>(),
        op("post /v1/failover", "failOver", "Plan or force the failover of a site.")
            .body::<FailoverRequest>()
            .returns::<FailoverReport>(),
        op(
            "get /v1/conflicts",
            "listConflicts",
            "List the writes that were set aside after a failover.",
        )
        .returns::<ConflictReport>(),
        op(
            "delete /v1/conflicts",
            "deleteConflicts",
            "Delete the listed conflicts and their data.",
        )
        .returns::<ConflictReport>(),
    ]
}

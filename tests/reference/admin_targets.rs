//! The target operations of `docs/openapi-admin.json`.

use crate::admin_api::{DeleteQuery, TargetInfo, TargetRequest, TargetTest};

use super::{Operation, op};

/// Returns the operations below `/v1/targets`.
pub(super) fn operations() -> Vec<Operation> {
    vec![
        op("get /v1/targets", "listTargets", "List the targets with their backlogs.")
            .returns::<Vec<TargetInfo>>(),
        op("post /v1/targets", "addTarget", "Add a target. Repeating the request has no effect.")
            .body::<TargetRequest>()
            .creates::<TargetInfo>(),
        op("get /v1/targets/{name}", "getTarget", "Get a target.").returns::<TargetInfo>(),
        op("patch /v1/targets/{name}", "setTarget", "Change a target. Its backlog is kept.")
            .body::<TargetRequest>()
            .returns::<TargetInfo>(),
        op(
            "delete /v1/targets/{name}",
            "removeTarget",
            "Remove a target. Without `force`, the request fails with `DANGEROUS` if a bucket uses \
             the target.",
        )
        .query::<DeleteQuery>(),
        op(
            "post /v1/targets/{name}/test",
            "testTarget",
            "Test a target from this node. A failed test has the status 200 too.",
        )
        .returns::<TargetTest>(),
    ]
}

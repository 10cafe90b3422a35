//! Fuzz targets for the messages of the background jobs.

use bytes::Bytes;

use super::messages::{JobReply, JobRequest, ReferenceQuery};
use quorate_base::causality::HybridTime;
use quorate_base::types::ExtentId;
use quorate_blob::ObjectName;
use quorate_fuzz::messages;

#[test]
fn requests_and_responses() {
    let bytes = Bytes::from_static;
    messages(
        "job requests",
        &[
            JobRequest::PurgeFloor { partition: 7, bounds_changes: 2 },
            JobRequest::References {
                queries: vec![ReferenceQuery {
                    object: ObjectName { routing: bytes(b"routing"), sort: bytes(b"sort") },
                    n: 3,
                    extents: vec![ExtentId::from_bytes([7; 16])],
                }],
            },
        ],
    );
    messages("job responses", &[JobReply::PurgeFloor { floor: HybridTime(1 << 56) }]);
}

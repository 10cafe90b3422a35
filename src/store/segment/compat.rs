//! Hidden forwarders for renamed methods of the segment log. They exist only for API compatibility.

use super::{Disks, SegmentLog, SegmentStats};

impl Disks {
    #[doc(hidden)]
    pub fn figures(&self) -> SegmentStats {
        self.stats()
    }
}

impl SegmentLog {
    #[doc(hidden)]
    pub fn figures(&self) -> SegmentStats {
        self.stats()
    }
}

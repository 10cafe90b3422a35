//! Forwarders that keep the released names of renamed methods available.

use super::plan::StageRequest;
use super::service::Topology;

impl Topology {
    #[doc(hidden)]
    pub async fn await_newcomers(&self, request: &StageRequest) {
        self.await_joining_nodes(request).await
    }
}

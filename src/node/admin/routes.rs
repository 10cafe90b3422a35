//! The handlers of the admin endpoints that need more of the node than `ClusterControl` offers.

use quorate_admin::admin_api::{Routes, endpoints};

use super::control::AdminBackend;

/// Returns the handlers that receive the [`AdminBackend`] itself. Add one with [`Routes::serve`].
pub(crate) fn handlers() -> Routes<AdminBackend> {
    Routes::<AdminBackend>::default()
        .serve(endpoints::USAGE, async |call| Ok(call.control.node.usage_report().await))
}

#[cfg(test)]
mod tests {
    use quorate_admin::admin_api::misrouted_endpoints;

    #[test]
    fn every_declared_endpoint_has_one_handler() {
        assert_eq!(misrouted_endpoints(super::handlers()), Vec::<&str>::new());
    }
}

//! The backend of `quorate apply`.

use crate::admin_api::{AdminError, SetupExport, endpoints};
use quorate_access::audit;
use quorate_macros::boxed;
use quorate_registry::EntryKey;

use crate::backend::AdminBackend;
use crate::backend::dispatch::Routes;

/// Maximum size of a request body, in bytes. It leaves room for the escapes of JSON.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Fails on an isolated node, whose replica of the registry may lack any number of changes.
#[boxed]
async fn require_quorum(backend: &AdminBackend) -> Result<(), AdminError> {
    // Any entry serves, even an absent one.
    let entry = EntryKey::Credential("setup".to_owned());
    let read = backend.node.registry.committed_entry(&entry).await;
    read.map(drop).map_err(|error| backend.registry_error(error))
}

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::EXPORT_SETUP, async |call| {
            call.control.node.check_secret()?;
            require_quorum(&call.control).await?;
            Ok(SetupExport {
                text: call.control.node.export_setup(call.input?.account.as_deref())?,
            })
        })
        .serve(endpoints::APPLY_SETUP, async |call| {
            let request = call.input?;
            for (name, value) in
                [("dry_run", request.dry_run), ("prune", request.prune), ("force", request.force)]
            {
                audit::parameter(name, &value.to_string());
            }
            call.control.node.check_secret()?;
            if request.dry_run {
                require_quorum(&call.control).await?;
            }
            call.control.node.apply_setup(request, call.control.default_level).await
        })
        .body_limit(BODY_BYTES_MAX)
}

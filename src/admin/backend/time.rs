//! The backend of `quorate cluster confirm-time`.

use crate::admin_api::{AdminError, ApiResult, ConfirmTimeRequest, ErrorKind, TimeReport};
use quorate_base::env::{Clock, log};
use quorate_cluster::membership::TimeFault;
use quorate_network::signature::dates;

use crate::backend::LocalNode;

/// The largest difference between the clocks of the operator and the node, in milliseconds.
const DIFFERENCE_MAX_MS: u64 = 60_000;

impl dyn LocalNode {
    /// Trusts the system clock on an operator's word, unless the time is already confirmed.
    pub(super) async fn confirm_time(&self, request: ConfirmTimeRequest) -> ApiResult<TimeReport> {
        let clock = self.coordinator.context().time();
        if let Err(fault) = clock.confirmed() {
            self.check_time_request(request, fault)?;
            self.membership.accept_system_clock().await.map_err(|error| {
                let message = format!("cannot store the confirmed time: {error}");
                AdminError::new(ErrorKind::Unavailable, message).next("quorate status")
            })?;
            log::info!(%fault, "accepted the system clock at an operator's request");
        }
        Ok(TimeReport { node: self.name.clone(), now_unix_ms: clock.wall().0 })
    }

    fn check_time_request(&self, request: ConfirmTimeRequest, fault: TimeFault) -> ApiResult<()> {
        let (system, _) = self.coordinator.context().time().vote();
        let (name, date) = (&self.name, dates::iso(system));
        let difference = system.0.abs_diff(request.now_unix_ms);
        if difference > DIFFERENCE_MAX_MS {
            let message = format!(
                "cannot confirm the time of node {name}: its clock shows {date}, which differs \
                 from your clock by {} s",
                difference / 1_000
            );
            return Err(AdminError::new(ErrorKind::Conflict, message)
                .next("correct the wrong clock (chronyc makestep)"));
        }
        if !request.force {
            let message = format!(
                "node {name} {fault}; its clock shows {date}, and confirming that time deletes \
                 all objects and keys that expire before it"
            );
            return Err(AdminError::new(ErrorKind::Dangerous, message)
                .next("if the time is right, repeat this command with --force"));
        }
        Ok(())
    }
}

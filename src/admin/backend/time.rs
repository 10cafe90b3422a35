//! The backend of `quorate cluster confirm-time`.

use crate::admin_api::{AdminError, ApiResult, ConfirmTimeRequest, ErrorKind, TimeReport};
use quorate_base::env::{Clock, log};
use quorate_cluster::membership::{Liveness, facts};
use quorate_network::signature::dates;

use crate::backend::LocalNode;
use crate::backend::control::AdminBackend;

/// The largest difference between the clocks of the operator and the node, in milliseconds.
const DIFFERENCE_MAX_MS: u64 = 60_000;

impl AdminBackend {
    /// Trusts the system clock on an operator's word, unless it already counts and the time is confirmed.
    pub(super) async fn confirm_time(&self, request: ConfirmTimeRequest) -> ApiResult<TimeReport> {
        let clock = self.node.coordinator.context().time();
        let reset =
            clock.vote().is_reset.then(|| "started with a clock that was set back".to_owned());
        let own = clock.confirmed().err().map(|fault| fault.to_string()).or(reset);
        if let Some(fault) = own.or_else(|| self.time_fault_of_sibling()) {
            self.node.check_time_request(request, &fault)?;
            self.process.share_time_confirmation().await?;
            self.node.membership.accept_system_clock().await.map_err(|error| {
                let message = format!("cannot store the confirmed time: {error}");
                AdminError::new(ErrorKind::Unavailable, message).next("quorate status")
            })?;
            log::info!(%fault, "accepted the system clock at an operator's request");
        }
        Ok(TimeReport { node: self.node.name.clone(), now_unix_ms: clock.wall().0 })
    }

    /// Returns the fault of another node of this server, because any of them may receive the request.
    fn time_fault_of_sibling(&self) -> Option<String> {
        self.node.peers().into_iter().find_map(|peer| {
            let is_sibling = self.process.supervisor_runs(peer.facts.get(facts::NAME)?);
            let fault = peer.facts.get(facts::TIME_FAULT).filter(|it| !it.is_empty())?;
            (is_sibling && peer.liveness == Liveness::Up)
                .then(|| format!("shares its clock with a node that {fault}"))
        })
    }
}

impl dyn LocalNode {
    fn check_time_request(&self, request: ConfirmTimeRequest, fault: &str) -> ApiResult<()> {
        let system = self.coordinator.context().time().vote().system;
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

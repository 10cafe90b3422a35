//! The lease that lets one node at a time apply a file to an account. Nodes that start together may
//! have different files, and the older file must not write after the newer one.
//!
//! # Failure handling
//! - *The holder crashes.* Another node takes the lease after it has seen the same token for
//!   [`DURATION`] on its own monotonic clock. The holder itself takes it at once after a restart.
//! - *The holder is slow.* It replaces its token between writes, and stops if it has lost the lease.
//! - *Many nodes wait.* They take turns in the order of the members. Every loser of a race writes to all
//!   members, so a race after each release would grow with the cube of the cluster's size.

use std::time::Duration;

use quorate_base::env::Monotonic;
use quorate_macros::boxed;

use super::error::SetupError;
use super::history::{History, PendingSecrets};
use super::scope::Scope;

const DURATION: Duration = Duration::from_secs(30);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a waiting node leaves a free lease to each member before it.
const TURN: Duration = Duration::from_millis(50);

pub(super) struct Lease<'a> {
    scope: &'a Scope<'a>,
    token: String,
    renewed: Monotonic,
    /// The intent that this holder has stored.
    pub(super) pending: Option<PendingSecrets>,
}

fn lost() -> SetupError {
    SetupError::Unavailable("another node is applying a setup file".to_owned())
}

/// Returns the turns of the members between the node that held `token` and this node. An empty token
/// stands for the last member.
fn turns_after(token: &str, scope: &Scope<'_>) -> Duration {
    let coordinator = scope.catalog.coordinator();
    let Ok(layout) = coordinator.layout() else { return Duration::ZERO };
    let ring = layout.members().iter().chain(layout.members()).map(|it| it.node);
    let holder = ring.clone().position(|it| token.starts_with(&it.to_string()));
    let mut following = ring.skip(holder.map_or(0, |it| it + 1));
    let turns = following.position(|it| it == coordinator.context().node).unwrap_or(0);
    TURN * u32::try_from(turns).unwrap_or(0)
}

impl<'a> Lease<'a> {
    /// Returns a token, which has the form `node/boot/random`.
    fn new_token(scope: &Scope<'_>) -> String {
        let context = scope.catalog.coordinator().context();
        format!("{}/{}/{}", context.node, context.boot, hex::encode(context.entropy.next_id()))
    }

    /// Waits until it is this node's turn or the lease has lapsed, and returns the token that may be replaced.
    #[boxed]
    pub(super) async fn await_turn(scope: &Scope<'_>) -> Result<Option<String>, SetupError> {
        let context = scope.catalog.coordinator().context();
        let (node, boot) =
            (format!("{}/", context.node), format!("{}/{}/", context.node, context.boot));
        let (mut seen, mut since) = (None::<String>, context.clock.monotonic());
        let (started, mut patience) = (since, turns_after("", scope));
        loop {
            let (held, now) = (scope.stored_history()?.lease.clone(), context.clock.monotonic());
            if held.as_ref().is_some_and(|it| it.starts_with(&node) && !it.starts_with(&boot)) {
                return Ok(held);
            }
            if held != seen {
                // The holder is alive, and the caller must not wait in silence.
                if held.is_some() && now.since(started) > 2 * RENEWAL_INTERVAL {
                    return Err(lost());
                }
                let lapse = if held.is_some() { DURATION } else { Duration::ZERO };
                patience = lapse + turns_after(&held.clone().or(seen).unwrap_or_default(), scope);
                (seen, since) = (held.clone(), now);
            }
            if now.since(since) >= patience {
                return Ok(held);
            }
            context.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Takes the lease if it is free or has the token `lapsed`, and returns the committed history.
    pub(super) async fn take(
        scope: &'a Scope<'a>,
        lapsed: Option<String>,
    ) -> Result<Option<(Self, History)>, SetupError> {
        let (token, renewed) =
            (Self::new_token(scope), scope.catalog.coordinator().context().clock.monotonic());
        let mut is_held = false;
        let mut take = |history: &mut History| {
            is_held = history.lease.is_some()
                && history.lease != lapsed
                && history.lease.as_ref() != Some(&token);
            if is_held {
                return Err(lost());
            }
            history.lease = Some(token.clone());
            Ok(())
        };
        match scope.change_history(&mut take).await {
            Ok(history) => Ok(Some((Self { scope, token, renewed, pending: None }, history))),
            Err(_) if is_held => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fails unless the lease will last for another write.
    #[boxed]
    pub(super) async fn renew(&mut self) -> Result<(), SetupError> {
        let now = self.scope.catalog.coordinator().context().clock.monotonic();
        if now.since(self.renewed) >= RENEWAL_INTERVAL {
            let token = Self::new_token(self.scope);
            self.replace(&|history| history.lease = Some(token.clone())).await?;
            (self.token, self.renewed) = (token, now);
        }
        Ok(())
    }

    /// Stores `history` with the intent to write some secrets, and keeps the lease.
    #[boxed]
    pub(super) async fn announce(
        &mut self,
        history: &History,
        pending: PendingSecrets,
    ) -> Result<(), SetupError> {
        self.pending = Some(pending);
        let mut next = History {
            lease: Some(self.token.clone()),
            pending: self.pending.clone(),
            ..history.clone()
        };
        next.shrink();
        self.replace(&|stored| stored.clone_from(&next)).await
    }

    /// Stores `history`, and frees the lease.
    pub(super) async fn release(self, mut history: History) -> Result<(), SetupError> {
        history.shrink();
        self.replace(&|stored| stored.clone_from(&history)).await
    }

    async fn replace(&self, change: &(dyn Fn(&mut History) + Sync)) -> Result<(), SetupError> {
        let mut replace = |history: &mut History| {
            if history.lease.as_ref() != Some(&self.token) {
                return Err(lost());
            }
            change(history);
            Ok(())
        };
        self.scope.change_history(&mut replace).await.map(drop)
    }
}

//! The STS actions that need no signature, because their parameters contain the proof of identity.

use super::error::QueryError;
use super::frontend::{FrontendState, Received};
use super::operation::Operation;
use super::xml::Xml;

/// An unsigned action.
#[derive(Clone, Copy)]
pub(super) enum Unsigned {}

/// The unsigned actions. Each entry is built with [`Operation::unsigned`].
pub(super) static OPERATIONS: &[Operation] = &[];

/// Runs an unsigned action and returns the contents of its result element. The registry is ready,
/// and the request has only the parameters that its entry in [`OPERATIONS`] lists.
pub(super) async fn run(
    action: Unsigned,
    _state: &FrontendState,
    _request: &Received,
) -> Result<Xml, QueryError> {
    match action {}
}

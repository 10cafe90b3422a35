//! Tests of the checkers, the reports and the audit.
//!
//! The tests share one executable, because each executable compiles generic and async code again.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

mod audit;
mod checkers;
mod report;
mod script;

//! Strong buckets, case by case: races have one winner, a minority says nothing, and what somebody was
//! told stays so, whoever is asked next.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic as tests may")]

mod changes;
mod directory;
mod lab;
mod races;
mod registers;
mod rot;
mod rules;
mod uploads;

//! Rate limits for accounts and buckets, which the S3 and key-value frontends of a node share.
//!
//! Each limit is a token bucket (`token_bucket`). A request that finds no token is rejected, and a
//! transfer that finds too few tokens is paced (`pacer`). Processes do not exchange their usage, so a
//! limit applies to each node or server separately. In this module, a *tenant* is an account or a bucket.
//!
//! # Invariants
//! 1. A request whose account and bucket have no limits takes no lock of the limiter and allocates
//!    nothing.
//! 2. A request is charged to all of its tenants or to none, so a rejected request costs nothing.
//! 3. Paced transfers hold at most half of a node's request slots and half of its body buffers, and
//!    one tenant holds at most half of that share (`slots`).
//! 4. Only tenants with limits have token buckets, and a full token bucket is eventually dropped.
//!
//! # Failure cases
//! - *A client disconnects while its transfer waits.* The transfer returns its reserved tokens, so
//!   repeated disconnects cannot build up a debt.
//! - *A client retries rejected requests without a pause.* The body of each rejection is delayed
//!   briefly, which bounds the CPU time that one connection can use.
//! - *An operator changes a limit.* Paced transfers apply the new limit to their next piece.

mod limiter;
mod metrics;
mod pacer;
mod shares;
mod sign_ins;
mod slots;
mod token_bucket;

#[cfg(test)]
mod tests;

pub use limiter::{RATE_LIMIT_HEADER, RateLimited, RateLimiter, Tenants, is_throttled};
pub use pacer::{Footprint, Pacer};
pub use shares::{RequestSlot, Sender, Share, ShareExceeded, Shares};
pub use sign_ins::{Attempt, SignInThrottle, Throttled};

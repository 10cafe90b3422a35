//! The mechanism that background jobs share.

mod assignment;
mod pace;

pub use assignment::Assignment;
pub use pace::Pace;

//! The limits and rules that a bucket setting must obey, whether it comes from an S3 document or from
//! a setup file. The messages are those of Amazon S3 where clients recognize them.
//!
//! Stored settings are not checked again, so a stricter rule never makes a bucket unreadable.

mod cors;
mod lifecycle;
mod lock;
mod notification;
mod principals;
mod replication;
mod website;

pub use website::{RedirectInput, RoutingRuleInput, WebsiteInput};

/// The reason why a bucket setting is rejected. Each variant has an S3 error code of its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSetting {
    /// The setting violates the schema of S3, for which Amazon S3 gives no reason.
    #[error("{0}")]
    OutsideSchema(&'static str),
    /// A part is missing, repeated or of the wrong form.
    #[error("{0}")]
    Malformed(String),
    /// One value is out of range.
    #[error("{message}")]
    Argument {
        /// The name of the value in the S3 API.
        name: &'static str,
        /// The rejected value, if there is a single one.
        value: Option<String>,
        /// The cause and the remedy.
        message: String,
    },
    /// Several values are out of range together, such as an expiration before its transition.
    #[error("{0}")]
    OutOfRange(String),
    /// The setting exceeds a limit, or its parts contradict each other.
    #[error("{0}")]
    Rejected(String),
    /// The setting is valid in Amazon S3 or MinIO, but Quorate does not implement it.
    #[error("{0}")]
    Unsupported(String),
    /// The default retention period is zero or longer than 100 years.
    #[error("Default retention period must be a positive integer value.")]
    RetentionPeriod,
}

type Checked<T> = Result<T, InvalidSetting>;

fn argument(
    name: &'static str,
    value: impl ToString,
    message: impl Into<String>,
) -> InvalidSetting {
    InvalidSetting::Argument { name, value: Some(value.to_string()), message: message.into() }
}

fn malformed(reason: impl Into<String>) -> InvalidSetting {
    InvalidSetting::Malformed(reason.into())
}

fn rejected(message: impl Into<String>) -> InvalidSetting {
    InvalidSetting::Rejected(message.into())
}

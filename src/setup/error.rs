//! The errors of reading and applying a setup file.

use quorate_admin::admin_api::{AdminError, ErrorKind};
use quorate_registry::RegistryError;

/// The reason why a setup file was not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetupError {
    /// The file is invalid, or the cluster rejects one of its settings.
    #[error("{}{message}", line.map(|line| format!("line {line}: ")).unwrap_or_default())]
    Invalid {
        /// The number of the line, which starts at 1.
        line: Option<usize>,
        /// The setting, the cause and the remedy.
        message: String,
    },
    /// The registry cannot be changed at the moment. Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl SetupError {
    pub(super) fn without_line(message: impl Into<String>) -> Self {
        Self::Invalid { line: None, message: message.into() }
    }

    pub(super) fn followed_by(mut self, text: &str) -> Self {
        let (Self::Invalid { message, .. } | Self::Unavailable(message)) = &mut self;
        message.push_str(text);
        self
    }
}

/// Returns whether the same change would be rejected again.
pub(super) const fn is_rejection(error: &RegistryError) -> bool {
    matches!(
        error,
        RegistryError::Refused { .. }
            | RegistryError::Unversionable { .. }
            | RegistryError::Lockless { .. }
            | RegistryError::BucketTaken
            | RegistryError::BucketNotEmpty
    )
}

impl From<RegistryError> for SetupError {
    fn from(error: RegistryError) -> Self {
        match is_rejection(&error) {
            true => Self::without_line(error.to_string()),
            false => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<SetupError> for AdminError {
    fn from(error: SetupError) -> Self {
        match error {
            SetupError::Invalid { .. } => Self::new(ErrorKind::Invalid, error.to_string()),
            SetupError::Unavailable(reason) => Self::new(ErrorKind::Unavailable, reason)
                .next("run 'quorate status', and then repeat the command"),
        }
    }
}

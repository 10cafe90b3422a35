//! Hidden forwarders for renamed methods of [`NextStep`]. They exist only for API compatibility.

use std::fmt::Display;

use super::workers::NextStep;

impl NextStep {
    #[doc(hidden)]
    pub fn telling<T, E: Display>(self, result: &Result<T, E>) -> Self {
        self.with_error_of(result)
    }
}

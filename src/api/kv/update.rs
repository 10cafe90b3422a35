//! The request body that updates a counter or a set.

use std::collections::BTreeSet;

use serde::Deserialize;

use quorate_values::{KV_MEMBER_BYTES_MAX, KvChange};

use super::error::KvError;

/// An update of a counter or of a set.
#[derive(Debug, Default, Deserialize)]
#[serde(rename = "Update", deny_unknown_fields)]
pub(super) struct UpdateDocument {
    /// The amount to add to a counter.
    pub(super) increment: Option<i64>,
    /// The amount to subtract from a counter.
    pub(super) decrement: Option<i64>,
    /// The members to add to a set. The name `add_all` is also accepted.
    #[serde(alias = "add_all")]
    pub(super) add: Option<Members>,
    /// The members to remove from a set. The name `remove_all` is also accepted.
    #[serde(alias = "remove_all")]
    pub(super) remove: Option<Members>,
    /// The causal context of an earlier read, as an alternative to `x-quorate-context`.
    pub(super) context: Option<String>,
}

/// One or several members of a set.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum Members {
    /// One member.
    One(String),
    /// A list of members.
    Several(Vec<String>),
}

fn members(members: Option<Members>) -> Result<BTreeSet<String>, KvError> {
    let members: BTreeSet<String> = match members {
        None => BTreeSet::new(),
        Some(Members::One(member)) => BTreeSet::from([member]),
        Some(Members::Several(members)) => members.into_iter().collect(),
    };
    if members.iter().any(|member| member.is_empty() || member.len() > KV_MEMBER_BYTES_MAX) {
        let message = format!("a member of a set must have 1 to {KV_MEMBER_BYTES_MAX} bytes");
        return Err(KvError::invalid(message));
    }
    Ok(members)
}

impl UpdateDocument {
    /// Parses a request body.
    ///
    /// # Errors
    /// Returns an error if the body is not an update.
    pub(super) fn parse(body: &[u8]) -> Result<Self, KvError> {
        serde_json::from_slice(body).map_err(|error| {
            KvError::invalid(format!(
                "cannot parse the update: {error}; POST takes JSON such as {{\"increment\": 1}} or \
                 {{\"add\": [\"a\"]}}, and PUT writes a value"
            ))
        })
    }

    /// Returns the change that the update describes.
    ///
    /// # Errors
    /// Returns an error unless the update has the fields of exactly one type.
    pub(super) fn into_change(self) -> Result<KvChange, KvError> {
        let is_set = self.add.is_some() || self.remove.is_some();
        match (self.increment, self.decrement, is_set) {
            (Some(amount), None, false) => Ok(KvChange::Increment(amount)),
            (None, Some(amount), false) => {
                let too_small = || KvError::invalid("decrement is out of range");
                amount.checked_neg().map(KvChange::Increment).ok_or_else(too_small)
            }
            (None, None, true) => {
                Ok(KvChange::Members { add: members(self.add)?, remove: members(self.remove)? })
            }
            _ => Err(KvError::invalid(
                "an update needs either 'increment' or 'decrement' for a counter, or 'add' and \
                 'remove' for a set",
            )),
        }
    }
}

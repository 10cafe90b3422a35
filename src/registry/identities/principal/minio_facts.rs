//! The values that describe a caller in MinIO's dialect.

use crate::ldap_names::conventional_dn;
use crate::settings::policy::{ConditionContext, ConditionKey, GROUPS_KEY};

use super::{Principal, Subject};

/// The values of a request's condition keys for a policy in MinIO's dialect.
pub(super) struct MinioFacts<'a> {
    pub(super) principal: &'a Principal,
    pub(super) request: &'a dyn ConditionContext,
}

impl MinioFacts<'_> {
    /// Returns the name of the caller, which for a directory user is the value of `ldap_key`.
    fn name(&self, ldap_key: &str) -> Option<Vec<String>> {
        let principal = self.principal;
        let in_directory = self.request.values(&ConditionKey::Named(ldap_key.to_owned()))?;
        Some(match principal.subject {
            _ if !in_directory.is_empty() && ldap_key == "ldap:user" => {
                in_directory.iter().map(|dn| conventional_dn(dn)).collect()
            }
            _ if !in_directory.is_empty() => in_directory,
            Subject::Root => vec![principal.root.access_key_id.clone()],
            Subject::User(_) | Subject::External => vec![principal.name().to_owned()],
            Subject::Role(_) => Vec::new(),
        })
    }

    fn principal_type(&self) -> &'static str {
        match &self.principal.subject {
            Subject::Root => "Account",
            Subject::User(user) if user.name == self.principal.access_key_id() => "User",
            _ => "AssumedRole",
        }
    }

    /// Returns the values of `key` in this dialect, given those that the request has.
    fn adjust(&self, key: &ConditionKey, values: Option<Vec<String>>) -> Option<Vec<String>> {
        let subject = &self.principal.subject;
        match key {
            // MinIO has no roles, so their sessions keep the usual ID.
            ConditionKey::UserId if !matches!(subject, Subject::Role(_)) => self.name("ldap:user"),
            ConditionKey::UserName => self.name("ldap:username"),
            _ if key.is_named("ldap:username") && matches!(subject, Subject::User(_)) => {
                self.name("ldap:username")
            }
            ConditionKey::PrincipalType => Some(vec![self.principal_type().to_owned()]),
            // MinIO has three names for one list of groups.
            _ if key.is_named("jwt:groups") || key.is_named("ldap:groups") => {
                self.request.values(&ConditionKey::Named(GROUPS_KEY.to_owned()))
            }
            // These keys are never absent in MinIO.
            ConditionKey::Version | ConditionKey::Header("referer" | "user-agent") => {
                values.map(|values| if values.is_empty() { vec![String::new()] } else { values })
            }
            _ => values,
        }
    }
}

impl ConditionContext for MinioFacts<'_> {
    fn values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        match &self.principal.subject {
            Subject::User(user) if key.is_named(GROUPS_KEY) => {
                Some(user.groups.iter().cloned().collect())
            }
            _ => self.adjust(key, self.request.values(key)),
        }
    }

    fn minio_values(&self, key: &ConditionKey) -> Option<Vec<String>> {
        self.adjust(key, self.request.minio_values(key))
    }

    fn is_for_prefix(&self) -> bool {
        self.request.is_for_prefix()
    }
}

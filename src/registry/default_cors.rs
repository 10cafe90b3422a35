//! The CORS rules of the buckets that have no configuration of their own. They come from a node's
//! configuration, or else from the migrations, because MinIO has one list of origins for all buckets.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::types::SortSmall as _;
use quorate_macros::boxed;

use super::error::RegistryError;
use super::service::Registry;
use super::settings::CorsRule;

/// The name of the document. Sites share it, and exports contain it, like the buckets that it serves.
const DOCUMENT: &str = "default-cors";

#[derive(Debug, Serialize, Deserialize)]
struct ScopedRule {
    /// The sorted names of the buckets, or `None` for all buckets.
    buckets: Option<Vec<String>>,
    rule: CorsRule,
}

/// The default rules, of which the first that names a bucket applies to it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DefaultCors {
    rules: Vec<ScopedRule>,
}

impl DefaultCors {
    /// Returns the default that allows every request from `origins`, and exposes every response header.
    #[must_use]
    pub fn allowing(origins: &[String]) -> Self {
        let mut default = Self::default();
        default.add(origins, None);
        default
    }

    fn add(&mut self, origins: &[String], buckets: Option<Vec<String>>) {
        let rule = CorsRule {
            origins: origins
                .iter()
                .map(|it| it.trim_end_matches('/').to_ascii_lowercase())
                .collect(),
            methods: ["GET", "PUT", "HEAD", "POST", "DELETE"].map(str::to_owned).into(),
            headers: vec!["*".to_owned()],
            exposed: vec!["*".to_owned()],
            ..CorsRule::default()
        };
        self.rules.retain(|it| buckets.is_some() && it.buckets != buckets);
        self.rules.insert(0, ScopedRule { buckets, rule });
    }

    /// Returns the rule for a bucket. The name is empty for a request without an existing bucket.
    #[must_use]
    pub fn rule_of(&self, bucket: &str) -> Option<&CorsRule> {
        let lists =
            |names: &Vec<String>| names.binary_search_by(|it| it.as_str().cmp(bucket)).is_ok();
        self.rules.iter().find(|it| it.buckets.as_ref().is_none_or(lists)).map(|it| &it.rule)
    }
}

impl Registry {
    /// Returns the rules that migrations have stored. An unreadable document allows no origin.
    #[must_use]
    pub fn default_cors(&self) -> Option<Arc<DefaultCors>> {
        self.document(DOCUMENT).ok().flatten()
    }

    /// Allows `origins` for the named buckets, or for all present and future ones.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn add_default_cors(
        &self,
        origins: &[String],
        mut buckets: Option<Vec<String>>,
    ) -> Result<(), RegistryError> {
        buckets.iter_mut().for_each(|names| names.sort_small());
        let add = |stored: &mut Option<DefaultCors>| {
            stored.get_or_insert_default().add(origins, buckets.clone());
            Ok(())
        };
        self.change_document(DOCUMENT, add).await
    }
}

#[cfg(test)]
mod tests {
    use super::DefaultCors;

    #[test]
    fn a_rule_for_some_buckets_leaves_the_others_alone() {
        let mut default = DefaultCors::default();
        for _ in 0..2 {
            default.add(&["**".to_owned()], Some(vec!["moved".to_owned()]));
        }
        assert_eq!(default.rules.len(), 1);
        assert!(default.rule_of("moved").is_some() && default.rule_of("other").is_none());
    }
}

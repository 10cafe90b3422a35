//! The conversion of a source bucket's settings into those of a new bucket.

use serde_json::{Value, json};

use quorate_api::s3::BucketConfiguration;
use quorate_network::client::s3::XmlElement;
use quorate_registry::settings::policy::Policy;
use quorate_registry::settings::{KvMode, NotificationRule, Quota, SettingsChange};
use quorate_registry::{BucketName, LockRule, Versioning, parse_target_arn};

use super::salvaged::SalvagedBucket;

/// The rules by which a source has evaluated bucket policies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Aws,
    /// A bucket policy applies only to anonymous requests.
    Minio,
}

/// The settings that a bucket gets.
pub(super) struct BucketPlan {
    pub(super) name: BucketName,
    pub(super) versioning: Versioning,
    pub(super) lock: Option<LockRule>,
    pub(super) kv: KvMode,
    pub(super) changes: Vec<SettingsChange>,
    pub(super) notifications: Vec<NotificationRule>,
    /// The settings that it does not get, each with the reason.
    pub(super) not_kept: Vec<String>,
}

/// Returns the positions of the first element `name`. A server wrote the document, so a user's text in
/// it is escaped.
fn element(document: &str, name: &str) -> Option<std::ops::Range<usize>> {
    let (start, closing) = (document.find(&format!("<{name}>"))?, format!("</{name}>"));
    Some(start..start + document[start..].find(&closing)? + closing.len())
}

/// Removes all elements `name` from a document, and returns them.
fn take_elements(document: &mut String, name: &str) -> Vec<String> {
    std::iter::from_fn(|| Some(document.drain(element(document, name)?).collect())).collect()
}

/// Restricts each statement of a policy to anonymous requests.
fn for_anonymous(document: &str) -> Option<String> {
    let mut policy: Value = serde_json::from_str(document).ok()?;
    for statement in policy.get_mut("Statement")?.as_array_mut()? {
        let conditions = statement.as_object_mut()?.entry("Condition").or_insert_with(|| json!({}));
        let equalities =
            conditions.as_object_mut()?.entry("StringEquals").or_insert_with(|| json!({}));
        let keys = equalities.as_object_mut()?;
        if !keys.keys().any(|key| key.eq_ignore_ascii_case("aws:PrincipalType")) {
            keys.insert("aws:PrincipalType".to_owned(), "Anonymous".into());
        }
    }
    Some(policy.to_string())
}

impl BucketPlan {
    pub(super) fn new(name: BucketName) -> Self {
        let ((versioning, lock), kv) = (<_>::default(), KvMode::Strong);
        let (changes, notifications, not_kept) = <_>::default();
        Self { name, versioning, lock, kv, changes, notifications, not_kept }
    }

    pub(super) fn drop_setting(&mut self, setting: &str, reason: &str) {
        self.not_kept.push(format!("the {setting} of the bucket '{}': {reason}", self.name));
    }

    /// Adds the document of an S3 resource, such as `lifecycle`, or of MinIO's `quota`.
    pub(super) fn add(&mut self, resource: &str, document: &[u8], dialect: Dialect) {
        let mut text = String::from_utf8_lossy(document).into_owned();
        let is_empty = XmlElement::parse(document).is_ok_and(|root| root.children.is_empty());
        let result = match resource {
            _ if is_empty => Ok(()),
            "quota" => self.add_quota(&text),
            "policy" => self.add_policy(text, dialect),
            "lifecycle" => return self.add_lifecycle(text),
            "acl" if !text.contains("acs.amazonaws.com/groups/global") => Ok(()),
            "versioning" => {
                let folders =
                    take_elements(&mut text, "ExcludeFolders").iter().any(|it| it.contains("true"));
                if !take_elements(&mut text, "ExcludedPrefixes").is_empty() || folders {
                    self.drop_setting(
                        "exclusions from versioning",
                        "expire those versions with a lifecycle rule instead",
                    );
                }
                self.add_parsed(resource, &text)
            }
            _ => self.add_parsed(resource, &text),
        };
        if let Err(reason) = result {
            self.drop_setting(&format!("{resource} configuration"), &reason);
        }
    }

    fn parse(&self, resource: &str, document: &str) -> Result<BucketConfiguration, String> {
        BucketConfiguration::parse(self.name.as_str(), resource, document.as_bytes())
    }

    fn add_parsed(&mut self, resource: &str, document: &str) -> Result<(), String> {
        match self.parse(resource, document)? {
            BucketConfiguration::Versioning(versioning) => self.versioning = versioning,
            BucketConfiguration::Lock(rule) => self.lock = Some(rule),
            BucketConfiguration::Notifications(rules) => self.notifications = rules,
            BucketConfiguration::Setting(change) => self.changes.push(*change),
        }
        Ok(())
    }

    fn add_quota(&mut self, document: &str) -> Result<(), String> {
        let quota: Value =
            serde_json::from_str(document).map_err(|_| "it is not JSON".to_owned())?;
        let limit = |name: &str| quota[name].as_u64().filter(|limit| *limit > 0);
        let bytes = limit("size").or_else(|| limit("quota"));
        self.changes.extend(bytes.map(|_| SettingsChange::Quota(Quota { bytes, objects: None })));
        match limit("rate").or_else(|| limit("requests")) {
            Some(_) => Err("its rate limits need 'quorate bucket set'".to_owned()),
            None => Ok(()),
        }
    }

    fn add_policy(&mut self, document: String, dialect: Dialect) -> Result<(), String> {
        let restricted = for_anonymous(&document).filter(|_| dialect == Dialect::Minio);
        let policy = Policy::parse(restricted.as_ref().unwrap_or(&document), self.name.as_str());
        let policy = policy.map_err(|error| error.to_string())?;
        let unknown = |_: quorate_registry::settings::policy::PrincipalRef<'_>| None;
        policy
            .with_owner_ids(&unknown)
            .map_err(|_| "it names accounts of the source".to_owned())?;
        // The cluster may give new buckets a block that would override the policy.
        self.changes.extend(policy.is_public().then_some(SettingsChange::PublicAccess(None)));
        self.changes.push(SettingsChange::PolicyAsGiven(policy, document));
        Ok(())
    }

    /// Adds the rules that are supported.
    fn add_lifecycle(&mut self, mut document: String) {
        let wrap =
            |rules: &str| format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        let mut kept = String::new();
        for (number, rule) in (1..).zip(take_elements(&mut document, "Rule")) {
            match self.parse("lifecycle", &wrap(&rule)) {
                Ok(_) => kept += &rule,
                Err(reason) => self.drop_setting(&format!("lifecycle rule {number}"), &reason),
            }
        }
        if let Some(Err(reason)) =
            (!kept.is_empty()).then(|| self.add_parsed("lifecycle", &wrap(&kept)))
        {
            self.drop_setting("lifecycle configuration", &reason);
        }
    }

    /// Drops the notification rules whose target is not among `targets`.
    pub(super) fn require_targets(&mut self, targets: &[String]) {
        let is_known = |arn: &str| {
            parse_target_arn(arn).is_some_and(|(name, _)| targets.iter().any(|it| it == name))
        };
        for rule in std::mem::take(&mut self.notifications) {
            match is_known(&rule.arn) {
                true => self.notifications.push(rule),
                false => self.drop_setting(
                    &format!("notifications to {}", rule.arn),
                    "the cluster has no such target",
                ),
            }
        }
    }

    /// Adds the settings that do not refer to anything in the salvaged cluster.
    pub(super) fn add_salvaged(
        &mut self,
        SalvagedBucket { versioning, lock, settings, .. }: SalvagedBucket,
    ) {
        (self.versioning, self.lock, self.kv) = (versioning, lock, settings.kv);
        self.changes.extend([
            SettingsChange::Tags(settings.tags),
            SettingsChange::Cors(settings.cors),
            SettingsChange::Website(settings.website),
            SettingsChange::PublicAccess(settings.public_access),
            SettingsChange::Ownership(settings.ownership),
            SettingsChange::Lifecycle(settings.lifecycle, settings.small_objects),
            SettingsChange::Class(settings.class),
            SettingsChange::Encryption(settings.encryption),
            SettingsChange::Quota(settings.quota),
            match (settings.policy, settings.policy_as_given) {
                (Some(policy), Some(given)) => SettingsChange::PolicyAsGiven(policy, given),
                (policy, _) => SettingsChange::Policy(policy),
            },
        ]);
        let others = [
            ("ACL and grants", settings.acl.is_some() || !settings.grants.is_empty()),
            ("rate limits", settings.rate_limits != <_>::default()),
            ("access logging", settings.logging.is_some()),
            ("notifications and replication", settings.subscriptions.iter().next().is_some()),
        ];
        for (setting, _) in others.into_iter().filter(|it| it.1) {
            self.drop_setting(setting, "only 'quorate cluster import' restores this");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BucketPlan, Dialect, SettingsChange, Versioning};

    #[test]
    fn unsupported_parts_are_reported_and_the_rest_is_kept() {
        let mut plan = BucketPlan::new("photos".parse().unwrap());
        let rule = |id: &str, action: &str| {
            format!("<Rule><ID>{id}</ID><Status>Enabled</Status><Filter></Filter>{action}</Rule>")
        };
        let rules = rule("a", "<Expiration><Days>3</Days></Expiration>")
            + &rule("b", "<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>");
        let lifecycle = format!(
            "<LifecycleConfiguration>{rules}<ExpiryUpdatedAt>x</ExpiryUpdatedAt></LifecycleConfiguration>"
        );
        let versioning = "<VersioningConfiguration><Status>Enabled</Status><ExcludedPrefixes><Prefix>t/</Prefix></ExcludedPrefixes></VersioningConfiguration>";

        plan.add("lifecycle", lifecycle.as_bytes(), Dialect::Minio);
        plan.add("versioning", versioning.as_bytes(), Dialect::Minio);
        plan.add("notification", b"<NotificationConfiguration/>", Dialect::Minio);
        plan.add(
            "replication",
            b"<ReplicationConfiguration><Rule/></ReplicationConfiguration>",
            Dialect::Minio,
        );

        assert_eq!(plan.versioning, Versioning::Enabled);
        assert!(
            matches!(&plan.changes[..], [SettingsChange::Lifecycle(rules, _)] if rules.len() == 1)
        );
        let subjects: Vec<_> =
            plan.not_kept.iter().filter_map(|it| it.split(" of the bucket").next()).collect();
        assert_eq!(
            subjects,
            [
                "the lifecycle rule 2",
                "the exclusions from versioning",
                "the replication configuration"
            ]
        );
    }
}

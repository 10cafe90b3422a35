//! The conversion of a source bucket's settings into those of a new bucket.

use serde_json::{Value, json};

use quorate_api::s3::BucketConfiguration;
use quorate_network::client::s3::XmlElement;
use quorate_registry::settings::policy::{Policy, implied_in_minio};
use quorate_registry::settings::{
    BucketSettings, DefaultEncryption, KvMode, NotificationRule, Quota, SettingsChange,
};
use quorate_registry::{BucketName, LockRule, OwnerId, Versioning, parse_target_arn};
use quorate_sync::bucket_import::migration::LossKind;

use super::inventory::digest;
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
    pub(super) not_kept: Vec<(LossKind, String)>,
    /// The sum of the hashes of the source's documents, which shows later changes to them.
    pub(super) digest: u64,
    /// Whether damage hides those documents.
    pub(super) is_unreadable: bool,
    /// The account that owned the bucket, if the source was a cluster that may have had several.
    pub(super) owner: Option<OwnerId>,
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

/// Restricts each statement of a policy to anonymous requests, and extends it to versions.
fn for_anonymous(document: &str) -> Option<String> {
    const KEY: &str = "aws:PrincipalType";
    let mut policy: Value = serde_json::from_str(document).ok()?;
    for statement in policy.get_mut("Statement")?.as_array_mut()? {
        for field in ["Action", "NotAction"] {
            // MinIO stores a single action as a list too.
            if let Some(Value::Array(actions)) = statement.get_mut(field) {
                let names = actions.iter().filter_map(Value::as_str);
                let implied: Vec<_> = names.flat_map(implied_in_minio).map(Value::from).collect();
                actions.extend(implied);
            }
        }
        let conditions = statement.as_object_mut()?.entry("Condition").or_insert_with(|| json!({}));
        // An operator holds each key once, and the statement's own condition must remain.
        let operator = ["StringEquals", "StringEqualsIgnoreCase"].into_iter().find(|it| {
            let mut keys = conditions[*it].as_object().into_iter().flatten();
            !keys.any(|(key, _)| key.eq_ignore_ascii_case(KEY))
        })?;
        let keys = conditions.as_object_mut()?.entry(operator).or_insert_with(|| json!({}));
        keys.as_object_mut()?.insert(KEY.to_owned(), "Anonymous".into());
    }
    Some(policy.to_string())
}

/// Returns whether a document says only what holds for a bucket without that configuration.
fn is_default(resource: &str, root: &XmlElement) -> bool {
    let is_private = || {
        let grants = root.all("AccessControlList").flat_map(|it| it.all("Grant"));
        let parties = root.all("Owner").chain(grants.flat_map(|it| it.all("Grantee")));
        // Some servers omit the owner's ID. A group has a URI instead of an ID.
        let mut names = parties.flat_map(|it| &it.children).filter(|it| {
            !it.text.is_empty() && !matches!(it.name.as_str(), "DisplayName" | "Type")
        });
        names.next().is_none_or(|first| first.name == "ID" && names.all(|it| it == first))
    };
    root.children.iter().all(|it| match (resource, it.name.as_str(), it.text.as_str()) {
        (_, "IsTruncated", "false")
        | ("versioning", "MfaDelete", "Disabled")
        | ("versioning", "Status", "")
        | ("requestPayment", "Payer", "BucketOwner")
        | ("accelerate", "Status", "Suspended") => true,
        ("ownershipControls", "Rule", _) => it.children.iter().all(|it| it.text.is_empty()),
        ("acl", "Owner" | "AccessControlList", _) => is_private(),
        _ => false,
    })
}

impl BucketPlan {
    pub(super) fn new(name: BucketName) -> Self {
        let ((versioning, lock), kv) = (<_>::default(), KvMode::Strong);
        let (notifications, not_kept, digest, is_unreadable, owner) = <_>::default();
        // An existing bucket may heed the ACLs of uploads, which most sources ignore.
        let changes = vec![SettingsChange::Ownership(None)];
        Self {
            name,
            versioning,
            lock,
            kv,
            changes,
            notifications,
            not_kept,
            digest,
            is_unreadable,
            owner,
        }
    }

    pub(super) fn drop_setting(&mut self, kind: LossKind, setting: &str, reason: &str) {
        self.not_kept
            .push((kind, format!("the {setting} of the bucket '{}': {reason}", self.name)));
    }

    /// Lists the whole document of a resource as lost. An unknown resource may govern access.
    pub(super) fn drop_resource(&mut self, resource: &str, reason: &str) {
        let kind = match resource {
            "accelerate"
            | "analytics"
            | "intelligent-tiering"
            | "inventory"
            | "lifecycle"
            | "metrics"
            | "notification"
            | "quota"
            | "replication"
            | "tagging"
            | "website" => LossKind::Settings,
            _ => LossKind::Access,
        };
        self.drop_setting(kind, &format!("{resource} configuration"), reason);
    }

    /// Adds the document of an S3 resource, such as `lifecycle`, or of MinIO's `quota`.
    pub(super) fn add(&mut self, resource: &str, document: &[u8], dialect: Dialect) {
        let named = format!("{resource} {}", digest(document));
        self.digest = self.digest.wrapping_add(digest(named.as_bytes()));
        let text = String::from_utf8_lossy(document).into_owned();
        let root = XmlElement::parse(document);
        let result = match (resource, root) {
            _ if text.trim().is_empty() => Ok(()),
            (_, Ok(root)) if is_default(resource, &root) => Ok(()),
            ("quota", _) => self.add_quota(&text),
            ("policy", _) => self.add_policy(text, dialect),
            ("lifecycle", Ok(root)) => self.add_lifecycle(text, &root),
            ("versioning", _) => self.add_versioning(text),
            ("acl", _) => Err("it has grants to groups or to other accounts".to_owned()),
            _ => self.add_parsed(resource, &text),
        };
        if let Err(reason) = result {
            self.drop_resource(resource, &reason);
        }
    }

    fn add_versioning(&mut self, mut document: String) -> Result<(), String> {
        let folders = take_elements(&mut document, "ExcludeFolders");
        let prefixes = take_elements(&mut document, "ExcludedPrefixes");
        if !prefixes.is_empty() || folders.iter().any(|it| it.contains("true")) {
            let remedy = "expire those versions with a lifecycle rule instead";
            self.drop_setting(LossKind::Settings, "exclusions from versioning", remedy);
        }
        // If the document is rejected, this state still keeps the history.
        self.versioning = Versioning::Enabled;
        self.add_parsed("versioning", &document)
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
        let mut names = quota.as_object().into_iter().flatten().map(|it| it.0.as_str());
        match names.find(|it| !matches!(*it, "size" | "quota") && limit(it).is_some()) {
            Some(name) => Err(format!("its limit '{name}' needs 'quorate bucket set'")),
            None => Ok(()),
        }
    }

    fn add_policy(&mut self, document: String, dialect: Dialect) -> Result<(), String> {
        let effective = match dialect {
            Dialect::Aws => document.clone(),
            Dialect::Minio => for_anonymous(&document).ok_or("it is not a policy of MinIO")?,
        };
        let policy = Policy::parse(&effective, self.name.as_str()).map_err(|it| it.to_string())?;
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
    fn add_lifecycle(&mut self, mut document: String, root: &XmlElement) -> Result<(), String> {
        let wrap =
            |rules: &str| format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        let (mut kept, rules) = (String::new(), take_elements(&mut document, "Rule"));
        if rules.len() != root.all("Rule").count() {
            return Err("its rules have an unknown form".to_owned());
        }
        for (number, rule) in (1..).zip(rules) {
            match self.parse("lifecycle", &wrap(&rule)) {
                Ok(_) => kept += &rule,
                Err(reason) => {
                    self.drop_setting(
                        LossKind::Settings,
                        &format!("lifecycle rule {number}"),
                        &reason,
                    );
                }
            }
        }
        for other in
            root.children.iter().filter(|it| it.name != "Rule" && it.name != "ExpiryUpdatedAt")
        {
            let setting = format!("lifecycle element '{}'", other.name);
            self.drop_setting(LossKind::Settings, &setting, "it is unknown");
        }
        if kept.is_empty() { Ok(()) } else { self.add_parsed("lifecycle", &wrap(&kept)) }
    }

    /// Returns the policy that the bucket gets, if any.
    pub(super) fn policy(&self) -> Option<&Policy> {
        self.changes.iter().find_map(|change| match change {
            SettingsChange::PolicyAsGiven(it, _) | SettingsChange::Policy(Some(it)) => Some(it),
            _ => None,
        })
    }

    /// Returns the default encryption that the bucket gets, if any.
    pub(super) fn encryption(&self) -> Option<&DefaultEncryption> {
        self.changes.iter().find_map(|change| match change {
            SettingsChange::Encryption(rule) => rule.as_ref(),
            _ => None,
        })
    }

    /// Lists the settings of an `existing` bucket that would publish or expire the copies, although the
    /// source has no such setting.
    pub(super) fn list_inherited(&mut self, existing: &BucketSettings) {
        let has_rules = self.changes.iter().any(|it| matches!(it, SettingsChange::Lifecycle(..)));
        let inherited = [
            ("a policy", existing.policy.is_some() && self.policy().is_none()),
            ("an ACL or grants", existing.acl.is_some() || !existing.grants.is_empty()),
            ("lifecycle rules", !existing.lifecycle.is_empty() && !has_rules),
        ];
        for (setting, _) in inherited.into_iter().filter(|it| it.1) {
            let reason =
                format!("it exists here with {setting} that the source lacks; remove that first");
            self.drop_setting(LossKind::Access, "settings", &reason);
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
                    LossKind::Settings,
                    &format!("notifications to {}", rule.arn),
                    "the cluster has no such target",
                ),
            }
        }
    }

    /// Adds the settings that do not refer to anything in the salvaged cluster, and lists the others.
    pub(super) fn add_salvaged(&mut self, bucket: SalvagedBucket) {
        let SalvagedBucket { name: _, versioning, lock, owner, settings } = bucket;
        let BucketSettings {
            tags,
            cors,
            website,
            policy,
            policy_as_given,
            acl,
            lifecycle,
            small_objects,
            public_access,
            ownership,
            grants,
            class,
            encryption,
            quota,
            rate_limits,
            logging,
            subscriptions,
            placement,
            kv,
            // These give meaning to the ACLs and owners of objects, which are listed separately.
            object_acls_opt_in: _,
            former_owners: _,
            // Each cluster derives these itself.
            site_access: _,
            codes: _,
        } = settings;
        (self.versioning, self.lock, self.owner, self.kv) = (versioning, lock, owner, kv);
        self.changes.extend([
            SettingsChange::Tags(tags),
            SettingsChange::Cors(cors),
            SettingsChange::Website(website),
            SettingsChange::PublicAccess(public_access),
            SettingsChange::Ownership(ownership),
            SettingsChange::Lifecycle(lifecycle, small_objects),
            SettingsChange::Class(class),
            SettingsChange::Encryption(encryption),
            SettingsChange::Quota(quota),
            match (policy, policy_as_given) {
                (Some(policy), Some(given)) => SettingsChange::PolicyAsGiven(policy, given),
                (policy, _) => SettingsChange::Policy(policy),
            },
        ]);
        let others = [
            (LossKind::Access, "ACL and grants", acl.is_some() || !grants.is_empty()),
            (LossKind::Access, "access logging", logging.is_some()),
            (LossKind::Settings, "rate limits", rate_limits != <_>::default()),
            (LossKind::Settings, "notifications and replication", !subscriptions.is_empty()),
        ];
        for (kind, setting, _) in others.into_iter().filter(|it| it.2) {
            self.drop_setting(kind, setting, "only 'quorate cluster import' restores this");
        }
        if placement.is_some() {
            self.drop_setting(LossKind::Settings, "placement on sites", "set it again");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BucketPlan, Dialect, LossKind, SettingsChange, Versioning, for_anonymous};

    fn plan_with(resource: &str, document: &str) -> BucketPlan {
        let mut plan = BucketPlan::new("photos".parse().unwrap());
        plan.add(resource, document.as_bytes(), Dialect::Minio);
        plan
    }

    fn losses(plan: &BucketPlan) -> Vec<LossKind> {
        plan.not_kept.iter().map(|it| it.0).collect()
    }

    #[test]
    fn unsupported_parts_are_reported_and_the_rest_is_kept() {
        let rule = |id: &str, action: &str| {
            format!("<Rule><ID>{id}</ID><Status>Enabled</Status><Filter></Filter>{action}</Rule>")
        };
        let rules = rule("a", "<Expiration><Days>3</Days></Expiration>")
            + &rule("b", "<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>");
        let lifecycle = format!(
            "<LifecycleConfiguration>{rules}<ExpiryUpdatedAt>x</ExpiryUpdatedAt><New/></LifecycleConfiguration>"
        );
        let versioning = "<VersioningConfiguration><Status>Enabled</Status><ExcludedPrefixes><Prefix>t/</Prefix></ExcludedPrefixes></VersioningConfiguration>";
        let replication = b"<ReplicationConfiguration><Rule/></ReplicationConfiguration>";

        let mut plan = plan_with("lifecycle", &lifecycle);
        plan.add("versioning", versioning.as_bytes(), Dialect::Minio);
        plan.add("notification", b"<NotificationConfiguration/>", Dialect::Minio);
        plan.add("replication", replication, Dialect::Minio);

        assert_eq!(plan.versioning, Versioning::Enabled);
        assert!(matches!(
            &plan.changes[..],
            [SettingsChange::Ownership(None), SettingsChange::Lifecycle(rules, _)] if rules.len() == 1
        ));
        let subjects: Vec<_> =
            plan.not_kept.iter().filter_map(|it| it.1.split(" of the bucket").next()).collect();
        assert_eq!(
            subjects,
            [
                "the lifecycle rule 2",
                "the lifecycle element 'New'",
                "the exclusions from versioning",
                "the replication configuration"
            ]
        );
    }

    #[test]
    fn a_grant_to_anyone_but_the_owner_is_a_loss_of_access() {
        for (grantee, expected) in [
            ("<ID>owner</ID>", &[][..]),
            ("<ID>other</ID>", &[LossKind::Access]),
            ("<URI>http://acs.amazonaws.com/groups/s3/LogDelivery</URI>", &[LossKind::Access]),
        ] {
            let acl = format!(
                "<AccessControlPolicy><Owner><ID>owner</ID></Owner><AccessControlList><Grant><Grantee>{grantee}</Grantee></Grant></AccessControlList></AccessControlPolicy>"
            );

            assert_eq!(losses(&plan_with("acl", &acl)), expected, "{grantee}");
        }
    }

    #[test]
    fn an_unknown_part_of_the_versioning_state_costs_no_versions() {
        let document = "<VersioningConfiguration><Status>Enabled</Status><New>1</New></VersioningConfiguration>";

        let plan = plan_with("versioning", document);

        assert_eq!((plan.versioning, losses(&plan)), (Versioning::Enabled, vec![LossKind::Access]));
    }

    #[test]
    fn a_statement_for_signed_callers_stays_without_effect() {
        let policy =
            r#"{"Statement":[{"Condition":{"StringEquals":{"aws:principaltype":"User"}}}]}"#;

        let restricted = for_anonymous(policy).unwrap();

        assert!(restricted.contains("User") && restricted.contains("Anonymous"), "{restricted}");
    }

    #[test]
    fn the_digest_of_a_policy_ignores_only_the_order_of_lists() {
        let digest = |document: &str| plan_with("policy", document).digest;

        assert_eq!(digest(r#"{"a":["x","y"],"b":"z"}"#), digest(r#"{"b":"z","a":["y","x"]}"#));
        assert_ne!(digest(r#"{"a":["x","y"],"b":"z"}"#), digest(r#"{"a":["x","z"],"b":"y"}"#));
    }
}

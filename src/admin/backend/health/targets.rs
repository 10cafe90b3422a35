//! Health findings about the targets and sites that have not received a bucket's changes.

use crate::admin_api::Finding;
use crate::backend::LocalNode;
use quorate_base::env::UnixMillis;
use quorate_base::types::counted;
use quorate_catalog::{Catalog, TargetBacklog};
use quorate_delivery::ChangeDelivery;
use quorate_registry::settings::{NotificationRule, Purpose, Subscription, SubscriptionRules};
use quorate_registry::{BucketRecord, DEFAULT_BACKLOG_LIMIT, OverflowPolicy, Registry};
use quorate_sync::backup::backup_status;
use quorate_sync::bucket_replication::{
    describe_differences, describe_rejections, recorded_damage,
};

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

/// The age in seconds of the oldest pending change at which failed deliveries are reported.
const FAILING_SECONDS: u64 = 10;

/// The age in seconds of the oldest pending change at which a target is reported as lagging.
const LAGGING_SECONDS: u64 = 300;

impl dyn LocalNode {
    /// Returns the findings about the backlogs of all targets and sites, and about damaged targets.
    pub(super) fn target_findings(&self) -> Vec<Finding> {
        let (now, mut findings) = (self.clock.wall(), Vec::new());
        for backlog in self.catalog.outboxes().target_backlogs().iter() {
            if backlog.purpose == Purpose::Notification {
                let default = (DEFAULT_BACKLOG_LIMIT, OverflowPolicy::default());
                let target = self.registry.target(&backlog.target);
                let limit = target.map_or(default, |it| (it.backlog_limit, it.overflow));
                findings.extend(limit_finding(backlog, limit));
            }
            findings.extend(delay_finding(backlog, now));
        }
        findings.extend(super::backup::findings(&backup_status(&self.catalog), now));
        for bucket in self.registry.subscribed_buckets() {
            for subscription in bucket.settings.subscriptions.of(Purpose::Replication) {
                findings.extend(damage_finding(&self.registry, &bucket, subscription));
                findings.extend(gap_findings(&self.catalog, &bucket, subscription));
            }
        }
        findings
    }

    /// Returns the names of the buckets that have a notification rule for which `test` holds.
    fn buckets_with_rule(&self, test: fn(&NotificationRule) -> bool) -> Vec<String> {
        let has_rule = |subscription: &Subscription| {
            matches!(&subscription.rules, SubscriptionRules::Notification(rules)
                if rules.iter().any(test))
        };
        let buckets = self.registry.subscribed_buckets().into_iter();
        let affected = buckets.filter(|it| it.settings.subscriptions.iter().any(has_rule));
        affected.map(|it| it.name.to_string()).collect()
    }

    /// Returns a notice if notification filters look URL-encoded but are compared literally.
    pub(crate) fn literal_encoding_notice(&self) -> Option<Finding> {
        let names = self.buckets_with_rule(NotificationRule::is_undecoded);
        let next = format!(
            "give a new ID to the rules with + or % that this command shows: aws s3api \
             get-bucket-notification-configuration --bucket {}",
            names.first()?
        );
        let summary = format!(
            "the notification filters of these buckets are not URL-decoded: {}",
            abbreviated_list(&names)
        );
        Some(HealthCode::FilterEncodingLiteral.finding(summary, next))
    }

    /// Returns a notice if notification filters contain an asterisk that is not a wildcard.
    pub(crate) fn literal_wildcard_notice(&self) -> Option<Finding> {
        let names = self.buckets_with_rule(|it| it.prefix.contains('*') || it.suffix.contains('*'));
        let next = format!(
            "remove the * from the filters that this command shows: aws s3api \
             get-bucket-notification-configuration --bucket {}",
            names.first()?
        );
        let summary = format!(
            "the * in the notification filters of these buckets matches only an asterisk: {}",
            abbreviated_list(&names)
        );
        Some(HealthCode::FilterWildcardLiteral.finding(summary, next))
    }
}

fn damage_finding(
    registry: &Registry,
    bucket: &BucketRecord,
    subscription: &Subscription,
) -> Option<Finding> {
    let (name, target) = (&bucket.name, &subscription.target);
    let versions = recorded_damage(registry, bucket, subscription);
    (versions > 0).then(|| {
        let lost = counted(versions, "version");
        let summary = format!("target {target} has lost the data of {lost} of bucket {name}");
        HealthCode::TargetDamaged
            .finding(summary, format!("quorate replication verify {name} --repair"))
    })
}

/// Returns the findings about writes that a target lacks although they are not pending.
fn gap_findings(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
) -> Vec<Finding> {
    let (name, target) = (&bucket.name, &subscription.target);
    let rejections = describe_rejections(catalog.registry(), bucket, subscription);
    let differences = describe_differences(catalog, bucket, subscription);
    let gaps =
        [(HealthCode::TargetIncomplete, rejections), (HealthCode::TargetDiffers, differences)];
    let findings = gaps.into_iter().filter_map(|(code, cause)| {
        let summary = format!("target {target} lacks writes of bucket {name}: {}", cause?);
        Some(code.finding(summary, format!("quorate replication verify {name} --repair")))
    });
    findings.collect()
}

fn limit_finding(
    backlog: &TargetBacklog,
    (limit, policy): (u64, OverflowPolicy),
) -> Option<Finding> {
    let TargetBacklog { target, pending, .. } = backlog;
    let effect = match policy {
        OverflowPolicy::Block => "writes that cause an event are rejected",
        OverflowPolicy::Drop => "new events are dropped",
    };
    let state = format!("target {target} has {}", counted(*pending, "pending event"));
    let next = format!(
        "repair the target (quorate target test {target}), or raise its limit: quorate target set \
         {target} --backlog-limit NUMBER"
    );
    if *pending >= limit {
        let summary = format!("{state} and has reached its limit of {limit}, so {effect}");
        // A critical finding would fail `/health/cluster`, so one receiver's outage could make a load
        // balancer remove every node.
        return Some(HealthCode::TargetBacklogFull.finding(summary, next));
    }
    let summary = format!("{state}; at {limit}, {effect}");
    (*pending >= limit.div_ceil(2)).then(|| HealthCode::TargetBacklogHigh.finding(summary, next))
}

fn delay_finding(backlog: &TargetBacklog, now: UnixMillis) -> Option<Finding> {
    let TargetBacklog { target, purpose, pending, oldest, error } = backlog;
    let (subject, next) = match purpose {
        Purpose::Site => (format!("site {target}"), "quorate site list".to_owned()),
        _ => {
            (format!("{} target {target}", purpose.name()), format!("quorate target test {target}"))
        }
    };
    let seconds = now.0.saturating_sub(oldest.0) / 1000;
    let state = format!("{}, the oldest for {seconds} s", counted(*pending, "pending change"));
    match error {
        Some(error) if seconds >= FAILING_SECONDS => {
            let summary = format!("deliveries to {subject} are failing ({state}): {error}");
            Some(HealthCode::TargetFailing.finding(summary, next))
        }
        _ if seconds >= LAGGING_SECONDS => {
            Some(HealthCode::TargetLagging.finding(format!("{subject} is lagging: {state}"), next))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{OverflowPolicy, Purpose, TargetBacklog, UnixMillis, delay_finding, limit_finding};

    fn backlog(pending: u64, error: Option<&str>) -> TargetBacklog {
        let (target, error) = ("t".to_owned(), error.map(str::to_owned));
        TargetBacklog { target, purpose: Purpose::Site, pending, oldest: UnixMillis(0), error }
    }

    #[test]
    fn backlog_is_reported_at_half_and_at_its_limit() {
        let finding = |pending, policy| limit_finding(&backlog(pending, None), (10, policy));
        assert!(finding(4, OverflowPolicy::Block).is_none());
        assert_eq!(finding(5, OverflowPolicy::Block).unwrap().code, "TARGET_BACKLOG_HIGH");
        assert_eq!(finding(10, OverflowPolicy::Block).unwrap().code, "TARGET_BACKLOG_FULL");
        assert!(finding(10, OverflowPolicy::Drop).unwrap().summary.contains("dropped"));
    }

    #[test]
    fn failures_are_reported_sooner_than_lag() {
        let code = |error, seconds: u64| {
            delay_finding(&backlog(1, error), UnixMillis(seconds * 1000)).map(|it| it.code)
        };
        assert_eq!((code(Some("e"), 9), code(None, 299)), (None, None));
        assert_eq!(code(Some("e"), 10).unwrap(), "TARGET_FAILING");
        assert_eq!(code(None, 300).unwrap(), "TARGET_LAGGING");
    }
}

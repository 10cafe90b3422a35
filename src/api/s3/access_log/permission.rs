//! The permission of the logging service to write a log object into a target bucket.

use std::sync::Arc;

use crate::s3::dates;
use crate::s3::error::{Code, S3Error};
use quorate_base::env::UnixMillis;
use quorate_registry::settings::AccessLogging;
use quorate_registry::settings::policy::{
    AccountNumber, ConditionContext, ConditionKey, EvaluationStage, PolicyQuery, Requester,
    ResourceDecision, S3_ARN_PREFIX,
};
use quorate_registry::{BucketRecord, OwnerId, Registry};

use super::buffer::Stream;

/// The service principal that writes log objects.
const LOGGING_SERVICE: &str = "logging.s3.amazonaws.com";

/// Returns the target bucket of `logging`.
///
/// # Errors
/// Returns `InvalidTargetBucketForLogging` if the bucket does not exist or does not belong to
/// `account`.
pub(in crate::s3) fn find_target(
    registry: &Registry,
    account: &OwnerId,
    logging: &AccessLogging,
) -> Result<Arc<BucketRecord>, S3Error> {
    let name = logging.target_bucket.as_str();
    let target = registry.bucket(name).filter(|target| target.owner == *account);
    target.ok_or_else(|| S3Error::new(Code::InvalidLoggingTarget).detail("TargetBucket", name))
}

/// The write of one log object.
pub(super) struct LogWrite<'a> {
    pub(super) stream: &'a Stream,
    pub(super) target: &'a BucketRecord,
    pub(super) key: &'a str,
    pub(super) now: UnixMillis,
}

impl LogWrite<'_> {
    /// Evaluates the policy of the target bucket. Ownership and ACLs grant the service nothing.
    ///
    /// # Errors
    /// Returns `AccessDenied` unless the policy allows the write.
    pub(super) fn authorize(&self) -> Result<(), S3Error> {
        let (target, prefix) = (self.target.name.as_str(), &self.stream.logging.target_prefix);
        let resource = format!("{S3_ARN_PREFIX}{target}/{}", self.key);
        let query = PolicyQuery {
            requester: Requester::Service(LOGGING_SERVICE),
            action: "s3:PutObject",
            resource: Some(&resource),
            facts: self,
            stage: EvaluationStage::Final,
        };
        let decision = self.target.settings.policy.as_ref().map(|policy| policy.evaluate(&query));
        if decision == Some(ResourceDecision::AllowedForCaller) {
            return Ok(());
        }
        let message = format!(
            "The policy of the target bucket {target} does not allow the delivery of logs. Allow \
             s3:PutObject on {S3_ARN_PREFIX}{target}/{prefix}* to the service principal \
             {LOGGING_SERVICE} for the aws:SourceArn {}.",
            self.source_arn()
        );
        Err(S3Error::with(Code::AccessDenied, message))
    }

    fn source_arn(&self) -> String {
        format!("{S3_ARN_PREFIX}{}", self.stream.source.as_str())
    }
}

impl ConditionContext for LogWrite<'_> {
    fn values(&self, condition_key: &ConditionKey) -> Option<Vec<String>> {
        let account =
            |owner: &OwnerId| vec![owner.0.clone(), AccountNumber::of(&owner.0).to_string()];
        Some(match condition_key {
            ConditionKey::Named(name) if name == "aws:sourcearn" => vec![self.source_arn()],
            ConditionKey::Named(name) if name == "aws:sourceaccount" => {
                account(&self.stream.account)
            }
            ConditionKey::ResourceAccount => account(&self.target.owner),
            ConditionKey::CurrentTime => vec![dates::iso(self.now)],
            ConditionKey::EpochTime => vec![dates::seconds(self.now).to_string()],
            // Traffic between nodes is always encrypted.
            ConditionKey::SecureTransport
            | ConditionKey::IsAwsService
            | ConditionKey::CreatesObject => vec!["true".to_owned()],
            // A log object belongs to the owner of the target bucket.
            ConditionKey::Header("x-amz-acl") => vec!["bucket-owner-full-control".to_owned()],
            _ => Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::{AccountNumber, LOGGING_SERVICE, LogWrite, Stream};
    use quorate_base::env::UnixMillis;
    use quorate_cluster::tables::Level;
    use quorate_registry::settings::{AccessLogging, BucketSettings, Policy};
    use quorate_registry::{BucketName, BucketRecord};

    /// Returns whether a statement with the fields in `changes` lets the bucket `source` log.
    fn allows(changes: &Value) -> bool {
        let example = BucketRecord::example(Level::Strong);
        let mut statement = json!({
            "Effect": "Allow",
            "Principal": {"Service": LOGGING_SERVICE},
            "Action": "s3:PutObject",
            "Resource": "arn:aws:s3:::bucket/logs/*",
        });
        statement.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let text = json!({"Version": "2012-10-17", "Statement": statement}).to_string();
        let policy = Some(Policy::parse(&text, "bucket").unwrap());
        let settings = Arc::new(BucketSettings { policy, ..BucketSettings::default() });
        let target = BucketRecord { settings, ..example };
        let (target_bucket, target_prefix) = (target.name.clone(), "logs/".to_owned());
        let logging = AccessLogging { target_bucket, target_prefix, key_format: None };
        let source: BucketName = "source".parse().unwrap();
        let stream = Stream::new((&source, &target.owner), &logging, UnixMillis(0));
        let write =
            LogWrite { stream: &stream, target: &target, key: "logs/1", now: UnixMillis(0) };
        write.authorize().is_ok()
    }

    #[test]
    fn policy_must_allow_the_service_for_this_source_and_key() {
        let owner = BucketRecord::example(Level::Strong).owner.0;
        let number = AccountNumber::of(&owner).to_string();
        let arn = |name: &str| json!({"Condition": {"ArnLike": {"aws:SourceArn": format!("arn:aws:s3:::{name}")}}});
        let account = |id: &str| json!({"Condition": {"StringEquals": {"aws:SourceAccount": id}}});

        for allowed in [json!({}), arn("sou*"), account(&owner), account(&number)] {
            assert!(allows(&allowed), "{allowed}");
        }
        for denied in [
            arn("other"),
            account("111111111111"),
            json!({"Effect": "Deny"}),
            json!({"Action": "s3:GetObject"}),
            json!({"Resource": "arn:aws:s3:::bucket/other/*"}),
            json!({"Principal": {"AWS": owner}}),
        ] {
            assert!(!allows(&denied), "{denied}");
        }
    }
}

//! Bucket configurations from another store, parsed as the body of the corresponding PUT.

use quorate_registry::settings::policy::Policy;
use quorate_registry::settings::{NotificationRule, SettingsChange, SmallObjectRule};
use quorate_registry::{LockRule, Versioning};

use super::{
    bucket_cors, bucket_encryption, bucket_notification, bucket_website, lock_configuration,
    ownership_controls, public_access_block, versioning,
};
use crate::s3::error::{Code, S3Error};
use crate::s3::features::event_filters::to_stored;
use crate::s3::features::{lifecycle, tagging};

/// One configuration of a bucket.
#[derive(Clone, Debug)]
pub enum BucketConfiguration {
    /// The versioning state.
    Versioning(Versioning),
    /// Object lock, with its default retention.
    Lock(LockRule),
    /// The notification rules.
    Notifications(Vec<NotificationRule>),
    /// Any other setting.
    Setting(Box<SettingsChange>),
}

impl BucketConfiguration {
    /// Parses the document of an S3 resource, such as `lifecycle`.
    ///
    /// # Errors
    /// Returns the message with which a PUT would reject the document.
    pub fn parse(bucket: &str, resource: &str, document: &[u8]) -> Result<Self, String> {
        parse(bucket, resource, document).map_err(|error| error.to_string())
    }
}

fn parse(bucket: &str, resource: &str, document: &[u8]) -> Result<BucketConfiguration, S3Error> {
    let change = match resource {
        "versioning" => return versioning::parse(document).map(BucketConfiguration::Versioning),
        "object-lock" => return lock_configuration::parse(document).map(BucketConfiguration::Lock),
        "notification" => {
            let rules =
                bucket_notification::parse(document)?.into_iter().map(|it| to_stored(it, &[], ""));
            return rules.collect::<Result<_, _>>().map(BucketConfiguration::Notifications);
        }
        "policy" => {
            let policy = Policy::parse(&String::from_utf8_lossy(document), bucket);
            SettingsChange::Policy(Some(
                policy.map_err(|it| S3Error::with(Code::MalformedPolicy, it.to_string()))?,
            ))
        }
        "lifecycle" => {
            SettingsChange::Lifecycle(lifecycle::parse(document)?, SmallObjectRule::default())
        }
        "encryption" => SettingsChange::Encryption(Some(bucket_encryption::parse(document)?)),
        "tagging" => SettingsChange::Tags(tagging::from_other_store(document)?),
        "publicAccessBlock" => {
            SettingsChange::PublicAccess(Some(public_access_block::parse(document)?))
        }
        "ownershipControls" => {
            SettingsChange::Ownership(Some(ownership_controls::parse(document)?))
        }
        "cors" => SettingsChange::Cors(bucket_cors::parse(document)?),
        "website" => SettingsChange::Website(Some(bucket_website::parse(document)?)),
        _ => {
            return Err(S3Error::with(
                Code::NotImplemented,
                "Set it up again after the migration.",
            ));
        }
    };
    Ok(BucketConfiguration::Setting(Box::new(change)))
}

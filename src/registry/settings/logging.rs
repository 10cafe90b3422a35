//! The server access logging setting of a bucket.

use serde::{Deserialize, Serialize};

use crate::records::BucketName;

/// The destination of a bucket's access logs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AccessLogging {
    /// The bucket that receives the log objects.
    pub target_bucket: BucketName,
    /// The prefix of the keys of the log objects.
    pub target_prefix: String,
    /// The form of the keys after the prefix, or `None` if the request specified none. The default
    /// is [`LogKeyFormat::Simple`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_format: Option<LogKeyFormat>,
}

/// The form of the key of a log object (`TargetObjectKeyFormat`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogKeyFormat {
    /// The delivery time and a unique string.
    Simple,
    /// A path of account, region, bucket and the day on which the requests arrived.
    PartitionedByEventTime,
    /// A path of account, region, bucket and the day of the delivery.
    PartitionedByDeliveryTime,
}

//! Reading what cannot be set on a bucket: where it is, and that nothing else is there.

use crate::s3::access::permission::Action;
use crate::s3::body::Unread;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::router::BUCKET_SETTINGS;
use crate::s3::xml::Xml;

/// `GET /bucket?location` and its like.
#[derive(Debug)]
pub(crate) struct GetBucketSetting {
    name: &'static str,
    /// Whether one of several is asked for, by its id.
    is_one: bool,
}

impl GetBucketSetting {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let name = BUCKET_SETTINGS.into_iter().find(|name| request.query.has(name));
        Ok(Self { name: name.ok_or(Code::NotImplemented)?, is_one: request.query.has("id") })
    }

    /// What it needs permission for.
    pub(crate) fn action(&self) -> Action {
        match self.name {
            "accelerate" => Action::GetAccelerateConfiguration,
            "analytics" => Action::GetAnalyticsConfiguration,
            "intelligent-tiering" => Action::GetIntelligentTieringConfiguration,
            "inventory" => Action::GetInventoryConfiguration,
            "location" => Action::GetBucketLocation,
            "logging" => Action::GetBucketLogging,
            "metrics" => Action::GetMetricsConfiguration,
            "notification" => Action::GetBucketNotification,
            "replication" => Action::GetReplicationConfiguration,
            "requestPayment" => Action::GetBucketRequestPayment,
            _ => Action::GetBucketWebsite,
        }
    }

    pub(crate) async fn run(self, call: Call, _body: Unread) -> Result<Reply, S3Error> {
        if let Some(list) = list(self.name) {
            if self.is_one {
                return Err(S3Error::of_bucket(Code::NoSuchConfiguration, call.bucket()?));
            }
            let mut xml = Xml::document(list);
            xml.value("IsTruncated", false);
            return Ok(reply::xml(xml));
        }
        let document = match self.name {
            "location" => {
                let mut xml = Xml::document("LocationConstraint");
                // AWS's oldest region has no name here.
                if call.shared.region != "us-east-1" {
                    xml.content(&call.shared.region);
                }
                xml
            }
            "notification" => Xml::document("NotificationConfiguration"),
            "logging" => Xml::document("BucketLoggingStatus"),
            "accelerate" => Xml::document("AccelerateConfiguration"),
            "requestPayment" => {
                let mut xml = Xml::document("RequestPaymentConfiguration");
                xml.text("Payer", "BucketOwner");
                xml
            }
            name => return Err(S3Error::of_bucket(absent(name), call.bucket()?)),
        };
        Ok(reply::xml(document))
    }
}

/// The document that lists all settings of a kind of which there may be several.
fn list(name: &str) -> Option<&'static str> {
    match name {
        "analytics" => Some("ListBucketAnalyticsConfigurationResult"),
        "intelligent-tiering" => Some("ListBucketIntelligentTieringConfigurationsOutput"),
        "inventory" => Some("ListInventoryConfigurationsResult"),
        "metrics" => Some("ListMetricsConfigurationsResult"),
        _ => None,
    }
}

/// What AWS answers where nothing was configured.
fn absent(name: &str) -> Code {
    match name {
        "replication" => Code::ReplicationNotFound,
        "website" => Code::NoSuchWebsiteConfiguration,
        _ => Code::NotImplemented,
    }
}

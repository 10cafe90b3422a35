//! GET requests for the bucket settings that cannot be configured. They report the region, or that
//! the setting is empty.

use crate::s3::access::permission::Action;
use crate::s3::body::UnreadBody;
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::router::BUCKET_SETTINGS;
use quorate_network::xml::Xml;

/// The parameters of `GET /bucket?location` and similar requests.
#[derive(Debug)]
pub(crate) struct GetBucketSetting {
    name: &'static str,
    /// Whether the request selects one configuration by ID, instead of listing all of them.
    has_id: bool,
}

impl GetBucketSetting {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let name = BUCKET_SETTINGS.into_iter().find(|name| request.query.has(name));
        Ok(Self { name: name.ok_or(Code::NotImplemented)?, has_id: request.query.has("id") })
    }

    /// Returns the policy action that the request requires.
    pub(crate) fn action(&self) -> Action {
        match self.name {
            "accelerate" => Action::GetAccelerateConfiguration,
            "analytics" => Action::GetAnalyticsConfiguration,
            "intelligent-tiering" => Action::GetIntelligentTieringConfiguration,
            "inventory" => Action::GetInventoryConfiguration,
            "location" => Action::GetBucketLocation,
            "metrics" => Action::GetMetricsConfiguration,
            _ => Action::GetBucketRequestPayment,
        }
    }

    pub(crate) async fn run(self, call: Call, _body: UnreadBody) -> Result<Reply, S3Error> {
        if let Some(list_element) = list_element(self.name) {
            if self.has_id {
                return Err(S3Error::for_bucket(Code::NoSuchConfiguration, call.bucket()?));
            }
            let mut xml = Xml::document(list_element);
            xml.value("IsTruncated", false);
            return Ok(reply::xml(xml));
        }
        let document = match self.name {
            "location" => {
                let mut xml = Xml::document("LocationConstraint");
                // AWS reports `us-east-1` as an empty location.
                if call.shared.region != "us-east-1" {
                    xml.content(&call.shared.region);
                }
                xml
            }
            "accelerate" => Xml::document("AccelerateConfiguration"),
            "requestPayment" => {
                let mut xml = Xml::document("RequestPaymentConfiguration");
                xml.text("Payer", "BucketOwner");
                xml
            }
            _ => return Err(S3Error::for_bucket(Code::NotImplemented, call.bucket()?)),
        };
        Ok(reply::xml(document))
    }
}

/// Returns the root element of the list response, for settings that can have several
/// configurations.
fn list_element(name: &str) -> Option<&'static str> {
    match name {
        "analytics" => Some("ListBucketAnalyticsConfigurationResult"),
        "intelligent-tiering" => Some("ListBucketIntelligentTieringConfigurationsOutput"),
        "inventory" => Some("ListInventoryConfigurationsResult"),
        "metrics" => Some("ListMetricsConfigurationsResult"),
        _ => None,
    }
}

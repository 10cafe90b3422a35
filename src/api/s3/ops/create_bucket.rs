//! The CreateBucket operation.

use std::sync::Arc;

use http::StatusCode;

use crate::s3::body::{UnreadBody, read_document};
use crate::s3::call::Call;
use crate::s3::error::{Code, S3Error};
use crate::s3::features::acl::{self, RequestedAcl};
use crate::s3::features::tagging;
use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use crate::s3::request::headers;
use crate::s3::xml::{self, Schema};
use quorate_cluster::tables::Level;
use quorate_network::signature;
use quorate_registry::settings::{Acl, BucketSettings, KvMode, Ownership, Tags};
use quorate_registry::{
    BucketName, CreateBucket as BucketRequest, ObjectLocking, OwnerId, Registry, RegistryError,
};

use super::{bucket_tagging, ownership_controls};

const OWNERSHIP: &str = "x-amz-object-ownership";
/// Size limit for a `CreateBucketConfiguration`, which is normally a few lines.
const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const SCHEMA: Schema = Schema::of(
    "CreateBucketConfiguration",
    &[
        Schema::text("LocationConstraint"),
        Schema::of("Tags", &[tagging::TAG.repeated()]),
        Schema::unsupported("Location"),
        Schema::unsupported("Bucket"),
    ],
);

/// The parameters of CreateBucket.
#[derive(Debug)]
pub(crate) struct CreateBucket {
    name: BucketName,
    level: Option<Level>,
    n: Option<u8>,
    requested_acl: RequestedAcl,
    ownership: Option<Ownership>,
    locking: ObjectLocking,
    kv: Option<KvMode>,
}

impl CreateBucket {
    pub(crate) fn parse(request: &Request) -> Result<Self, S3Error> {
        let name = request.bucket()?;
        let name = name.parse().map_err(|error: quorate_registry::InvalidBucketName| {
            let message = format!("The specified bucket is not valid: {}.", error.reason);
            S3Error::with(Code::InvalidBucketName, message).detail("BucketName", name)
        })?;
        let level = headers::level(&request.headers)?;
        let ownership = match request.header(OWNERSHIP) {
            None => None,
            Some(text) => Some(ownership_controls::parse_ownership(text).ok_or_else(|| {
                S3Error::argument(OWNERSHIP, text, "Invalid x-amz-object-ownership header")
            })?),
        };
        let (requested_acl, n) = (
            RequestedAcl::from_headers(&request.headers)?,
            headers::replication_factor(&request.headers)?,
        );
        let locking = match request.header("x-amz-bucket-object-lock-enabled") {
            Some(value) if value.eq_ignore_ascii_case("true") => ObjectLocking::On,
            _ => ObjectLocking::Off,
        };
        let kv = request.header(headers::KV_MODE_HEADER).map(|text| {
            let message = "The key-value mode must be siblings or strong.";
            KvMode::from_name(text)
                .ok_or_else(|| S3Error::argument(headers::KV_MODE_HEADER, text, message))
        });
        Ok(Self { name, level, n, requested_acl, ownership, locking, kv: kv.transpose()? })
    }

    /// Returns the initial settings of the bucket.
    fn settings(&self, owner: &OwnerId, registry: &Registry) -> Result<BucketSettings, S3Error> {
        let acl = match &self.requested_acl {
            RequestedAcl::Unspecified => None,
            RequestedAcl::Canned(canned) => canned.list(owner, owner),
            RequestedAcl::Grants(grants) => {
                acl::check_grantees(grants, &[owner], registry)?;
                Some(Acl(grants.clone()))
            }
        };
        let mut effective =
            BucketSettings { ownership: self.ownership, ..BucketSettings::default() };
        registry.apply_bucket_defaults(&mut effective);
        if let Some(ownership) = effective.ownership {
            ownership_controls::check_acl_compatible(ownership, acl.as_ref(), owner)?;
        }
        if effective.blocked().block_public_acls && acl.as_ref().is_some_and(Acl::is_public) {
            let message = "A new bucket blocks public access, so it cannot have a public ACL.";
            return Err(S3Error::with(Code::AccessDenied, message));
        }
        Ok(BucketSettings { acl, ownership: self.ownership, ..BucketSettings::default() })
    }

    pub(crate) async fn run(self, call: Call, body: UnreadBody) -> Result<Reply, S3Error> {
        let document = read_document(&mut body.open(), DOCUMENT_BYTES_MAX).await?;
        let local_region = &call.shared.region;
        let signed =
            signature::signed_region(&call.request).filter(|_| call.shared.accepts_any_region);
        let placements = Some(&call.shared.placements).filter(|it| it.is_active());
        let site =
            placements.and_then(|it| named_location(&document).filter(|name| it.is_site(name)));
        let Configuration { tags, location } =
            configuration(&document, site.as_deref().or(signed).unwrap_or(local_region))?;
        call.access.check_new_bucket(location.as_deref(), &tags)?;
        bucket_tagging::check_history_tag(&call, None, &tags)?;
        let placement = placements.and_then(|it| it.initial_placement(site.as_deref()));
        let region = location.as_deref().unwrap_or(local_region);
        let owner = call.caller.owner().cloned().ok_or(Code::AccessDenied)?;
        let settings = self.settings(&owner, call.registry())?;
        let chosen = self.level.unwrap_or(call.shared.default_level);
        let kv = self.kv.unwrap_or(KvMode::for_level(chosen));
        let settings = Arc::new(BucketSettings { tags, placement, kv, ..settings });
        let Self { name, level, n, locking, kv, .. } = self;
        let location = format!("/{name}");
        let (name, settings) = (&name, &settings);
        let requested = BucketRequest {
            name: name.clone(),
            owner,
            level: Some(chosen),
            n,
            locking,
            settings: Arc::clone(settings),
        };
        match call.registry().create_bucket(requested).await {
            Ok(bucket) => {
                call.announce_bucket(super::listen::BUCKET_CREATED, &call.caller.writer());
                if kv == Some(KvMode::Siblings) {
                    call.registry().await_sloppy_values(&bucket).await;
                }
            }
            // In `us-east-1`, repeating the request succeeds, unless it specifies settings that
            // differ from those of the existing bucket.
            Err(RegistryError::BucketOwned) if !same_access_and_tags(&call, name, settings) => {
                return Err(Code::BucketAlreadyExists.into());
            }
            Err(RegistryError::BucketOwned)
                if region == "us-east-1" && same_settings(&call, name, (level, n, locking, kv)) => {
            }
            Err(error) => return Err(error.into()),
        }
        let mut reply = reply::empty(StatusCode::OK);
        reply::set(&mut reply, "location", &location);
        Ok(reply)
    }
}

/// Returns whether the existing bucket has the requested ACL, object ownership and tags.
fn same_access_and_tags(call: &Call, name: &BucketName, requested: &BucketSettings) -> bool {
    let existing = call.registry().bucket(name.as_str());
    existing.is_none_or(|existing| {
        let same_ownership =
            requested.ownership.is_none_or(|_| existing.settings.ownership == requested.ownership);
        let same_tags = requested.tags.is_empty() || existing.settings.tags == requested.tags;
        existing.settings.acl == requested.acl && same_ownership && same_tags
    })
}

fn same_settings(
    call: &Call,
    name: &BucketName,
    (level, n, locking, kv): (Option<Level>, Option<u8>, ObjectLocking, Option<KvMode>),
) -> bool {
    call.registry().bucket(name.as_str()).is_none_or(|existing| {
        let same_locking = existing.lock.is_some() == (locking == ObjectLocking::On);
        let same_level = level.is_none_or(|level| existing.level == level);
        let same_mode = kv.is_none_or(|kv| existing.settings.kv == kv);
        same_locking && same_level && same_mode && n.is_none_or(|n| existing.n == n)
    })
}

/// The contents of a `CreateBucketConfiguration`.
#[derive(Debug, Default)]
pub(super) struct Configuration {
    tags: Tags,
    /// The `LocationConstraint`, unless it is absent or empty.
    location: Option<String>,
}

/// Returns the `LocationConstraint` of a valid document.
fn named_location(document: &[u8]) -> Option<String> {
    Some(xml::parse(document, &SCHEMA).ok()?.child("LocationConstraint")?.trim().to_owned())
}

/// Parses a `CreateBucketConfiguration`. Its location, if present, must be `region`.
pub(super) fn configuration(document: &[u8], region: &str) -> Result<Configuration, S3Error> {
    if document.iter().all(u8::is_ascii_whitespace) {
        return Ok(Configuration::default());
    }
    let root = xml::parse(document, &SCHEMA)?;
    let tags = root.all("Tags").next().map(|tags| tagging::from_tag_set(tags, Tags::BUCKET_MAX));
    let tags = tags.transpose()?.unwrap_or_default();
    let location = root.child("LocationConstraint").unwrap_or_default().trim();
    // `EU` is the legacy AWS name for `eu-west-1`.
    let named = if location == "EU" { "eu-west-1" } else { location };
    if named.is_empty() || named == region || location == region {
        return Ok(Configuration { tags, location: (!named.is_empty()).then(|| named.to_owned()) });
    }
    let message = format!("The specified location constraint is not valid; expecting '{region}'.");
    Err(S3Error::with(Code::InvalidLocationConstraint, message)
        .detail("LocationConstraint", location))
}

#[cfg(test)]
mod tests {
    use super::configuration;

    fn read(inner: &str) -> Result<usize, &'static str> {
        let text = format!("<CreateBucketConfiguration>{inner}</CreateBucketConfiguration>");
        configuration(text.as_bytes(), "here")
            .map(|it| it.tags.len())
            .map_err(|error| error.code.text())
    }

    #[test]
    fn a_configuration_may_have_tags_and_must_name_the_local_region() {
        let tags = "<Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags>";
        let local_region = "<LocationConstraint>here</LocationConstraint>";

        assert_eq!(read(""), Ok(0));
        assert_eq!(read(&format!("{local_region}{tags}")), Ok(1));
        assert_eq!(
            read("<LocationConstraint>there</LocationConstraint>"),
            Err("InvalidLocationConstraint")
        );
        assert_eq!(read("<Bucket><Type>Directory</Type></Bucket>"), Err("NotImplemented"));
        assert_eq!(configuration(b" \n", "here").unwrap().tags.len(), 0);
        let old = b"<CreateBucketConfiguration><LocationConstraint>EU</LocationConstraint>\
                    </CreateBucketConfiguration>";
        assert!(
            configuration(old, "eu-west-1").is_ok() && configuration(old, "us-east-1").is_err()
        );
    }
}

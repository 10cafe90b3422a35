//! Parsing and rendering of access control lists (ACLs) in headers and XML documents.

use http::HeaderMap;

use crate::s3::error::{Code, S3Error};
use crate::s3::xml::{self, Element, Schema};
use quorate_network::headers::HeaderLookup as _;
use quorate_network::xml::Xml;
use quorate_registry::settings::{Acl, CannedAcl, Grant, Grantee, Ownership, Permission};
use quorate_registry::{BucketRecord, OwnerId, Registry};

/// Headers that grant a permission, in the order in which S3 lists them.
const GRANTS: [(&str, Permission); 5] = [
    ("x-amz-grant-read", Permission::Read),
    ("x-amz-grant-write", Permission::Write),
    ("x-amz-grant-read-acp", Permission::ReadAcp),
    ("x-amz-grant-write-acp", Permission::WriteAcp),
    ("x-amz-grant-full-control", Permission::FullControl),
];
/// The header that selects a canned ACL.
const CANNED: &str = "x-amz-acl";
/// Maximum number of grants in an ACL, as in AWS.
const GRANTS_MAX: usize = 100;
const ALL_USERS_URI: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS_URI: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

const OWNER: [Schema; 2] = [Schema::text("ID"), Schema::text("DisplayName")];
const GRANTEE: [Schema; 4] = [
    Schema::text("ID"),
    Schema::text("DisplayName"),
    Schema::text("EmailAddress"),
    Schema::text("URI"),
];
const SCHEMA: Schema = Schema::of(
    "AccessControlPolicy",
    &[
        Schema::of("Owner", &OWNER),
        Schema::of(
            "AccessControlList",
            &[Schema::of("Grant", &[Schema::of("Grantee", &GRANTEE), Schema::text("Permission")])
                .repeated()],
        ),
    ],
);

/// Returns whether `name` is a header that sets an ACL.
pub(crate) fn is_header(name: &str) -> bool {
    name == CANNED || GRANTS.iter().any(|(grant, _)| *grant == name)
}

/// The ACL that a request specifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestedAcl {
    /// The request specifies no ACL.
    Unspecified,
    /// A canned ACL, such as `public-read`.
    Canned(CannedAcl),
    /// An explicit list of grants.
    Grants(Vec<Grant>),
}

impl RequestedAcl {
    /// Parses the ACL headers.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for an invalid value, `InvalidRequest` if there is both a canned
    /// ACL and a grant, or `NotImplemented` for a canned ACL that refers to an AWS service.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let mut grants = Vec::new();
        for (name, permission) in GRANTS {
            for value in headers.every(name) {
                let text = value.to_str().unwrap_or_default();
                for grantee in text.split(',') {
                    grants.push((parse_grantee(name, grantee.trim())?, permission));
                }
            }
        }
        let Some(canned) = headers.first(CANNED) else {
            return check_count(grants).map(|grants| match grants.is_empty() {
                true => Self::Unspecified,
                false => Self::Grants(grants),
            });
        };
        if !grants.is_empty() {
            let message = "Specifying both Canned ACLs and Header Grants is not allowed";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let text = canned.to_str().unwrap_or_default();
        if let "log-delivery-write" | "aws-exec-read" = text {
            return Err(S3Error::unsupported_header(CANNED).detail("Value", text));
        }
        let found = CannedAcl::ALL.into_iter().find(|(name, _)| *name == text);
        found
            .map(|(_, canned)| Self::Canned(canned))
            .ok_or_else(|| S3Error::argument(CANNED, text, "The canned ACL is not valid."))
    }

    /// Parses an `AccessControlPolicy` document for a resource that belongs to `owner`.
    ///
    /// # Errors
    /// Returns `MalformedXML`, or `AccessDenied` if the document names a different owner.
    pub(crate) fn from_document(document: &[u8], owner: &OwnerId) -> Result<Self, S3Error> {
        let root = xml::parse(document, &SCHEMA)?;
        let named = root.all("Owner").next().and_then(|owner| owner.child("ID"));
        if named.is_some_and(|named| named.trim() != owner.0) {
            let message = "The owner cannot be changed by an access control list.";
            return Err(S3Error::with(Code::AccessDenied, message));
        }
        let acl_element = root.all("AccessControlList").next().ok_or(Code::MalformedXml)?;
        let grants = acl_element.all("Grant").map(parse_grant).collect::<Result<Vec<_>, _>>()?;
        check_count(grants).map(Self::Grants)
    }

    /// Returns the ACL to store for a resource of `owner` in `bucket`, or `None` for the default
    /// private ACL.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if a grantee does not exist, or `AccessDenied` if the ACL is
    /// public and the bucket blocks public ACLs.
    pub(crate) fn resolve(
        &self,
        owner: &OwnerId,
        bucket: &BucketRecord,
        registry: &Registry,
    ) -> Result<Option<Acl>, S3Error> {
        let acl = match self {
            Self::Unspecified => None,
            Self::Canned(canned) => canned.list(owner, &bucket.owner),
            Self::Grants(grants) => {
                check_grantees(grants, &[owner, &bucket.owner], registry)?;
                Some(Acl(grants.clone()))
            }
        };
        let blocked = bucket.settings.blocked().block_public_acls;
        match &acl {
            Some(acl) if blocked && acl.is_public() => {
                Err(S3Error::denied("the ACL is public, and BlockPublicAcls is set"))
            }
            _ => Ok(acl),
        }
    }

    /// Works like [`RequestedAcl::resolve`] for an object. While object ACLs are off, the result is
    /// private, and only a public access block rejects an ACL.
    ///
    /// # Errors
    /// Returns the same errors.
    pub(crate) fn for_object(
        &self,
        owner: &OwnerId,
        bucket: &BucketRecord,
        registry: &Registry,
    ) -> Result<Option<Acl>, S3Error> {
        let settings = &bucket.settings;
        if !settings.heeds_object_acls() && !settings.blocked().block_public_acls {
            return Ok(None);
        }
        Ok(self.resolve(owner, bucket, registry)?.filter(|_| settings.heeds_object_acls()))
    }
}

/// Checks that every user in `grants` exists. The owners in `known` are not looked up.
///
/// # Errors
/// Returns `InvalidArgument` for an unknown owner ID.
pub(crate) fn check_grantees(
    grants: &[Grant],
    known: &[&OwnerId],
    registry: &Registry,
) -> Result<(), S3Error> {
    for (grantee, _) in grants {
        if let Grantee::User(id) = grantee
            && !known.contains(&id)
            && registry.credential_of(id).is_none()
        {
            return Err(S3Error::argument("CanonicalUser/ID", &id.0, "Invalid id"));
        }
    }
    Ok(())
}

/// Returns the owner and the ACL of a new object. While object ACLs are off, the bucket owner owns
/// the object, and the ACL is discarded.
///
/// # Errors
/// Returns `AccessControlListNotSupported` if the bucket has ACLs disabled, or an error from
/// [`RequestedAcl::for_object`].
pub(crate) fn new_object_owner_and_acl(
    requested: &RequestedAcl,
    bucket: &BucketRecord,
    writer: OwnerId,
    registry: &Registry,
) -> Result<(OwnerId, Option<Acl>), S3Error> {
    let for_bucket_owner = *requested == RequestedAcl::Canned(CannedAcl::BucketOwnerFullControl);
    let owner = match bucket.settings.ownership {
        Some(Ownership::BucketOwnerEnforced) => {
            return match for_bucket_owner || *requested == RequestedAcl::Unspecified {
                true => Ok((bucket.owner.clone(), None)),
                false => Err(Code::AclNotSupported.into()),
            };
        }
        None if !bucket.settings.heeds_object_acls() => bucket.owner.clone(),
        Some(Ownership::BucketOwnerPreferred) if for_bucket_owner => bucket.owner.clone(),
        Some(Ownership::BucketOwnerPreferred | Ownership::ObjectWriter) | None => writer,
    };
    let acl = requested.for_object(&owner, bucket, registry)?;
    Ok((owner, acl))
}

fn check_count(grants: Vec<Grant>) -> Result<Vec<Grant>, S3Error> {
    if grants.len() <= GRANTS_MAX {
        return Ok(grants);
    }
    let message = format!("An access control list can have at most {GRANTS_MAX} grants.");
    Err(S3Error::with(Code::InvalidRequest, message))
}

/// Parses a grantee of the form `id="…"`, `uri="…"` or `emailAddress="…"`. The quotes are optional.
fn parse_grantee(name: &str, text: &str) -> Result<Grantee, S3Error> {
    let invalid = || S3Error::argument(name, text, "Argument format not recognized");
    let (kind, value) = text.split_once('=').ok_or_else(invalid)?;
    let value = value.trim().trim_matches('"');
    match kind.trim() {
        "id" if !value.is_empty() => Ok(Grantee::User(OwnerId(value.to_owned()))),
        "uri" => group(value),
        kind if kind.eq_ignore_ascii_case("emailAddress") => Err(Code::UnresolvableEmail.into()),
        _ => Err(invalid()),
    }
}

fn group(uri: &str) -> Result<Grantee, S3Error> {
    match uri {
        ALL_USERS_URI => Ok(Grantee::Everybody),
        AUTHENTICATED_USERS_URI => Ok(Grantee::AnybodySigned),
        other => Err(S3Error::argument("Group/URI", other, "Invalid group uri")),
    }
}

fn parse_grant(grant: &Element) -> Result<Grant, S3Error> {
    let grantee = grant.all("Grantee").next().ok_or(Code::MalformedXml)?;
    let child = |name| grantee.child(name).map(str::trim);
    let grantee = match (child("ID"), child("URI"), child("EmailAddress")) {
        (Some(id), None, None) => Grantee::User(OwnerId(id.to_owned())),
        (None, Some(uri), None) => group(uri)?,
        (None, None, Some(_)) => return Err(Code::UnresolvableEmail.into()),
        _ => return Err(Code::MalformedXml.into()),
    };
    let permission = grant.child("Permission").unwrap_or_default().trim();
    let found = Permission::ALL.into_iter().find(|(name, _)| *name == permission);
    let (_, permission) = found.ok_or(Code::MalformedXml)?;
    Ok((grantee, permission))
}

/// Renders an `AccessControlPolicy` document. Without an ACL, it shows full control for the owner
/// only.
pub(crate) fn document(owner: &OwnerId, acl: Option<&Acl>, registry: &Registry) -> Xml {
    let mut xml = Xml::document("AccessControlPolicy");
    owner_element(&mut xml, "Owner", owner, registry);
    xml.open("AccessControlList");
    let private = Acl::of_owner_alone(owner);
    for (grantee, permission) in &acl.unwrap_or(&private).0 {
        xml.open("Grant");
        match grantee {
            Grantee::User(id) => write_owner(open_grantee(&mut xml, "CanonicalUser"), id, registry),
            Grantee::Everybody => write_group(&mut xml, ALL_USERS_URI),
            Grantee::AnybodySigned => write_group(&mut xml, AUTHENTICATED_USERS_URI),
        }
        xml.close();
        let name = Permission::ALL.into_iter().find(|(_, other)| other == permission);
        xml.text("Permission", name.map_or("", |(name, _)| name)).close();
    }
    xml.close();
    xml
}

/// Writes an element that contains the ID and display name of `owner`.
pub(crate) fn owner_element(
    xml: &mut Xml,
    element: &'static str,
    owner: &OwnerId,
    registry: &Registry,
) {
    xml.open(element);
    write_owner(xml, owner, registry);
    xml.close();
}

fn write_group(xml: &mut Xml, uri: &str) {
    open_grantee(xml, "Group").text("URI", uri);
}

/// Writes the owner's ID and display name. If the owner no longer has a credential, the ID is also
/// the display name.
fn write_owner(xml: &mut Xml, owner: &OwnerId, registry: &Registry) {
    let credential = registry.credential_of(owner);
    let name = credential.as_ref().map_or(&owner.0, |credential| &credential.name);
    xml.text("ID", &owner.0).text("DisplayName", name);
}

/// Opens a `Grantee` element of the type `kind`.
fn open_grantee<'a>(xml: &'a mut Xml, kind: &str) -> &'a mut Xml {
    let namespace = ("xmlns:xsi", "http://www.w3.org/2001/XMLSchema-instance");
    xml.open_with("Grantee", &[namespace, ("xsi:type", kind)])
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue};

    use super::{CannedAcl, Grantee, OwnerId, Permission, RequestedAcl};

    fn requested(headers: &[(&'static str, &str)]) -> Result<RequestedAcl, &'static str> {
        let pair = |(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        let headers: HeaderMap = headers.iter().map(pair).collect();
        RequestedAcl::from_headers(&headers).map_err(|error| error.code.text())
    }

    fn document(grants: &str) -> Result<RequestedAcl, &'static str> {
        let text = format!(
            "<AccessControlPolicy><Owner><ID>me</ID></Owner><AccessControlList>{grants}\
             </AccessControlList></AccessControlPolicy>"
        );
        RequestedAcl::from_document(text.as_bytes(), &OwnerId("me".into()))
            .map_err(|error| error.code.text())
    }

    fn user(id: &str) -> Grantee {
        Grantee::User(OwnerId(id.into()))
    }

    #[test]
    fn a_grant_header_accepts_several_quoted_or_unquoted_grantees() {
        let given = [("x-amz-grant-read", "id=\"a\", id=b"), ("x-amz-grant-full-control", "id=c")];

        let expected = vec![
            (user("a"), Permission::Read),
            (user("b"), Permission::Read),
            (user("c"), Permission::FullControl),
        ];
        assert_eq!(requested(&given), Ok(RequestedAcl::Grants(expected)));
        assert_eq!(
            requested(&[("x-amz-acl", "public-read")]),
            Ok(RequestedAcl::Canned(CannedAcl::PublicRead))
        );
        assert_eq!(requested(&[]), Ok(RequestedAcl::Unspecified));
    }

    #[test]
    fn invalid_acl_headers_are_rejected() {
        for (given, code) in [
            (&[("x-amz-acl", "Public-Read")][..], "InvalidArgument"),
            (&[("x-amz-acl", "log-delivery-write")], "NotImplemented"),
            (&[("x-amz-acl", "private"), ("x-amz-grant-read", "id=a")], "InvalidRequest"),
            (&[("x-amz-grant-read", "a")], "InvalidArgument"),
            (&[("x-amz-grant-read", "uri=http://x")], "InvalidArgument"),
            (
                &[("x-amz-grant-read", "emailAddress=a@example.org")],
                "UnresolvableGrantByEmailAddress",
            ),
        ] {
            assert_eq!(requested(given), Err(code), "{given:?}");
        }
    }

    #[test]
    fn a_grant_needs_one_grantee_and_a_valid_permission() {
        let grant = |grantee: &str, permission: &str| {
            document(&format!(
                "<Grant><Grantee>{grantee}</Grantee><Permission>{permission}</Permission></Grant>"
            ))
        };

        let expected = RequestedAcl::Grants(vec![(user("a"), Permission::WriteAcp)]);
        assert_eq!(grant("<ID>a</ID><DisplayName>x</DisplayName>", "WRITE_ACP"), Ok(expected));
        assert_eq!(document(""), Ok(RequestedAcl::Grants(Vec::new())));
        assert_eq!(grant("<ID>a</ID>", "EVERYTHING"), Err("MalformedXML"));
        assert_eq!(grant("<ID>a</ID><URI>b</URI>", "READ"), Err("MalformedXML"));
        assert_eq!(grant("<URI>b</URI>", "READ"), Err("InvalidArgument"));
        let mail = grant("<EmailAddress>a@example.org</EmailAddress>", "READ");
        assert_eq!(mail, Err("UnresolvableGrantByEmailAddress"));
        let stolen = document("").and(
            RequestedAcl::from_document(
                b"<AccessControlPolicy><Owner><ID>me</ID></Owner></AccessControlPolicy>",
                &OwnerId("you".into()),
            )
            .map_err(|error| error.code.text()),
        );
        assert_eq!(stolen, Err("AccessDenied"));
    }
}

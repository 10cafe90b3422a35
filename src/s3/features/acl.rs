//! Parsing and rendering of access control lists (ACLs) in headers and XML documents.

use http::HeaderMap;

use crate::registry::settings::{Acl, CannedAcl, Grant, Grantee, Ownership, Permission};
use crate::registry::{BucketRecord, OwnerId, Registry};
use crate::s3::error::{Code, S3Error};
use crate::s3::xml::{self, Element, Shape, Xml};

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
const EVERYBODY: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const ANYBODY_SIGNED: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

const OWNER: [Shape; 2] = [Shape::text("ID"), Shape::text("DisplayName")];
const GRANTEE: [Shape; 4] = [
    Shape::text("ID"),
    Shape::text("DisplayName"),
    Shape::text("EmailAddress"),
    Shape::text("URI"),
];
const SHAPE: Shape = Shape::of(
    "AccessControlPolicy",
    &[
        Shape::of("Owner", &OWNER),
        Shape::of(
            "AccessControlList",
            &[Shape::of("Grant", &[Shape::of("Grantee", &GRANTEE), Shape::text("Permission")])
                .list()],
        ),
    ],
);

/// Returns whether `name` is a header that sets an ACL.
pub(crate) fn is_header(name: &str) -> bool {
    name == CANNED || GRANTS.iter().any(|(grant, _)| *grant == name)
}

/// The ACL that a request specifies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    /// The request specifies no ACL.
    Nothing,
    /// A canned ACL, such as `public-read`.
    Canned(CannedAcl),
    /// An explicit list of grants.
    Listed(Vec<Grant>),
}

impl Wish {
    /// Parses the ACL headers.
    ///
    /// # Errors
    /// Returns `InvalidArgument` for an invalid value, `InvalidRequest` if there is both a canned
    /// ACL and a grant, or `NotImplemented` for a canned ACL that refers to an AWS service.
    pub(crate) fn of_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let mut grants = Vec::new();
        for (name, permission) in GRANTS {
            for value in headers.get_all(name) {
                let text = value.to_str().unwrap_or_default();
                for grantee in text.split(',') {
                    grants.push((grantee_of_header(name, grantee.trim())?, permission));
                }
            }
        }
        let Some(canned) = headers.get(CANNED) else {
            return check_count(grants).map(|grants| match grants.is_empty() {
                true => Self::Nothing,
                false => Self::Listed(grants),
            });
        };
        if !grants.is_empty() {
            let message = "Specifying both Canned ACLs and Header Grants is not allowed";
            return Err(S3Error::with(Code::InvalidRequest, message));
        }
        let text = canned.to_str().unwrap_or_default();
        if let "log-delivery-write" | "aws-exec-read" = text {
            return Err(S3Error::header_not_served(CANNED).detail("Value", text));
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
    pub(crate) fn of_document(document: &[u8], owner: &OwnerId) -> Result<Self, S3Error> {
        let root = xml::parse(document, &SHAPE)?;
        let named = root.all("Owner").next().and_then(|owner| owner.child("ID"));
        if named.is_some_and(|named| named.trim() != owner.0) {
            let message = "The owner cannot be changed by an access control list.";
            return Err(S3Error::with(Code::AccessDenied, message));
        }
        let list = root.all("AccessControlList").next().ok_or(Code::MalformedXml)?;
        let grants = list.all("Grant").map(grant_of_element).collect::<Result<Vec<_>, _>>()?;
        check_count(grants).map(Self::Listed)
    }

    /// Returns the ACL to store for a resource of `owner` in `bucket`, or `None` for the default
    /// private ACL.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if a grantee does not exist, or `AccessDenied` if the ACL is
    /// public and the bucket blocks public ACLs.
    pub(crate) fn list(
        &self,
        owner: &OwnerId,
        bucket: &BucketRecord,
        directory: &Registry,
    ) -> Result<Option<Acl>, S3Error> {
        let list = match self {
            Self::Nothing => None,
            Self::Canned(canned) => canned.list(owner, &bucket.owner),
            Self::Listed(grants) => {
                check_grantees(grants, &[owner, &bucket.owner], directory)?;
                Some(Acl(grants.clone()))
            }
        };
        let blocked = bucket.settings.blocked().block_public_acls;
        match &list {
            Some(list) if blocked && list.is_public() => Err(Code::AccessDenied.into()),
            _ => Ok(list),
        }
    }
}

/// Checks that every user in `grants` exists. The owners in `known` are not looked up.
///
/// # Errors
/// Returns `InvalidArgument` for an unknown owner ID.
pub(crate) fn check_grantees(
    grants: &[Grant],
    known: &[&OwnerId],
    directory: &Registry,
) -> Result<(), S3Error> {
    for (grantee, _) in grants {
        if let Grantee::User(id) = grantee
            && !known.contains(&id)
            && directory.credential_of(id).is_none()
        {
            return Err(S3Error::argument("CanonicalUser/ID", &id.0, "Invalid id"));
        }
    }
    Ok(())
}

/// Returns the owner and the ACL of a new object. The owner is `None` if it is the bucket owner.
///
/// # Errors
/// Returns `AccessControlListNotSupported` if the bucket has ACLs disabled, or an error from
/// [`Wish::list`].
pub(crate) fn of_new_object(
    wish: &Wish,
    bucket: &BucketRecord,
    writer: OwnerId,
    directory: &Registry,
) -> Result<(Option<OwnerId>, Option<Acl>), S3Error> {
    let for_bucket_owner = *wish == Wish::Canned(CannedAcl::BucketOwnerFullControl);
    let owner = match bucket.settings.ownership {
        Some(Ownership::BucketOwnerEnforced) => {
            return match for_bucket_owner || *wish == Wish::Nothing {
                true => Ok((None, None)),
                false => Err(Code::AclNotSupported.into()),
            };
        }
        Some(Ownership::BucketOwnerPreferred) if for_bucket_owner => bucket.owner.clone(),
        Some(Ownership::BucketOwnerPreferred | Ownership::ObjectWriter) | None => writer,
    };
    let list = wish.list(&owner, bucket, directory)?;
    Ok((Some(owner).filter(|owner| *owner != bucket.owner), list))
}

fn check_count(grants: Vec<Grant>) -> Result<Vec<Grant>, S3Error> {
    if grants.len() <= GRANTS_MAX {
        return Ok(grants);
    }
    let message = format!("An access control list can have at most {GRANTS_MAX} grants.");
    Err(S3Error::with(Code::InvalidRequest, message))
}

/// Parses a grantee of the form `id="…"`, `uri="…"` or `emailAddress="…"`. The quotes are optional.
fn grantee_of_header(name: &str, text: &str) -> Result<Grantee, S3Error> {
    let wrong = || S3Error::argument(name, text, "Argument format not recognized");
    let (kind, value) = text.split_once('=').ok_or_else(wrong)?;
    let value = value.trim().trim_matches('"');
    match kind.trim() {
        "id" if !value.is_empty() => Ok(Grantee::User(OwnerId(value.to_owned()))),
        "uri" => group(value),
        kind if kind.eq_ignore_ascii_case("emailAddress") => Err(Code::UnresolvableEmail.into()),
        _ => Err(wrong()),
    }
}

fn group(uri: &str) -> Result<Grantee, S3Error> {
    match uri {
        EVERYBODY => Ok(Grantee::Everybody),
        ANYBODY_SIGNED => Ok(Grantee::AnybodySigned),
        other => Err(S3Error::argument("Group/URI", other, "Invalid group uri")),
    }
}

fn grant_of_element(grant: &Element) -> Result<Grant, S3Error> {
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
pub(crate) fn document(owner: &OwnerId, list: Option<&Acl>, directory: &Registry) -> Xml {
    let mut xml = Xml::document("AccessControlPolicy");
    owner_element(&mut xml, "Owner", owner, directory);
    xml.open("AccessControlList");
    let alone = Acl::of_owner_alone(owner);
    for (grantee, permission) in &list.unwrap_or(&alone).0 {
        xml.open("Grant");
        match grantee {
            Grantee::User(id) => name_owner(xml.open_grantee("CanonicalUser"), id, directory),
            Grantee::Everybody => name_group(&mut xml, EVERYBODY),
            Grantee::AnybodySigned => name_group(&mut xml, ANYBODY_SIGNED),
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
    directory: &Registry,
) {
    xml.open(element);
    name_owner(xml, owner, directory);
    xml.close();
}

fn name_group(xml: &mut Xml, uri: &str) {
    xml.open_grantee("Group").text("URI", uri);
}

/// Writes the owner's ID and display name. If the owner no longer has a credential, the ID is also
/// the display name.
fn name_owner(xml: &mut Xml, owner: &OwnerId, directory: &Registry) {
    let credential = directory.credential_of(owner);
    let name = credential.as_ref().map_or(&owner.0, |credential| &credential.name);
    xml.text("ID", &owner.0).text("DisplayName", name);
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue};

    use super::{CannedAcl, Grantee, OwnerId, Permission, Wish};

    fn wish(headers: &[(&'static str, &str)]) -> Result<Wish, &'static str> {
        let pair = |(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        let headers: HeaderMap = headers.iter().map(pair).collect();
        Wish::of_headers(&headers).map_err(|error| error.code.text())
    }

    fn document(grants: &str) -> Result<Wish, &'static str> {
        let text = format!(
            "<AccessControlPolicy><Owner><ID>me</ID></Owner><AccessControlList>{grants}\
             </AccessControlList></AccessControlPolicy>"
        );
        Wish::of_document(text.as_bytes(), &OwnerId("me".into())).map_err(|error| error.code.text())
    }

    fn user(id: &str) -> Grantee {
        Grantee::User(OwnerId(id.into()))
    }

    #[test]
    fn headers_grant_to_many_at_once_with_quotes_or_without() {
        let given = [("x-amz-grant-read", "id=\"a\", id=b"), ("x-amz-grant-full-control", "id=c")];

        let wanted = vec![
            (user("a"), Permission::Read),
            (user("b"), Permission::Read),
            (user("c"), Permission::FullControl),
        ];
        assert_eq!(wish(&given), Ok(Wish::Listed(wanted)));
        assert_eq!(wish(&[("x-amz-acl", "public-read")]), Ok(Wish::Canned(CannedAcl::PublicRead)));
        assert_eq!(wish(&[]), Ok(Wish::Nothing));
    }

    #[test]
    fn headers_that_are_not_understood_are_refused() {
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
            assert_eq!(wish(given), Err(code), "{given:?}");
        }
    }

    #[test]
    fn documents_name_a_grantee_in_one_way_and_a_permission() {
        let grant = |grantee: &str, permission: &str| {
            document(&format!(
                "<Grant><Grantee>{grantee}</Grantee><Permission>{permission}</Permission></Grant>"
            ))
        };

        let wanted = Wish::Listed(vec![(user("a"), Permission::WriteAcp)]);
        assert_eq!(grant("<ID>a</ID><DisplayName>x</DisplayName>", "WRITE_ACP"), Ok(wanted));
        assert_eq!(document(""), Ok(Wish::Listed(Vec::new())));
        assert_eq!(grant("<ID>a</ID>", "EVERYTHING"), Err("MalformedXML"));
        assert_eq!(grant("<ID>a</ID><URI>b</URI>", "READ"), Err("MalformedXML"));
        assert_eq!(grant("<URI>b</URI>", "READ"), Err("InvalidArgument"));
        let mail = grant("<EmailAddress>a@example.org</EmailAddress>", "READ");
        assert_eq!(mail, Err("UnresolvableGrantByEmailAddress"));
        let stolen = document("").and(
            Wish::of_document(
                b"<AccessControlPolicy><Owner><ID>me</ID></Owner></AccessControlPolicy>",
                &OwnerId("you".into()),
            )
            .map_err(|error| error.code.text()),
        );
        assert_eq!(stolen, Err("AccessDenied"));
    }
}

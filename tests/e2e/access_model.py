"""A model of who may do what, written from the manual and AWS's rules. It sends no requests.

Accounts, identities and buckets are compared as objects and never by name, so a successor inherits nothing.
"""

from dataclasses import dataclass, field, replace
from typing import NamedTuple

GET, PUT, DELETE, LIST = "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:ListBucket"
GET_ACL, PUT_ACL, GET_POLICY = "s3:GetObjectAcl", "s3:PutObjectAcl", "s3:GetBucketPolicy"
KV_GET, KV_PUT, KV_DELETE, KV_LIST = "kv:GetValue", "kv:PutValue", "kv:DeleteValue", "kv:ListKeys"
ASSUME, LIST_GROUPS, OPERATE = "sts:AssumeRole", "iam:ListGroups", "operate"
# The action whose Deny also covers each key-value action.
S3_EQUIVALENT = {KV_GET: GET, KV_PUT: PUT, KV_DELETE: DELETE, KV_LIST: LIST}
# The grant that covers each action. All others need `owner`.
RIGHT = dict.fromkeys((GET, LIST, KV_GET, KV_LIST), "read") | dict.fromkeys((PUT, DELETE, KV_PUT, KV_DELETE), "write")
EVERYONE, SIGNED = "everyone", "signed"
KEYS = ("a/index.html", "b/index.html")


@dataclass(eq=False)
class Named:
    name: str
    deleted: bool = field(default=False, kw_only=True)

    def __repr__(self):
        return self.name + "(deleted)" * self.deleted


@dataclass(eq=False, repr=False)
class Account(Named):
    owner_id: str
    number: str
    is_root: bool
    identities: dict = field(default_factory=dict)


@dataclass(eq=False, repr=False)
class Identity(Named):
    """The user, the group or the role of an account."""

    account: Account
    kind: str
    statements: list = field(default_factory=list)
    is_administrator: bool = False
    enabled: bool = True
    group: "Identity | None" = None
    trusts: "Account | Identity | None" = None


class Statement(NamedTuple):
    """With `is_local`, a condition limits the statement to the loopback network."""

    effect: str
    actions: tuple
    bucket: str
    prefix: str
    principal: "Account | Identity | str | None" = None
    is_local: bool = False

    def covers(self, action, bucket, key):
        return action in self.actions and bucket.name == self.bucket and (key is None or key.startswith(self.prefix))


@dataclass(eq=False, repr=False)
class Caller(Named):
    """An access key or a session. `parent` obtained the session, and `boundary` is a policy that narrows it."""

    key: tuple = ()
    account: Account | None = None
    identity: Identity | None = None
    parent: "Caller | None" = None
    boundary: Statement | None = None

    def lineage(self):
        return [self, *(self.parent.lineage() if self.parent else [])]

    def has_ended(self):
        return any(part and part.deleted for it in self.lineage() for part in (it, it.account, it.identity))

    def works(self):
        return not self.has_ended() and (not self.identity or self.identity.enabled)

    def matches(self, principal):
        return principal in (EVERYONE, self.account, self.identity) or (principal == SIGNED and bool(self.account))

    def sources(self):
        return [it for it in (self.identity, self.identity and self.identity.group) if it and not it.deleted]

    def is_unrestricted(self):
        return not self.boundary and (not self.identity or any(it.is_administrator for it in self.sources()))


ANONYMOUS = Caller("anonymous")
# An anonymous client of an unlisted proxy. Its address is unknown, so a local Deny applies and a local Allow does not.
FORWARDED = Caller("forwarded")


@dataclass
class Object:
    """`owner` is None for the bucket's owner. `acl` maps grantees to `READ` or `FULL_CONTROL`."""

    owner: Account | None = None
    acl: dict = field(default_factory=dict)


@dataclass(eq=False, repr=False)
class Bucket(Named):
    """`acl` always applies. The ACLs and owners of objects apply only with `has_acls`."""

    owner: Account
    kv: str
    grants: dict = field(default_factory=dict)
    policy: list = field(default_factory=list)
    acl: dict = field(default_factory=dict)
    has_acls: bool = False
    blocks_public: bool = False
    objects: dict = field(default_factory=dict)

    def acts_for_owner(self, caller, action):
        rights = self.grants.get(caller.account, ())
        return caller.account is self.owner or "owner" in rights or RIGHT.get(action) in rights

    def has_public_policy(self):
        return any(it.effect == "Allow" and it.principal == EVERYONE and not it.is_local for it in self.policy)

    def end_ownership(self, former, owner):
        """An account that had an owner's rights retains nothing."""
        for found in self.objects.values():
            if found.owner in (former, owner):
                found.owner = None
        for acl in (self.acl, *(it.acl for it in self.objects.values())):
            if former in acl:
                acl[owner] = acl.pop(former)
        self.policy = [it for it in self.policy if it.effect == "Deny" or account_of(it.principal) is not former]

    def transfer(self, owner):
        self.end_ownership(self.owner, owner)
        self.grants.pop(owner, None)
        self.owner = owner

    def acl_allows(self, acl, caller, action):
        grantees = [it for it, permission in acl.items() if permission == "FULL_CONTROL" or action in (GET, LIST)]
        return any(caller.matches(it) for it in grantees if not (self.blocks_public and it in (EVERYONE, SIGNED)))

    def owner_for(self, writer):
        return writer.account if self.has_acls and not self.acts_for_owner(writer, PUT) else None


def account_of(principal):
    return getattr(principal, "account", principal)


def allows(caller, action, target=None, key=None):
    """Returns whether `caller` may perform `action` on a bucket, a key or a role."""
    if not caller.works():
        return False
    if action == LIST_GROUPS:
        return bool(caller.account) and caller.is_unrestricted()
    if action == OPERATE:
        denies = any(it.effect == "Deny" for source in caller.sources() for it in source.statements)
        return allows(caller, LIST_GROUPS) and caller.account.is_root and not caller.parent and not denies
    if action == ASSUME:
        is_named = target.trusts is caller.identity and target.account is caller.account and not caller.boundary
        return caller.matches(target.trusts) and (is_named or caller.is_unrestricted())
    statements = [it for it in target.policy if it.effect == "Allow" and not (it.is_local and caller is FORWARDED)]
    allowing = [it.principal for it in statements if it.covers(action, target, key) and caller.matches(it.principal)]
    return (
        not _is_denied(caller, action, target, key)
        and _own_policies_allow(caller, action, target, key, allowing)
        and _bucket_allows(caller, action, target, key, allowing)
    )


def allows_acl(caller, action, bucket, key, acl):
    """Returns whether an upload (`PUT`) or `PUT_ACL` may set these grants, or None if the manual does not say."""
    is_allowed = allows(caller, action, bucket, key)
    if not is_allowed or not acl:
        return is_allowed
    if not bucket.has_acls:
        return not _is_denied(caller, PUT_ACL, bucket, key)
    # The right to share comes from the bucket's owner, and never from owning the object.
    if allows(caller, PUT_ACL, replace(bucket, has_acls=False), key):
        return True
    owner = bucket.owner_for(caller) if action == PUT else bucket.objects[key].owner
    is_delegated = caller.account in bucket.acl or (action == PUT_ACL and caller.account is not owner)
    return None if is_delegated or set(acl) <= {owner, bucket.owner} else False


def _is_denied(caller, action, bucket, key):
    """Unlike an Allow, a Deny also applies to the successor of the identity that it names."""

    def names(principal):
        is_namesake = caller.identity and account_of(principal) is caller.account
        return caller.matches(principal) or (is_namesake and principal.name == caller.identity.name)

    statements = [it for it in bucket.policy if names(it.principal)]
    statements += [it for source in caller.sources() for it in source.statements]
    actions = (action, S3_EQUIVALENT.get(action))
    return any(it.effect == "Deny" and it.covers(name, bucket, key) for it in statements for name in actions)


def _own_policies_allow(caller, action, bucket, key, allowing):
    if caller.boundary and not caller.boundary.covers(action, bucket, key):
        return False
    sources = caller.sources()
    return (
        not caller.identity
        or any(it.is_administrator for it in sources)
        or any(it.covers(action, bucket, key) for source in sources for it in source.statements)
        or (caller.account is bucket.owner and (EVERYONE in allowing or caller.identity in allowing))
    )


def _bucket_allows(caller, action, bucket, key, allowing):
    for_owner = bucket.acts_for_owner(caller, action)
    is_restricted = bucket.blocks_public and bucket.has_public_policy()
    is_allowed = for_owner or (bool(allowing) and not is_restricted)
    if action in (LIST, PUT, DELETE):
        return is_allowed or bucket.acl_allows(bucket.acl, caller, action)
    if action not in (GET, GET_ACL, PUT_ACL) or not bucket.has_acls:
        return is_allowed
    found = bucket.objects[key]
    return bucket.acl_allows(found.acl, caller, action) or (
        caller.account is found.owner if found.owner else is_allowed
    )


def is_public(bucket):
    """Returns what every display must say, or None if nothing is public yet but an ACL or a policy could be."""
    stranger = Caller("stranger", account=Account("stranger", "", "", is_root=False))
    requests = [(LIST, bucket, None), *((action, bucket, key) for action in (GET, PUT, DELETE) for key in KEYS)]
    if any(allows(caller, *request) for caller in (ANONYMOUS, stranger) for request in requests):
        return True
    audience = [*bucket.acl, *(it.principal for it in bucket.policy)]
    return None if bucket.has_acls or EVERYONE in audience or SIGNED in audience else False

"""The changes that the access check makes. Each step changes both the real store and the model."""

import secrets

import access_model as m
from access_driver import arn, document, element, rendered, was_allowed

BUCKETS = {"shop": "siblings", "logs": "strong"}
WEBSITE = b"<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>"
OBJECT_WRITER = b"<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>"
CANNED_ACLS = {"private": {}, "public-read": {m.EVERYONE: "READ"}, "authenticated-read": {m.SIGNED: "READ"}}
ADMINISTRATOR = ["AdministratorAccess"]


def succeeds(response):
    assert response.status < 300, (response.status, response.data)
    return response


class Store:
    """Three accounts with a user, a group and a role each, and two buckets. `via` receives the changes."""

    def __init__(self, via, root_key):
        self.via, self.accounts, self.buckets, self.callers = via, {}, {}, [m.ANONYMOUS, m.FORWARDED]
        self._add_account("main", root_key)
        for name in ("beta", "gamma"):
            self._create_account(name)
        self._create_bucket("shop", self.accounts["main"], "kv")
        self._create_bucket("logs", self.accounts["beta"], "S3")

    def root(self, account):
        """Returns the latest root key of an account."""
        return [it for it in self.callers if it.account is account and not (it.identity or it.parent)][-1]

    def _add_caller(self, name, key, account, **more):
        self.callers.append(m.Caller(f"{name}#{len(self.callers)}", key, account, **more))

    def _create_account(self, name):
        key = (f"{name}key", secrets.token_hex(16))
        self.via.admin("POST", "/v1/keys", name=name, access_key_id=key[0], secret_access_key=key[1])
        self._add_account(name, key)

    def _add_account(self, name, key):
        info = self.via.admin("GET", f"/v1/keys/{key[0]}")
        account = self.accounts[name] = m.Account(
            name, info["owner_id"], info["account_number"], is_root=name == "main"
        )
        self._add_caller(name, key, account)
        for kind in ("user", "group", "role"):
            self._create_identity(account, kind)

    def _create_identity(self, account, kind, first_name=None):
        identity = account.identities[kind] = m.Identity(f"{account.name}-{kind}", account, kind)
        more = {"trust_policy": self._trust(identity, account.identities["user"])} if kind == "role" else {}
        self.via.admin("POST", f"/v1/accounts/{account.number}/{kind}s", name=first_name or identity.name, **more)
        if first_name:
            succeeds(
                self.via.query(self.root(account), "iam", "UpdateUser", UserName=first_name, NewUserName=identity.name)
            )
        if kind == "user":
            self._create_key(identity, identity.name)

    def _create_key(self, user, name, boundary=None):
        key, path = (f"{name}-key", secrets.token_hex(16)), f"/v1/accounts/{user.account.number}/access-keys"
        settings = {"policy": document(rendered(boundary))} if boundary else {}
        self.via.admin("POST", path, user=user.name, access_key_id=key[0], secret_access_key=key[1], settings=settings)
        self._add_caller(name, key, user.account, identity=user, boundary=boundary)

    def _create_bucket(self, name, owner, api):
        root = self.root(owner)
        if api == "admin":
            self.via.admin("POST", "/v1/buckets", name=name, owner=root.key[0], kv=BUCKETS[name])
        else:
            succeeds(
                self.via.kv(root, "PUT", f"/kv/v1/{name}?kv={BUCKETS[name]}")
                if api == "kv"
                else self.via.s3(root, "PUT", f"/{name}")
            )
        bucket = self.buckets[name] = m.Bucket(name, owner, self.via.admin("GET", f"/v1/buckets/{name}")["kv"])
        self._configure(bucket, "PUT", "?website=", WEBSITE)
        for key in m.KEYS:
            self.upload(root, bucket, key, "private", "PutObject")

    def _path(self, identity):
        return f"/v1/accounts/{identity.account.number}/{identity.kind}s/{identity.name}"

    def _trust(self, role, principal):
        role.trusts = principal
        return document({"Effect": "Allow", "Action": m.ASSUME, "Principal": {"AWS": arn(principal)}})

    def _adopt(self, bucket):
        """Gives a bucket whose account was deleted to that account's successor."""
        if bucket.owner.deleted:
            self.set_owner(bucket, self.accounts[bucket.owner.name])

    def _configure(self, bucket, method, suffix, body=None, headers=None):
        self._adopt(bucket)
        return succeeds(self.via.s3(self.root(bucket.owner), method, f"/{bucket.name}{suffix}", body, headers))

    def _end_sessions(self, is_source):
        for caller in self.callers:
            caller.deleted |= bool(caller.parent) and any(map(is_source, caller.lineage()))

    def _decided(self, response, expected):
        is_allowed = was_allowed(response)
        assert expected in (None, is_allowed), f"the step was {'allowed' if is_allowed else 'denied'}: {response.data}"
        return is_allowed

    def _acl(self, acl):
        """Returns the headers and the grants for a canned ACL, or for full control by an account."""
        if acl in CANNED_ACLS:
            return {"x-amz-acl": acl}, CANNED_ACLS[acl]
        return {"x-amz-grant-full-control": f"id={acl.owner_id}"}, {acl: "FULL_CONTROL"}

    # Accounts and identities

    def recreate_account(self, tenant):
        self.via.admin("DELETE", f"/v1/keys/{self.root(tenant).key[0]}?force=true")
        for it in (tenant, *tenant.identities.values()):
            it.deleted = True
        self._create_account(tenant.name)

    def rotate_key(self, tenant):
        old = self.root(tenant)
        secret = self.via.admin("POST", f"/v1/keys/{old.key[0]}/rotate")["secret_access_key"]
        old.deleted = True
        self._add_caller(tenant.name, (old.key[0], secret), tenant)

    def recreate_identity(self, identity, first_name):
        self.via.admin("DELETE", f"{self._path(identity)}?force=true")
        identity.deleted = True
        self._create_identity(identity.account, identity.kind, first_name if identity.kind == "user" else None)

    def recreate_key(self, user, boundary):
        """Replaces the user's own key, or its service account if there is a `boundary`."""
        name = user.name + "-service" * bool(boundary)
        for old in self.callers:
            if old.key[:1] == (f"{name}-key",) and not old.has_ended():
                self.via.admin("DELETE", f"/v1/accounts/{user.account.number}/access-keys/{old.key[0]}")
                old.deleted = True
        self._create_key(user, name, boundary)

    def toggle_user(self, user):
        user.enabled = not user.enabled
        self.via.admin("PATCH", self._path(user), enabled=user.enabled)
        self._end_sessions(lambda it: it.identity is user)

    def toggle_membership(self, user):
        group = user.account.identities["group"]
        user.group = None if user.group is group else group
        self.via.admin("PATCH", self._path(group), **{"add_members" if user.group else "remove_members": [user.name]})

    def toggle_administrator(self, identity):
        identity.is_administrator = not identity.is_administrator
        self.via.admin(
            "PATCH", self._path(identity), policies={"attach" if identity.is_administrator else "detach": ADMINISTRATOR}
        )

    def put_identity_policy(self, identity, statements):
        identity.statements = statements
        inline = {"name": "model", "document": document(*map(rendered, statements))}
        self.via.admin("PATCH", self._path(identity), policies={"put_inline": [inline]})

    def trust(self, role, principal):
        self.via.admin("PATCH", self._path(role), trust_policy=self._trust(role, principal))

    def start_session(self, signer, role):
        """Assumes the role if the model allows that, and otherwise requests a session with the signer's own rights."""
        if m.allows(signer, m.ASSUME, role):
            response, account, identity = succeeds(self.via.assume(signer, role)), role.account, role
        else:
            response, account, identity = (
                self.via.query(signer, "sts", "GetSessionToken"),
                signer.account,
                signer.identity,
            )
            if not self._decided(response, signer.works() and not signer.parent and not signer.boundary):
                return
        key = tuple(element(response, it) for it in ("AccessKeyId", "SecretAccessKey", "SessionToken"))
        self._add_caller(f"session-of-{identity or account}", key, account, identity=identity, parent=signer)

    def revoke_sessions(self, principal):
        if isinstance(principal, m.Account):
            self.via.admin("POST", f"/v1/accounts/{principal.number}/revoke-sessions", all=True)
        else:
            self.via.admin("POST", f"{self._path(principal)}/revoke-sessions")
        self._end_sessions(lambda it: principal in (it.account, it.identity))

    # Buckets

    def grant(self, bucket, account, right):
        if account is not bucket.owner:
            self.via.admin(
                "PATCH", f"/v1/buckets/{bucket.name}/grants", access_key_id=self.root(account).key[0], grant=[right]
            )
            bucket.grants.setdefault(account, set()).add(right)

    def revoke(self, bucket):
        for account in [it for it in bucket.grants if not it.deleted]:
            rights = sorted(bucket.grants.pop(account))
            self.via.admin(
                "PATCH", f"/v1/buckets/{bucket.name}/grants", access_key_id=self.root(account).key[0], revoke=rights
            )
            if "owner" in rights:
                bucket.end_ownership(account, bucket.owner)

    def set_owner(self, bucket, account):
        if account is not bucket.owner:
            self.via.admin("POST", f"/v1/buckets/{bucket.name}/owner", access_key_id=self.root(account).key[0])
            bucket.transfer(account)

    def add_statement(self, statement):
        """Edits the stored policy, as `mc anonymous set` and the console do."""
        bucket = self.buckets[statement.bucket]
        self._adopt(bucket)
        existing = self._configure(bucket, "GET", "?policy=").json()["Statement"] if bucket.policy else []
        body = document(*existing, rendered(statement)).encode()
        response = self.via.s3(self.root(bucket.owner), "PUT", f"/{bucket.name}?policy=", body)
        # AWS rejects a policy that names a deleted account.
        named = [m.account_of(it.principal) for it in bucket.policy if it.principal != m.EVERYONE]
        if response.status != 400 or not any(it.deleted for it in named):
            succeeds(response)
            bucket.policy.append(statement)

    def delete_policy(self, bucket):
        self._configure(bucket, "DELETE", "?policy=")
        bucket.policy = []

    def put_bucket_acl(self, bucket, acl):
        headers, grants = self._acl(acl)
        self._configure(bucket, "PUT", "?acl=", None, headers)
        bucket.acl = dict(grants)

    def toggle_acls(self, bucket):
        if bucket.has_acls:
            self._configure(bucket, "DELETE", "?ownershipControls=")
        else:
            self._configure(bucket, "PUT", "?ownershipControls=", OBJECT_WRITER)
        bucket.has_acls = not bucket.has_acls

    def toggle_public_block(self, bucket):
        flags = "".join(
            f"<{it}>{str(not bucket.blocks_public).lower()}</{it}>"
            for it in ("IgnorePublicAcls", "RestrictPublicBuckets")
        )
        body = f"<PublicAccessBlockConfiguration>{flags}</PublicAccessBlockConfiguration>"
        self._configure(bucket, "PUT", "?publicAccessBlock=", body.encode())
        bucket.blocks_public = not bucket.blocks_public

    def recreate_bucket(self, bucket, account, api):
        self.delete_policy(bucket)
        for key in m.KEYS:
            for suffix in ("", ".new"):
                self._configure(bucket, "DELETE", f"/{key}{suffix}")
            level = "?level=all" * (bucket.kv == "siblings")
            succeeds(self.via.kv(self.root(bucket.owner), "DELETE", f"/kv/v1/{bucket.name}/{key}{level}"))
        self._configure(bucket, "DELETE", "")
        self._create_bucket(bucket.name, account, api)

    # Objects

    def upload(self, writer, bucket, key, acl, operation):
        (headers, grants), path = self._acl(acl), f"/{bucket.name}/{key}"
        headers = headers if grants else None
        if operation == "PutObject":
            response = self.via.s3(writer, "PUT", path, b"1", headers)
        else:
            response = self.via.s3(writer, "POST", f"{path}?uploads=", None, headers)
        if not self._decided(response, m.allows_acl(writer, m.PUT, bucket, key, grants)):
            return
        if operation != "PutObject":
            upload = f"uploadId={element(response, 'UploadId')}"
            etag = succeeds(self.via.s3(writer, "PUT", f"{path}?partNumber=1&{upload}", b"1")).headers["etag"]
            part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
            parts = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"
            succeeds(self.via.s3(writer, "POST", f"{path}?{upload}", parts.encode()))
        bucket.objects[key] = m.Object(bucket.owner_for(writer), dict(grants) if bucket.has_acls else {})

    def put_acl(self, signer, bucket, key, acl):
        headers, grants = self._acl(acl)
        response = self.via.s3(signer, "PUT", f"/{bucket.name}/{key}?acl=", None, headers)
        if not bucket.has_acls and set(grants) - {bucket.owner}:
            assert response.status in (401, 403, 501), "an ACL that has no effect is rejected"
        elif self._decided(response, m.allows_acl(signer, m.PUT_ACL, bucket, key, grants)):
            bucket.objects[key].acl = dict(grants) if bucket.has_acls else {}

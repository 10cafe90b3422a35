"""MinIO's admin API, with `mc admin` and minio-py."""

import hashlib
import json
import secrets

import pytest
from Crypto.Cipher import AES
from minio.error import MinioAdminException

from iam_accounts import Account, allow, client, deny, policy, session_key, trust
from minio_clients import Shell, sdk
from refusals import presigned, refused, send
from test_quotas import wait_until_counted

needs_mc = pytest.mark.needs("mc")
PREFIX = "/minio/admin/v3/"
READ = json.loads(policy(allow(["s3:GetObject"])))


@pytest.fixture
def account(cluster):
    return Account(cluster.nodes[0])


@pytest.fixture
def admin(account):
    return sdk(account.node.s3_port, account.key)


def unique(name):
    """Returns a new name, because access key IDs are unique in the cluster."""
    return f"{name}-{secrets.token_hex(4)}"


def add_user(account, *statements):
    """Creates a user in the way that `mc admin user add` does, and returns its key."""
    name = unique("user")
    request = {"secretKey": f"{name}-secret", "status": "enabled"}
    assert call(account.node, account.key, "PUT", f"add-user?accessKey={name}", request, True) == (200, None)
    if statements:
        account.iam.put_user_policy(UserName=name, PolicyName="main", PolicyDocument=policy(*statements))
    return name, f"{name}-secret"


def add_key(account, parent, **fields):
    """Creates a service account of the holder of the key `parent`, and returns its key."""
    key = unique("key"), secrets.token_hex(8)
    request = {"accessKey": key[0], "secretKey": key[1], **fields}
    assert call(account.node, parent, "PUT", "add-service-account", request, True) == (200, None)
    return key


def encrypt(body, secret):
    """Encrypts a short body as a client in FIPS mode does. PBKDF2 is much cheaper than the default, Argon2id."""
    salt, prefix = secrets.token_bytes(32), secrets.token_bytes(8)
    key = hashlib.pbkdf2_hmac("sha256", secret.encode(), salt, 8192)
    first, last = (AES.new(key, AES.MODE_GCM, nonce=prefix + n.to_bytes(4, "little")) for n in (0, 1))
    return salt + b"\x02" + prefix + b"".join(last.update(b"\x80" + first.digest()).encrypt_and_digest(body))


def call(node, key, method, path, document=None, encrypted=False):
    """Sends one request. Returns the status, and the error code if there is one."""
    body = b"" if document is None else json.dumps(document).encode()
    headers = {"x-amz-security-token": key[2]} if len(key) > 2 else {}
    status, _, answer = send(node, method, PREFIX + path, headers, encrypt(body, key[1]) if encrypted else body, key)
    return status, json.loads(answer)["Code"] if status >= 400 else None


DENIED = (403, "AccessDenied")

INIT_SCRIPT = """
mc ready store
mc mb --ignore-existing store/$BUCKET
cat >app.json <<EOF
{"Version": "2012-10-17",
 "Statement": [{"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::$BUCKET/*"]}]}
EOF
mc admin policy create store app app.json
mc admin user add store $APP app-secret
mc admin policy attach store app --user $APP
mc admin user add store $READER reader-secret
mc admin group add store readers $READER
mc admin policy attach store readonly --group readers
mc admin user svcacct info store $JOB 2>/dev/null ||
    mc admin user svcacct add store $APP --access-key $JOB --secret-key job-secret --name job
"""


@needs_mc
def test_an_init_script_can_be_repeated_and_takes_effect_on_every_node(cluster, account, tmp_path):
    bucket, app, reader, job = map(unique, ("bucket", "app", "reader", "job"))
    script = f"BUCKET={bucket} APP={app} READER={reader} JOB={job}" + INIT_SCRIPT
    other_bucket = account.bucket()

    for node in cluster.nodes[:2]:
        Shell(node.s3_port, account.key, tmp_path)(script)

    keys = [(app, "app-secret"), (reader, "reader-secret"), (job, "job-secret")]
    as_app, as_reader, as_job = (client(cluster.nodes[2], "s3", key) for key in keys)
    as_job.put_object(Bucket=bucket, Key="a", Body=b"1")
    assert as_app.list_objects_v2(Bucket=bucket)["KeyCount"] == 1
    assert as_reader.get_object(Bucket=bucket, Key="a")["Body"].read() == b"1"
    for s3, target in [(as_reader, bucket), (as_app, other_bucket), (as_job, other_bucket)]:
        with refused("AccessDenied"):
            s3.put_object(Bucket=target, Key="a", Body=b"2")
    assert [group["GroupName"] for group in account.iam.list_groups_for_user(UserName=reader)["Groups"]] == ["readers"]


@needs_mc
@pytest.mark.lengthy
def test_mc_shows_changes_and_removes_users_groups_and_policies(account, tmp_path):
    sh, user, bucket = Shell(account.node.s3_port, account.key, tmp_path), unique("user"), account.bucket()
    (tmp_path / "list.json").write_text(policy(allow(["s3:ListBucket"], ["arn:aws:s3:::*"])))
    sh(f"""mc admin user add store {user} user-secret; mc admin group add store team {user}
           mc admin policy create store list list.json; mc admin policy attach store list --group team
           mc admin policy attach store readonly writeonly --user {user}""")
    s3 = client(account.node, "s3", (user, "user-secret"))

    [listed], [shown] = sh.json("mc admin user list store"), sh.json(f"mc admin user info store {user}")
    assert (listed["accessKey"], listed["userStatus"], shown["policyName"]) == (user, "enabled", "readonly,writeonly")
    assert shown["memberOf"] == [{"name": "team", "policies": ["list"]}]
    assert "s3:PutObject" in sh(f"mc admin user policy store {user}")
    assert sh.json("mc admin group list store")[0]["groups"] == ["team"]
    assert sh.json("mc admin group info store team")[0]["members"] == [user]
    assert {"list", "consoleAdmin"} <= set(sh("mc admin policy list store").split())
    assert "s3:ListBucket" in sh("mc admin policy info store list")
    entities = sh.json(f"mc admin policy entities store --policy list --user {user}")[0]["result"]
    assert entities["policyMappings"] == [{"policy": "list", "users": [], "groups": ["team"]}]
    assert entities["userMappings"][0]["memberOfMappings"] == [{"group": "team", "policies": ["list"]}]

    for kind, name, code in [("group", "team", "AccessDenied"), ("user", user, "InvalidAccessKeyId")]:
        sh(f"mc admin {kind} disable store {name}")
        with refused(code):
            s3.list_objects_v2(Bucket=bucket)
        sh(f"mc admin {kind} enable store {name}")
        s3.list_objects_v2(Bucket=bucket)

    assert "is not empty" in sh.fails("mc admin group remove store team")
    assert "group team" in sh.fails("mc admin policy remove store list")
    assert "built in" in sh.fails("mc admin policy remove store readonly")
    assert "while it is attached" in sh.fails("mc admin policy create store readonly list.json")
    assert "differ in more than case" in sh.fails("mc admin policy create store LIST list.json")
    sh(f"""mc admin policy detach store list --group team; mc admin policy remove store list
           mc admin group remove store team {user}; mc admin group remove store team
           mc admin user remove store {user}""")
    assert "does not exist" in sh.fails(f"mc admin user info store {user}")
    assert account.iam.list_groups()["Groups"] == account.iam.list_policies(Scope="Local")["Policies"] == []


@needs_mc
@pytest.mark.lengthy
def test_a_user_manages_its_own_access_keys_with_mc(account, tmp_path):
    user, bucket = add_user(account, allow("s3:*")), account.bucket()
    sh = Shell(account.node.s3_port, user, tmp_path)
    (tmp_path / "list.json").write_text(policy(allow(["s3:ListBucket"], ["arn:aws:s3:::*"])))

    [created] = sh.json("mc admin accesskey create store --name backup --expiry-duration 1h")
    key = created["accessKey"]
    client(account.node, "s3", (key, created["secretKey"])).put_object(Bucket=bucket, Key="a")
    [shown], [listed] = sh.json(f"mc admin accesskey info store {key}"), sh.json("mc admin accesskey list store")
    assert (shown["parentUser"], shown["name"], shown["impliedPolicy"]) == (user[0], "backup", True)
    assert [(it["accessKey"], it["expiration"]) for it in listed["svcaccs"]] == [(key, created["expiration"])]
    assert key in sh(f"mc admin user svcacct list store {user[0]}")

    sh(f"mc admin accesskey edit store {key} --secret-key new-secret --policy list.json")
    s3 = client(account.node, "s3", (key, "new-secret"))
    with refused("AccessDenied"):
        s3.put_object(Bucket=bucket, Key="a")
    for stop, resume in [("disable", "enable"), ("remove", None)]:
        s3.list_objects_v2(Bucket=bucket)
        sh(f"mc admin accesskey {stop} store {key}")
        with refused("InvalidAccessKeyId"):
            s3.list_objects_v2(Bucket=bucket)
        if resume:
            sh(f"mc admin accesskey {resume} store {key}")


@needs_mc
def test_only_the_root_account_can_inspect_the_cluster(new_cluster, tmp_path):
    cluster, root = new_cluster(1), ("admin", "admin-secret")
    node = cluster.nodes[0]
    node.variables = {"MINIO_ROOT_USER": root[0], "MINIO_ROOT_PASSWORD": root[1]}
    node.stop()
    node.start(wait="ready")
    sh = Shell(node.s3_port, root, tmp_path)
    sh("mc admin user add store plain plain-secret")
    sh("mc mb store/counted; printf 12345 >file; mc cp file store/counted")

    # This replaces a cached count from before the upload.
    wait_until_counted(node, "counted", "in 1 object")
    report = sh("mc admin info store")

    assert "n1" in report and "Version: Quorate" in report and "5 B Used, 1 Bucket, 1 Object" in report
    assert call(node, cluster.key, "GET", "info") == DENIED
    assert call(node, ("plain", "plain-secret"), "GET", "info") == DENIED
    assert "quorate status" in sh.fails("mc admin config get store region")


def requests(user, key):
    """Returns one valid request for each operation: its method, path, body, and whether the body is encrypted."""
    association = {"policies": ["readwrite"], "user": user}
    return [
        ("GET", "list-users", None, False),
        ("GET", f"user-info?accessKey={user}", None, False),
        ("GET", "group?group=team", None, False),
        ("GET", "groups", None, False),
        ("GET", "info-canned-policy?name=read", None, False),
        ("GET", "list-canned-policies", None, False),
        ("GET", "idp/builtin/policy-entities", None, False),
        ("GET", f"info-service-account?accessKey={key}", None, False),
        ("GET", f"info-access-key?accessKey={key}", None, False),
        ("GET", f"list-service-accounts?user={user}", None, False),
        ("GET", f"list-access-keys-bulk?listType=all&users={user}", None, False),
        ("PUT", f"add-user?accessKey={user}", {"secretKey": "new-secret", "status": "enabled"}, True),
        ("PUT", f"set-user-status?accessKey={user}&status=disabled", None, False),
        ("PUT", "update-group-members", {"group": "team", "members": [user]}, False),
        ("PUT", "update-group-members", {"group": "team", "members": [user], "isRemove": True}, False),
        ("PUT", "set-group-status?group=team&status=disabled", None, False),
        ("PUT", "update-group-members", {"group": "team", "isRemove": True}, False),
        ("PUT", "add-canned-policy?name=read", json.loads(policy(allow("*"))), False),
        ("DELETE", "remove-canned-policy?name=read", None, False),
        ("POST", "idp/builtin/policy/attach", association, True),
        ("POST", "idp/builtin/policy/detach", association, True),
        ("PUT", f"set-user-or-group-policy?isGroup=false&policyName=readwrite&userOrGroup={user}", None, False),
        ("PUT", "add-service-account", {"targetUser": user}, True),
        ("POST", f"update-service-account?accessKey={key}", {"newPolicy": {}}, True),
        ("DELETE", f"delete-service-account?accessKey={key}", None, False),
        ("DELETE", f"remove-user?accessKey={user}", None, False),
    ]


@pytest.fixture
def operations(account, admin):
    """The requests of all operations, for a user, a key, a group and a policy that exist."""
    user = add_user(account)
    key, _ = add_key(account, user, policy=READ)
    admin.group_add("team", [])
    admin.policy_add("read", policy=READ)
    return requests(user[0], key)


def test_every_operation_needs_a_permission(account, operations):
    elsewhere = allow("iam:*", [account.arn(f"{kind}/other") for kind in ("user", "group", "policy")])
    # The first caller is rejected before the body is read, and the second one because of the resource.
    callers = [add_user(account), add_user(account, elsewhere)]

    for request in operations:
        for caller in callers:
            assert call(account.node, caller, *request) == DENIED, request
        assert send(account.node, request[0], PREFIX + request[1], signed=False)[0] == 403, request


def test_a_minio_administrator_policy_permits_every_operation(account, admin, operations):
    caller = add_user(account)
    admin.policy_add("admin", policy=json.loads(policy({"Effect": "Allow", "Action": ["admin:*"]})))
    admin.attach_policy(["admin"], user=caller[0])

    for request in operations:
        assert call(account.node, caller, *request) in [(200, None), (204, None)], request
    assert call(account.node, caller, "PUT", "add-service-account", {"targetUser": account.key[0]}, True) == DENIED


def test_sessions_and_narrowed_keys_change_nothing(account, operations):
    user = add_user(account, allow("*"))
    everything = json.loads(policy(allow("*")))
    callers = {
        "session of the root": session_key(account.sts.get_session_token()),
        "session with a policy": account.narrow(user, allow("*")),
        "root key with a policy": add_key(account, account.key, policy=everything),
        "user's key with a policy": add_key(account, user, policy=everything),
        "expiring root key": add_key(account, account.key, expiration="2999-01-01T00:00:00Z"),
    }

    for name, caller in callers.items():
        assert call(account.node, caller, "GET", "groups") == (200, None), name
        # The bodies are sent unencrypted. A server that decrypted them first would report an invalid body.
        for method, path, document, _ in operations:
            if method != "GET":
                assert call(account.node, caller, method, path, document) == DENIED, (name, path)
        assert call(account.node, caller, "PUT", "add-service-account", {}, True) == DENIED, name


def test_only_a_user_key_has_self_service_and_a_deny_ends_it(account, admin):
    user = add_user(account)
    service_key, iam_key = add_key(account, user), account.user("made-with-iam")
    sdk(account.node.s3_port, user).user_add(user[0], "changed-secret")
    user = (user[0], "changed-secret")

    assert call(account.node, user, "GET", f"user-info?accessKey={user[0]}") == (200, None)
    for key in (service_key, iam_key):
        assert call(account.node, key, "PUT", "add-service-account", {}, True) == DENIED
    admin.policy_add("no-keys", policy=json.loads(policy({"Effect": "Deny", "Action": "admin:CreateServiceAccount"})))
    admin.policy_set("no-keys", user=user[0])
    assert call(account.node, user, "PUT", "add-service-account", {}, True) == DENIED


def test_a_disabled_group_suspends_the_role_sessions_of_its_members(account, admin):
    user, role = add_user(account, allow("sts:*")), account.role("any", trust("*"), allow("s3:*"))
    session = client(account.node, "sts", user).assume_role(RoleArn=role, RoleSessionName="early")
    s3 = client(account.node, "s3", session_key(session))
    admin.group_add("team", [user[0]])

    admin.group_disable("team")
    with refused("AccessDenied"):
        s3.list_buckets()
    admin.group_enable("team")
    s3.list_buckets()


def test_a_right_over_service_accounts_covers_neither_user_keys_nor_other_commands(account, admin):
    owner, caller = unique("administrator"), add_user(account)
    secret = {"secretKey": "long-enough", "status": "enabled"}
    assert call(account.node, account.key, "PUT", f"add-user?accessKey={owner}", secret, True) == (200, None)
    actions = ["admin:RemoveServiceAccount", "admin:CreateUser"]
    admin.policy_add("helpdesk", policy=json.loads(policy({"Effect": "Allow", "Action": actions})))
    admin.policy_set("helpdesk", user=caller[0])
    own, other = (account.iam.create_access_key(UserName=it)["AccessKey"]["AccessKeyId"] for it in (caller[0], owner))
    account.iam.update_access_key(UserName=caller[0], AccessKeyId=own, Status="Inactive")
    iam, update = client(account.node, "iam", caller), f"update-service-account?accessKey={own}"

    iam.delete_access_key(UserName=owner, AccessKeyId=other)
    with refused("AccessDenied"):
        iam.delete_access_key(UserName=owner, AccessKeyId=owner)
    with refused("AccessDenied"):
        iam.create_access_key(UserName=owner)
    assert call(account.node, caller, "POST", update, {"newStatus": "on"}, True) == DENIED


def test_a_user_enables_only_a_key_that_no_administrator_disabled(account):
    user = add_user(account)
    key = account.iam.create_access_key(UserName=user[0])["AccessKey"]["AccessKeyId"]

    def switch(caller: tuple[str, str], *statuses: str) -> list[int]:
        update = f"update-service-account?accessKey={key}"
        return [call(account.node, caller, "POST", update, {"newStatus": it}, True)[0] for it in statuses]

    assert switch(user, "off", "on", "off") == [204, 204, 204]
    assert switch(account.key, "off") == [204]
    assert switch(user, "on", "off", "on") == [403, 204, 403]
    assert switch(account.key, "on") + switch(user, "off", "on") == [204, 204, 204]


def test_a_secret_cannot_be_set_without_the_right_to_create_keys(account):
    victim = add_user(account, allow("*"))
    key, _ = add_key(account, victim)
    caller = add_user(account, allow("iam:*"), deny("iam:CreateAccessKey"))
    update, secret = f"update-service-account?accessKey={key}", {"secretKey": "known-secret", "status": "enabled"}

    assert call(account.node, caller, "PUT", f"add-user?accessKey={victim[0]}", secret, True) == DENIED
    assert call(account.node, caller, "POST", update, {"newSecretKey": "known-secret"}, True) == DENIED
    assert call(account.node, caller, "POST", update, {"newStatus": "off"}, True) == (204, None)


def test_a_user_cannot_take_over_an_existing_access_key(account, admin):
    other = Account(account.node)

    for key in (account.key, other.key, add_user(other), add_key(account, account.key)):
        with pytest.raises(MinioAdminException, match="is in use"):
            admin.user_add(key[0], "known-secret")
        client(account.node, "sts", key).get_caller_identity()
    assert json.loads(admin.user_list()) == {}


def test_invalid_requests_are_rejected(account):
    node, key = account.node, account.key
    add = ("PUT", f"add-user?accessKey={unique('user')}")
    invalid_body, invalid_argument = (400, "XMinioAdminConfigBadJSON"), (400, "XMinioAdminInvalidArgument")
    valid = {"secretKey": "long-enough", "status": "enabled"}

    assert call(node, key, *add, valid) == invalid_body
    assert call(node, key, *add, {**valid, "policy": "readwrite"}, True) == invalid_body
    assert call(node, key, *add, {**valid, "secretKey": "short"}, True) == invalid_argument
    assert call(node, key, "PUT", "add-canned-policy?name=a", {"Statement": 1}) == (400, "XMinioMalformedIAMPolicy")
    assert call(node, key, "PUT", "add-canned-policy?name=a", "x" * (256 << 10)) == (400, "XMinioAdminConfigTooLarge")
    assert call(node, key, "PUT", "update-group-members", {"group": "a", "members": ["nobody"]})[0] == 404
    assert call(node, (key[0], "wrong"), "GET", "groups") == (403, "SignatureDoesNotMatch")
    assert send(node, "GET", presigned(node, "GET", PREFIX + "groups", key=key), signed=False)[0] == 400
    for body_hash, status in [("UNSIGNED-PAYLOAD", 403), (hashlib.sha256(b"{}").hexdigest(), 400)]:
        headers = {"x-amz-content-sha256": body_hash}
        assert send(node, "PUT", PREFIX + "update-group-members", headers, b'{"group": "a"}', key)[0] == status
    assert send(node, "GET", "/minio/admin/v4/groups", key=key)[0] == 426
    assert account.iam.list_users()["Users"] == account.iam.list_groups()["Groups"] == []


def test_bodies_of_several_fragments_are_decrypted_on_both_sides(admin):
    document = json.loads(policy(allow(["s3:GetObject"], [f"arn:aws:s3:::bucket/{n:080}" for n in range(170)])))
    assert len(json.dumps(document)) > 16 << 10

    key = json.loads(admin.add_service_account(policy=document))["credentials"]["accessKey"]

    assert json.loads(json.loads(admin.get_service_account(key))["policy"]) == document


def test_a_bucket_named_minio_does_not_intercept_admin_requests(account, admin):
    target = {"Bucket": "minio", "Key": "admin/v3/groups"}
    account.s3.create_bucket(Bucket="minio")
    try:
        account.s3.put_object(**target, Body=b"an object")
        counted = account.node.metric("quorate_iam_minio_requests_total")

        assert account.s3.get_object(**target)["Body"].read() == b"an object"
        assert admin.group_list() == "[]"
        assert account.node.metric("quorate_iam_minio_requests_total") == counted + 1
    finally:
        account.s3.delete_object(**target)
        account.s3.delete_bucket(Bucket="minio")

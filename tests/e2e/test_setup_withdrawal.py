"""Setup files that omit access, drift from a file, pruning, and the values that a file rejects."""

import json
import os
import pathlib
import pty
import subprocess
import time

import pytest
from iam_accounts import trust
from receivers import Webhook, configure, rule
from servers import Server
from test_setup import APP_KEY, BLOCKS, MATCHES, ROOT_KEY, NewNode, anonymous, apply, error_of, node, started, write
from test_start import Bare, buckets

from cluster import BINARY, PATIENCE_SECONDS, clean_environment, until

__all__ = ["node"]

PRIVATE = """
[buckets.site]
public = false
lifecycle = { expire_days = 3650 }
[users.app]
secret = { env = "APP_SECRET" }
buckets = { site = "read" }
"""
OPEN = PRIVATE.replace("false", '"all"').replace("3650", "1").replace('"read"', '"readwrite"')


def skipped(it: Bare) -> str:
    findings = json.loads(it.run("status", "-o", "json").stdout)["health"]["findings"]
    return "".join(finding["summary"] for finding in findings if finding["code"] == "SETUP_SKIPPED")


def can_list(it: Bare, key: tuple[str, str], bucket: str = "site") -> bool:
    return error_of(it.client(*key).list_objects_v2, Bucket=bucket) is None


@pytest.mark.lengthy
def test_a_server_returns_to_an_earlier_file_that_has_kept_its_date(tmp_path: pathlib.Path) -> None:
    first, second = write(tmp_path / "a.toml", PRIVATE), write(tmp_path / "b.toml", OPEN)
    os.utime(first, (time.time() - 1000,) * 2)
    for file, status, days in ((first, 403, 3650), (second, 200, 1), (first, 403, 3650)):
        with Server(tmp_path, env={"QUORATE_SETUP": file, "APP_SECRET": APP_KEY[1]}) as server:
            assert anonymous(f"{server.s3_url}/site/k", "PUT") == status
            rules = server.s3().get_bucket_lifecycle_configuration(Bucket="site")["Rules"]
            assert rules[0]["Expiration"] == {"Days": days}


def test_an_operators_addition_does_not_preserve_what_the_file_took_back(node: NewNode) -> None:
    it = started(node("[buckets.site]\npublic = true\n[users.app]\npolicies = ['AmazonS3FullAccess']\n"))
    root = it.client(*ROOT_KEY)
    policy = json.loads(root.get_bucket_policy(Bucket="site")["Policy"])
    added = {"Action": "s3:ListBucket", "Effect": "Allow", "Principal": "*", "Resource": "arn:aws:s3:::site"}
    root.put_bucket_policy(Bucket="site", Policy=json.dumps(policy | {"Statement": [*policy["Statement"], added]}))
    root.put_object(Bucket="site", Key="k", Body=b"k")
    assert it.run("user", "attach", "app", "KeyValueReadOnlyAccess").returncode == 0

    file = write(it.said["QUORATE_SETUP"], "[buckets.site]\n[users.app]\npolicies = ['AmazonS3ReadOnlyAccess']\n")
    started(it)

    assert [anonymous(f"http://{it.s3}/site{key}") for key in ("", "/k")] == [200, 403]
    assert 'policies = ["KeyValueReadOnlyAccess"]' in apply(it, "--export")
    assert "users.app.policies (an operator has changed it)" in skipped(it)
    apply(it, file, code=3)
    assert skipped(it) == ""


def test_an_omission_leaves_the_policies_and_groups_that_only_deny(node: NewNode) -> None:
    denial = {"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Action": "s3:*", "Resource": "*"}]}
    guard = "groups = 'guarded'\n[groups.guarded]\npolicies = 'nothing'\n"
    guard += f"[policies.nothing]\ndocument = '{json.dumps(denial)}'"
    it = started(node(PRIVATE + guard))

    apply(it, write(it.said["QUORATE_SETUP"], PRIVATE), code=3)
    assert not can_list(it, APP_KEY)
    apply(it, "--prune", "--yes", it.said["QUORATE_SETUP"])
    assert can_list(it, APP_KEY)


def test_an_omission_ends_the_membership_of_a_group_that_has_no_policy_yet(node: NewNode) -> None:
    it = started(node(f"{PRIVATE}groups = 'staff'\n[groups.staff]"))

    assert "~ users.app.groups" in apply(it, write(it.said["QUORATE_SETUP"], f"{PRIVATE}[groups.staff]"))


def test_a_blank_file_withdraws_nothing_and_is_reported(node: NewNode) -> None:
    it = started(node(PRIVATE))
    assert "declares nothing" in apply(it, write(it.said["QUORATE_SETUP"], ""), code=1)
    assert can_list(started(it), APP_KEY) and "the file is blank" in skipped(it)
    write(it.said["QUORATE_SETUP"], "# Nothing is declared.")
    assert not can_list(started(it), APP_KEY) and skipped(it) == ""


def test_a_bucket_that_an_operator_published_stays_public_when_a_variable_lists_it(node: NewNode) -> None:
    it = started(node())
    root = it.client(*ROOT_KEY)
    root.create_bucket(Bucket="site")
    root.put_object(Bucket="site", Key="k", Body=b"k")
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::site/*"]}
    root.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    it.said["MINIO_DEFAULT_BUCKETS"] = "site"
    assert anonymous(f"http://{started(it).s3}/site/k") == 200


def test_a_webhook_that_is_switched_off_gets_no_events_and_its_path_is_never_shown(node: NewNode) -> None:
    hook, switch = Webhook().start(), "MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY"
    url, arn = f"{hook.url}/hunter2", "arn:minio:sqs::PRIMARY:webhook"
    it = started(node(QUORATE_BUCKETS="site", MINIO_NOTIFY_WEBHOOK_ENDPOINT_PRIMARY=url, **{switch: "on"}))
    root = it.client(*ROOT_KEY)
    try:
        configure(root, "site", rule(arn))
        for value in ("off", "on"):
            it.said[switch] = value
            started(it).client(*ROOT_KEY).put_object(Bucket="site", Key=value, Body=b"")
            assert json.loads(it.run("target", "info", "PRIMARY", "-o", "json").stdout)["disabled"] == (value == "off")
        until(lambda: '"pending": 0' in it.run("target", "list", "-o", "json").stdout, PATIENCE_SECONDS, str)
        assert [event["key"] for event in hook.wait_for(1)] == ["on"]
    finally:
        hook.stop()

    file = write(it.log.with_suffix(".toml"), f"[targets.other]\nurl = '{url}'\n")
    shown = apply(it, file) + apply(it, "--export") + it.log.read_text()
    for command in ("target list", "target info PRIMARY", "target test PRIMARY", "status", "config show"):
        run = it.run(*command.split())
        shown += run.stdout + run.stderr
    assert "PRIMARY_URL" in shown and "hunter2" not in shown


def test_drift_from_an_export_is_shown_and_changes_the_exit_code(node: NewNode, tmp_path: pathlib.Path) -> None:
    it = started(node(BLOCKS["toml"]))
    root, file = it.client(*ROOT_KEY), write(tmp_path / "export.toml", apply(it, "--export"))
    assert apply(it, "--check", file) == MATCHES
    root.put_bucket_tagging(Bucket="site", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert "? buckets.site.tags" in apply(it, "--dry-run", file)
    apply(it, "--check", file, code=3)

    policy = root.get_bucket_policy(Bucket="site")["Policy"]
    root.put_bucket_policy(Bucket="uploads", Policy=policy.replace("site", "uploads"))
    root.put_bucket_acl(Bucket="uploads", ACL="public-read")
    assert it.run("user", "attach", "app", "AdministratorAccess").returncode == 0
    extra = json.loads(it.run("user", "key", "create", "app", "-o", "json").stdout)["access_key_id"]

    for flags in (["--dry-run", "--prune"], []):
        shown = apply(it, *flags, file, code=3)
        for item in ("buckets.uploads.policy", "buckets.uploads.acl", "users.app.policies", f"keys.{extra}"):
            assert f"? {item} " in shown
        assert MATCHES not in shown


def test_pruning_asks_and_spares_other_files_and_open_uploads(node: NewNode, tmp_path: pathlib.Path) -> None:
    it, ours = started(node()), tmp_path / "ours.toml"
    root, secret = it.client(*ROOT_KEY), "secret = { env = 'APP_SECRET' }"
    apply(it, write(tmp_path / "theirs.toml", f"[buckets.site]\n[users.app]\n{secret}\nbuckets.site = 'read'"))
    apply(it, write(ours, f"[buckets.kept]\n[buckets.old]\n[users.old]\n{secret}\nbuckets.kept = 'read'"))
    upload = root.create_multipart_upload(Bucket="old", Key="k")["UploadId"]

    assert "~ keys.old.disabled" in apply(it, write(ours, "[buckets.kept]"))
    assert not can_list(it, ("old", APP_KEY[1]), "kept")
    assert "has an open multipart upload" in apply(it, "--prune", "--yes", ours, code=1)
    root.abort_multipart_upload(Bucket="old", Key="k", UploadId=upload)
    refusal = apply(it, "--prune", ours, code=1)
    assert "- buckets.old\n- users.old\n- keys.old\n" in refusal and "--yes" in refusal

    for answer, expected in ((b"n\n", ["kept", "old", "site"]), (b"y\n", ["kept", "site"])):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answer)
        command = [BINARY, "apply", "--prune", str(ours)]
        subprocess.run(command, env=clean_environment(**it.said), stdin=terminal, timeout=60, check=False)
        os.close(keyboard)
        os.close(terminal)
        assert buckets(root) == expected
    assert can_list(it, APP_KEY)


def test_a_file_that_has_moved_reports_the_access_of_its_old_path(node: NewNode, tmp_path: pathlib.Path) -> None:
    it, old = started(node()), write(tmp_path / "old.toml", PRIVATE)
    apply(it, old)
    new = write(tmp_path / "new.toml", "[buckets.site]")
    assert f"? users.app is not declared (declared by {old})" in apply(it, new, code=3)
    assert can_list(it, APP_KEY)

    apply(it, write(old, f"name = 'store'\n{PRIVATE}"))
    apply(it, write(new, "name = 'store'\n[buckets.site]"))
    assert not can_list(it, APP_KEY)


def test_a_file_that_turns_to_another_account_withdraws_its_access_in_the_first(node: NewNode) -> None:
    it = started(node(PRIVATE))
    assert it.run("key", "create", "tenant").returncode == 0 and can_list(it, APP_KEY)
    write(it.said["QUORATE_SETUP"], "account = 'tenant'\n[buckets.other]")
    assert not can_list(started(it), APP_KEY)


def test_a_failed_command_lists_what_it_has_stored(node: NewNode, tmp_path: pathlib.Path) -> None:
    it = started(node("[buckets.site]\nversioning = true"))
    # The registry rejects this level only when it is stored.
    file = write(tmp_path / "setup.toml", "[buckets.new]\n[buckets.site]\nlevel = 'quorum'\n[users.app]")
    assert "stored: buckets.new; not confirmed: buckets.site.level, users.app" in apply(it, file, code=1)


def test_pasted_and_unlikely_values_are_rejected_with_their_cause(node: NewNode, tmp_path: pathlib.Path) -> None:
    it, file = started(node()), tmp_path / "setup.toml"
    for lines, cause in (
        ("public\u00a0= true", "no-break space"),
        ("\u00a0\u00a0public = true", "no-break space"),
        ("public = 'list\u00a0'", "no-break space"),
        ("public\u200b = true", "invisible character (U+200B)"),
        ("lifecycle = { prefix = 'a\u00a0b/', expire_days = 1 }", "no-break space"),
        ("public = true\n```", "Markdown fence"),
        ("~~~", "Markdown fence"),
        ("policy = '''\n```json\n{}\n```\n'''", "Markdown code fence"),
        ("policy = 'download'", 'write public = "download"'),
        ("policy = 'policy.json'", "{ file = "),
        ("cors = { origins = 'https://a.example, https://b.example', methods = 'GET' }", "several values"),
        ("cors = { origins = '*', methods = 'GET, PUT' }", "several values"),
        ("cors = { origins = '*', methods = 'GET', headers = 'a,b' }", "several values"),
        ("cors = { origins = 'example.com', methods = 'GET' }", "needs a scheme"),
        ("cors = { origins = 'https://example.com/', methods = 'GET' }", "no trailing slash"),
        ("lifecycle = { prefix = '/tmp/', expire_days = 1 }", "starts after the bucket's name"),
        ("lifecycle = { prefix = 'tmp/*', expire_days = 1 }", "* is not a wildcard"),
    ):
        assert cause in apply(it, write(file, f"[buckets.site]\n{lines}\n"), code=1), lines
    root = it.client(*ROOT_KEY)
    assert buckets(root) == []

    # Amazon S3 accepts these values, and the export of a bucket that has them still applies.
    apply(it, "--force", file)
    root.put_bucket_cors(
        Bucket="site", CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["a.example"], "AllowedMethods": ["GET"]}]}
    )
    assert apply(it, write(file, apply(it, "--export"))) == MATCHES


def test_a_user_that_has_moved_to_another_file_belongs_to_that_file(node: NewNode, tmp_path: pathlib.Path) -> None:
    it, first, second = started(node()), tmp_path / "a.toml", tmp_path / "b.toml"
    apply(it, write(first, f"name = 'a'\n{PRIVATE}"))
    apply(it, write(second, f"name = 'b'\n{PRIVATE}"))

    shown = apply(it, "--prune", "--yes", write(first, "name = 'a'\n[buckets.other]"), code=3)

    assert "? users.app is not declared (declared by b)" in shown and can_list(it, APP_KEY)
    assert apply(it, "--check", first) == MATCHES
    apply(it, write(second, "name = 'b'\n[buckets.site]"))
    assert not can_list(it, APP_KEY)


def test_a_renamed_file_still_withdraws(node: NewNode) -> None:
    it = started(node(f"name = 'a'\n{PRIVATE}"))
    for text, has_access in ((PRIVATE, True), ("[buckets.site]", False)):
        write(it.said["QUORATE_SETUP"], f"name = 'b'\n{text}")
        assert can_list(started(it), APP_KEY) == has_access


def test_a_dropped_target_serves_no_more_buckets(node: NewNode) -> None:
    target = "[targets.remote]\nurl = 'http://127.0.0.1:1'\nbucket = 'remote'\nallow = ['logs']\n"
    keys = "access_key_id = 'id'\nsecret_access_key = { env = 'APP_SECRET' }"
    it = started(node(target + keys))

    it.run("apply", write(it.said["QUORATE_SETUP"], "[buckets.site]"))

    assert json.loads(it.run("target", "info", "remote", "-o", "json").stdout)["allow"] == ["logs"]


def test_a_blank_file_withdraws_nothing_from_another_account(node: NewNode, tmp_path: pathlib.Path) -> None:
    it = started(node())
    assert it.run("key", "create", "tenant").returncode == 0
    it.said["QUORATE_SETUP"] = write(tmp_path / "setup.toml", f"account = 'tenant'\n{PRIVATE}")
    assert can_list(started(it), APP_KEY)

    write(it.said["QUORATE_SETUP"], "")
    assert can_list(started(it), APP_KEY) and "the file is blank" in skipped(it)
    write(it.said["QUORATE_SETUP"], "# Nothing is declared.")
    assert not can_list(started(it), APP_KEY)


def test_a_forced_rule_does_not_block_a_change_to_another_rule(node: NewNode, tmp_path: pathlib.Path) -> None:
    it = started(node())
    text = "[buckets.site]\nlifecycle = [{ prefix = 'tmp/*', expire_days = 1 }, { prefix = 'a/', expire_days = 2 }]"
    apply(it, "--force", write(tmp_path / "setup.toml", text))

    assert "~ buckets.site.lifecycle" in apply(it, write(tmp_path / "setup.toml", text.replace("2", "3")))


def test_a_role_that_trusts_a_declared_user_is_drift(node: NewNode) -> None:
    it = started(node(PRIVATE))
    arn = json.loads(it.run("user", "info", "app", "-o", "json").stdout)["arn"]
    file = write(it.log.with_suffix(".json"), trust(arn))
    assert it.run("role", "create", "admin", file).returncode == 0

    assert "the role admin trusts this user" in apply(it, "--check", it.said["QUORATE_SETUP"], code=3)

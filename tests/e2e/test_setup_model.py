"""Random sequences of setup files, variables, operator changes and restarts, compared with a model.

After every step, the model predicts each setting, the access of real clients, and the health finding about skipped
values. It knows only what was last declared, what is declared now, and what the cluster has.
"""

import dataclasses
import json
import os
import pathlib
import random
import time
import tomllib
from collections.abc import Callable
from typing import Any

import pytest
from membership import admin
from test_setup import APP_KEY, ROOT_KEY, anonymous, error_of

from cluster import Cluster, Node

Values = dict[str, Any]
SITE = {"Bucket": "site"}
READERS, WRITERS, ADMINS = ["AmazonS3ReadOnlyAccess"], ["AmazonS3FullAccess"], ["AdministratorAccess"]
# The targets have no rules, so no node connects to them.
URLS = [f"http://127.0.0.1:{port}" for port in (9, 13, 19)]


def listing_policy(bucket: str) -> str:
    statement = {"Action": "s3:ListBucket", "Effect": "Allow", "Principal": "*", "Resource": f"arn:aws:s3:::{bucket}"}
    return json.dumps({"Statement": [statement], "Version": "2012-10-17"})


def set_policy(bucket: str) -> Callable[[Node, Any], object]:
    def change(node: Node, value: Any) -> object:
        if value is None:
            return node.s3(ROOT_KEY).delete_bucket_policy(Bucket=bucket)
        return node.s3(ROOT_KEY).put_bucket_policy(Bucket=bucket, Policy=listing_policy(bucket))

    return change


def s3_setting(put: str, delete: str, **arguments: object) -> Callable[[Node, Any], object]:
    def change(node: Node, value: Any) -> object:
        s3 = node.s3(ROOT_KEY)
        return getattr(s3, delete)(**SITE) if value is None else getattr(s3, put)(**SITE, **arguments)

    return change


def attach(kind: str, name: str) -> Callable[[Node, Any], object]:
    def change(node: Node, value: Any) -> None:
        for policy in exported(node)[f"{kind}s"][name].get("policies", []):
            node.cli(kind, "detach", name, policy)
        for policy in value or []:
            node.cli(kind, "attach", name, policy)

    return change


@dataclasses.dataclass(frozen=True)
class Setting:
    """The values that files declare, and another that `change` stores as an operator would."""

    declared: list[Any]
    is_grant: bool
    manual: Any = None
    change: Callable[[Node, Any], object] | None = None


EXPIRY = {"ID": "rule-1", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 70}}
ORIGINS = {"AllowedOrigins": ["https://manual.example"], "AllowedMethods": ["GET"]}
FILE = {
    "buckets.site.public": Setting(["download", "all"], True, "manual", set_policy("site")),
    "buckets.site.lifecycle": Setting(
        [[{"expire_days": 1}], [{"expire_days": 3650}]],
        True,
        [{"expire_days": 70}],
        s3_setting(
            "put_bucket_lifecycle_configuration", "delete_bucket_lifecycle", LifecycleConfiguration={"Rules": [EXPIRY]}
        ),
    ),
    "buckets.site.cors": Setting(
        [[{"origins": [it], "methods": ["GET"]}] for it in ("*", "https://a.example")],
        True,
        [{"origins": ["https://manual.example"], "methods": ["GET"]}],
        s3_setting("put_bucket_cors", "delete_bucket_cors", CORSConfiguration={"CORSRules": [ORIGINS]}),
    ),
    "buckets.site.website": Setting([{"index": "a.html"}, {"index": "b.html"}], True),
    "buckets.site.tags": Setting(
        [{"by": "a"}, {"by": "b"}],
        False,
        {"by": "hand"},
        s3_setting("put_bucket_tagging", "delete_bucket_tagging", Tagging={"TagSet": [{"Key": "by", "Value": "hand"}]}),
    ),
    "buckets.site.quota": Setting(["1 GiB", "2 GiB"], False),
    "buckets.files.ownership": Setting(["ObjectWriter", "BucketOwnerPreferred"], True),
    "groups.staff.policies": Setting([READERS, WRITERS], True, ADMINS, attach("group", "staff")),
    "users.app.buckets": Setting([{"files": "read"}, {"files": "readwrite"}], True),
    "users.guest.policies": Setting([READERS, WRITERS], True, ADMINS, attach("user", "guest")),
    "users.guest.groups": Setting([["staff"]], True),
    "users.guest.tags": Setting([{"team": "a"}, {"team": "b"}], False),
    "targets.hook.format": Setting(["aws"], False),
}
VARIABLES = {"buckets.listed.public": Setting(["list", "all"], True, "manual", set_policy("listed"))}
SETTINGS = FILE | VARIABLES
# The entities that a file may omit, each with the lines that declare it and the item that its omission sets.
ENTITIES = {
    "buckets.site": ("ownership = 'BucketOwnerEnforced'", None),
    "groups.staff": ("", None),
    "users.app": ("secret = { env = 'APP_SECRET' }", "keys.app.disabled"),
    "users.guest": ("", None),
    "targets.hook": (f"url = '{URLS[0]}'", "targets.hook.disabled"),
}
WEBHOOK, WEBHOOK_URL = "targets.PRIMARY.disabled", "targets.PRIMARY.url"


def toml(value: Any) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {toml(it)}" for key, it in value.items()) + " }"
    return "[" + ", ".join(map(toml, value)) + "]" if isinstance(value, list) else json.dumps(value)


@dataclasses.dataclass
class File:
    settings: Values
    omitted: frozenset[str] = frozenset()

    def values(self) -> Values:
        found = {item: it for item, it in self.settings.items() if item.rpartition(".")[0] not in self.omitted}
        return found | {item: (name in self.omitted) or None for name, (_, item) in ENTITIES.items() if item}

    def text(self) -> str:
        text = ""
        for name in sorted({"buckets.files", *ENTITIES} - self.omitted):
            own = {item.rpartition(".")[2]: it for item, it in self.settings.items() if item.startswith(f"{name}.")}
            text += f"[{name}]\n{ENTITIES.get(name, ('',))[0]}\n"
            text += "".join(f"{key} = {toml(own[key])}\n" for key in sorted(own))
        return text

    def edited(self, rng: random.Random) -> "File":
        settings = dict(self.settings)
        for item in rng.sample(sorted(FILE), 5):
            settings[item] = rng.choice([None, *FILE[item].declared])
        omitted = frozenset(it for it in ENTITIES if rng.random() < 0.2)
        return File({item: it for item, it in settings.items() if it is not None}, omitted)


class Declarations:
    """The model of one sequence of declarations: either the files or the variables."""

    def __init__(self, actual: Values) -> None:
        self.actual = actual
        self.last: Values = {}
        self.skipped: dict[int, Values] = {}

    def withdrawals(self, values: Values) -> list[str]:
        omitted = (it for it in self.last if it not in values and it in SETTINGS)
        return [it for it in omitted if SETTINGS[it].is_grant and self.actual[it] == self.last[it]]

    def start_outdated(self, node: int, values: Values) -> None:
        wanted = values | dict.fromkeys(self.withdrawals(values))
        self.skipped[node] = {item: it for item, it in wanted.items() if self.actual[item] != it}

    def apply(self, node: int | None, values: Values) -> None:
        """Models the start of a node with the newest declaration, or else a command."""
        self.actual |= dict.fromkeys(self.withdrawals(values))
        for item in [it for it in self.last if it not in values and it in SETTINGS]:
            if self.actual[item] != self.last[item]:
                del self.last[item]
        skipped = {}
        for item, value in values.items():
            if node is None or self.actual.get(item) in (value, self.last.get(item)):
                self.actual[item] = self.last[item] = value
            else:
                skipped[item] = value
                self.last.setdefault(item, value)
        if node is not None:
            self.skipped[node] = skipped

    def is_lacking(self) -> bool:
        return any(self.actual[item] != it for skipped in self.skipped.values() for item, it in skipped.items())


def exported(node: Node) -> Values:
    return tomllib.loads(admin(node, "setup")[1]["text"])


def observed(node: Node, items: list[str]) -> Values:
    export, found = exported(node), {}
    for item in items:
        section, name, key = item.split(".")
        table = export[section][name]
        found[item] = "manual" if key == "public" and "policy" in table else table.get(key)
    return found


class World:
    def __init__(self, cluster: Cluster, directory: pathlib.Path, seed: int) -> None:
        self.nodes, self.directory, self.rng = cluster.nodes, directory, random.Random(seed)
        self.actual: Values = dict.fromkeys(SETTINGS)
        self.files, self.variables = Declarations(self.actual), Declarations(self.actual)
        self.versions = [File({item: it.declared[0] for item, it in FILE.items()})]
        self.newest_variables: Values = {"access": "all", "switch": "on", "url": URLS[0]}
        self.deployed: dict[int, tuple[File, Values]] = {}
        self.steps: list[str] = []
        self.mtime = time.time()
        for node in self.nodes:
            self.deploy(node, self.versions[-1], self.newest_variables)
        self.nodes[0].s3(ROOT_KEY).put_object(Bucket="files", Key="k", Body=b"kept")

    def path(self, node: Node) -> pathlib.Path:
        return self.directory / f"{node.number}.toml"

    def deploy(self, node: Node, file: File, variables: Values) -> None:
        """Restarts a node with the newest file, and with variables that are the newest if they have changed."""
        self.path(node).write_text(file.text())
        os.utime(self.path(node), (self.mtime, self.mtime))
        if variables != self.deployed.get(node.number, (file, None))[1]:
            self.newest_variables = variables
        self.deployed[node.number] = (file, variables)
        self.restart(node)

    def restart(self, node: Node) -> None:
        file, variables = self.deployed[node.number]
        access, switch, url = variables["access"], variables["switch"], variables["url"]
        node.kill()
        node.variables = {
            "MINIO_ROOT_USER": ROOT_KEY[0],
            "MINIO_ROOT_PASSWORD": ROOT_KEY[1],
            "APP_SECRET": APP_KEY[1],
            "QUORATE_SETUP": str(self.path(node)),
            "MINIO_DEFAULT_BUCKETS": "listed" + {None: "", "list": ":download", "all": ":public"}[access],
            "MINIO_NOTIFY_WEBHOOK_ENDPOINT_PRIMARY": url,
        } | ({"MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY": switch} if switch else {})
        node.start(wait="ready")
        node.cluster.wait_until_connected()
        values: Values = {WEBHOOK: None, WEBHOOK_URL: url} if switch == "on" else {WEBHOOK: True}
        values |= {"buckets.listed.public": access} if access else {}
        for model, wanted, is_newest in (
            (self.files, file.values(), file.text() == self.versions[-1].text()),
            (self.variables, values, variables == self.newest_variables),
        ):
            (model.apply if is_newest else model.start_outdated)(node.number, wanted)

    def random_variables(self) -> Values:
        switch = self.rng.choice(["on", "on", "off", None])
        url = self.rng.choice(URLS[:2]) if switch == "on" else URLS[0]
        return {"access": self.rng.choice([None, "list", "all"]), "switch": switch, "url": url}

    def step(self) -> None:
        rng, newest = self.rng, self.versions[-1]
        node = rng.choice(self.nodes)
        kind = rng.choice(["edit", "edit", "revert", "roll back", "follow", "restart", "operate", "operate", "apply"])
        has_newest = self.deployed[node.number][0].text() == newest.text()
        self.steps.append(f"{kind} on node {node.number}")
        if kind in ("edit", "revert") or (kind == "roll back" and has_newest):
            self.versions.append(newest.edited(rng) if kind == "edit" else rng.choice(self.versions[-3:]))
            # A file that is rolled back keeps an old date.
            self.mtime = time.time() - (86_400 + len(self.steps) if kind == "roll back" else 0.01)
            self.deploy(node, self.versions[-1], self.random_variables())
        elif kind == "follow":
            self.deploy(node, newest, self.newest_variables)
        elif kind == "operate":
            self.operate(node)
        elif kind == "apply" and has_newest:
            self.command(node)
        else:
            self.restart(node)

    def operate(self, node: Node) -> None:
        for item in self.rng.sample([item for item, it in SETTINGS.items() if it.change], 2):
            setting = SETTINGS[item]
            self.actual[item] = self.rng.choice([None, setting.manual])
            assert setting.change
            setting.change(node, self.actual[item])
            self.steps.append(f"{item} = {self.actual[item]}")
        if self.rng.random() < 0.3:
            self.actual[WEBHOOK_URL] = URLS[2]
            node.cli("target", "set", "PRIMARY", "--url", URLS[2])

    def command(self, node: Node) -> None:
        file = self.versions[-1]
        self.files.apply(None, file.values())
        request = {"text": file.text(), "path": str(self.path(node)), "inputs": {"env:APP_SECRET": APP_KEY[1]}}
        status, report = admin(node, "setup", json.dumps(request).encode())
        assert status == 200, report
        declared = (it for it in FILE if it.rpartition(".")[0] not in file.omitted and it not in file.settings)
        drift = {it.replace(".public", ".policy") for it in declared if self.actual[it] is not None}
        omitted = file.omitted | ({"keys.app"} if "users.app" in file.omitted else set())
        assert {it["item"] for it in report["changes"] if it["action"] == "undeclared"} == drift | omitted

    def check(self) -> None:
        node, actual = self.rng.choice(self.nodes), self.actual
        assert observed(node, list(actual)) == actual, self.steps
        codes = {it["code"] for it in admin(node, "status")[1]["health"]["findings"]}
        assert ("SETUP_SKIPPED" in codes) == (self.files.is_lacking() or self.variables.is_lacking()), self.steps
        for bucket in ("site", "listed"):
            is_open = anonymous(f"{node.endpoint}/{bucket}/sent", "PUT") == 200
            assert is_open == (actual[f"buckets.{bucket}.public"] == "all"), self.steps
        can_read = error_of(node.s3(APP_KEY).head_object, Bucket="files", Key="k") is None
        assert can_read == bool(actual["users.app.buckets"] and not actual["keys.app.disabled"]), self.steps
        assert node.s3(ROOT_KEY).get_object(Bucket="files", Key="k")["Body"].read() == b"kept"


@pytest.mark.parametrize(
    ("nodes", "seed", "steps"),
    [
        (1, 0, 25),
        (3, 0, 4),
        *(pytest.param(nodes, seed, 80, marks=pytest.mark.lengthy) for nodes in (1, 3) for seed in (1, 2)),
    ],
)
def test_files_variables_and_operators_follow_the_model(
    new_cluster: Callable[..., Cluster], tmp_path: pathlib.Path, nodes: int, seed: int, steps: int
) -> None:
    world = World(new_cluster(nodes), tmp_path, seed)
    for _ in range(steps):
        world.step()
        world.check()

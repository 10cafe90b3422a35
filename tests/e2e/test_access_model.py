"""Compares real nodes with the model in `access_model.py` after every grant, revocation, deletion and transfer.

A failure prints its seed and steps. `E2E_SEED=7` selects the seed of the lengthy tests.
"""

import concurrent.futures
import contextlib
import inspect
import os
import random
import secrets
import signal
import time

import pytest

import access_model as m
from access_driver import DOMAIN, KV_REQUESTS, S3_REQUESTS, Gateway, channels
from access_steps import CANNED_ACLS, Store
from cluster import FEW_PARTITIONS, Cluster, free_port
from servers import KV_PORT, Server

ROOT = ("mainkey", "a root password")
VARIABLES = {"MINIO_ROOT_USER": ROOT[0], "MINIO_ROOT_PASSWORD": ROOT[1], "QUORATE_WEBSITE__ROOT_DOMAINS": DOMAIN}
STEPS = [it for it in vars(Store) if not it.startswith("_") and it != "root"]
WEIGHTS = {"upload": 5, "add_statement": 4, "grant": 3, "put_identity_policy": 3, "start_session": 3, "put_acl": 2}
# The size of a sample of requests after a random step.
SAMPLE = 15
# The number of deleted keys and ended sessions that keep sending requests.
ENDED = 10


def by_name(request):
    """Returns a request in a form that its successors under the same names share."""
    caller, action, target, key = request
    return caller.name.partition("#")[0], action, target and target.name, key


class Check:
    def __init__(self, gateways, seed):
        print(f"seed {seed}")
        self.gateways, self.random, self.paused = gateways, random.Random(seed), None
        self.store = Store(gateways[0], ROOT)
        self.ended, self.once_allowed, self.results = [], set(), set()
        self.expected = self.expectations()

    def running(self):
        return [it for it in self.gateways if it is not self.paused]

    def expectations(self):
        """Returns the model's decision for every request."""
        store = self.store
        requests = [(m.LIST_GROUPS, None, None), (m.OPERATE, None, None)]
        requests += [(m.ASSUME, it.identities["role"], None) for it in store.accounts.values()]
        for bucket in store.buckets.values():
            for action in S3_REQUESTS | KV_REQUESTS:
                keys = [None] if action in (m.LIST, m.KV_LIST, m.GET_POLICY) else m.KEYS
                requests += [(action, bucket, key) for key in keys]
        self.ended += [it for it in store.callers if it.has_ended() and it not in self.ended]
        callers = [it for it in store.callers if it not in self.ended[:-ENDED]]
        return {(it, *request): m.allows(it, *request) for it in callers for request in requests}

    def probes(self, count):
        """Returns all anonymous reads, and samples of the requests whose result has changed and of the others."""
        before, self.expected = self.expected, self.expectations()
        self.once_allowed |= {by_name(it) for it, is_allowed in before.items() if is_allowed}
        chosen = [it for it in self.expected if not it[0].account and it[1] == m.GET]
        allowed, denied = ([it for it in self.expected if self.expected[it] is result] for result in (True, False))
        withdrawn = [it for it in denied if by_name(it) in self.once_allowed]
        for requests in (allowed, denied, withdrawn):
            changed = [it for it in requests if before.get(it) is not self.expected[it]]
            chosen += self.sample(changed, count) + self.sample(requests, count // 3)
        return [(self.random.choice(ways), *it) for it in dict.fromkeys(chosen) if (ways := channels(*it[:3]))]

    def sample(self, items, count):
        return self.random.sample(items, min(count, len(items)))

    def compare(self, gateway, probe):
        is_allowed = gateway.attempt(*probe)
        assert is_allowed == self.expected[probe[1:]], f"{gateway} {'allowed' if is_allowed else 'denied'} {probe}"
        self.results.add((probe[0], is_allowed))

    def compare_displays(self, gateway):
        store = self.store
        for bucket in store.buckets.values():
            if (expected := m.is_public(bucket)) is not None:
                shown = gateway.displays(bucket, store.root(bucket.owner), store.root(store.accounts["main"]))
                assert set(shown.values()) == {expected}, f"{gateway} calls {bucket} public: {shown}"

    def change(self, name, *arguments):
        self.store.via = self.random.choice(self.running())
        print(f"{self.store.via}: {name}{arguments}")
        getattr(self.store, name)(*arguments)

    def verify(self, count=SAMPLE):
        for probe in self.probes(count):
            self.compare(self.random.choice(self.running()), probe)
        self.compare_displays(self.random.choice(self.running()))

    def step(self, name, *arguments):
        self.change(name, *arguments)
        self.verify(4 * SAMPLE)

    @contextlib.contextmanager
    def pause(self):
        """Stops a node during the block. It resumes with requests in its sockets, and may delay them with 503."""
        gateway = self.paused = self.random.choice(self.gateways)
        before = self.expected
        print(f"{gateway}: pause")
        with concurrent.futures.ThreadPoolExecutor(8 * SAMPLE) as pool:
            gateway.process.send_signal(signal.SIGSTOP)
            try:
                yield
                self.expected = before
                comparisons = [pool.submit(self.compare, gateway, it) for it in self.probes(SAMPLE)]
                # No result depends on this delay, which only lets the requests arrive first.
                time.sleep(0.3)
            finally:
                print(f"{gateway}: resume")
                gateway.process.send_signal(signal.SIGCONT)
                self.paused = None
        failures = [str(error).splitlines()[0] for it in comparisons if (error := it.exception())]
        assert not failures, "\n".join(sorted(failures))
        self.compare_displays(gateway)

    def arguments(self):
        """Returns a random value for each parameter name of the steps."""
        store, pick = self.store, self.random.choice
        accounts, bucket, key = list(store.accounts.values()), pick(list(store.buckets.values())), pick(m.KEYS)
        account, role = pick(accounts), pick(accounts).identities["role"]
        user, signers = account.identities["user"], [it for it in store.callers if it.account and not it.has_ended()]
        principal = pick([account, user, user, account.identities["role"]])
        actions = [m.GET, m.PUT, m.DELETE, m.LIST, m.GET_ACL, m.PUT_ACL]

        def statement(effect, actions, *more):
            chosen = tuple(self.random.sample(actions, 1 + len(actions) // 2))
            return m.Statement(effect, chosen, bucket.name, pick(["", "", "a/"]), *more)

        def likely(action, *target):
            return pick([it for it in signers if m.allows(it, action, *target)] * 20 + signers)

        effects, own_actions = ["Allow", "Allow", "Deny"], [*actions, *KV_REQUESTS]
        return {
            "account": account,
            "tenant": pick(accounts[1:]),
            "user": user,
            "role": role,
            "principal": principal,
            "identity": pick(list(account.identities.values())),
            "first_name": pick([None, "renamed"]),
            "bucket": bucket,
            "key": key,
            "api": pick(["S3", "kv", "admin"]),
            "right": pick(["read", "write", "write", "owner"]),
            "acl": pick([*CANNED_ACLS, "public-read", account]),
            "operation": pick(["PutObject", "multipart"]),
            "writer": likely(m.PUT, bucket, key),
            "signer": pick([likely(m.PUT_ACL, bucket, key), likely(m.ASSUME, role)]),
            "statement": statement(
                pick(effects), actions, pick([m.EVERYONE, principal, principal]), pick([False, False, True])
            ),
            "statements": [statement(effect, own_actions) for effect in ("Allow", pick(effects))],
            "boundary": pick([None, statement("Allow", own_actions), statement("Allow", own_actions)]),
        }

    def random_step(self):
        # A bucket with siblings cannot be deleted while a member is down.
        names = [it for it in STEPS if not (self.paused and it == "recreate_bucket")]
        (name,) = self.random.choices(names, [WEIGHTS.get(it, 1) for it in names])
        values = self.arguments()
        self.change(name, *(values[it] for it in inspect.signature(getattr(self.store, name)).parameters))
        self.verify()

    def run(self, rounds):
        """Makes 20 random changes in each round, the last five of them while a node of a cluster is paused."""
        for _ in range(rounds):
            for _ in range(15):
                self.random_step()
            with self.pause() if len(self.gateways) > 1 else contextlib.nullcontext():
                for _ in range(5):
                    self.random_step()
        self.verify(20 * SAMPLE)


@pytest.fixture
def nodes():
    cluster, gateways = Cluster(3, partitions=FEW_PARTITIONS), []
    for node in cluster.nodes:
        node.variables = {**VARIABLES, "QUORATE_WEBSITE__LISTEN": f"127.0.0.1:{free_port()}"}
    try:
        for node in cluster.start().nodes:
            urls = node.endpoint, node.kv_url, node.admin_url, f"http://{node.variables['QUORATE_WEBSITE__LISTEN']}"
            gateways.append(Gateway(f"n{node.number}", *urls, cluster.token, node.process))
        yield gateways
    finally:
        print(cluster.tails())
        cluster.close()


@pytest.fixture
def server(tmp_path):
    made = Server(tmp_path, env=VARIABLES)
    website = made.env["QUORATE_WEBSITE__LISTEN"] = f"{made.host}:{KV_PORT + 4}"
    with made:
        urls = made.s3_url, f"http://{made.host}:{KV_PORT}", made.admin_url, f"http://{website}"
        yield [Gateway(made.name, *urls, made.token, made.process)]


# Short scenarios precede the random steps of the quick test, so that it always covers them.


def cast(check):
    """Returns a bucket, its owner and another account."""
    return check.store.buckets["shop"], check.store.accounts["main"], check.store.accounts["beta"]


def a_writer_publishes_nothing(check):
    bucket, _, other = cast(check)
    check.step("grant", bucket, other, "write")
    check.step("upload", check.store.root(other), bucket, m.KEYS[0], "public-read", "PutObject")
    check.step("upload", check.store.root(other), bucket, m.KEYS[1], other, "multipart")
    check.step("revoke", bucket)


def a_deny_covers_entries(check):
    bucket, _, _ = cast(check)
    check.step("add_statement", m.Statement("Deny", (m.GET, m.PUT, m.DELETE, m.LIST), "shop", "a/", m.EVERYONE))
    check.step("delete_policy", bucket)


def a_network_rule_is_public_but_not_behind_a_proxy(check):
    bucket, _, _ = cast(check)
    check.step("add_statement", m.Statement("Allow", (m.GET,), "shop", "", m.EVERYONE, is_local=True))
    check.step("delete_policy", bucket)


def a_successor_inherits_nothing(check):
    bucket, owner, _ = cast(check)
    check.step("add_statement", m.Statement("Allow", (m.GET,), "shop", "", owner.identities["user"]))
    check.step("recreate_identity", owner.identities["user"], None)
    check.step("add_statement", m.Statement("Allow", (m.LIST,), "shop", "", m.EVERYONE))
    check.step("delete_policy", bucket)


def a_foreign_session_ends_with_its_account(check):
    _, owner, other = cast(check)
    check.step("trust", owner.identities["role"], other)
    check.step("toggle_administrator", other.identities["group"])
    check.step("start_session", check.store.root(other), owner.identities["role"])
    check.step("recreate_account", other)


def a_former_owner_retains_nothing(check):
    bucket, owner, other = cast(check)
    check.step("toggle_acls", bucket)
    check.step("upload", check.store.root(owner), bucket, m.KEYS[0], "public-read", "PutObject")
    check.step("set_owner", bucket, other)


def a_resumed_node_knows_every_withdrawal(check):
    bucket, _, other = cast(check)
    check.step("add_statement", m.Statement("Allow", (m.GET,), "shop", "", m.EVERYONE))
    with check.pause():
        check.change("delete_policy", bucket)
        check.change("recreate_account", other)


SCENARIOS = [
    a_writer_publishes_nothing,
    a_deny_covers_entries,
    a_network_rule_is_public_but_not_behind_a_proxy,
    a_successor_inherits_nothing,
    a_foreign_session_ends_with_its_account,
    a_former_owner_retains_nothing,
    a_resumed_node_knows_every_withdrawal,
]


def test_a_cluster_follows_the_model(nodes):
    check = Check(nodes, seed=1)
    for scenario in SCENARIOS:
        scenario(check)
    for _ in range(15):
        check.random_step()

    assert check.results == {(channel, result) for channel, _ in check.results for result in (True, False)}


@pytest.mark.lengthy
@pytest.mark.parametrize("store", ["nodes", "server"])
def test_long_random_runs_follow_the_model(request, store):
    seed = int(os.environ.get("E2E_SEED") or secrets.randbelow(1_000_000))
    Check(request.getfixturevalue(store), seed).run(rounds=int(os.environ.get("E2E_ROUNDS", 12)))

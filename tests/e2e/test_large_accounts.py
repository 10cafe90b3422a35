"""An account that is stored as a delta log, at several sites and after a restart."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from cluster import Cluster, Node, until
from iam_accounts import Account, client

PATIENCE = 60


@pytest.mark.lengthy
def test_concurrent_changes_to_a_large_account_reach_every_site(new_cluster: Callable[..., Cluster]) -> None:
    east, west = new_cluster(3), new_cluster(1)
    account, remote = Account(east.nodes[0]), west.nodes[0]
    wanted = {f"early-{number}" for number in range(60)}
    for name in wanted:
        account.iam.create_user(UserName=name)
    consent = ["--site-admin-url", remote.admin_url, "--site-token", west.token]
    own = ["--local-name", "east"]
    east.nodes[0].cli("site", "add", "west", remote.endpoint, *consent, *own)
    nodes = [*east.nodes[1:], remote]
    iams = [client(node, "iam", account.key) for node in nodes]

    def create(writer: int, number: int) -> None:
        iams[writer].create_user(UserName=f"late-{writer}-{number}")
        wanted.add(f"late-{writer}-{number}")

    def users(node: Node) -> set[str]:
        return {user["UserName"] for user in client(node, "iam", account.key).list_users(MaxItems=1000)["Users"]}

    with ThreadPoolExecutor(len(nodes)) as pool:
        for number in range(30):
            list(pool.map(create, range(len(nodes)), [number] * len(nodes)))
    until(lambda: all(users(node) == wanted for node in nodes), PATIENCE, lambda: "the sites differ")
    for node in nodes[1:]:
        node.kill()
        node.start(wait="ready")
        assert users(node) == wanted

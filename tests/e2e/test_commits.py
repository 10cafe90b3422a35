"""Conditional writes as logs in buckets use them: several writers commit while nodes die."""

import sys

import pytest

from writers import Table

pytestmark = pytest.mark.lengthy


@pytest.mark.parametrize("kind", ["log", "slots"])
def test_concurrent_commits_are_kept_once_while_nodes_die(new_cluster, tmp_path, kind):
    pytest.importorskip("obstore")
    table = Table(new_cluster(3), kind, sys.executable, tmp_path / "unused")

    told = table.write_while_nodes_die()

    table.must_hold(told)

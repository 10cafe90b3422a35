"""Table formats that stand on conditional writes: several writers commit while nodes die."""

import os
import pathlib

import pytest

from writers import Table

pytestmark = pytest.mark.lengthy

# `run.sh` puts there what it could install: these libraries want other versions than the rest.
PYTHON = pathlib.Path(os.environ.get("E2E_TABLES", "/nowhere")) / "bin/python"


@pytest.mark.parametrize("kind", ["delta", "lance", "iceberg"])
@pytest.mark.needs("tables")
def test_concurrent_commits_to_a_table_are_kept_once_while_nodes_die(
    new_cluster, tmp_path, kind
):
    table = Table(new_cluster(3), kind, PYTHON, tmp_path / "catalog.db")

    told = table.write_while_nodes_die()

    table.must_hold(told)

"""Operator commands report the right problem, in a form that scripts and logs can use."""

import re

import pytest


@pytest.fixture(scope="module")
def node(new_module_cluster):
    return new_module_cluster(1).nodes[0]


def test_node_add_checks_the_name_before_it_asks_for_confirmation(node):
    rejected = node.cli("node", "add", "misspelled", check=False)

    assert rejected.returncode == 1 and "misspelled" in rejected.stderr, rejected
    assert "--yes" not in rejected.stderr


def test_piped_repair_progress_has_no_terminal_escapes(node):
    progress = node.cli("repair", "start", "--wait").stderr

    assert "100%" in progress and "\x1b" not in progress, progress


def test_repair_pause_shows_one_partition_count(node):
    node.cli("repair", "start")

    paused = node.cli("repair", "pause").stdout
    status = node.cli("repair", "status").stdout
    node.cli("repair", "resume")

    assert len(re.findall(r"\d+/\d+ partitions", paused)) == 1, paused
    assert "Since 'repair start': [" in status


def test_zone_that_is_too_long_is_reported_with_the_node_name(node):
    staged = node.cli("layout", "stage", "set", "n1", "--zone", "z" * 300, check=False)
    planned = node.cli("layout", "plan", check=False)
    node.cli("layout", "clear")

    assert "zone or tags of node n1 are too long" in staged.stderr + planned.stderr, (staged, planned)

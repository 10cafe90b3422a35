"""What other files ask of three nodes, asked of two behind a load balancer while one is dead.

Each connection goes to the next of the living, so what one gateway took is read through another.
"""

import pytest

from balancer import Balancer
from cluster import until
from test_checksums import test_a_copy_keeps_or_makes_a_checksum
from test_clients import (
    test_boto3_puts_gets_lists_copies_and_deletes,
    test_rclone_syncs_checks_moves_and_purges,
    test_s3cmd_puts_gets_syncs_copies_and_deletes,
    test_s5cmd_copies_syncs_and_removes_many_at_once,
    test_the_aws_cli_syncs_a_folder_up_and_down,
)
from test_libraries import test_a_library_writes_finds_and_reads
from test_listing import (
    test_a_put_is_in_the_next_listing_of_every_node,
    test_each_row_of_a_listing_agrees_with_the_object,
)
from test_locks import locked, test_whoever_is_first_a_held_version_is_not_deleted
from test_multipart import (
    test_a_completion_that_is_repeated_gets_the_same_answer,
    test_completions_at_the_same_time_make_one_object,
    test_parts_are_copied_from_ranges_of_objects,
    test_parts_sent_to_all_nodes_in_any_order_make_one_object,
    test_uploads_are_listed_through_pages_until_they_end,
    upload,
)
from test_objects import (
    test_a_deleted_object_is_gone_from_every_node_and_may_be_put_again,
    test_a_thousand_keys_are_deleted_at_once,
    test_buckets_are_made_listed_and_deleted_only_when_empty,
    test_reads_obey_their_conditions,
    test_the_last_of_several_overwrites_is_read_from_every_node,
)
from test_sdks import (
    test_gos_sdk_puts_streams_copies_and_lists,
    test_javascripts_sdk_puts_streams_signs_urls_and_posts_forms,
    test_javas_sdk_puts_streams_copies_and_lists,
    test_minio_py_puts_composes_signs_and_deletes,
)
from test_tagging import test_an_objects_tags_can_be_changed_and_its_bytes_stay
from test_versions import (
    test_every_write_makes_a_version_that_can_be_read_on_every_node,
    test_writers_on_all_nodes_lose_no_version,
    versioned,
)

pytestmark = [pytest.mark.lengthy, pytest.mark.indivisible]


@pytest.fixture(scope="module")
def cluster(new_module_cluster):
    """Three nodes as the tests see them: two that live, and one of these once more."""
    made = new_module_cluster(3)
    living, dead = made.nodes[:2], made.nodes[2]
    dead.kill()
    until(lambda: "DOWN" in living[0].cli("status", check=False).stdout, 20, lambda: "no DOWN")
    made.nodes = [*living, living[0]]
    with Balancer([node.s3_port for node in living]) as balancer:
        for node in living:
            node.s3_port = balancer.port
        yield made
    assert min(balancer.served.values()) > 20, "one gateway did all the work"


@pytest.fixture(scope="module")
def s3(cluster):
    return cluster.nodes[0].s3()


@pytest.fixture(scope="module")
def clients(cluster):
    return [node.s3() for node in cluster.nodes]

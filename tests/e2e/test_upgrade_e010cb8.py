"""The data directories of commit e010cb8 open completely."""

import pathlib
from types import ModuleType


import data_0e08512 as earlier
import data_e010cb8 as stored
import former
from site_pair import eventually, read
from test_fast_disks import held
from test_upgrade_0e08512 import open_fixture


def test_the_fixture_opens_completely_replicates_and_survives_the_loss_of_a_node(tmp_path: pathlib.Path) -> None:
    check_fixture(stored, tmp_path)


def check_fixture(data: ModuleType, tmp_path: pathlib.Path) -> None:
    with open_fixture(data, tmp_path, stored.attach_fast_disk) as (east, west, facts):
        (first, second, third), (remote,) = east.nodes, west.nodes
        for name, cluster in (("west", west), ("east", east)):
            earlier.set_endpoints(first, name, [node.endpoint for node in cluster.nodes], [first, remote])

        data.check(first, facts)
        assert (earlier.ranges(first), earlier.pack_offsets(first)) == (facts["ranges"], facts["pack_offsets"])
        eventually(lambda: held(east, "fast") >= 3 * len(stored.FAST_BODY), "the segments are recounted")
        eventually(lambda: "in 96 objects" in first.cli("bucket", "info", "split").stdout, "the usage is counted")
        earlier.check_copies(first, remote, "pending", facts["pending_versions"])
        earlier.check_copies(first, remote, "new", earlier.write_at_homes(first, remote, "new"))
        second.s3().complete_multipart_upload(**facts["names"]["open"])

        second.kill()
        former.must_have_parts(third.s3(), "open")
        earlier.check_objects(third)
        assert read(third.s3(), "media", "fast") == stored.FAST_BODY

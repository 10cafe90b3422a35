"""Multipart uploads succeed at the level eventual, also through a gateway that is not a replica."""

from collections.abc import Callable

from cluster import Cluster
from test_watching import new_bucket

UPLOADS = 60


def test_each_request_of_an_upload_can_use_another_node(new_cluster: Callable[..., Cluster]) -> None:
    cluster = new_cluster(4)
    bucket, clients = new_bucket(cluster, "eventual"), [node.s3() for node in cluster.nodes]
    for number in range(UPLOADS):
        first, second, third = (clients[(number + step) % len(clients)] for step in range(3))
        upload = {"Bucket": bucket, "Key": str(number)}
        upload["UploadId"] = first.create_multipart_upload(**upload)["UploadId"]
        part = {"PartNumber": 1, "ETag": second.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}
        if number % 3:
            assert third.abort_multipart_upload(**upload)["ResponseMetadata"]["HTTPStatusCode"] == 204
        else:
            assert third.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})["ETag"].endswith('-1"')

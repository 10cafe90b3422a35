//! Tests of quorum writes through a gateway that is not a replica.

use quorate_cluster::tables::Level;
use quorate_simulation::cluster::ClusterOptions;

use super::eventual_uploads::upload;
use super::with_options;

#[test]
fn multipart_upload_does_not_depend_on_a_newly_isolated_replica() {
    for isolated in 1..=3 {
        let options = ClusterOptions { nodes: 4, gateways: 1, ..<_>::default() };
        with_options(options, 1, |harness| async move {
            let (bucket, gateway) = (harness.bucket(Level::Strong).await, harness.node(4));
            upload(&gateway, &gateway, &bucket, "key").await;
            let others: Vec<u8> = (1..=4).filter(|it| *it != isolated).collect();
            harness.partition(&[isolated], &others);

            let key = upload(&gateway, &gateway, &bucket, "key").await;

            super::assert_object_size(&gateway, &bucket, &key, super::eventual_uploads::PART_BYTES)
                .await;
        });
    }
}

//! Compressed bodies in combination with encryption, appends, packing, older members and healing.

use anyhow::{Result, ensure};
use http::Method;

use quorate_base::types::Key;
use quorate_catalog::{BodyPlacement, CatalogLimits};
use quorate_network::client::s3::S3Request;
use quorate_registry::CompressionMode;
use quorate_simulation::cluster::ClusterOptions;
use quorate_simulation::entropy::Seed;
use quorate_simulation::scenario::packs::keys_of_one_shard;
use quorate_simulation::sites::Site;

use super::{
    BUCKET, DEEP, Pair, REPAIR, TIMEOUT, keys_of_all_kinds, locked_bucket, one_node, request, send,
    verify, with_pair,
};

/// Returns text without repetitions, which shrinks to about half of its size.
fn hex_text(seed: u64, size: u64) -> String {
    let words: Vec<_> =
        (0..size / 16).map(|it| format!("{:016x}", Seed(seed).with(it).0)).collect();
    words.concat()
}

async fn placement(site: &Site, key: &Key) -> Result<BodyPlacement> {
    let node = site.node()?;
    Ok(Box::pin(node.catalog.body_placement(&node.registry().bucket(BUCKET).unwrap(), key)).await?)
}

impl Pair {
    /// Returns the number of compressed versions, and checks that quotas count their full size.
    async fn compressed_at(&self, site: &Site) -> Result<u64> {
        self.sleep(5).await;
        let node = site.node()?;
        let counts = node.catalog.counts_of(&node.registry().bucket(BUCKET).unwrap()).await;
        let written: u64 = self.versions.iter().map(|it| it.1.len() as u64).sum();
        assert_eq!(counts.usage.objects.bytes, written, "{}: {counts:?}", site.name);
        Ok(counts.saved.objects)
    }

    /// Checks ranges of each object, in a bucket without noncurrent versions.
    async fn check_ranges(&self, site: &Site) -> Result<()> {
        for (key, data, _) in &self.versions {
            let end = data.len() - 1;
            for (first, last) in [(0, 0), (end / 3, end / 3 * 2), (end, end)] {
                let get =
                    request(Method::GET, key).header("range", format!("bytes={first}-{last}"));
                let read = send(site, get).await?.body;
                ensure!(read == data[first..=last], "{key} differs in {first}-{last}");
            }
        }
        self.check(site).await
    }
}

#[test]
fn mode_selects_the_bodies() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        // Each pass writes four versions of each kind of encryption that are not inline.
        for (mode, total) in
            [(CompressionMode::On, 4), (CompressionMode::All, 16), (CompressionMode::Off, 16)]
        {
            west.set_compression(BUCKET, mode).await?;
            pair.put_all_kinds().await?;
            for site in [east, west] {
                let found = pair.compressed_at(site).await?;
                assert_eq!(found, total, "the wrong bodies are compressed in the mode {mode:?}");
            }
        }
        assert_eq!(verify(east, DEEP).await?.differing_keys, 0);
        pair.check(east).await?;
        pair.check(west).await
    });
}

#[test]
fn bodies_are_healed_into_another_form() {
    with_pair(one_node(), async |pair, [east, west]| {
        pair.create_copy(S3Request::bucket(Method::PUT)).await?;
        east.set_compression(BUCKET, CompressionMode::All).await?;
        for (key, size) in keys_of_all_kinds() {
            let (first, second) = (hex_text(1, size as u64), hex_text(2, size as u64));
            send(east, request(Method::PUT, &key).bytes(first.clone())).await?;
            let append = request(Method::PUT, &key)
                .header("x-amz-write-offset-bytes", first.len().to_string());
            send(east, append.bytes(second.clone())).await?;
            pair.remember(&key, (first + &second).into()).await?;
        }
        assert_eq!(pair.compressed_at(east).await?, 6);
        pair.check_ranges(east).await?;

        for (mode, compressed) in [(CompressionMode::Off, 0), (CompressionMode::All, 6)] {
            east.set_compression(BUCKET, mode).await?;
            pair.lose_segments(east).await;
            verify(west, REPAIR).await?;

            pair.check(east).await?;
            assert_eq!(pair.compressed_at(east).await?, compressed, "{mode:?}");
        }
        pair.check_ranges(west).await
    });
}

#[test]
fn ranges_match_in_coded_and_packed_bodies() {
    let (code, limits) = ("2+1".parse().ok(), CatalogLimits::default());
    let coded = ClusterOptions { nodes: 3, code, limits, ..one_node() };
    with_pair(coded, async |pair, [east, west]| {
        pair.create_copy(locked_bucket()).await?;
        east.set_compression(BUCKET, CompressionMode::All).await?;
        pair.put("AES256/long", 1_200_000).await?;
        pair.sleep(5).await;
        let long = placement(west, &Key::new("AES256/long".to_owned())?).await?.extents[0].extent;
        assert!(long.length < 1_000, "{long:?}");
        assert_eq!(long.code, code, "compression has removed the code");

        let keys = keys_of_one_shard(8);
        for (seed, key) in (0..).zip(&keys) {
            let data = hex_text(seed, 320_000);
            send(east, request(Method::PUT, key.as_str()).bytes(data.clone())).await?;
            pair.remember(key.as_str(), data.into()).await?;
        }
        let is_packed = async || {
            let extent = placement(west, &keys[1]).await?.extents[0].extent;
            ensure!(extent.length > 320_000, "{extent:?} is not a pack");
            Ok(())
        };
        pair.all.eventually(TIMEOUT, is_packed).await?;

        assert_eq!(pair.compressed_at(west).await?, 9);
        assert_eq!(verify(east, DEEP).await?.differing_keys, 0);
        pair.check_ranges(west).await
    });
}

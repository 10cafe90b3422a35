//! Tests of the conversion of the chunk index, from keys that name a disk to fixed keys.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_simulation::cluster::{Cluster, ClusterOptions};
use quorate_simulation::entropy::Seed;
use quorate_simulation::power::Power;
use quorate_simulation::world::{World, WorldOptions, simulate};
use quorate_store::{
    Batch, CompactionLimits, DiskChangeError, Disks, Durability, Family, MetaStore, StoreError,
    note_boot,
};

use super::{
    A, B, DATA_DIRECTORY, Machine, count_intact, count_on, drain_retiring, extent, id_of, put_all,
};

async fn convert(disks: &Disks) -> Result<(), StoreError> {
    while !disks.is_index_converted() {
        disks.convert_index(4).await?;
    }
    Ok(())
}

/// Counts the extents with disk keys on the disk in `directory`.
fn old_rows_on(disks: &Disks, directory: &str, rows: &BTreeMap<(Family, Bytes), Bytes>) -> usize {
    let disk = id_of(disks, directory);
    let old = rows.iter().filter(|((family, key), value)| {
        *family == Family::Chunks && key[17..] == disk.as_bytes()[..] && value.starts_with(&[1, 0])
    });
    old.count()
}

#[test]
fn node_converts_its_index_and_then_writes_only_fixed_keys() {
    simulate(Box::pin(async {
        let world = World::new(Seed(1), WorldOptions::default());
        let options = ClusterOptions { bays: 2, partitions: 8, ..ClusterOptions::default() };
        let cluster = Cluster::new(&world, options, Box::new(|_, _| {})).unwrap();
        world.nodes().into_iter().for_each(|node| cluster.start(node));
        let nodes = cluster.all_up(Duration::from_secs(60)).await.unwrap();
        cluster.init().await.unwrap();
        let (disks, id) = (nodes[0].blobs.segments(), World::node_id(1));
        world.time().sleep(Duration::from_secs(5)).await;
        put_all(disks, 0..20).await;

        assert!(count_on(disks, A).await > 0);
        assert!(disks.is_index_converted());
        assert_eq!(old_rows_on(disks, A, &cluster.rows(id)), 0);
        assert_eq!(count_intact(disks, 20).await, 20);
        assert!((0..20).all(|it| disks.in_memory(extent(it), 0).unwrap().chunk(1).is_some()));
        world.shut_down();
        cluster.clear();
    }))
    .unwrap();
}

#[tokio::test]
async fn conversion_beside_moves_and_compaction_survives_a_power_failure_at_every_step() {
    let named = [DATA_DIRECTORY, A, B];
    for steps in 0.. {
        let mut machine = Machine::new();
        let (disks, mut batch) = (machine.open(&named).await.unwrap(), Batch::new());
        for number in (0..12).flat_map(|number| [number, number + 50, number + 100]) {
            put_all(&disks, number..number + 1).await;
        }
        (50..112).for_each(|number| disks.forget(extent(number), 0, &mut batch));
        machine.meta.write(&[batch], Durability::Synced).unwrap();
        machine.crash(steps, Power::cut_after(steps));
        let work = async {
            let (disks, mut moved) = (machine.open(&named).await?, 0);
            disks.convert_index(4).await?;
            let limits = CompactionLimits { dead_percent_min: 10, ..<_>::default() };
            for log in disks.logs().iter().flat_map(|log| [log; 3]) {
                moved += log.compact(limits).await?.moved_extents;
            }
            disks.retire(A).await?;
            drain_retiring(&disks).await?;
            convert(&disks).await?;
            Ok::<_, DiskChangeError>(moved)
        };
        let (moved, was_cut) = (Box::pin(work).await, machine.power.is_off());
        machine.crash(steps, Power::steady());

        let disks = machine.open(&named).await.unwrap();
        for _ in 0..2 {
            let found = (count_intact(&disks, 12).await, machine.index_row_count());
            assert_eq!((found, disks.stats().live_bytes), ((12, 12), 12 * 2 * 940), "step {steps}");
            convert(&disks).await.unwrap();
        }
        if !was_cut {
            assert!(moved.unwrap() > 0);
            break;
        }
    }
}

#[tokio::test]
async fn disk_that_is_missing_during_the_conversion_returns_with_its_extents() {
    let mut machine = Machine::new();
    put_all(&machine.open(&[A, B]).await.unwrap(), 0..20).await;
    let missing = machine.detach(A);
    let disks = machine.restart(&[A, B]).await;

    convert(&disks).await.unwrap();
    assert!(count_intact(&disks, 20).await < 20);
    put_all(&disks, 0..10).await;
    machine.mounts.mount(A, missing);
    let disks = machine.restart(&[A, B]).await;

    assert!(disks.is_index_converted());
    assert_eq!((count_intact(&disks, 20).await, disks.stats().live_bytes), (20, 20 * 2 * 940));
}

#[tokio::test]
async fn deletion_that_fails_during_the_conversion_loses_nothing() {
    let mut machine = Machine::new();
    let (disks, mut batch) = (machine.open(&[A, B]).await.unwrap(), Batch::new());
    put_all(&disks, 0..10).await;
    disks.forget(extent(5), 0, &mut batch);

    disks.convert_index(99).await.unwrap();
    drop(batch);
    convert(&disks).await.unwrap();

    assert!(disks.find(extent(5), 0).unwrap().is_some(), "an extent is lost");
    assert_eq!(count_intact(&disks, 10).await, 10);
}

#[tokio::test]
async fn conversion_is_repeated_after_an_older_release_has_run() {
    let mut machine = Machine::new();
    convert(&machine.open(&[A, B]).await.unwrap()).await.unwrap();

    for (boot, is_converted) in [(1, false), (2, true), (4, false)] {
        note_boot(&machine.meta, boot).unwrap();
        let disks = machine.restart(&[A, B]).await;
        assert_eq!(disks.is_index_converted(), is_converted, "boot {boot}");
        convert(&disks).await.unwrap();
    }
}

//! Tests that simulated nodes check their invariants, and that a failed check fails the run.

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::Tasks;
use quorate_base::types::{CHECKS_INVARIANTS, invariant};
use quorate_simulation::entropy::Seed;
use quorate_simulation::world::{World, WorldOptions, simulate};

/// Returns a world in which a task of a node has failed an invariant.
async fn world_with_failed_invariant() -> Arc<World> {
    let world = World::new(Seed(1), WorldOptions::default());
    let node = world.boot(world.add_machines(1)[0]).unwrap();
    let task = async { invariant!(black_box(false), "a fence fell") };
    node.tasks.spawn("purge", Box::pin(task)).detach();
    world.time().sleep(Duration::from_millis(10)).await;
    world.shut_down();
    world
}

#[test]
fn simulation_is_built_with_invariant_checks() {
    assert!(black_box(CHECKS_INVARIANTS), "the checks are off; run the tests with 'make test'");
}

#[test]
fn failed_invariant_is_reported_to_the_scenario() {
    let panics = simulate(async { world_with_failed_invariant().await.panics() }).unwrap();

    assert_eq!(panics, ["purge: a fence fell"]);
}

#[test]
fn failed_invariant_fails_a_run_that_does_not_look_for_panics() {
    let result = simulate(async { drop(world_with_failed_invariant().await) });

    assert_eq!(result.unwrap_err().to_string(), "I7: panic in purge: a fence fell");
}

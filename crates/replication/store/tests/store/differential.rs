//! Runs the same random actions on RocksDB and on the simulated disk and compares everything observable after each
//! step.
//!
//! A killed process loses only unflushed state. On RocksDB it is simulated by continuing with a copy of the files.

use crate::support::node::TestNode;
use crate::support::script::{Action, Script};
use holdfast_types::SplitMix64;

const STEPS: u64 = 70;

/// Environment variable with the number of seeds.
const SEEDS: &str = "HOLDFAST_TEST_SEEDS";

/// Performs an action on both nodes and compares them. Returns whether they can continue.
fn step(nodes: &mut [TestNode; 2], script: &mut Script, action: &Action, place: &str) -> bool {
    let results = nodes.each_mut().map(|node| node.perform(action, script));
    assert_eq!(results[0], results[1], "{place}: {action:?}");
    let seed = place.bytes().fold(0u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    let seen = nodes.each_ref().map(|node| node.observe(&mut SplitMix64(seed)));
    assert_eq!(seen[0], seen[1], "{place}: {action:?}");
    !nodes[0].is_quarantined()
}

#[test]
fn rocksdb_and_simulated_disk_behave_alike() {
    let seeds = std::env::var(SEEDS).map_or(6, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let mut script = Script::new(seed);
        let mut nodes = [TestNode::local(), TestNode::memory()];
        let can_continue = (0..STEPS).all(|number| {
            let action = script.action(&nodes[1].bounds());
            let place = format!("seed {seed}, step {number}");
            step(&mut nodes, &mut script, &action, &place)
        });
        if can_continue {
            let place = format!("seed {seed}, the end");
            let last = Script::lose_applied_entries(&nodes[1].bounds());
            let continued = last.map(|action| step(&mut nodes, &mut script, &action, &place));
            assert_eq!(continued, [true, true, false], "{place}");
        }
    }
}

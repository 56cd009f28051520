//! Runs every target on its samples, and on mutations of them from a fixed seed.

use crate::{TARGETS, samples};
use fastrand::Rng;
use holdfast_barrier::snapshot::Snapshot;
use holdfast_barrier::snapshot::continuous::{Segment, fold_bundle};

const SEED: u64 = 0x486f_6c64;
const INPUTS: usize = 5_000;
const INPUT_BYTES_MAX: usize = 16 * 1024;
/// Bytes that end tokens, or are the limits of lengths.
const SPECIAL: &[u8] = b"\0\x01\x7f\x80\xff\n\r \"\\{}[]()|%/*#:,-=";

fn mutate(rng: &mut Rng, input: &mut Vec<u8>, other: &[u8]) {
    let start = rng.usize(..=input.len());
    let end = input.len().min(start + rng.usize(..16));
    let (end, new) = match rng.u8(..8) {
        0 => (end, Vec::new()),
        1 => (input.len(), Vec::new()),
        2 => (start, input[start..end].repeat(rng.usize(1..200))),
        3 => (start, rng.choice(SPECIAL).into_iter().copied().collect()),
        4 => (
            start,
            other[rng.usize(..other.len())..].iter().take(rng.usize(..64)).copied().collect(),
        ),
        5 => (input.len().min(start + 1), rng.choice(SPECIAL).into_iter().copied().collect()),
        _ => (input.len().min(start + 1), vec![rng.u8(..)]),
    };
    input.splice(start..end, new);
    input.truncate(INPUT_BYTES_MAX);
}

#[test]
fn mutated_samples_keep_the_invariants() {
    for target in &TARGETS {
        let samples = (target.samples)();
        let mut rng = Rng::with_seed(SEED);
        for number in 0..INPUTS {
            let mut input = samples[number % samples.len()].clone();
            let mutations = if number < samples.len() { 0 } else { rng.usize(1..4) };
            for _ in 0..mutations {
                let other = &samples[rng.usize(..samples.len())];
                mutate(&mut rng, &mut input, other);
            }
            let result = std::panic::catch_unwind(|| (target.run)(&input));
            assert!(result.is_ok(), "{} fails for b\"{}\"", target.name, input.escape_ascii());
        }
    }
}

#[test]
fn samples_of_policies_and_snapshots_are_valid() {
    for text in samples::POLICIES {
        holdfast_access::parse_policy(text).unwrap();
    }
    let archived = samples::segments();
    assert!(Segment::parse(&archived[0]).is_ok());
    assert!(fold_bundle(&archived[1][..], std::io::sink(), &|| unreachable!(), None).is_ok());
    for file in samples::snapshots() {
        assert!(Snapshot::check(&file[..]).is_ok());
    }
}

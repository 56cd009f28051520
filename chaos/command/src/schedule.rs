//! The schedule of faults. It depends only on scenario and seed.
//!
//! The leader is not known in advance, so each step carries the random number that selects its target later.

use crate::catalogue::Params;
use crate::human_duration::HumanDuration;
use crate::scenario::{Phase, Scenario, Target};
use holdfast_types::SplitMix64;

/// Maximum number of steps in a run.
const STEPS_MAX: usize = 100_000;

/// An independent generator for one part of a run, so that a change there does not affect the others.
fn generator(seed: u64, part: &str) -> SplitMix64 {
    let mix = |state: u64, byte| SplitMix64(state ^ u64::from(byte)).next_u64();
    SplitMix64(part.bytes().fold(seed, mix))
}

/// A scheduled fault.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    /// Start time after the warm-up.
    pub(crate) at: HumanDuration,
    /// Duration. The end of the run heals it at the latest.
    pub(crate) lasts: HumanDuration,
    /// Name in the catalogue.
    pub(crate) fault: String,
    pub(crate) target: Target,
    pub(crate) on_agent_node: bool,
    pub(crate) params: Params,
    /// Random number that selects the nodes if the target leaves a choice.
    pub(crate) pick: u64,
}

/// The schedule of a run.
pub(crate) fn schedule(scenario: &Scenario, seed: u64) -> Vec<Step> {
    let mut steps = Vec::new();
    let end = scenario.duration.as_millis();
    let cycle = scenario.cycle.map_or(u64::MAX, HumanDuration::as_millis);
    for (place, phase) in scenario.phases.iter().enumerate() {
        let mut rng = generator(seed, &format!("phase {place}"));
        let mut cycle_start = 0_u64;
        while cycle_start < end && steps.len() < STEPS_MAX {
            let until = end.min(cycle_start.saturating_add(cycle));
            add_steps(phase, cycle_start, until, &mut rng, &mut steps);
            cycle_start = cycle_start.saturating_add(cycle);
        }
    }
    // A stable sort: steps at the same time keep the order of the file.
    steps.sort_by_key(|step| step.at);
    steps
}

/// Adds the steps of one phase between two times.
fn add_steps(
    phase: &Phase,
    cycle_start: u64,
    until: u64,
    rng: &mut SplitMix64,
    steps: &mut Vec<Step>,
) {
    let every = phase.every.map(HumanDuration::as_millis);
    let times = every.map_or(1, |_| phase.repeat.unwrap_or(u32::MAX));
    for round in 0..times {
        let due = cycle_start + phase.at.as_millis() + u64::from(round) * every.unwrap_or(0);
        let at = due + rng.below(phase.jitter.as_millis() + 1);
        // Repetitions that cannot be healed in time are left out; the first one never is.
        let fits = due + phase.lasts.as_millis() <= until;
        if due >= until || (round > 0 && !fits) || steps.len() >= STEPS_MAX {
            return;
        }
        steps.push(Step {
            at: HumanDuration::millis(at),
            lasts: phase.lasts,
            fault: phase.fault.clone(),
            target: phase.target.clone(),
            on_agent_node: phase.on_agent_node,
            params: phase.params.clone(),
            pick: rng.next_u64(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KILLS: &str = "[[phase]]\nat = \"1s\"\nfor = \"2s\"\nevery = \"5s\"\nfault = \"kill\"\n";

    fn steps(phases: &str, seed: u64) -> Vec<Step> {
        let text = format!("name = \"x\"\nabout = \"x\"\nduration = \"20s\"\n{phases}");
        schedule(&Scenario::parse(&text).unwrap(), seed)
    }

    #[test]
    fn schedule_of_a_seed_is_stable() {
        let first = &steps(KILLS, 1)[0];
        let expected = (1099, 8_847_465_066_470_715_289);
        assert_eq!((first.at.as_millis(), first.pick), expected);
        assert_eq!(steps(KILLS, 7), steps(KILLS, 7));
        assert_ne!(steps(KILLS, 7), steps(KILLS, 8));
    }

    #[test]
    fn steps_are_ordered_and_end_with_the_duration() {
        assert_eq!(steps(KILLS, 3).len(), 4);
        assert!(steps(KILLS, 3).is_sorted_by_key(|step| step.at));
        let twice = KILLS.replace("every = \"5s\"", "every = \"5s\"\nrepeat = 2");
        assert_eq!(steps(&twice, 3).len(), 2);
        let once = KILLS.replace("every = \"5s\"", "");
        assert_eq!(steps(&once, 3).len(), 1);
        assert_eq!(steps(&format!("cycle = \"6s\"\n{once}"), 3).len(), 4);
    }
}

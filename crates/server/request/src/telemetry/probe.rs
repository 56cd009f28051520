//! The built-in probe: every minute, the leader writes, reads on every node, rotates and revokes a
//! test record. The metrics show the results.

use super::sheet::{Sheet, label};
use holdfast_barrier::{Barrier, ProbeStep, Probed};
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two probes.
const EVERY: Duration = Duration::from_secs(60);
/// How often to check whether this node leads.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Time from the start of a leadership to the first probe. Nodes may still be starting.
const FIRST_AFTER: Duration = Duration::from_secs(5);

/// The results of the last probe.
#[derive(Default)]
pub(crate) struct Probes(Mutex<Option<Last>>);

struct Last {
    /// Seconds since the Unix epoch.
    at_s: u64,
    results: Vec<Probed>,
}

const fn step_name(step: ProbeStep) -> &'static str {
    match step {
        ProbeStep::Write => "write",
        ProbeStep::Read => "read",
        ProbeStep::Rotate => "rotate",
        ProbeStep::Revoke => "revoke",
    }
}

impl Probes {
    /// Only the leader has results.
    pub(super) fn show(&self, sheet: &mut Sheet) {
        let last = self.0.lock();
        let results = || last.iter().flat_map(|last| &last.results);
        let labels = |probed: &Probed| {
            let mut labels = label("node", probed.node.0);
            labels.push(("step", step_name(probed.step).to_owned()));
            labels
        };
        sheet.numbers(
            "probe_success",
            "1 if this step of the last probe worked on the node",
            None,
            results().map(|one| (labels(one), u64::from(one.result.is_ok()))),
        );
        sheet.seconds(
            "probe_duration",
            "Duration of this step of the last probe",
            results().filter_map(|one| {
                let took = one.result.as_ref().ok()?;
                Some((labels(one), took.as_secs_f64()))
            }),
        );
        sheet.numbers(
            "probe_timestamp",
            "When the last probe ended, since the Unix epoch",
            Some(prometheus_client::registry::Unit::Seconds),
            last.iter().map(|last| (Vec::new(), last.at_s)),
        );
    }

    /// Probes the cluster every minute while `leads` returns true. Never returns.
    pub(crate) async fn run_probe(barrier: &Barrier, leads: impl Fn() -> bool + Send + Sync) {
        let own = barrier.memory::<Self>();
        let mut due: Option<Instant> = None;
        let mut failing = false;
        loop {
            sleep(CHECK_EVERY).await;
            if !leads() {
                (due, failing) = (None, false);
                *own.0.lock() = None;
                continue;
            }
            if Instant::now() < *due.get_or_insert_with(|| Instant::now() + FIRST_AFTER) {
                continue;
            }
            due = Some(Instant::now() + EVERY);
            let results = barrier.probe().await;
            let failed = results.iter().find_map(|one| {
                // The members' state shows which nodes are sealed, such as one that has just joined.
                let why = one.result.as_ref().err();
                let why = why.filter(|why| !why.contains("is sealed"))?;
                Some((one.node.0, step_name(one.step), why))
            });
            match failed {
                // Only when it begins, so that an outage does not fill the log.
                Some((node, step, error)) if !failing => {
                    tracing::warn!(node, step, error, "probe failed");
                }
                None if failing => tracing::info!("probe recovered"),
                _ => {}
            }
            failing = failed.is_some();
            let at_s = barrier.environment().wall_ms() / 1000;
            *own.0.lock() = Some(Last { at_s, results });
        }
    }
}

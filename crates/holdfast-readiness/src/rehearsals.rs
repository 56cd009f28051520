//! When failover and restore were last rehearsed. All findings are advice, so they do not change the exit code.

use crate::facts::{Facts, Part, seconds};
use crate::report::{Checked, Weight};
use serde_json::Value as Json;

/// Age after which a rehearsal is due again.
const DUE_DAYS: i64 = 90;
const WHY: &str = "a recovery that is not rehearsed may fail when it is needed";
/// What is rehearsed, and a plan for it.
const KINDS: [(&str, &str); 2] = [("failover", "leader-loss"), ("restore", "restore")];

/// The newest result of a kind, and the newest one that passed.
fn newest<'a>(facts: &'a Facts, kind: &str) -> Option<[Option<&'a Json>; 2]> {
    let all = facts.game_days.as_ref().ok()?["results"].as_array()?;
    let mut own = all.iter().filter(|one| one["rehearsed"] == kind);
    Some([
        own.clone().next(),
        own.find(|one| one["verdict"] == "passed"),
    ])
}

fn date(result: &Json) -> &str {
    let time = result["time"].as_str().unwrap_or_default();
    time.get(..10).unwrap_or(time)
}

pub(crate) fn last_passed(facts: &Facts) -> Vec<(&'static str, String)> {
    let last = |(kind, _)| Some((kind, date(newest(facts, kind)?[1]?).to_owned()));
    KINDS.into_iter().filter_map(last).collect()
}

pub(crate) fn game_days(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    if let Err(why) = &facts.game_days {
        let what = format!("The results of game days cannot be read: {why}");
        let fix = "Grant read on sys/gameday/results.";
        checked.add(Weight::Advice, what, WHY, fix);
    }
    let is_due = |one: &Json| seconds(&one["time"]) < Some(facts.now_s - DUE_DAYS * 86_400);
    for (kind, plan) in KINDS {
        let what = match newest(facts, kind) {
            Some([None, _]) => format!("A {kind} was never rehearsed"),
            Some([Some(last), passed]) if Some(last) != passed => {
                let has_failed = last["verdict"] == "failed";
                let ended = if has_failed {
                    "failed"
                } else {
                    "was inconclusive"
                };
                format!("The last {kind} rehearsal, on {}, {ended}", date(last))
            }
            Some([Some(last), _]) if is_due(last) => {
                format!("No {kind} was rehearsed in the last {DUE_DAYS} days")
            }
            _ => continue,
        };
        let fix = format!("holdfast gameday run {plan}");
        checked.add(Weight::Advice, what, WHY, fix);
    }
    Ok(checked)
}

//! When failover and restore were last rehearsed. All findings are advice, so they do not change the exit code.

use crate::facts::{Fact, Facts};
use crate::report::{Checked, Weight};
use holdfast_wire::RehearsalResult;

/// Age after which a rehearsal is due again.
const DUE_DAYS: i64 = 90;
const WHY: &str = "a recovery that is not rehearsed may fail when it is needed";
/// What is rehearsed, and a plan for it.
const KINDS: [(&str, &str); 2] = [("failover", "leader-loss"), ("restore", "restore")];

fn date(result: &RehearsalResult) -> &str {
    result.time.get(..10).unwrap_or(&result.time)
}

pub(crate) fn last_passed(facts: &Facts) -> Vec<(&'static str, String)> {
    let last = |(kind, _): (&'static str, _)| {
        let mut all = facts.game_days.as_ref().ok()?.results.iter();
        let passed = all.find(|one| one.rehearsed == kind && one.verdict == "passed")?;
        Some((kind, date(passed).to_owned()))
    };
    KINDS.into_iter().filter_map(last).collect()
}

pub(crate) fn game_days(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let Ok(all) = facts.game_days.as_ref().map_err(|why| checked.skip_harmless(why)) else {
        return Ok(());
    };
    for (kind, plan) in KINDS {
        let what = match all.results.iter().find(|one| one.rehearsed == kind) {
            None => format!("A {kind} was never rehearsed"),
            Some(last) if last.verdict != "passed" => {
                let ended = if last.verdict == "failed" { "failed" } else { "was inconclusive" };
                format!("The last {kind} rehearsal, on {}, {ended}", date(last))
            }
            Some(last) if facts.age_s(&last.time)? > DUE_DAYS * 86_400 => {
                format!("No {kind} was rehearsed in the last {DUE_DAYS} days")
            }
            Some(_) => continue,
        };
        let fix = format!("holdfast gameday run {plan}");
        checked.add(Weight::Advice, what, WHY, fix);
    }
    Ok(())
}

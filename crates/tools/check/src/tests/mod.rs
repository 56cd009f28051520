//! For each checker: correct histories pass, and its anomalies are found. The tests for Raft and linearizability are
//! next to their checkers.

use crate::fixtures::{Shape, correct, expect, history};
use crate::{CHECKERS, Claims, History, LivenessBounds, Ruling, judge_all, overall};

mod access;
mod health;
mod reads;
mod writes;

#[test]
fn correct_histories_pass_every_checker() {
    for seed in 0..60 {
        let shape = Shape { unknown: seed % 4 * 20, indexes: seed % 5 != 0, ..Shape::default() };
        let history = correct(shape, seed);
        let verdicts = judge_all(&history, &Claims::default(), LivenessBounds::default());
        for verdict in &verdicts {
            match verdict.checker.as_str() {
                // These histories have no writes after healing. `liveness` has its own tests.
                "liveness" => {}
                "durability" if seed % 5 == 0 => {
                    assert_eq!(verdict.ruling, Ruling::Inconclusive, "no indexes");
                }
                _ => expect(verdict, ""),
            }
        }
        let again = judge_all(&history, &Claims::default(), LivenessBounds::default());
        assert_eq!(verdicts, again, "verdicts are deterministic");
    }
}

#[test]
fn verdicts_follow_the_list_of_checkers() {
    let verdicts = judge_all(&History::default(), &Claims::default(), LivenessBounds::default());
    let names: Vec<&str> = verdicts.iter().map(|verdict| verdict.checker.as_str()).collect();
    let listed: Vec<&str> = CHECKERS.iter().map(|(name, _)| *name).collect();
    assert_eq!(names, listed[..names.len()]);
    assert_eq!(listed[names.len()..], ["canaries", "nonces"]);
    assert_eq!(overall(&verdicts), Ruling::Inconclusive, "an empty run does not pass");
    assert_eq!(overall(&[]), Ruling::Inconclusive);
}

#[test]
fn history_round_trips_through_ndjson() {
    let shape = Shape { unknown: 100, ..Shape::default() };
    let history = correct(shape, 4);
    let text = history.to_ndjson();
    assert_eq!(History::from_ndjson(&text).unwrap(), history);
    assert_eq!(History::from_ndjson("\n \n").unwrap(), History::default());
}

#[test]
fn parse_errors_name_line_and_field_but_not_content() {
    let good = history("1 put 7 =1 -> i5 v1").to_ndjson();
    let event = |kind, event| format!(r#"{{"kind":"{kind}","event":{event}}}"#);
    let log = r#"{"node":1,"purged":0,"committed":0,"records":[{"index":"hunter2"}]}"#;
    let operation =
        r#"{"id":1,"client":1,"node":1,"invoked_ns":1,"returned_ns":1,"action":{"hunter2":1}}"#;
    for (bad, expected) in [
        ("hunter2".to_owned(), "line 3: not an event"),
        (event("hunter2", "{}"), "line 3: field `kind`"),
        (event("run", r#"{"healed_ns":"hunter2"}"#), "`healed_ns`"),
        (event("run", r#"{"healed_ns":1}"#), "`ended_ns`"),
        (event("log", log), "`records[0].index`"),
        (event("operation", operation), "`action"),
    ] {
        let error = History::from_ndjson(&format!("{good}{bad}\n")).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.starts_with("line 3") && text.contains(expected), "{text}");
        assert!(!text.contains("hunter2"), "{text}");
    }
    assert_eq!(History::from_ndjson("{").unwrap_err().line, 1);
}

//! Searches of files that are rotated, damaged or out of order.

use super::*;
use crate::clock_steps::StepWatch;
use crate::lines::Stamp;
use serde_json::json;
use std::io::Write as _;
use std::time::UNIX_EPOCH;

fn query() -> Query {
    Query {
        since_ms: 0,
        until_ms: u64::MAX,
        path: String::new(),
        operation: String::new(),
        accessor: String::new(),
        retired_accessors: Vec::new(),
        entity_id: String::new(),
        request_id: String::new(),
        errors: false,
        limit: 100,
    }
}

/// A record of the request with the number `id`, sent at this second.
fn record(kind: &str, id: u64) -> Json {
    json!({
        "time": rfc3339(Date::from_unix_ms(id * 1_000)), "type": kind, "seq": 2 * id + u64::from(kind == "response"), "prev": "",
        "auth": { "accessor": "hash", "entity_id": format!("e{}", id % 2), "display_name": "ann" },
        "request": {
            "id": format!("r{id}"), "operation": "read", "path": format!("kv/{id}"),
            "namespace": { "path": "team/" }, "data": { "password": "hmac-sha256:canary" },
        },
    })
}

fn pair(id: u64) -> String {
    format!("{}\n{}\n", record("request", id), record("response", id))
}

fn search(text: &str, change: impl FnOnce(&mut Query)) -> Found {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.log");
    std::fs::write(&path, text).unwrap();
    let mut query = query();
    change(&mut query);
    Search::new(query).run(dir.path(), &path).unwrap()
}

fn ids(found: &Found) -> Vec<&str> {
    found.events.iter().map(|event| &*event.id).collect()
}

#[test]
fn copy_is_found_by_both_of_its_paths() {
    let mut copy = record("response", 1);
    copy["request"]["path"] = json!("sys/kv/copy");
    copy["request"]["data"] = json!({ "from": "kv/a/b", "to": "/other/c" });
    let paths = |wanted: &str| -> Vec<String> {
        let text = format!("{copy}\n");
        let found = search(&text, |query| wanted.clone_into(&mut query.path));
        found.events.into_iter().map(|event| event.path).collect()
    };
    for wanted in ["team/kv/data/a/", "team/other/c", "team/sys/kv"] {
        let expected = ["team/sys/kv/copy team/kv/a/b -> team/other/c"];
        assert_eq!(paths(wanted), expected, "{wanted}");
    }
    assert!(paths("team/kv/data/c").is_empty() && paths("kv/a").is_empty());
}

#[test]
fn filters_select_requests_newest_first() {
    let mut refused = record("response", 9);
    refused["error"] = json!("permission denied");
    let ecs = json!({ "time": rfc3339(Date::from_unix_ms(10_000)), "seq": 20, "error": { "message": "x" }, "holdfast": record("response", 10) });
    let text = format!("{}{refused}\n{ecs}\n", (1..9).map(pair).collect::<String>());
    type Change<'a> = &'a dyn Fn(&mut Query);
    let cases: [(Change<'_>, &[&str]); 7] = [
        (&|query| query.since_ms = 8_000, &["r10", "r9", "r8"]),
        (&|query| query.until_ms = 2_000, &["r2", "r1"]),
        (&|query| "team/kv/1".clone_into(&mut query.path), &["r10", "r1"]),
        (&|query| "delete".clone_into(&mut query.operation), &[]),
        (&|query| "e1".clone_into(&mut query.entity_id), &["r9", "r7", "r5", "r3", "r1"]),
        (&|query| "r4".clone_into(&mut query.request_id), &["r4"]),
        (&|query| query.errors = true, &["r9"]),
    ];
    for (change, expected) in cases {
        let found = search(&text, change);
        assert_eq!(ids(&found), expected);
        assert_eq!(found.stopped_ms, None);
        let shown = serde_json::to_string(&found).unwrap();
        assert!(!shown.contains("canary"), "{shown}");
    }
}

#[test]
fn incomplete_results_say_so() {
    let text = (1..=9).map(pair).collect::<String>();
    let found = search(&text, |query| query.limit = 3);
    assert_eq!((ids(&found), found.stopped_ms), (vec!["r9", "r8", "r7"], Some(7_000)));
    // The first line has the number 2, so there was one before it.
    let all = search(&text, |_| {});
    assert_eq!(all.gaps, ["this node has no records from before 1970-01-01T00:00:01Z"]);
    assert!(search(&text, |query| query.since_ms = 5_000).gaps.is_empty());
    let damaged = search(&format!("{text}{{]\n{{\"half"), |query| query.since_ms = 5_000);
    assert_eq!(damaged.gaps, ["1 lines are damaged"]);
    let removed = search(&text.replace(&pair(7), ""), |query| query.since_ms = 5_000);
    assert_eq!(removed.gaps, ["2 records are missing"]);
}

#[test]
fn file_that_seems_older_than_its_records_is_searched() {
    let found = search(&pair(9_000_000_000), |query| query.since_ms = 8_000_000_000_000);
    assert_eq!(found.events.len(), 1);
}

#[test]
fn slow_read_does_not_end_the_search() {
    let mut slow = record("request", 9);
    slow["time"] = record("request", 1)["time"].take();
    let text = format!("{}{slow}\n{}\n", pair(8), record("response", 9));
    assert_eq!(ids(&search(&text, |query| query.since_ms = 5_000)), ["r9", "r8"]);
}

#[test]
fn records_are_found_on_all_sides_of_clock_steps() {
    // The clock is right, behind, right, ahead and right again.
    let runs = [5_000..6_500, 100..1_600, 6_500..6_510, 90_000..91_500, 6_400..9_000];
    let seconds: Vec<u64> = runs.into_iter().flatten().collect();
    for per_file in [10_000, 1_500, 2_000] {
        let dir = tempfile::tempdir().unwrap();
        let (path, mut seq) = (dir.path().join("audit.log"), 0);
        for (number, part) in seconds.chunks(per_file).enumerate() {
            if number > 0 {
                std::fs::rename(&path, dir.path().join(format!("audit.log.{number}"))).unwrap();
            }
            // The node restarts with each file.
            let (mut file, mut watch) = (File::create(&path).unwrap(), StepWatch::default());
            for second in part {
                seq += 1;
                watch.observe(dir.path(), &path, Stamp { seq, time_ms: second * 1_000 }).unwrap();
                let mut line = record("response", *second);
                (line["seq"], line["prev"]) = (seq.into(), "0".repeat(400).into());
                file.write_all(format!("{line}\n").as_bytes()).unwrap();
            }
            file.set_modified(UNIX_EPOCH + Duration::from_secs(part[part.len() - 1])).unwrap();
        }
        for since in [200, 1_590, 5_100, 6_490, 8_990, 90_700, 91_490] {
            let query =
                Query { since_ms: since * 1_000, until_ms: (since + 30) * 1_000, ..query() };
            let found = Search::new(query).run(dir.path(), &path).unwrap();
            let expected = seconds.iter().filter(|second| (since..=since + 30).contains(second));
            assert_eq!(
                (found.events.len(), found.gaps),
                (expected.count(), vec![]),
                "{since} of {per_file}"
            );
        }
        std::fs::write(dir.path().join(".clock-steps"), "7").unwrap();
        let found = Search::new(query()).run(dir.path(), &path).unwrap();
        assert!(found.gaps[0].contains("line 1 of .clock-steps"));
    }
}

#[test]
fn interrupted_request_is_found() {
    let text = format!("{}\n{}\n{}", record("request", 1), record("request", 90), pair(100));
    let found = search(&text, |query| query.until_ms = 100_000);
    assert_eq!(ids(&found), ["r100", "r1"]);
    assert_eq!(found.events[1].error, "no response");
}

#[tokio::test]
async fn number_of_searches_is_limited() {
    let dir = tempfile::tempdir().unwrap();
    let devices = Devices::new(Some(dir.path().to_owned()));
    let device = Entry {
        path: "file".to_owned(),
        kind: "file".to_owned(),
        description: String::new(),
        options: vec![("file_path".to_owned(), "audit.log".to_owned())],
        accessor: String::new(),
        required: true,
    };
    let others: Vec<_> = (0..AT_ONCE_MAX).map(|_| devices.searches().try_acquire_owned()).collect();
    let refused = devices.search(&device, true, query()).await;
    assert_eq!(refused, Err(SearchError::Busy));
    drop(others);
    let found = devices.search(&device, true, query()).await.unwrap();
    assert_eq!(found.gaps, ["this node has no audit file"]);
    let found = devices.search(&device, false, query()).await.unwrap();
    assert!(found.gaps.is_empty(), "it has recorded nothing yet");
}

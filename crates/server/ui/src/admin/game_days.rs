//! The results of game days.

use super::state::require_root_namespace;
use crate::api::{Client, Failure};
use crate::browser::Browser;
use crate::kit::{Command, List, Page, Row};
use crate::reply::Reply;
use crate::text::{When, elements, plain};
use serde_json::Value as Json;

pub(super) async fn answer(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    let found = client.read("sys/gameday/results").await?;
    let rows = elements(&found["results"]).iter().map(row);
    Page::new("Game days")
        .with(&List::new("Results", "No game day is recorded yet.").rows(rows))
        .with(&Command::new("", "read sys/gameday/results"))
        .show(browser)
}

fn row(result: &Json) -> Row {
    let text = |name: &str| plain(&result[name]);
    let measured = |label, name: &str| Some(format!("{label} {} ms. ", result[name].as_u64()?));
    let times = [measured("RTO", "rto_ms"), measured("RPO", "rpo_ms")];
    let times: String = times.into_iter().flatten().collect();
    let [verdict, operator, hash] = ["verdict", "operator", "report_sha256"].map(text);
    let tone = match verdict.as_str() {
        "passed" => "good",
        "failed" => "bad",
        _ => "warn",
    };
    Row::new(&text("plan"), "")
        .note(&format!("{times}Run by {operator}. Report SHA-256: {hash}"))
        .tag(tone, &verdict)
        .when("Recorded", When::parse(&text("time")))
}

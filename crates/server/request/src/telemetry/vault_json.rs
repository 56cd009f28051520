//! The metrics of [`vault`] in Vault's JSON format, which Telegraf reads. Counters and samples cover the last ten seconds.

use super::{Sources, vault};
use holdfast_contract::Reply;
use holdfast_core::request::Request;
use holdfast_core::vault_metrics::{Aggregate, VaultMetrics, WINDOW};
use holdfast_types::{Date, rfc3339};
use serde_json::{Value as Json, json};

/// Scrapers that send no `Accept`, or several types, have always got text.
pub(super) fn is_wanted(request: &Request) -> bool {
    let accept = request
        .client
        .headers
        .get("accept")
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let kind = accept.split(';').next().unwrap_or_default().trim();
    kind.eq_ignore_ascii_case("application/json")
        && !accept.contains(',')
        && !request.query.iter().any(|(name, value)| name == "format" && value == "prometheus")
}

pub(super) fn scrape(sources: &Sources<'_>) -> Reply {
    let gauges = vault::gauges(sources).into_iter().map(|((name, labels), value)| {
        json!({ "Name": format!("vault.{name}"), "Value": value, "Labels": labels })
    });
    let (mut counters, mut samples) = (Vec::new(), Vec::new());
    if let Some(own) = &sources.core.metrics.vault {
        let counts = counts(sources, own).into_iter();
        counters.extend(
            counts.filter_map(|(name, count)| sampled(name, Aggregate::repeated(1.0, count))),
        );
        let summaries = vault::summaries(own).into_iter();
        samples.extend(
            summaries.filter_map(|(name, summary)| sampled(name, summary.lock().aggregate())),
        );
    }
    let now = Date::from_unix_ms(sources.core.barrier.environment().wall_ms());
    let now = rfc3339(now.truncated()).replace('T', " ");
    Reply::bare(json!({
        "Timestamp": now.replace('Z', " +0000 UTC"),
        "Gauges": gauges.collect::<Vec<_>>(),
        "Points": [],
        "Counters": counters,
        "Samples": samples,
    }))
}

fn counts(sources: &Sources<'_>, own: &VaultMetrics) -> [(&'static str, u64); 4] {
    let now = sources.core.barrier.cache_counts();
    let before = own.cache_counts.lock().front().map_or(now, |(_, counts)| *counts);
    let failures =
        [&own.audit_requests, &own.audit_responses].map(|it| it.lock().aggregate().failures);
    [
        ("audit.log_request_failure", failures[0]),
        ("audit.log_response_failure", failures[1]),
        ("cache.hit", now.0.saturating_sub(before.0)),
        ("cache.miss", now.1.saturating_sub(before.1)),
    ]
}

/// Vault leaves out what was not observed.
fn sampled(name: &str, seen: Aggregate) -> Option<Json> {
    let count = Some(seen.count as f64).filter(|count| *count > 0.0)?;
    let mean = seen.sum / count;
    let variance = mean.mul_add(-seen.sum, seen.sum_of_squares) / (count - 1.0).max(1.0);
    Some(json!({
        "Name": format!("vault.{name}"),
        "Count": seen.count,
        "Rate": seen.sum / WINDOW.as_secs_f64(),
        "Sum": seen.sum,
        "Min": seen.min,
        "Max": seen.max,
        "Mean": mean,
        "Stddev": variance.max(0.0).sqrt(),
        "Labels": {},
    }))
}

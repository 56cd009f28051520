//! `metrics.md`, from a scrape. A scrape has no labels for a metric without samples, so the page
//! lists the labels by hand, and the samples that exist are checked against that list.

use super::node;
use super::page::{self, cell, code_list, code_spans};
use std::collections::{BTreeMap, BTreeSet};

#[tokio::test]
async fn metrics_reference_is_current() {
    let scrape = node::read("sys/metrics").await;
    let written = page::read("metrics.md");
    let mut labels: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for row in page::section(&written, "Labels").lines() {
        if let [_, label, metrics, ..] = row.split('|').collect::<Vec<_>>()[..] {
            for metric in code_spans(metrics) {
                labels.entry(metric).or_default().extend(code_spans(label));
            }
        }
    }
    let mut rows = BTreeSet::new();
    for family in scrape["text"].as_str().unwrap().split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
        let name = format!("{name}{}", if kind == "counter" { "_total" } else { "" });
        let listed = labels.remove(&*name).unwrap_or_default();
        for sample in lines.filter(|line| !line.starts_with('#')) {
            let pairs = sample.split(['{', ',']);
            let found: BTreeSet<&str> = pairs
                .filter_map(|pair| Some(pair.split_once('=')?.0))
                .filter(|label| *label != "le")
                .collect();
            assert_eq!(listed, found, "the labels of {name} in metrics.md");
        }
        let (listed, help) = (code_list(listed), cell(help));
        rows.insert(format!("`{name}` | {kind} | {listed} | {help}"));
    }
    assert!(labels.is_empty(), "unknown metrics: {labels:?}");
    let table = page::table("Name | Type | Labels | Description", rows);
    page::fill("metrics.md", |_| format!("\n{table}"));
}

//! The report in SARIF 2.1.0, which CI systems show beside the code.

use crate::report::Finding;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

const PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// The findings as SARIF.
#[must_use]
pub fn sarif(findings: &[Finding], version: &str) -> Json {
    let rules: BTreeMap<&str, &str> =
        findings.iter().map(|finding| (finding.rule, finding.description)).collect();
    let rule = |(id, text): (&str, &str)| json!({ "id": id, "shortDescription": { "text": text } });
    let rules: Vec<Json> = rules.into_iter().map(rule).collect();
    let results: Vec<Json> = findings.iter().map(result).collect();
    json!({
        "$schema": "https://json.schemastore.org/sarif-2.1.0.json",
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": { "name": "holdfast scan", "version": version, "rules": rules } },
            "results": results,
        }],
    })
}

fn result(finding: &Finding) -> Json {
    let mut text = format!("{}: {}", finding.description, finding.value);
    if let Some(commit) = &finding.place.commit {
        text.push_str(&format!(", added in commit {commit}"));
    }
    for secret in &finding.secrets {
        text.push_str(&format!(". It is {} in {}", secret.key, secret.path));
    }
    let file = utf8_percent_encode(&finding.place.file, PATH).to_string();
    json!({
        "ruleId": finding.rule,
        "level": "error",
        "message": { "text": text },
        "locations": [{ "physicalLocation": {
            "artifactLocation": { "uri": file },
            "region": { "startLine": finding.line },
        }}],
        "partialFingerprints": { "holdfast/v1": finding.fingerprint },
    })
}

//! Tests of the rules and of blocks.

use super::*;
use crate::checks::checksum;
use std::collections::BTreeSet;

/// Digits that look random. Secrets are put together here, so that no scanner reports this file.
const RANDOM: &str = "Zk3vQ9xTLm2wRt8yPqH7nB4cJd6FgA5sUe1XoKi0VbYrMzWpNhCaGlSfDtEuIjO";

fn part(length: usize) -> String {
    RANDOM.chars().cycle().take(length).collect()
}

fn hex(length: usize) -> String {
    "9f86d081884c7d659a2feaa0c55ad015".chars().cycle().take(length).collect()
}

fn upper(length: usize) -> String {
    "K7WQ2ZT5XMB3VNHR4PLC6YDGJ".chars().cycle().take(length).collect()
}

/// A secret for each rule. The rule finds what follows the bar.
fn examples() -> Vec<(&'static str, String)> {
    let github = part(30);
    let github_check = String::from_utf8(checksum(github.as_bytes()).to_vec()).unwrap();
    let holdfast = format!("hfs.{}", part(43));
    let holdfast_check = String::from_utf8(checksum(holdfast.as_bytes()).to_vec()).unwrap();
    vec![
        ("holdfast-token", format!("{holdfast}{holdfast_check}")),
        ("holdfast-batch-token", format!("hfb.{}", part(80))),
        ("vault-token", format!("hvs.{}", part(90))),
        ("vault-token-legacy", format!("s.{}", part(24))),
        ("vault-token-legacy", format!("b.AAAA{}", part(44))),
        ("doppler-token", format!("dp.pt.{}", part(43))),
        ("1password-token", format!("ops_eyJ{}", part(250))),
        ("private-key", format!("-----BEGIN RSA PRIVATE KEY-----\n{}\n{}\n", part(64), part(64))),
        ("age-key", format!("AGE-SECRET-KEY-1{}", upper(58))),
        ("aws-access-key", format!("AKIA{}", upper(16))),
        ("aws-secret-key", format!("aws_secret_access_key = |{}", part(40))),
        ("google-api-key", format!("AIza{}", part(35))),
        ("google-oauth-secret", format!("GOCSPX-{}", part(28))),
        ("google-oauth-token", format!("ya29.{}", part(100))),
        ("azure-client-secret", format!("abc8Q~{}", part(34))),
        ("azure-storage-key", format!("AccountKey=|{}==", part(86))),
        ("azure-shared-key", format!("SharedAccessKey=|{}=", part(43))),
        ("digitalocean-token", format!("dop_v1_{}", hex(64))),
        ("terraform-token", format!("{}.atlasv1.{}", part(14), part(67))),
        ("tailscale-key", format!("tskey-auth-{}-{}", part(12), part(32))),
        ("databricks-token", format!("dapi{}", hex(32))),
        ("planetscale-token", format!("pscale_pw_{}", part(43))),
        ("github-token", format!("ghp_{github}{github_check}")),
        ("github-fine-grained-token", format!("github_pat_{}_{}", part(22), part(59))),
        ("gitlab-token", format!("glpat-{}", part(20))),
        ("npm-token", format!("npm_{}", part(36))),
        ("pypi-token", format!("pypi-AgE{}", part(150))),
        ("rubygems-token", format!("rubygems_{}", hex(48))),
        ("nuget-key", format!("oy2{}", part(43).to_lowercase())),
        ("docker-token", format!("dckr_pat_{}", part(27))),
        ("atlassian-token", format!("ATATT3{}", part(180))),
        ("postman-key", format!("PMAK-{}-{}", hex(24), hex(34))),
        ("slack-token", format!("xoxb-123456789012-{}", part(24))),
        ("slack-app-token", format!("xapp-1-A0123456789-123456789012-{}", hex(64))),
        (
            "slack-webhook",
            format!("https://|hooks.slack.com/services/T0{}/B0{}/{}", upper(8), upper(8), part(24)),
        ),
        ("stripe-key", format!("sk_live_{}", part(24))),
        ("stripe-webhook-secret", format!("whsec_{}", part(32))),
        ("sendgrid-key", format!("SG.{}.{}", part(22), part(43))),
        ("mailgun-key", format!("key-{}", hex(32))),
        ("shopify-token", format!("shpat_{}", hex(32))),
        ("new-relic-key", format!("NRAK-{}", upper(27))),
        ("grafana-token", format!("glsa_{}_{}", part(32), hex(8))),
        ("grafana-cloud-token", format!("glc_eyJ{}", part(100))),
        ("linear-key", format!("lin_api_{}", part(40))),
        ("openai-key", format!("sk-proj-{}T3BlbkFJ{}", part(40), part(40))),
        ("anthropic-key", format!("sk-ant-api03-{}", part(95))),
        ("hugging-face-token", format!("hf_{}", part(34))),
        ("jwt", format!("eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.{}", part(43))),
        ("url-password", "postgres://app:|hunter2@db:5432/app".to_owned()),
        ("authorization-header", format!("Authorization: Bearer |{}", part(30))),
        ("assigned-secret", format!("DB_PASSWORD=|{}", part(18))),
    ]
}

fn names(text: &[u8]) -> Vec<&'static str> {
    Scanner::new(None).find(text).iter().filter_map(|hit| Some(hit.kind.rule()?.name)).collect()
}

#[test]
fn each_rule_finds_its_format() {
    let scanner = Scanner::new(None);
    let examples = examples();
    let tested: BTreeSet<&str> = examples.iter().map(|(name, _)| *name).collect();
    let all: BTreeSet<&str> = RULES.iter().map(|rule| rule.name).collect();
    assert_eq!(tested, all);
    for (name, example) in examples {
        let start = example.find('|').unwrap_or(0);
        let text = format!("x: <{}>\n", example.replace('|', ""));
        let hits = scanner.find(text.as_bytes());
        let rules: Vec<&str> = hits.iter().filter_map(|hit| Some(hit.kind.rule()?.name)).collect();
        assert_eq!(rules, [name], "{text}");
        assert_eq!(hits[0].range.start, start + 4, "{text}");
    }
}

#[test]
fn code_and_documentation_are_no_secrets() {
    let text = r#"
        password = get_password(config)
        let token: String = settings.token.clone();
        "password": "${DB_PASSWORD}", 'api_key' => 'your_api_key_goes_here1',
        url = "postgres://user:password@localhost/db"
        url = "postgres://{user}:{password}@localhost/db"
        AKIAIOSFODNN7EXAMPLE risk-assessment-for-the-next-quarter
        secret_name: projects/123/secrets/app-db-password-2
        token_url: https://login.example.com/oauth2/v2.0/token
        -----BEGIN PRIVATE KEY-----
        ...
        -----END PRIVATE KEY-----
    "#;
    assert_eq!(names(text.as_bytes()), [""; 0]);
}

#[test]
fn comment_allows_a_line() {
    let secret = format!("api_key = \"{}\"", part(18));
    let text = format!("{secret} # holdfast-scan:allow\n{secret}\n");
    assert_eq!(lines(text.as_bytes()), [2]);
    assert_eq!(lines(text.replace('\n', "\r").as_bytes()).len(), 1);
}

fn lines(text: &[u8]) -> Vec<u64> {
    let mut lines = Vec::new();
    let scanned = Scanner::new(None).scan(text, u64::MAX, &mut |found| lines.push(found.line));
    assert!(scanned.unwrap());
    lines
}

#[test]
fn secrets_at_the_edge_of_blocks_are_found_once() {
    let secret = format!("\napi_key = \"{}\"\n", part(18));
    for edge in [BLOCK_BYTES - SECRET_BYTES_MAX, BLOCK_BYTES] {
        for before in [0, 1, 12, 13, 25, 31, 40] {
            let mut text = vec![b'.'; edge - before];
            text.extend_from_slice(secret.as_bytes());
            text.resize(3 * BLOCK_BYTES, b'.');
            text.extend_from_slice(secret.as_bytes());
            assert_eq!(lines(&text), [2, 4], "{before} bytes before {edge}");
        }
    }
}

#[test]
fn limit_of_bytes_is_reported() {
    let scan = |limit| Scanner::new(None).scan(&[b'.'; 100][..], limit, &mut |_| ()).unwrap();
    assert!(scan(100) && scan(101) && !scan(99));
}

#[test]
fn long_line_full_of_keywords_is_scanned_in_time() {
    let started = std::time::Instant::now();
    for text in ["password=token=secret=eyJ://", "xoxb-example-"] {
        assert_eq!(lines(text.repeat(200_000).as_bytes()), [0; 0]);
    }
    assert!(started.elapsed().as_secs() < 60);
}

//! Stores one of everything in a cluster, and checks that another version reads it as the first did.
//!
//! Each line of `everything.txt` is `OPTION… METHOD PATH [BODY]`, with variables as `${name}`, or as
//! `${name:json}` inside a string that contains JSON. The options:
//!
//! - `?`: the request is a check, and is sent after all others. `!`: a GET of its path is a check.
//! - `-member`: a check ignores members with this name.
//! - `name=/pointer`: sets a variable from the response.
//! - `as:TOKEN`, `in:NAMESPACE`; `since:FORMAT` leaves the line out for older formats.

use holdfast_databases::DatabaseServer;
use holdfast_tests::Http;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The ends of places at which an earlier release answered wrongly, each with how the right value
/// begins. `CHANGELOG.md` lists each.
const CORRECTED: [(&str, &str); 11] = [
    ("identity/oidc/provider/main.data.issuer", "\"http"),
    (".mount_type", "\"\""),
    ("cubbyhole/.local", "true"),
    ("sys/.seal_wrap", "true"),
    ("sys/namespaces.data.key_info.inner/.path", "\"team/inner/"),
    // The `token_` fields have the values.
    ("auth/token/roles/job.data.period", "0"),
    ("auth/token/roles/job.data.explicit_max_ttl", "0"),
    // Defaults.
    ("auth/token/roles/job.data.token_type", "\"default-service"),
    ("ssh/roles/dev.data.algorithm_signer", "\"default"),
    ("aws/config/root.data.username_template", "\"{{ if"),
    ("azure/config.data.root_password_ttl", "15768000"),
];

/// A request, and what the version that stored the data answered.
#[derive(Serialize, Deserialize)]
pub(crate) struct Check {
    pub(crate) request: String,
    answer: Value,
}

struct Step<'a> {
    options: Vec<&'a str>,
    method: &'a str,
    path: &'a str,
    body: Option<Value>,
}

impl<'a> Step<'a> {
    fn parse(line: &'a str) -> Self {
        let (head, body) = line.split_at(line.find(" {").unwrap_or(line.len()));
        let mut options: Vec<&str> = head.split_whitespace().collect();
        Self {
            path: options.pop().expect("a path"),
            method: options.pop().expect("a method"),
            body: (!body.is_empty()).then(|| serde_json::from_str(body).expect("a JSON body")),
            options,
        }
    }

    async fn send(&self, root: &Http) -> Value {
        let mut http = root.clone();
        for option in &self.options {
            match option.split_once(':') {
                Some(("as", token)) => http = http.with_token(token),
                Some(("in", namespace)) => http = http.with_header("X-Vault-Namespace", namespace),
                _ => {}
            }
        }
        let answer = http.send(self.method, self.path, self.body.clone()).await;
        assert!(answer.status.is_success(), "{}: {}", self.path, answer.text);
        answer.body
    }
}

/// The text as it stands between the quotes of a JSON string.
fn escaped(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// Stores everything that a format has. Returns the requests of the checks.
pub(crate) async fn write(root: &Http, postgres: &DatabaseServer, format: u32) -> Vec<String> {
    let created = postgres.sql("admin", "canary-admin", "CREATE ROLE static LOGIN");
    created.expect("a user for the static role");
    let mut variables = vec![
        ("postgres".to_owned(), postgres.port.to_string()),
        ("long".to_owned(), "876000h".to_owned()),
    ];
    let mut checks = Vec::new();
    let lines = include_str!("everything.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let line = variables.iter().fold(line.to_owned(), |line, (name, value)| {
            line.replace(&format!("${{{name}}}"), &escaped(value))
                .replace(&format!("${{{name}:json}}"), &escaped(&escaped(value)))
        });
        let step = Step::parse(&line);
        let since = step.options.iter().find_map(|one| one.strip_prefix("since:"));
        if since.is_some_and(|since| since.parse::<u32>().expect("a format") > format) {
            continue;
        }
        if step.options.contains(&"?") {
            checks.push(line);
            continue;
        }
        let answer = step.send(root).await;
        for (name, pointer) in step.options.iter().filter_map(|one| one.split_once('=')) {
            let value = answer.pointer(pointer).and_then(Value::as_str);
            variables.push((name.to_owned(), value.expect(pointer).to_owned()));
        }
        if step.options.contains(&"!") {
            checks.push(format!("{} GET {}", step.options.join(" "), step.path));
        }
    }
    checks
}

/// Sends the requests of checks, and keeps the answers.
pub(crate) async fn record(root: &Http, requests: Vec<String>) -> Vec<Check> {
    let mut checks = Vec::new();
    for request in requests {
        let step = Step::parse(&request);
        let mut answer = step.send(root).await;
        let ignored = step.options.iter().filter_map(|one| one.strip_prefix('-'));
        remove(&mut answer, &ignored.chain(["request_id"]).collect::<Vec<_>>());
        checks.push(Check { request, answer });
    }
    checks
}

/// Removes these members, and those without a value.
fn remove(value: &mut Value, names: &[&str]) {
    if let Value::Object(members) = value {
        members.retain(|name, member| !member.is_null() && !names.contains(&name.as_str()));
        members.values_mut().for_each(|member| remove(member, names));
    }
}

/// Sends the requests again. The answers may have further members.
pub(crate) async fn verify(root: &Http, checks: &[Check]) {
    let mut differences = Vec::new();
    for check in checks {
        let step = Step::parse(&check.request);
        let answer = step.send(root).await;
        compare(step.path, &check.answer, &answer, &mut differences);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Whether a token's `expire_time` has moved from its end to its last valid millisecond.
pub(crate) fn is_last_valid_moment(at: &str, then: &Value, now: &Value) -> bool {
    let parts = |time: &Value| {
        let (minute, seconds) = time.as_str()?.strip_suffix('Z')?.rsplit_once(':')?;
        Some((minute.to_owned(), seconds.parse::<f64>().ok()?))
    };
    let times = parts(then).zip(parts(now));
    at.ends_with("expire_time")
        && times.is_some_and(|(then, now)| then.0 == now.0 && (then.1 - now.1 - 0.001).abs() < 1e-6)
}

/// Whether a value has only taken the form that it has in Vault, names this version, or is in [`CORRECTED`].
fn is_corrected(at: &str, then: &Value, now: &Value) -> bool {
    let is_listed =
        |(end, right): &(&str, &str)| at.ends_with(end) && now.to_string().starts_with(right);
    match then {
        _ if at.ends_with(".running_plugin_version") && then.to_string().contains("builtin") => {
            *now == concat!("v", env!("CARGO_PKG_VERSION"), "+builtin.holdfast")
        }
        Value::Array(items) if items.is_empty() => now.is_null(),
        Value::String(pem) if pem.ends_with("-----") => *now == format!("{pem}\n"),
        _ => CORRECTED.iter().any(is_listed) || is_last_valid_moment(at, then, now),
    }
}

fn compare(at: &str, then: &Value, now: &Value, differences: &mut Vec<String>) {
    match then {
        Value::Object(members) => {
            for (name, member) in members {
                compare(&format!("{at}.{name}"), member, &now[name], differences);
            }
        }
        Value::Array(items) if now.as_array().map(Vec::len) == Some(items.len()) => {
            for (index, item) in items.iter().enumerate() {
                compare(&format!("{at}.{index}"), item, &now[index], differences);
            }
        }
        _ if then == now || is_corrected(at, then, now) => {}
        _ => differences.push(format!("{at} was {then}, and is {now}")),
    }
}

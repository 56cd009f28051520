//! `holdfast policy test --replay`: which requests of an audit log a changed policy would deny.

use super::files::{as_error, found, now_ms, stored};
use super::log::{AuditLog, Requested};
use crate::cli::EXIT_INCOMPLETE;
use crate::failure::{Failure, cannot};
use crate::session::Session;
use holdfast_access::{Acl, Policy, parse_policy};
use holdfast_contract::Identity;
use holdfast_types::CanonPath;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// Maximum number of distinct requests reported, and of callers tracked, per policy replay.
const DIFFERENT_MAX: usize = 100_000;
/// Maximum number of requests that a policy replay prints as a table.
const ROWS_MAX: usize = 100;

/// The policies before and after the change.
struct Policies {
    before: BTreeMap<String, Arc<Policy>>,
    changed: (String, Arc<Policy>),
    now_ms: u64,
    /// Rights before and after, by policies and entity.
    callers: BTreeMap<(Vec<String>, String), (Acl, Acl)>,
}

/// Requests by operation, path and policies, with their number.
type Denied = BTreeMap<(String, String, Vec<String>), u64>;

/// Reads an audit log and prints the requests that a new text of a policy would deny. Limits on parameters are ignored,
/// because audit logs contain only hashes of them.
pub(super) async fn replay(
    session: &Session,
    log: &Path,
    name: &str,
    text: &str,
) -> Result<(), Failure> {
    let mut before = BTreeMap::new();
    for (name, (text, _)) in stored(session).await.map_err(as_error)? {
        let policy =
            parse_policy(&text).map_err(|why| Failure::local(format!("policy {name}: {why}")))?;
        before.insert(name, Arc::new(policy));
    }
    let changed = parse_policy(text).map_err(|why| Failure::local(why.to_string()))?;
    let mut policies = Policies {
        before,
        changed: (name.to_owned(), Arc::new(changed)),
        now_ms: now_ms(),
        callers: BTreeMap::new(),
    };
    let name = log.display().to_string();
    let examined = policies.examine(AuditLog::open(log)?);
    let (read, denied, unreadable) = examined.map_err(cannot("read", log))?;
    print(session, read, &denied)?;
    if let Some(line) = unreadable {
        let text = format!(
            "{name}: line {line} is the first that is not JSON in UTF-8; such lines are left out"
        );
        let code = if denied.is_empty() { EXIT_INCOMPLETE } else { found().code };
        return Err(Failure::new(code, text));
    }
    if denied.is_empty() { Ok(()) } else { Err(found()) }
}

impl Policies {
    /// The number of requests in a log, those that were allowed before and are denied after the change, and the
    /// number of the first line that cannot be read.
    fn examine(&mut self, mut log: AuditLog) -> std::io::Result<(u64, Denied, Option<u64>)> {
        let (mut requests, mut denied) = (0, Denied::new());
        while let Some(record) = log.read()? {
            let (Some(auth), Some(request)) = (record.auth, record.request) else {
                continue;
            };
            if record.kind == "response" {
                continue;
            }
            requests += 1;
            let policies = auth.policies.unwrap_or_default();
            if policies.contains(&self.changed.0)
                && self.loses(&policies, &auth.entity_id, &request)
                && denied.len() < DIFFERENT_MAX
            {
                let key = (request.operation, request.path, policies);
                *denied.entry(key).or_default() += 1;
            }
        }
        Ok((requests, denied, log.first_damaged))
    }

    /// Whether the change takes away a capability that the request may need.
    fn loses(&mut self, policies: &[String], entity: &str, request: &Requested) -> bool {
        let needed: &[&str] = match request.operation.as_str() {
            // Not every log distinguishes them.
            "create" | "update" => &["create", "update"],
            "read" => &["read"],
            "delete" => &["delete"],
            "patch" => &["patch"],
            "list" => &["list"],
            "scan" => &["scan"],
            _ => return false,
        };
        let Ok(mut path) = CanonPath::parse(&request.path) else {
            return false;
        };
        if matches!(needed, ["list" | "scan"]) {
            path = path.into_directory();
        }
        let key = (policies.to_vec(), entity.to_owned());
        if !self.callers.contains_key(&key) && self.callers.len() == DIFFERENT_MAX {
            self.callers.clear();
        }
        let (before, after) = match self.callers.entry(key) {
            std::collections::btree_map::Entry::Occupied(known) => known.into_mut(),
            std::collections::btree_map::Entry::Vacant(new) => {
                let acl = |changed: Option<&(String, Arc<Policy>)>| {
                    let policy = |name: &String| {
                        let changed = changed.filter(|(changed, _)| changed == name);
                        let policy = changed.map(|(_, policy)| policy);
                        let policy = Arc::clone(policy.or(self.before.get(name))?);
                        Some((name.as_str().into(), policy))
                    };
                    let identity = Identity { id: entity.to_owned(), ..Identity::default() };
                    let policies = policies.iter().filter_map(policy).collect();
                    Acl::of_caller(policies, Some(&identity), self.now_ms)
                };
                new.insert((acl(None), acl(Some(&self.changed))))
            }
        };
        let (before, after) = (before.capabilities(&path), after.capabilities(&path));
        let is_lost = |name: &&str| before.contains(name) && !after.contains(name);
        !policies.iter().any(|name| name == "root") && needed.iter().any(is_lost)
    }
}

fn print(session: &Session, read: u64, denied: &Denied) -> Result<(), Failure> {
    let mut rows: Vec<_> = denied.iter().collect();
    rows.sort_by(|one, other| other.1.cmp(one.1));
    if session.out.is_json() {
        let shown = |((operation, path, policies), count): (
            &(String, String, Vec<String>),
            &u64,
        )| {
            json!({ "operation": operation, "path": path, "policies": policies, "count": count })
        };
        let denied: Vec<Json> = rows.into_iter().map(shown).collect();
        return session.out.json(&json!({ "requests": read, "denied": denied }));
    }
    let total: u64 = denied.values().sum();
    session
        .out
        .line(&format!("{total} of {read} requests would be denied that are currently allowed."))?;
    if rows.is_empty() {
        return Ok(());
    }
    let row = |((operation, path, policies), count): (&(String, String, Vec<String>), &u64)| {
        let count = count.to_string();
        vec![count, operation.clone(), path.clone(), policies.join(", ")]
    };
    let shown: Vec<Vec<String>> = rows.iter().take(ROWS_MAX).copied().map(row).collect();
    session.out.line("")?;
    let headings = ["Requests", "Operation", "Path", "Policies"];
    session.out.table(&headings, &shown)?;
    if rows.len() > ROWS_MAX {
        let more = rows.len() - ROWS_MAX;
        session.out.line(&format!("... and {more} more; --json shows all"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newly_denied_requests_are_counted() {
        let policy = |text: &str| Arc::new(parse_policy(text).unwrap());
        let before = policy("path \"kv/*\" { policy = \"write\" }");
        let after = policy(
            "path \"kv/{{identity.entity.id}}/*\" { policy = \"write\" } path \"kv/*\" { capabilities = [\"list\"] }",
        );
        let mut policies = Policies {
            before: BTreeMap::from([("p".to_owned(), before)]),
            changed: ("p".to_owned(), after),
            now_ms: 0,
            callers: BTreeMap::new(),
        };
        let line = |kind: &str, operation: &str, path: &str, policies: &[&str]| {
            json!({ "type": kind, "auth": { "policies": policies, "entity_id": "e1" },
                "request": { "operation": operation, "path": path } })
            .to_string()
        };
        let log = [
            line("request", "read", "kv/e1/a", &["p"]),
            line("request", "read", "kv/a", &["p"]),
            line("response", "read", "kv/a", &["p"]),
            line("request", "read", "kv/a", &["p"]),
            line("request", "list", "kv/a", &["p"]),
            line("request", "update", "kv/a", &["q"]),
            line("request", "update", "kv/a", &["p", "root"]),
            line("request", "create", "other", &["p"]),
            "{\"type\":\"req".to_owned(),
        ];
        let open = |bytes: Vec<u8>| AuditLog::new(std::io::Cursor::new(bytes)).unwrap();
        let found = policies.examine(open(log.join("\n").into()));
        let (read, denied, unreadable) = found.ok().unwrap();
        assert_eq!((read, unreadable), (7, None));
        let compressed = policies.examine(open(b"{}\n\x1f\x8b".into()));
        assert_eq!(compressed.ok().unwrap().2, Some(2));
        let key = ("read".to_owned(), "kv/a".to_owned(), vec!["p".to_owned()]);
        assert_eq!(denied, Denied::from([(key, 2)]));
    }
}

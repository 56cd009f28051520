//! Audit devices: what their records contain, and what happens when they fail.

use holdfast_audit::testing::{Fault, set};
use holdfast_barrier::{CommitError, Freshness};
use holdfast_contract::{
    Body, Client, Field, FieldKind, Incoming, Place, Refusal, Route, Sensitivity,
};
use holdfast_fixture::{
    Node, Read, TestCluster, Write, expect_denied, expect_ok, expect_refusal, expect_unavailable,
};
use holdfast_types::CanonPath;
use serde_json::{Map, Value as Json, json};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const CANARY: &str = "c4n4ry";

/// A cluster with a node whose file device is enabled.
struct Audited {
    cluster: TestCluster,
    node: Node,
    file: PathBuf,
    _dir: TempDir,
}

impl Audited {
    async fn open() -> Self {
        let cluster = TestCluster::open().await;
        let dir = tempfile::tempdir().unwrap();
        let node = cluster.node_in(&dir).await;
        let body = json!({ "type": "file", "options": { "file_path": "audit.log" } });
        node.post(&cluster.root, "sys/audit/file", body).await;
        Self { cluster, node, file: dir.path().join("audit.log"), _dir: dir }
    }

    fn root(&self) -> &str {
        &self.cluster.root
    }

    /// The records without checkpoints.
    fn records(&self) -> Vec<Json> {
        let text = std::fs::read_to_string(&self.file).unwrap();
        let records = text.lines().map(|line| serde_json::from_str(line).unwrap());
        records.filter(|record: &Json| record["type"] != "checkpoint").collect()
    }

    async fn tokens(&self) -> usize {
        let listed = self.node.list(self.root(), "auth/token/accessors");
        expect_ok(listed.await).data.unwrap()["keys"].as_array().unwrap().len()
    }
}

#[tokio::test]
async fn record_has_vaults_format_with_hashed_values() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    node.post(root, "kv/app/db", json!({ "password": CANARY, "port": 5432 })).await;
    let hash = node.post(root, "sys/audit-hash/file", json!({ "input": CANARY }));
    let hash = hash.await.data.unwrap()["hash"].clone();

    let records = audited.records();
    let written: Vec<&Json> =
        records.iter().filter(|record| record["request"]["path"] == "kv/app/db").collect();
    assert_eq!(written.len(), 2);
    assert_eq!((&written[0]["type"], &written[1]["type"]), (&json!("request"), &json!("response")));
    for record in written {
        assert_eq!(record["auth"]["policies"], json!(["root"]));
        assert_eq!(record["request"]["operation"], "create");
        assert_eq!(record["request"]["mount_type"], "kv");
        assert_eq!(record["request"]["data"]["password"], hash);
        let port = record["request"]["data"]["port"].as_str().unwrap();
        assert!(port.starts_with("hmac-sha256:"));
    }
    // Who enabled the device is in its first record.
    assert_eq!(records[0]["request"]["path"], "sys/audit/file");

    let refused = node.read("wrong", "kv/app/db").await;
    assert!(matches!(expect_refusal(refused), Refusal::InvalidToken));
    let last = audited.records().pop().unwrap();
    assert_eq!(last["error"], "permission denied: invalid token");

    expect_refusal(node.read(root, "kv/absent").await);
    for (filter, found) in [("operation=update", "create"), ("errors=true", "not found")] {
        let path = format!("sys/audit-search?path=kv/&{filter}");
        let result = json!(node.data(root, &path).await).to_string();
        assert!(result.contains(found), "{result}");
    }
}

#[tokio::test]
async fn records_without_a_valid_token_are_short() {
    let audited = Audited::open().await;
    let members = (0..1000).map(|name| (name.to_string(), json!([])));
    let query: String = (0..200).map(|name| format!("{name}=&")).collect();
    for (path, body) in [
        ("kv/a", json!({ "a": vec![0; 1000] })),
        ("kv/a", Json::Object(members.collect())),
        (&*format!("kv/a?{query}"), json!({})),
    ] {
        expect_denied(audited.node.write("", path, body).await);
        let last = audited.records().pop().unwrap().to_string();
        assert!(last.len() < 2000, "{last}");
    }
}

#[tokio::test]
async fn canaries_are_in_no_record() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    let system = [holdfast_access::POLICY_ROUTES, holdfast_audit::ROUTES];
    let mut tables: Vec<(String, &[&[Route]])> = vec![
        ("identity/".to_owned(), holdfast_identity::IDENTITY.routes),
        ("sys/".to_owned(), &system),
    ];
    for (class, kinds) in [("mounts", holdfast_engines::KINDS), ("auth", holdfast_auth::KINDS)] {
        for (number, kind) in kinds.iter().enumerate() {
            let path = format!("{}{number}", kind.name);
            let body = json!({ "type": kind.name, "options": { "version": kind.version } });
            let route = format!("sys/{class}/{path}");
            // Some kinds cannot be mounted.
            if node.write(root, &route, body).await.is_ok() {
                let prefix = if class == "auth" { "auth/" } else { "" };
                tables.push((format!("{prefix}{path}/"), kind.routes));
            }
        }
    }
    // At last, because they revoke the root token.
    tables.push(("auth/token/".to_owned(), holdfast_access::TOKENS.routes));
    let mut sent = 0;
    for (mount, table) in tables {
        for route in table.iter().copied().flatten() {
            for method in route.methods {
                for malformed in [false, true] {
                    let mut request = with_canaries(&mount, route, malformed);
                    request.token = Some(root.to_owned());
                    request.operation = method.operation;
                    drop(node.0.handle(request).await);
                    sent += 1;
                }
            }
        }
    }
    for path in [CANARY, "kv/a/../c4n4ry", "sys/c4n4ry", "auth/c4n4ry/login/x"] {
        if CanonPath::parse(path).is_ok() {
            drop(node.read(root, path).await);
            drop(node.read(CANARY, path).await);
        }
    }
    assert!(sent > 100 && audited.records().len() > sent);
    let text = std::fs::read_to_string(&audited.file).unwrap();
    let found = text.lines().find(|line| line.contains(CANARY) || line.contains(root));
    assert_eq!(found, None);
}

/// A request with canaries wherever the declaration does not make the value public. A malformed one has them also in
/// public fields of other types than text.
fn with_canaries(mount: &str, route: &Route, malformed: bool) -> Incoming {
    let public = |field: &Field| field.sensitivity == Sensitivity::Public;
    let part = |part: &str| {
        let name = part.trim_matches(['{', '}']).trim_end_matches('*');
        let is_public = |field: &Field| field.name == name && public(field);
        match part.starts_with('{') {
            false => part.to_owned(),
            true if route.fields.iter().any(is_public) => "name".to_owned(),
            true => CANARY.to_owned(),
        }
    };
    let path: Vec<String> = route.pattern.split('/').map(part).collect();
    let path = format!("{mount}{}", path.join("/"));
    let mut body = Map::new();
    for field in route.fields.iter().filter(|field| field.place != Place::Path) {
        let value = match field.kind {
            FieldKind::Integer
            | FieldKind::Boolean
            | FieldKind::Duration
            | FieldKind::IntegerList
                if malformed =>
            {
                json!([CANARY])
            }
            _ if public(field) => continue,
            FieldKind::TextMap | FieldKind::Object => json!({ "a": CANARY }),
            _ => json!(CANARY),
        };
        body.insert(field.name.to_owned(), value);
    }
    if route.body == Body::Payload {
        body.insert("a".to_owned(), json!({ "b": [CANARY, { "c": CANARY }] }));
    } else {
        body.insert(CANARY.to_owned(), json!(1));
    }
    let mut client = Client::default();
    client.headers.insert("x-a", CANARY.parse().unwrap());
    Incoming {
        request_id: "1".to_owned(),
        operation: Read,
        path: CanonPath::parse(path.trim_end_matches('/')).unwrap(),
        namespace: String::new(),
        token: None,
        body,
        query: vec![(CANARY.to_owned(), "1".to_owned()), ("b".to_owned(), CANARY.to_owned())],
        client,
        freshness: Freshness::Linearizable,
    }
}

#[tokio::test]
async fn nothing_commits_without_a_record() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    set(&audited.file, Some(Fault::Full));
    let refused = node.write(root, "kv/a", json!({ "a": 1 })).await;
    assert!(matches!(expect_refusal(refused), Refusal::Unavailable(_)));
    // Alerts about this need the metrics.
    let metrics = node.data(root, "sys/metrics").await;
    let text = metrics["text"].as_str().unwrap();
    assert!(text.contains("holdfast_audit_failures_total{"), "{text}");
    set(&audited.file, None);
    let found = node.read(root, "kv/a").await;
    assert!(matches!(expect_refusal(found), Refusal::NotFound));

    // Another device that works suffices, and a broken one can be disabled.
    let body = json!({ "type": "file", "options": { "file_path": "second.log" } });
    node.post(root, "sys/audit/second", body).await;
    set(&audited.file, Some(Fault::Full));
    node.post(root, "kv/a", json!({ "a": 1 })).await;
    expect_ok(node.delete(root, "sys/audit/second").await);
    expect_refusal(node.read(root, "kv/a").await);
    expect_ok(node.delete(root, "sys/audit/file").await);
    node.data(root, "kv/a").await;
    set(&audited.file, None);
}

#[tokio::test]
async fn read_writes_both_records_at_once_and_leaves_no_trace_without_them() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    node.post(root, "sys/mounts/secret", mount).await;
    node.post(root, "secret/data/a", json!({ "data": { "k": 1 } })).await;
    let is_known_as_read = async || {
        node.0.write_read_times().await.unwrap();
        node.data(root, "secret/metadata/a").await.contains_key("last_read_time")
    };
    set(&audited.file, Some(Fault::Full));
    expect_unavailable(node.read(root, "secret/data/a").await);
    set(&audited.file, None);
    assert!(!is_known_as_read().await);

    let before = audited.records().len();
    set(&audited.file, Some(Fault::FullAfterOne));
    node.data(root, "secret/data/a").await;
    set(&audited.file, None);
    let records = audited.records().into_iter().skip(before);
    let kinds: Vec<Json> = records.map(|record| record["type"].clone()).collect();
    assert_eq!(kinds, ["request", "response"]);
    assert!(is_known_as_read().await);
}

#[tokio::test]
async fn optional_device_refuses_nothing() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    let options = json!({ "file_path": "optional.log", "required": "false" });
    node.post(root, "sys/audit/optional", json!({ "type": "file", "options": options })).await;
    expect_ok(node.delete(root, "sys/audit/file").await);
    set(&audited.file.with_file_name("optional.log"), Some(Fault::Hang));
    node.post(root, "kv/a", json!({ "a": 1 })).await;
    set(&audited.file.with_file_name("optional.log"), None);
}

#[tokio::test]
async fn hanging_device_delays_only_until_its_deadline() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    set(&audited.file, Some(Fault::Hang));
    // At most one request waits for the deadline of two seconds. If all did, they would take twenty. While the clock is
    // paused, only such waits move it, however slow the machine is.
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    for _ in 0..10 {
        expect_refusal(node.write(root, "kv/a", json!({ "a": 1 })).await);
    }
    assert!(start.elapsed() < Duration::from_secs(10));
    tokio::time::resume();

    set(&audited.file, None);
    let deadline = Instant::now() + Duration::from_secs(20);
    while node.write(root, "kv/a", json!({ "a": 1 })).await.is_err() {
        assert!(Instant::now() < deadline, "the device was not used again");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn withheld_response_revokes_its_token() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    node.post(root, "sys/auth/userpass", json!({ "type": "userpass" })).await;
    node.post(root, "auth/userpass/users/ann", json!({ "password": "a-password" })).await;
    let before = audited.tokens().await;
    let login = || node.write("", "auth/userpass/login/ann", json!({ "password": "a-password" }));
    expect_ok(login().await);
    assert_eq!(audited.tokens().await, before + 1);

    set(&audited.file, Some(Fault::FullAfterOne));
    let withheld = expect_refusal(login().await);
    assert!(matches!(withheld, Refusal::Commit(CommitError::Unknown(_))), "{withheld}");
    set(&audited.file, None);
    assert_eq!(audited.tokens().await, before + 1);

    // A token that the client had before stays valid.
    let own = audited.cluster.token_on(node, json!({ "policies": ["default"] })).await;
    set(&audited.file, Some(Fault::FullAfterOne));
    expect_refusal(node.write(&own, "auth/token/renew-self", json!({})).await);
    set(&audited.file, None);
    expect_ok(node.read(&own, "auth/token/lookup-self").await);
}

#[tokio::test]
async fn device_that_does_not_work_is_not_enabled() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    std::fs::create_dir(audited.file.with_file_name("folder")).unwrap();
    for name in ["folder", "../a.log", "/etc/cron.d/a"] {
        let body = json!({ "type": "file", "options": { "file_path": name } });
        let refused = node.write(root, "sys/audit/b", body).await;
        assert!(matches!(expect_refusal(refused), Refusal::Invalid(_)), "{name}");
    }
    let devices = node.data(root, "sys/audit").await;
    assert_eq!(devices.keys().collect::<Vec<_>>(), ["file/"]);
}

#[tokio::test]
async fn search_finds_requests_by_caller_and_result() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    node.post(root, "kv/app/db", json!({ "password": CANARY })).await;
    let made = node.post_auth(root, "auth/token/create", json!({ "policies": ["default"] })).await;
    expect_refusal(node.read(&made.client_token, "kv/app/db").await);
    node.data(root, "kv/app/db").await;

    let search = async |query: &str| {
        let found = node.data(root, &format!("sys/audit-search?{query}")).await;
        let found = Json::Object(found);
        assert!(!found.to_string().contains(CANARY));
        let records = found["records"].as_array().unwrap().iter();
        let shown = records.map(|one| {
            let error = one["error"].as_str().unwrap();
            format!("{} {}", one["operation"].as_str().unwrap(), error)
        });
        (shown.collect::<Vec<_>>().join(", "), found["complete"] == true)
    };
    let all = ["read ", "read permission denied", "create "];
    let (found, complete) = search("path=kv/app").await;
    assert_eq!((found, complete), (all.join(", "), true));
    for (filter, expected) in [
        ("errors=true", &all[1..2]),
        ("operation=update", &all[2..]),
        ("since=2100-01-01T00:00:00Z", &[]),
        ("until=1h", &[]),
        (&format!("accessor={}", made.accessor), &all[1..2]),
    ] {
        let (found, complete) = search(&format!("path=kv/app&{filter}")).await;
        assert_eq!((found, complete), (expected.join(", "), true), "{filter}");
    }
    let (found, complete) = search("path=kv/app&limit=2").await;
    assert_eq!((found, complete), (all[..2].join(", "), false));
    let reversed = expect_ok(node.read(root, "sys/audit-search?since=1h&until=2h").await);
    assert!(reversed.warnings[0].contains("later than"));
    for invalid in ["limit=0", "limit=1001", "since=canary", "operation=canary"] {
        let refused = expect_refusal(node.read(root, &format!("sys/audit-search?{invalid}")).await);
        let text = refused.to_string();
        assert!(matches!(refused, Refusal::Invalid(_)) && !text.contains("canary"));
    }
}

#[tokio::test]
async fn search_by_time_survives_a_step_and_names_a_wrong_clock() {
    let (cluster, dir) = (TestCluster::open().await, tempfile::tempdir().unwrap());
    let early = json!({ "time": "2200-01-02T00:00:00Z", "type": "response", "seq": 1, "request": { "id": "early" } });
    std::fs::write(dir.path().join("audit.log"), format!("{early}\n")).unwrap();
    let replica = cluster.replica.node(1);
    let node = Node::auditing(std::sync::Arc::clone(&replica) as _, Some(dir.path().to_owned()));
    node.unseal(&cluster.share).await;
    let body = json!({ "type": "file", "options": { "file_path": "audit.log" } });
    node.post(&cluster.root, "sys/audit/file", body).await;
    let search =
        async |query: &str| node.data(&cluster.root, &format!("sys/audit-search?{query}")).await;
    assert_eq!(search("since=2200-01-01T00:00:00Z").await["records"][0]["request_id"], "early");

    replica.edit_status(|status| status.members[0].clock_skew_ms = Some(-600_000));
    for (query, is_complete) in [("since=5m", false), ("until=5m", false), ("path=kv", true)] {
        let found = search(query).await;
        assert_eq!(found["complete"], is_complete, "{query}");
        assert_eq!(found["gaps"].to_string().contains("by -600 s"), !is_complete);
    }
}

#[tokio::test]
async fn search_needs_sudo_in_the_root_namespace() {
    let audited = Audited::open().await;
    let (node, root, cluster) = (&audited.node, audited.root(), &audited.cluster);
    let path = "sys/audit-search";
    let rule = |capabilities| format!("path \"{path}\" {{ capabilities = [{capabilities}] }}");
    let request = json!({ "policies": ["auditor"] });
    let auditor = cluster.token_on(node, request.clone()).await;
    cluster.policy_on(node, "auditor", &rule("\"read\"")).await;
    expect_denied(node.read(&auditor, path).await);
    let sudo = rule("\"read\", \"sudo\"");
    cluster.policy_on(node, "auditor", &sudo).await;
    node.data(&auditor, path).await;

    node.post(root, "sys/namespaces/team", json!({})).await;
    let policy = json!({ "policy": sudo });
    expect_ok(node.call_in("team", root, Write, "sys/policies/acl/auditor", policy).await);
    let made = node.call_in("team", root, Write, "auth/token/create", request);
    let of_team = expect_ok(made.await).auth.unwrap().client_token;
    for namespace in ["", "team"] {
        expect_refusal(node.call_in(namespace, &of_team, Read, path, json!({})).await);
    }
}

#[tokio::test]
async fn approved_request_names_approvers_and_reason() {
    let audited = Audited::open().await;
    let (node, root) = (&audited.node, audited.root());
    node.post(root, "sys/auth/directory", json!({ "type": "directory" })).await;
    let text = r#"path "auth/token/create/prod" {
        capabilities = ["update"]
        control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
    }"#;
    audited.cluster.policy_on(node, "default", text).await;
    node.post(root, "auth/token/roles/prod", json!({ "allowed_policies": "prod" })).await;
    let mut people = Vec::new();
    for name in ["ann", "bob"] {
        let login = node.post("", "auth/directory/login", json!({ "name": name }));
        people.push(login.await.auth.unwrap());
    }
    let members = json!({ "member_entity_ids": [people[1].entity_id] });
    node.post(root, "identity/group/name/leads", members).await;
    let [ann, bob] = [&people[0], &people[1]];
    let body = json!({ "meta": { "reason": "INC-7" } });
    let asked = node
        .post(&ann.client_token, "auth/token/create/prod", body)
        .await
        .wrap
        .expect("a wrapping token");
    let body = json!({ "accessor": asked.accessor });
    node.post(&bob.client_token, "sys/control-group/authorize", body).await;
    node.post(&ann.client_token, "sys/wrapping/unwrap", json!({ "token": asked.token })).await;
    let records = audited.records();
    let carried_out = |record: &&Json| record["request"]["approved_by"].is_array();
    let found: Vec<&Json> = records.iter().filter(carried_out).collect();
    assert_eq!(found.len(), 2, "request and response");
    for record in found {
        let request = &record["request"];
        assert_eq!(request["path"], "auth/token/create/prod");
        assert_eq!(request["approved_by"], json!([bob.entity_id]));
        assert_eq!(request["data"]["meta"]["reason"], "INC-7");
        assert_eq!(record["auth"]["entity_id"], json!(ann.entity_id));
    }
}

#[tokio::test]
async fn local_is_read_back() {
    let audited = Audited::open().await;
    let body = json!({ "type": "file", "local": true, "options": { "file_path": "local.log" } });
    audited.node.post(audited.root(), "sys/audit/a/b", body).await;
    let shown = audited.node.data(audited.root(), "sys/audit").await;
    assert_eq!((&shown["a/b/"]["local"], &shown["file/"]["local"]), (&json!(true), &json!(false)));
}

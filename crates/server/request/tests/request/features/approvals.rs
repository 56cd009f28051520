//! Tests of requests that wait for approval, and of elevated tokens.

use holdfast_contract::{Incoming, Operation, Refusal, Reply};
use holdfast_doubles::https;
use holdfast_fixture::{
    Node, Read, TestCluster, Write, expect_denied, expect_not_found, expect_ok, expect_text,
    snapshots,
};
use serde_json::{Value as Json, json};
use std::sync::{Arc, Mutex};

/// Rights of the whole staff: `one` needs one approval, `two` needs two.
const STAFF: &str = r#"
    path "kv/one" {
      capabilities = ["create", "read", "update"]
      control_group = { factor "leads" { identity { group_names = ["Leads"] approvals = 1 } } }
    }
    path "kv/two" {
      capabilities = ["read"]
      control_group = {
        ttl = "1h"
        factor "leads" { identity { group_names = ["leads"] approvals = 2 } }
      }
    }
    path "secret/data/one" {
      capabilities = ["create", "read", "update"]
      control_group = {
        factor "leads" {
          controlled_capabilities = ["create", "update"]
          identity { group_names = ["leads"] approvals = 1 }
        }
      }
    }
    path "auth/token/create/prod" {
      capabilities = ["update"]
      required_parameters = ["meta.reason"]
      control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
    }
    path "auth/token/create/break-glass" {
      capabilities = ["update"]
      required_parameters = ["meta.reason"]
    }"#;

/// A cluster with people. Ann is staff; Bob, Cid and Dan are staff and leads.
struct Office {
    cluster: TestCluster,
    tokens: Vec<String>,
    entities: Vec<String>,
}

const ANN: usize = 0;
const BOB: usize = 1;
const CID: usize = 2;
const DAN: usize = 3;

impl Office {
    async fn open() -> Self {
        let cluster = TestCluster::with_methods(&["directory"]).await;
        cluster.policy("staff", STAFF).await;
        let (mut tokens, mut entities) = (Vec::new(), Vec::new());
        for name in ["ann", "bob", "cid", "dan"] {
            let body = json!({ "name": name });
            let auth = cluster.node.post_auth("", "auth/directory/login", body).await;
            tokens.push(auth.client_token);
            entities.push(auth.entity_id);
        }
        let office = Self { cluster, tokens, entities };
        office.set_members("staff", &[ANN, BOB, CID, DAN]).await;
        office.set_members("leads", &[BOB, CID, DAN]).await;
        office.put("kv/one", "first").await;
        office.put("kv/two", "first").await;
        office
    }

    async fn set_members(&self, group: &str, people: &[usize]) {
        let ids: Vec<&String> = people.iter().map(|person| &self.entities[*person]).collect();
        let policies = if group == "staff" { "staff" } else { "" };
        let body = json!({ "member_entity_ids": ids, "policies": policies });
        self.cluster.post(&format!("identity/group/name/{group}"), body).await;
    }

    async fn put(&self, path: &str, value: &str) {
        self.cluster.post(path, json!({ "value": value })).await;
    }

    /// Makes a request that must wait. Returns the wrapping token and its accessor.
    async fn ask(&self, person: usize, operation: Operation, path: &str, body: Json) -> Asked {
        let node = &self.cluster.node;
        waits(node.call(&self.tokens[person], operation, path, body).await)
    }

    async fn approve(&self, person: usize, accessor: &str) -> Result<bool, Refusal> {
        let body = json!({ "accessor": accessor });
        let path = "sys/control-group/authorize";
        let other = &self.cluster.other;
        let answer = other.write(&self.tokens[person], path, body).await?;
        Ok(answer.data.unwrap()["approved"].as_bool().unwrap())
    }

    async fn unwrap(&self, node: &Node, person: usize, asked: &Asked) -> Result<Reply, Refusal> {
        let body = json!({ "token": asked.token });
        node.write(&self.tokens[person], "sys/wrapping/unwrap", body).await
    }
}

struct Asked {
    token: String,
    accessor: String,
}

#[track_caller]
fn waits(result: Result<Reply, Refusal>) -> Asked {
    let reply = expect_ok(result);
    assert!(reply.data.is_none() && reply.auth.is_none() && reply.lease.is_none());
    let wrap = reply.wrap.expect("a wrapping token");
    assert!(reply.warnings[0].contains("by \"leads\""));
    Asked { token: wrap.token, accessor: wrap.accessor }
}

#[tokio::test]
async fn request_is_carried_out_after_its_approval() {
    let office = Office::open().await;
    let (node, other) = (&office.cluster.node, &office.cluster.other);
    let asked = office.ask(ANN, Read, "kv/one", json!({})).await;
    expect_text(
        office.unwrap(node, ANN, &asked).await,
        "further authorization: 1 approval by \"leads\"",
    );

    let listed = other.list(&office.tokens[BOB], "sys/control-group/request");
    let listed = expect_ok(listed.await).data.unwrap();
    assert_eq!(listed["keys"], json!([asked.accessor]));
    let shown = &listed["key_info"][&asked.accessor];
    assert_eq!(shown["request_path"], "kv/one");
    assert_eq!(shown["request_operation"], "read");
    assert_eq!(shown["request_entity"]["id"], json!(office.entities[ANN]));
    expect_not_found(node.list(&office.tokens[ANN], "sys/control-group/request").await);

    assert!(office.approve(BOB, &asked.accessor).await.unwrap());
    // The response is that of the moment when the request is carried out.
    office.put("kv/one", "second").await;
    let looked = other.post("", "sys/wrapping/lookup", json!({ "token": asked.token }));
    assert_eq!(looked.await.data.unwrap()["creation_path"], "kv/one");
    let records = office.cluster.records();
    let reply = expect_ok(office.unwrap(other, ANN, &asked).await);
    assert_eq!(reply.data.unwrap()["value"], "second");
    assert!(office.cluster.records() < records, "nothing is left of the request");
    expect_text(office.unwrap(node, ANN, &asked).await, "not valid");
    // The next one needs its own approval.
    office.ask(ANN, Read, "kv/one", json!({})).await;
}

#[tokio::test]
async fn approver_counts_once_and_never_for_oneself() {
    let office = Office::open().await;
    let node = &office.cluster.node;
    let asked = office.ask(BOB, Read, "kv/two", json!({})).await;
    let own = office.approve(BOB, &asked.accessor).await.unwrap_err();
    assert!(own.to_string().contains("of their own"), "{own}");
    let stranger = office.approve(ANN, &asked.accessor).await.unwrap_err();
    assert!(matches!(stranger, Refusal::Denied));
    for _ in 0..2 {
        assert!(!office.approve(CID, &asked.accessor).await.unwrap());
    }
    expect_text(office.unwrap(node, BOB, &asked).await, "1 approval by \"leads\"");
    assert!(office.approve(DAN, &asked.accessor).await.unwrap());

    // Those who leave the group do not count any more, and two merged identities count as one.
    office.set_members("leads", &[BOB, CID]).await;
    expect_text(office.unwrap(node, BOB, &asked).await, "1 approval by \"leads\"");
    office.set_members("leads", &[BOB, CID, DAN]).await;
    let dan = format!("identity/entity/id/{}", office.entities[DAN]);
    let dan = node.data(&office.cluster.root, &dan).await;
    let merge = json!({
        "from_entity_ids": [office.entities[DAN]], "to_entity_id": office.entities[BOB],
        "conflicting_alias_ids_to_keep": [dan["aliases"][0]["id"]],
    });
    node.post(&office.cluster.root, "identity/entity/merge", merge).await;
    expect_text(office.unwrap(node, BOB, &asked).await, "1 approval by \"leads\"");
}

#[tokio::test]
async fn approval_counts_for_all_factors_of_its_approver() {
    let office = Office::open().await;
    let (cluster, node) = (&office.cluster, &office.cluster.node);
    let factor = |name: &str, groups: &str, approvals: u64| {
        format!(
            "factor \"{name}\" {{ identity {{ group_names = [{groups}] approvals = {approvals} }} }}\n"
        )
    };
    let each = factor("leads", "\"leads\"", 1) + &factor("staff", "\"staff\"", 1);
    let two_people = factor("people", "\"leads\", \"staff\"", 2);
    for (factors, suffices) in [(each.clone(), true), (each + &two_people, false)] {
        let staff = format!(
            "path \"kv/one\" {{ capabilities = [\"read\"] control_group = {{ {factors} }} }}"
        );
        cluster.policy_on(node, "staff", &staff).await;
        let asked = office.ask(ANN, Read, "kv/one", json!({})).await;
        assert_eq!(office.approve(BOB, &asked.accessor).await.unwrap(), suffices);
        assert!(office.approve(CID, &asked.accessor).await.unwrap());
        expect_ok(office.unwrap(node, ANN, &asked).await);
    }
}

#[tokio::test]
async fn rule_with_capital_letters_still_requires_approval() {
    let office = Office::open().await;
    let node = &office.cluster.node;
    // Names of token roles ignore case.
    let staff = STAFF.replace("create/prod", "create/Prod")
        + "\npath \"auth/token/create/*\" { capabilities = [\"update\"] }";
    office.cluster.policy_on(node, "staff", &staff).await;
    let role = json!({ "allowed_policies": "default" });
    node.post(&office.cluster.root, "auth/token/roles/prod", role).await;
    let body = json!({ "meta": { "reason": "INC-7" } });
    for spelling in ["Prod", "prod", "PROD"] {
        office.ask(ANN, Write, &format!("auth/token/create/{spelling}"), body.clone()).await;
    }
}

#[tokio::test]
async fn changed_rights_end_the_request() {
    let office = Office::open().await;
    let (cluster, node) = (&office.cluster, &office.cluster.node);
    let mut asked = Vec::new();
    for number in 0..2 {
        let one = office.ask(ANN, Read, &format!("kv/one?number={number}"), json!({})).await;
        assert!(office.approve(BOB, &one.accessor).await.unwrap());
        asked.push(one);
    }
    let stricter = STAFF.replace("[\"Leads\"] approvals = 1", "[\"Leads\"] approvals = 2");
    cluster.policy_on(node, "staff", &stricter).await;
    expect_text(office.unwrap(node, ANN, &asked[0]).await, "the policy has changed");
    cluster.policy_on(node, "staff", "path \"kv/one\" { policy = \"read\" }").await;
    expect_text(office.unwrap(node, ANN, &asked[0]).await, "the policy has changed");
    cluster.policy_on(node, "staff", "path \"kv/x\" { policy = \"read\" }").await;
    expect_denied(office.unwrap(node, ANN, &asked[0]).await);
    cluster.policy_on(node, "staff", STAFF).await;

    // The rights end while the request is carried out.
    let weaker = json!({ "policy": "path \"kv/x\" { policy = \"read\" }" });
    cluster.meanwhile("sys/policies/acl/staff", weaker);
    expect_denied(office.unwrap(node, ANN, &asked[0]).await);
    cluster.policy_on(node, "staff", STAFF).await;

    let own = json!({ "token": office.tokens[ANN] });
    node.post(&cluster.root, "auth/token/revoke", own).await;
    for person in [ANN, BOB] {
        expect_text(office.unwrap(node, person, &asked[1]).await, "not valid");
    }
    let gone = office.approve(CID, &asked[1].accessor).await.unwrap_err();
    assert!(gone.to_string().contains("invalid accessor"), "{gone}");
}

#[tokio::test]
async fn wrapping_token_alone_gets_nothing() {
    let office = Office::open().await;
    let node = &office.cluster.node;
    let asked = office.ask(ANN, Read, "kv/one", json!({})).await;
    assert!(office.approve(BOB, &asked.accessor).await.unwrap());
    let reason = "unwrap it with the token that made the request";
    expect_text(office.unwrap(node, CID, &asked).await, reason);
    expect_text(node.write(&asked.token, "sys/wrapping/unwrap", json!({})).await, reason);
    let body = json!({ "token": asked.token });
    let rewrapped = node.write(&office.cluster.root, "sys/wrapping/rewrap", body);
    expect_text(rewrapped.await, "no response yet");
    expect_denied(node.read(&asked.token, "cubbyhole/response").await);
    // A login without an identity could belong to an approver.
    let nobody = office.cluster.token_on(node, json!({ "policies": ["staff"] })).await;
    expect_text(node.read(&nobody, "kv/one").await, "no identity");
}

#[tokio::test]
async fn other_spellings_and_namespaces_need_approval_too() {
    let office = Office::open().await;
    let (cluster, node) = (&office.cluster, &office.cluster.node);
    office.ask(ANN, Read, "kv/one/", json!({})).await;
    office.ask(ANN, Read, "kv/one?version=1", json!({})).await;

    node.post(&cluster.root, "sys/namespaces/team", json!({})).await;
    let kv = json!({ "type": "kv" });
    expect_ok(node.call_in("team", &cluster.root, Write, "sys/mounts/kv", kv).await);
    office.put("team/kv/one", "of the team").await;
    let below = STAFF.replace("\"kv/one\"", "\"team/kv/one\"");
    cluster.policy_on(node, "staff", &below).await;
    let token = &office.tokens[ANN];
    for (header, path) in [("team", "kv/one"), ("", "team/kv/one"), ("team/", "kv/one")] {
        let asked = waits(node.call_in(header, token, Read, path, json!({})).await);
        // The approvers are those of the requester's namespace.
        let body = json!({ "accessor": asked.accessor });
        let authorize = "sys/control-group/authorize";
        expect_denied(node.call_in("team", &office.tokens[BOB], Write, authorize, body).await);
        assert!(office.approve(BOB, &asked.accessor).await.unwrap());
        let body = json!({ "token": asked.token });
        let done = node.call_in("team", token, Write, "sys/wrapping/unwrap", body);
        let data = expect_ok(done.await).data.unwrap();
        assert_eq!(data["value"], "of the team", "{header} {path}");
    }
}

#[tokio::test]
async fn approver_or_requester_can_end_a_request() {
    let office = Office::open().await;
    let (node, other) = (&office.cluster.node, &office.cluster.other);
    let reject = async |person: usize, asked: &Asked| {
        let body = json!({ "accessor": asked.accessor });
        other.write(&office.tokens[person], "sys/control-group/reject", body).await
    };
    for person in [CID, BOB] {
        let asked = office.ask(BOB, Read, "kv/one", json!({})).await;
        expect_denied(reject(ANN, &asked).await);
        let records = office.cluster.records();
        expect_ok(reject(person, &asked).await);
        assert!(office.cluster.records() < records);
        let late = office.approve(DAN, &asked.accessor).await.unwrap_err();
        assert!(late.to_string().contains("no such request"), "{late}");
        expect_text(office.unwrap(node, BOB, &asked).await, "not valid");
    }
}

#[tokio::test]
async fn root_of_a_namespace_sees_no_requests_above_it() {
    let office = Office::open().await;
    let (node, root) = (&office.cluster.node, &office.cluster.root);
    let asked = office.ask(ANN, Read, "kv/one", json!({})).await;
    node.post(root, "sys/namespaces/team", json!({})).await;
    let body = json!({ "policies": ["root"], "ttl": "1h" });
    let made = node.call_in("team", root, Write, "auth/token/create", body);
    let tenant = expect_ok(made.await).auth.unwrap().client_token;
    let path = "sys/control-group/request";
    let listed = expect_ok(node.list(root, path).await);
    assert_eq!(listed.data.unwrap()["keys"], json!([asked.accessor]));
    expect_not_found(node.list(&tenant, path).await);
    expect_denied(node.write(&tenant, path, json!({ "accessor": asked.accessor })).await);
}

#[tokio::test]
async fn crash_carries_a_write_out_once_or_not() {
    let office = Office::open().await;
    let cluster = &office.cluster;
    cluster.mount("secret", "2").await;
    let mut version = 0;
    for committed in [false, true] {
        let body = json!({ "data": { "a": "canary" } });
        let asked = office.ask(ANN, Write, "secret/data/one", body).await;
        assert!(office.approve(BOB, &asked.accessor).await.unwrap());
        let reached = cluster.replica.crash_at(0, committed);
        tokio::select! {
            biased;
            _ = office.unwrap(&cluster.node, ANN, &asked) => panic!("the node has crashed"),
            _ = reached => {}
        }
        let again = office.unwrap(&cluster.other, ANN, &asked).await;
        assert_eq!(again.is_ok(), !committed);
        version += 1;
        let shown = cluster.other.data(&office.tokens[ANN], "secret/data/one").await;
        assert_eq!(shown["metadata"]["version"], json!(version));
    }
}

#[tokio::test]
async fn concurrent_unwraps_carry_the_request_out_once() {
    let office = Office::open().await;
    let cluster = &office.cluster;
    cluster.mount("secret", "2").await;
    let asked = office.ask(ANN, Write, "secret/data/one", json!({ "data": { "a": "b" } })).await;
    assert!(office.approve(BOB, &asked.accessor).await.unwrap());
    let (one, two) = tokio::join!(
        office.unwrap(&cluster.node, ANN, &asked),
        office.unwrap(&cluster.other, ANN, &asked)
    );
    assert_ne!(one.is_ok(), two.is_ok(), "exactly one succeeds");
    let shown = cluster.node.data(&office.tokens[ANN], "secret/data/one").await;
    assert_eq!(shown["metadata"]["version"], 1);
}

#[tokio::test]
async fn old_snapshot_brings_back_no_approval() {
    let office = Office::open().await;
    let dir = tempfile::tempdir().unwrap();
    let node = snapshots::node(&office.cluster.replica, &dir);
    let share = json!({ "key": office.cluster.share });
    node.post("", "sys/unseal", share.clone()).await;
    let asked = office.ask(ANN, Read, "kv/one", json!({})).await;
    assert!(office.approve(BOB, &asked.accessor).await.unwrap());
    let file = snapshots::save(&node);
    expect_ok(office.unwrap(&node, ANN, &asked).await);
    let restored = snapshots::restore(&node, &office.cluster.root, "10.0.0.1", &file, true);
    expect_ok(restored.await);
    node.post("", "sys/unseal", share).await;
    expect_text(office.unwrap(&node, ANN, &asked).await, "not valid");
    let login = node.post("", "auth/directory/login", json!({ "name": "ann" }));
    let token = login.await.auth.unwrap().client_token;
    let body = json!({ "token": asked.token });
    expect_text(node.write(&token, "sys/wrapping/unwrap", body).await, "not valid");
}

#[tokio::test]
async fn waiting_requests_end_by_themselves() {
    let office = Office::open().await;
    let cluster = &office.cluster;
    cluster.set_time_ms(1_000_000).await;
    let records = cluster.records();
    let asked = office.ask(ANN, Read, "kv/two", json!({})).await;
    cluster.set_time_ms(1_000_000 + 3_610_000).await;
    expect_text(office.unwrap(&cluster.node, ANN, &asked).await, "not valid");
    cluster.node.lead().await;
    assert_eq!(cluster.records(), records);
}

#[tokio::test]
async fn policy_with_an_unknown_group_gives_a_warning() {
    let office = Office::open().await;
    let (node, root) = (&office.cluster.node, &office.cluster.root);
    let path = "sys/policies/acl/new";
    let known = node.post(root, path, json!({ "policy": STAFF })).await;
    assert!(known.warnings.is_empty(), "{:?}", known.warnings);
    let other = STAFF.replace("[\"Leads\"]", "[\"bosses\"]");
    let unknown = node.post(root, path, json!({ "policy": other })).await;
    assert!(unknown.warnings[0].contains("\"bosses\""));
}

#[tokio::test]
async fn head_cannot_ask() {
    let office = Office::open().await;
    let head = |incoming: &mut Incoming| incoming.client.is_head = true;
    let (node, token) = (&office.cluster.node, &office.tokens[ANN]);
    let answer = node.adjusted(token, Read, "kv/one", json!({}), head).await;
    expect_text(answer.result, "use GET");
}

#[tokio::test]
async fn approvers_see_settings_that_decide_rights() {
    let office = Office::open().await;
    let rule = r#"{
        capabilities = ["create", "update"]
        control_group = { factor "leads" { identity { group_names = ["leads"] approvals = 1 } } }
    }"#;
    let (policy, config) = ("sys/policies/acl/new", "sys/config/control-group");
    let staff = format!("path \"{policy}\" {rule}\npath \"{config}\" {rule}");
    office.cluster.policy("staff", &staff).await;
    let text = "path \"kv/*\" { policy = \"read\" }";
    let url = "https://chat.example/canary";
    for (path, field, given, expected) in [
        (policy, "policy", text, text),
        (config, "webhook_url", url, "https://chat.example"),
        (config, "webhook_key", url, "(not shown)"),
    ] {
        let asked = office.ask(ANN, Write, path, json!({ field: given })).await;
        let body = json!({ "accessor": asked.accessor });
        let request = "sys/control-group/request";
        let shown = office.cluster.node.post_data(&office.tokens[BOB], request, body).await;
        assert_eq!(shown["request_data"][field], expected);
    }
}

#[tokio::test]
async fn revoked_requests_do_not_count_as_waiting() {
    let office = Office::open().await;
    let (cluster, node) = (&office.cluster, &office.cluster.node);
    let first = office.ask(ANN, Read, "kv/one", json!({})).await;
    // The same request again is not another one.
    let again = office.ask(ANN, Read, "kv/one", json!({})).await;
    assert_eq!((&again.token, &again.accessor), (&first.token, &first.accessor));
    for number in 1..50 {
        office.ask(ANN, Read, &format!("kv/one?number={number}"), json!({})).await;
    }
    let token = &office.tokens[ANN];
    expect_text(node.read(token, "kv/one?number=50").await, "too many requests wait");
    node.post(&cluster.root, "auth/token/revoke", json!({ "token": first.token })).await;
    office.ask(ANN, Read, "kv/one", json!({})).await;
}

#[tokio::test]
async fn role_gives_more_rights_for_a_limited_time() {
    let office = Office::open().await;
    let (cluster, node) = (&office.cluster, &office.cluster.node);
    cluster.policy_on(node, "prod", "path \"kv/prod\" { policy = \"write\" }").await;
    for role in ["prod", "break-glass"] {
        let body = json!({ "allowed_policies": "prod", "token_explicit_max_ttl": "1h", "renewable": false });
        node.post(&cluster.root, &format!("auth/token/roles/{role}"), body).await;
    }
    let token = &office.tokens[ANN];
    let body = json!({ "ttl": "9h", "meta": { "reason": "INC-7" } });
    for meta in [json!({}), json!({ "reason": " " })] {
        let body = json!({ "meta": meta });
        for role in ["prod", "break-glass"] {
            let path = format!("auth/token/create/{role}");
            expect_denied(node.write(token, &path, body.clone()).await);
        }
    }
    let at_once = node.post(token, "auth/token/create/break-glass", body.clone()).await;
    let asked = office.ask(ANN, Write, "auth/token/create/prod", body).await;
    let body = json!({ "accessor": asked.accessor });
    let shown = node.post(&office.tokens[BOB], "sys/control-group/request", body).await;
    assert_eq!(shown.data.unwrap()["request_data"]["meta"]["reason"], "INC-7");
    assert!(office.approve(BOB, &asked.accessor).await.unwrap());
    let approved = expect_ok(office.unwrap(node, ANN, &asked).await);
    for reply in [at_once, approved] {
        let auth = reply.auth.expect("a token");
        assert_eq!(auth.token_policies, ["default", "prod"]);
        assert_eq!((auth.lease_duration_s, auth.renewable), (3600, false));
        node.post(&auth.client_token, "kv/prod", json!({ "a": 1 })).await;
        expect_denied(node.read(token, "kv/prod").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn webhook_learns_what_waits() {
    let office = Office::open().await;
    let cluster = &office.cluster;
    let received = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&received);
    let double = https::serve(move |_, request| {
        let mut received = own.lock().unwrap();
        received.push((request.headers.clone(), request.body.clone()));
        // The first attempt fails.
        (if received.len() == 1 { 500 } else { 200 }, json!({}))
    });
    let double = double.await;
    let mut settings =
        json!({ "webhook_url": format!("{}/canary", double.url), "webhook_ca": double.ca_pem });
    let path = "sys/config/control-group";
    expect_text(cluster.write(path, settings.clone()).await, "\"webhook_key\"");
    settings["webhook_key"] = json!("canary-0123456789");
    cluster.post(path, settings).await;
    let shown = Json::from(cluster.other.data(&cluster.root, path).await);
    assert!(!shown.to_string().contains("canary"), "{shown}");

    cluster.set_time_ms(1_000_000).await;
    let body = json!({ "password": "canary" });
    let asked = office.ask(ANN, Write, "kv/one", body).await;
    let mut errors = Vec::new();
    for now_ms in [1_001_000, 1_040_000, 1_100_000] {
        cluster.set_time_ms(now_ms).await;
        cluster.node.lead().await;
        let shown = cluster.other.data(&cluster.root, path).await;
        errors.push(shown["webhook_error"].to_string());
    }
    assert!(errors[0].contains("status 500"), "{errors:?}");
    assert_eq!(errors[1..], ["null", "null"]);
    let received = received.lock().unwrap().clone();
    assert_eq!(received.len(), 2);
    let (headers, body) = &received[1];
    let message: Json = serde_json::from_str(body).unwrap();
    assert_eq!(message["event"], "approval.requested");
    assert_eq!(message["accessor"], json!(asked.accessor));
    assert_eq!(message["request_path"], "kv/one");
    let text = message["text"].as_str().unwrap();
    assert!(text.contains("asks for access to kv/one, which needs 1 approval by \"leads\"."));
    assert!(!body.contains("canary"), "{body}");
    let signature = holdfast_keys::Hash::Sha256.hmac(b"canary-0123456789", body.as_bytes());
    let signature: String = signature.iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(headers.contains(&format!("x-holdfast-signature: sha256={signature}")));
}

#[tokio::test(flavor = "multi_thread")]
async fn chat_that_refuses_unknown_members_gets_only_the_text() {
    let office = Office::open().await;
    let cluster = &office.cluster;
    let accepted = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&accepted);
    let double = https::serve(move |_, request| {
        let message: Json = serde_json::from_str(&request.body).unwrap();
        if message.as_object().unwrap().len() > 1 {
            return (400, json!({}));
        }
        own.lock().unwrap().push(message["text"].to_string());
        (200, json!({}))
    });
    let double = double.await;
    let settings = json!({ "webhook_url": double.url, "webhook_ca": double.ca_pem, "webhook_key": "0123456789abcdef" });
    cluster.post("sys/config/control-group", settings).await;
    cluster.set_time_ms(1_000_000).await;
    office.ask(ANN, Write, "kv/one", json!({ "a": 1 })).await;
    cluster.set_time_ms(1_001_000).await;
    cluster.node.lead().await;
    let accepted = accepted.lock().unwrap();
    assert!(accepted.len() == 1 && accepted[0].contains("kv/one"), "{accepted:?}");
}

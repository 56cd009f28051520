//! A cluster that forms itself from a bootstrap folder.

mod faults;
mod folders;
mod replacement;

use holdfast_doubles::buckets::BucketDouble;
use holdfast_tests::{FormingSite, Http, eventually, files_containing, until};
use serde_json::{Value as Json, json};
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

async fn site_with_backup() -> (FormingSite, BucketDouble) {
    let bucket = BucketDouble::s3().await;
    let flags = format!("--backup s3://backups/holdfast --backup-endpoint {}", bucket.url);
    (FormingSite::prepare(&flags).await, bucket)
}

/// Starts the nodes, and takes the cluster to the administrator's login.
async fn form(site: &mut FormingSite) -> Http {
    site.start_all();
    site.await_holders().await;
    site.approve().await;
    site.await_service().await;
    site.accept_link().await
}

/// Waits until the members are three unsealed voters at the site's addresses, and returns them.
async fn three_voters(site: &FormingSite, admin: &Http) -> Vec<Json> {
    until("three voters", Duration::from_secs(60), || async {
        let status = admin.get("sys/ha-status").await.body;
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        let is_voter = |address: &String| {
            let url = format!("https://{address}");
            nodes
                .iter()
                .any(|it| it["api_address"] == url && it["voter"] == true && it["sealed"] == false)
        };
        let are_all = nodes.len() == 3 && site.machines.iter().all(|it| is_voter(&it.address));
        are_all.then_some(nodes).ok_or(status)
    })
    .await
}

async fn assert_init_is_refused(site: &FormingSite) {
    for machine in &site.machines {
        let body = json!({ "secret_shares": 1, "secret_threshold": 1 });
        let answer = machine.http().post("sys/init", body).await;
        assert!(matches!(answer.status.as_u16(), 400 | 503), "{}", answer.text);
    }
}

async fn assert_no_serious_finding(site: &FormingSite) {
    let report = site.attempt("operator check --json").await.unwrap_or_else(|printed| printed);
    let report: Json = serde_json::Deserializer::from_str(&report[report.find('{').unwrap()..])
        .into_iter()
        .next()
        .unwrap()
        .unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    let serious: Vec<_> =
        findings.filter(|it| it["severity"] == "serious" && it["check"] != "monitoring").collect();
    assert_eq!(serious, Vec::<&Json>::new());
}

#[tokio::test]
async fn one_round_of_holders_gives_a_production_cluster() {
    let (mut site, _bucket) = site_with_backup().await;
    let calls = Arc::new(Mutex::new(Vec::new()));
    let kept = Arc::clone(&calls);
    let hook = holdfast_doubles::https::serve(move |_, request| {
        kept.lock().unwrap().push(request.body.clone());
        (200, json!("ok"))
    })
    .await;
    site.append("hook.pem", &hook.ca_pem);
    site.append("hook", &hook.url);
    site.append(
        "bootstrap.toml",
        "[holders]\nwebhook_url_file = 'hook'\nwebhook_ca_file = 'hook.pem'",
    );
    site.append("setup/team.hcl", r#"secrets "transit" {}"#);
    site.start_all();
    site.await_holders().await;
    eventually("a call", async || !calls.lock().unwrap().is_empty()).await;
    let call = calls.lock().unwrap()[0].clone();
    assert!(call.contains("`prod`") && call.contains("need key holders: 1, 2, 3."), "{call}");
    site.approve().await;
    site.await_service().await;

    let admin = site.accept_link().await;
    site.run("kv put secret/app password=canary").await;
    let mut zones: Vec<_> = three_voters(&site, &admin)
        .await
        .iter()
        .map(|it| it["redundancy_zone"].to_string())
        .collect();
    zones.sort();
    assert_eq!(zones.concat(), r#""z1""z2""z3""#);
    admin.get("sys/mounts/transit").await.expect(200);
    site.run("diff prod/setup").await;
    assert_no_serious_finding(&site).await;
    let audit = site
        .machines
        .iter()
        .filter_map(|it| fs::read_to_string(it.dir.join("audit/audit.log")).ok());
    let audit: String = audit.collect();
    assert!(
        audit.lines().any(|it| it.contains("bootstrap-setup") && it.contains("sys/mounts/transit"))
    );
    assert_eq!(files_containing(site.home(), b"hfs."), [site.home().join(".holdfast-token")]);

    // The setup is never read again, and a later `apply` does not open the invitation.
    site.append("setup/late.hcl", r#"secrets "pki" {}"#);
    fs::remove_file(site.home().join("prod/bootstrap.key")).unwrap();
    site.start_all();
    for machine in &site.machines {
        eventually("a start", async || machine.status().await["sealed"] == true).await;
        assert!(machine.server().arg("--check").status().unwrap().success());
    }
    until("a leader", Duration::from_secs(30), || site.attempt("operator unseal --key a --yes"))
        .await;
    eventually("all to be sealed", async || {
        site.machines[0].http().get("sys/ceremonies").await.body["pending"][0]["sealed_nodes"]
            == json!([1, 2, 3])
    })
    .await;
    site.approve().await;
    site.await_service().await;
    assert!(admin.data("sys/mounts").await["pki/"].is_null());
    site.run("apply prod/setup --force").await;
    site.log_in(1).await;
}

const MISTAKES: &str = r#"
auth "approle" {}
secrets "keys" { type = "pki" }
path "auth/approle/role/oops" { token_policies = ["admin"] }
path "auth/approle/role/web" { token_policies = ["admin"] token_ttl = "1h" }
path "auth/token/roles/oops" { allowed_policies = ["admin"] }
path "sys/namespaces/oops" {}
path "identity/oidc/config" { issuer = "https://oops.example" }
path "identity/entity/name/oops" { policies = ["admin"] }
path "identity/entity/name/ben" { aliases = { userpass = "oops" } }
"#;
const CORRECTED: &str = r#"
auth "approle" {}
secrets "keys" { type = "transit" }
path "auth/approle/role/web" { token_ttl = "1h" }
path "identity/entity/name/ben" {}
"#;

#[tokio::test]
async fn failed_setup_names_its_object_and_serves_nobody() {
    let (mut site, bucket) = site_with_backup().await;
    let role = r#"path "identity/group/name/web" { type = "none" }"#;
    site.append("setup/role.hcl", &format!("# A role.\n{role}"));
    site.append("setup/early.hcl", MISTAKES);
    bucket.state().fault =
        Some(Box::new(|request| (request.method != "GET").then(|| (403, String::new()))));
    site.start_all();
    site.await_holders().await;
    site.approve().await;
    let serves_nobody = async |why: &str| {
        for machine in &site.machines {
            machine.waits_for(why).await;
            let login =
                machine.http().post("auth/userpass/login/anna", json!({ "password": "x" })).await;
            assert!(login.expect(503).text.contains("until its setup has ended"));
            machine.http().get("sys/health?standbyok=true").await.expect(474);
        }
        let status = site.attempt("status").await.unwrap_err();
        assert!(status.starts_with("exit 2") && status.contains("Waits for"), "{status}");
    };
    serves_nobody("role.hcl, line 2: identity/group/name/web").await;

    let file = site.home().join("prod/setup/role.hcl");
    for (reference, why) in [
        (
            r#"env = "AWS_SECRET_ACCESS_KEY""#,
            "add the variable AWS_SECRET_ACCESS_KEY to setup_variables",
        ),
        (r#"file = "../bootstrap.key""#, "../bootstrap.key is outside this directory"),
    ] {
        fs::write(&file, role.replace("\"none\"", &format!("{{ {reference} }}"))).unwrap();
        serves_nobody(why).await;
    }

    fs::remove_file(file).unwrap();
    let early = site.home().join("prod/setup/early.hcl");
    fs::write(&early, CORRECTED).unwrap();
    serves_nobody("has written identity/oidc/config, which cannot be deleted").await;
    site.append("setup/early.hcl", r#"path "identity/oidc/config" { issuer = "" }"#);
    serves_nobody("the first snapshot of schedule continuous has failed").await;
    bucket.state().fault = None;
    site.await_service().await;
    let admin = site.accept_link().await;
    for gone in [
        "auth/approle/role/oops",
        "auth/token/roles/oops",
        "sys/namespaces/oops",
        "identity/entity/name/oops",
    ] {
        admin.get(gone).await.expect(404);
    }
    assert_eq!(admin.data("auth/approle/role/web").await["token_policies"], json!([]));
    assert_eq!(admin.data("identity/entity/name/ben").await["aliases"], json!([]));
    assert_eq!(admin.data("sys/mounts/keys").await["type"], "transit");
    site.run("diff prod/setup").await;
}

#[tokio::test]
async fn cluster_without_disks_waits_for_a_restore() {
    let (mut site, bucket) = site_with_backup().await;
    form(&mut site).await.put_secret("app", json!({ "password": "kept" })).await;
    let admin = site.log_in(0).await;
    let index = admin.get("sys/leader").await.body["raft_applied_index"].as_u64();
    eventually("the archive", async || {
        let probe = admin.data("sys/storage/raft/snapshot-auto/probe/continuous").await;
        probe["archive"]["index"].as_u64() >= index
    })
    .await;
    site.machines.iter_mut().for_each(|machine| machine.lose_disk());
    bucket.state().fault = Some(Box::new(|_| Some((403, String::new()))));
    site.start_all();
    site.machines[2].waits_for("a listing of s3://backups/holdfast to succeed").await;
    bucket.state().fault = None;
    for machine in &site.machines {
        machine.waits_for("has the backups of an earlier cluster").await;
        machine.http().get("sys/health").await.expect(501);
    }
    assert_init_is_refused(&site).await;

    fs::copy(site.home().join("prod/bootstrap.key"), site.home().join("old.key")).unwrap();
    site.run("cluster prepare prod --for-restore").await;
    site.start_all();
    site.machines[0].waits_for("a restore: ").await;
    site.run("cluster fetch-ca prod").await;
    let restore = format!(
        "operator snapshot restore s3://backups/holdfast/ --at latest --yes --endpoint {} --addr https://{}",
        bucket.url, site.machines[0].address
    );
    for flag in ["", "--bootstrap-key old.key"] {
        let refused = site.attempt(&format!("{restore} {flag}")).await.unwrap_err();
        assert!(refused.contains("a restore needs its key"), "{refused}");
    }
    site.run(&format!("{restore} --bootstrap-key prod/bootstrap.key")).await;
    site.approve().await;
    for machine in &site.machines[1..] {
        eventually("its join", async || machine.status().await["initialized"] == true).await;
        machine.waits_for("the key holders to unseal the cluster:").await;
    }
    site.approve().await;
    site.await_service().await;
    let admin = site.log_in(2).await;
    three_voters(&site, &admin).await;
    assert_eq!(admin.data("secret/data/app").await["data"]["password"], "kept");
}

#[tokio::test]
async fn used_key_restores_but_admits_nobody() {
    let mut site = FormingSite::prepare("").await;
    form(&mut site).await.put_secret("app", json!({ "password": "kept" })).await;
    site.run("operator snapshot save saved.snap").await;
    site.machines[2].lose_disk();
    site.machines[2].start();
    site.machines[2].waits_for("an invitation in").await;
    let wrong = site.log_in(0).await.write("sys/cluster/invite", json!({ "replaces": 1 })).await;
    site.append("invitation", wrong["data"]["token"].as_str().unwrap());
    site.machines[2].waits_for("replaces node 1, but this address is that of node").await;
    fs::remove_file(site.home().join("prod/invitation")).unwrap();

    site.machines.iter_mut().for_each(|machine| machine.lose_disk());
    let file = site.home().join("prod/bootstrap.toml");
    let text = fs::read_to_string(&file).unwrap();
    let expiry = text.lines().find(|line| line.starts_with("expires")).unwrap();
    fs::write(&file, text.replace(expiry, "expires = 2020-01-01T00:00:00Z")).unwrap();
    site.start_all();
    site.machines[1].waits_for("expired at 2020-01-01").await;
    assert_init_is_refused(&site).await;
    assert!(site.attempt("cluster fetch-ca prod").await.unwrap_err().contains("proves no CA"));
    fs::copy(site.machines[0].dir.join("ca.pem"), site.home().join("prod/ca.pem")).unwrap();
    let first = &site.machines[0].address;
    site.run(&format!("operator snapshot restore saved.snap --yes --bootstrap-key prod/bootstrap.key --addr https://{first}")).await;
    site.approve().await;
    let admin = site.log_in(0).await;
    assert_eq!(admin.data("secret/data/app").await["data"]["password"], "kept");
    for machine in &site.machines[1..] {
        machine.waits_for("an invitation in").await;
    }
    eventually("the first node to stop forming", async || {
        site.machines[0].status().await["waits_for"].is_null()
    })
    .await;
    assert_eq!(admin.data("sys/ha-status").await["nodes"].as_array().unwrap().len(), 1);
}

//! Tests that unrelated requests on the same state both commit, and that related ones still conflict.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_barrier::{CommitError, Txn};
use holdfast_contract::{Refusal, mounts};
use holdfast_fixture::{TestCluster, alias_of, expect_denied, expect_refusal, set_format};
use holdfast_lease::jobs;
use holdfast_lease::limits::{self, Counted, Scope};
use holdfast_types::NamespaceId;
use serde_json::{Value as Json, json};
use std::time::Duration;

const ROOT: NamespaceId = NamespaceId::ROOT;
const LOGIN: &str = "auth/approle/login";
const LEASE: Counted<'_> = Counted::Lease(mounts::SYSTEM, "a");

async fn proposals(cluster: &TestCluster, token: &str, path: &str, body: Json) -> u64 {
    let before = cluster.replica.proposals();
    cluster.node.post(token, path, body).await;
    cluster.replica.proposals() - before
}

fn begin(cluster: &TestCluster) -> Txn {
    cluster.node.0.barrier().begin_local().unwrap()
}

async fn commits(cluster: &TestCluster, txn: Txn) -> bool {
    match cluster.node.0.barrier().commit(txn, Duration::from_secs(5)).await {
        Err(CommitError::Conflict) => false,
        other => other.map(|_| true).unwrap(),
    }
}

/// Also returns the logins of one entity, whose metadata `job` is their position.
async fn with_logins() -> (TestCluster, impl Fn(usize) -> Json) {
    let cluster = TestCluster::open().await;
    let (method, role) =
        (json!({ "type": "approle" }), json!({ "role_id": "a", "policies": "ci" }));
    cluster.post("sys/auth/approle", method).await;
    cluster.post("auth/approle/role/a", role).await;
    for job in ["0", "1", "2"] {
        let body =
            json!({ "secret_id": job.repeat(36), "metadata": json!({ "job": job }).to_string() });
        cluster.post("auth/approle/role/a/custom-secret-id", body).await;
    }
    let login = |job: usize| json!({ "role_id": "a", "secret_id": job.to_string().repeat(36) });
    (cluster, login)
}

#[tokio::test]
async fn login_metadata_conflicts_only_with_templates_that_read_it() {
    let (cluster, login) = with_logins().await;
    let auth = cluster.post_auth(LOGIN, login(0)).await;
    let (token, body) = (&auth.client_token, json!({ "v": 1 }));
    cluster.meanwhile(LOGIN, login(1));
    assert_eq!(proposals(&cluster, "", LOGIN, login(2)).await, 1);
    let alias = alias_of(&cluster, &auth.entity_id).await;
    assert_eq!(alias["metadata"]["job"], "2");

    let policy = |part: &str| {
        let accessor = alias["mount_accessor"].as_str().unwrap();
        format!(
            r#"path "kv/{{{{identity.entity.aliases.{accessor}.{part}}}}}" {{ policy = "write" }}"#
        )
    };
    cluster.policy("ci", &policy("name")).await;
    cluster.meanwhile(LOGIN, login(1));
    assert_eq!(proposals(&cluster, token, "kv/a", body.clone()).await, 1);
    cluster.policy("ci", &policy("metadata.job")).await;
    cluster.node.post(token, "kv/1", body.clone()).await;
    cluster.meanwhile(LOGIN, login(0));
    expect_denied(cluster.node.write(token, "kv/1", body.clone()).await);

    // The last login wins, also if it changes nothing in its node's stale state.
    cluster.replica.set_lagging(true);
    cluster.other.post("", LOGIN, login(1)).await;
    cluster.post(LOGIN, login(0)).await;
    cluster.node.post(token, "kv/0", body).await;
}

#[tokio::test]
async fn login_metadata_follows_its_alias_until_it_is_renamed() {
    let (cluster, login) = with_logins().await;
    let mut owner = cluster.post_auth(LOGIN, login(0)).await.entity_id;
    let id = alias_of(&cluster, &owner).await["id"].clone();
    for (job, path) in [(1, "identity/entity/merge"), (2, "identity/entity-alias")] {
        cluster.post(LOGIN, login(job)).await;
        let new = cluster.post("identity/entity", json!({})).await;
        let new = new.data.unwrap()["id"].as_str().unwrap().to_owned();
        let body = match job {
            1 => json!({ "from_entity_ids": [owner], "to_entity_id": new }),
            _ => json!({ "id": id, "canonical_id": new }),
        };
        cluster.post(path, body).await;
        let alias = alias_of(&cluster, &new).await;
        assert_eq!(alias["metadata"]["job"], job.to_string());
        owner = new;
    }
    cluster.meanwhile(LOGIN, login(0));
    let renamed = json!({ "id": id, "name": "b" });
    cluster.post("identity/entity-alias", renamed).await;
    assert!(alias_of(&cluster, &owner).await["metadata"].is_null());
}

#[tokio::test]
async fn lagging_node_does_not_refuse_a_login_below_the_quota() {
    let (cluster, login) = with_logins().await;
    let quota = json!({ "path": "auth/approle", "max_leases": 1 });
    cluster.post("sys/quotas/lease-count/a", quota).await;
    let auth = cluster.post_auth(LOGIN, login(0)).await;
    cluster.replica.set_lagging(true);
    let (token, path) = (&auth.client_token, "auth/token/revoke-self");
    cluster.other.post(token, path, json!({})).await;
    cluster.post(LOGIN, login(0)).await;
    let refusal = expect_refusal(cluster.write(LOGIN, login(0)).await);
    assert!(matches!(refusal, Refusal::RateLimited(_)));
}

/// Rounds of random operations on one state, which commit in turn. The format rises within a round.
#[tokio::test]
async fn lease_count_is_exact_under_concurrent_changes() {
    let cluster = TestCluster::open().await;
    set_format(&cluster, 8).await;
    let (mut used, mut max, scope) = (8, 10, &Scope::Namespace);
    let set = |txn: &mut Txn, max| limits::set(txn, ROOT, (ROOT, scope), max, |_| Ok(8));
    let mut txn = begin(&cluster);
    set(&mut txn, max).unwrap();
    assert!(commits(&cluster, txn).await);
    for round in 0..60 {
        let mut evaluated = Vec::new();
        for turn in 0..6 {
            if (round, turn) == (3, 3) {
                set_format(&cluster, 9).await;
            }
            let (mut txn, mut dice) = (begin(&cluster), [0]);
            txn.fill_random(&mut dice);
            let choice = if used < 6 { 0 } else { u64::from(dice[0] % 20) };
            match choice {
                0 => limits::add(&mut txn, ROOT, LEASE).unwrap(),
                1..=2 => set(&mut txn, 6 + 3 * choice).unwrap(),
                3..=8 => limits::give_back(&mut txn, ROOT, LEASE).unwrap(),
                _ => assert_eq!(limits::take(&mut txn, ROOT, LEASE), Ok(used < max)),
            }
            evaluated.push((txn, choice));
        }
        while let Some((txn, choice)) = evaluated.pop() {
            if txn.has_writes() && commits(&cluster, txn).await {
                assert!(choice <= 8 || used < max);
                match choice {
                    1..=2 => max = 6 + 3 * choice,
                    3..=8 => used -= 1,
                    _ => used += 1,
                }
            }
        }
        let shown = limits::get(&mut begin(&cluster), ROOT, ROOT, scope).unwrap();
        assert_eq!(shown.unwrap().used, used);
    }
}

/// Two requests choose the same shard once in 256 times.
#[tokio::test]
async fn logins_below_a_quota_and_unrelated_mounts_rarely_conflict() {
    let (cluster, login) = with_logins().await;
    let quota = json!({ "path": "auth/approle", "max_leases": 10_000 });
    cluster.post("sys/quotas/lease-count/a", quota).await;
    cluster.post(LOGIN, login(0)).await;
    let (mut conflicts, kv) = (0, json!({ "type": "kv" }));
    for round in 0..6 {
        cluster.meanwhile(LOGIN, login(0));
        conflicts += proposals(&cluster, "", LOGIN, login(0)).await - 1;
        cluster.meanwhile(&format!("sys/mounts/team/a{round}"), kv.clone());
        let path = format!("sys/mounts/team/b{round}");
        conflicts += proposals(&cluster, &cluster.root, &path, kv.clone()).await - 1;
    }
    assert!(conflicts <= 3, "{conflicts} conflicts");
}

#[tokio::test]
async fn overlapping_mounts_and_namespaces_exclude_each_other() {
    let paths = ["mounts/#", "mounts/#/b", "mounts/#/b/c", "namespaces/#"];
    let body = |path: &str| match path.contains("mounts") {
        true => json!({ "type": "kv" }),
        false => json!({}),
    };
    for format in [8, 9] {
        let cluster = TestCluster::open().await;
        set_format(&cluster, format).await;
        for pair in 0..15 {
            let path = |at: usize| format!("sys/{}", paths[at]).replace('#', &format!("p{pair}"));
            let (first, second) = (path(pair / 4), path(pair % 4));
            cluster.meanwhile(&first, body(&first));
            let refusal = expect_refusal(cluster.write(&second, body(&second)).await);
            assert!(matches!(refusal, Refusal::Invalid(_)), "{first} {second}");
        }
    }
}

#[tokio::test]
async fn new_work_for_a_due_job_conflicts_only_with_its_run() {
    let cluster = TestCluster::open().await;
    let wake = || {
        let mut txn = begin(&cluster);
        jobs::run_by(&mut txn, ROOT, mounts::SYSTEM, "a", 1).unwrap();
        txn
    };
    assert!(commits(&cluster, wake()).await);
    let (mut run, record) = (begin(&cluster), jobs::JobRecord::default());
    jobs::store(&mut run, ROOT, mounts::SYSTEM, "a", record, 2).unwrap();
    for (txn, expected) in [(wake(), true), (wake(), true), (run, false)] {
        assert_eq!(commits(&cluster, txn).await, expected);
    }
}

#[tokio::test]
async fn revocations_share_a_crl_that_has_them_also_after_a_crash() {
    let cluster = TestCluster::open().await;
    let ca = json!({ "common_name": "ca", "key_type": "ec" });
    let role = json!({ "allow_any_name": true, "key_type": "ec", "ttl": "9h" });
    cluster.enable_engine("pki").await;
    cluster.post("pki/root/generate/internal", ca).await;
    cluster.post("pki/roles/a", role).await;
    let issue = async || {
        let issued = cluster.post("pki/issue/a", json!({ "common_name": "a" }));
        json!({ "serial_number": issued.await.data.unwrap()["serial_number"] })
    };
    let is_listed = async |body: &Json| {
        let crl = cluster.data("pki/cert/crl").await;
        let lines = crl["certificate"].as_str().unwrap().lines();
        let text: String = lines.filter(|line| !line.starts_with('-')).collect();
        let serial = body["serial_number"].as_str().unwrap().replace(':', "");
        hex::encode(STANDARD.decode(text).unwrap()).contains(&serial)
    };
    // All are evaluated on one state. Two commit during the build of the first, and share the next one.
    let (all, path) = ([issue().await, issue().await, issue().await], "pki/revoke");
    let before = cluster.replica.proposals();
    for _ in 0..4 {
        cluster.replica.before_next_proposal(tokio::task::yield_now());
    }
    let revoke = async |body: &Json| {
        cluster.post(path, body.clone()).await;
        assert!(is_listed(body).await);
    };
    tokio::join!(revoke(&all[0]), revoke(&all[1]), revoke(&all[2]));
    assert_eq!(cluster.replica.proposals() - before, 3 + 2);

    // The revocation of a lease shares a build after it has lost against another one.
    let role =
        json!({ "allow_any_name": true, "key_type": "ec", "ttl": "9h", "generate_lease": true });
    cluster.post("pki/roles/b", role).await;
    let issued = cluster.post("pki/issue/b", json!({ "common_name": "a" })).await;
    let lease = json!({ "lease_id": issued.lease.unwrap().lease_id });
    cluster.replica.before_next_proposal(async {});
    cluster.meanwhile("pki/crl/rotate", json!({}));
    let count = proposals(&cluster, &cluster.root, "sys/leases/revoke", lease.clone());
    assert_eq!(count.await, 2 + 3);
    assert!(is_listed(&issued.data.unwrap().into()).await);
    expect_refusal(cluster.write("sys/leases/lookup", lease).await);

    for is_repeated in [true, false] {
        let body = issue().await;
        let crashed = cluster.replica.crash_at(1, false);
        tokio::select! {
            _ = cluster.write(path, body.clone()) => panic!("no crash"),
            reached = crashed => reached.unwrap(),
        }
        assert!(!is_listed(&body).await);
        if is_repeated {
            cluster.other.post(&cluster.root, path, body.clone()).await;
        } else {
            cluster.set_time_ms(begin(&cluster).now_ms() + 601_000).await;
            cluster.other.lead().await;
        }
        assert!(is_listed(&body).await);
    }
}

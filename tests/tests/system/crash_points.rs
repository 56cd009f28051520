//! Whatever happens while keys change, the holders can open the data with shares that they have in hand. The server is killed
//! before each sync of a file.

use crate::verdicts::faults::Shim;
use holdfast_shim_layout::{calls, effect, rule};
use holdfast_tests::{Cluster, Http};
use serde_json::{Value as Json, json};

/// Shares that the holders have, by set.
type Hand = Vec<Vec<String>>;

/// Makes the server kill itself.
struct Killer(Shim);

impl Killer {
    /// Counts the syncs from now on, and kills the server before the one after `skip`.
    fn arm(&self, skip: u64) {
        self.0.set(&[
            (rule::ACTIVE, 0),
            (rule::CALLS, calls::SYNC),
            (rule::EFFECT, effect::KILL),
            (rule::SEEN, 0),
            (rule::SKIP, skip),
            (rule::ACTIVE, 1),
        ]);
    }

    /// Returns the number of syncs since [`Self::arm`].
    fn disarm(&self) -> u64 {
        self.0.set(&[(rule::ACTIVE, 0)]);
        self.0.get(rule::SEEN)
    }

    /// How often it has killed the server.
    fn kills(&self) -> u64 {
        self.0.get(rule::HITS)
    }
}

/// A number of syncs that is never reached.
const NEVER: u64 = u64::MAX;

fn texts(list: &Json) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str).map(str::to_owned).collect()
}

/// The answer, unless the server refuses or dies.
async fn ask(http: &Http, path: &str, body: Json) -> Option<Json> {
    let answer = http.try_send("PUT", path, Some(body)).await.ok()?;
    answer.status.is_success().then_some(answer.body)
}

async fn initialize(http: &Http) -> Option<(Vec<String>, String)> {
    let request = json!({ "secret_shares": 2, "secret_threshold": 2 });
    let made = ask(http, "sys/init", request).await?;
    Some((texts(&made["keys"]), made["root_token"].as_str()?.to_owned()))
}

async fn rekey(http: &Http, hand: &mut Hand) -> Option<()> {
    let old = hand[0].clone();
    let request = json!({
        "secret_shares": 2, "secret_threshold": 2, "require_verification": true, "key": old[0],
    });
    ask(http, "sys/rekey/init", request).await?;
    let made = ask(http, "sys/rekey/update", json!({ "key": old[1] })).await?;
    let new = texts(&made["keys"]);
    hand.push(new.clone());
    for share in new {
        ask(http, "sys/rekey/verify", json!({ "key": share })).await?;
    }
    Some(())
}

/// Restarts the server and unseals it with a set that the holders have. The others are forgotten.
async fn reopen(cluster: &mut Cluster, hand: &mut Hand) {
    cluster.node(1).kill();
    cluster.start(1).await;
    let http = cluster.http(1);
    for set in std::mem::take(hand) {
        let mut status = Json::Null;
        for share in &set {
            let answer = ask(&http, "sys/unseal", json!({ "key": share })).await;
            status = answer.unwrap_or_default();
        }
        if status["sealed"] == json!(false) {
            hand.push(set);
            return;
        }
    }
    panic!("no shares that the holders have unseal the cluster");
}

async fn check_data(cluster: &Cluster) {
    let read = cluster.root(1).get("secret/data/kept").await.expect(200);
    assert_eq!(read.body["data"]["data"]["a"], json!("1"));
}

/// A server that can be killed at a sync.
async fn server() -> (Cluster, Killer) {
    let mut cluster = Cluster::configured(1);
    let killer = Killer(Shim::new());
    cluster.node(1).variables = killer.0.variables();
    cluster.start(1).await;
    (cluster, killer)
}

/// Without an answer to `init` there are no shares, but no data either: the operator starts again.
async fn crash_while_initializing(cluster: &mut Cluster, killer: &Killer) {
    killer.arm(NEVER);
    initialize(&cluster.http(1)).await.expect("keys");
    for skip in 0..killer.disarm() {
        cluster.node(1).kill();
        std::fs::remove_dir_all(&cluster.nodes[0].data).expect("a data directory");
        cluster.start(1).await;
        killer.arm(skip);
        let made = initialize(&cluster.http(1)).await;
        killer.disarm();
        if let Some((shares, _)) = made {
            reopen(cluster, &mut vec![shares]).await;
        }
    }
    cluster.node(1).kill();
    std::fs::remove_dir_all(&cluster.nodes[0].data).expect("a data directory");
    cluster.start(1).await;
}

#[tokio::test]
async fn shares_in_hand_open_the_data_after_any_crash() {
    let (mut cluster, killer) = server().await;
    crash_while_initializing(&mut cluster, &killer).await;

    let (shares, root_token) = initialize(&cluster.http(1)).await.expect("keys");
    cluster.keys.root_token = root_token;
    let mut hand = vec![shares];
    reopen(&mut cluster, &mut hand).await;
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    let root = cluster.root(1);
    root.post("sys/mounts/secret", mount).await.expect(204);
    root.put_secret("kept", json!({ "a": "1" })).await;

    killer.arm(NEVER);
    rekey(&cluster.http(1), &mut hand).await.expect("new shares");
    let syncs = killer.disarm();
    reopen(&mut cluster, &mut hand).await;
    for skip in 0..syncs {
        killer.arm(skip);
        let _interrupted = rekey(&cluster.http(1), &mut hand).await;
        killer.disarm();
        reopen(&mut cluster, &mut hand).await;
        check_data(&cluster).await;
        let cancel = json!({ "key": hand[0][0] });
        let http = cluster.http(1);
        http.send("DELETE", "sys/rekey/init", Some(cancel)).await.expect(204);
    }
    for path in ["sys/rotate/keyring", "sys/rotate/root"] {
        killer.arm(NEVER);
        ask(&root, path, json!({})).await.expect("a new key");
        for skip in 0..killer.disarm() {
            killer.arm(skip);
            let _interrupted = ask(&root, path, json!({})).await;
            killer.disarm();
            reopen(&mut cluster, &mut hand).await;
            check_data(&cluster).await;
        }
    }
    // Each of the four operations makes at least one transaction, which is synced once.
    assert!(killer.kills() >= 4, "{} kills", killer.kills());
}

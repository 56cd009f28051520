//! `docs/operations/compromise.md`, and the rotation of an operator's own CA.

use super::terminal::Terminal;
use crate::members::{Keys, Machine, await_voters, invite};
use holdfast_client::{Client, Token};
use holdfast_tests::{Cluster, Http, eventually};
use serde_json::json;
use std::cell::Cell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const STOLEN_KEYS: &str = "incident theft list --kind cluster-keys";

fn terminal(machine: &Machine, keys: &Keys, ca: &str) -> Terminal {
    Terminal {
        ca: Some(ca.into()),
        ..Terminal::new(
            machine.dir.parent().unwrap(),
            &format!("https://{}", machine.address),
            &keys.root,
        )
    }
}

fn configure_seal(machine: &Machine, name: &str, byte: &str) {
    let file = machine.dir.join(name);
    fs::write(&file, byte.repeat(32)).unwrap();
    fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
    machine.configure(
        "[peer]",
        &format!("[[seal]]\nname = '{name}'\ntype = 'key-file'\npath = '{name}'\n[peer]"),
    );
}

/// Writes and reads at each address, on new connections and without retries, until the work is done.
async fn without_a_failed_request(
    addresses: &[String],
    ca: &Path,
    token: &str,
    work: impl Future<Output = ()>,
) {
    let is_done = &Cell::new(false);
    let clients = addresses.iter().enumerate().map(|(at, address)| async move {
        let mut count = 0;
        while !is_done.get() {
            let http =
                Http::trusting(address, Some(&fs::read_to_string(ca).unwrap())).with_token(token);
            count += 1;
            let path = format!("cubbyhole/{at}");
            http.post(&path, json!({ "count": count })).await.expect(204);
            assert_eq!(http.get(&path).await.expect(200).body["data"]["count"], count);
        }
        assert!(count > 1);
    });
    tokio::join!(futures::future::join_all(clients), async {
        work.await;
        is_done.set(true);
    });
}

/// A client that is never restarted.
fn application(address: &str, ca: &Path, token: &str) -> Client {
    Client::builder()
        .addr(address)
        .token(Token::new(token))
        .ca_cert(fs::read(ca).unwrap())
        .reload_ca_from(ca)
        .attempts(1)
        .build()
        .unwrap()
}

#[tokio::test]
async fn what_a_thief_kept_is_useless_after_the_runbook() {
    let parent = tempfile::tempdir().unwrap();
    let home = parent.path();
    let [mut one, mut two, mut three, mut thief] =
        ["one", "two", "three", "thief"].map(|name| Machine::new(&parent, name));
    let keys = one.found_cluster().await;
    for machine in [&mut two, &mut three] {
        machine.start(&invite(&one, &keys, &["cluster", "invite"]));
    }
    await_voters(&one, &keys, &[&two, &three]).await;
    two.kill();
    configure_seal(&two, "stolen-seal", "5a");
    two.start(&[]);
    two.unseal(&keys.share).await;
    for name in ["old.pem", "application.pem"] {
        fs::copy(one.dir.join("ca.pem"), home.join(name)).unwrap();
    }
    let operator = terminal(&two, &keys, "two/ca.pem");
    operator.insist("operator auto-unseal add stolen-seal").await;
    operator.run("operator snapshot save stolen.snap").await;
    let invitation = invite(&one, &keys, &["cluster", "invite"]);
    let client = application(&operator.address, &home.join("application.pem"), &keys.root);
    client.read("sys/mounts").await.unwrap();
    // The thief's copy is of a node that stays a member, so only the rotation can shut it out.
    two.kill();
    let copy = std::process::Command::new("cp").arg("-a").args([&two.dir, &thief.dir]).status();
    assert!(copy.unwrap().success());
    configure_seal(&two, "new-seal", "a5");
    two.start(&[]);

    let share = retire_shares(&operator, &keys).await;
    three.kill();
    three.start(&[]);
    terminal(&three, &keys, "old.pem").insist("read sys/seal-status").await;
    operator.insist("write cubbyhole/leader elected=1").await;
    let addresses = [&one, &two].map(|machine| format!("https://{}", machine.address));
    without_a_failed_request(
        &addresses,
        &home.join("old.pem"),
        &keys.root,
        rotate(&operator, &three, &share),
    )
    .await;
    let key = operator.run("incident key").await;
    let late = Machine::new(&parent, "late").command(&invitation).output().unwrap();
    assert!(!late.status.success());

    two.kill();
    thief.address.clone_from(&two.address);
    impersonate(&mut thief, &client, home).await;
    operator.fails("status", "certificate").await;
    use_the_loot(&terminal(&thief, &keys, "old.pem"), &keys.share, &key).await;

    thief.kill();
    two.start(&[]);
    eventually("the new seal and the new CA to work", async || {
        client.read("sys/mounts").await.is_ok()
    })
    .await;
    add_member(&parent, &keys, [&one, &two, &three]).await;
    revive_the_seal(operator, &keys.share).await;
}

/// A rekey does not end the exposure after a restore while the stolen seal gets its root key.
async fn revive_the_seal(mut operator: Terminal, share: &str) {
    operator.run("operator snapshot restore stolen.snap --force --yes").await;
    operator.run(&format!("operator unseal {share}")).await;
    let token = operator.insist(&format!("operator generate-root {share}")).await;
    token.trim().trim_start_matches("Root token: ").clone_into(&mut operator.token);
    operator.insist("operator rotate-ca status").await;
    let made = operator.json(&format!("operator rekey --shares 1 --threshold 1 {share}")).await;
    operator.run(&format!("operator rekey --verify {}", made["keys"][0].as_str().unwrap())).await;
    operator.fails("operator check", "seals: the automatic seal stolen-seal").await;
}

/// A node that joins later has nothing to confirm.
async fn add_member(parent: &tempfile::TempDir, keys: &Keys, [one, two, three]: [&Machine; 3]) {
    let mut four = Machine::new(parent, "four");
    four.start(&invite(one, keys, &["cluster", "invite"]));
    await_voters(one, keys, &[two, three, &four]).await;
    assert_eq!(
        terminal(one, keys, "old.pem").json("operator rotate-ca status").await["waiting_for"],
        json!({})
    );
}

async fn impersonate(thief: &mut Machine, client: &Client, home: &Path) {
    // The new CA's certificate is public.
    let both = ["old.pem", "one/ca.pem"].map(|name| fs::read(home.join(name)).unwrap());
    fs::write(thief.dir.join("ca.pem"), both.concat()).unwrap();
    thief.start(&[]);
    thief.await_log("handshake failed: error 48").await;
    let answers = async || client.read("sys/seal-status").await.is_ok();
    eventually("an outdated client to accept the thief", answers).await;
    fs::copy(home.join("one/ca.pem"), home.join("application.pem")).unwrap();
    eventually("the updated client to refuse the thief", async || !answers().await).await;
}

async fn retire_shares(operator: &Terminal, keys: &Keys) -> String {
    operator.insist("incident theft open").await;
    operator.fails(STOLEN_KEYS, "cluster-keys: 4.").await;
    operator.insist("operator auto-unseal remove stolen-seal").await;
    let made =
        operator.json(&format!("operator rekey --shares 1 --threshold 1 {}", keys.share)).await;
    let share = made["keys"][0].as_str().unwrap();
    for early in ["operator rotate-ca prepare", "operator rotate --audit-key"] {
        operator.fails(early, "first verify all new shares").await;
    }
    operator.run(&format!("operator rekey --verify {share}")).await;
    operator.run("operator rotate --erase-retired batch-keys").await;
    share.to_owned()
}

async fn rotate(operator: &Terminal, sealed: &Machine, share: &str) {
    operator.fails("operator rotate-ca prepare --wait 3s", "it is sealed").await;
    operator.fails("operator rotate-ca switch", "it is sealed").await;
    operator.fails("cluster invite", "is being rotated").await;
    operator.fails("operator rotate-ca rollback --wait 1s", "it is sealed").await;
    assert_eq!(operator.json("read sys/rotate/ca").await["data"]["phase"], "rolled-back");
    operator.fails("operator check", "CA is unfinished").await;
    sealed.unseal(share).await;
    for step in [
        "rollback", "prepare", "switch", "rollback", "prepare", "switch", "switch", "finish",
        "finish",
    ] {
        operator.run(&format!("operator rotate-ca {step}")).await;
    }
    operator.run("operator rotate --audit-key").await;
    operator.run("operator snapshot save current.snap").await;
    for (name, is_retired) in [("stolen", true), ("current", false)] {
        let shown =
            operator.json(&format!("operator snapshot inspect {name}.snap --contents")).await;
        assert_eq!(shown["retired_audit_key"], is_retired);
    }
    operator.run("operator auto-unseal add new-seal").await;
    operator.run(STOLEN_KEYS).await;
    operator.run("operator snapshot save later.snap").await;
    operator.run("ceremony transcript --out genuine").await;
    operator.run("ceremony verify genuine").await;
}

/// The stolen directory becomes a cluster of its own, which has all the old keys.
async fn use_the_loot(thief: &Terminal, share: &str, new_key: &str) {
    thief.insist(&format!("operator recover --yes {share}")).await;
    thief.insist("ceremony transcript --out forged").await;
    thief.run("ceremony verify forged").await;
    thief.fails("ceremony verify forged --ca-cert one/ca.pem", "another CA").await;
    thief.fails(&format!("ceremony verify forged --key {new_key}"), "another key").await;
    thief.run("operator snapshot inspect stolen.snap --contents").await;
    thief.fails("operator snapshot inspect later.snap --contents", "root key was changed").await;
    let has_seal = |name: &str| {
        fs::read(thief.home.join(name)).unwrap().windows(11).any(|part| part == b"stolen-seal")
    };
    assert!(has_seal("stolen.snap") && !has_seal("later.snap"));
    thief.run("operator snapshot restore later.snap --force --yes").await;
    thief.fails(&format!("operator unseal {share}"), "no longer valid").await;
}

#[tokio::test]
async fn own_ca_is_replaced_without_a_restart_or_a_failed_request() {
    let cluster = Cluster::ready_with_tls(3).await;
    let (home, token) = (cluster.dir(), &cluster.keys.root_token);
    let operator = Terminal {
        ca: Some("certs/ca.pem".into()),
        ..Terminal::new(home, &cluster.nodes[0].api, token)
    };
    operator.fails("operator rotate-ca prepare", "Rotating your own CA").await;
    create_own_ca(&cluster, &operator).await;
    let both = ["new/ca.pem", "certs/ca.pem"].map(|name| fs::read(home.join(name)).unwrap());
    fs::write(home.join("both.pem"), both.concat()).unwrap();
    let counts = |text: &str| log_counts(&cluster, text);
    let install = async |files: &[(String, String)], logged: &str, times: usize| {
        let before = counts(logged);
        for (from, to) in files {
            fs::rename(home.join(from), home.join("certs").join(to)).unwrap();
        }
        eventually(logged, async || {
            counts(logged).iter().zip(&before).all(|(now, before)| *now >= before + times)
        })
        .await;
    };
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.api.clone()).collect();
    without_a_failed_request(&addresses, &home.join("certs/ca.pem"), token, async {
        install(&[("both.pem".into(), "ca.pem".into())], "using new certificates", 1).await;
        let names = (1..=3).flat_map(|id| ["pem", "key"].map(|kind| format!("node-{id}.{kind}")));
        install(
            &names.map(|name| (format!("new/{name}"), name)).collect::<Vec<_>>(),
            "using new certificates",
            1,
        )
        .await;
        install(&[("new/ca.pem".into(), "ca.pem".into())], "connected to peer", 2).await;
    })
    .await;
    assert!(
        Http::trusting(&addresses[0], cluster.api_ca.as_deref())
            .try_send("GET", "sys/health", None)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn check_reports_a_stored_ca_that_was_replaced_by_hand() {
    let mut cluster = Cluster::configured(1);
    let file = &cluster.node(1).config;
    let config = fs::read_to_string(file).unwrap();
    fs::write(file, config.replace("[peer]", "[peer]\nca_key_file = 'certs/ca.key'")).unwrap();
    let cluster = cluster.made_ready().await;
    let home = cluster.dir();
    let operator = Terminal::new(home, &cluster.nodes[0].api, &cluster.keys.root_token);
    operator.insist("read sys/cluster/authority").await;
    let is_reported = async || {
        operator.attempt("operator check").await.unwrap_err().contains("does not trust the CA")
    };
    assert!(!is_reported().await);
    create_own_ca(&cluster, &operator).await;
    for name in ["ca.pem", "node-1.pem", "node-1.key"] {
        fs::rename(home.join("new").join(name), home.join("certs").join(name)).unwrap();
    }
    eventually("the finding", is_reported).await;
}

async fn create_own_ca(cluster: &Cluster, operator: &Terminal) {
    let config: toml::Table =
        fs::read_to_string(&cluster.nodes[0].config).unwrap().parse().unwrap();
    let name = config["cluster"]["name"].as_str().unwrap();
    operator
        .run(&format!("cluster certs --name {name} --nodes 3 --host 127.0.0.1 --out new"))
        .await;
}

fn log_counts(cluster: &Cluster, text: &str) -> Vec<usize> {
    let logs = cluster.nodes.iter().map(|node| fs::read_to_string(&node.log));
    logs.map(|log| log.unwrap().matches(text).count()).collect()
}

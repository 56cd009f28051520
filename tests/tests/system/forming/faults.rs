//! Whatever happens while it forms, the result is one cluster or a clear wait.

use super::{assert_init_is_refused, site_with_backup, three_voters};
use crate::verdicts::faults::Shim;
use holdfast_shim_layout::{calls, effect, rule};
use holdfast_tests::{FormingSite, free_address, until};
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

#[tokio::test]
async fn nodes_start_in_every_order() {
    let forms = async |order: [usize; 3]| {
        let mut site = FormingSite::prepare("").await;
        let last = site.machines[order[2]].address.clone();
        for at in order {
            site.machines[at].start();
            if at != order[2] {
                site.machines[at].waits_for("cannot be reached").await;
                assert_eq!(site.machines[at].status().await["initialized"], false);
            }
            if at == order[1] {
                site.machines[at].waits_for(&format!("{last}, which cannot be reached")).await;
            }
        }
        site.await_holders().await;
        let id = site.machines[0].status().await["cluster_id"].clone();
        for machine in &site.machines {
            assert_eq!(machine.status().await["cluster_id"], id);
        }
    };
    for [one, other] in [[[0, 1, 2], [0, 2, 1]], [[1, 0, 2], [1, 2, 0]], [[2, 0, 1], [2, 1, 0]]] {
        tokio::join!(forms(one), forms(other));
    }
}

/// Kills a node before its first sync of a file, then before its second, and so on, until the cluster serves. The key holders
/// approve whenever they are asked.
async fn crash_at_each_sync(victim: usize) {
    let ((mut site, bucket), shim) = (site_with_backup().await, Shim::new());
    site.machines[victim].variables = shim.variables();
    let (started, mut lives, mut clusters) = (Instant::now(), 0, BTreeSet::new());
    let mut pause = tokio::time::interval(Duration::from_millis(50));
    'forming: loop {
        pause.tick().await;
        let logs = || site.machines.iter().map(|it| it.log()).collect::<Vec<_>>().join("\n\n");
        assert!(started.elapsed() < Duration::from_mins(5), "after {lives} starts:\n{}", logs());
        for at in 0..3 {
            if !site.machines[at].runs() {
                if at == victim {
                    assert_eq!(shim.get(rule::HITS), lives, "{}", site.machines[at].log());
                    shim.set(&[(rule::SEEN, 0), (rule::SKIP, lives)]);
                    shim.break_disk(calls::SYNC, effect::KILL, 0);
                    lives += 1;
                }
                site.machines[at].start();
            }
            let (machine, status) = (&site.machines[at], site.machines[at].status().await);
            clusters.extend(status["cluster_id"].as_str().map(str::to_owned));
            assert!(clusters.len() <= 1);
            // `fetch-ca` takes a node that waits for nothing as formed.
            assert!(status["initialized"] != false || status["waits_for"].is_string(), "{status}");
            let login =
                machine.http().try_send("POST", "auth/userpass/login/bob", Some(json!({}))).await;
            if login.is_ok_and(|answer| answer.status != 503) {
                break 'forming;
            }
            if status["waits_for"].as_str().is_some_and(|text| text.starts_with("the key holders"))
            {
                for holder in ["a", "b"] {
                    let flags =
                        format!("--yes --ca-cert node1/ca.pem --addr https://{}", machine.address);
                    drop(site.attempt(&format!("operator unseal --key {holder} {flags}")).await);
                }
            }
        }
    }
    assert!(lives > 20, "{lives}");
    assert!(bucket.state().files.keys().any(|name| name.ends_with(".snap")));
    shim.repair_disk();
    site.machines[victim].start();
    site.run("cluster fetch-ca prod").await;
    until("the last unseal", Duration::from_secs(60), || async {
        for holder in ["a", "b"] {
            site.attempt(&format!("operator unseal --key {holder} --yes")).await?;
        }
        let status = site.machines[victim].status().await;
        (status["sealed"] == false).then_some(()).ok_or(status.to_string())
    })
    .await;
    site.await_service().await;
    let admin = site.accept_link().await;
    three_voters(&site, &admin).await;
    admin.put_secret("app", json!({ "a": "b" })).await;
}

#[tokio::test]
async fn first_node_crashes_at_each_step() {
    crash_at_each_sync(0).await;
}

#[tokio::test]
async fn second_node_crashes_at_each_step() {
    crash_at_each_sync(1).await;
}

#[tokio::test]
async fn third_node_crashes_at_each_step() {
    crash_at_each_sync(2).await;
}

const NOBODY: usize = usize::MAX;

/// Puts each machine behind a relay. Returns which machine is cut off over TCP, and which over UDP.
async fn relays(site: &mut FormingSite) -> [Arc<AtomicUsize>; 2] {
    let cuts = [(); 2].map(|()| Arc::new(AtomicUsize::new(NOBODY)));
    let mut sockets = Vec::new();
    for (at, machine) in site.machines.iter_mut().enumerate() {
        let (listed, own): (SocketAddr, _) = (machine.address.parse().unwrap(), free_address());
        let peer = |api: SocketAddr| SocketAddr::new(api.ip(), api.port() + 1);
        let listens = [("HOLDFAST_API_LISTEN", own), ("HOLDFAST_PEER_LISTEN", peer(own))];
        machine.variables = listens.map(|(name, it)| (name.into(), it.to_string().into())).into();
        sockets.push((peer(own), Arc::new(UdpSocket::bind(peer(listed)).await.unwrap())));
        let (listener, cut) = (TcpListener::bind(listed).await.unwrap(), Arc::clone(&cuts[0]));
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                if cut.load(Relaxed) != at
                    && let Ok(mut node) = TcpStream::connect(own).await
                {
                    tokio::spawn(async move {
                        tokio::io::copy_bidirectional(&mut client, &mut node).await
                    });
                }
            }
        });
    }
    for to in 0..sockets.len() {
        let (sockets, cut) = (sockets.clone(), Arc::clone(&cuts[1]));
        tokio::spawn(async move {
            let mut packet = vec![0; 1 << 16];
            while let Ok((size, source)) = sockets[to].1.recv_from(&mut packet).await {
                let from = sockets.iter().position(|(own, _)| *own == source).unwrap();
                if ![from, to].contains(&cut.load(Relaxed)) {
                    let _lost = sockets[from].1.send_to(&packet[..size], sockets[to].0).await;
                }
            }
        });
    }
    cuts
}

#[tokio::test]
async fn cut_links_give_a_clear_wait() {
    let mut site = FormingSite::prepare("").await;
    let [tcp, udp] = relays(&mut site).await;
    let [first, _, third] = [0, 1, 2].map(|at| site.machines[at].address.clone());
    tcp.store(0, Relaxed);
    udp.store(2, Relaxed);
    site.start_all();
    for machine in &site.machines[1..] {
        machine.waits_for(&format!("{first}, which cannot be reached")).await;
    }
    tcp.store(NOBODY, Relaxed);
    for machine in &site.machines[..2] {
        machine.waits_for(&format!("{third}, which is catching up over UDP")).await;
    }
    assert_eq!(site.machines[0].status().await["sealed"], false);
    site.machines[0].http().get("sys/mounts").await.expect(503);
    assert_init_is_refused(&site).await;
    udp.store(NOBODY, Relaxed);
    site.await_holders().await;
    site.approve().await;
    site.await_service().await;
    three_voters(&site, &site.accept_link().await).await;
}

#[tokio::test]
async fn emptied_first_node_creates_no_second_cluster() {
    let mut site = FormingSite::prepare("").await;
    // After one promise.
    site.machines[..2].iter_mut().for_each(|machine| machine.start());
    let third = site.machines[2].address.clone();
    site.machines[1].waits_for(&format!("which waits for {third}")).await;
    site.machines[0].lose_disk();
    site.start_all();
    for machine in &site.machines {
        machine.waits_for("has another CA, because a directory was emptied").await;
        assert_eq!(machine.status().await["initialized"], false);
    }

    // After all have joined.
    site.machines.iter_mut().for_each(|machine| machine.lose_disk());
    site.start_all();
    site.await_holders().await;
    site.machines[0].lose_disk();
    site.machines[0].start();
    site.machines[0].waits_for("The cluster exists").await;
    let second = site.machines[1].address.clone();
    site.machines.swap(0, 1);
    site.approve().await;
    let is_served =
        async || site.machines[0].http().get("sys/health?standbyok=true").await.status == 200;
    holdfast_tests::eventually("the setup", is_served).await;
    let admin = site.accept_link().await;

    // The others are down.
    site.machines[0].kill();
    site.machines[2].kill();
    site.machines[1].waits_for(&format!("{second}, which cannot be reached")).await;
    site.start_all();
    until("the holders", Duration::from_secs(60), || async {
        let pending = site.machines[0].http().try_send("GET", "sys/ceremonies", None).await;
        let sealed =
            pending.map(|it| it.body["pending"][0]["sealed_nodes"].clone()).unwrap_or_default();
        (sealed == json!([2, 3])).then_some(()).ok_or(sealed)
    })
    .await;
    site.approve().await;
    let made = admin.write("sys/cluster/invite", json!({ "replaces": 1 })).await;
    site.append("invitation", made["data"]["token"].as_str().unwrap());
    holdfast_tests::eventually("the join", async || site.machines[1].log().contains("joined"))
        .await;
    holdfast_tests::eventually("its seal", async || {
        let pending = site.machines[0].http().get("sys/ceremonies").await;
        // The leader reports it, but this node delivers the shares.
        pending.body["pending"][0]["sealed_nodes"] == json!([4])
            && site.machines[0].log().contains("connected to peer peer=4")
    })
    .await;
    site.approve().await;
    three_voters(&site, &admin).await;
    assert!(!site.machines[1].dir.join("ca.key").exists());
}

#[tokio::test]
async fn foreign_key_admits_nobody() {
    let (mut site, other) = (FormingSite::prepare("").await, FormingSite::prepare("").await);
    let own = site.machines[2].folder.clone();
    let copy = other.home().join("prod");
    let foreign = fs::read_to_string(copy.join("bootstrap.toml")).unwrap();
    let text = fs::read_to_string(own.join("bootstrap.toml")).unwrap();
    let key_of =
        |text: &str| text.lines().find(|it| it.starts_with("public_key")).unwrap().to_owned();
    site.machines[2].folder.clone_from(&copy);
    site.machines[..2].iter_mut().for_each(|machine| machine.start());
    for (file, of_first, of_third) in [
        (text.clone(), "is not ready", "is the key of another bootstrap.toml"),
        (
            text.replace(&key_of(&text), &key_of(&foreign)),
            "has another bootstrap.toml",
            "has another bootstrap.toml",
        ),
    ] {
        fs::write(copy.join("bootstrap.toml"), file).unwrap();
        site.machines[2].start();
        site.machines[2].waits_for(of_third).await;
        site.machines[0]
            .waits_for(&format!("{}, which {of_first}", site.machines[2].address))
            .await;
    }
    let key = rcgen::KeyPair::generate().unwrap();
    let request =
        rcgen::CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
    let status = site.machines[0].http().data("sys/cluster/bootstrap").await;
    let forged = json!({
        "address": site.machines[2].address, "certificate_request": request, "proof": status["ca"]["signature"],
    });
    site.machines[0].http().post("sys/cluster/bootstrap", forged.clone()).await.expect(403);
    assert_eq!(site.machines[0].status().await["initialized"], false);

    site.machines[2].folder = own;
    site.machines[2].start();
    site.await_holders().await;
    site.machines[0].http().post("sys/cluster/bootstrap", forged).await.expect(403);
    let refused = other.attempt("cluster fetch-ca prod --timeout 1s").await.unwrap_err();
    assert!(
        refused.contains("has no CA that the key") && !copy.join("ca.pem").exists(),
        "{refused}"
    );
}

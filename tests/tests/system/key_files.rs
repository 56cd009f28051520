//! Named key holders use the CLI with key files. `key_files.txt` has their commands.

use holdfast_tests::{Cluster, binary, eventually};
use std::process::Command;
use tokio::net::{TcpListener, TcpStream};

/// The flags with which each request of a command reaches the next node.
async fn rotating(cluster: &Cluster) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let own = listener.local_addr()?;
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.api.clone()).collect();
    tokio::spawn(async move {
        for node in nodes.iter().cycle() {
            let mut from = listener.accept().await.expect("a connection").0;
            let to = TcpStream::connect(node.trim_start_matches("http://")).await;
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to?).await });
        }
    });
    Ok(format!("--addr=http://{own} --request-header=Connection=close"))
}

/// Runs a section of the script in the directory of `home`, against the nodes of `cluster`.
async fn play(section: &str, home: &Cluster, cluster: &Cluster) {
    let any = rotating(cluster).await.expect("a port");
    let mut sections = include_str!("key_files.txt").split("\n## ");
    let section = sections.find_map(|one| one.strip_prefix(section));
    for step in section.expect("a section").split("\n$ ").skip(1) {
        let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
        let script =
            format!("holdfast() {{ /usr/bin/timeout 60 \"$0\" \"$@\"; }}; exec 2>&1; {line}");
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", &script]).arg(binary()).env_clear();
        let addresses = cluster.nodes.iter().map(|node| &node.api);
        shell.envs(["HOLDFAST_ADDR", "N2", "N3"].into_iter().zip(addresses));
        shell.env("ANY", &any).current_dir(home.dir());
        eventually(line, || {
            let done = shell.output().expect("a shell");
            let text = String::from_utf8_lossy(&done.stdout);
            let holds = done.status.success() && expected.lines().all(|one| text.contains(one));
            assert!(holds || line.ends_with("# wait"), "{step}\n---\n{text}");
            std::future::ready(holds)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn named_holders_complete_every_ceremony() {
    let mut cluster = Cluster::uninitialized(3).await;
    cluster.leader().await;
    play("Initialize", &cluster, &cluster).await;
    cluster.wait_for_sealed_nodes(&[1, 2, 3]).await;
    play("Unseal", &cluster, &cluster).await;
    cluster.wait_for_sealed_nodes(&[]).await;
    cluster.node(3).kill();
    cluster.start(3).await;
    cluster.leader().await;
    cluster.wait_for_sealed_nodes(&[3]).await;
    play("Node 3 was restarted", &cluster, &cluster).await;
    cluster.node(1).kill();
    cluster.node(2).kill();
    let another = Cluster::uninitialized(1).await;
    another.leader().await;
    play("Another cluster", &cluster, &another).await;
    play("Only node 3 is left", &cluster, &cluster).await;
}

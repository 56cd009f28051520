//! The end of a scenario with `expect.rpo`: all nodes are erased, and new ones restore the continuous backup.

use super::{Facts, Testbed};
use crate::cluster::Cluster;
use crate::scenario::{ClusterShape, Scenario};
use anyhow::ensure;
use holdfast_check::{Verdict, VerdictBuilder};
use holdfast_tests::{AcknowledgedWrites, Azurite, NumberedWriters, free_address};
use std::fs;
use std::path::Path;
use std::time::Duration;

const FOLDER: &str = "holdfast";

/// Starts the backup, and clients that write until the loss.
pub(super) async fn prepare(testbed: &Testbed) -> anyhow::Result<Option<NumberedWriters>> {
    if testbed.archive.is_none() {
        return Ok(None);
    }
    let settings = testbed.azurite.as_ref().map(|store| store.schedule(FOLDER));
    testbed
        .cluster
        .servers
        .back_up_continuously(settings.unwrap_or_else(|| serde_json::json!({})))
        .await?;
    Ok(Some(NumberedWriters::start(&testbed.cluster.servers)))
}

/// Loses all nodes while the writers run. Returns the writes that were acknowledged until then.
pub(super) async fn lose(
    testbed: &mut Testbed,
    writers: NumberedWriters,
    seed: u64,
) -> anyhow::Result<AcknowledgedWrites> {
    let servers = &mut testbed.cluster.servers;
    // Seeds lose the others before, during and after the election.
    let delay = || tokio::time::sleep(Duration::from_millis(seed % 8 * 400));
    let acknowledged = writers.lose(servers, delay).await;
    // The digests need the states, which a start rebuilds from the logs. Sealed nodes add nothing to the archive.
    servers.start_all().await?;
    servers.leader().await;
    Ok(acknowledged)
}

pub(super) async fn restore(
    scenario: &Scenario,
    testbed: &Testbed,
    facts: &Facts,
    binary: &Path,
) -> anyhow::Result<Option<Verdict>> {
    let (Some(rpo), Some(archive), Some(writes)) =
        (scenario.expect.rpo, &testbed.archive, &facts.before_loss)
    else {
        return Ok(None);
    };
    let required = writes.0.iter().filter(|(age, _)| *age >= rpo.0).count();
    ensure!(required > 0, "no write is older than the RPO; make the run longer");
    for (_, node) in testbed.cluster.nodes() {
        fs::remove_dir_all(&node.data)?;
    }
    let dir = testbed.dir.join("new");
    fs::create_dir(&dir)?;
    let peers = [(); 3].map(|()| free_address()).map(|address| (address, address));
    let mut new = Cluster::create(&dir, binary, &ClusterShape::default(), &peers)?.servers;
    new.start_all().await?;
    new.leader().await;
    let source = match &testbed.azurite {
        Some(store) => vec![Azurite::location(FOLDER), format!("--endpoint={}", store.endpoint)],
        None => vec![archive.display().to_string()],
    };
    let restored = async {
        let args = ["restore", "--at=latest", "--yes"].into_iter();
        new.snapshot(&Vec::from_iter(args.chain(source.iter().map(String::as_str)))).await?;
        new.unseal_restored(testbed.cluster.servers.keys.clone()).await?;
        let lost = writes.oldest_lost(&new).await?;
        ensure!(lost < rpo.0, "a write from {lost:.1?} before the loss is missing");
        Ok(lost)
    };
    let mut verdict = VerdictBuilder::new("backup");
    verdict.add_checked(required);
    let lost = restored
        .await
        .map_err(|why| verdict.add_violation(format!("{why:#}").into()))
        .unwrap_or_default();
    Ok(Some(
        verdict.finish(format!("new nodes restored all writes but those of the last {lost:.1?}")),
    ))
}

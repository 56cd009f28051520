//! Three nodes form a cluster from a bootstrap folder, with a backup to a bucket on this machine.

use crate::programs::BenchPlan;
use crate::report::progress;
use crate::results::BenchResults;
use holdfast_doubles::buckets::BucketDouble;
use holdfast_tests::{Cluster, FormingSite};
use std::time::Instant;

pub(crate) async fn measure(plan: &BenchPlan, results: &mut BenchResults) -> anyhow::Result<()> {
    for round in 0..plan.rounds {
        let mut listed = Cluster::configured_for_load(3).with_lan_timing();
        let started = Instant::now();
        listed.bring_up().await?;
        let by_script = started.elapsed().as_secs_f64();
        drop(listed);

        let bucket = BucketDouble::s3().await;
        let flags = format!("--backup s3://backups/holdfast --backup-endpoint {}", bucket.url);
        let mut site = FormingSite::prepare(&flags).await;
        let last = round as usize % site.machines.len();
        for at in (0..site.machines.len()).filter(|at| *at != last) {
            site.machines[at].start();
            site.machines[at].waits_for("cannot be reached").await;
        }
        let started = Instant::now();
        site.machines[last].start();
        site.await_holders().await;
        let until_holders = started.elapsed();
        site.approve().await;
        let approved = Instant::now();
        site.await_service().await;
        for (name, time) in [
            ("From the last start until the holders can approve", until_holders),
            ("From their approval until the cluster serves", approved.elapsed()),
        ] {
            let seconds = time.as_secs_f64();
            let columns = [("s", seconds), ("÷ static cluster", seconds / by_script)];
            results.table("Forming a cluster").add(name, &columns);
        }
        site.accept_link().await;
        progress(&format!("cluster {} of {} formed", round + 1, plan.rounds));
    }
    Ok(())
}

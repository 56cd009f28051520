//! The values below `cluster` apply only once. No tool may report that it has changed them for a cluster that exists.

use super::{
    HELM, PRODUCTION, SAVE_CA, administrator, approve, await_log, await_pods, await_sealed,
    backup_flags, prepared,
};
use holdfast_doubles::buckets::{BucketDouble, BucketRequest};
use holdfast_tests::{PodBed, until};
use std::time::Duration;

const ONE_NODE: &str = "-f $REPOSITORY/cluster-config/helm/values-one-machine.yaml";
pub(super) const FROZEN: &str =
    "kubectl get configmap holdfast-initial-{holders,setup} -o 'jsonpath={..immutable}'";

fn render(flags: &str) -> String {
    format!(
        "helm template holdfast $REPOSITORY/cluster-config/helm {PRODUCTION} {flags} -s templates/server.yaml"
    )
}

/// What tools do that only render the chart.
async fn sync(bed: &PodBed, flags: &str, dry_run: &str) -> Result<String, String> {
    let apply = format!("kubectl apply --server-side --force-conflicts --dry-run={dry_run} -f -");
    bed.attempt(&format!("{} | {apply}", render(flags))).await
}

async fn upgrade(bed: &PodBed, flags: &str) -> Result<String, String> {
    bed.attempt(&format!("{HELM} {PRODUCTION} {flags}")).await
}

/// Helm must refuse these values for exactly these parts. Returns the commands that it prints.
pub(super) async fn helm_refuses(bed: &PodBed, flags: &str, parts: &[&str]) -> String {
    let refusal = upgrade(bed, flags).await.expect_err(flags);
    let commands: Vec<_> = refusal.lines().filter(|it| it.contains("kubectl replace")).collect();
    assert_eq!(commands.len(), parts.len(), "{refusal}");
    for (command, part) in commands.iter().zip(parts) {
        assert!(command.contains(&format!("holdfast-initial-{part}")), "{refusal}");
    }
    commands.join("\n")
}

async fn all_refuse(bed: &PodBed, flags: &str, part: &str) -> String {
    let refusal = sync(bed, flags, "server").await.expect_err(flags);
    assert!(refusal.contains(&format!("-initial-{part}\" is invalid")), "{refusal}");
    helm_refuses(bed, flags, &[part]).await
}

#[tokio::test]
async fn confirmation_allows_only_the_values_that_it_names() {
    let Some(bed) = prepared(&[]).await else { return };
    let with = |change: &str| format!("{ONE_NODE} --set {change}");
    upgrade(&bed, &format!("{ONE_NODE} --wait")).await.unwrap();
    bed.until(FROZEN, "true true").await;
    sync(&bed, &with("server.replicas=3"), "server").await.unwrap();
    all_refuse(&bed, &with("cluster.adminServiceAccount=false"), "setup").await;
    all_refuse(&bed, &with("'cluster.setup.app\\.hcl='"), "setup").await;

    // Helm either removes the entry, which is refused, or puts it back before the chart sees it.
    let reused = bed.attempt(&format!("{HELM} --reuse-values --set cluster.holders.c=null")).await;
    match reused {
        Ok(notes) => assert!(notes.contains("key holders in the values: a, b, c"), "{notes}"),
        Err(refusal) => assert!(refusal.contains("holdfast-initial-holders"), "{refusal}"),
    }

    let renamed = upgrade(&bed, &with("name=other")).await.unwrap_err();
    assert!(renamed.contains("Set name=holdfast"), "{renamed}");

    // From here on, no leader guards the values.
    bed.run("kubectl cordon node; kubectl delete pod holdfast-0").await;
    let (confirmed, other) = (with("cluster.threshold=3"), with("cluster.holders.c=age1other"));
    bed.run(&all_refuse(&bed, &confirmed, "holders").await).await;
    all_refuse(&bed, &other, "holders").await;
    upgrade(&bed, &confirmed).await.unwrap();
    sync(&bed, &confirmed, "server").await.unwrap();
    all_refuse(&bed, &other, "holders").await;
    all_refuse(&bed, ONE_NODE, "holders").await;

    // Deleting a ConfigMap confirms nothing. After a sync has replaced it, the next leader makes the difference show.
    bed.run("kubectl delete configmap holdfast-initial-holders").await;
    helm_refuses(&bed, &other, &["holders"]).await;
    sync(&bed, &other, "none").await.unwrap();
    bed.run("kubectl uncordon node").await;
    bed.until(FROZEN, "true true").await;
    all_refuse(&bed, &other, "holders").await;

    // A new release would run the same cluster on these claims.
    bed.run(
        "helm uninstall holdfast --wait; kubectl delete configmap holdfast-initial-{holders,setup}",
    )
    .await;
    bed.run(&helm_refuses(&bed, &confirmed, &["holders", "setup"]).await).await;
    upgrade(&bed, &format!("{confirmed} --wait")).await.unwrap();
}

#[tokio::test]
async fn cluster_forms_from_the_last_values_while_its_pods_have_older_ones() {
    let Some(bed) = prepared(&[]).await else { return };
    let bucket = BucketDouble::s3().await;
    let first = backup_flags(&bed, &bucket).await;
    // The setup waits for as long as no listing has its backup.
    let is_listing = |request: &BucketRequest| request.name.is_empty();
    let empty = "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>";
    bucket.state().fault = Some(Box::new(move |it| is_listing(it).then(|| (200, empty.into()))));
    let await_setup = async || {
        bucket.state().requests.clear();
        until("the setup to wait", Duration::from_secs(60), || async {
            let count = bucket.state().requests.iter().filter(|it| is_listing(it)).count();
            (count > 12).then_some(()).ok_or(count)
        })
        .await;
    };
    bed.run("kubectl cordon node").await;
    upgrade(&bed, &first).await.unwrap();
    // What the pods see of an upgrade that has changed the holders.
    bed.run(
        r#"kubectl patch configmap holdfast-initial-holders -p '{"data": {"checksum": "newer"}}'; kubectl uncordon node"#,
    )
    .await;
    await_log(&bed, 0, "the values of the last upgrade").await;
    assert!(!bed.run("kubectl logs holdfast-0").await.contains("initialized the cluster"));
    let renamed = format!("{first} --set cluster.displayName=renamed");
    upgrade(&bed, &format!("{renamed} --force-conflicts")).await.unwrap();
    await_log(&bed, 0, "the key holders to unseal the cluster:").await;
    all_refuse(&bed, &first, "holders").await;

    // The leader changes during the setup, and so do the values during the attempt of the next one.
    bed.until(SAVE_CA, "CERTIFICATE").await;
    approve(&bed, 0).await;
    await_setup().await;
    bed.run("kubectl delete pod holdfast-0 --wait=false").await;
    await_sealed(&bed, 0).await;
    approve(&bed, 0).await;
    await_setup().await;
    let last = format!("{renamed} --set 'cluster.setup.app\\.hcl='");
    upgrade(&bed, &last).await.unwrap();
    bucket.state().fault = None;

    await_pods(&bed, "111").await;
    let admin = administrator(&bed).await;
    admin.get("auth/kubernetes/role/app").await.expect(404);
    assert_eq!(admin.get("sys/seal-status").await.body["cluster_name"], "renamed");
    upgrade(&bed, &last).await.unwrap();
    all_refuse(&bed, &renamed, "setup").await;
}

#[tokio::test]
async fn checksums_in_the_secret_of_an_older_chart_still_count() {
    let Some(bed) = prepared(&[]).await else { return };
    let older =
        format!("helm upgrade --install holdfast cluster-config/helm {PRODUCTION} {ONE_NODE}");
    bed.run(&format!(
        "git -c safe.directory='*' -C $REPOSITORY archive 8c66c876 cluster-config/helm | tar -x
        {older} --wait --timeout 90s"
    ))
    .await;
    bed.until("kubectl get secret holdfast-state -o jsonpath={.data}", "setup-checksum").await;
    let refusal = bed.attempt(&format!("{older} --set cluster.threshold=3")).await.unwrap_err();
    assert!(refusal.contains("apply only to a new cluster"), "{refusal}");
    // The image of that chart needs these fields.
    let fields = "kubectl get configmap holdfast-release -o 'jsonpath={.data.values\\.json}' | grep Checksum";
    let before = bed.run(fields).await;

    helm_refuses(&bed, &format!("{ONE_NODE} --set cluster.threshold=3"), &["holders"]).await;
    let changed = format!("{ONE_NODE} --set cluster.adminServiceAccount=false");
    helm_refuses(&bed, &changed, &["setup"]).await;
    bed.run("kubectl cordon node; kubectl delete pod holdfast-0").await;
    upgrade(&bed, ONE_NODE).await.unwrap();
    assert_eq!(bed.run(fields).await, before);

    // Nothing can refuse this sync yet. The leader accepts its holders, which are unchanged, and not its setup.
    sync(&bed, &changed, "none").await.unwrap();
    bed.run("kubectl uncordon node").await;
    bed.until(FROZEN, "true true").await;
    await_log(&bed, 0, "holdfast-initial-setup").await;
    all_refuse(&bed, &changed, "setup").await;
    bed.run(&format!("{} | grep 'initial-setup.*kubectl replace' | sh", render(&changed))).await;
    sync(&bed, &changed, "none").await.unwrap();
    await_pods(&bed, "1").await;
}

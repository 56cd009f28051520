//! Every step of the built-in plans fails in its bad state, on one real cluster and without test load.

use super::*;
use crate::cluster::Namespace;
use crate::connection::Connection;
use crate::plan::Plan;
use crate::terminal::Progress;
use holdfast_client::Token;
use holdfast_tests::{Cluster, binary, eventually};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::sync::Arc;

struct Stage {
    plans: Vec<Plan>,
    client: Client,
    scripts: Scripts,
}

impl Stage {
    fn plan(&self, name: &str) -> &Plan {
        self.plans.iter().find(|plan| plan.name == name).unwrap()
    }

    async fn sh(&self, script: &str) {
        self.scripts.run(script, &[]).await.unwrap();
    }

    /// Watches the steps of a plan from this one on.
    async fn watch(&self, plan: &str, number: usize) -> StepWatch<'_> {
        let steps = &self.plan(plan).steps[number - 1..];
        StepWatch::new(steps, &self.client, &self.scripts, vec![1, 2, 3]).await.unwrap()
    }
}

async fn check(watch: &mut StepWatch<'_>) -> bool {
    let timeline = LiveTimeline::new(Progress::new(false, String::new()));
    watch.check(true, &timeline).await
}

async fn assert_step_fails(plan: &str, number: usize, mut watch: StepWatch<'_>, says: &str) {
    check(&mut watch).await;
    let what = &Plan::find(plan).unwrap().steps[number - 1].what;
    let step = watch.finish().into_iter().find(|step| step.what == *what).unwrap();
    assert!(step.after_ms.is_none() && !step.is_unknown, "{step:?}");
    assert!(step.error.iter().any(|why| why.contains(says)), "{step:?}");
}

const REFUSED: &str = "did not happen: its script ended with exit status: 1";
const LAPSED: &str = "did not hold throughout";

#[tokio::test]
async fn every_built_in_step_fails_in_its_bad_state() {
    let cluster = Cluster::configured(3);
    let mut key = tempfile::NamedTempFile::new_in(cluster.dir()).unwrap();
    write!(key, "{}", "0123456789abcdef".repeat(4)).unwrap();
    let key = key.path().to_str().unwrap();
    for node in &cluster.nodes {
        let text = fs::read_to_string(&node.config).unwrap();
        let seal = format!("\n[[seal]]\nname = 'disk'\ntype = 'key-file'\npath = '{key}'\n");
        fs::write(&node.config, text + &seal).unwrap();
    }
    let mut cluster = cluster.made_ready().await;
    let connection = Connection {
        addresses: cluster.nodes.iter().map(|node| node.api.clone()).collect(),
        token: Some(Token::new(cluster.keys.root_token.clone())),
        builder: Arc::new(Client::builder),
        headers: Vec::new(),
        environment: Vec::new(),
        program: binary(),
    };
    let namespace = Namespace::open(&connection, &[]).unwrap();
    namespace.create("test", &[]).await.unwrap();
    let stage = Stage {
        plans: Plan::all().unwrap(),
        client: namespace.root,
        scripts: Scripts::new(&connection, &[], &BTreeMap::new()).unwrap(),
    };
    failed_rotation(&stage).await;
    leaked_credential(&stage).await;
    unreachable_kms(&stage, key).await;
    leaders(&stage).await;

    let plan = "sealed-majority";
    assert_step_fails("sealed-majority", 1, stage.watch(plan, 1).await, REFUSED).await;
    // A node that stays down is not sealed.
    let watch = stage.watch(plan, 2).await;
    let follower = *cluster.followers().await.iter().max().unwrap();
    cluster.node(follower).kill();
    let lost = cluster.node(follower).api.clone();
    for address in connection.addresses.iter().filter(|it| **it != lost) {
        let token = Token::new(cluster.keys.root_token.clone());
        let client = Client::builder().addr(address).token(token).build().unwrap();
        eventually("the loss to be noticed", async || {
            let members = Members::find(&client).await.unwrap();
            !members.only(&[follower as u64])[0].healthy
        })
        .await;
    }
    assert_step_fails("sealed-majority", 2, watch, REFUSED).await;
}

async fn failed_rotation(stage: &Stage) {
    let plan = "failed-rotation";
    stage.sh(&stage.plan(plan).prepare.replace("holdfast rotation run", ":")).await;
    assert_step_fails("failed-rotation", 1, stage.watch(plan, 1).await, REFUSED).await;
    assert_step_fails("failed-rotation", 2, stage.watch(plan, 2).await, REFUSED).await;
    let mut watch = stage.watch(plan, 2).await;
    stage.sh("holdfast kv put canary/db password=other").await;
    check(&mut watch).await;
    stage.sh("holdfast kv put canary/db password=first; holdfast delete canary/rotation/db").await;
    assert_step_fails("failed-rotation", 3, watch, LAPSED).await;
}

async fn leaked_credential(stage: &Stage) {
    let plan = "leaked-credential";
    let put = async |password: &str| {
        stage.sh(&format!("holdfast kv put canary/app password={password}")).await
    };
    stage.sh(&stage.plan(plan).prepare).await;
    let mut watch = stage.watch(plan, 1).await;
    put("early").await;
    check(&mut watch).await;
    stage.sh("holdfast write identity/entity/name/ci-runner disabled=true").await;
    assert_step_fails("leaked-credential", 1, watch, REFUSED).await;
    stage.sh("holdfast incident revoke --yes --entity ci-runner").await;
    for leaked in ["early", "rehearsal"] {
        put(leaked).await;
        assert_step_fails("leaked-credential", 2, stage.watch(plan, 2).await, REFUSED).await;
    }
    put("new").await;
    assert!(check(&mut stage.watch(plan, 1).await).await);
}

async fn unreachable_kms(stage: &Stage, key: &str) {
    let (plan, moved) = ("unreachable-kms", format!("{key}.moved"));
    let root = [("HOLDFAST_NAMESPACE", String::new())];
    let baseline = async || stage.scripts.run(&stage.plan(plan).baseline, &root).await;
    baseline().await.unwrap();
    assert_step_fails("unreachable-kms", 1, stage.watch(plan, 1).await, REFUSED).await;
    fs::rename(key, &moved).unwrap();
    baseline().await.unwrap_err();
    let mut watch = stage.watch(plan, 1).await;
    assert!(check(&mut watch).await);
    fs::rename(moved, key).unwrap();
    assert_step_fails("unreachable-kms", 1, watch, LAPSED).await;
}

async fn leaders(stage: &Stage) {
    let plan = "holder-region-loss";
    assert_step_fails("leader-loss", 1, stage.watch("leader-loss", 1).await, "leads").await;
    let (mut same, mut region) = (stage.watch(plan, 1).await, stage.watch("region-loss", 1).await);
    assert!(check(&mut same).await);
    stage.sh("holdfast write canary/config cas_required=true").await;
    assert_step_fails("holder-region-loss", 1, stage.watch(plan, 1).await, "exit status").await;
    stage.sh("holdfast --namespace '' operator step-down").await;
    let leader = async || Members::find(&stage.client).await.unwrap().leader;
    let former = [None, same.first.members.leader];
    eventually("a new leader", async || !former.contains(&leader().await)).await;
    assert_step_fails("holder-region-loss", 2, same, "an election").await;
    // The new leader is in the region that should be lost.
    let leader = leader().await;
    region.serving.retain(|id| Some(*id) != leader);
    assert_step_fails("region-loss", 1, region, "leads").await;
}

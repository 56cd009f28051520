//! An operator's procedures from the manual, interleaved on one cluster whose applications keep running.
//!
//! `HOLDFAST_ORDERS=2..20` runs other orders.

mod applications;
mod site;

use applications::Applications;
use holdfast_tests::{client_program, until};
use site::{PATIENCE, Site};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperatorStep {
    UpgradeOne,
    UpgradeOthers,
    BackUp,
    ReplaceHolder,
    VerifyShares,
    PrepareCa,
    SwitchCa,
    FinishCa,
    ClocksAhead,
    ClocksBack,
    Delete,
    Undo,
    LoseAllNodes,
}

/// Each step with the one that must precede it.
const STEPS: [(OperatorStep, Option<OperatorStep>); 13] = {
    use OperatorStep as S;
    [
        (S::UpgradeOne, None),
        (S::UpgradeOthers, Some(S::UpgradeOne)),
        (S::BackUp, Some(S::UpgradeOthers)),
        (S::ReplaceHolder, None),
        (S::VerifyShares, Some(S::ReplaceHolder)),
        (S::PrepareCa, Some(S::UpgradeOthers)),
        (S::SwitchCa, Some(S::PrepareCa)),
        (S::FinishCa, Some(S::SwitchCa)),
        (S::ClocksAhead, Some(S::UpgradeOthers)),
        (S::ClocksBack, Some(S::ClocksAhead)),
        (S::Delete, Some(S::BackUp)),
        (S::Undo, Some(S::Delete)),
        (S::LoseAllNodes, Some(S::BackUp)),
    ]
};

fn random_order(seed: u64) -> Vec<OperatorStep> {
    let (mut rng, mut steps) = (fastrand::Rng::with_seed(seed), STEPS);
    loop {
        rng.shuffle(&mut steps);
        let at = |wanted| steps.iter().position(|(step, _)| *step == wanted);
        // A new CA must not be stored under shares that are being retired.
        let rekey = at(OperatorStep::ReplaceHolder)..at(OperatorStep::VerifyShares);
        if steps.iter().all(|(step, first)| first.and_then(at) < at(*step))
            && !rekey.contains(&at(OperatorStep::PrepareCa))
        {
            return steps.map(|(step, _)| step).into();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn procedures_work_one_after_another() {
    follow(&STEPS.map(|(step, _)| step)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn procedures_work_interleaved() {
    let orders = std::env::var("HOLDFAST_ORDERS").unwrap_or_else(|_| "1..2".to_owned());
    let (from, to) = orders.split_once("..").expect("HOLDFAST_ORDERS is FROM..TO");
    let seeds = from.parse::<u64>().unwrap()..to.parse().unwrap();
    assert!(!seeds.is_empty());
    for seed in seeds {
        follow(&random_order(seed)).await;
    }
}

#[expect(clippy::print_stderr, reason = "shows the order of a failed run")]
async fn follow(steps: &[OperatorStep]) {
    let Some(release) = client_program("HOLDFAST_RELEASE_BIN") else {
        return;
    };
    let mut site = Site::deploy(&release).await;
    let mut applications = Applications::start(&site, &release).await;
    let mut deleted = None;
    for step in steps {
        eprintln!("{step:?}");
        match step {
            OperatorStep::UpgradeOne => site.upgrade(0..1).await,
            OperatorStep::UpgradeOthers => site.upgrade(1..3).await,
            OperatorStep::BackUp => site.back_up().await,
            OperatorStep::ReplaceHolder => site.replace_holder().await,
            OperatorStep::VerifyShares => site.verify_shares().await,
            OperatorStep::PrepareCa => site.rotate_ca("prepare").await,
            OperatorStep::SwitchCa => site.rotate_ca("switch").await,
            OperatorStep::FinishCa => site.rotate_ca("finish").await,
            OperatorStep::ClocksAhead => site.step_clocks(48).await,
            OperatorStep::ClocksBack => site.step_clocks(47).await,
            OperatorStep::Delete => deleted = Some(Deletion::make(&site).await),
            OperatorStep::Undo => deleted.take().unwrap().undo(&site).await,
            OperatorStep::LoseAllNodes => {
                applications.during_a_disaster(site.lose_and_restore()).await
            }
        }
        applications.are_served(&site).await;
    }
    applications.have_their_writes().await;
    site.put_lost_archive_aside();
    site.wait_for_archive().await;
    let operator = &site.operator;
    operator.run("operator snapshot verify backups --at latest").await;
    operator.fails("ceremony prove --key bob", "no key holder").await;
    until("a sound cluster", PATIENCE, async || {
        let report = operator.attempt("operator check").await.unwrap_err();
        let serious: Vec<_> = report
            .lines()
            .filter_map(|line| line.strip_prefix("serious")?.split_whitespace().next())
            .collect();
        // The test uses a root token, and has no Prometheus.
        (serious == ["root", "monitoring"] && !report.to_lowercase().contains("not checked"))
            .then_some(())
            .ok_or(report.clone())
    })
    .await;
}

/// A disabled mount and an erased secret.
struct Deletion {
    ciphertext: String,
    /// When the secret had the value that must return.
    time: String,
}

impl Deletion {
    async fn make(site: &Site) -> Self {
        let operator = &site.operator;
        site.wait_for_archive().await;
        operator.run("cluster settings --deleted-mount-retention 168h").await;
        operator.run("secrets enable transit").await;
        let ciphertext =
            operator.run("write --field ciphertext transit/encrypt/cards plaintext=NDExMQ==").await;
        operator.run("kv put secret/erased value=wanted").await;
        let time = operator.run("kv put --field created_time secret/later value=any").await;
        operator.run("kv put secret/erased value=mistake").await;
        operator.run("delete secret/metadata/erased").await;
        operator.run("secrets disable transit --yes").await;
        site.wait_for_archive().await;
        Self { ciphertext, time }
    }

    async fn undo(self, site: &Site) {
        let (operator, Self { ciphertext, time }) = (&site.operator, self);
        let decrypt =
            format!("write --field plaintext transit/decrypt/cards ciphertext={ciphertext}");
        operator.fails(&decrypt, "no secrets engine").await;
        operator.run("secrets undelete transit").await;
        assert_eq!(operator.run(&decrypt).await.trim(), "NDExMQ==");
        operator
            .run(&format!(
                "operator snapshot restore backups --at {time} --path secret/erased --yes"
            ))
            .await;
        assert_eq!(operator.run("kv get --field value secret/erased").await.trim(), "wanted");
    }
}

/// Waits until a command's JSON has a property.
async fn until_shown(site: &Site, line: &str, holds: impl Fn(&serde_json::Value) -> bool) {
    until(line, PATIENCE, async || {
        let text = site.operator.attempt(&format!("{line} --json")).await?;
        holds(&serde_json::from_str(&text).unwrap()).then_some(()).ok_or(text)
    })
    .await;
}

//! Random enrollments, rekeys, cancellations, restarts and restores through the CLI, with one hostile holder.
//!
//! After each approval, the ceremony must be complete exactly if the honest holders who have approved it are a threshold of a valid
//! set. `HOLDFAST_MODEL_SEEDS` sets the number of runs.

use super::terminal::Terminal;
use holdfast_tests::Cluster;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

const HOSTILE: &str = "hostile";
const OBSTRUCTIONS: [&str; 7] = [
    "operator rekey --cancel",
    "operator rekey --init --holder hostile --threshold 1",
    "operator generate-root --init --no-wait",
    "operator generate-root --cancel",
    "operator unseal --reset",
    "ceremony --withdraw --kind rekey",
    "operator rekey --init",
];

#[derive(Clone, Debug, Default)]
struct ShareSet {
    names: BTreeSet<String>,
    threshold: usize,
    verified: BTreeSet<String>,
}

struct HolderModel {
    cluster: Cluster,
    terminal: Terminal,
    rng: fastrand::Rng,
    /// The flag of everybody who has enrolled.
    flags: BTreeMap<String, String>,
    /// The active set, and the one that waits for verification.
    sets: Vec<ShareSet>,
    saved: Vec<Vec<ShareSet>>,
    /// For the message of a failure.
    steps: Vec<String>,
}

impl HolderModel {
    async fn obstruct(&mut self, line: &str) {
        drop(self.terminal.attempt(&format!("{line} --key {HOSTILE} --yes")).await);
    }

    /// Honest holders approve in any order, and the hostile one interferes. Returns the set that has reached its threshold.
    async fn ceremony(
        &mut self,
        line: &str,
        obstruction: &str,
        (field, done): (&str, bool),
    ) -> usize {
        let honest: BTreeSet<_> = self
            .sets
            .iter()
            .flat_map(|set| set.names.clone())
            .filter(|name| name != HOSTILE)
            .collect();
        let (mut order, mut approved) = (Vec::from_iter(honest), BTreeSet::new());
        self.rng.shuffle(&mut order);
        let mut line = line.to_owned();
        for name in &order {
            let random = self.rng.choice(OBSTRUCTIONS).unwrap();
            self.obstruct(obstruction).await;
            self.obstruct(random).await;
            let result = self.terminal.json(&format!("{line} --key {name} --yes")).await;
            line =
                line.replace("--init", &format!("--nonce {}", result["nonce"].as_str().unwrap()));
            approved.insert(name.clone());
            let by = self
                .sets
                .iter()
                .position(|set| set.names.intersection(&approved).count() >= set.threshold);
            assert_eq!(
                result[field] == done,
                by.is_some(),
                "{line} by {approved:?} of {:?} after {:?}",
                self.sets,
                self.steps
            );
            let Some(by) = by else { continue };
            if line.contains("generate-root") {
                let kept = self
                    .terminal
                    .json(&format!("operator generate-root --status --key {}", order[0]))
                    .await;
                kept["token"].as_str().unwrap().clone_into(&mut self.terminal.token);
            }
            return by;
        }
        unreachable!("the honest holders of each set are a threshold")
    }

    async fn unseal(&mut self) {
        self.cluster.leader().await;
        self.ceremony("operator unseal", "operator unseal --reset", ("sealed", false)).await;
    }

    /// Some holders stay, and at least one enrolls. Returns the flags too.
    async fn draw_set(&mut self, with_hostile: bool) -> (ShareSet, String) {
        let mut set = ShareSet { threshold: self.rng.usize(2..4), ..ShareSet::default() };
        set.names.extend(
            self.sets
                .iter()
                .take(1)
                .flat_map(|set| set.names.clone())
                .filter(|name| name != HOSTILE && self.rng.bool()),
        );
        for _ in 0..set.threshold.saturating_sub(set.names.len()).max(1) {
            let name = format!("holder{}", self.flags.len());
            self.flags.insert(name.clone(), self.terminal.enroll(&name).await);
            set.names.insert(name);
        }
        set.names.extend(with_hostile.then(|| HOSTILE.to_owned()));
        let flags: String = set.names.iter().map(|name| self.flags[name].as_str()).collect();
        let flags = format!("{flags} --threshold {}", set.threshold);
        (set, flags)
    }

    async fn rekey(&mut self, with_hostile: bool) {
        let (set, flags) = self.draw_set(with_hostile).await;
        let by = self
            .ceremony(&format!("operator rekey {flags}"), OBSTRUCTIONS[0], ("complete", true))
            .await;
        self.sets = vec![self.sets.swap_remove(by), set];
    }

    async fn verify(&mut self, count: usize) {
        let missing: Vec<_> =
            self.sets[1].names.difference(&self.sets[1].verified).take(count).cloned().collect();
        for name in missing {
            self.obstruct(OBSTRUCTIONS[0]).await;
            self.terminal.run(&format!("operator rekey --verify --key {name} --yes")).await;
            self.sets[1].verified.insert(name);
        }
        if self.sets[1].verified == self.sets[1].names {
            self.sets.remove(0);
        }
    }

    async fn save(&mut self) {
        self.terminal.run(&format!("operator snapshot save {}.snap", self.saved.len())).await;
        self.saved.push(self.sets.clone());
    }

    async fn step(&mut self, step: &str) {
        self.steps.push(step.to_owned());
        let number = self.rng.usize(..);
        match step {
            "verify" if self.sets.len() == 2 => self.verify(1 + number % 5).await,
            "cancel" if self.sets.len() == 2 => {
                let nonce = self.cluster.http(1).get("sys/rekey/verify").await.body["nonce"].take();
                self.terminal
                    .run(&format!("operator rekey --cancel --nonce {}", nonce.as_str().unwrap()))
                    .await;
                self.sets.pop();
            }
            "restart" => {
                self.cluster.node(1).kill();
                self.cluster.start(1).await;
                self.unseal().await;
            }
            "restore" => {
                self.save().await;
                let at = number % self.saved.len();
                self.terminal
                    .insist(&format!(
                        "operator snapshot restore {at}.snap --force --yes --skip-preview"
                    ))
                    .await;
                self.sets.clone_from(&self.saved[at]);
                self.unseal().await;
                self.ceremony(
                    "operator generate-root --init --no-wait",
                    OBSTRUCTIONS[3],
                    ("complete", true),
                )
                .await;
            }
            _ => self.rekey(number.is_multiple_of(2)).await,
        }
        self.compare().await;
    }

    async fn compare(&self) {
        let list = self.terminal.json("ceremony holders").await;
        let names = |holders: &Json| {
            Some(holders.as_array()?.iter().map(|one| one["name"].clone()).collect::<Json>())
        };
        let expected = [0, 1].map(|at| self.sets.get(at).map(|set| json!(set.names)));
        assert_eq!([names(&list["holders"]), names(&list["next"])], expected, "{:?}", self.steps);
    }
}

#[tokio::test]
async fn honest_threshold_always_unseals_and_removes_a_hostile_holder_and_fewer_never_do() {
    let seeds = std::env::var("HOLDFAST_MODEL_SEEDS").map_or(1, |text| text.parse().unwrap());
    for seed in 0..seeds {
        let cluster = Cluster::uninitialized(1).await;
        let terminal = Terminal::new(cluster.dir(), &cluster.nodes[0].api, "");
        let flags = [(HOSTILE.to_owned(), terminal.enroll(HOSTILE).await)].into();
        let mut model = HolderModel {
            cluster,
            terminal,
            flags,
            rng: fastrand::Rng::with_seed(seed),
            sets: Vec::new(),
            saved: Vec::new(),
            steps: vec![format!("seed {seed}")],
        };
        let (set, flags) = model.draw_set(true).await;
        model.cluster.leader().await;
        let made = model.terminal.json(&format!("operator init {flags}")).await;
        (model.sets, model.terminal.token) =
            (vec![set], made["root_token"].as_str().unwrap().to_owned());
        model.unseal().await;
        model.save().await;
        let mut steps = ["rekey", "rekey", "verify", "cancel", "restart", "restore"].repeat(2);
        model.rng.shuffle(&mut steps);
        for step in steps {
            model.step(step).await;
        }
        model.rekey(false).await;
        model.step("restart").await;
        model.verify(usize::MAX).await;
        model.compare().await;
        model.terminal.fails(&format!("ceremony prove --key {HOSTILE}"), "no key holder").await;
    }
}

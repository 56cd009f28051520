//! Three machines, and what their operator and key holders type.

use super::until_shown;
use crate::ceremonies::terminal::Terminal;
use crate::members::Machine;
use crate::verdicts::faults::Shim;
use holdfast_tests::{binary, until};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

pub(super) const PATIENCE: Duration = Duration::from_secs(90);
/// A threshold both before and after Dave replaces Bob.
const STAYING: [&str; 2] = ["alice", "carol"];

pub(super) struct Site {
    machines: [Machine; 3],
    pub(super) operator: Terminal,
    /// The clock of all nodes, agents and terminals.
    clock: Shim,

    hours_ahead: i64,
    is_rotating: bool,
    /// What the lost cluster has left in the archive.
    lost_files: Vec<PathBuf>,
    _home: TempDir,
}

impl Site {
    pub(super) async fn deploy(release: &Path) -> Self {
        let (home, clock) = (tempfile::tempdir().unwrap(), Shim::new());
        let machines = ["one", "two", "three"].map(|name| {
            let mut machine = Machine::new(&home, name);
            machine.binary = release.to_owned();
            machine.clock = clock.variables();
            machine.variables = vec![
                ("HOLDFAST_CLUSTER_TIMING", "wan".to_owned()),
                ("HOLDFAST_SNAPSHOTS_DIRECTORY", home.path().display().to_string()),
            ];
            machine
        });
        let addresses = machines.each_ref().map(|machine| format!("https://{}", machine.address));
        let operator = Terminal {
            ca: Some("one/ca.pem".into()),
            clock: clock.variables(),
            ..Terminal::new(home.path(), &addresses.join(","), "")
        };
        let mut site = Self {
            machines,
            operator,
            clock,
            hours_ahead: 0,
            is_rotating: false,
            lost_files: Vec::new(),
            _home: home,
        };
        site.start(0, &[]).await;
        let mut init = "operator init --threshold 2 ".to_owned();
        for name in ["alice", "bob", "carol"] {
            init += &site.operator.enroll(name).await;
        }
        site.operator.token =
            site.at(0).json(&init).await["root_token"].as_str().unwrap().to_owned();
        site.unseal(0).await;
        site.join_others().await;
        site.distribute_ca();
        site.operator.run("audit enable file file_path=audit.log").await;
        site.operator.run("secrets enable --path secret kv-v2").await;
        site
    }

    fn at(&self, node: usize) -> Terminal {
        Terminal {
            address: format!("https://{}", self.machines[node].address),
            ..self.operator.clone()
        }
    }

    async fn start(&mut self, node: usize, flags: &[String]) {
        self.machines[node].start(flags);
        self.at(node).insist("read sys/seal-status").await;
    }

    async fn unseal(&self, node: usize) {
        let terminal = self.at(node);
        until("the node to be unsealed", PATIENCE, async || {
            for holder in STAYING {
                terminal.attempt(&format!("operator unseal --key {holder} --yes")).await?;
            }
            terminal.attempt("status").await
        })
        .await;
    }

    async fn join_others(&mut self) {
        for node in 1..3 {
            let made: serde_json::Value =
                serde_json::from_str(&self.at(0).insist("cluster invite --json").await).unwrap();
            let flags =
                ["join", "token"].map(|name| format!("--{name}={}", made[name].as_str().unwrap()));
            self.start(node, &flags).await;
            self.unseal(node).await;
        }
        until_shown(self, "read sys/storage/raft/autopilot/state", |state| {
            state["data"]["failure_tolerance"] == 1
        })
        .await;
    }

    fn distribute_ca(&self) {
        let home = &self.operator.home;
        fs::copy(home.join("one/ca.pem"), home.join("agents.pem")).unwrap();
    }

    pub(super) async fn upgrade(&mut self, nodes: Range<usize>) {
        for node in nodes {
            self.operator.insist(&format!("operator members can-stop {}", node + 1)).await;
            self.machines[node].stop().await;
            self.machines[node].binary = binary();
            self.start(node, &[]).await;
            self.unseal(node).await;
            self.operator.run("operator members --wait").await;
        }
    }

    pub(super) async fn back_up(&self) {
        self.operator.run("operator snapshot schedule set main --every 6h --keep 28 --continuous --to backups").await;
    }

    pub(super) async fn wait_for_archive(&self) {
        let leader = self.operator.json("read sys/storage/raft/autopilot/state").await;
        let servers = leader["data"]["servers"].as_object().unwrap().values();
        let index = servers.filter_map(|server| server["last_index"].as_u64()).max().unwrap();
        until_shown(self, "read sys/storage/raft/snapshot-auto/probe/main", |probe| {
            probe["data"]["archive"]["index"].as_u64() >= Some(index)
        })
        .await;
    }

    /// Its dates from before the clocks went back would make `latest` ambiguous.
    pub(super) fn put_lost_archive_aside(&self) {
        for path in &self.lost_files {
            fs::rename(path, self.operator.home.join(path.file_name().unwrap())).unwrap();
        }
    }

    pub(super) async fn replace_holder(&self) {
        let dave = self.operator.enroll("dave").await;
        self.operator.run(&format!("operator rekey --replace bob {dave} --yes")).await;
        for holder in STAYING {
            self.operator.run(&format!("ceremony --key {holder} --yes --no-wait")).await;
        }
    }

    pub(super) async fn verify_shares(&self) {
        for holder in ["alice", "dave", "carol"] {
            self.operator.run(&format!("operator rekey --verify --key {holder} --yes")).await;
        }
    }

    pub(super) async fn rotate_ca(&mut self, step: &str) {
        self.is_rotating |= step == "prepare";
        if self.is_rotating {
            self.operator.run(&format!("operator rotate-ca {step}")).await;
            self.distribute_ca();
        } else {
            // The restored cluster has a CA of its own.
            self.operator.fails(&format!("operator rotate-ca {step}"), "prepare").await;
        }
    }

    pub(super) async fn step_clocks(&mut self, hours: i64) {
        let offset = |shown: &serde_json::Value| shown["data"]["offset_seconds"].as_i64().unwrap();
        let before = offset(&self.operator.json("read sys/clock").await);
        let step_s = (hours - std::mem::replace(&mut self.hours_ahead, hours)) * 3600;
        self.clock.shift_clock(hours * 3600);
        until_shown(self, "read sys/clock", |shown| (before - offset(shown) - step_s).abs() < 15)
            .await;
        self.operator.run("write -f sys/clock/confirm").await;
    }

    pub(super) async fn lose_and_restore(&mut self) {
        self.wait_for_archive().await;
        self.machines.iter_mut().for_each(Machine::kill);
        for machine in &self.machines {
            fs::remove_dir_all(&machine.dir).unwrap();
        }
        self.is_rotating = false;
        let archive = self.operator.home.join("backups").read_dir().unwrap();
        self.lost_files = archive.map(|entry| entry.unwrap().path()).collect();
        self.start(0, &[]).await;
        let first = self.at(0);
        first.run("operator snapshot restore backups --at latest --yes").await;
        self.unseal(0).await;
        first.run("operator generate-root --init --no-wait --key alice --yes").await;
        first.run("operator generate-root --no-wait --key carol --yes").await;
        let made = first.json("operator generate-root --status --key alice").await;
        made["token"].as_str().unwrap().clone_into(&mut self.operator.token);
        self.join_others().await;
        for line in [
            "operator resume",
            "operator snapshot schedule resume main",
            "delete sys/restore/status",
        ] {
            self.operator.run(line).await;
        }
    }
}

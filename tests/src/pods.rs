//! Kubernetes with a real kubelet (`tests/kubelet/bed.sh`), and the terminal of its administrator.

#![expect(clippy::print_stderr, reason = "the output of a failed test shows its steps")]

use crate::node::{binary, without_cloud_identity};
use crate::{Http, client_program, printed, unsupported};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::io::{BufRead as _, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs};
use tempfile::TempDir;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Time limit of a condition.
const WAIT_MAX: Duration = Duration::from_secs(180);
/// What the kubelet and kube-proxy would change on a machine.
const KERNEL_SETTINGS: [&str; 5] = [
    "vm/overcommit_memory",
    "vm/panic_on_oom",
    "kernel/panic",
    "kernel/panic_on_oops",
    "kernel/keys/root_maxkeys",
];
const DIAGNOSIS: &str =
    "kubectl get pods -A -o wide; kubectl get events -A --sort-by .lastTimestamp | tail -30
    tail -n 30 log/pods/*/*/*.log | grep -v '\"type\":\"re' | cut -c 1-500";

/// A cluster with the images `holdfast:VERSION` and `busybox:test`. It ends when this is dropped, or the test is killed.
pub struct PodBed {
    bed: Child,
    programs: [PathBuf; 2],
    dir: TempDir,
}

fn kernel_settings() -> Vec<Option<String>> {
    KERNEL_SETTINGS
        .iter()
        .map(|name| fs::read_to_string(format!("/proc/sys/{name}")).ok())
        .collect()
}

impl PodBed {
    /// Moves the calling thread, with all that it starts later, into the cluster's network. `images` are the variables that
    /// name further ones. `None` if the machine cannot run it.
    pub async fn start(images: &[&str]) -> Option<Self> {
        if !rustix::process::geteuid().is_root() || !Path::new("/sys/fs/cgroup/pids").exists() {
            unsupported("a kubelet in namespaces needs root and cgroup v1");
            return None;
        }
        let programs = [
            client_program("HOLDFAST_KUBERNETES")?,
            client_program("HOLDFAST_KUBELET")?.join("bin"),
        ];
        let images = ["HOLDFAST_IMAGE"].iter().chain(images).map(|name| client_program(name));
        let (dir, before) = (tempfile::tempdir().expect("a directory"), kernel_settings());
        let mut command = Command::new(format!("{REPOSITORY}/tests/kubelet/bed.sh"));
        command.args(images.collect::<Option<Vec<_>>>()?).current_dir(&dir).process_group(0);
        let mut bed = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bed.sh");
        let mut pid = String::new();
        BufReader::new(bed.stdout.take().expect("a pipe")).read_line(&mut pid).expect("a line");
        assert!(!pid.is_empty(), "the cluster has not started");
        assert_eq!(kernel_settings(), before);
        let network = fs::File::open(format!("/proc/{}/ns/net", pid.trim())).expect("a namespace");
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("setns");
        let started = Self { bed, programs, dir };
        let routes =
            started.run("ip -o route show | cut -d ' ' -f 1,3; ip -o link show type veth").await;
        assert_eq!(routes, "10.96.0.0/16 cni0\n10.244.0.0/24 cni0", "there must be no route out");
        Some(started)
    }

    /// The working directory of commands.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.dir.path()
    }

    fn shell(&self, script: &str) -> Command {
        let own = binary().parent().expect("a directory").to_owned();
        let system = ["/usr/sbin", "/usr/bin", "/sbin", "/bin"].map(PathBuf::from);
        let path = env::join_paths([own].into_iter().chain(self.programs.clone()).chain(system));
        let mut command = Command::new("/bin/bash");
        command.args(["-euo", "pipefail", "-c", script]).current_dir(self.home()).env_clear();
        without_cloud_identity(&mut command);
        command.env("PATH", path.expect("no colons")).env("HOME", self.home()).stdin(Stdio::null());
        command.env("KUBECONFIG", self.home().join("kubeconfig")).env("REPOSITORY", REPOSITORY);
        command
    }

    /// The standard output of a script with `kubectl`, `helm` and `holdfast`, or all that it has printed before it failed.
    pub async fn attempt(&self, script: &str) -> Result<String, String> {
        let output = tokio::process::Command::from(self.shell(script)).kill_on_drop(true).output();
        let output = output.await.expect("bash must start");
        let text = || String::from_utf8_lossy(&output.stdout).trim().to_owned();
        output.status.success().then(text).ok_or_else(|| printed(&output))
    }

    pub async fn run(&self, script: &str) -> String {
        let (started, done) = (Instant::now(), self.attempt(script).await);
        if started.elapsed().as_secs() > 2 {
            eprintln!("{:.0?}: {script}", started.elapsed());
        }
        done.unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Repeats a script until it prints this text, among others.
    pub async fn until(&self, script: &str, expected: &str) {
        let (started, mut ticks) =
            (Instant::now(), tokio::time::interval(Duration::from_millis(500)));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            match self.attempt(script).await {
                Ok(text) if text.contains(expected) => break,
                last => assert!(
                    started.elapsed() < WAIT_MAX,
                    "{script} did not print {expected:?}: {last:?}"
                ),
            }
        }
        eprintln!("{:.0?}: {expected:?} from {script}", started.elapsed());
    }

    /// A client of the Service `holdfast` that opens a connection for each request.
    pub async fn service(&self, ca_pem: &str) -> Http {
        let ip = self
            .run("kubectl -n holdfast get service holdfast -o jsonpath={.spec.clusterIP}")
            .await;
        Http::without_pool("holdfast.holdfast.svc", ip.parse().expect("an address"), ca_pem)
    }
}

impl Drop for PodBed {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(output) = self.shell(DIAGNOSIS).output()
        {
            eprintln!("{}", printed(&output));
        }
        // This closes its standard input first.
        let is_removed = self.bed.wait().is_ok_and(|status| status.success());
        assert!(
            is_removed || std::thread::panicking(),
            "the cluster has left processes or cgroups"
        );
    }
}

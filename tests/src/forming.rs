//! Machines that form a cluster from a bootstrap folder, and the terminal of their operator.

use crate::node::{binary, without_cloud_identity};
use crate::{Http, Process, free_port, printed, until};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const STEP_MAX: Duration = Duration::from_secs(60);
const PASSWORD: &str = "a long password";
const AWS_KEY: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")];

pub struct FormingMachine {
    pub address: String,
    pub dir: PathBuf,
    /// Its bootstrap folder.
    pub folder: PathBuf,
    pub variables: Vec<(OsString, OsString)>,
    process: Option<Process>,
}

impl FormingMachine {
    /// `holdfast server` with the flags of this machine.
    #[must_use]
    pub fn server(&self) -> Command {
        let mut command = Command::new(binary());
        without_cloud_identity(&mut command);
        command.args(["server", "--die-with-parent", "--address", &self.address]);
        command.arg("--data-dir").arg(&self.dir).arg("--bootstrap").arg(&self.folder);
        command.envs(AWS_KEY).envs(self.variables.clone());
        command
    }

    pub fn start(&mut self) {
        self.kill();
        let log = OpenOptions::new().create(true).append(true).open(self.dir.with_extension("log"));
        let child = self.server().stdin(Stdio::null()).stderr(log.expect("a log file")).spawn();
        self.process = Some(Process(child.expect("the server must start")));
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn runs(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.ended().is_none())
    }

    /// Kills it, and empties its directory.
    pub fn lose_disk(&mut self) {
        self.kill();
        fs::remove_dir_all(&self.dir).expect("a directory");
    }

    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default()
    }

    /// A client that does not verify the node.
    #[must_use]
    pub fn http(&self) -> Http {
        Http::unverified(&format!("https://{}", self.address))
    }

    /// Its `sys/seal-status`; null if it does not answer.
    pub async fn status(&self) -> Value {
        let answer = self.http().try_send("GET", "sys/seal-status", None).await;
        answer.map(|answer| answer.body).unwrap_or_default()
    }

    /// Waits until its status and its log say that it waits for something with this text.
    pub async fn waits_for(&self, part: &str) {
        until(&format!("{} to wait for {part}", self.address), STEP_MAX, || async {
            let (status, log) = (self.status().await, self.log());
            let is_shown = status["waits_for"].as_str().is_some_and(|text| text.contains(part));
            (is_shown && log.contains(part)).then_some(()).ok_or(format!("{status}\n{log}"))
        })
        .await;
    }
}

/// Three machines with the folder `prod`, the key holders a, b and c, and the administrator anna.
pub struct FormingSite {
    pub machines: Vec<FormingMachine>,
    link: String,
    home: TempDir,
}

impl FormingSite {
    /// Runs `holdfast cluster prepare` with the flags for a backup, or none. Node N is in zone `zN`.
    pub async fn prepare(flags: &str) -> Self {
        let home =
            tempfile::Builder::new().prefix("holdfast-test-").tempdir().expect("a directory");
        let machine = |number| FormingMachine {
            address: format!("127.0.0.1:{}", free_port()),
            dir: home.path().join(format!("node{number}")),
            folder: home.path().join("prod"),
            variables: Vec::new(),
            process: None,
        };
        let mut site = Self { machines: (1..=3).map(machine).collect(), link: String::new(), home };
        let flags = if flags.is_empty() { "--no-backup" } else { flags };
        let mut line = format!("cluster prepare prod --admin anna --json {flags}");
        for (number, machine) in (1..).zip(&site.machines) {
            line += &format!(" --node {},region=north,zone=z{number}", machine.address);
        }
        for name in ["a", "b", "c"] {
            let enrolled = site.run(&format!("ceremony enroll --name {name} --out {name}")).await;
            line += &format!(" --holder {enrolled}");
        }
        let made: Value = serde_json::from_str(&site.run(&line).await).expect("JSON");
        made["links"]["anna"].as_str().expect("a link").clone_into(&mut site.link);
        site
    }

    /// The operator's working directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Appends a text to a file in the folder.
    pub fn append(&self, name: &str, text: &str) {
        let file = self.home().join("prod").join(name);
        let known = fs::read_to_string(&file).unwrap_or_default();
        fs::write(file, format!("{known}{text}\n")).expect("a file");
    }

    pub fn start_all(&mut self) {
        self.machines.iter_mut().for_each(FormingMachine::start);
    }

    /// The standard output of a command, or after a failure its exit code and all that it has printed.
    pub async fn attempt(&self, line: &str) -> Result<String, String> {
        let urls: Vec<_> =
            self.machines.iter().map(|it| format!("https://{}", it.address)).collect();
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).current_dir(self.home()).env_clear();
        without_cloud_identity(&mut command);
        command.envs(AWS_KEY).env("HOME", self.home()).env("HOLDFAST_ADDR", urls.join(","));
        command.env("HOLDFAST_CACERT", self.home().join("prod/ca.pem")).stdin(Stdio::null());
        let output = tokio::task::spawn_blocking(move || command.output()).await;
        let output = output.expect("no panic").expect("holdfast must start");
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            code => Err(format!("exit {}: {}", code.unwrap_or(-1), printed(&output))),
        }
    }

    pub async fn run(&self, line: &str) -> String {
        self.attempt(line).await.unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Waits until all nodes wait for the key holders, and saves the CA.
    pub async fn await_holders(&self) {
        for machine in &self.machines {
            machine.waits_for("the key holders to unseal the cluster:").await;
        }
        self.run("cluster fetch-ca prod").await;
    }

    /// One round of key holders.
    pub async fn approve(&self) {
        for holder in ["a", "b"] {
            self.run(&format!("operator unseal --key {holder} --yes")).await;
        }
    }

    /// Waits until all nodes serve.
    pub async fn await_service(&self) {
        for machine in &self.machines {
            until(&format!("{} to serve", machine.address), STEP_MAX, || async {
                let status = machine.status().await;
                let is_done = status["waits_for"].is_null() && status["setup_pending"].is_null();
                let serves = status["sealed"] == false && is_done;
                serves.then_some(()).ok_or(format!("{status}\n{}", machine.log()))
            })
            .await;
        }
    }

    /// The administrator opens the link, and logs in.
    pub async fn accept_link(&self) -> Http {
        let (_, code) = self.link.split_once('#').expect("a code");
        let body = json!({ "password": code, "new_password": PASSWORD });
        self.machines[0].http().write("auth/userpass/password/anna", body).await;
        self.log_in(0).await
    }

    /// Logs the administrator in, for commands and for the client that it returns.
    pub async fn log_in(&self, machine: usize) -> Http {
        let http = self.machines[machine].http();
        let login = http.write("auth/userpass/login/anna", json!({ "password": PASSWORD })).await;
        let token = login["auth"]["client_token"].as_str().expect("a token");
        fs::write(self.home().join(".holdfast-token"), token).expect("a file");
        http.with_token(token)
    }
}

//! Installs each artifact as the manual says, and runs a cluster from it that stores a secret.
//!
//! Invariant: this machine does not change. Each artifact is tried in a chroot on a tmpfs, in new mount, network and PID
//! namespaces, so all files and processes disappear with the process that tries it. systemd does not run there.

use std::env;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::{CHECKSUMS, LIMIT, Names, UNIT, VERSION, read, write};
use crate::child::Progress;
use crate::install::install;
use crate::places::Places;

/// The option with which xtask starts itself in the namespaces.
pub(super) const ISOLATED: &str = "--isolated";
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const NODES: [&str; 3] =
    ["node1.example.com:8200", "node2.example.com:8300", "node3.example.com:8400"];
const HOSTS: &str = "127.0.0.1 localhost node1.example.com node2.example.com node3.example.com\n";
/// How long the cluster can take for each step.
const WAIT_MAX: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(200);
/// Settings of the unit that restart a node after every exit. `systemd-analyze verify` cannot know that they are needed.
const RESTARTS: [&str; 2] = ["Restart=always", "StartLimitIntervalSec=0"];

/// Tries all artifacts in the directory `out`.
pub(crate) fn all(places: &Places, progress: &mut Progress, out: &Path) -> Result<()> {
    install(places, "verification", progress)?;
    let mut sums = Command::new("sha256sum");
    sums.args(["--check", "--strict", CHECKSUMS]);
    progress.output("dist", LIMIT, sums.current_dir(out))?;
    let scratch = out.join("scratch");
    fs::create_dir(&scratch)?;
    let tried = thread::scope(|scope| {
        let artifacts = ["tarball", "deb", "image"];
        let threads = artifacts.map(|it| scope.spawn(move || in_namespaces(places, out, it)));
        threads.map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    fs::remove_dir(scratch)?;
    tried.into_iter().collect()
}

fn in_namespaces(places: &Places, out: &Path, artifact: &str) -> Result<()> {
    let mut unshare = Command::new("unshare");
    unshare
        .args(["--mount", "--net", "--pid", "--kill-child", "--"])
        .arg(env::current_exe()?)
        .args(["dist", ISOLATED, artifact])
        .env("PATH", PATH)
        .current_dir(out);
    let progress = Progress::start(places, format!("trying the {artifact}"));
    progress.finish(&format!("dist-{artifact}"), LIMIT, &mut unshare)
}

/// Tries one artifact of the current directory.
pub(super) fn isolated(artifact: &str) -> Result<()> {
    ensure!(process::id() == 1, "`{ISOLATED}` is only for `--verify`");
    let names = Names::new()?;
    host("ip link set lo up")?;
    host("mount -t tmpfs tmpfs scratch")?;
    match artifact {
        "tarball" => tarball(&names),
        "deb" => deb(&names),
        "image" => image(&names),
        _ => bail!("there is no artifact `{artifact}`"),
    }
}

fn tarball(names: &Names) -> Result<()> {
    let root = Root::like_this_machine(&names.tarball)?;
    root.run("tar -xf /tmp/artifact -C /usr/local --strip-components 1 --no-overwrite-dir")?;
    root.run("useradd --system --home-dir /var/lib/holdfast --shell /usr/sbin/nologin holdfast")?;
    root.run("install -d -o holdfast -g holdfast /var/lib/holdfast")?;
    let server = root.check_unit("/usr/local")?;
    Cluster::start(&root, "holdfast:holdfast", &server)?.read_secret()
}

fn deb(names: &Names) -> Result<()> {
    let root = Root::like_this_machine(&names.deb)?;
    // The package's scripts take this for a running systemd, in which the service is active.
    let systemctl = "#!/bin/sh\necho \"$@\" >>/tmp/systemctl\n";
    root.write("usr/local/sbin/systemctl", systemctl, 0o755)?;
    fs::create_dir_all(root.0.join("run/systemd/system"))?;
    let calls = || read(&root.0.join("tmp/systemctl"));

    // The triggers of other packages, such as man-db, take long.
    let install = "dpkg --no-triggers --install /tmp/artifact";
    root.run(install)?;
    let server = root.check_unit("/usr")?;
    let cluster = Cluster::form(&root, &server)?;
    let settings = root.0.join("etc/holdfast/holdfast.env");
    ensure!(fs::metadata(&settings)?.mode() & 0o077 == 0);
    write(&settings, "SERVER_FLAGS=edited\n")?;

    root.run(install)?;
    cluster.read_secret()?;
    ensure!(read(&settings)?.contains("edited"));
    let asked = calls()?;
    ensure!(asked.contains("daemon-reload"), "{asked}");
    for verb in ["start", "stop", "enable", "kill"] {
        ensure!(!asked.contains(verb), "installing ran systemctl {verb}");
    }

    root.run("dpkg --no-triggers --purge holdfast")?;
    ensure!(calls()?.contains("stop holdfast.service"));
    ensure!(!root.0.join("usr/bin/holdfast").exists());
    ensure!(root.0.join("var/lib/holdfast/data/store-id").exists());
    root.run("getent passwd holdfast").map(drop)
}

fn image(names: &Names) -> Result<()> {
    fs::create_dir("scratch/oci")?;
    host(&format!("tar -xf {} -C scratch/oci", names.oci))?;
    // umoci checks the digests, and translates the image's configuration as a container engine does.
    let image = format!("scratch/oci:holdfast:{VERSION}");
    host(&format!("umoci unpack --image {image} scratch/bundle"))?;
    let bundle: Value = serde_json::from_str(&read(Path::new("scratch/bundle/config.json"))?)?;
    let process = &bundle["process"];
    let user = format!("{}:{}", process["user"]["uid"], process["user"]["gid"]);
    ensure!(user == "10001:10001");
    let entry_point = process["args"][0].as_str().context("no entry point")?;

    // The archive for Docker has the same blobs.
    host(&format!("tar -xf {} -C scratch/oci manifest.json", names.docker))?;
    host(&format!("tar --compare -f {} -C scratch/oci", names.docker))?;
    let docker: Value = serde_json::from_str(&read(Path::new("scratch/oci/manifest.json"))?)?;
    for blob in [&docker[0]["Config"], &docker[0]["Layers"][0]] {
        let blob = blob.as_str().context("manifest.json lacks a blob")?;
        host(&format!("tar -tf {} {blob}", names.docker))?;
    }

    let root = Root::prepare("scratch/bundle/rootfs")?;
    // The agent runs commands with sh, and the recipes for pipelines need bash.
    for shell in ["sh", "bash"] {
        let script = "grep -q BEGIN /etc/ssl/certs/ca-certificates.crt && mktemp -d";
        output(root.command(&user, shell).args(["-c", script]))?;
    }
    dev_server(&root, &user, entry_point)?;
    Cluster::start(&root, &user, &format!("{entry_point} server"))?.read_secret()
}

/// Does what Testcontainers does. Without its variable, no server starts.
fn dev_server(root: &Root, user: &str, entry_point: &str) -> Result<()> {
    let mut start = root.command(user, entry_point);
    ensure!(output(&mut start).is_err_and(|error| error.to_string().contains("Usage:")));
    let mut server = start.env("VAULT_DEV_ROOT_TOKEN_ID", "test").spawn()?;
    let vault = "env VAULT_ADDR=http://0.0.0.0:8200 VAULT_TOKEN=test vault";
    let written = until(|| root.run(&format!("{vault} status")))
        .and_then(|_| root.run(&format!("{vault} kv put secret/a b=c")));
    server.kill().and_then(|()| server.wait())?;
    written.map(drop)
}

/// Runs a program that must succeed, and returns its output.
fn output(command: &mut Command) -> Result<String> {
    let ended = command.output().with_context(|| format!("cannot run {command:?}"))?;
    let printed = String::from_utf8_lossy(&ended.stdout).into_owned();
    let errors = String::from_utf8_lossy(&ended.stderr);
    let status = ended.status;
    ensure!(status.success(), "{command:?}: {status}\n{printed}{errors}");
    Ok(printed)
}

/// Runs a command outside the chroot. Its words are separated by spaces.
fn host(line: &str) -> Result<String> {
    let mut words = line.split(' ');
    output(Command::new(words.next().unwrap_or_default()).args(words))
}

/// The directory of a chroot.
struct Root(PathBuf);

impl Root {
    /// A writable view of this machine, with the artifact in `/tmp/artifact`.
    fn like_this_machine(artifact: &str) -> Result<Self> {
        ensure!(
            host("getent passwd holdfast").is_err(),
            "Holdfast is installed on this machine; verify the artifacts on another"
        );
        host("mkdir scratch/upper scratch/work scratch/root")?;
        let layers = "lowerdir=/,upperdir=scratch/upper,workdir=scratch/work";
        host(&format!("mount -t overlay -o {layers} none scratch/root"))?;
        let root = Self::prepare("scratch/root")?;
        fs::copy(artifact, root.0.join("tmp/artifact"))?;
        Ok(root)
    }

    /// Adds what a container engine would.
    fn prepare(path: &str) -> Result<Self> {
        for folder in ["dev", "run", "tmp"] {
            host(&format!("mount -t tmpfs tmpfs {path}/{folder}"))?;
        }
        host(&format!("cp -a /dev/null /dev/urandom {path}/dev"))?;
        host(&format!("mount -t proc proc {path}/proc"))?;
        let root = Self(path.into());
        root.write("etc/hosts", HOSTS, 0o644)?;
        Ok(root)
    }

    /// Replaces a file. A link in its place could point out of the chroot.
    fn write(&self, name: &str, text: &str, mode: u32) -> Result<()> {
        let new = self.0.join(format!("{name}.new"));
        write(&new, text)?;
        fs::set_permissions(&new, Permissions::from_mode(mode))?;
        Ok(fs::rename(new, self.0.join(name))?)
    }

    fn command(&self, user: &str, line: &str) -> Command {
        let mut command = Command::new("chroot");
        command.arg(format!("--userspec={user}")).arg(&self.0);
        command.args(line.split(' '));
        command.env_clear().env("PATH", PATH).env("HOME", "/tmp");
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        command
    }

    fn run(&self, line: &str) -> Result<String> {
        output(&mut self.command("0:0", line))
    }

    /// Checks the unit below a prefix. Returns its command, without the operator's flags.
    fn check_unit(&self, prefix: &str) -> Result<String> {
        // By name, so that systemd must find it. It only warns about settings that it ignores.
        let mut verify = self.command("0:0", "systemd-analyze verify --man=no holdfast.service");
        let ended = verify.output()?;
        let warnings = String::from_utf8_lossy(&ended.stderr);
        let is_valid = ended.status.success() && !warnings.contains("holdfast.service");
        ensure!(is_valid, "systemd-analyze verify: {warnings}");
        self.run(&format!("ls {prefix}/share/man/man1/holdfast-server.1.gz"))?;
        let unit = self.run(&format!("cat {prefix}/{UNIT}"))?;
        for setting in RESTARTS {
            ensure!(unit.lines().any(|line| line == setting), "no {setting}");
        }
        let mut commands = unit.lines().filter_map(|it| it.strip_prefix("ExecStart="));
        let command = commands.find_map(|line| line.strip_suffix(" $SERVER_FLAGS"));
        Ok(command.context("no ExecStart with flags")?.to_owned())
    }
}

/// Three nodes in one chroot.
struct Cluster<'a> {
    root: &'a Root,
    nodes: Vec<Child>,
    token: String,
}

impl<'a> Cluster<'a> {
    /// Follows `docs/operations/deploy.md`, and the administrator stores a secret.
    fn form(root: &'a Root, server: &str) -> Result<Self> {
        let mut cluster = Self { root, nodes: Vec::new(), token: String::new() };
        let mut prepare = "cluster prepare /tmp/prod --admin anna --no-backup".to_owned();
        for (node, holder) in NODES.iter().zip(["a", "b", "c"]) {
            let enroll = format!("ceremony enroll --name {holder} --out /tmp/{holder}");
            prepare += &format!(" --node {node} --holder {}", cluster.cli(0, &enroll)?.trim());
        }
        let link = cluster.json(0, &prepare)?["links"]["anna"].take();
        let (_, code) = link.as_str().and_then(|it| it.split_once('#')).context("no link")?;
        root.run("cp -rT /tmp/prod /etc/holdfast/bootstrap")?;
        let unit = root.run(&format!("cat /usr/{UNIT}"))?;
        let before = unit.lines().find_map(|line| line.strip_prefix("ExecStartPre=-+"));
        output(root.command("0:0", "sh -c").arg(before.context("no ExecStartPre")?))?;
        for (node, address) in NODES.iter().enumerate() {
            let mut command =
                root.command("holdfast:holdfast", &format!("{server} --address {address}"));
            if node > 0 {
                command.args([
                    &format!("--data-dir=/tmp/node{node}"),
                    "--bootstrap=/etc/holdfast/bootstrap",
                ]);
            }
            cluster.nodes.push(command.spawn()?);
        }
        cluster.cli(0, "cluster fetch-ca /tmp/prod --timeout 1m")?;
        for holder in ["a", "b"] {
            cluster.cli(1, &format!("operator unseal --key /tmp/{holder} --yes"))?;
        }
        until(|| cluster.cli(2, "status"))?;
        cluster.cli(
            2,
            &format!("write auth/userpass/password/anna password={code} new_password=packaged"),
        )?;
        let login = "write --field token auth/userpass/login/anna password=packaged";
        cluster.token = cluster.cli(2, login)?.trim().to_owned();
        cluster.cli(1, "kv put secret/app password=packaged")?;
        Ok(cluster)
    }

    /// Follows `docs/operations/invitations.md`, and stores a secret.
    fn start(root: &'a Root, user: &str, server: &str) -> Result<Self> {
        let mut cluster = Self { root, nodes: Vec::new(), token: String::new() };
        cluster.add_node(user, server)?;
        let is_up = || fs::exists(root.0.join("var/lib/holdfast/ca.pem")).unwrap_or(false);
        until(|| is_up().then_some(()).context("the first node has no CA"))?;
        // The node listens a moment later.
        let keys = until(|| cluster.json(0, "operator init --shares 1 --threshold 1"))?;
        let text = |value: &Value| value.as_str().map(str::to_owned).context("no such field");
        let unseal = format!("operator unseal {}", text(&keys["keys_base64"][0])?);
        cluster.token = text(&keys["root_token"])?;
        cluster.cli(0, &unseal)?;
        for node in 1..NODES.len() {
            let token = text(&until(|| cluster.json(0, "cluster invite"))?["token"])?;
            root.write(&format!("tmp/invitation{node}"), &token, 0o644)?;
            cluster.add_node(user, server)?;
        }
        for node in 1..NODES.len() {
            until(|| {
                cluster.cli(node, &unseal)?;
                cluster.cli(node, "token lookup")
            })?;
        }
        cluster.cli(0, "secrets enable --path secret --version 2 kv")?;
        cluster.cli(1, "kv put secret/app password=packaged")?;
        Ok(cluster)
    }

    fn add_node(&mut self, user: &str, server: &str) -> Result<()> {
        let (node, all) = (self.nodes.len(), NODES.join(","));
        let own = NODES[node];
        let flags = format!("--address {own} --join {all} --token-file /tmp/invitation{node}");
        let mut command = self.root.command(user, &format!("{server} {flags}"));
        if node > 0 {
            command.arg(format!("--data-dir=/tmp/node{node}"));
        }
        self.nodes.push(command.spawn()?);
        Ok(())
    }

    /// Runs the CLI as another user than the service's.
    fn cli(&self, node: usize, args: &str) -> Result<String> {
        let mut command = self.root.command("65534:65534", "holdfast");
        command
            .args(args.split(' '))
            .env("HOLDFAST_ADDR", format!("https://{}", NODES[node]))
            .env("HOLDFAST_CACERT", "/var/lib/holdfast/ca.pem")
            .env("HOLDFAST_TOKEN", &self.token);
        output(&mut command)
    }

    fn json(&self, node: usize, args: &str) -> Result<Value> {
        let text = self.cli(node, &format!("{args} --json"))?;
        Ok(serde_json::from_str(&text)?)
    }

    fn read_secret(&self) -> Result<()> {
        for node in 0..NODES.len() {
            let password = self.cli(node, "kv get --field password secret/app")?;
            ensure!(password.trim() == "packaged");
        }
        Ok(())
    }
}

/// Repeats an attempt until it succeeds.
fn until<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < WAIT_MAX => thread::sleep(POLL),
            result => return result,
        }
    }
}

//! Tests of external plugins: published ones, and those in `tests/plugins`.

pub(crate) mod crossings;
mod database;
mod faults;
mod logins;
mod migration;
mod published;
mod requests;

use holdfast_tests::{Cluster, Http, Response, client_program, eventually, printed};
use serde_json::{Value as Json, json};
use std::fs;
use std::path::{Path, PathBuf};

/// The directory with all plugins.
fn programs() -> Option<PathBuf> {
    client_program("HOLDFAST_PLUGINS")
}

fn checksum(file: &Path) -> String {
    holdfast_tests::plugin_checksum(file).expect("a plugin")
}

/// Gives node N these files in `pluginsN`, and lets its plugins change a directory of the cluster.
fn install(cluster: &mut Cluster, writable: &str, files: &[(&Path, &str)]) {
    let dir = cluster.dir().to_owned();
    fs::create_dir(dir.join(writable)).expect("a directory");
    for node in &mut cluster.nodes {
        let folder = format!("plugins{}", node.id);
        fs::create_dir(dir.join(&folder)).expect("a directory");
        for (file, name) in files {
            fs::copy(file, dir.join(&folder).join(name)).expect("a copy");
        }
        node.configure(&format!(
            "[plugins]\ndirectory = {folder:?}\nwritable_paths = [{writable:?}]\n"
        ));
        node.variables.push(("OF_THE_NODE".into(), "1".into()));
        // A node that is killed leaves the directories of its plugins behind.
        node.variables.push(("TMPDIR".into(), dir.clone().into()));
    }
}

fn text(value: &Json) -> &str {
    value.as_str().expect("a string")
}

/// Waits until the process in the member `pid` has ended.
async fn wait_for_exit(seen: &Json) {
    let status = format!("/proc/{}/status", seen["pid"]);
    eventually("the plugin to exit", || async {
        // Nobody may reap the child of a node that was killed.
        let status = fs::read_to_string(&status).ok();
        status.is_none_or(|status| status.contains("zombie"))
    })
    .await;
}

#[track_caller]
fn assert_says(response: Response, status: u16, words: &str) {
    let text = response.expect(status).text;
    assert!(text.contains(words), "{text}");
}

/// A cluster that has the plugin in `plugins/backend` as `probe`, at `p/`.
pub(crate) struct PluginBed {
    pub(crate) cluster: Cluster,
    sha256: String,
}

impl PluginBed {
    async fn new(nodes: usize) -> Option<Self> {
        let mut bed = Self::around(Cluster::configured(nodes))?;
        bed.cluster = bed.cluster.made_ready().await;
        bed.register("secret", "probe", &[]).await.expect(204);
        bed.mount("p").await;
        Some(bed)
    }

    /// Installs the plugin on nodes that are not running.
    pub(crate) fn around(mut cluster: Cluster) -> Option<Self> {
        let built = programs()?.join("backend");
        install(&mut cluster, "system", &[(&built, "backend")]);
        Some(Self { cluster, sha256: checksum(&built) })
    }

    fn root(&self) -> Http {
        self.cluster.root(1)
    }

    async fn follower(&self) -> Http {
        self.cluster.root(self.cluster.followers().await[0])
    }

    pub(crate) async fn register(&self, kind: &str, name: &str, flags: &[&str]) -> Response {
        let mut args = vec![format!("-dir={}", self.file("").display())];
        args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let body = json!({ "command": "backend", "sha256": self.sha256, "args": args });
        self.root().post(&format!("sys/plugins/catalog/{kind}/{name}"), body).await
    }

    async fn mount(&self, path: &str) {
        self.root().write(&format!("sys/mounts/{path}"), json!({ "type": "probe" })).await;
    }

    /// Runs a command that must succeed, and returns what it prints.
    fn run(&self, line: &str) -> String {
        let mut command = self.cluster.cli(1);
        let done = command.args(line.split(' ')).current_dir(self.cluster.dir()).output();
        let done = done.expect("holdfast runs");
        assert!(done.status.success(), "{line}: {}", printed(&done));
        printed(&done)
    }

    /// A file of the plugin's external system.
    fn file(&self, name: &str) -> PathBuf {
        self.cluster.dir().join("system").join(name)
    }

    fn touch(&self, name: &str) {
        fs::write(self.file(name), "").expect("a file");
    }

    /// The number of files whose names begin like this.
    fn count(&self, start: &str) -> usize {
        let files = fs::read_dir(self.file("")).expect("a directory").flatten();
        files.filter(|file| file.file_name().to_string_lossy().starts_with(start)).count()
    }

    async fn wait_for(&self, start: &str, count: usize) {
        eventually(&format!("{count} files {start}"), || async { self.count(start) == count })
            .await;
    }

    /// Runs `meanwhile` while a request with `wait=NAME` is inside the plugin.
    async fn during<T>(
        &self,
        name: &str,
        request: impl Future<Output = T>,
        meanwhile: impl Future<Output = ()>,
    ) -> T {
        let meanwhile = async {
            self.wait_for(&format!("{name}.waiting"), 1).await;
            meanwhile.await;
            self.touch(name);
        };
        tokio::join!(request, meanwhile).0
    }

    fn assert_not_logged(&self, words: &str) {
        for node in &self.cluster.nodes {
            let log = fs::read_to_string(&node.log).expect("a log");
            assert_eq!(log.lines().find(|line| line.contains(words)), None);
        }
    }
}

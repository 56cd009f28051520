//! Writes the bootstrap folder of a pod, from the chart's values and the state of the release.

use super::gate::OUTDATED;
use super::{ChartValues, ClusterStart, LastReport, NodePod, ROUND};
use anyhow::{Context as _, ensure};
use holdfast_bootstrap::{
    BootstrapKey, CA_FILE, FILE, Folder, INVITATION_FILE, KEY_FILE, SETUP, TomlSource,
};
use holdfast_cli::new_file;
use holdfast_cli::output::print_stderr;
use holdfast_kubernetes::ReleaseState;
use std::io::ErrorKind;
use std::path::{Component, Path};
use zeroize::Zeroizing;

const INVITATIONS: &str = "/etc/holdfast/invitations";
/// What a node waits for, and how to get there in Kubernetes.
const ADVICE: [(&str, &str); 6] = [
    (
        OUTDATED,
        "the values of the last upgrade, which can take a minute. If that upgrade has failed, repeat it",
    ),
    (
        "the bootstrap key: ",
        "a member of the cluster that this release has formed. If all volumes are lost, restore a backup with cluster.restore=true, or uninstall the release to begin a new cluster",
    ),
    (
        "a restore (",
        "a restore with cluster.restore=true, because cluster.backup.url is not empty. A new cluster needs an empty location",
    ),
    (
        "empty their directories",
        "a new start, because a volume was lost while the cluster formed. If it has never served clients, uninstall the release, delete its claims and install it again",
    ),
    ("has another bootstrap.toml", "all pods to get the same values, which can take a minute"),
    (
        "runs as a node of another cluster",
        "the claims of an earlier cluster to be deleted, with their pods",
    ),
];

/// What the folder was written from.
pub(in crate::server) struct PodFolder {
    bootstrap: String,
    replicas: u64,
    key: Zeroizing<String>,
}

impl PodFolder {
    /// On a volume in memory.
    pub(in crate::server) const PATH: &str = "/tmp/bootstrap";

    /// It runs only between two attempts, so that none reads a part of the setup.
    pub(super) fn write_setup(values: &ChartValues) -> anyhow::Result<()> {
        let dir = Path::new(Self::PATH).join(SETUP);
        empty_directory(&dir)?;
        for (name, text) in &values.setup {
            let is_below =
                Path::new(name).components().all(|it| matches!(it, Component::Normal(_)));
            ensure!(is_below, "cluster.setup: {name:?} is not a relative path");
            let file = dir.join(name);
            std::fs::create_dir_all(file.parent().unwrap_or(&dir))?;
            new_file::replace(&file, text)?;
        }
        Ok(())
    }

    /// Whether the node has read its bootstrap file from these values.
    pub(super) fn is_from(folder: &Folder, values: &ChartValues) -> anyhow::Result<bool> {
        Ok(bootstrap_file(values, folder.file.public_key.to_string())?.text()
            == folder.source.text())
    }

    /// Replaces advice that is meant for a machine with a folder.
    pub(in crate::server) fn reword(waits_for: String) -> String {
        if waits_for.starts_with("its login") && !waits_for.contains(" 503") {
            return format!(
                "{waits_for}. If it has no role for pods, see \"A cluster that you initialized\" in docs/guides/kubernetes.md"
            );
        }
        let found = ADVICE.iter().find(|(part, _)| waits_for.contains(part));
        found.map_or(waits_for, |(_, advice)| (*advice).to_owned())
    }
}

fn bootstrap_file(values: &ChartValues, public_key: String) -> anyhow::Result<TomlSource> {
    let mut file = TomlSource::new(&Path::new(PodFolder::PATH).join(FILE), &values.bootstrap);
    file.set("bootstrap.public_key", public_key)?;
    Ok(file)
}

fn empty_directory(dir: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => std::fs::create_dir_all(dir),
    }
}

/// A release that has formed a cluster gets a key only for a restore, which creates no empty one.
fn may_have_key(values: &ChartValues, state: &ReleaseState) -> bool {
    values.start == ClusterStart::Restore || values.start == ClusterStart::Form && !state.has_formed
}

fn write_ca(values: &ChartValues, state: &ReleaseState) -> std::io::Result<()> {
    if state.ca_pem.is_empty() {
        return Ok(());
    }
    let pem = format!("{}\n{}", state.ca_pem, values.api_ca);
    new_file::replace(&Path::new(PodFolder::PATH).join(CA_FILE), &pem)
}

impl NodePod {
    fn needs_folder(&self) -> anyhow::Result<bool> {
        Ok(self.dir.config()?.is_none() || self.dir.is_forming()? || self.dir.is_joining()?)
    }

    /// `None` for a member, and for the pods of a cluster that an operator has yet to initialize.
    pub(in crate::server) async fn write_folder(&self) -> anyhow::Result<Option<PodFolder>> {
        if !self.needs_folder()? {
            return Ok(None);
        }
        let (values, is_empty) = (ChartValues::read()?, self.dir.config()?.is_none());
        let new_key = BootstrapKey::generate().context("cannot create a bootstrap key")?;
        let offer_key = |state: &mut ReleaseState| {
            if is_empty && may_have_key(&values, state) && state.bootstrap_key.is_empty() {
                state.bootstrap_key = new_key.to_text();
            }
        };
        let mut last = LastReport::default();
        let state = loop {
            match self.release.update_state(offer_key).await {
                Ok(state) => break state,
                Err(error) if last.is_new(&error.text()) => {
                    print_stderr(&format!("Waiting for the state of the release: {}", last.0));
                }
                Err(_) => {}
            }
            tokio::time::sleep(ROUND).await;
        };
        if values.start == ClusterStart::Manual && !state.has_formed {
            return Ok(None);
        }
        let dir = Path::new(PodFolder::PATH);
        empty_directory(dir)?;
        // Without a key, the file names one that nobody keeps.
        let mut public_key = new_key.public();
        if may_have_key(&values, &state) && !state.bootstrap_key.is_empty() {
            let key = BootstrapKey::parse(&state.bootstrap_key);
            let invalid =
                || format!("the Secret {}-state has an invalid {KEY_FILE}", self.statefulset);
            public_key = key.with_context(invalid)?.public();
            new_file::replace(&dir.join(KEY_FILE), &state.bootstrap_key)?;
        }
        new_file::replace(
            &dir.join(FILE),
            bootstrap_file(&values, public_key.to_string())?.text(),
        )?;
        write_ca(&values, &state)?;
        let invitation = Path::new(INVITATIONS).join(self.name_and_domain().0);
        std::os::unix::fs::symlink(invitation, dir.join(INVITATION_FILE))?;
        Ok(Some(PodFolder {
            bootstrap: values.bootstrap,
            replicas: values.replicas,
            key: state.bootstrap_key,
        }))
    }

    /// Keeps the folder's CA current. Returns if the node must restart, because it reads the other files only once.
    pub(in crate::server) async fn follow_values(
        &self,
        folder: Option<&PodFolder>,
        is_initialized: impl Fn() -> bool,
    ) {
        while let Some(folder) = folder {
            tokio::time::sleep(ROUND).await;
            let read = (ChartValues::read(), self.release.update_state(|_| ()).await);
            if matches!(self.needs_folder(), Ok(false)) {
                break;
            }
            let (Ok(values), Ok(state)) = read else { continue };
            // A restart seals an initialized node. That needs one only if it waits for a pod that will not come.
            let is_outdated = if is_initialized() {
                values.replicas < folder.replicas
            } else {
                let has_other_key =
                    !state.bootstrap_key.is_empty() && state.bootstrap_key != folder.key;
                has_other_key || values.bootstrap != folder.bootstrap
            };
            if is_outdated {
                return print_stderr(
                    "The release has changed before this node had joined. Restarting.",
                );
            }
            if let Err(error) = write_ca(&values, &state) {
                return print_stderr(&format!(
                    "Cannot write to {}: {error}. Restarting.",
                    PodFolder::PATH
                ));
            }
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_from_the_values_that_it_was_written_from() {
        let values = |name: &str| {
            let bootstrap = format!(
                "[bootstrap]\nname = '{name}'\npublic_key = ''\nexpires = '2200-01-01T00:00:00Z'\nrestore = true\n[[bootstrap.node]]\naddress = 'a.test'"
            );
            let values = serde_json::json!({ "bootstrap": bootstrap, "setup": {}, "replicas": 1, "start": "restore", "apiCa": "", "caConfigMaps": [] });
            serde_json::from_value::<ChartValues>(values).unwrap()
        };
        let key = BootstrapKey::generate().unwrap().public().to_string();
        let file = bootstrap_file(&values("first"), key).unwrap();
        let folder = Folder::parse(Path::new(PodFolder::PATH), file).unwrap();
        assert!(PodFolder::is_from(&folder, &values("first")).unwrap());
        assert!(!PodFolder::is_from(&folder, &values("later")).unwrap());
    }
}

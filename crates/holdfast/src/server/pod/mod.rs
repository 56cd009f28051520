//! A node in a pod of the Helm chart. It takes the steps that an operator would take.
//!
//! - `folder`: an empty pod gets a bootstrap folder, with which it forms the cluster or joins it by login.
//! - `gate`: the cluster forms from the values of the last upgrade, and no others.
//! - `members`: the members follow `replicas`, and a pod stops only when the cluster can spare it.
//! - `publish`: the leader publishes the CA and that the cluster exists, and marks values that did not form it.
//!
//! Invariant: a member starts and serves without the Kubernetes API server.

mod folder;
mod gate;
mod members;
mod publish;

pub(super) use folder::PodFolder;
pub(super) use gate::ReleaseGate;

use super::ServerArgs;
use super::first_start::parse_address;
use anyhow::Context as _;
use holdfast_kubernetes::{ApiServer, HelmRelease, SERVICE_ACCOUNT};
use holdfast_node::{Ended, NodeAddress, NodeDir, RunningNode};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The chart's ConfigMap. The kubelet replaces the file in one step.
const VALUES_FILE: &str = "/etc/holdfast/release/values.json";
const ROUND: Duration = Duration::from_secs(1);

/// What the chart says about the cluster, in `templates/_cluster.tpl`.
#[derive(PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChartValues {
    /// `bootstrap.toml`, with an empty public key.
    bootstrap: String,
    /// The files of the setup, by their paths.
    setup: BTreeMap<String, String>,
    /// The number of nodes in that file.
    replicas: u64,
    /// For the ConfigMaps `NAME-initial-PART`. The chart of `8c66c876` has none.
    checksums: Option<InitialChecksums>,
    /// That chart compares these two with the Secret. The one of `8b7125f9` has neither.
    #[serde(default)]
    holders_checksum: String,
    #[serde(default)]
    setup_checksum: String,
    start: ClusterStart,
    /// Who has issued the certificate of the API, if not the cluster.
    api_ca: String,
    /// The namespaces and names of the ConfigMaps that get the CA.
    ca_config_maps: Vec<(String, String)>,
}

/// Of the values that apply only to a new cluster.
#[derive(PartialEq, Deserialize)]
struct InitialChecksums {
    holders: String,
    setup: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum ClusterStart {
    /// With `operator init` and invitations.
    Manual,
    Form,
    Restore,
}

impl ChartValues {
    fn read() -> anyhow::Result<Self> {
        let read =
            || anyhow::Ok(serde_json::from_str(&holdfast_text::read(Path::new(VALUES_FILE))?)?);
        read().with_context(|| format!("cannot read {VALUES_FILE}"))
    }
}

/// This pod of a StatefulSet.
pub(super) struct NodePod {
    release: HelmRelease,
    pub(super) statefulset: String,
    address: NodeAddress,
    dir: NodeDir,
}

impl NodePod {
    pub(super) fn of(args: &ServerArgs) -> anyhow::Result<Option<Self>> {
        // Other commands in the pod inherit the variable, such as the node of a restore drill.
        let variable = || args.token_file.as_ref().and(std::env::var("HOLDFAST_STATEFULSET").ok());
        let Some(name) = &args.statefulset.clone().or_else(variable) else {
            return Ok(None);
        };
        let api = ApiServer::own(Path::new(SERVICE_ACCOUNT)).context("--statefulset")?;
        let address = parse_address(args.address.as_deref().unwrap_or_default())?;
        let (release, dir) = (HelmRelease::new(api, name)?, NodeDir::new(&args.data_dir));
        Ok(Some(Self { release, statefulset: name.clone(), address, dir }))
    }

    /// The pod's name, and the rest of its host name.
    fn name_and_domain(&self) -> (&str, &str) {
        self.address.host().split_once('.').unwrap_or((self.address.host(), ""))
    }

    /// Runs beside the node, and returns when and how it is to end.
    pub(super) async fn accompany(
        &self,
        node: &RunningNode,
        folder: Option<&PodFolder>,
        stopped: impl Future<Output = ()>,
    ) -> Ended {
        let is_stopped = tokio::select! {
            () = stopped => true,
            () = self.follow_values(folder, || node.is_initialized()) => false,
            () = Self::until_removed(node) => return Ended::Removed,
            never = self.advise(node) => match never {},
            never = self.remove_surplus(node) => match never {},
            never = self.publish(node) => match never {},
        };
        if is_stopped { self.before_stop(node).await } else { Ended::Asked }
    }
}

/// Keeps a loop from logging the same thing in each round.
#[derive(Default)]
struct LastReport(String);

impl LastReport {
    fn is_new(&mut self, text: &str) -> bool {
        std::mem::replace(&mut self.0, text.to_owned()) != text && !text.is_empty()
    }
}

//! Everything that a run needs: relay, disks and cluster.

use crate::catalogue;
use crate::cluster::Cluster;
use crate::evidence::{self, RecordSeen};
use crate::faults::Target;
use crate::faults::disk::NodeDisk;
use crate::faults::names::DeadAddress;
use crate::faults::process::Process;
use crate::faults::relay::Relay;
use crate::faults::shim::Shim;
use crate::scenario::{Disk, Scenario};
use anyhow::{Context, ensure};
use holdfast_tests::free_address;
use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

/// Size of a disk image. It is sparse.
const DISK_BYTES: u64 = 512 << 20;
/// Name of the file with all packets between nodes.
pub(super) const PACKETS: &str = "packets";

/// The environment of a run. Dropping it removes everything.
pub(crate) struct Testbed {
    // Drop order: processes end before their disks and links are removed.
    pub(crate) cluster: Cluster,
    pub(crate) relay: Relay,
    pub(crate) disks: BTreeMap<u64, Arc<NodeDisk>>,
    shims: BTreeMap<u64, Arc<Shim>>,
    /// Encrypted records from disks before they were damaged or replaced.
    pub(crate) earlier_records: Vec<RecordSeen>,
    /// The destination of the continuous backup, if there is one.
    pub(crate) archive: Option<PathBuf>,
    /// Stores its files in `archive`, if the backup goes there.
    pub(crate) azurite: Option<holdfast_tests::Azurite>,
    /// The working directory.
    pub(crate) dir: PathBuf,
}

impl Testbed {
    /// Creates relay, disks and the configured cluster in a directory. Starts no node.
    pub(crate) fn create(
        scenario: &Scenario,
        seed: u64,
        dir: &Path,
        binary: &Path,
    ) -> anyhow::Result<Self> {
        let shape = &scenario.cluster;
        let listens: Vec<(u64, SocketAddr)> =
            (1..=shape.nodes).map(|id| (id, free_address())).collect();
        let distance = |from, to| shape.distance(from, to);
        let relay = Relay::start(&listens, seed, distance, &dir.join(PACKETS))?;
        let peers: Vec<_> = listens
            .iter()
            .map(|(id, listen)| Ok((*listen, relay.address(*id)?)))
            .collect::<anyhow::Result<_>>()?;
        let mut cluster = Cluster::create(dir, binary, shape, &peers)?;
        let faults = scenario.faults();
        let mut faults = faults.iter().filter_map(|name| catalogue::find(name));
        let needs_shim = faults.any(|fault| fault.shim) || shape.processors.is_some();
        let (mut disks, mut shims) = (BTreeMap::new(), BTreeMap::new());
        for (id, node) in cluster.nodes_mut() {
            fs::create_dir(&node.disk)?;
            if shape.disk == Disk::Image {
                let disk = NodeDisk::create(&node.disk, DISK_BYTES)?;
                disks.insert(id, Arc::new(disk));
            }
            if scenario.faults().contains(&"dead-address") {
                DeadAddress::prepare(node)?;
            }
            if needs_shim {
                let shim = Shim::create(&dir.join(format!("shim{id}")), &node.disk)?;
                node.variables.clone_from(&shim.environment);
                if let Some(count) = shape.processors {
                    let name = holdfast_shim_layout::PROCESSORS_ENV;
                    node.variables.push((name.into(), count.to_string().into()));
                }
                shims.insert(id, Arc::new(shim));
            }
        }
        if let Some((directory, _)) = crate::plugin::find(scenario)? {
            cluster.servers.share_plugin_directory(&directory);
        }
        let archive = scenario.expect.rpo.map(|_| dir.join("archive"));
        if let Some(archive) = &archive {
            cluster.servers.share_snapshot_directory(archive);
        }
        Ok(Self {
            cluster,
            archive,
            azurite: None,
            relay,
            disks,
            shims,
            earlier_records: Vec::new(),
            dir: dir.to_owned(),
        })
    }

    /// Nodes as targets for faults.
    pub(crate) fn targets(&mut self, nodes: &[u64]) -> anyhow::Result<Vec<Target>> {
        let target = |id: &u64| {
            let node = self.cluster.node(*id)?;
            let pid = node.runs().then(|| node.pid());
            Ok(Target {
                node: *id,
                process: pid.and_then(Process::find),
                data: node.data.clone(),
                disk: self.disks.get(id).cloned(),
                shim: self.shims.get(id).cloned(),
            })
        };
        nodes.iter().map(target).collect()
    }

    /// Kills nodes at the same time, then waits for each.
    pub(crate) fn kill(&mut self, nodes: &[u64]) -> anyhow::Result<()> {
        for process in self.targets(nodes)?.iter().filter_map(|it| it.process) {
            process.kill()?;
        }
        for id in nodes {
            self.cluster.node(*id)?.kill();
        }
        Ok(())
    }

    /// Reads the encrypted records of nodes whose disks are about to be damaged or replaced. The nodes must be stopped.
    /// Data that is unreadable already is skipped.
    pub(crate) fn save_records(&mut self, nodes: &[u64]) -> anyhow::Result<()> {
        for id in nodes {
            let data = self.cluster.node(*id)?.data.clone();
            // Opening a data directory changes it, so open a copy.
            let copy =
                tempfile::tempdir_in(&self.dir).context("creating a directory for a copy")?;
            let to = copy.path().join("data");
            let copied = Command::new("cp").arg("-a").arg(&data).arg(&to).status();
            let is_copied = copied.is_ok_and(|status| status.success());
            ensure!(is_copied, "copying the data of node {id} failed");
            if let Ok(read) = evidence::read(*id, &to, &mut |_, _| {}) {
                self.earlier_records.extend(read.records);
            }
        }
        Ok(())
    }
}

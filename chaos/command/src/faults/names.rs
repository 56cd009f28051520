//! Host names for peers. Each node runs in a mount namespace with a hosts file of its own.

use super::{Effect, Evidence};
use holdfast_tests::Node;
use std::fs;
use std::path::PathBuf;

const WORKING: &str = "127.0.0.1 localhost peer.test\n";
/// Resolvers prefer this address, but the relay does not listen on it.
const DEAD: &str = "::1 peer.test\n";

/// Adds an address that does not answer to the name by which a node reaches its peers.
pub(crate) struct DeadAddress(PathBuf);

impl DeadAddress {
    pub(crate) fn of(node: &Node) -> Self {
        Self(node.config.with_extension("hosts"))
    }

    /// Makes a node that has not started yet reach its peers by name.
    pub(crate) fn prepare(node: &mut Node) -> anyhow::Result<()> {
        let Self(hosts) = Self::of(node);
        fs::write(&hosts, WORKING)?;
        let config = fs::read_to_string(&node.config)?;
        fs::write(
            &node.config,
            config.replace("peer_addr = \"127.0.0.1", "peer_addr = \"peer.test"),
        )?;
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        node.launcher = ["unshare", "--mount", "sh", "-c", script, &hosts.to_string_lossy()]
            .map(str::to_owned)
            .into();
        Ok(())
    }
}

impl Effect for DeadAddress {
    fn install(&mut self) -> anyhow::Result<()> {
        Ok(fs::write(&self.0, [DEAD, WORKING].concat())?)
    }

    fn verify(&mut self) -> anyhow::Result<Evidence> {
        let is_listed = fs::read_to_string(&self.0)?.contains(DEAD);
        Ok(Evidence::new(is_listed, "the hosts file lists ::1"))
    }

    fn heal(&mut self) -> anyhow::Result<()> {
        Ok(fs::write(&self.0, WORKING)?)
    }
}

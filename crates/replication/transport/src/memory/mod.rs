//! An in-memory transport for tests and simulation. Its links can be cut, delayed and made lossy.
//!
//! It is deterministic on one thread with tokio's paused clock: it reads neither a clock nor random numbers. Counters
//! or the test's own filter decide what is lost.

mod frames;
mod links;
mod transport;

pub use links::{Packet, Verdict};
pub use transport::MemoryTransport;

use crate::settings::Settings;
use holdfast_types::NodeId;
use links::Links;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use transport::Node;

/// A network inside one process. Clones share it.
#[derive(Clone)]
pub struct MemoryNetwork {
    hub: Arc<Hub>,
}

/// State shared by all nodes of a network.
struct Hub {
    settings: Settings,
    nodes: Mutex<BTreeMap<NodeId, Arc<Node>>>,
    links: Mutex<Links>,
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        Self::new(Settings::default())
    }
}

impl MemoryNetwork {
    /// An empty network. Its links neither delay nor lose anything.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self { hub: Arc::new(Hub { settings, nodes: Mutex::default(), links: Mutex::default() }) }
    }

    /// Starts a node. An earlier transport of the same node stops, as if its process had crashed.
    #[must_use]
    pub fn join(&self, id: NodeId) -> Arc<MemoryTransport> {
        let node = Arc::new(Node::new(id, self.hub.settings.clone()));
        let earlier = self.hub.nodes.lock().insert(id, node.clone());
        if let Some(earlier) = earlier {
            earlier.stop();
        }
        Arc::new(MemoryTransport::new(node, self.hub.clone()))
    }

    /// Stops a node as a crash would: its handlers are dropped, and its peers are not notified.
    pub fn crash(&self, id: NodeId) {
        let node = self.hub.nodes.lock().remove(&id);
        if let Some(node) = node {
            node.stop();
        }
    }

    /// Loses everything sent from one node to another, until healed. Calls then time out, even if only their answers
    /// are lost.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.hub.links.lock().link(from, to).cut = true;
    }

    /// Cuts both directions between two nodes.
    pub fn cut_both(&self, a: NodeId, b: NodeId) {
        self.cut(a, b);
        self.cut(b, a);
    }

    /// Cuts a node off from every node that has joined.
    pub fn isolate(&self, node: NodeId) {
        let others: Vec<NodeId> = self.hub.nodes.lock().keys().copied().collect();
        for other in others {
            if other != node {
                self.cut_both(node, other);
            }
        }
    }

    /// Delays everything sent from one node to another.
    pub fn delay(&self, from: NodeId, to: NodeId, delay: Duration) {
        self.hub.links.lock().link(from, to).delay = delay;
    }

    /// Loses every n-th message or frame from one node to another (1: all, 0: none).
    pub fn lose_every(&self, from: NodeId, to: NodeId, n: u32) {
        self.hub.links.lock().link(from, to).lose_every = n;
    }

    /// Calls `filter` for each packet that the links' own rules let pass.
    pub fn filter(&self, filter: impl Fn(&Packet) -> Verdict + Send + 'static) {
        self.hub.links.lock().filter = Some(Box::new(filter));
    }

    /// Removes all cuts, delays and losses, and the filter.
    pub fn heal(&self) {
        *self.hub.links.lock() = Links::default();
    }

    /// Removes all cuts, delays and losses between two nodes.
    pub fn heal_between(&self, a: NodeId, b: NodeId) {
        self.hub.links.lock().reset(a, b);
    }
}

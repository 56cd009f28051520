//! Finds the cluster's other nodes.

use crate::builder::{ADDRESSES_MAX, address};
use crate::client::Client;
use crate::error::CallError;
use crate::lock;
use crate::nodes::{NodeHealth, Nodes, probe};
use crate::once::is_unsupported;
use crate::request::Request;
use serde::Deserialize;
use std::time::{Duration, Instant};
use url::{Host, Url};

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeList {
    nodes: Vec<Node>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    api_address: String,
    region: String,
}

/// How good a node is for this client; lower is better: it does not answer, is in another region, time of an answer.
type Cost = (bool, bool, Duration);

impl Client {
    /// Asks a node for the others, and prefers from now on the nodes of the region that was given to
    /// [`crate::ClientBuilder::region`], then the fastest. Returns their number. Call it again from time to time if the cluster
    /// changes.
    ///
    /// The client sends its token only to nodes with a certificate of the authority given to [`crate::ClientBuilder::ca_cert`].
    /// Without one, it keeps the addresses that it has, except that nodes on this host without TLS find one another. It also keeps
    /// a Unix socket, and the addresses of Vault and OpenBao.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn discover(&self) -> Result<usize, CallError> {
        let in_root = Self { namespace: String::new(), wrap_ttl: String::new(), ..self.clone() };
        let data = match in_root.call(Request::get("sys/cluster/nodes")).await {
            Ok(answer) => answer.data().cloned().unwrap_or_default(),
            Err(error) if is_unsupported(&in_root, error.status()).await => serde_json::Map::new(),
            Err(error) => return Err(error),
        };
        let found: NodeList = serde_json::from_value(data.into())
            .map_err(|_| CallError::Malformed("not a list of nodes"))?;
        let mut known: Vec<(Url, String)> = Vec::new();
        for node in found.nodes {
            let address = address(&node.api_address).filter(|address| self.may_trust(address));
            known.extend(address.map(|address| (address, node.region)));
        }
        for address in self.shared.nodes().addresses.iter() {
            if !known.iter().any(|(other, _)| other == address) {
                known.push((address.clone(), String::new()));
            }
        }
        let region = &self.shared.region;
        let probes = known.into_iter().take(ADDRESSES_MAX).map(|(address, found)| async move {
            let time = self.time_to_answer(&address).await;
            let elsewhere = !region.is_empty() && *region != found;
            let cost: Cost = (time.is_none(), elsewhere, time.unwrap_or_default());
            (cost, address)
        });
        let mut sorted = futures::future::join_all(probes).await;
        sorted.sort();
        let count = sorted.len();
        let addresses = sorted.into_iter().map(|(_, address)| address);
        *lock(&self.shared.nodes) = Nodes::new(addresses.collect());
        Ok(count)
    }

    /// Whether the client may send its token to an address that a node named.
    fn may_trust(&self, address: &Url) -> bool {
        let is_plain_and_local = |address: &Url| {
            let is_local = match address.host() {
                Some(Host::Ipv4(ip)) => ip.is_loopback(),
                Some(Host::Ipv6(ip)) => ip.is_loopback(),
                Some(Host::Domain(_)) | None => false,
            };
            is_local && address.scheme() == "http"
        };
        match address.scheme() {
            _ if self.pools.settings.socket.is_some() => false,
            "https" => self.pools.settings.has_own_authority(),
            // A node on another host may name its own loopback address, where anybody can listen on this one.
            _ => {
                is_plain_and_local(address)
                    && self.shared.nodes().addresses.iter().all(is_plain_and_local)
            }
        }
    }

    /// Time until a node that can serve requests has answered.
    async fn time_to_answer(&self, address: &Url) -> Option<Duration> {
        // The first answer includes the time to connect.
        if probe(self, address).await != NodeHealth::Serving {
            return None;
        }
        let started = Instant::now();
        (probe(self, address).await == NodeHealth::Serving).then(|| started.elapsed())
    }
}

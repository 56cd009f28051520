//! Asks the other listed nodes how far they are. The answers are not verified.

use super::founder::Founder;
use crate::node_dir::SetupError;
use crate::preflight::with_causes;
use futures::future::join_all;
use holdfast_bootstrap::{FILE, FormingStatus, NodeAddress, STATUS_PATH, Stage};
use holdfast_client::{CallError, Client, ClientBuilder, Request};
use holdfast_sanitize::one_line;
use serde::Deserialize as _;
use std::time::Duration;

/// Timeout of a request between the nodes of a bootstrap file.
const ASK_TIME_MAX: Duration = Duration::from_secs(2);
/// Number of characters of another node's text that this one repeats.
const QUOTED_CHARS: usize = 700;

pub(super) const START_OVER: &str = "if the cluster has never served clients, stop all nodes, empty their directories and start them again";

/// The status of a node, or why it is unknown.
pub(super) type Surveyed = (NodeAddress, Result<FormingStatus, String>);

pub(super) struct Survey(Vec<(NodeAddress, Client)>);

impl Founder {
    pub(super) fn client_of(&self, node: &NodeAddress) -> Result<ClientBuilder, SetupError> {
        let builder = crate::join::client(&self.options.identity)?;
        Ok(builder.addr(node.url()).attempts(1).timeout(ASK_TIME_MAX))
    }

    /// Why a listed node has given no proof, or has not joined.
    pub(super) fn obstacle(&self, (address, status): &Surveyed) -> String {
        let own = self.record().ca.map(|ca| ca.certificate);
        let why = match status {
            Err(why) => format!("cannot be reached: {why}"),
            Ok(status) if status.stage != Stage::Empty && status.ca.is_none() => {
                "runs as a node of another cluster".to_owned()
            }
            Ok(status) if status.file_hash.as_ref() != Some(&self.folder.hash) => {
                format!("has another {FILE}; copy the same folder to all nodes, and restart them")
            }
            Ok(FormingStatus { ca: Some(ca), .. }) if Some(&ca.certificate) != own.as_ref() => {
                format!("has another CA, because a directory was emptied; {START_OVER}")
            }
            Ok(FormingStatus { stage: Stage::Empty, ca: None, .. }) if self.has_guests() => {
                format!("has lost its directory; {START_OVER}")
            }
            Ok(FormingStatus { stage: Stage::Empty, .. }) => "is not ready; see its log".to_owned(),
            Ok(_) => format!("is catching up over UDP port {}", address.peer_port()),
        };
        format!("{address}, which {why}")
    }

    fn has_guests(&self) -> bool {
        self.dir.file("holdfast.toml").exists() && !self.progress.lock().collects_proofs
    }
}

impl Survey {
    pub(super) fn new(founder: &Founder) -> Result<Self, SetupError> {
        let listed = founder.folder.file.nodes.iter().map(|node| &node.address);
        let client = |address: &NodeAddress| {
            Ok((address.clone(), founder.client_of(address)?.skip_verify(true).build()?))
        };
        let others = listed.filter(|address| **address != founder.options.address);
        others.map(client).collect::<Result<_, _>>().map(Self)
    }

    pub(super) async fn ask_all(&self) -> Vec<Surveyed> {
        let ask = async |(address, client): &(NodeAddress, Client)| {
            (address.clone(), status_of(client).await)
        };
        join_all(self.0.iter().map(ask)).await
    }
}

pub(super) async fn status_of(client: &Client) -> Result<FormingStatus, String> {
    let answer = match client.call(Request::get(STATUS_PATH)).await {
        // An earlier release does not know the route.
        Err(CallError::Refused(_)) => {
            let stage = Stage::Initialized;
            return Ok(FormingStatus {
                stage,
                waits_for: None,
                file_hash: None,
                ca: None,
                nonce: None,
            });
        }
        answer => answer.map_err(|why| root_cause(&why))?,
    };
    let mut status = FormingStatus::deserialize(&answer.body.unwrap_or_default()["data"])
        .map_err(|_| "it does not answer as a Holdfast node".to_owned())?;
    status.waits_for = status.waits_for.as_deref().map(quoted);
    Ok(status)
}

pub(super) fn root_cause(error: &CallError) -> String {
    let deepest = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    quoted(&deepest.last().map_or_else(|| with_causes(error), ToString::to_string))
}

fn quoted(text: &str) -> String {
    one_line(text).chars().take(QUOTED_CHARS).collect()
}

//! What a node concludes from its connections to the peers: that it was removed, or that it cannot join because UDP is blocked.

use crate::config::Config;
use crate::start::StartError;
use holdfast_transport::{PeerState, PeerStatus, replace_secret_file};
use std::path::{Path, PathBuf};

/// Rounds in which most peers must refuse this node before it counts as removed. A restarting peer refuses everybody for a
/// moment.
const REFUSED_ROUNDS: u32 = 10;

/// Whether the cluster accepts this node.
pub(crate) struct Standing {
    /// Exists while the node counts as removed, so that it knows after a restart, also if no peer answers any more.
    marker: PathBuf,
    is_marked: bool,
    /// What an operator does about a removed node.
    remedy: String,
    is_removed: bool,
    refused_rounds: u32,
    own_address: String,
    /// It was logged that no member answers.
    is_blocked: bool,
}

impl Standing {
    pub(crate) fn new(config: &Config) -> Result<Self, StartError> {
        // The directory of a node with this file contains everything of the node.
        let dir = config.cluster.members_file.as_deref().and_then(Path::parent);
        let remedy = format!(
            "this node was removed; to use the machine again, save its audit logs and backups, empty {} and join with a new invitation (`holdfast cluster invite`)",
            dir.unwrap_or(&config.node.data_dir).display()
        );
        let marker = config.node.data_dir.join("removed");
        let is_marked = holdfast_store::check_owner(&config.node.data_dir)
            .and_then(|()| Ok(marker.try_exists()?))
            .map_err(|source| StartError::Store { dir: config.node.data_dir.clone(), source })?;
        let own = config.member();
        Ok(Self {
            marker,
            is_marked,
            remedy,
            is_removed: is_marked,
            refused_rounds: 0,
            own_address: own.map(|own| own.peer_addr.clone()).unwrap_or_default(),
            is_blocked: false,
        })
    }

    /// What to do, if this node was removed.
    pub(crate) fn removal(&self) -> Option<String> {
        self.is_removed.then(|| self.remedy.clone())
    }

    /// One round of a node that is joining. Peers refuse it until it is added, but they answer.
    pub(crate) fn observe_joining(&mut self, peers: &[PeerStatus]) {
        let is_silent = |peer: &PeerStatus| fails_with(peer, "no answer");
        let is_blocked = !peers.is_empty() && peers.iter().all(is_silent);
        if is_blocked && !self.is_blocked {
            let members: Vec<String> = peers.iter().map(|peer| peer.address.to_string()).collect();
            tracing::warn!(
                members = members.join(", "),
                own = self.own_address,
                "joining waits because no member answers over UDP; allow UDP between these addresses in both directions"
            );
        }
        self.is_blocked = is_blocked;
    }

    /// One round of a node that has joined.
    pub(crate) fn observe(&mut self, peers: &[PeerStatus], leads: bool) -> Result<(), String> {
        let refusing = peers.iter().filter(|peer| fails_with(peer, "not a member"));
        if refusing.count() * 2 > peers.len() {
            self.refused_rounds = self.refused_rounds.saturating_add(1);
            self.is_removed |= self.refused_rounds >= REFUSED_ROUNDS;
        } else {
            self.refused_rounds = 0;
            // Peers that lag can refuse a member, so the conclusion holds only until one accepts it.
            if leads || peers.iter().any(|peer| peer.state == PeerState::Connected) {
                self.is_removed = false;
            }
        }
        let changed = match (self.is_removed, self.is_marked) {
            (true, false) => replace_secret_file(&self.marker, b""),
            (false, true) => std::fs::remove_file(&self.marker),
            _ => return Ok(()),
        };
        changed.map_err(|error| format!("cannot update {}: {error}", self.marker.display()))?;
        self.is_marked = self.is_removed;
        Ok(())
    }
}

fn fails_with(peer: &PeerStatus, text: &str) -> bool {
    let error = peer.last_error.as_deref().unwrap_or_default();
    peer.state != PeerState::Connected && error.contains(text)
}

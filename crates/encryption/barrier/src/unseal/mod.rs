//! Unsealing with shares.
//!
//! A valid share given to any node also goes to the others (see [`crate::peers`]). Each node rebuilds the keys itself.
//!
//! Submitting a share needs no token, and neither does a reset. So that nobody can keep a cluster sealed with resets, one
//! removes only the shares that came from the same address, unless it contains a valid share itself. The share of a named
//! holder is removed only by a reset with that share.

pub(crate) mod period;

use crate::barrier::Barrier;
use crate::init::Initialized;
use crate::open_keys::OpenKeys;
use crate::peers::Change;
use crate::seal::{NodeSeal, SealConfig, SealStatus, last_seal, seal_epoch};
use crate::shares::{Collected, Origin, ValidShare};
use crate::snapshot::continuous::forged_segment;
use crate::transcript::{Participant, Used};
use holdfast_crypto::Keyring;
use holdfast_machine::{StorageFault, SystemKey, View};
use holdfast_memory::SecretKey;
use holdfast_types::NodeId;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// Why a share was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsealError {
    /// No cluster has been initialised.
    #[error("not initialized")]
    Uninitialized,
    /// Not a share in any known form.
    #[error("field \"key\": not a share in hexadecimal or base64")]
    Malformed,
    /// Only its holder can read it.
    #[error(
        "field \"key\": the share is encrypted; open it first: holdfast ceremony open --key FILE SHARE"
    )]
    Encrypted,
    /// The set has a share with this index, but with other bytes.
    #[error(
        "field \"key\": share {0} of this set has other bytes; it was mistyped, or belongs to another set"
    )]
    Wrong(u8),
    /// No share of the set has this index.
    #[error("field \"key\": foreign share: index {0} is not part of this cluster's set")]
    Foreign(u8),
    /// The share belongs to a former set.
    #[error(
        "field \"key\": share {index} belongs to share set {version}, which is no longer valid; use a share of set {current}"
    )]
    Retired {
        /// Its index.
        index: u8,
        /// The version of its set.
        version: u32,
        /// The version of the active set.
        current: u32,
    },
    /// The shares are valid but do not decrypt the stored keys: the stored configuration was changed.
    #[error(
        "the shares are valid but do not decrypt the stored keys; the seal configuration is damaged"
    )]
    Damaged,
    /// The segment with this name has a wrong MAC.
    #[error(
        "the restored archive was altered at or before {0}, so the cluster stays sealed; restore an earlier point or another backup through this node, which needs no token"
    )]
    AlteredArchive(String),
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
}

/// Shares collected to unseal this node.
#[derive(Default)]
pub(crate) struct Attempt {
    pub(crate) collected: Collected,
    pub(crate) nonce: String,
    /// See [`Given::sealed_at`].
    sealed_at: u64,
}

/// Shares to pass on to other nodes.
pub(crate) struct Given {
    pub(crate) shares: Vec<ValidShare>,
    /// Index of the last seal of the cluster when the first of them arrived. They do not count after a later one.
    pub(crate) sealed_at: u64,
    /// The ceremony that the shares are for, if not for unsealing.
    pub(crate) ceremony: Option<[u8; 16]>,
}

impl Given {
    const fn to_unseal(shares: Vec<ValidShare>, sealed_at: u64) -> Self {
        Self { shares, sealed_at, ceremony: None }
    }
}

impl Attempt {
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn remove_unnamed(&mut self) {
        self.collected.remove_unnamed();
        if self.collected.is_empty() {
            self.clear();
        }
    }
}

/// How long unsealing waits to learn of a manual seal that this node has not applied yet.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(2);
/// How long a share that would be lost waits for nodes that cannot be reached. Nodes dial each other again within a second.
const CONNECT_TIME: Duration = Duration::from_millis(1500);
/// Pause between two attempts to reach them.
const CONNECT_PAUSE: Duration = Duration::from_millis(200);

/// A node that does not answer counts as sealed.
fn has_sealed_node(nodes: &[NodeSeal]) -> bool {
    !nodes.iter().all(|node| node.state.as_ref().is_ok_and(|it| !it.sealed))
}

fn is_undelivered(nodes: &[NodeSeal]) -> bool {
    let has_received = |node: &NodeSeal| node.state.as_ref().is_ok_and(|it| it.has_received);
    !nodes.iter().any(has_received) && nodes.iter().any(|node| node.state.is_err())
}

impl Barrier {
    /// Accepts one share in hexadecimal or base64 from an address, sends it to the other nodes, and unseals this node
    /// when there are enough.
    ///
    /// # Errors
    /// When the share is not valid (the error says why), or the stored keys cannot be decrypted.
    pub async fn submit_share(
        &self,
        text: &str,
        from: Option<IpAddr>,
    ) -> Result<SealStatus, UnsealError> {
        self.submit_share_for(text, from, BTreeSet::new()).await
    }

    /// Like [`Self::submit_share`]. Unless `nodes` is empty, no other node keeps the share or gets it from a peer.
    ///
    /// # Errors
    /// As [`Self::submit_share`].
    pub async fn submit_share_for(
        &self,
        text: &str,
        from: Option<IpAddr>,
        nodes: BTreeSet<NodeId>,
    ) -> Result<SealStatus, UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        // An invalid share causes no traffic between nodes, because anyone can submit one.
        let share = ValidShare { nodes, ..ValidShare::parse(&config, text)? };
        let was_sealed = self.is_sealed();
        // Other nodes may lack it, so it is passed on all the same.
        let repeated = self.attempt.lock().collected.contains(&share);
        let mut given = self.collect(vec![share], self.own_origin(from))?;
        let (opened, nodes) =
            tokio::join!(self.open_if_complete(), self.distribute(&given, Change::Add));
        opened?;
        // Others may have had shares that were missing here.
        let all = self.attempt.lock().collected.copies();
        if !all.is_empty() {
            given.shares = all;
            self.open_if_complete().await?;
        }
        let is_missed = if was_sealed { has_sealed_node } else { is_undelivered };
        let nodes = self.resend_shares(&given, nodes, is_missed).await;
        let mut status = self.seal_status()?;
        status.undelivered = !was_sealed && is_undelivered(&nodes);
        (status.nodes, status.repeated) = (nodes, repeated);
        Ok(status)
    }

    /// An unsealed node keeps no shares, so it sends them again to nodes that may be connecting just now.
    async fn resend_shares(
        &self,
        given: &Given,
        mut nodes: Vec<NodeSeal>,
        is_missed: fn(&[NodeSeal]) -> bool,
    ) -> Vec<NodeSeal> {
        let until = Instant::now() + CONNECT_TIME;
        while is_missed(&nodes) && !self.is_sealed() && Instant::now() < until {
            tokio::time::sleep(CONNECT_PAUSE).await;
            nodes = self.distribute(given, Change::Add).await;
        }
        nodes
    }

    /// Keeps valid shares if this node is sealed. Returns them together with those that it had.
    pub(crate) fn collect(
        &self,
        shares: Vec<ValidShare>,
        from: Origin,
    ) -> Result<Given, StorageFault> {
        let sealed_at = last_seal(&*self.replica().view()?)?;
        let own = self.replica().status().node;
        let mut attempt = self.attempt.lock();
        // Checked under the lock: unsealing takes the shares and installs the keys under it.
        if !self.is_sealed() {
            return Ok(Given::to_unseal(shares, sealed_at));
        }
        if attempt.sealed_at < sealed_at {
            attempt.clear();
        }
        if attempt.collected.is_empty() {
            attempt.nonce = self.new_nonce();
            attempt.sealed_at = sealed_at;
        }
        let (kept, mut shares): (Vec<_>, Vec<_>) =
            shares.into_iter().partition(|share| share.covers(own));
        for share in kept {
            attempt.collected.add(share, from);
        }
        shares.extend(attempt.collected.copies());
        Ok(Given::to_unseal(shares, attempt.sealed_at))
    }

    /// Unseals this node if it has enough shares.
    pub(crate) async fn open_if_complete(&self) -> Result<(), UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        if self.is_sealed() && self.attempt.lock().collected.is_complete(&config) {
            // Without a leader this node unseals on the state it has. If it missed a seal, it seals again when it
            // catches up.
            let freshest = self.replica().read_index(CATCH_UP).await;
            // Without a quorum nothing can be written, and trying would delay the answer to the key holder.
            if let Some(used) = self.open_with_shares()?
                && freshest.is_ok()
            {
                Box::pin(self.write_transcripts(Some(&used))).await;
            }
        }
        Ok(())
    }

    /// Forgets the unnamed shares that came from an address, or all of them if one is given. A named share withdraws itself.
    pub async fn reset_attempt(
        &self,
        from: Option<IpAddr>,
        share: Option<&str>,
    ) -> Result<SealStatus, UnsealError> {
        let sealed_at = last_seal(&*self.replica().view()?)?;
        let (shares, change) = if let Some(share) = share {
            let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
            let share = ValidShare::parse(&config, share)?;
            let (mut attempt, shares) = (self.attempt.lock(), vec![share]);
            if shares[0].is_named {
                attempt.collected.remove(&shares);
                (shares, Change::Remove)
            } else {
                attempt.remove_unnamed();
                (shares, Change::Clear)
            }
        } else {
            let taken = self.attempt.lock().collected.take_from(from);
            (taken, Change::Remove)
        };
        let mut nodes = Vec::new();
        // Without a valid share there is no traffic between nodes.
        if !shares.is_empty() {
            let given = Given::to_unseal(shares, sealed_at);
            nodes = self.distribute(&given, change).await;
        }
        let mut status = self.seal_status()?;
        status.nodes = nodes;
        Ok(status)
    }

    /// Unseals only this node, with the shares that it has just created. That proves nobody's custody.
    pub fn open_after_init(&self, made: &Initialized) -> Result<(), UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        let mut collected = Collected::default();
        for share in &made.shares {
            collected.add(ValidShare::parse(&config, &share.to_hex())?, self.own_origin(None));
        }
        let (root_key, _) = collected.root_key(&config).ok_or(UnsealError::Damaged)??;
        let keys = self.decrypt_keys(&*self.replica().view()?, &config, root_key)?;
        Ok(self.open_without_shares(keys)?)
    }

    /// Returns the shares that unsealed this node.
    fn open_with_shares(&self) -> Result<Option<Used>, UnsealError> {
        let view = self.replica().view()?;
        let config = SealConfig::of(&*view)?.ok_or(UnsealError::Uninitialized)?;
        let used = {
            // Held until the keys are in place, so that concurrent submissions unseal the node once.
            let mut attempt = self.attempt.lock();
            if !self.is_sealed() {
                return Ok(None);
            }
            if attempt.sealed_at < last_seal(&*view)? {
                attempt.clear();
            }
            let Some(opened) = attempt.collected.root_key(&config) else {
                return Ok(None);
            };
            let participants = |set| attempt.collected.participants(set);
            let opened = opened.map(|(root_key, set)| (root_key, set, participants(set)));
            attempt.clear();
            let (root_key, set, participants) = opened?;
            self.open_with_root_key(&*view, &config, root_key)?;
            let required = config.threshold_of(set);
            Used { set, required, participants }
        };
        tracing::info!("unsealed");
        // A seal applied after the view was taken found no keys to forget, and the watch may never wake again.
        self.forget_if_sealed()?;
        Ok(Some(used))
    }

    /// Decrypts the key ring of a view and unseals this node. Call [`Self::forget_if_sealed`] afterwards.
    pub(crate) fn open_with_root_key(
        &self,
        view: &dyn View,
        config: &SealConfig,
        root_key: SecretKey,
    ) -> Result<(), UnsealError> {
        self.hold_keys(self.decrypt_keys(view, config, root_key)?);
        Ok(())
    }

    /// Decrypts the key ring of a view.
    pub(crate) fn decrypt_keys(
        &self,
        view: &dyn View,
        config: &SealConfig,
        root_key: SecretKey,
    ) -> Result<OpenKeys, UnsealError> {
        let wrapped = view.get(&SystemKey::Keyring.to_bytes())?.ok_or(UnsealError::Damaged)?;
        let context = config.keyring_context();
        let plain = holdfast_crypto::unwrap_bytes(&root_key, &context, &wrapped.value)
            .map_err(|_| UnsealError::Damaged)?;
        let keyring = Keyring::decode(&plain).map_err(|_| UnsealError::Damaged)?;
        if let Some(segment) = forged_segment(view, &root_key)? {
            tracing::error!(segment, "the restored archive was altered");
            *self.rejected_keyring.lock() = Some(wrapped.written_at);
            return Err(UnsealError::AlteredArchive(segment));
        }
        let (_, epoch_written_at) = seal_epoch(view)?;
        Ok(OpenKeys::new(
            config.cluster,
            root_key,
            keyring,
            self.shared_environment(),
            epoch_written_at,
        ))
    }

    /// A share that a holder gives to this node.
    pub(crate) fn own_origin(&self, address: Option<IpAddr>) -> Origin {
        self.origin(self.replica().status().node, address)
    }

    /// A share that this node gets now.
    pub(crate) fn origin(&self, node: NodeId, address: Option<IpAddr>) -> Origin {
        let time_ms = self.environment().wall_ms();
        Origin { address, node, time_ms }
    }

    /// Whose shares this node has to unseal itself, of all sets.
    #[must_use]
    pub fn unseal_participants(&self) -> Vec<Participant> {
        self.attempt.lock().collected.everybody()
    }

    pub(crate) fn new_nonce(&self) -> String {
        let mut bytes = [0; 16];
        self.environment().fill(&mut bytes);
        holdfast_types::TxnId(bytes).to_string()
    }
}

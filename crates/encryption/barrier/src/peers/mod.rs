//! Messages between the barriers of different nodes.
//!
//! The connection authenticates the sender as a member of the cluster. Secrets are encrypted to a key that the receiving
//! process made at its start ([`NodeKey`]), because replication must not see them.
//!
//! Shares: a node that got a valid share sends all shares it has to each sealed node, and gets back those that it lacks.
//! So a node that missed a message catches up with the next share. After the last one, the sender tries again for a moment.
//!
//! Questions of a node's request pipeline to that of another: encrypted with a key that all unsealed nodes have, so that a
//! sealed node can neither ask nor answer.
//!
//! Relayed requests of key holders: encrypted to the processes' keys, so that they work between sealed nodes.
//!
//! Root key: only if `unseal_from_peers` is set on both nodes. A sealed node asks unsealed members for it.

pub(crate) mod plugin_calls;

use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::probe::ProbeValue;
use crate::seal::{NodeProgress, NodeSeal, SealConfig, last_seal};
use crate::shares::{self, ValidShare};
use crate::unseal::{CATCH_UP, Given, UnsealError};
use futures::future::join_all;
use holdfast_crypto::{NodeKey, NodeMessage, encrypt_to_node};
use holdfast_machine::{BoxFuture, PeerHandler};
use holdfast_memory::SecretKey;
use holdfast_types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

/// How long a peer may take to send its key.
const KEY_WAIT: Duration = Duration::from_secs(1);
/// How long a peer may take to accept shares and unseal itself: it may wait for [`CATCH_UP`] twice.
const SHARES_WAIT: Duration = Duration::from_secs(5);
/// Pause before a sealed node asks its peers again.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// What this node needs to exchange secrets with others.
pub(crate) struct Peers {
    key: NodeKey,
    /// See [`Barrier::allow_unseal_from_peers`].
    gives_root_key: AtomicBool,
    /// See [`Barrier::ask_pipeline`].
    pipeline: OnceLock<(Weak<dyn PeerHandler>, Handle)>,
}

impl Peers {
    pub(crate) fn new(entropy: &mut Entropy<'_>) -> Self {
        Self {
            key: NodeKey::generate(entropy),
            gives_root_key: AtomicBool::new(false),
            pipeline: OnceLock::new(),
        }
    }
}

type PublicKey = [u8; 32];

/// A message. Encoded with `postcard`: append new variants and never change old ones.
#[derive(Serialize, Deserialize)]
enum Ask {
    /// Asks for the key to encrypt to.
    Key,
    /// Shares from key holders.
    Shares(Shares),
    /// Asks for the root key, encrypted to this key.
    RootKey(PublicKey),
    /// Asks whether the test record has this value; `None` = it does not exist.
    Probe(Option<ProbeValue>),
    /// A question to the request pipeline, encrypted.
    Pipeline(Vec<u8>),
    /// The key for the answer, and an encrypted request; see [`Barrier::relay`].
    Relay(PublicKey, Vec<u8>),
}

/// What to do with shares.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Count them.
    Add,
    /// Forget them.
    Remove,
    /// Forget all unnamed shares. These prove that a key holder asked for it.
    Clear,
}

#[derive(Serialize, Deserialize)]
struct Shares {
    change: Change,
    /// What the sender has applied. The receiver may not have the same share sets before.
    applied: u64,
    /// See [`Given`].
    sealed_at: u64,
    ceremony: Option<[u8; 16]>,
    reply_to: PublicKey,
    /// Encrypted.
    shares: Vec<u8>,
}

/// The answer to an [`Ask`], with the same rule.
#[derive(Serialize, Deserialize)]
enum Answer {
    Refused(String),
    Key {
        public: PublicKey,
        sealed: bool,
    },
    Shares {
        sealed: bool,
        progress: u8,
        threshold: u8,
        /// Encrypted shares that the sender lacks.
        missing: Vec<u8>,
    },
    /// Encrypted.
    RootKey(Vec<u8>),
    Probe(bool),
    /// Encrypted.
    Pipeline(Vec<u8>),
}

const SHARES: &str = "shares";
const ROOT_KEY: &str = "root key";
const RELAY: &str = "relay";
/// Begins a question to the request pipeline whose sender may have no keys.
pub const RELAYED: &[u8] = b"relayed\0";

impl PeerHandler for Barrier {
    fn handle(&self, from: NodeId, message: Vec<u8>) -> BoxFuture<'_, Vec<u8>> {
        Box::pin(async move {
            if message.starts_with(plugin_calls::PLUGIN_CALL) {
                return match self.peers.pipeline.get() {
                    Some(_) => self.run_pipeline(from, message).await.unwrap_or_default(),
                    None => plugin_calls::not_run("the leader is starting"),
                };
            }
            let answer = match postcard::from_bytes(&message) {
                Ok(Ask::Key) => {
                    Ok(Answer::Key { public: self.peers.key.public(), sealed: self.is_sealed() })
                }
                Ok(Ask::Shares(message)) => self.receive_shares(from, message).await,
                Ok(Ask::RootKey(reply_to)) => self.give_root_key(from, &reply_to).await,
                Ok(Ask::Probe(value)) => self.has_probe(value).await.map(Answer::Probe),
                Ok(Ask::Pipeline(question)) => self.pass_on(from, &question).await,
                Ok(Ask::Relay(reply_to, asked)) => self.take_relayed(from, &reply_to, &asked).await,
                Err(_) => Err("this node does not know the message; update it".to_owned()),
            };
            encode(&answer.unwrap_or_else(Answer::Refused))
        })
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("plain data that postcard can encode")
}

pub(crate) fn text(error: impl ToString) -> String {
    error.to_string()
}

impl Barrier {
    /// Sends shares to all other nodes. Returns how far each is with unsealing.
    pub(crate) async fn distribute(&self, given: &Given, change: Change) -> Vec<NodeSeal> {
        let status = self.replica().status();
        let others = status.members.iter().map(|member| member.id).filter(|id| *id != status.node);
        let send = |node| async move {
            let state = self.send_shares(node, given, change).await;
            NodeSeal { node, state }
        };
        join_all(others.map(send)).await
    }

    async fn send_shares(
        &self,
        node: NodeId,
        given: &Given,
        change: Change,
    ) -> Result<NodeProgress, String> {
        let Answer::Key { public, sealed } = self.ask(node, &Ask::Key, KEY_WAIT).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        let config = self.initialized()?;
        // Sealed nodes need shares to unseal; unsealed ones can complete a ceremony.
        if sealed == given.ceremony.is_some() {
            return Ok(NodeProgress {
                sealed,
                progress: 0,
                threshold: config.active.shares.threshold(),
                has_received: false,
            });
        }
        if !given.shares.iter().any(|share| share.covers(node)) {
            return Err("the approval does not cover this node; approve again".to_owned());
        }
        let message = Ask::Shares(Shares {
            change,
            applied: self.replica().status().applied,
            sealed_at: given.sealed_at,
            ceremony: given.ceremony,
            reply_to: self.peers.key.public(),
            shares: self.encrypt_to(
                &config,
                node,
                SHARES,
                &public,
                &shares::encode(&given.shares, node),
            )?,
        });
        let answer = self.ask(node, &message, SHARES_WAIT).await?;
        let Answer::Shares { sealed, progress, threshold, missing } = answer else {
            return Err(UNEXPECTED.to_owned());
        };
        if !missing.is_empty() {
            let missing = self.decrypt_from(&config, node, SHARES, &missing)?;
            let missing = shares::decode(&config, &missing);
            match given.ceremony {
                Some(id) => drop(self.collect_for(id, missing, self.origin(node, None))),
                None => drop(self.collect(missing, self.origin(node, None)).map_err(text)?),
            }
        }
        Ok(NodeProgress { sealed, progress, threshold, has_received: true })
    }

    async fn receive_shares(&self, from: NodeId, message: Shares) -> Result<Answer, String> {
        // If this node does not catch up in time, it may not know the set yet and refuse the shares.
        let _applied = self.replica().wait_applied(message.applied, CATCH_UP).await;
        let config = self.initialized()?;
        let shares = self.decrypt_from(&config, from, SHARES, &message.shares)?;
        let shares = shares::decode(&config, &shares);
        // A member learns the shares that this node has only if a key holder gave it one.
        if shares.is_empty() {
            return Err("no share is valid on this node".to_owned());
        }
        let sealed_at = last_seal(&*self.replica().view().map_err(text)?).map_err(text)?;
        if message.ceremony.is_none() && message.sealed_at < sealed_at {
            return Err("the cluster was sealed after these shares had been given".to_owned());
        }
        let received: Vec<_> = shares.iter().map(ValidShare::id).collect();
        let mut held = Vec::new();
        let origin = self.origin(from, None);
        match (message.ceremony, message.change) {
            (Some(id), _) if !self.is_open_ceremony(id) => {
                return Err("the ceremony is not open".to_owned());
            }
            (Some(id), Change::Remove) => self.forget_for(id, &shares),
            (Some(id), _) => held = self.collect_for(id, shares, origin),
            (None, Change::Add) => {
                tracing::info!(node = from.0, "key shares received from another node");
                held = self.collect(shares, origin).map_err(text)?.shares;
                self.open_if_complete().await.map_err(text)?;
            }
            (None, Change::Remove) => self.attempt.lock().collected.remove(&shares),
            (None, Change::Clear) => self.attempt.lock().remove_unnamed(),
        }
        held.retain(|share| !received.contains(&share.id()));
        let missing = if held.is_empty() {
            Vec::new()
        } else {
            let held = shares::encode(&held, from);
            self.encrypt_to(&config, from, SHARES, &message.reply_to, &held)?
        };
        let status = self.seal_status().map_err(text)?;
        Ok(Answer::Shares {
            sealed: status.sealed,
            progress: status.progress,
            threshold: status.threshold,
            missing,
        })
    }

    /// Allows this node to give the root key to sealed members.
    pub fn allow_unseal_from_peers(&self) {
        self.peers.gives_root_key.store(true, Ordering::Relaxed);
    }

    async fn give_root_key(&self, to: NodeId, reply_to: &PublicKey) -> Result<Answer, String> {
        if !self.peers.gives_root_key.load(Ordering::Relaxed) {
            return Err("cluster.unseal_from_peers is not set on this node".to_owned());
        }
        // A node that is cut off may not know that the cluster was sealed or the member removed.
        self.replica().read_index(CATCH_UP).await.map_err(text)?;
        self.forget_if_sealed().map_err(text)?;
        let members = self.replica().status().members;
        if !members.iter().any(|member| member.id == to) {
            return Err("it is not a member".to_owned());
        }
        let keys = self.open_keys().ok_or("this node is sealed")?;
        let config = self.initialized()?;
        let root_key = keys.root_key.expose();
        let ciphertext = self.encrypt_to(&config, to, ROOT_KEY, reply_to, root_key)?;
        tracing::warn!(node = to.0, "root key given to a sealed node");
        Ok(Answer::RootKey(ciphertext))
    }

    /// Whenever this node is sealed, unseals it with the root key of an unsealed member: after a start, and if it was away
    /// while key holders unsealed the others. After a manual seal, no member has the key until they have unsealed one. Runs
    /// until dropped.
    pub async fn unseal_from_peers(&self) {
        loop {
            // The seals until now are known only after a read index.
            if self.is_sealed()
                && !self.automatic.is_forbidden()
                && self.replica().read_index(CATCH_UP).await.is_ok()
                && let Ok(view) = self.replica().view()
                && let Ok(sealed_at) = last_seal(&*view)
            {
                drop(view);
                self.ask_for_root_key(sealed_at).await;
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    async fn ask_for_root_key(&self, sealed_at: u64) {
        let status = self.replica().status();
        let others = status.members.iter().map(|member| member.id);
        for node in others.filter(|id| *id != status.node) {
            match self.open_with_key_of(node, sealed_at).await {
                Ok(()) => {
                    tracing::warn!(node = node.0, "unsealed with the root key of another node");
                    return;
                }
                Err(why) => tracing::debug!(node = node.0, why, "no root key from another node"),
            }
        }
    }

    async fn open_with_key_of(&self, node: NodeId, sealed_at: u64) -> Result<(), String> {
        let ask = Ask::RootKey(self.peers.key.public());
        let Answer::RootKey(ciphertext) = self.ask(node, &ask, SHARES_WAIT).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        let config = self.initialized()?;
        let opened = self.decrypt_from(&config, node, ROOT_KEY, &ciphertext)?;
        let root_key: &[u8; 32] = opened.as_slice().try_into().map_err(|_| UNEXPECTED)?;
        let root_key = SecretKey::fill_with(|key| key.copy_from_slice(root_key));
        self.open_after_restart(root_key, sealed_at).map_err(text)
    }

    /// Unseals this node with a key that was asked for when `sealed_at` was the last seal of the cluster.
    pub(crate) fn open_after_restart(
        &self,
        root_key: SecretKey,
        sealed_at: u64,
    ) -> Result<(), UnsealError> {
        let view = self.replica().view()?;
        // The other node may have answered before it applied a seal.
        if last_seal(&*view)? != sealed_at {
            return Ok(());
        }
        let config = SealConfig::of(&*view)?.ok_or(UnsealError::Uninitialized)?;
        let keys = self.decrypt_keys(&*view, &config, root_key)?;
        self.open_without_shares(keys)?;
        Ok(())
    }

    async fn ask(&self, node: NodeId, ask: &Ask, deadline: Duration) -> Result<Answer, String> {
        let answer = self.replica().ask_peer(node, encode(ask), deadline).await.map_err(text)?;
        match postcard::from_bytes(&answer) {
            Ok(Answer::Refused(why)) => Err(why),
            Ok(answer) => Ok(answer),
            Err(_) => Err(UNEXPECTED.to_owned()),
        }
    }

    /// Asks a node whether the test record has this value, see [`Barrier::probe`].
    pub(crate) async fn ask_for_probe(
        &self,
        node: NodeId,
        value: Option<ProbeValue>,
        deadline: Duration,
    ) -> Result<bool, String> {
        match self.ask(node, &Ask::Probe(value), deadline).await? {
            Answer::Probe(found) => Ok(found),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    /// Sets what answers questions of other nodes' request pipelines. Only the first call has an effect. It runs on the
    /// current runtime: messages arrive on the threads of consensus, which must not wait for a disk.
    pub fn set_pipeline(&self, pipeline: Weak<dyn PeerHandler>) {
        let _set_before = self.peers.pipeline.set((pipeline, Handle::current()));
    }

    /// Asks the request pipeline of another node. Both nodes must be unsealed.
    ///
    /// # Errors
    /// When the node does not answer. The text is for operators.
    pub async fn ask_pipeline(
        &self,
        node: NodeId,
        question: &[u8],
        deadline: Duration,
    ) -> Result<Zeroizing<Vec<u8>>, String> {
        let own = self.replica().status().node;
        let txn = self.begin_local().map_err(text)?;
        let ciphertext = txn.encrypt_for_node(own, node, question).map_err(text)?;
        drop(txn);
        let Answer::Pipeline(ciphertext) =
            self.ask(node, &Ask::Pipeline(ciphertext), deadline).await?
        else {
            return Err(UNEXPECTED.to_owned());
        };
        let txn = self.begin_local().map_err(text)?;
        txn.decrypt_from_node(node, own, &ciphertext).ok_or_else(|| UNEXPECTED.to_owned())
    }

    async fn pass_on(&self, from: NodeId, ciphertext: &[u8]) -> Result<Answer, String> {
        let own = self.replica().status().node;
        let txn = self.begin_local().map_err(text)?;
        let question = txn.decrypt_from_node(from, own, ciphertext);
        drop(txn);
        let question = question.ok_or("this node cannot decrypt the question")?;
        let answer = self.run_pipeline(from, question.to_vec()).await?;
        let txn = self.begin_local().map_err(text)?;
        let ciphertext = txn.encrypt_for_node(own, from, &answer).map_err(text)?;
        Ok(Answer::Pipeline(ciphertext))
    }

    async fn run_pipeline(&self, from: NodeId, question: Vec<u8>) -> Result<Vec<u8>, &'static str> {
        let stopping = "this node is starting or stopping";
        let (pipeline, runtime) = self.peers.pipeline.get().ok_or(stopping)?;
        let pipeline = pipeline.upgrade().ok_or(stopping)?;
        let answer = runtime.spawn(async move { pipeline.handle(from, question).await });
        answer.await.map_err(|_| stopping)
    }

    /// Asks the request pipeline of another node, which gets the question after [`RELAYED`]. Both may be sealed.
    ///
    /// # Errors
    /// When the node does not answer. The text is for operators.
    pub async fn relay(
        &self,
        node: NodeId,
        question: &[u8],
        deadline: Duration,
    ) -> Result<Zeroizing<Vec<u8>>, String> {
        let wait = deadline.min(SHARES_WAIT);
        let Answer::Key { public, .. } = self.ask(node, &Ask::Key, wait).await? else {
            return Err(UNEXPECTED.to_owned());
        };
        let config = self.initialized()?;
        let question = self.encrypt_to(&config, node, RELAY, &public, question)?;
        let ask = Ask::Relay(self.peers.key.public(), question);
        match self.ask(node, &ask, deadline).await? {
            Answer::Pipeline(answer) => self.decrypt_from(&config, node, RELAY, &answer),
            _ => Err(UNEXPECTED.to_owned()),
        }
    }

    async fn take_relayed(
        &self,
        from: NodeId,
        reply_to: &PublicKey,
        question: &[u8],
    ) -> Result<Answer, String> {
        let config = self.initialized()?;
        let question = self.decrypt_from(&config, from, RELAY, question)?;
        let answer = self.run_pipeline(from, [RELAYED, &question].concat()).await?;
        (self.encrypt_to(&config, from, RELAY, reply_to, &answer)).map(Answer::Pipeline)
    }

    fn initialized(&self) -> Result<SealConfig, String> {
        self.config().map_err(text)?.ok_or_else(|| UnsealError::Uninitialized.to_string())
    }

    fn encrypt_to(
        &self,
        config: &SealConfig,
        to: NodeId,
        purpose: &'static str,
        key: &PublicKey,
        payload: &[u8],
    ) -> Result<Vec<u8>, String> {
        let message = message(config.cluster, self.replica().status().node, to, purpose);
        let entropy = &mut Entropy(self.environment());
        encrypt_to_node(key, &message, payload, entropy).map_err(text)
    }

    fn decrypt_from(
        &self,
        config: &SealConfig,
        from: NodeId,
        purpose: &'static str,
        ciphertext: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, String> {
        let message = message(config.cluster, from, self.replica().status().node, purpose);
        // It fails if this node restarted after it had sent its key.
        self.peers.key.decrypt(&message, ciphertext).map_err(text)
    }
}

const UNEXPECTED: &str = "the node sent an unexpected answer";

const fn message(
    cluster: ClusterId,
    from: NodeId,
    to: NodeId,
    purpose: &'static str,
) -> NodeMessage {
    NodeMessage { cluster, from, to, purpose }
}

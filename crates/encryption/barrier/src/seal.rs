//! The seal configuration and the manual seal.

use crate::automatic_seals::{AutomaticSeal, is_sealed_by_hand};
use crate::barrier::Barrier;
use crate::custody::{HeldKey, KeyHolder};
use crate::restore_effects::Restored;
use crate::shares::SetId;
use crate::transcript::{Completed, Participant};
use crate::txn::{Txn, TxnError};
use holdfast_crypto::{ShareSet, WrapContext};
use holdfast_machine::{
    Calendar, FormatGate, Outcome, ProposeError, Put, StorageFault, SystemKey, Unavailable, View,
    Write,
};
use holdfast_types::{ClusterId, Date, NodeId};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How the cluster is opened. Replicated in clear: it holds commitments and wrapped keys, no secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct SealConfig {
    /// The cluster's identity.
    pub cluster: ClusterId,
    /// The display name. Nothing is bound to it.
    pub cluster_name: String,
    /// Milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// Counts root keys; part of what the wraps bind.
    pub root_epoch: u32,
    /// The shares that open it.
    pub active: ShareSeal,
    /// The shares that replace the active ones once their holders have shown that they have them. They open it too.
    pub next: Option<ShareSeal>,
    /// Former sets, newest first, so that a share of one is recognised.
    pub retired: Vec<ShareSet>,
    /// Other systems that open it without shares.
    pub automatic: Vec<AutomaticSeal>,
}

/// A set of shares that opens the cluster.
#[derive(Clone, Serialize, Deserialize)]
pub struct ShareSeal {
    /// Commitments to the shares.
    pub shares: ShareSet,
    /// The root key, wrapped for the seal key that the shares rebuild.
    pub wrapped_root: Vec<u8>,
    /// What is needed to wrap another root key for the seal key, wrapped under the root key.
    pub wrapped_recipient: Vec<u8>,
    /// The holders, if they have names. Encoded after the configuration.
    #[serde(skip)]
    pub holders: Vec<KeyHolder>,
}

impl ShareSeal {
    /// The named holder of a share.
    #[must_use]
    pub fn holder(&self, share: u8) -> Option<&KeyHolder> {
        self.holders.iter().find(|holder| holder.share == share)
    }
}

const SEAL_CONFIG_VERSION: u8 = 2;
/// The holders of the active and of the next set follow. Written only if there are any.
const VERSION_WITH_HOLDERS: u8 = 3;

impl SealConfig {
    /// The share sets that open the cluster.
    pub fn seals(&self) -> impl Iterator<Item = &ShareSeal> {
        std::iter::once(&self.active).chain(&self.next)
    }

    /// Whether a valid set has named holders.
    #[must_use]
    pub fn is_named(&self) -> bool {
        self.seals().any(|seal| !seal.holders.is_empty())
    }

    /// The shares that are encrypted to a key, that of the active set first.
    pub fn held_with(
        &self,
        recipient: &str,
    ) -> impl Iterator<Item = (&ShareSeal, &KeyHolder, &HeldKey)> {
        self.seals().filter_map(move |seal| {
            seal.holders.iter().find_map(|holder| {
                let key = holder.keys.iter().find(|key| key.recipient == recipient)?;
                Some((seal, holder, key))
            })
        })
    }

    /// The set in use that lacks the fewest shares, with its participants. Shares of different sets do not add up.
    #[must_use]
    pub fn nearest(&self, all: &[Participant]) -> (&ShareSeal, Vec<Participant>) {
        self.seals()
            .map(|seal| {
                (
                    seal,
                    all.iter()
                        .filter(|one| one.set == Some(seal.shares.set_id()))
                        .copied()
                        .collect::<Vec<_>>(),
                )
            })
            .min_by_key(|(seal, own)| match own.len() {
                0 => usize::MAX,
                count => usize::from(seal.shares.threshold()).saturating_sub(count),
            })
            .expect("there is always an active set")
    }

    /// How many shares of a set unseal the cluster.
    pub(crate) fn threshold_of(&self, set: SetId) -> u8 {
        let mut sets =
            self.seals().map(|seal| &seal.shares).filter(|shares| shares.set_id() == set);
        sets.next().map_or(0, ShareSet::threshold)
    }

    /// What the wrap of the root key binds.
    pub(crate) const fn root_context(&self) -> WrapContext {
        WrapContext { purpose: "root key", cluster: self.cluster, epoch: self.root_epoch }
    }

    /// What the wrap of a seal key's recipient binds.
    pub(crate) const fn seal_key_context(&self) -> WrapContext {
        WrapContext { purpose: "seal key", cluster: self.cluster, epoch: self.root_epoch }
    }

    /// What the wrap of the key ring binds.
    pub(crate) const fn keyring_context(&self) -> WrapContext {
        WrapContext { purpose: "key ring", cluster: self.cluster, epoch: self.root_epoch }
    }

    /// The configuration in a view.
    pub(crate) fn of(view: &dyn View) -> Result<Option<Self>, StorageFault> {
        let row = view.get(&SystemKey::SealConfig.to_bytes())?;
        row.map(|row| {
            Self::decode(&row.value)
                .ok_or_else(|| StorageFault("the seal configuration does not decode".to_owned()))
        })
        .transpose()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let next = self.next.as_ref().map_or(&[][..], |next| &next.holders);
        let encoded = match (&self.active.holders[..], next) {
            ([], []) => postcard::serialize_with_flavor(self, vec![SEAL_CONFIG_VERSION]),
            holders => {
                postcard::serialize_with_flavor(&(self, holders), vec![VERSION_WITH_HOLDERS])
            }
        };
        encoded.expect("plain data that postcard can hold")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (&version, rest) = bytes.split_first()?;
        let (mut config, rest) = postcard::take_from_bytes::<Self>(rest).ok()?;
        let (active, next) = match version {
            SEAL_CONFIG_VERSION => return Some(config),
            VERSION_WITH_HOLDERS => postcard::from_bytes(rest).ok()?,
            _ => return None,
        };
        config.active.holders = active;
        if let Some(seal) = &mut config.next {
            seal.holders = next;
        }
        Some(config)
    }
}

impl Txn {
    /// The cluster's display name.
    pub fn display_name(&self) -> Result<String, TxnError> {
        let config = SealConfig::of(&*self.view)?.ok_or(TxnError::Corrupt("seal configuration"))?;
        Ok(config.cluster_name)
    }

    /// Changes the cluster's display name.
    pub fn set_display_name(&mut self, name: &str) -> Result<(), TxnError> {
        let mut config =
            SealConfig::of(&*self.view)?.ok_or(TxnError::Corrupt("seal configuration"))?;
        name.clone_into(&mut config.cluster_name);
        self.replace_system_row(SystemKey::SealConfig, config.encode())
    }
}

/// What anyone may know of the seal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealStatus {
    /// A seal configuration exists.
    pub initialized: bool,
    /// This node holds no keys.
    pub sealed: bool,
    /// Shares needed.
    pub threshold: u8,
    /// Shares made.
    pub shares: u8,
    /// Valid shares this node holds towards opening.
    pub progress: u8,
    /// Names the attempt in progress; empty when there is none.
    pub nonce: String,
    /// The cluster, once initialised.
    pub cluster: Option<(ClusterId, String)>,
    /// Kind of the first automatic seal; before the initialisation, of the first that this node would add.
    pub automatic: Option<String>,
    /// Ids of the clusters on whose transit engines the automatic seals depend.
    pub depends_on: Vec<String>,
    /// An operator has sealed the cluster, and key holders have not unsealed a node since.
    pub sealed_by_hand: bool,
    /// The submitted share was here already, and does not count twice.
    pub repeated: bool,
    /// The submitted share has reached no sealed node, and a node that may need it could not be asked.
    pub undelivered: bool,
    /// What the other nodes did with the share. Only after a submission.
    pub nodes: Vec<NodeSeal>,
}

/// What another node did with a share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSeal {
    /// The node.
    pub node: NodeId,
    /// Its progress, or why it is unknown.
    pub state: Result<NodeProgress, String>,
}

/// How far another node is with unsealing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeProgress {
    /// It holds no keys.
    pub sealed: bool,
    /// Valid shares that it has.
    pub progress: u8,
    /// Shares needed.
    pub threshold: u8,
    /// Whether it has just received shares. An unsealed node gets none to unseal.
    pub has_received: bool,
}

/// Why nodes are sealed. It needs no keys, so a malicious member can falsify it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SealCause {
    /// They have started or joined.
    Start,
    /// An operator has sealed the cluster.
    Operator(Option<Date>),
    /// A snapshot was restored.
    Restore(Date),
}

/// Why the cluster could not be sealed by hand.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// No quorum accepted the seal in time. This node holds no keys any more; the others were not told.
    #[error("this node is sealed, but the cluster could not agree on it: {0}")]
    OnlyHere(String),
}

/// The number of manual seals in a view, and the index at which its row was written. A change of the keys writes the row too.
pub(crate) fn seal_epoch(view: &dyn View) -> Result<(u64, u64), StorageFault> {
    let row = view.get(&SystemKey::SealEpoch.to_bytes())?;
    Ok(row.map_or((0, 0), |row| {
        let count = row.value.first_chunk().copied().map(u64::from_be_bytes);
        (count.unwrap_or(0), row.written_at)
    }))
}

/// Index of the last manual seal; 0 if there was none.
pub(crate) fn last_seal(view: &dyn View) -> Result<u64, StorageFault> {
    let row = view.get(&SystemKey::SealEpoch.to_bytes())?;
    Ok(row.map_or(0, |row| row.last_seal()))
}

/// Seals the cluster, if the row is unchanged since the view.
pub(crate) fn put_seal(view: &dyn View) -> Result<Put, StorageFault> {
    let (count, replaces) = seal_epoch(view)?;
    Ok(Put {
        key: SystemKey::SealEpoch.to_bytes(),
        replaces,
        // Any member can write the row, and the largest number must not prevent a seal.
        value: count.wrapping_add(1).to_be_bytes().to_vec(),
    })
}

/// Tries to bump the count while others do so too.
const SEAL_ATTEMPTS: usize = 8;
/// How long a seal waits for the commit that includes its transcript, before it tries without.
const TRANSCRIPT_WAIT: Duration = Duration::from_secs(1);

impl Barrier {
    /// Why the sealed nodes are sealed.
    pub fn seal_cause(&self) -> Result<SealCause, StorageFault> {
        let view = &*self.replica().view()?;
        let index = last_seal(view)?;
        if !is_sealed_by_hand(view)? {
            return Ok(SealCause::Start);
        }
        if let Some((restored, _)) = Restored::of(view)?.filter(|(_, at)| *at == index) {
            return Ok(SealCause::Restore(Calendar::of(view)?.date(restored.at_ms)));
        }
        let row = view.get(&SystemKey::SealedAt.to_bytes())?;
        let date =
            row.filter(|row| row.written_at == index).and_then(|row| row.value.try_into().ok());
        Ok(SealCause::Operator(date.map(u64::from_be_bytes).map(Date::from_unix_ms)))
    }

    /// Like [`Barrier::seal_cluster`], with a transcript in the same commit. Nothing that prevents the transcript prevents
    /// the seal.
    ///
    /// # Errors
    /// As [`Barrier::seal_cluster`].
    pub async fn seal_with_transcript(
        &self,
        done: Completed,
        deadline: Duration,
    ) -> Result<(), SealError> {
        let sealing = || {
            let mut txn = self.begin_local().ok()?;
            txn.key_admin().record_ceremony(done).ok()?;
            txn.system.push(Write::Put(put_seal(&*txn.view).ok()?));
            if txn.supports(FormatGate::HOLDER_PROPOSALS).ok()? {
                txn.replace_system_row(SystemKey::SealedAt, txn.wall_ms.to_be_bytes().to_vec())
                    .ok()?;
            }
            Some(txn)
        };
        if let Some(txn) = sealing()
            && self.commit(txn, TRANSCRIPT_WAIT).await.is_ok()
        {
            self.forget_keys();
            return Ok(());
        }
        tracing::warn!("sealing again without a transcript");
        self.seal_cluster(deadline).await
    }

    /// Seals the whole cluster by hand. Every node forgets its keys when it applies this; a node that is away does so when
    /// it comes back. Shares are needed to open each again.
    ///
    /// # Errors
    /// When no quorum agrees in time; this node is sealed all the same.
    pub async fn seal_cluster(&self, deadline: Duration) -> Result<(), SealError> {
        let mut last = String::from("others kept sealing");
        for _ in 0..SEAL_ATTEMPTS {
            match self.propose_seal(deadline).await {
                Ok(Outcome::Applied { .. }) => {
                    self.forget_keys();
                    return Ok(());
                }
                Ok(_) => {}
                Err(ProposeError::NotProposed(why) | ProposeError::Unknown(why)) => {
                    last = why.to_string();
                    break;
                }
            }
        }
        self.seal_until_shares();
        Err(SealError::OnlyHere(last))
    }

    async fn propose_seal(&self, deadline: Duration) -> Result<Outcome, ProposeError> {
        let fault = |fault: StorageFault| {
            ProposeError::NotProposed(Unavailable::Stopped(fault.to_string()))
        };
        let (view_index, put) = {
            let view = self.replica().view().map_err(fault)?;
            (view.position().index, put_seal(&*view).map_err(fault)?)
        };
        self.propose_put(view_index, Vec::new(), put, deadline).await
    }
}

//! Ceremonies: tasks that need a quorum of key holders on an unsealed cluster.
//!
//! The task is an encrypted record, because its parameters can be secret. Shares are passed between the unsealed nodes like
//! those for unsealing and kept in locked memory, so any node can complete the ceremony. The transaction that does the
//! task deletes the record, so exactly one node completes it.
//!
//! Each kind has one record for operators and unnamed holders, and one for each named holder, so that no key blocks another's proposal.

use crate::barrier::{Barrier, BeginError};
use crate::custody::KeyHolder;
use crate::name::Name;
use crate::peers::Change;
use crate::seal::NodeSeal;
use crate::serialization::{Appended, Stored};
use crate::shares::{Collected, Origin, SetId, ValidShare};
use crate::transcript::Participant;
use crate::txn::{Freshness, Txn, TxnError};
use crate::unseal::{Given, UnsealError};
use holdfast_machine::FormatGate;
use holdfast_types::{Class, NamespaceId, TxnId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;

/// What a ceremony does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CeremonyKind {
    /// Creates a root token.
    GenerateRoot,
    /// Creates new shares.
    Rekey,
}

impl CeremonyKind {
    /// Every kind.
    pub const ALL: [Self; 2] = [Self::Rekey, Self::GenerateRoot];

    fn record(self, proposer: Option<&KeyHolder>) -> Name {
        let kind = match self {
            Self::GenerateRoot => "generate-root",
            Self::Rekey => "rekey",
        };
        match proposer {
            Some(holder) => ceremonies().with("proposals").with(kind).with(&holder.fingerprint),
            None => ceremonies().with(kind),
        }
    }
}

pub(crate) fn ceremonies() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("ceremonies")
}

/// The parameters of a ceremony. Stored: append variants and fields only.
#[derive(Clone, Serialize, Deserialize)]
pub enum Task {
    /// Create a root token.
    GenerateRoot {
        /// The result is XORed with this, unless there is a recipient.
        otp: String,
        /// The result is encrypted to this PGP key or age recipient, if it is not empty.
        recipient: String,
        /// The recipient's fingerprint: anyone may ask for it, and parsing a key takes long.
        fingerprint: String,
        /// Time to live of the token, seconds.
        ttl_s: u64,
    },
    /// Create new shares.
    Rekey(NewShares),
}

/// The parameters of new shares.
#[derive(Clone, Serialize, Deserialize)]
pub struct NewShares {
    /// Their number.
    pub count: u8,
    /// How many unseal the cluster.
    pub threshold: u8,
    /// PGP keys or age recipients, one for each share, or none.
    pub recipients: Vec<String>,
    /// Their fingerprints: anyone may ask for them, and parsing a key takes long.
    pub fingerprints: Vec<String>,
    /// Whether to keep the encrypted shares until somebody deletes them.
    pub backup: bool,
    /// Whether the former shares stay valid until all holders have shown the new ones.
    pub verify: bool,
}

/// An open ceremony.
#[derive(Clone, Serialize, Deserialize)]
pub struct Ceremony {
    /// Its id. Shares for another one are refused.
    pub id: [u8; 16],
    /// When it ends by itself, milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// What it does.
    pub task: Task,
    /// The named holders of a rekey's new shares, each as `NAME=KEY`.
    pub holders: Vec<String>,
    /// The named holder who started it. The name of the record says it.
    #[serde(skip)]
    pub proposer: Option<KeyHolder>,
}

impl Stored for Ceremony {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::KEY_HOLDERS, members: &["holders"] }];
}

/// How long a ceremony stays open.
const LIFETIME_MS: u64 = 60 * 60 * 1000;

impl Ceremony {
    /// A new ceremony.
    #[must_use]
    pub fn new(txn: &Txn, task: Task) -> Self {
        let mut id = [0; 16];
        txn.fill_random(&mut id);
        let expires_ms = txn.now_ms().saturating_add(LIFETIME_MS);
        Self { id, expires_ms, task, holders: Vec::new(), proposer: None }
    }

    fn record(&self) -> Name {
        self.kind().record(self.proposer.as_ref())
    }

    /// The open and the expired ceremonies of a kind, oldest first. A proposal ends when its holder is removed.
    pub fn stored(txn: &mut Txn, kind: CeremonyKind) -> Result<Vec<Arc<Self>>, TxnError> {
        let mut all = Vec::from_iter(txn.load::<Self>(&kind.record(None))?);
        let (config, mut seen) = (txn.trusted_seal_config()?, BTreeSet::new());
        for holder in config.seals().flat_map(|seal| &seal.holders) {
            if seen.insert(&holder.fingerprint)
                && let Some(found) = txn.load::<Self>(&kind.record(Some(holder)))?
            {
                all.push(Arc::new(Self {
                    proposer: Some(holder.clone()),
                    ..Arc::unwrap_or_clone(found)
                }));
            }
        }
        all.sort_by_key(|one| one.expires_ms);
        Ok(all)
    }

    /// The open ceremonies of a kind, oldest first.
    pub fn open(txn: &mut Txn, kind: CeremonyKind) -> Result<Vec<Arc<Self>>, TxnError> {
        let mut all = Self::stored(txn, kind)?;
        all.retain(|one| txn.now_ms() < one.expires_ms);
        Ok(all)
    }

    /// The open ceremony of this one's kind and proposer.
    pub fn in_same_record(&self, txn: &mut Txn) -> Result<Option<Arc<Self>>, TxnError> {
        Ok(txn.load::<Self>(&self.record())?.filter(|one| txn.now_ms() < one.expires_ms))
    }

    /// Whether it has not ended.
    pub fn is_open(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        Ok(self.in_same_record(txn)?.is_some_and(|one| one.id == self.id))
    }

    /// Whether this named holder started it.
    #[must_use]
    pub fn is_proposal_of(&self, holder: &KeyHolder) -> bool {
        self.proposer.as_ref().is_some_and(|own| own.fingerprint == holder.fingerprint)
    }

    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> CeremonyKind {
        match self.task {
            Task::GenerateRoot { .. } => CeremonyKind::GenerateRoot,
            Task::Rekey(_) => CeremonyKind::Rekey,
        }
    }

    /// The id as text.
    #[must_use]
    pub fn nonce(&self) -> String {
        TxnId(self.id).to_string()
    }

    /// Opens it.
    pub fn store(&self, txn: &mut Txn) -> Result<(), TxnError> {
        txn.store(&self.record(), self)
    }

    /// Ends it. Returns false if it has ended already.
    pub fn end(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        if !self.is_open(txn)? {
            return Ok(false);
        }
        txn.delete(&self.record())?;
        Ok(true)
    }
}

/// The result of a valid share for a ceremony.
pub struct Contribution {
    /// The ceremony.
    pub ceremony: Arc<Ceremony>,
    /// Valid shares so far.
    pub progress: u8,
    /// Shares needed.
    pub threshold: u8,
    /// Whose they are.
    pub participants: Vec<Participant>,
    /// There are enough: the caller may do the task. The set that the shares belong to.
    pub(crate) authorised_by: Option<SetId>,
}

impl Contribution {
    /// Whether there are enough shares, so that the caller may do the task.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        self.authorised_by.is_some()
    }

    /// Ends the ceremony. Returns false if it has ended already, or the set that authorised it was retired meanwhile.
    pub fn conclude(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        let config = txn.trusted_seal_config()?;
        Ok(self.authorised_by.is_some_and(|set| config.threshold_of(set) > 0)
            && self.ceremony.end(txn)?)
    }
}

/// Why a share did not count for a ceremony.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CeremonyError {
    /// The share is not valid.
    #[error(transparent)]
    Share(#[from] UnsealError),
    /// The state cannot be read.
    #[error(transparent)]
    Begin(#[from] BeginError),
    /// The state cannot be read.
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// There is no such ceremony.
    #[error("there is nothing in progress; it was completed, was cancelled or has expired")]
    None,
    /// The share is for another ceremony.
    #[error("field \"nonce\": does not match; the ceremony was started again")]
    Nonce,
    /// The share does not say which ceremony it is for.
    #[error(
        "field \"nonce\": is required, because several proposals are pending; sys/ceremonies lists them"
    )]
    Ambiguous,
}

/// How long to wait for a linearizable read.
const READ_WAIT: Duration = Duration::from_secs(5);

/// Shares by ceremony.
pub(crate) type CeremonyShares = BTreeMap<[u8; 16], Collected>;

impl Barrier {
    /// Checks whether a text is a valid share of this cluster. One share authorises to start and cancel ceremonies.
    pub fn check_share(&self, text: &str) -> Result<(), UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        ValidShare::parse(&config, text).map(drop)
    }

    /// Whose share a text is.
    pub fn participant_of(&self, text: &str) -> Result<Participant, UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        Ok(Participant::from(&ValidShare::parse(&config, text)?))
    }

    /// Adds a share to the open ceremony of a kind and sends it to the other nodes. `nonce` must match unless it is empty.
    pub async fn contribute(
        &self,
        kind: CeremonyKind,
        nonce: &str,
        share: &str,
        from: Option<IpAddr>,
    ) -> Result<Contribution, CeremonyError> {
        // Checked first: anyone can call this, and it must not cost a quorum round.
        let config = self.config().map_err(UnsealError::from)?.ok_or(UnsealError::Uninitialized)?;
        let share = ValidShare::parse(&config, share)?;
        let ceremony = self.select(kind, nonce).await?;
        let given = Given {
            shares: self.collect_for(ceremony.id, vec![share], self.own_origin(from)),
            sealed_at: 0,
            ceremony: Some(ceremony.id),
        };
        self.distribute(&given, Change::Add).await;
        let (seal, participants) = config.nearest(&self.ceremony_participants(&ceremony));
        Ok(Contribution {
            authorised_by: self.authorised_by(ceremony.id)?,
            ceremony,
            progress: u8::try_from(participants.len()).unwrap_or(u8::MAX),
            threshold: seal.shares.threshold(),
            participants,
        })
    }

    async fn select(
        &self,
        kind: CeremonyKind,
        nonce: &str,
    ) -> Result<Arc<Ceremony>, CeremonyError> {
        let open =
            Ceremony::open(&mut self.begin(Freshness::Linearizable, READ_WAIT).await?, kind)?;
        match (open.len(), nonce) {
            (0, _) => Err(CeremonyError::None),
            (2.., "") => Err(CeremonyError::Ambiguous),
            _ => open
                .into_iter()
                .find(|one| nonce.is_empty() || one.nonce() == nonce)
                .ok_or(CeremonyError::Nonce),
        }
    }

    /// Takes a share out of a ceremony. Returns what the other nodes answered.
    pub async fn withdraw(
        &self,
        kind: CeremonyKind,
        nonce: &str,
        share: &str,
    ) -> Result<Vec<NodeSeal>, CeremonyError> {
        let config = self.config().map_err(UnsealError::from)?.ok_or(UnsealError::Uninitialized)?;
        let shares = vec![ValidShare::parse(&config, share)?];
        // A node of an earlier release would count the share.
        if !self.begin_local()?.supports(FormatGate::HOLDER_PROPOSALS)? {
            return Err(TxnError::NeedsUpgrade("withdraw").into());
        }
        let id = self.select(kind, nonce).await?.id;
        self.forget_for(id, &shares);
        Ok(self
            .distribute(&Given { shares, sealed_at: 0, ceremony: Some(id) }, Change::Remove)
            .await)
    }

    pub(crate) fn forget_for(&self, ceremony: [u8; 16], shares: &[ValidShare]) {
        if let Some(collected) = self.ceremonies.lock().get_mut(&ceremony) {
            collected.remove(shares);
        }
    }

    /// Keeps valid shares for a ceremony. Returns them together with those that this node had.
    pub(crate) fn collect_for(
        &self,
        ceremony: [u8; 16],
        shares: Vec<ValidShare>,
        from: Origin,
    ) -> Vec<ValidShare> {
        let mut ceremonies = self.ceremonies.lock();
        let collected = ceremonies.entry(ceremony).or_default();
        for share in shares {
            collected.add(share, from);
        }
        collected.copies()
    }

    /// The set that authorises a ceremony, if there are enough shares of it. They must open the root key: commitments
    /// alone do not authorise, because somebody could have changed them on disk.
    fn authorised_by(&self, ceremony: [u8; 16]) -> Result<Option<SetId>, CeremonyError> {
        let config = self.config().map_err(UnsealError::from)?.ok_or(UnsealError::Uninitialized)?;
        let keys = self.open_keys().ok_or(BeginError::Sealed)?;
        let ceremonies = self.ceremonies.lock();
        let collected = ceremonies.get(&ceremony);
        let Some(opened) = collected.and_then(|collected| collected.root_key(&config)) else {
            return Ok(None);
        };
        let (root_key, set) = opened?;
        if bool::from(root_key.ct_eq(&keys.root_key)) {
            Ok(Some(set))
        } else {
            Err(UnsealError::Damaged.into())
        }
    }

    /// The number of valid shares for a ceremony and how many it needs; `None` if the state cannot be read.
    #[must_use]
    pub fn ceremony_progress(&self, ceremony: &Ceremony) -> Option<(u8, u8)> {
        let config = self.config().ok()??;
        let (seal, participants) = config.nearest(&self.ceremony_participants(ceremony));
        Some((u8::try_from(participants.len()).unwrap_or(u8::MAX), seal.shares.threshold()))
    }

    /// Whose shares there are for a ceremony, of all sets.
    #[must_use]
    pub fn ceremony_participants(&self, ceremony: &Ceremony) -> Vec<Participant> {
        self.ceremonies.lock().get(&ceremony.id).map(Collected::everybody).unwrap_or_default()
    }

    /// Whether a ceremony is open, according to the local state.
    pub(crate) fn is_open_ceremony(&self, id: [u8; 16]) -> bool {
        let Ok(mut txn) = self.begin_local() else {
            return false;
        };
        CeremonyKind::ALL
            .iter()
            .flat_map(|kind| Ceremony::open(&mut txn, *kind).unwrap_or_default())
            .any(|ceremony| ceremony.id == id)
    }

    /// Wipes the shares of ceremonies that have ended.
    pub(crate) fn forget_ended_ceremonies(&self) {
        let known: Vec<[u8; 16]> = self.ceremonies.lock().keys().copied().collect();
        for id in known {
            if !self.is_open_ceremony(id) {
                self.ceremonies.lock().remove(&id);
            }
        }
    }
}

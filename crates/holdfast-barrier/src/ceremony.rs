//! Ceremonies: tasks that need a quorum of key holders on an unsealed cluster.
//!
//! The task is an encrypted record, because its parameters can be secret. Shares are passed between the unsealed nodes like
//! those for unsealing and kept in locked memory, so any node can complete the ceremony. The transaction that does the
//! task deletes the record, so exactly one node completes it.

use crate::barrier::{Barrier, BeginError};
use crate::name::Name;
use crate::peers::Change;
use crate::shares::{Collected, Origin, SetId, ValidShare};
use crate::stored::{Appended, Stored};
use crate::transcript::Participant;
use crate::txn::{Freshness, Txn, TxnError};
use crate::unseal::{Given, UnsealError};
use holdfast_machine::FormatGate;
use holdfast_types::{Class, NamespaceId, TxnId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use subtle::ConstantTimeEq;

/// What a ceremony does. Only one of each kind can be open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CeremonyKind {
    /// Creates a root token.
    GenerateRoot,
    /// Creates new shares.
    Rekey,
}

impl CeremonyKind {
    const ALL: [Self; 2] = [Self::GenerateRoot, Self::Rekey];

    fn record(self) -> Name {
        let kind = match self {
            Self::GenerateRoot => "generate-root",
            Self::Rekey => "rekey",
        };
        ceremonies().with(kind)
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
}

impl Stored for Ceremony {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] = &[Appended {
        format: FormatGate::KEY_HOLDERS,
        members: &["holders"],
    }];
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
        Self {
            id,
            expires_ms,
            task,
            holders: Vec::new(),
        }
    }

    /// The open ceremony of a kind.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn find(txn: &mut Txn, kind: CeremonyKind) -> Result<Option<Arc<Self>>, TxnError> {
        let found = txn.load::<Self>(&kind.record())?;
        let now_ms = txn.now_ms();
        Ok(found.filter(|ceremony| now_ms < ceremony.expires_ms))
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
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn store(&self, txn: &mut Txn) -> Result<(), TxnError> {
        txn.store(&self.kind().record(), self)
    }

    /// Ends it. Returns false if it has ended already.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub fn end(&self, txn: &mut Txn) -> Result<bool, TxnError> {
        let found = Self::find(txn, self.kind())?;
        if found.is_none_or(|found| found.id != self.id) {
            return Ok(false);
        }
        txn.delete(&self.kind().record())?;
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
}

/// How long to wait for a linearizable read.
const READ_WAIT: Duration = Duration::from_secs(5);

/// Shares by ceremony.
pub(crate) type CeremonyShares = BTreeMap<[u8; 16], Collected>;

impl Barrier {
    /// Checks whether a text is a valid share of this cluster. One share authorises to start and cancel ceremonies.
    ///
    /// # Errors
    /// When it is not.
    pub fn check_share(&self, text: &str) -> Result<(), UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        ValidShare::parse(&config, text).map(drop)
    }

    /// Whose share a text is.
    ///
    /// # Errors
    /// When it is not a valid share of this cluster.
    pub fn participant_of(&self, text: &str) -> Result<Participant, UnsealError> {
        let config = self.config()?.ok_or(UnsealError::Uninitialized)?;
        Ok(Participant::from(&ValidShare::parse(&config, text)?))
    }

    /// Adds a share to the open ceremony of a kind and sends it to the other nodes. `nonce` must match unless it is empty.
    ///
    /// # Errors
    /// When the share is not valid, or the ceremony is not open.
    pub async fn contribute(
        &self,
        kind: CeremonyKind,
        nonce: &str,
        share: &str,
        from: Option<IpAddr>,
    ) -> Result<Contribution, CeremonyError> {
        // Checked first: anyone can call this, and it must not cost a quorum round.
        let config = self.config().map_err(UnsealError::from)?;
        let config = config.ok_or(UnsealError::Uninitialized)?;
        let share = ValidShare::parse(&config, share)?;
        let mut txn = self.begin(Freshness::Linearizable, READ_WAIT).await?;
        let ceremony = Ceremony::find(&mut txn, kind)?.ok_or(CeremonyError::None)?;
        drop(txn);
        if !nonce.is_empty() && nonce != ceremony.nonce() {
            return Err(CeremonyError::Nonce);
        }
        let given = Given {
            shares: self.collect_for(ceremony.id, vec![share], self.own_origin(from)),
            sealed_at: 0,
            ceremony: Some(ceremony.id),
        };
        self.distribute(&given, Change::Add).await;
        let (participants, threshold) = self.ceremony_participants(&ceremony).unwrap_or_default();
        Ok(Contribution {
            authorised_by: self.authorised_by(ceremony.id)?,
            ceremony,
            progress: u8::try_from(participants.len()).unwrap_or(u8::MAX),
            threshold,
            participants,
        })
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
        let config = self.config().map_err(UnsealError::from)?;
        let config = config.ok_or(UnsealError::Uninitialized)?;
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
        let (participants, threshold) = self.ceremony_participants(ceremony)?;
        Some((
            u8::try_from(participants.len()).unwrap_or(u8::MAX),
            threshold,
        ))
    }

    /// Whose valid shares there are for a ceremony, and how many it needs; `None` if the state cannot be read.
    #[must_use]
    pub fn ceremony_participants(&self, ceremony: &Ceremony) -> Option<(Vec<Participant>, u8)> {
        let config = self.config().ok()??;
        let ceremonies = self.ceremonies.lock();
        let empty = Collected::default();
        let collected = ceremonies.get(&ceremony.id).unwrap_or(&empty);
        let (seal, _) = collected.leading(&config);
        let participants = collected.participants(seal.shares.set_id());
        Some((participants, seal.shares.threshold()))
    }

    /// Whether a ceremony is open, according to the local state.
    pub(crate) fn is_open_ceremony(&self, id: [u8; 16]) -> bool {
        let Ok(mut txn) = self.begin_local() else {
            return false;
        };
        let mut found = CeremonyKind::ALL.iter().filter_map(|kind| {
            let found = Ceremony::find(&mut txn, *kind);
            found.ok().flatten()
        });
        found.any(|ceremony| ceremony.id == id)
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

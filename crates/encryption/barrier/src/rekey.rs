//! Replaces the shares.
//!
//! ```text
//! active: old                      a quorum of the old holders authorised new shares
//! active: old, next: new           both sets open the cluster; the new holders show their shares
//! active: new, retired: old        all have shown them
//! ```
//! So after each commit, a quorum of people has shares that open the cluster. A share of a retired set is refused by name.
//!
//! Without verification, the next set becomes active when a quorum of it has unsealed a node or authorised newer shares.
//!
//! The commit that retires or discards a set also replaces the keys that it opened: see [`Txn::retire_keys`].

use crate::ceremony::{Contribution, NewShares, ceremonies};
use crate::environment::Entropy;
use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::seal::{SealConfig, ShareSeal};
use crate::serialization::Stored;
use crate::shares::{SetId, ValidShare};
use crate::transcript::{IN_CEREMONY, Participant};
use crate::txn::{Txn, TxnError};
use crate::unseal::UnsealError;
use crate::wraps::Wraps;
use holdfast_crypto::{Share, ShareSet};
use holdfast_machine::SystemKey;
use holdfast_memory::SecretKey;
use holdfast_types::TxnId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Maximum number of previous sets of Shamir shares that are remembered. Shares of older sets are
/// reported as foreign.
const RETIRED_MAX: usize = 16;

/// Which holders of the next set have shown their shares.
#[derive(Clone, Serialize, Deserialize)]
pub struct Verification {
    id: [u8; 16],
    set: SetId,
    /// Indexes of the shares that were shown.
    shown: Vec<u8>,
    /// Number of shares in the set.
    pub count: u8,
    /// How many shares of the set unseal the cluster.
    pub threshold: u8,
    /// Whether the former set stays active until all shares were shown.
    pub required: bool,
}

impl Stored for Verification {
    const VERSION: u8 = 1;
}

fn record() -> Name {
    ceremonies().with("verification")
}

/// The encrypted shares of the last rekey, for holders who did not get theirs.
#[derive(Clone, Serialize, Deserialize)]
pub struct ShareBackup {
    /// The id of the rekey as text.
    pub nonce: String,
    /// Fingerprint of the recipient, and the encrypted share in hexadecimal.
    pub shares: Vec<(String, String)>,
}

impl Stored for ShareBackup {
    const VERSION: u8 = 1;
}

impl ShareBackup {
    /// Where it is stored.
    #[must_use]
    pub fn record() -> Name {
        ceremonies().with("backup")
    }
}

impl Verification {
    /// The verification in progress.
    pub fn find(txn: &mut Txn) -> Result<Option<Arc<Self>>, TxnError> {
        txn.load(&record())
    }

    /// The id as text.
    #[must_use]
    pub fn nonce(&self) -> String {
        TxnId(self.id).to_string()
    }

    /// Those who have shown their shares.
    #[must_use]
    pub fn participants(&self) -> Vec<Participant> {
        let shown = self.shown.iter().map(|share| Participant {
            share: *share,
            set: Some(self.set),
            ..Participant::default()
        });
        shown.collect()
    }

    /// How many shares were shown.
    #[must_use]
    pub fn progress(&self) -> u8 {
        u8::try_from(self.shown.len()).unwrap_or(u8::MAX)
    }

    /// Starts again: nobody has shown a share. Returns the new verification.
    pub fn restart(&self, txn: &mut Txn) -> Result<Self, TxnError> {
        let mut next = self.clone();
        txn.fill_random(&mut next.id);
        next.shown.clear();
        txn.store(&record(), &next)?;
        Ok(next)
    }
}

/// What a shown share did.
pub enum Shown {
    /// The share belongs to the active set.
    Active,
    /// It counts; others are missing.
    Counted(Verification),
    /// All were shown: the next set is active.
    Complete(Verification),
}

/// Why shares were not replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RekeyError {
    /// The share is not valid.
    #[error(transparent)]
    Share(#[from] UnsealError),
    /// The state cannot be read or written.
    #[error(transparent)]
    Txn(#[from] TxnError),
    /// There is no next set.
    #[error("no new shares wait for verification")]
    NoVerification,
}

/// The seal configuration in a transaction. If it is stored afterwards, a concurrent change conflicts.
fn load(txn: &Txn) -> Result<SealConfig, TxnError> {
    SealConfig::of(&*txn.view)?.ok_or(TxnError::Corrupt("seal configuration"))
}

/// Every change of the share sets ends here, so no set is retired without its keys.
fn store(txn: &mut Txn, config: &SealConfig) -> Result<(), TxnError> {
    if load(txn)?.seals().any(|seal| config.threshold_of(seal.shares.set_id()) == 0) {
        return txn.retire_keys(config);
    }
    txn.replace_system_row(SystemKey::SealConfig, config.encode())
}

impl SealConfig {
    fn retire(&mut self, set: ShareSet) {
        self.retired.insert(0, set);
        self.retired.truncate(RETIRED_MAX);
    }

    /// Makes the next set the active one.
    fn activate_next(&mut self) {
        if let Some(next) = self.next.take() {
            let former = std::mem::replace(&mut self.active, next);
            self.retire(former.shares);
        }
    }

    fn newest_version(&self) -> u32 {
        let sets = self.seals().map(|seal| &seal.shares).chain(&self.retired);
        sets.map(ShareSet::version).max().unwrap_or_default()
    }
}

/// Creates the next set of shares. A quorum must have authorised it.
///
/// # Errors
/// When the state cannot be read, or the numbers are not valid.
pub fn create_next_shares(
    txn: &mut KeyAdmin<'_>,
    new: &NewShares,
    authorised: &Contribution,
) -> Result<(Vec<Share>, Verification), TxnError> {
    let mut config = load(txn)?;
    let damaged = || TxnError::Corrupt("seal configuration");
    let keys = Arc::clone(&txn.keys);
    let context = config.seal_key_context();
    let wrapped = &config.active.wrapped_recipient;
    // The root key may have been replaced since this node got it.
    holdfast_crypto::unwrap_bytes(&keys.root_key, &context, wrapped).map_err(|_| damaged())?;
    let next = config.next.as_ref().map(|next| next.shares.set_id());
    if next.is_some() && next == authorised.authorised_by {
        config.activate_next();
    } else if let Some(unused) = config.next.take() {
        config.retire(unused.shares);
    }
    let entropy = &mut Entropy(&*keys.environment);
    let mut random = [0; 32];
    txn.fill_random(&mut random);
    let seal_key = SecretKey::from_bytes(&mut random);
    let split = holdfast_crypto::split(&seal_key, new.count, new.threshold, entropy);
    let shares = split.map_err(|_| damaged())?;
    let version = config.newest_version().saturating_add(1);
    let set = ShareSet::new(&shares, new.threshold, version, entropy);
    let mut verification = Verification {
        id: [0; 16],
        set: set.set_id(),
        shown: Vec::new(),
        count: new.count,
        threshold: new.threshold,
        required: new.verify,
    };
    txn.fill_random(&mut verification.id);
    let wraps = Wraps::new(&config, &keys.root_key, &seal_key, entropy);
    config.next = Some(ShareSeal {
        shares: set,
        holders: Vec::new(),
        wrapped_root: wraps.root,
        wrapped_recipient: wraps.recipient,
    });
    txn.store(&record(), &verification)?;
    store(txn, &config)?;
    Ok((shares, verification))
}

/// Records that a holder of the next set has shown a share. When all have, the set becomes active.
///
/// # Errors
/// When the share is not valid, there is no next set, or the state cannot be read.
pub fn show_share(txn: &mut KeyAdmin<'_>, share: &str) -> Result<Shown, RekeyError> {
    let config = load(txn)?;
    let share = ValidShare::parse(&config, share)?;
    let Some(verification) = Verification::find(txn)? else {
        return Err(RekeyError::NoVerification);
    };
    let (set, index) = share.id();
    if set != verification.set {
        return Ok(Shown::Active);
    }
    txn.note_proof(&Participant::from(&share), IN_CEREMONY)?;
    let mut verification = (*verification).clone();
    if !verification.shown.contains(&index) {
        verification.shown.push(index);
    }
    if verification.progress() < verification.count {
        txn.store(&record(), &verification)?;
        return Ok(Shown::Counted(verification));
    }
    activate(txn)?;
    Ok(Shown::Complete(verification))
}

/// Makes the next set the active one.
fn activate(txn: &mut Txn) -> Result<(), TxnError> {
    let mut config = load(txn)?;
    config.activate_next();
    txn.delete(&record())?;
    store(txn, &config)
}

/// Discards the next set. The active one stays. Does nothing if there is no next set.
pub fn discard_next_shares(txn: &mut KeyAdmin<'_>) -> Result<(), TxnError> {
    let mut config = load(txn)?;
    if let Some(next) = config.next.take() {
        config.retire(next.shares);
        txn.delete(&record())?;
        store(txn, &config)?;
    }
    Ok(())
}

/// Retires the former shares after a quorum of the next set has unsealed a node, unless all holders must show theirs.
pub(crate) fn activate_used_set(txn: &mut Txn, used: SetId) -> Result<(), TxnError> {
    let verification = Verification::find(txn)?;
    if verification.is_some_and(|next| !next.required && next.set == used) {
        activate(txn)?;
        tracing::info!("retiring the previous key shares");
    }
    Ok(())
}

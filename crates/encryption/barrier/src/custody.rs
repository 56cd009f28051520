//! Who holds which share, and when they last proved it.
//!
//! A sealed node finds the holders in the seal configuration, which a host without keys can write. An unsealed node trusts only
//! the encrypted record here, so a rekey never encrypts a share to a key that such a host has added.

use crate::ceremony::ceremonies;
use crate::environment::Entropy;
use crate::key_admin::KeyAdmin;
use crate::name::Name;
use crate::seal::SealConfig;
use crate::serialization::Stored;
use crate::shares::{SetId, ValidShare};
use crate::transcript::Participant;
use crate::txn::{Txn, TxnError};
use holdfast_crypto::{HolderContext, Share, custody_key};
use holdfast_machine::{FormatGate, SystemKey, Write};
use serde::{Deserialize, Serialize};

/// A named key holder.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyHolder {
    /// The name.
    pub name: String,
    /// Covers the name and the keys.
    pub fingerprint: String,
    /// The number of the share.
    pub share: u8,
    /// Each of them opens the share.
    pub keys: Vec<HeldKey>,
}

/// A public key of a holder.
#[derive(Clone, Serialize, Deserialize)]
pub struct HeldKey {
    /// `passkey`, `recovery`, `file` or `pgp`.
    pub kind: String,
    /// The age recipient or PGP fingerprint.
    pub recipient: String,
    /// The share, encrypted to this key.
    pub encrypted: Vec<u8>,
}

/// What the cluster knows about the holder of a share.
#[derive(Clone, Serialize, Deserialize)]
pub struct ShareCustody {
    set: SetId,
    share: u8,
    /// Verifies proofs.
    pub custody_key: [u8; 32],
    /// The holder, and the text with the name and the whole public keys.
    pub holder: Option<(KeyHolder, String)>,
    /// The last proof with each key, oldest first: its recipient, `share` or `ceremony`, and milliseconds since the Unix epoch.
    pub proofs: Vec<(String, u64)>,
}

/// A root token that waits for the holder who asked for it.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeptToken {
    /// The holder's key.
    pub recipient: String,
    /// The ID of the ceremony.
    pub id: String,
    /// The token, encrypted to that key.
    pub encrypted: Vec<u8>,
    /// When it expires, milliseconds since the Unix epoch.
    pub expires_ms: u64,
}

/// The shares of the valid sets. One from before format 10 is missing until it is presented.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Custody {
    shares: Vec<ShareCustody>,
    /// At most one for each key.
    pub tokens: Vec<KeptToken>,
}

impl Stored for Custody {
    const VERSION: u8 = 1;
}

fn record() -> Name {
    ceremonies().with("custody")
}

impl Custody {
    /// What is known of a share.
    #[must_use]
    pub fn of(&self, set: SetId, share: u8) -> Option<&ShareCustody> {
        (self.shares.iter()).find(|one| (one.set, one.share) == (set, share))
    }

    /// The named holders of a set, in the order in which they were given.
    pub fn holders(&self, set: SetId) -> impl Iterator<Item = &(KeyHolder, String)> {
        self.shares.iter().filter(move |one| one.set == set).filter_map(|one| one.holder.as_ref())
    }

    fn entry(&mut self, (set, share): (SetId, u8), custody_key: [u8; 32]) -> &mut ShareCustody {
        let known = |one: &ShareCustody| (one.set, one.share) == (set, share);
        let at = self.shares.iter().position(known).unwrap_or_else(|| {
            self.shares.push(ShareCustody {
                set,
                share,
                custody_key,
                holder: None,
                proofs: Vec::new(),
            });
            self.shares.len() - 1
        });
        &mut self.shares[at]
    }
}

impl Txn {
    /// The record of custody.
    pub fn custody(&mut self) -> Result<Custody, TxnError> {
        let stored = self.load::<Custody>(&record())?;
        Ok(stored.map_or_else(Custody::default, |stored| (*stored).clone()))
    }

    /// The seal configuration, with the holders of the encrypted record.
    pub fn trusted_seal_config(&mut self) -> Result<SealConfig, TxnError> {
        let mut config =
            SealConfig::of(&*self.view)?.ok_or(TxnError::Corrupt("seal configuration"))?;
        let custody = self.custody()?;
        for seal in std::iter::once(&mut config.active).chain(&mut config.next) {
            let holders = custody.holders(seal.shares.set_id());
            seal.holders = holders.map(|(holder, _)| holder.clone()).collect();
        }
        Ok(config)
    }

    fn change_custody(&mut self, change: impl FnOnce(&mut Custody)) -> Result<(), TxnError> {
        if !self.supports(FormatGate::KEY_HOLDERS)? {
            return Ok(());
        }
        let (mut custody, now_ms) = (self.custody()?, self.now_ms());
        custody.tokens.retain(|token| token.expires_ms > now_ms);
        change(&mut custody);
        self.store(&record(), &custody)
    }

    /// The seal configuration that this transaction writes, with its bytes.
    pub(crate) fn written_seal_config(&mut self) -> Option<(SealConfig, &mut Vec<u8>)> {
        self.system.iter_mut().find_map(|write| match write {
            Write::Put(put) if put.key == SystemKey::SealConfig.to_bytes() => {
                Some((SealConfig::decode(&put.value)?, &mut put.value))
            }
            _ => None,
        })
    }

    /// Encrypts to a holder's X25519 key; `None` if the key is not usable.
    #[must_use]
    pub fn encrypt_to_holder(
        &self,
        context: &HolderContext,
        key: &[u8; 32],
        plaintext: &[u8],
    ) -> Option<Vec<u8>> {
        let entropy = &mut Entropy(&*self.keys.environment);
        context.encrypt(key, None, plaintext, entropy).ok()
    }
}

impl KeyAdmin<'_> {
    /// Records the shares that this transaction has created. `holders` returns one for each share, or none.
    pub fn enroll_shares(
        &mut self,
        shares: &[Share],
        holders: impl FnOnce(&Txn, &HolderContext) -> Result<Vec<(KeyHolder, String)>, TxnError>,
    ) -> Result<(), TxnError> {
        let unwritten = || TxnError::Invariant("it has created no shares");
        let (mut config, _) = self.written_seal_config().ok_or_else(unwritten)?;
        let new = config.next.as_mut().unwrap_or(&mut config.active);
        let set = new.shares.set_id();
        let context = HolderContext::share(&config.cluster.to_string(), &hex::encode(set));
        let holders = holders(self, &context)?;
        if !holders.is_empty() && !self.supports(FormatGate::KEY_HOLDERS)? {
            return Err(TxnError::Invariant("the format has no named holders"));
        }
        new.holders = holders.iter().map(|(holder, _)| holder.clone()).collect();
        *self.written_seal_config().ok_or_else(unwritten)?.1 = config.encode();
        self.pass_on_revival(&config)?;
        self.change_custody(|custody| {
            let mut proofs: Vec<_> =
                custody.shares.iter().flat_map(|one| one.proofs.clone()).collect();
            proofs.sort_by_key(|(_, time_ms)| *time_ms);
            custody.shares.retain(|one| config.threshold_of(one.set) > 0);
            for (at, share) in shares.iter().enumerate() {
                let entry = custody.entry((set, share.index()), custody_key(share));
                entry.holder = holders.get(at).cloned();
                // A key that was proved opens the new share too.
                let keys = entry.holder.iter().flat_map(|(holder, _)| &holder.keys);
                entry.proofs = keys
                    .filter_map(|key| {
                        proofs.iter().rfind(|(with, _)| *with == key.recipient).cloned()
                    })
                    .collect();
                entry.proofs.sort_by_key(|(_, time_ms)| *time_ms);
            }
        })
    }

    /// Records that a participant had their share. `key` is that of [`ShareCustody::proofs`].
    pub fn note_proof(&mut self, by: &Participant, key: &str) -> Result<(), TxnError> {
        let (Some(set), Some(custody_key)) = (by.set, by.custody_key) else {
            return Ok(());
        };
        let time_ms = by.given.map_or(self.wall_ms, |(_, time_ms)| time_ms);
        self.change_custody(|custody| {
            let entry = custody.entry((set, by.share), custody_key);
            // Another share matches only commitments that somebody has replaced.
            if entry.custody_key == custody_key {
                entry.proofs.retain(|(known, _)| known != key);
                entry.proofs.push((key.to_owned(), time_ms));
            }
        })
    }

    /// Keeps a root token in place of an earlier one for the same key.
    pub fn keep_token(&mut self, token: KeptToken) -> Result<(), TxnError> {
        self.change_custody(|custody| {
            custody.tokens.retain(|one| one.recipient != token.recipient);
            custody.tokens.push(token);
        })
    }
}

impl From<&ValidShare> for Participant {
    fn from(valid: &ValidShare) -> Self {
        Self {
            share: valid.share.index(),
            given: None,
            set: Some(valid.set),
            custody_key: Some(custody_key(&valid.share)),
        }
    }
}

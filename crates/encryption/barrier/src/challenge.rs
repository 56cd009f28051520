//! Single-use challenges for key holders, and the key to which they encrypt their requests.
//!
//! ```text
//! challenge = node "." seconds since this process's first one "." random "." MAC(all that ‖ the last seal)
//! ```
//! Issuing one stores nothing, so a flood cannot push out a holder's. It is remembered once a holder has used it. The keys are
//! never stored, so a restart invalidates all challenges, and so does a seal.

use crate::barrier::Barrier;
use crate::environment::Entropy;
use crate::seal::last_seal;
use holdfast_crypto::{HolderContext, HolderMessageError, holder_public_key};
use holdfast_machine::StorageFault;
use holdfast_memory::SecretKey;
use holdfast_types::NodeId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use subtle::ConstantTimeEq;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Maximum age of a key holder's challenge in seconds.
const AGE_S_MAX: u64 = 120;
/// Maximum number of challenges that one key holder can use on a node within their lifetime.
const USED_MAX: usize = 4096;

pub(crate) struct Challenges {
    private: SecretKey,
    mac: SecretKey,
    since: Instant,
    /// When each used challenge was issued, and the key or share that used it.
    used: Mutex<BTreeMap<String, (u64, String)>>,
}

/// Why a challenge is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChallengeError {
    /// It is too old, or not of this process.
    #[error("has expired, or is from before a restart or a seal; try again")]
    Expired,
    /// A replay.
    #[error("was used before, so this request was not carried out again")]
    Used,
    /// The holder has used too many.
    #[error("is one of too many from this key holder; try again in two minutes")]
    TooMany,
    /// The disk failed.
    #[error(transparent)]
    Storage(#[from] StorageFault),
}

/// The node that has issued a challenge.
#[must_use]
pub fn challenge_issuer(challenge: &str) -> Option<NodeId> {
    challenge.split_once('.')?.0.parse().ok().map(NodeId)
}

impl Barrier {
    fn challenges(&self) -> &Challenges {
        self.challenges.get_or_init(|| Challenges {
            private: self.random_key(),
            mac: self.random_key(),
            since: Instant::now(),
            used: Mutex::default(),
        })
    }

    /// The log index of the last manual seal that this node knows; 0 if there was none.
    pub fn last_seal(&self) -> Result<u64, StorageFault> {
        last_seal(&*self.replica().view()?)
    }

    fn with_mac(&self, text: &str) -> Result<String, StorageFault> {
        let bound = format!("{text} {}", self.last_seal()?);
        let mac = blake3::keyed_hash(self.challenges().mac.expose(), bound.as_bytes());
        Ok(format!("{text}.{mac}"))
    }

    /// A new challenge, and the public key for the request that answers it.
    pub fn issue_challenge(&self) -> Result<(String, [u8; 32]), StorageFault> {
        let (own, node) = (self.challenges(), self.replica().status().node.0);
        let now_s = own.since.elapsed().as_secs();
        let text = self.with_mac(&format!("{node}.{now_s}.{}", self.new_nonce()))?;
        Ok((text, holder_public_key(&own.private)))
    }

    /// Checks that a challenge is current. With the name of an authenticated key or share, uses it up.
    ///
    /// # Errors
    /// When it is not valid any more.
    pub fn check_challenge(
        &self,
        challenge: &str,
        used_by: Option<&str>,
    ) -> Result<(), ChallengeError> {
        let (text, _) = challenge.rsplit_once('.').unwrap_or_default();
        let is_own = self.with_mac(text)?.as_bytes().ct_eq(challenge.as_bytes());
        let mut used = self.challenges().used.lock();
        let now_s = self.challenges().since.elapsed().as_secs();
        let is_current = |issued_s: &u64| now_s.saturating_sub(*issued_s) < AGE_S_MAX;
        let issued_s = text.split('.').nth(1).and_then(|part| part.parse().ok());
        let issued_s = issued_s
            .filter(|issued_s| is_own.into() && is_current(issued_s))
            .ok_or(ChallengeError::Expired)?;
        if used.contains_key(challenge) {
            return Err(ChallengeError::Used);
        }
        if let Some(user) = used_by {
            used.retain(|_, (issued_s, _)| is_current(issued_s));
            if used.values().filter(|(_, by)| by == user).count() >= USED_MAX {
                return Err(ChallengeError::TooMany);
            }
            used.insert(challenge.to_owned(), (issued_s, user.to_owned()));
        }
        Ok(())
    }

    /// Decrypts a request, which proves that it comes from the owner of `sender`.
    ///
    /// # Errors
    /// If it does not, or has another context.
    pub fn decrypt_holder_request(
        &self,
        context: &HolderContext,
        sender: &[u8; 32],
        message: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, HolderMessageError> {
        context.decrypt(&self.challenges().private, Some(sender), message)
    }

    /// Encrypts the reply to it.
    pub fn encrypt_holder_reply(
        &self,
        context: &HolderContext,
        to: &[u8; 32],
        reply: &[u8],
    ) -> Result<Vec<u8>, HolderMessageError> {
        context.encrypt(to, None, reply, &mut Entropy(self.environment()))
    }
}

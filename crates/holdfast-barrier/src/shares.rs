//! Shares that key holders submitted. They are kept in locked memory and never stored.
//!
//! A share counts only if it matches a public commitment of the active or the next set, so wrong, foreign and retired
//! shares are reported at once.

use crate::seal::{SealConfig, ShareSeal};
use crate::transcript::Participant;
use crate::unseal::UnsealError;
use holdfast_crypto::{Share, ShareCheck, ShareTextError};
use holdfast_memory::SecretKey;
use holdfast_types::NodeId;
use std::net::IpAddr;
use zeroize::Zeroizing;

/// Id of a share set.
pub(crate) type SetId = [u8; 16];

/// A share that belongs to a set which opens the cluster.
pub(crate) struct ValidShare {
    pub(crate) share: Share,
    pub(crate) set: SetId,
}

impl ValidShare {
    /// Parses and checks a share.
    pub(crate) fn parse(config: &SealConfig, text: &str) -> Result<Self, UnsealError> {
        let share = Share::parse(text).map_err(|why| match why {
            ShareTextError::Encrypted => UnsealError::Encrypted,
            ShareTextError::Malformed | ShareTextError::Index => UnsealError::Malformed,
        })?;
        Self::check(config, share)
    }

    /// Checks a share.
    pub(crate) fn check(config: &SealConfig, share: Share) -> Result<Self, UnsealError> {
        let mut wrong = None;
        for set in config.seals().map(|seal| &seal.shares) {
            match set.check(&share) {
                ShareCheck::Member { .. } => {
                    let set = set.set_id();
                    return Ok(Self { share, set });
                }
                ShareCheck::WrongBytes { index } => wrong = Some(index),
                ShareCheck::Foreign { .. } => {}
            }
        }
        let is_member = |check| matches!(check, ShareCheck::Member { .. });
        let mut retired = config.retired.iter();
        if let Some(set) = retired.find(|set| is_member(set.check(&share))) {
            return Err(UnsealError::Retired {
                index: share.index(),
                version: set.version(),
                current: config.active.shares.version(),
            });
        }
        Err(wrong.map_or(UnsealError::Foreign(share.index()), UnsealError::Wrong))
    }

    fn duplicate(&self) -> Self {
        Self {
            share: self.share.duplicate(),
            set: self.set,
        }
    }

    /// Identifies it without its bytes.
    pub(crate) const fn id(&self) -> (SetId, u8) {
        (self.set, self.share.index())
    }
}

struct Held {
    valid: ValidShare,
    from: Origin,
    participant: Participant,
}

/// Where a share came from.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    /// The holder's address; `None` if another node sent the share.
    pub(crate) address: Option<IpAddr>,
    /// The node that the holder used, or that sent the share.
    pub(crate) node: NodeId,
    /// When it arrived, milliseconds since the Unix epoch.
    pub(crate) time_ms: u64,
}

/// Valid shares for one purpose.
#[derive(Default)]
pub(crate) struct Collected {
    shares: Vec<Held>,
}

impl Collected {
    pub(crate) const fn is_empty(&self) -> bool {
        self.shares.is_empty()
    }

    pub(crate) fn contains(&self, valid: &ValidShare) -> bool {
        self.shares.iter().any(|held| held.valid.id() == valid.id())
    }

    /// Adds a share. The same share again changes nothing.
    pub(crate) fn add(&mut self, valid: ValidShare, from: Origin) {
        if !self.contains(&valid) {
            let mut participant = Participant::from(&valid);
            participant.given = Some((from.node, from.time_ms));
            self.shares.push(Held {
                valid,
                from,
                participant,
            });
        }
    }

    /// Removes and returns the shares that came from an address.
    pub(crate) fn take_from(&mut self, address: Option<IpAddr>) -> Vec<ValidShare> {
        let taken = self
            .shares
            .extract_if(.., |held| held.from.address == address);
        taken.map(|held| held.valid).collect()
    }

    /// Removes shares.
    pub(crate) fn remove(&mut self, shares: &[ValidShare]) {
        let is_given = |held: &Held| shares.iter().any(|share| share.id() == held.valid.id());
        self.shares.retain(|held| !is_given(held));
    }

    /// Copies of all shares.
    pub(crate) fn copies(&self) -> Vec<ValidShare> {
        let copy = |held: &Held| held.valid.duplicate();
        self.shares.iter().map(copy).collect()
    }

    /// Whose shares of a set are here.
    pub(crate) fn participants(&self, set: SetId) -> Vec<Participant> {
        let shares = self.shares.iter().filter(|held| held.valid.set == set);
        shares.map(|held| held.participant).collect()
    }

    fn count(&self, seal: &ShareSeal) -> u8 {
        let set = seal.shares.set_id();
        let count = self.shares.iter().filter(|held| held.valid.set == set);
        u8::try_from(count.count()).unwrap_or(u8::MAX)
    }

    /// The set with the most shares here, and their number. Shares of different sets do not add up.
    pub(crate) fn leading<'a>(&self, config: &'a SealConfig) -> (&'a ShareSeal, u8) {
        let active = (&config.active, self.count(&config.active));
        let next = config.next.as_ref().map(|seal| (seal, self.count(seal)));
        next.filter(|next| next.1 > active.1).unwrap_or(active)
    }

    /// Whether there are enough shares of one set.
    pub(crate) fn is_complete(&self, config: &SealConfig) -> bool {
        let is_complete = |seal: &ShareSeal| self.count(seal) >= seal.shares.threshold();
        config.seals().any(is_complete)
    }

    /// The root key and the set that opened it, if there are enough shares of one set. Fails if the stored
    /// configuration was changed.
    pub(crate) fn root_key(
        &self,
        config: &SealConfig,
    ) -> Option<Result<(SecretKey, SetId), UnsealError>> {
        let is_complete = |seal: &&ShareSeal| self.count(seal) >= seal.shares.threshold();
        let seal = config.seals().find(is_complete)?;
        let set = seal.shares.set_id();
        let shares = self.shares.iter().filter(|held| held.valid.set == set);
        let shares: Vec<Share> = shares.map(|held| held.valid.share.duplicate()).collect();
        let open = || {
            let seal_key = holdfast_crypto::combine(&shares).ok()?;
            let context = config.root_context();
            holdfast_crypto::unwrap_key(&seal_key, &context, &seal.wrapped_root).ok()
        };
        Some(open().map(|key| (key, set)).ok_or(UnsealError::Damaged))
    }
}

/// Encodes shares for another node: `(length (1) ‖ share)*`.
pub(crate) fn encode(shares: &[ValidShare]) -> Zeroizing<Vec<u8>> {
    // Large enough from the start: a vector that grows leaves copies in memory.
    let mut encoded = Zeroizing::new(Vec::with_capacity(shares.len() * 34));
    for valid in shares {
        let bytes = valid.share.to_bytes();
        encoded.push(u8::try_from(bytes.len()).expect("a share has at most 33 bytes"));
        encoded.extend_from_slice(&bytes);
    }
    encoded
}

/// The valid ones of encoded shares.
pub(crate) fn decode(config: &SealConfig, mut encoded: &[u8]) -> Vec<ValidShare> {
    let mut shares = Vec::new();
    while let Some((length, rest)) = encoded.split_first()
        && let Some((bytes, rest)) = rest.split_at_checked(usize::from(*length))
        && shares.len() < SHARES_MAX
    {
        let share = Share::from_bytes(bytes).ok();
        shares.extend(share.and_then(|share| ValidShare::check(config, share).ok()));
        encoded = rest;
    }
    shares
}

/// Maximum number of Shamir shares per message between nodes, which is two full sets.
const SHARES_MAX: usize = 2 * 255;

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
use std::collections::BTreeSet;
use std::net::IpAddr;
use zeroize::Zeroizing;

/// Id of a share set.
pub(crate) type SetId = [u8; 16];

/// A share that belongs to a set which opens the cluster.
pub(crate) struct ValidShare {
    pub(crate) share: Share,
    pub(crate) set: SetId,
    /// Whether its holder has a name. Nobody else can withdraw such a share.
    pub(crate) is_named: bool,
    /// The nodes that it may unseal; empty for all.
    pub(crate) nodes: BTreeSet<NodeId>,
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
        for seal in config.seals() {
            match seal.shares.check(&share) {
                ShareCheck::Member { .. } => {
                    return Ok(Self {
                        share,
                        set: seal.shares.set_id(),
                        is_named: !seal.holders.is_empty(),
                        nodes: BTreeSet::new(),
                    });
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
        Self { share: self.share.duplicate(), nodes: self.nodes.clone(), ..*self }
    }

    pub(crate) fn covers(&self, node: NodeId) -> bool {
        self.nodes.is_empty() || self.nodes.contains(&node)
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

    /// Adds a share. The same share again only adds the nodes that it covers.
    pub(crate) fn add(&mut self, valid: ValidShare, from: Origin) {
        if let Some(known) = self.shares.iter_mut().find(|held| held.valid.id() == valid.id()) {
            if known.valid.nodes.is_empty() || valid.nodes.is_empty() {
                known.valid.nodes.clear();
            } else {
                known.valid.nodes.extend(valid.nodes);
            }
        } else {
            let mut participant = Participant::from(&valid);
            participant.given = Some((from.node, from.time_ms));
            self.shares.push(Held { valid, from, participant });
        }
    }

    /// Removes and returns the unnamed shares that came from an address.
    pub(crate) fn take_from(&mut self, address: Option<IpAddr>) -> Vec<ValidShare> {
        let taken =
            self.shares.extract_if(.., |held| !held.valid.is_named && held.from.address == address);
        taken.map(|held| held.valid).collect()
    }

    /// Removes shares.
    pub(crate) fn remove(&mut self, shares: &[ValidShare]) {
        let is_given = |held: &Held| shares.iter().any(|share| share.id() == held.valid.id());
        self.shares.retain(|held| !is_given(held));
    }

    pub(crate) fn remove_unnamed(&mut self) {
        self.shares.retain(|held| held.valid.is_named);
    }

    /// Copies of all shares.
    pub(crate) fn copies(&self) -> Vec<ValidShare> {
        let copy = |held: &Held| held.valid.duplicate();
        self.shares.iter().map(copy).collect()
    }

    /// Whose shares are here, of all sets.
    pub(crate) fn everybody(&self) -> Vec<Participant> {
        self.shares.iter().map(|held| held.participant).collect()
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

    /// The set that is nearest to its threshold, and the number of its shares.
    pub(crate) fn leading<'a>(&self, config: &'a SealConfig) -> (&'a ShareSeal, u8) {
        let (seal, _) = config.nearest(&self.everybody());
        (seal, self.count(seal))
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
        let shares: Vec<Share> = self
            .shares
            .iter()
            .filter(|held| held.valid.set == set)
            .map(|held| held.valid.share.duplicate())
            .collect();
        let open = || {
            let seal_key = holdfast_crypto::combine(&shares).ok()?;
            let context = config.root_context();
            holdfast_crypto::unwrap_key(&seal_key, &context, &seal.wrapped_root).ok()
        };
        Some(open().map(|key| (key, set)).ok_or(UnsealError::Damaged))
    }
}

/// Encodes the shares that cover another node: `(length (1) ‖ share ‖ (8 ‖ covered node (8))*)*`. Earlier releases skip
/// the nodes as invalid shares.
pub(crate) fn encode(shares: &[ValidShare], to: NodeId) -> Zeroizing<Vec<u8>> {
    let length = shares.iter().map(|valid| 34 + 9 * valid.nodes.len()).sum();
    // Large enough from the start: a vector that grows leaves copies in memory.
    let mut encoded = Zeroizing::new(Vec::with_capacity(length));
    for valid in shares.iter().filter(|valid| valid.covers(to)) {
        let bytes = valid.share.to_bytes();
        encoded.push(u8::try_from(bytes.len()).expect("a share has at most 33 bytes"));
        encoded.extend_from_slice(&bytes);
        for node in &valid.nodes {
            encoded.push(8);
            encoded.extend(node.0.to_be_bytes());
        }
    }
    encoded
}

/// The valid ones of encoded shares.
pub(crate) fn decode(config: &SealConfig, mut encoded: &[u8]) -> Vec<ValidShare> {
    let mut shares: Vec<Option<ValidShare>> = Vec::new();
    while let Some((length, rest)) = encoded.split_first()
        && let Some((bytes, rest)) = rest.split_at_checked(usize::from(*length))
        && shares.len() <= SHARES_MAX
    {
        if let Ok(node) = bytes.try_into() {
            if let Some(Some(last)) = shares.last_mut() {
                last.nodes.insert(NodeId(u64::from_be_bytes(node)));
            }
        } else {
            let share = Share::from_bytes(bytes).ok();
            shares.push(share.and_then(|share| ValidShare::check(config, share).ok()));
        }
        encoded = rest;
    }
    shares.into_iter().take(SHARES_MAX).flatten().collect()
}

/// Maximum number of Shamir shares per message between nodes, which is two full sets.
const SHARES_MAX: usize = 2 * 255;

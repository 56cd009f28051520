//! Checks that segments form a chain from a base, and that the cluster wrote them.

use super::catalog::described;
use super::name::SegmentName;
use super::segment::{LAYOUT, Segment, SegmentFault, SegmentKey, SignedHeader, append};
use holdfast_machine::{StorageFault, SystemKey, View};
use holdfast_memory::SecretKey;

/// A refused object of an archive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} {fault}; {}", .last.as_ref().map_or_else(
    || "its base snapshot cannot be used".to_owned(),
    |last| format!("the last time that can be restored is {}", described(last)),
))]
pub struct BrokenChain {
    pub name: String,
    pub fault: SegmentFault,
    /// The last good object before it.
    pub last: Option<SegmentName>,
}

/// Follows a chain from its anchor.
#[derive(Default)]
pub(super) struct ChainVerifier {
    /// The anchor, and each segment that has extended the chain.
    pub(super) accepted: Vec<SignedHeader>,
    /// The hash chain in the last of these segments, by index.
    links: Vec<(u64, [u8; 32])>,
}

fn link_at(links: &[(u64, [u8; 32])], index: u64) -> Option<[u8; 32]> {
    links.iter().rfind(|(at, _)| *at <= index).map(|(_, link)| *link)
}

impl ChainVerifier {
    pub(super) fn end(&self) -> Option<&SegmentName> {
        self.accepted.last().map(|signed| &signed.header.name)
    }

    fn refuse(&self, name: &SegmentName, fault: SegmentFault) -> BrokenChain {
        BrokenChain { name: name.to_string(), fault, last: self.end().cloned() }
    }

    /// Accepts the next segment, and removes the transactions that the base or an earlier segment had.
    pub(super) fn accept<'a>(
        &mut self,
        name: &SegmentName,
        file: &'a [u8],
    ) -> Result<Segment<'a>, BrokenChain> {
        let mut segment =
            Segment::parse_named(name, file).map_err(|fault| self.refuse(name, fault))?;
        let header = &segment.signed.header;
        let Some(SignedHeader { header: last, .. }) = self.accepted.last() else {
            if !name.is_anchor() {
                return Err(self.refuse(name, SegmentFault::Unlinked));
            }
            self.accepted.push(segment.signed.clone());
            return Ok(segment);
        };
        if (header.cluster, name.timeline, name.chain)
            != (last.cluster, last.name.timeline, last.name.chain)
        {
            return Err(self.refuse(name, SegmentFault::Foreign));
        }
        let mut links = vec![(name.after, header.links.start)];
        links.extend(segment.transactions.iter().map(|(txn, link)| (txn.index, *link)));
        let reached = last.name.upto;
        let common = reached.min(name.upto);
        let agrees =
            last.name.is_anchor() || link_at(&links, common) == link_at(&self.links, common);
        if name.after > reached || !agrees {
            return Err(self.refuse(name, SegmentFault::Unlinked));
        }
        segment.transactions.retain(|(txn, _)| txn.index > reached);
        if name.upto > reached {
            self.accepted.push(segment.signed.clone());
            self.links = links;
        }
        Ok(segment)
    }

    /// The value of the row [`SystemKey::Unverified`]. The MACs of the anchor and of the first and last segment suffice,
    /// because the hash chain ties the others to them.
    pub(super) fn into_row(mut self) -> Vec<u8> {
        let last = self.accepted.pop();
        self.accepted.truncate(2);
        self.accepted.extend(last);
        append(&self.accepted, vec![LAYOUT])
    }
}

pub(super) fn authenticate(
    accepted: &[SignedHeader],
    root_key: &SecretKey,
) -> Result<(), BrokenChain> {
    let key = SegmentKey::of(root_key);
    accepted.iter().position(|signed| !key.accepts(signed)).map_or(Ok(()), |at| {
        Err(BrokenChain {
            name: accepted[at].header.name.to_string(),
            fault: SegmentFault::Forged,
            last: accepted[..at].last().map(|signed| signed.header.name.clone()),
        })
    })
}

/// Checks the MACs of an archive that was restored without its keys. Returns the name of a segment with a wrong one.
pub(crate) fn forged_segment(
    view: &dyn View,
    root_key: &SecretKey,
) -> Result<Option<String>, StorageFault> {
    let keys_at = view.written_at(&SystemKey::Keyring.to_bytes())?;
    // Only another restore, or a node that has passed this check, writes the keyring again.
    let Some(row) =
        view.get(&SystemKey::Unverified.to_bytes())?.filter(|row| row.written_at == keys_at)
    else {
        return Ok(None);
    };
    let accepted: Vec<SignedHeader> =
        postcard::from_bytes(row.value.strip_prefix(&[LAYOUT]).unwrap_or_default())
            .map_err(|why| StorageFault(format!("the unverified row does not decode: {why}")))?;
    Ok(authenticate(&accepted, root_key).err().map(|broken| broken.name))
}

//! Members, and the node records that the replicated state keeps of them.
//!
//! A node record binds a node id to one data directory for good. So a node that returns with an empty disk is
//! recognised: it may have voted before.

use holdfast_types::{NodeId, StoreId};
use serde::{Deserialize, Serialize};

/// Addresses and labels of a member.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemberInfo {
    /// Address of its peer link, `host:port`.
    pub peer_addr: String,
    /// Address of its API, as a URL.
    pub api_addr: String,
    /// Region label.
    pub region: String,
    /// Zone label within the region.
    pub zone: String,
}

/// A member and its node id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its node id; never reused.
    pub id: NodeId,
    /// Its addresses and labels.
    pub info: MemberInfo,
}

/// The value of a [`holdfast_machine::SystemKey::Node`] row, written by the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The data directory that this node id is bound to; zeros in a placeholder.
    pub store_id: StoreId,
    /// Its addresses and labels.
    pub info: MemberInfo,
    /// Version of its software.
    pub version: String,
    /// It was removed from the cluster. Its node id stays used.
    pub removed: bool,
}

/// Why a node record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeRecordError {
    /// A newer version wrote it.
    #[error("the node record has an unknown format")]
    Format,
    /// It is not a node record.
    #[error("the node record is malformed")]
    Malformed,
}

/// First byte of the stored form.
const FORMAT: u8 = 1;

impl NodeRecord {
    /// The record of a member that is about to be removed and has never answered. It only marks the node id as used.
    /// The removal may still fail; then the node can answer from any data directory and gets a proper record.
    pub(crate) fn placeholder() -> Self {
        Self {
            store_id: StoreId([0; 16]),
            info: MemberInfo::default(),
            version: String::new(),
            removed: false,
        }
    }

    /// The data directory that this node id is bound to; `None` for a [`Self::placeholder`].
    pub(crate) fn bound_store(&self) -> Option<StoreId> {
        (*self != Self::placeholder()).then_some(self.store_id)
    }

    /// The stored form: a format byte, then postcard.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![FORMAT])
            .expect("a record of strings always encodes")
    }

    /// Decodes the stored form.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, NodeRecordError> {
        match bytes.split_first() {
            Some((&FORMAT, rest)) => {
                postcard::from_bytes(rest).map_err(|_| NodeRecordError::Malformed)
            }
            Some(_) => Err(NodeRecordError::Format),
            None => Err(NodeRecordError::Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> NodeRecord {
        NodeRecord {
            store_id: StoreId([7; 16]),
            info: MemberInfo {
                peer_addr: "a:1".to_owned(),
                api_addr: "https://a:2".to_owned(),
                region: "r".to_owned(),
                zone: "z".to_owned(),
            },
            version: "0.1.0".to_owned(),
            removed: false,
        }
    }

    #[test]
    fn stored_form_matches_golden_bytes() {
        let mut golden = vec![1u8];
        golden.extend([7; 16]);
        golden.extend(b"\x03a:1\x0bhttps://a:2\x01r\x01z\x050.1.0\x00");
        assert_eq!(record().to_bytes(), golden);
        assert_eq!(NodeRecord::from_bytes(&golden), Ok(record()));
    }

    #[test]
    fn unknown_and_malformed_records_are_refused() {
        assert_eq!(NodeRecord::from_bytes(&[2, 0]), Err(NodeRecordError::Format));
        assert_eq!(NodeRecord::from_bytes(&[]), Err(NodeRecordError::Malformed));
        assert_eq!(NodeRecord::from_bytes(&[1, 0]), Err(NodeRecordError::Malformed));
    }
}
